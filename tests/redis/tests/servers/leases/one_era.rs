//! On a server without an id, the current script must not take the writes of the last release's
//! script for data loss, or the other way round.

use n_and_i::scripts::{self, Call};
use n_and_i::{ServerTime, WorkerId};
use n_and_i_core::partitions::{Answer, Era, Request, Terms};
use n_and_i_core_support::world::{INTERVAL, Link, Store, World, seeds};
use redis::Connection;

use super::staged::Staged;
use super::{Subject, group};
use crate::previous::Version;

/// A store on which every second worker runs the last release's script. It panics at a second era.
struct OneEra {
    connection: Connection,
    workers: Vec<WorkerId>,
    era: Option<Era>,
}

impl Default for OneEra {
    fn default() -> Self {
        Self { connection: Subject::default().connection, workers: Vec::new(), era: None }
    }
}

impl Store for OneEra {
    type State = ();

    fn answer(
        &mut self,
        terms: Terms,
        request: &Request,
        at: ServerTime,
        server: Option<u128>,
    ) -> Answer {
        if !self.workers.contains(&request.worker) {
            self.workers.push(request.worker);
        }
        let is_previous = self.workers.iter().step_by(2).any(|id| *id == request.worker);
        let version = if is_previous { Version::Previous } else { Version::Current };
        let call = Call::lease(&group(terms), request);
        let mut redis = Staged { connection: &mut self.connection, at, server };
        let reply = redis.eval_version(&call, version);
        let answer = scripts::parse_lease(&reply).unwrap();
        if let Answer::NewEra { era, .. } = answer {
            assert_eq!(*self.era.get_or_insert(era), era, "a needless era for {request:?}");
        }
        answer
    }

    fn state(&mut self) {}

    fn go_back(&mut self, (): &()) {
        unreachable!("this store loses no data");
    }
}

#[test]
fn lost_replies_evictions_drains_and_replacements_start_no_era() {
    for seed in seeds(4) {
        let mut world = World::<OneEra>::calm(seed, 12);
        world.is_sure = false;
        let mut world = world.settle(3);
        // With three workers, each one's successor runs the other script.
        for worker in 1..=2 {
            // Without any replies, the worker stops renewing and is evicted.
            for lost_percent in [30, 100, 0] {
                world.set_link(worker, Link { lost_percent, ..Link::default() });
                world.run(8 * INTERVAL);
            }
            world.drain(worker);
            world.run(3 * INTERVAL);
            world.resume(worker);
            world.run(3 * INTERVAL);

            world.start();
            world.set_link(worker, Link { lost_percent: 50, ..Link::default() });
            world.leave(worker);
            world.run(10 * INTERVAL);
            world.assert_settled();
        }
    }
}
