//! Notes and plans.
//!
//! Five processes wrote the sample. An operator had drained one worker, all work had failed on
//! another, and partition 7 was failing on its second owner. Partition 0 had ten times the load of
//! the others.

use std::num::NonZeroU32;

use n_and_i_core::partitions::placement::{Cause, Note, Placer, Summary};
use n_and_i_core::partitions::{PartitionSet, Phase, Terms};
use n_and_i_core::{ServerTime, WorkerId};

use super::Store;

const TABLE: &str = include_str!("../../../../stored/format-3/table.txt");
const NOTES: &str = include_str!("../../../../stored/format-3/notes.txt");
const TERMS: Terms = Terms { interval_millis: 1000, partitions: 12 };
/// Just after the table's last request, in microseconds.
const NOW: u64 = 1_798_227_698_800_000;

/// The workers in the table's order: id, address, weight and partitions.
const WORKERS: [(u128, &str, u32, &str); 5] = [
    (0xcd6b_a4ff_f811_90d8_94c2_6aa2_1d33_5456, "10.0.0.1:80", 1, "2-5,7"),
    (0x5739_41d5_e363_d0db_c167_4ce7_e09d_eb57, "10.0.0.2:80", 2, "0,9"),
    (0xb88b_169b_5f94_0b82_ae0a_7023_4038_481f, "10.0.0.4:80", 1, ""),
    (0x3171_3c4e_fb60_4876_89fa_f935_8f9c_4c8f, "grüße a&b", 1, "1,6,8,10-11"),
    (0x967c_bb07_5614_91bf_68f3_4b67_e62d_e117, "10.0.0.5:80", 1, ""),
];
const DRAINED: usize = 4;

fn id(worker: usize) -> WorkerId {
    WorkerId::from_u128(WORKERS[worker].0)
}

fn open() -> Store {
    Store::open(TABLE, NOTES, NOW)
}

#[test]
fn the_texts_are_written_back_unchanged_for_a_rollback() {
    let store = open();
    assert_eq!(store.table.unwrap().to_string(), TABLE.trim_end());
    assert_eq!(store.notes.to_string(), NOTES);
}

#[test]
fn workers_keep_their_partitions_addresses_and_commands() {
    let mut store = open();
    let view = store.view();
    assert_eq!(view.workers.len(), WORKERS.len());
    for (index, (stored, (_, address, _, owned))) in view.workers.iter().zip(WORKERS).enumerate() {
        assert_eq!(stored.id, id(index));
        assert_eq!(stored.partitions.to_string(), owned);
        assert_eq!(Note::decode(stored.note.as_ref().unwrap().text()).address.unwrap(), address);
        assert_eq!(stored.phase == Phase::Leaving, index == DRAINED);
        assert_eq!(stored.command.is_some_and(|command| command.drain), index == DRAINED);
    }
    let renewed = store.renew(0, 1000);
    assert_eq!(renewed.has.unwrap().partitions.to_string(), WORKERS[0].3);
    assert_eq!(renewed.advice.plan, view.plan);
}

#[test]
fn the_summary_has_the_parts_loads_failures_and_moves() {
    let summary = Summary::of(&open().view());
    assert!(summary.is_planned);
    assert_eq!(summary.workers.len(), WORKERS.len());
    for (index, (worker, (_, _, weight, owned))) in summary.workers.iter().zip(WORKERS).enumerate()
    {
        assert_eq!(worker.weight, Some(weight));
        let planned = worker.planned.as_ref().map(ToString::to_string);
        assert_eq!(planned.as_deref(), (index != DRAINED).then_some(owned));
    }

    let mut hottest = summary.hottest.clone();
    hottest.sort_unstable_by_key(|entry| entry.partition);
    let loads = hottest.iter().map(|entry| (entry.partition, entry.load.floor()));
    let expected = [9794, 984, 969, 981, 984, 982, 982, 983, 968, 965, 986, 986].map(f64::from);
    assert_eq!(loads.collect::<Vec<_>>(), (0..).zip(expected).collect::<Vec<_>>());

    let [(owner, failing)] = &summary.failing[..] else { panic!("{:?}", summary.failing) };
    assert_eq!((*owner, failing.partition, failing.count), (id(0), 7, 17));
    assert_eq!(failing.error, "disk 100% full; stopped");
    assert!(!failing.is_partial);

    // The moves follow the incidents and quarantines in the plan's body, under the same checksum.
    assert_eq!(summary.moves.len(), 26);
    let moves: Vec<_> = summary
        .moves
        .iter()
        .map(|moved| (moved.partition, moved.from, moved.to, moved.cause))
        .collect();
    assert_eq!(moves[0], (10, Some(id(0)), id(3), Cause::Load));
    assert_eq!(moves[1], (7, Some(id(3)), id(0), Cause::Failure));
    assert_eq!(moves[25], (11, None, id(1), Cause::Membership));
    assert_eq!(summary.moves[0].at, ServerTime::from_micros(1_798_227_695_862_612));
}

#[test]
fn a_current_worker_follows_its_part_and_continues_the_plan() {
    let mut store = open();
    let before = store.view();
    assert!(before.plan_body.contains("&incidents=") && before.plan_body.contains("&quarantines="));
    let placer = Placer::new(id(1), TERMS, None, NonZeroU32::new(2));
    let after = store.plan(placer, |second, placer| {
        if second == 0 {
            assert!(placer.planned().unwrap().contains(0));
            assert_eq!(placer.too_hot().to_string(), "0");
        }
    });

    assert_ne!(after.plan_body, before.plan_body);
    let summary = Summary::of(&after);
    assert!(summary.is_planned);
    let parts = summary.workers.iter().filter_map(|worker| worker.planned.as_ref());
    let mut planned: Vec<_> = parts.flat_map(PartitionSet::iter).collect();
    planned.sort_unstable();
    assert_eq!(planned, (0..12).collect::<Vec<_>>());
    assert!(summary.moves.contains(&Summary::of(&before).moves[0]), "the history must continue");
}
