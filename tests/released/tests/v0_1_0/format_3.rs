//! The current code reads the texts that `869f397` stored.
//!
//! Five processes of `lease-store` wrote them. An operator had drained one worker, all work had failed on another, and
//! partition 7 was failing on its second owner. Partition 0 had ten times the load of the others.

use std::num::NonZeroU32;

use n_and_i::partitions::{
    Answer, Notes, Phase, Renewed, Request, Says, Table, Terms, View, ViewReply, ViewRequest,
};
use n_and_i::placement::{Cause, Diagnostic, Note, Placer, Summary};
use n_and_i::{Instant, ServerTime, WorkerId};

const TABLE: &str = include_str!("../../format-3/table.txt");
const NOTES: &str = include_str!("../../format-3/notes.txt");
const TERMS: Terms = Terms { interval_millis: 1000, partitions: 12 };
/// Just after the table's last request.
const NOW: ServerTime = ServerTime::from_micros(1_798_227_698_800_000);

/// The workers in the table's order: id, address, weight and partitions.
const WORKERS: [(u128, &str, u32, &str); 5] = [
    (0xcd6ba4fff81190d894c26aa21d335456, "10.0.0.1:80", 1, "2-5,7"),
    (0x573941d5e363d0dbc1674ce7e09deb57, "10.0.0.2:80", 2, "0,9"),
    (0xb88b169b5f940b82ae0a70234038481f, "10.0.0.4:80", 1, ""),
    (0x31713c4efb60487689faf9358f9c4c8f, "grüße a&b", 1, "1,6,8,10-11"),
    (0x967cbb07561491bf68f34b67e62de117, "10.0.0.5:80", 1, ""),
];
const DRAINED: usize = 4;

fn id(worker: usize) -> WorkerId {
    WorkerId::from_u128(WORKERS[worker].0)
}

struct Store {
    table: Option<Table>,
    notes: Notes,
}

impl Store {
    fn open() -> Self {
        Self { table: Some(TABLE.parse().unwrap()), notes: NOTES.parse().unwrap() }
    }

    fn view(&mut self) -> View {
        match self.notes.answer(self.table.as_ref(), &ViewRequest::Read, NOW) {
            ViewReply::View(view) => *view,
            reply => panic!("{reply:?}"),
        }
    }

    /// Renews a lease with an outdated revision, so that the answer carries the assignment.
    fn renew(&mut self, worker: usize, number: u64) -> Renewed {
        let view = self.view();
        let mut request = Request::new(id(worker), Says::Stays);
        (request.era, request.number, request.revision) = (Some(view.era), number, 1);
        request.planned = Some(view.workers[worker].partitions.clone());
        let mut answer = Table::answer(&mut self.table, TERMS, &request, NOW, Some(0));
        self.notes.annotate(self.table.as_ref(), id(worker), &mut answer);
        let Answer::Renewed(renewed) = answer else { panic!("{answer:?}") };
        renewed
    }
}

#[test]
fn the_texts_are_written_back_unchanged_for_a_rollback() {
    let store = Store::open();
    assert_eq!(store.table.unwrap().to_string(), TABLE.trim_end());
    assert_eq!(store.notes.to_string(), NOTES);
}

#[test]
fn workers_keep_their_partitions_addresses_and_commands() {
    let mut store = Store::open();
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
    let summary = Summary::of(&Store::open().view());
    assert!(summary.is_planned);
    assert_eq!(summary.workers.len(), WORKERS.len());
    for (index, (worker, (_, _, weight, owned))) in summary.workers.iter().zip(WORKERS).enumerate()
    {
        assert_eq!(worker.weight, Some(weight));
        let planned = worker.planned.as_ref().map(ToString::to_string);
        assert_eq!(planned.as_deref(), (index != DRAINED).then_some(owned));
    }

    let mut loads: Vec<_> =
        summary.hottest.iter().map(|it| (it.partition, it.load as u32)).collect();
    loads.sort_unstable();
    let expected = [9794, 984, 969, 981, 984, 982, 982, 983, 968, 965, 986, 986];
    assert_eq!(loads, Vec::from_iter((0..).zip(expected)));

    let [(owner, failing)] = &summary.failing[..] else { panic!("{:?}", summary.failing) };
    assert_eq!((*owner, failing.partition, failing.count), (id(0), 7, 17));
    assert_eq!(failing.error, "disk 100% full; stopped");
    assert!(!failing.is_partial);

    // The moves follow the incidents and quarantines in the plan's body, under the same checksum.
    assert_eq!(summary.moves.len(), 26);
    let moves: Vec<_> =
        summary.moves.iter().map(|it| (it.partition, it.from, it.to, it.cause)).collect();
    assert_eq!(moves[0], (10, Some(id(0)), id(3), Cause::Load));
    assert_eq!(moves[1], (7, Some(id(3)), id(0), Cause::Failure));
    assert_eq!(moves[25], (11, None, id(1), Cause::Membership));
    assert_eq!(summary.moves[0].at, ServerTime::from_micros(1_798_227_695_862_612));
}

#[test]
fn a_current_worker_follows_its_part_and_continues_the_plan() {
    let mut store = Store::open();
    let before = store.view();
    assert!(before.plan_body.contains("&incidents=") && before.plan_body.contains("&quarantines="));
    let mut placer = Placer::new(id(1), TERMS, None, NonZeroU32::new(2));
    let mut diagnostics = Vec::new();
    for second in 0..60 {
        let now = Instant::from_nanos(second * 1_000_000_000);
        placer.handle_renewal(now, &store.renew(1, 1000 + second), false);
        while let Some(request) = placer.poll_request(now) {
            placer.handle_reply(now, store.notes.answer(store.table.as_ref(), &request, NOW));
        }
        diagnostics.extend(std::iter::from_fn(|| placer.poll_diagnostic()));
        if second == 0 {
            assert!(placer.planned().unwrap().contains(0));
            assert_eq!(placer.too_hot().to_string(), "0");
        }
    }
    assert!(diagnostics.contains(&Diagnostic::FollowsPlan), "{diagnostics:?}");
    assert!(!diagnostics.contains(&Diagnostic::ReplacedDamagedPlan), "{diagnostics:?}");

    let after = store.view();
    assert!(after.plan.stamp > before.plan.stamp, "the worker has planned");
    assert_ne!(after.plan_body, before.plan_body);
    let summary = Summary::of(&after);
    assert!(summary.is_planned);
    let parts = summary.workers.iter().filter_map(|worker| worker.planned.as_ref());
    let mut planned: Vec<_> = parts.flat_map(|part| part.iter()).collect();
    planned.sort_unstable();
    assert_eq!(planned, Vec::from_iter(0..12));
    assert!(summary.moves.contains(&Summary::of(&before).moves[0]), "the history continues");
}
