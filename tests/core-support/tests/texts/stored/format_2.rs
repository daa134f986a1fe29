//! The lease table, with two members, a standby and a refused worker.

use n_and_i_core::partitions::{Answer, Request, Says, Table, Terms};
use n_and_i_core::{ServerTime, WorkerId};

const TABLE: &str = include_str!("../../../../stored/format-2/table.txt");
const TERMS: Terms = Terms { interval_millis: 5000, partitions: 12 };
/// A second after the table's era began.
const NOW: ServerTime = ServerTime::from_micros(1_800_000_001_000_000);

#[test]
fn the_text_is_written_back_unchanged_for_a_rollback() {
    assert_eq!(TABLE.parse::<Table>().unwrap().to_string(), TABLE.trim_end());
}

#[test]
fn a_stored_table_keeps_its_assignments() {
    let mut table = Some(TABLE.parse().unwrap());
    let era = TABLE.split(' ').nth(3).unwrap().parse().unwrap();
    for (worker, assigned) in [(1, "0-5"), (2, "6-11")] {
        let mut request = Request::new(WorkerId::from_u128(worker), Says::Stays);
        request.era = Some(era);
        request.number = 100;
        request.revision = 1;
        let answer = Table::answer(&mut table, TERMS, &request, NOW, Some(7));
        let Answer::Renewed(renewed) = answer else { panic!("{answer:?}") };
        assert_eq!(renewed.has.unwrap().partitions.to_string(), assigned);
    }
}
