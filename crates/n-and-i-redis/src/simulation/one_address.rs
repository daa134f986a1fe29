//! Cases that are written by hand, in which a sentinel behind one address knows no replica. It is
//! either a stray that workers must avoid, or a correct sentinel that they must believe.

use std::sync::Arc;

use redis::AsyncConnectionConfig;

use super::case::Lookup::{AllSentinels, OneAddress};
use super::case::{Case, Condition, END, EVENT, Event, Fault, Host, LAST_SENTINEL, Server, Worker};
use super::check;
use super::network::ANY_SENTINEL;
use super::process::Process;
use super::world::{Connection, History, World};
use crate::Locator;

const STRAY: usize = LAST_SENTINEL;

/// With this round trip, a request has time to ask two sentinels in a row, and one step's time
/// limit suffices for five.
const SLOW_SENTINELS: [u64; Host::ALL.len()] = [300, 300, 300, 2, 2];

/// Returns a case whose only worker starts after the restart. Its connections lead to these
/// sentinels.
fn after_restart(turns: Vec<usize>) -> Case {
    let newcomer = Worker { start: EVENT + 5_000, ..Worker::plain(OneAddress(turns)) };
    Case::plain(Event::Restart, [newcomer])
}

/// Returns a case in which the primary never has a replica, as in development.
fn without_replica(worker: Worker) -> Case {
    Case { first_replica: END, ..Case::plain(Event::Nothing, [worker]) }
}

fn with_fault(host: Host, condition: Condition, case: Case) -> Case {
    Case { faults: vec![Fault { host, condition, time: EVENT..EVENT + 60_000 }], ..case }
}

fn to_sentinels(history: &History) -> Vec<&Connection> {
    let is_to_sentinel = |connection: &&Connection| matches!(connection.host, Host::Sentinel(_));
    history.connections.iter().filter(is_to_sentinel).collect()
}

#[test]
fn a_vote_passes_over_a_stray_twelve_times_in_a_row() {
    let history = check(after_restart([&[STRAY; 12][..], &[0]].concat()));
    assert!(history.requests.iter().all(|request| request.outcome.is_ok()));
}

/// The worker's link breaks in the restart, and then reconnects to the stray three times.
#[test]
fn a_new_link_passes_over_a_stray() {
    let worker = Worker::plain(OneAddress(vec![0, STRAY, STRAY, STRAY, STRAY]));
    let history = check(Case::plain(Event::Restart, [worker]).with_downtime());
    assert!(history.requests.iter().all(|request| request.outcome.is_ok()));
}

/// The worker neither falls back to the stray's answer, nor uses up its redials on the failures.
#[test]
fn a_connection_that_fails_or_is_slow_does_not_lead_to_the_stray() {
    for condition in [Condition::Down, Condition::Frozen, Condition::Slow(2_000)] {
        let case = after_restart([&[STRAY][..], &[0; 12], &[STRAY, 1]].concat());
        check(with_fault(Host::Sentinel(0), condition, case));
    }
}

/// The worker meets the stray in each of many votes, so each vote must reset the count.
#[test]
fn an_outage_of_the_real_primary_does_not_lead_to_the_stray() {
    let case = after_restart(vec![STRAY, 0]);
    let history = check(with_fault(Host::Server(Server::Old), Condition::Down, case));
    assert!(history.requests.iter().filter(|request| request.outcome.is_err()).count() > 12);
}

/// The worker uses up its redials before the primary has a replica, and does not vote again.
#[test]
fn a_replica_that_is_reported_on_an_open_link_resets_the_count() {
    let worker = Worker::plain(OneAddress([&[STRAY; 16][..], &[0]].concat()));
    let case = Case::plain(Event::Restart, [worker]).with_downtime();
    let history = check(Case { first_replica: EVENT / 2, ..case });
    assert!(history.requests.iter().all(|request| request.outcome.is_ok()));
}

#[test]
fn a_sentinel_without_a_replica_is_believed_after_thirteen_connections_in_a_row() {
    let history = check(without_replica(Worker::plain(OneAddress(vec![0]))));
    assert!(history.requests.iter().all(|request| request.outcome.is_ok()));
    let connections = to_sentinels(&history);
    assert_eq!(connections.len(), 13 + 1, "only the vote and the link may connect");
    for [earlier, later] in connections.array_windows() {
        assert!(earlier.closed.is_some_and(|closed| closed <= later.opened));
    }
}

#[test]
fn later_votes_do_not_repeat_the_redials() {
    let case = without_replica(Worker::plain(OneAddress(vec![0])));
    let history = check(with_fault(Host::Server(Server::Old), Condition::Down, case));
    let requests = history.requests.iter().filter(|request| request.sent > EVENT).count();
    let mut connections = to_sentinels(&history);
    connections.retain(|connection| connection.opened > EVENT);
    assert!((1..=requests).contains(&connections.len()), "{} connections", connections.len());
}

#[test]
fn a_worker_starts_although_the_redials_do_not_fit_into_one_request() {
    let case = without_replica(Worker::plain(OneAddress(vec![0])));
    let history = check(Case { round_trips: SLOW_SENTINELS, ..case });
    assert!(history.requests[0].outcome.is_err(), "the first request must time out");
}

/// `inspect` makes only one attempt.
#[tokio::test(start_paused = true)]
async fn one_attempt_suffices_although_the_redials_together_exceed_the_time_limit() {
    let case = without_replica(Worker::plain(OneAddress(vec![0])));
    let world = Arc::new(World::new(Case { round_trips: SLOW_SENTINELS, ..case }));
    let attempt = Process::new(Arc::clone(&world), 0).spawn(async {
        let locator = Locator::new(&format!("redis+sentinel://{ANY_SENTINEL}/primary")).unwrap();
        locator.connect(None, &AsyncConnectionConfig::new()).await.unwrap();
    });
    attempt.await.unwrap();
    assert!(u128::from(world.now()) > crate::runtime::STEP_TIMEOUT.as_millis());
}

/// Moves the sentinels to a server without a replica, while the last sentinel has a fault. Returns
/// for how long after `MONITOR` the old primary has granted the requests of a worker whose
/// connections lead to these sentinels.
fn stay_after_move(condition: Condition, turns: [usize; 3]) -> u64 {
    const GAP: u64 = 6_000;
    let case = Case::plain(Event::Move, [Worker::plain(OneAddress(turns.into()))]);
    let case =
        with_fault(Host::Sentinel(LAST_SENTINEL), condition, Case { gaps: [GAP; 3], ..case });
    let history = check(case);
    let last = history.requests.iter().rfind(|request| request.outcome == Ok(Server::Old));
    last.unwrap().sent.saturating_sub(EVENT + GAP)
}

/// A link retries after an interval, but gives up on a frozen sentinel only after four.
#[test]
fn a_link_that_has_seen_its_sentinel_forget_the_primary_does_not_redial() {
    for (condition, limit) in [(Condition::Down, 10_000), (Condition::Frozen, 20_000)] {
        let stay = stay_after_move(condition, [0, 1, LAST_SENTINEL]);
        assert!(stay < limit, "{condition:?}: the worker has stayed for {stay} ms");
    }
}

/// The worker's link is to the faulty sentinel, and every third redial leads there too.
#[test]
fn a_dead_or_frozen_sentinel_does_not_hold_up_the_redials_of_a_link() {
    for (condition, limit) in [(Condition::Down, 10_000), (Condition::Frozen, 40_000)] {
        let stay = stay_after_move(condition, [0, LAST_SENTINEL, 1]);
        assert!(stay < limit, "{condition:?}: the worker has stayed for {stay} ms");
    }
}

/// The worker's link breaks in the restart, and reconnects while only the stray answers at once.
#[test]
fn a_link_outlasts_a_short_outage_or_a_slow_spell_of_the_other_sentinels() {
    for (condition, length) in [(Condition::Down, 9_000), (Condition::Slow(2_000), 100_000)] {
        let worker = Worker::plain(OneAddress(vec![0, STRAY, STRAY, 1, 0, STRAY, 1]));
        let mut case = Case::plain(Event::Restart, [worker]).with_downtime();
        let time = EVENT..EVENT + length;
        let faults =
            [0, 1].map(Host::Sentinel).map(|host| Fault { host, condition, time: time.clone() });
        case.faults.extend(faults);
        assert!(
            check(case).notices.is_empty(),
            "{condition:?}: the stray must not count as turned"
        );
    }
}

#[test]
fn a_url_with_several_addresses_causes_no_redial() {
    let history = check(without_replica(Worker::plain(AllSentinels)));
    assert_eq!(to_sentinels(&history).len(), 3 + 3, "only the vote and the links may connect");
}
