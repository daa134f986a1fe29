//! Steps of the server's clock that a slow answer hides, in groups too large to be searched to the
//! end.

use n_and_i_model::{Action, Fate, Fault, LeaseModel, ServerFault, Setup};
use stateright::{Expectation, Model};

/// When the group has settled, in milliseconds.
const SETTLED: u64 = 5_000;

/// Does what is planned from so many milliseconds on. All else takes its normal course. Nothing may
/// break.
fn follow(setup: Setup, plan: &[(u64, Action)]) {
    let (model, mut plan) = (LeaseModel { setup }, plan.iter().peekable());
    let mut world = model.init_states().remove(0);
    loop {
        let mut actions = Vec::new();
        model.actions(&world, &mut actions);
        let normal = actions.iter().find(|action| **action == Action::Wait).or(actions.first());
        let Some(&normal) = normal else { break };
        let due = plan.next_if(|(from, planned)| {
            let is_offered = actions.contains(planned)
                || matches!(planned, Action::HandOver(_) | Action::Start(_));
            world.now / 1_000_000 >= SETTLED + from && is_offered
        });
        world = model.next_state(&world, due.map_or(normal, |(_, planned)| *planned)).unwrap();
        for property in model.properties() {
            let holds = (property.condition)(&model, &world);
            let must_hold = matches!(property.expectation, Expectation::Always);
            assert!(holds || !must_hold, "not so: {}, {:#?}", property.name, model.setup);
        }
    }
    assert_eq!(plan.next(), None, "it never came to this");
}

fn group(
    gaps: Vec<f64>,
    running: usize,
    listed_tasks: Option<u64>,
    [delay, step]: [u64; 2],
) -> Setup {
    let mut setup = Setup::new("a slow answer hides a step", 5, &Fault::ALL);
    (setup.gaps, setup.running, setup.listed_tasks) = (gaps, running, listed_tasks);
    (setup.delays, setup.steps) = (vec![delay], vec![step.cast_signed()]);
    (setup.starts, setup.intervals) = (0, 3);
    setup
}

/// One crashes. A registration is late, and the clock leaps before the next one.
#[test]
fn no_task_has_two_owners_if_a_slow_registration_masks_a_server_clock_jump() {
    for (count, gap, delay, step) in [(12, 0.15, 148, 185), (10, 0.3, 298, 372), (8, 0.4, 398, 490)]
    {
        let setup = group(vec![gap; count], count, Some(64), [delay, step]);
        let plan = [
            (0, Action::Crash(count / 2)),
            (1_000, Action::Send(0, Fate::RequestLate(delay))),
            (2_000, Action::Server(ServerFault::Step(step.cast_signed()))),
        ];
        follow(setup, &plan);
    }
}

/// One crashes. Another one is told to leave, which it announces late. The clock leaps, and a
/// successor takes its place.
#[test]
fn no_task_has_two_owners_if_a_slow_hand_off_request_masks_a_server_clock_jump() {
    for count in [4, 8] {
        for listed_tasks in [Some(64), None] {
            let delay = 240;
            let step = 275;
            let setup = group(vec![0.15; count + 1], count, listed_tasks, [delay, step]);
            let setup = Setup { starts: 1, starts_every: 10, standby: 1_500, ..setup };
            let plan = [
                (0, Action::Crash(count / 2)),
                (1_690, Action::HandOver(0)),
                (1_690, Action::Send(0, Fate::RequestLate(240))),
                (2_010, Action::Start(count)),
                (2_050, Action::Server(ServerFault::Step(275))),
            ];
            follow(setup, &plan);
        }
    }
}
