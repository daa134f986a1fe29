//! Random histories that the manual allows. A repeated choice is a more likely one.

use n_and_i_test_support::paused::pick;

use super::history::{FAST, History, Pace, Release, SLOW, Step};

pub(super) fn generate() -> History {
    let first = any_release();
    let mut previous = first;
    let mut current = first;
    // Holds several releases while a rollout is stalled.
    let mut running = vec![first];
    let mut steps = Vec::new();
    let length = pick(&[2, 3, 4, 4]);
    while steps.len() < length {
        let step = any_step(previous, current);
        if !is_allowed(step, &running) {
            continue;
        }
        if let Step::Deploy(next, pace) = step {
            if pace != Pace::Stalled {
                running.clear();
            }
            running.push(next);
            previous = current;
            current = next;
        }
        steps.push(step);
    }
    History { first, replicas: pick(&[1, 2, 3]), is_rename: pick(&[false, true]), steps }
}

fn any_release() -> Release {
    Release {
        interval: pick(&[2, 5, 5, 5, 60]),
        partitions: pick(&[None, None, Some(4), Some(12), Some(12)]),
        is_balanced: pick(&[false, true]),
        workers_needed: pick(&[1, 1, 2, 3]),
        place: 0,
        is_moving: pick(&[false, false, true]),
    }
}

fn any_step(previous: Release, current: Release) -> Step {
    let is_rollout = pick(&[true, true, false]);
    if is_rollout {
        let pace = pick(&[FAST, SLOW, Pace::OldFirst, Pace::Together, Pace::Stalled]);
        Step::Deploy(next_release(previous, current), pace)
    } else {
        let scale = Step::Scale(pick(&[1, 2, 4]));
        pick(&[Step::Uptime, Step::Crash, Step::Loss, Step::Drain, scale])
    }
}

/// Returns a rollback, or a release that may take a step of a move and may change one setting.
fn next_release(previous: Release, current: Release) -> Release {
    let moved = current.moved();
    let onward = if current.is_moving { Release { is_moving: false, ..current } } else { moved };
    let base = pick(&[current, current, current, onward, onward, moved]);
    let Release { interval, partitions, workers_needed, .. } = any_release();
    pick(&[
        previous,
        base,
        Release { interval, ..base },
        Release { interval, ..base },
        Release { partitions, ..base },
        Release { workers_needed, ..base },
        Release { is_balanced: !base.is_balanced, ..base },
    ])
}

fn is_allowed(step: Step, running: &[Release]) -> bool {
    let is_stalled = running.len() > 1;
    match step {
        Step::Deploy(next, _) => {
            let mut elsewhere = running.iter().filter(|old| old.place != next.place);
            elsewhere.all(|old| match (old.is_moving, next.is_moving) {
                // Neither side would know of the other.
                (false, false) => false,
                // `moved_from` says to roll an unfinished move back, instead of moving back.
                (true, true) => !is_stalled,
                _ => true,
            })
        }
        Step::Scale(_) | Step::Loss => !is_stalled,
        Step::Drain => !is_stalled && !running[0].has_pairs(),
        Step::Uptime | Step::Crash => true,
    }
}
