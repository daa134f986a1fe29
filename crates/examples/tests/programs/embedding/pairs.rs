//! Pairs `Machine`s with counters in memory, as a user would test them without the kit.

use std::time::Duration;

use n_and_i::pairs::{Machine, Output};
use n_and_i::{Instant, MemoryCounters, ServerTime, Stamp, Timing};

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
