//! A small loop around a pairs `Machine`, as a user would test it: in the kit, and without it.

use std::time::Duration;

use n_and_i::{Config, Instant, MemoryCounters, ServerTime, Stamp, Timing};
use n_and_i_core::{Machine, Output};
use n_and_i_sim::embedding::LoopTest;

#[test]
fn jobs_get_done_and_no_task_has_two_owners() -> Result<(), Box<dyn std::error::Error>> {
    let config = Config::new("jobs", Duration::from_secs(2))?;
    LoopTest::pairs(&config, 6).run(|host| {
        let mut id = host.id();
        let mut machine = Machine::new(config.group().timing(), host.now());
        move || {
            while let Some(input) = host.receive() {
                input.apply(&mut machine, &mut id, host.now());
            }
            machine.handle_timeout(host.now());
            for task in 0..6 {
                let Some(lease) = machine.lease() else { break };
                if host.now() < lease.ends && lease.share.owns(task) {
                    host.write(task, lease.stage);
                    host.complete(task);
                }
            }
            if machine.lease().is_none() {
                machine.handle_drained(host.now()); // no job outlasts a turn
            }
            while let Some(output) = machine.poll_output() {
                match output {
                    Output::Register { attempt, not_after } => {
                        host.register(id, attempt, not_after);
                    }
                    Output::HandOff { attempt, message } => host.hand_off(id, attempt, message),
                    _ => {}
                }
            }
            if let Some(left) = machine.left() {
                host.release(id, left);
            }
            machine.poll_timeout()
        }
    })?;
    Ok(())
}

#[test]
fn machines_share_the_tasks_through_counters_in_memory() {
    let timing = Timing::new(Duration::from_secs(2), Timing::DEFAULT_GAP).unwrap();
    let mut machines = [(); 3].map(|()| Machine::new(timing, Instant::ORIGIN));
    let mut counters = MemoryCounters::new(timing);
    let mut stamps = (1..).map(Stamp::from_u128);
    for millis in (0..20_000).step_by(10) {
        let now = Instant::from_elapsed(Duration::from_millis(millis));
        let at = ServerTime::from_micros(1_800_000_000_000_000 + millis * 1_000);
        for machine in &mut machines {
            machine.handle_timeout(now);
            while let Some(output) = machine.poll_output() {
                if let Output::Register { attempt, not_after } = output {
                    let reply = counters.register(at, stamps.next().unwrap(), not_after).unwrap();
                    machine.handle_reply(now, attempt, reply).unwrap();
                }
            }
        }
    }
    let pairs = machines.map(|machine| machine.lease().unwrap().share.pair().unwrap());
    assert_eq!(pairs.map(|pair| (pair.i(), pair.n())), [(0, 3), (1, 3), (2, 3)]);
}
