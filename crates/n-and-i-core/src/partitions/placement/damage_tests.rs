//! Plans from views with damaged counts, notes, parts and plans, and summarizes those views.

use alloc::format;
use alloc::string::String;

use n_and_i_core_support::damage::{Damage, search};

use super::next::next_plan;
use super::plan::Plan;
use super::report::{Failing, Report, Unit};
use super::{Load, SharedAddress, Summary, UnreachableAddress};
use crate::partitions::{Note, Phase, Stamped, Terms, View, ViewVersion, WorkerView};
use crate::time::ServerTime;
use crate::worker_id::WorkerId;

const PERIOD_MICROS: u64 = 60_000_000;

/// Returns a member with four partitions. The first member has failing work.
fn member(index: u16) -> WorkerView {
    let mut worker = WorkerView::new(WorkerId::from_u128(u128::from(index) + 1), Phase::Member);
    worker.partitions = (4 * index..4 * index + 4).collect();
    worker.target = Some(4);
    let load = |partition| (partition, Load::steady(f64::from(partition + 1)));
    let mut report = Report {
        weight: 1.try_into().ok(),
        max_partitions: 8.try_into().ok(),
        planned: Some(worker.partitions.clone()),
        unit: Unit::Recorded,
        loads: worker.partitions.iter().map(load).collect(),
        ..Report::default()
    };
    if index == 0 {
        report.failing.push(Failing::new(1, 5, "no route"));
    }
    let mut text = format!("address=host:808{index}");
    report.encode(&mut text);
    worker.note = Note::new(1, text).ok();
    worker
}

/// Stores the next plan, lets the workers follow it, and lets time pass.
fn advance(view: &mut View) {
    let Some(next) = next_plan(view) else { return };
    let stamp = view.plan.stamp + 1;
    view.plan = Stamped { stamp, text: next.header.encode() };
    if let Some(body) = next.body {
        view.plan_body = body;
    }
    let plan = Plan::decode(&view.plan_body).expect("a planner reads what a planner wrote");
    for worker in &mut view.workers {
        if let Some((_, text)) = next.parts.iter().find(|(id, _)| *id == worker.id) {
            worker.part = Stamped { stamp, text: text.clone() };
        }
        if let Some(share) = plan.shares.iter().find(|share| share.worker == worker.id) {
            worker.partitions = share.partitions.clone();
        }
    }
    view.at = ServerTime::from_micros(view.at.as_micros() + PERIOD_MICROS);
    view.last_request = view.at;
}

/// Returns the views of a group before each of its first plans.
fn views() -> [View; 4] {
    let terms = Terms { interval_millis: 5_000, partitions: 12 };
    let at = ServerTime::from_micros(1_800_000_000_000_000);
    let mut view = View::new(ViewVersion::of("1"), terms, at);
    view.workers = (0..3).map(member).collect();
    core::array::from_fn(|_| {
        let before = view.clone();
        advance(&mut view);
        before
    })
}

fn damage_view(view: &mut View, damage: &mut Damage) {
    let worker = &mut view.workers[damage.random.index(3)];
    match damage.random.below(8) {
        0 => view.terms.partitions = damage.text("12").parse().unwrap_or(3),
        1 => view.vacancies = damage.text("1").parse().unwrap_or(1),
        2 => worker.partitions = damage.text("0-3,7").parse().unwrap_or_default(),
        3 => worker.part.text = damage.text(&worker.part.text),
        4 => view.plan.text = damage.text(&view.plan.text),
        5 => {
            let text = worker.note.as_ref().map_or("", Note::text);
            worker.note = Note::new(2, damage.text(text)).ok();
        }
        _ => {
            // With a valid checksum, the damage gets past the first check.
            let (text, _) = view.plan_body.rsplit_once("&sum=").unwrap_or_default();
            let text: String = damage.text(text);
            view.plan_body = format!("{text}&sum={}", ViewVersion::of(&text));
        }
    }
}

#[test]
fn a_damaged_view_is_summarized_and_gives_a_readable_plan() {
    let views = views();
    assert!(Summary::of(&views[3]).is_planned);
    search(|damage| {
        let mut view = views[damage.random.index(views.len())].clone();
        damage_view(&mut view, damage);
        assert_eq!(Summary::of(&view).workers.len(), 3);
        assert!(SharedAddress::all_in(&view).len() + UnreachableAddress::all_in(&view).len() <= 4);
        advance(&mut view);
    });
}

#[test]
fn absurd_counts_in_a_view_cause_no_huge_allocation() {
    let [.., mut view] = views();
    view.terms.partitions = u32::MAX;
    view.vacancies = u32::MAX;
    view.workers.iter_mut().for_each(|worker| worker.target = Some(u32::MAX));
    assert!(!Summary::of(&view).is_planned);
    assert_eq!(next_plan(&view).unwrap().moves, 0);
}
