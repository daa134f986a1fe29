//! A group that shares by pairs: how much work it loses, and how often its workers are interrupted.
//!
//! - `families` generates scenarios, and `rollout` turns a rolling update into events.
//! - `group` applies the events to its `worker`s, which record their work in the `ledger`.

mod families;
mod group;
mod ledger;
mod rollout;
mod worker;

use std::time::Duration;

use n_and_i::Config;
use tokio::time::{Instant, sleep, sleep_until};

use crate::family::{Environment, Random};
use crate::measurement::Figure;
use crate::network::Quality;
use crate::virtual_time::{INTERVAL, seconds};
pub(crate) use families::families;
use group::Group;
use rollout::Rollout;

/// How long work still counts after the last event. The group has recovered by then.
const RECOVERY: Duration = seconds(50);

/// A group that has settled on healthy links, and what then happens to it.
#[derive(Debug)]
pub(crate) struct Scenario {
    workers: u32,
    /// The length of each worker's longest job. It runs shorter ones beside it.
    longest_job: Duration,
    /// The workers' standby period, or `None` for the library's default.
    standby: Option<Duration>,
    /// Begins at time zero.
    rollout: Option<Rollout>,
    events: Vec<(Duration, Event)>,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    /// A worker starts.
    Start,
    /// This many workers get SIGTERM. The original workers go first, in a random order.
    Stop(u32),
    /// This many workers crash, in the same order.
    Crash(u32),
    /// The worker that got the latest SIGTERM gets SIGKILL, unless it has exited.
    Kill,
    /// All links change, also those of workers that start later.
    AllLinks(Quality),
    /// The link of one worker changes.
    OneLink(Quality),
    /// The store executes nothing for this long.
    Stall(Duration),
    /// The store restarts without its data.
    DataLoss,
    /// Nothing happens, but the run lasts until now.
    Nothing,
}

impl Environment for Scenario {
    async fn run(self, mut random: Random) -> Vec<Figure> {
        let timeline = self.timeline(&mut random);
        let mut group = Group::settled(self.workers, self.config(), self.longest_job, random).await;

        // An event can cancel a job that began before it. So the count starts one job earlier, and
        // all of that job is lost.
        let start = Instant::now();
        sleep(self.longest_job).await;
        let time_zero = Instant::now();
        for (time, event) in timeline {
            sleep_until(time_zero + time).await;
            group.apply(event);
        }
        sleep(RECOVERY).await;
        let end = Instant::now();
        // A job counts only once it has finished.
        sleep(self.longest_job + INTERVAL).await;

        group.assert_no_panic();
        let lost_intervals = group.lost_work(start..end).div_duration_f64(INTERVAL);
        let interruptions_per_worker = f64::from(group.interruptions()) / f64::from(self.workers);
        vec![
            Figure::penalty("lost work", lost_intervals),
            Figure::penalty("interruptions", interruptions_per_worker),
        ]
    }
}

impl Scenario {
    fn config(&self) -> Config {
        let config = Config::new("group", INTERVAL).expect("the settings are valid");
        match self.standby {
            Some(standby) => config.with_standby(standby),
            None => config,
        }
    }

    /// Returns the steps of the rollout and the other events, sorted by time.
    fn timeline(&self, random: &mut Random) -> Vec<(Duration, Event)> {
        let mut timeline = match self.rollout {
            Some(rollout) => rollout.steps(self.workers, random),
            None => Vec::new(),
        };
        timeline.extend(&self.events);
        timeline.sort_by_key(|(time, _)| *time);
        timeline
    }
}
