//! Cases that are written by hand. Each of them catches a mistake that is easy to make.

use super::case::Lookup::{AllSentinels, Factory, OneAddress};
use super::case::{Case, Condition, EVENT, Event, Fault, Host, Server, Worker};
use super::check;

const FAILOVER: Event = Event::Failover { leader: 0, leader_lag: 8_000 };

/// Returns a worker that misses the first notice, which lasts for two intervals.
fn stalled_factory() -> Worker {
    Worker { stall: EVENT - 1..EVENT + 25_000, ..Worker::plain(Factory) }
}

/// The worker votes through a sentinel that describes the new primary, but its link is to the leader.
#[test]
fn behind_one_address_the_leader_of_a_failover_has_not_turned() {
    check(Case::plain(FAILOVER, [Worker::plain(OneAddress(vec![1, 0, 1, 1, 1]))]));
}

#[test]
fn an_ordinary_failover_writes_no_notice() {
    check(Case::plain(FAILOVER, [Worker::plain(AllSentinels), Worker::plain(Factory)]));
}

#[test]
fn sentinels_that_lag_behind_a_failover_have_not_turned() {
    let newcomer = Worker { start: EVENT + 100, ..Worker::plain(AllSentinels) };
    let failover = Event::Failover { leader: 0, leader_lag: 0 };
    check(Case { delays: [0, 900, 900], ..Case::plain(failover, [newcomer]) });
}

#[test]
fn a_reply_waits_for_a_majority_although_a_late_sentinel_answers_first() {
    let case = Case::plain(FAILOVER, [Worker::plain(AllSentinels)]);
    check(Case { delays: [0, 0, 7_000], round_trips: [20, 20, 1, 1, 1], ..case });
}

#[test]
fn a_worker_that_stands_still_during_a_move_is_sent_away_when_it_continues() {
    check(Case::plain(Event::Move, [Worker::plain(AllSentinels), stalled_factory()]));
}

/// The new primary has no replica, and the turn must count all the same.
#[test]
fn a_single_turned_sentinel_suffices_if_the_url_has_no_other() {
    check(Case::plain(Event::Move, [Worker::plain(OneAddress(vec![0])), stalled_factory()]));
}

#[test]
fn a_worker_that_connects_after_remove_has_reached_two_sentinels_follows_the_move() {
    let newcomer = Worker { start: EVENT + 100, ..Worker::plain(AllSentinels) };
    let case = Case::plain(Event::Move, [newcomer]);
    check(Case { delays: [0, 0, 2_000], gaps: [1_000; 3], ..case });
}

/// The last sentinel wins the vote, so the two others look as if they lagged behind a failover.
#[test]
fn after_an_earlier_failover_a_worker_leaves_once_the_last_sentinel_has_turned() {
    let newcomer = Worker { start: EVENT + 1_000, ..Worker::plain(AllSentinels) };
    check(Case { epoch: 1, delays: [0, 0, 7_000], ..Case::plain(Event::Move, [newcomer]) });
}

#[test]
fn a_worker_that_exits_after_it_has_noticed_a_move_still_sends_the_others_away() {
    let leaver = Worker { exits: true, ..Worker::plain(AllSentinels) };
    check(Case::plain(Event::Move, [leaver, Worker::plain(Factory)]));
}

/// The worker reconnects straight to the new primary, before the sentinels have reached that server.
#[test]
fn a_worker_that_loses_its_connection_during_a_move_keeps_asking_about_the_old_server() {
    let time = EVENT - 100..EVENT;
    let faults = vec![Fault { host: Host::Server(Server::Old), condition: Condition::Down, time }];
    let late = Worker { start: EVENT + 10, ..Worker::plain(Factory) };
    let case = Case::plain(Event::Move, [Worker::plain(AllSentinels), late]);
    check(Case { faults, delays: [100; 3], time_to_contact: 3_000, ..case });
}

/// Each worker's link is to another sentinel, so both servers get notices and the votes alternate.
#[test]
fn tasks_do_not_pile_up_while_a_stray_sentinel_is_behind_the_one_address() {
    let workers = [vec![0, 2], vec![2, 0, 0]].map(|turns| Worker::plain(OneAddress(turns)));
    check(Case::plain(Event::Stray, workers));
}

#[test]
fn a_group_follows_a_move_that_is_undone() {
    check(Case::plain(Event::UndoneMove, [Worker::plain(AllSentinels), Worker::plain(Factory)]));
}

/// The old server accepts writes again before the sentinels stop naming the new one.
#[test]
fn a_failover_back_to_a_server_that_was_moved_away_from_refuses_nobody() {
    let workers = [Worker::plain(AllSentinels), Worker::plain(Factory)];
    check(Case::plain(Event::MoveAndFailback, workers));
}

/// No vote ends the watch here, because the worker has stopped before the sentinels turn back.
#[test]
fn a_watch_writes_only_while_the_sentinels_stay_turned() {
    let worker = Worker { stop: EVENT + 15_000, ..Worker::plain(AllSentinels) };
    check(Case::plain(Event::UndoneMove, [worker]));
}

#[test]
fn a_watch_outlasts_an_outage_of_the_old_server() {
    let time = EVENT + 8_000..EVENT + 20_000;
    let faults = vec![Fault { host: Host::Server(Server::Old), condition: Condition::Down, time }];
    let case = Case::plain(Event::Move, [Worker::plain(AllSentinels)]);
    let history = check(Case { faults, ..case });
    assert!(history.notices.iter().any(|notice| notice.written >= EVENT + 20_000));
}

#[test]
fn a_watch_outlasts_its_registry() {
    let worker = Worker { stop: EVENT + 15_000, ..Worker::plain(AllSentinels) };
    check(Case::plain(Event::Move, [worker, stalled_factory()]));
}
