//! Hand-made requests with values that no worker sends.

use std::time::Duration;

use n_and_i_core::partitions::{Answer, Era, PartitionSet, Request, Says, Table, Terms};
use n_and_i_core::{ServerTime, WorkerId};
use n_and_i_core_support::world::terms;

const AT: ServerTime = ServerTime::from_micros(1_800_000_000_000_000);

fn request(worker: u128, number: u64) -> Request {
    let mut request = Request::new(WorkerId::from_u128(worker), Says::Stays);
    request.era = Some(Era::new(request.worker, AT));
    request.number = number;
    request
}

/// Returns the fencing token of the answer's assignment, if it has one.
fn send(table: &mut Option<Table>, request: &Request) -> Option<i64> {
    match Table::answer(table, terms(4), request, AT, Some(1)) {
        Answer::Renewed(renewed) => Some(renewed.has?.token),
        _ => None,
    }
}

#[test]
fn tokens_keep_rising_after_a_request_with_extreme_counters() {
    let changes: [fn(&mut Request, u64); 5] = [
        |request, value| request.token = value.cast_signed(),
        |request, value| request.revision = value,
        |request, value| request.number = value,
        |request, value| request.latest = value,
        |request, value| request.overdue = value,
    ];
    let values = [1 << 62, (1 << 63) - 2, (1 << 63) - 1, 1 << 63, u64::MAX - 1, u64::MAX];
    for (field, change) in changes.into_iter().enumerate() {
        for value in values {
            let mut extreme = request(2, 1);
            change(&mut extreme, value);
            let mut table = Some(Table::vacant(terms(4), &extreme, AT, Some(1)));
            let mut latest = send(&mut table, &extreme).unwrap_or(0);
            for number in 1..4 {
                // A worker without an assignment names its latest token, and gets a new one.
                let mut ordinary = request(1, number);
                ordinary.token = latest;
                let token = send(&mut table, &ordinary);
                assert!(token > Some(latest), "field {field} is {value}: {token:?} after {latest}");
                latest = token.unwrap();
            }
        }
    }
}

#[test]
fn extreme_request_fields_do_not_make_the_table_panic() {
    let changes: [fn(&mut Request); 6] = [
        |request| request.over = u64::MAX,
        |request| request.elapsed = Some((request.number - 1, Duration::MAX)),
        |request| request.terms = Some(Terms { interval_millis: 0, partitions: 0 }),
        |request| request.terms = Some(Terms { interval_millis: u32::MAX, partitions: u32::MAX }),
        |request| request.planned = Some(PartitionSet::all(1 << 16)),
        |request| request.had = PartitionSet::all(1 << 16),
    ];
    for change in changes {
        let mut table = Some(Table::vacant(terms(4), &request(1, 1), AT, Some(1)));
        let intents = [Says::StandsBy, Says::Stays, Says::Claims, Says::Leaves];
        for (number, says) in (1..).zip(intents) {
            let mut extreme = request(1, number);
            extreme.says = says;
            change(&mut extreme);
            // The table uses `elapsed` only if the clock is behind.
            let at = ServerTime::from_micros(AT.as_micros() - (number - 1));
            let answer = Table::answer(&mut table, terms(4), &extreme, at, Some(1));
            assert_eq!(answer.check(extreme.terms.unwrap_or(terms(4))), Ok(()));
        }
    }
}
