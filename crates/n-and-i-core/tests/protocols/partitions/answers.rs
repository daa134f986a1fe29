//! One worker against a registry that answers wrongly, or that uses another interval or partition
//! count.

use std::time::Duration;

use n_and_i_core::partitions::{Answer, Diagnostic, Machine, Output, Request, Says, Table, Terms};
use n_and_i_core::{Instant, ServerTime, Timing, WorkerId};
use n_and_i_core_support::world::{INTERVAL, terms};

/// Runs the machine for `time`, and replies to each request with `answer`. Returns the number of
/// requests and the machine's other outputs.
fn answered(
    answer: impl Fn(&Request, ServerTime) -> Answer,
    time: Duration,
    machine: &mut Machine,
) -> (usize, Vec<Output>) {
    let (mut requests, mut others, mut now) = (0, Vec::new(), Duration::ZERO);
    while now < time && !machine.is_stopped() {
        while let Some(output) = machine.poll_output() {
            if let Output::Ask(request) = output {
                requests += 1;
                now += Duration::from_micros(100);
                let at = ServerTime::from_micros(
                    1_800_000_000_000_000 + u64::try_from(now.as_micros()).unwrap(),
                );
                machine.handle_answer(
                    Instant::from_elapsed(now),
                    request.number,
                    answer(&request, at),
                );
            } else {
                others.push(output);
            }
            assert!(requests < 1_000, "after {now:?}");
        }
        let Some(next) = machine.poll_timeout() else { break };
        now = now.max(Duration::from_nanos(next.as_nanos()));
        machine.handle_timeout(Instant::from_elapsed(now));
    }
    (requests, others)
}

fn worker() -> Machine {
    Machine::new(WorkerId::from_u128(7), terms(60), Instant::ORIGIN, Duration::ZERO, INTERVAL)
}

#[test]
fn a_worker_backs_off_from_a_registry_that_keeps_losing_its_data() {
    let mut machine = worker();
    let forgets = |request: &Request, at| Table::answer(&mut None, terms(60), request, at, Some(1));
    let (requests, outputs) = answered(forgets, INTERVAL * 10, &mut machine);
    assert!((40..100).contains(&requests), "{requests}");
    let failed = |output: &&Output| matches!(output, Output::Report(Diagnostic::Failed { .. }));
    assert_eq!(outputs.iter().filter(failed).count(), requests - 1);
    machine.handle_leave(Instant::from_elapsed(INTERVAL * 10));
    let (requests, _) = answered(forgets, INTERVAL * 20, &mut machine);
    assert!(machine.is_stopped() && requests <= 2, "{requests}");
}

#[test]
fn a_grant_of_partitions_out_of_range_is_rejected() {
    let too_many = |request: &Request, at| {
        let mut request = request.clone();
        request.over = u64::from(request.era.is_some());
        // A registry on other terms, which ignores those of the request.
        request.terms = None;
        let mut table = None;
        let Answer::NewEra { era, .. } =
            Table::answer(&mut table, terms(61), &request, at, Some(1))
        else {
            panic!("it is new");
        };
        request.era = Some(era);
        request.over = 1;
        Table::answer(&mut table, terms(61), &request, at, Some(1))
    };
    let (_, outputs) = answered(too_many, INTERVAL * 10, &mut worker());
    assert!(!outputs.iter().any(|output| matches!(output, Output::Own(_))), "{outputs:?}");
    let answer =
        too_many(&Request::new(WorkerId::from_u128(7), Says::Stays), ServerTime::from_micros(1));
    let error = answer.check(terms(60)).unwrap_err();
    assert_eq!(error.to_string(), "the registry gave partition 60, must be less than 60");
}

#[test]
fn terms_with_an_invalid_interval_or_partition_count_are_refused() {
    for (interval, partitions, expected) in [
        (
            Duration::ZERO,
            60,
            "interval is 0ns, must be from 1 ms to 4294967.295s in whole milliseconds",
        ),
        (Duration::from_micros(1500), 60, "interval is 1.5ms, must be"),
        (Timing::MAX_INTERVAL + Duration::from_millis(1), 60, "interval is 4294967.296s, must be"),
        (INTERVAL, 0, "partitions is 0, must be from 1 to 65536"),
        (INTERVAL, 65_537, "partitions is 65537, must be"),
    ] {
        let error = Terms::new(interval, partitions).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
    for (interval, partitions) in [(Duration::from_millis(1), 1), (Timing::MAX_INTERVAL, 65_536)] {
        assert!(Terms::new(interval, partitions).is_ok());
    }
}
