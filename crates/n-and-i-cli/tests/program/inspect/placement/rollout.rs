//! No style of deployment in the manual has a finding, with short jobs or with long ones.

use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use n_and_i_test_support::{RedisServer, eventually};
use rustix::process::Signal;
use serde_json::Value;

use super::{exec_at, list, on_both_stores, report, store};
use crate::child::{Program, json};
use crate::database::Database;

const INTERVAL: Duration = Duration::from_secs(2);
/// How often a worker reports its loads: every twelve intervals.
const REPORT_PERIOD: Duration = Duration::from_secs(24);
const REPLICAS: usize = 3;
const BALANCED: &str = "--partitions=12 --load-balancing";
const SHORT_JOB: Duration = Duration::from_millis(500);
/// Three report periods, as a job of three minutes is with the default interval.
const LONG_JOB: Duration = Duration::from_secs(72);

type Style = fn(&mut Deployment<'_>);

const STYLES: [Style; 6] = [hand_off, late_stop, stop_first, full_surge, recreate, autoscale];

/// A Deployment with a short `minReadySeconds`, or systemd's new instance before the old one.
fn hand_off(group: &mut Deployment<'_>) {
    for _ in 0..REPLICAS {
        group.start(1);
        sleep(INTERVAL / 2);
        group.stop(1);
    }
}

/// A Deployment whose new pod becomes an additional member before the old one stops.
fn late_stop(group: &mut Deployment<'_>) {
    for _ in 0..REPLICAS {
        group.start(1);
        sleep(INTERVAL * 11 / 5);
        group.stop(1);
    }
}

/// A `StatefulSet`, a node drain, or `systemctl restart`. The pods take ever longer to return.
fn stop_first(group: &mut Deployment<'_>) {
    for absence in [Duration::ZERO, INTERVAL, INTERVAL * 2] {
        group.stop(1);
        sleep(absence);
        group.start(1);
        sleep(INTERVAL);
    }
}

/// `maxSurge: 100%`.
fn full_surge(group: &mut Deployment<'_>) {
    group.start(REPLICAS);
    sleep(INTERVAL / 2);
    group.stop(REPLICAS);
}

/// The strategy `Recreate`.
fn recreate(group: &mut Deployment<'_>) {
    group.stop(REPLICAS);
    group.start(REPLICAS);
}

fn autoscale(group: &mut Deployment<'_>) {
    group.start(2);
    group.settle();
    group.stop(2);
}

/// A group of workers, which `inspect --watch` observes from its start.
struct Deployment<'a> {
    url: &'a str,
    options: &'a str,
    job: Duration,
    /// Oldest first.
    workers: Vec<Program>,
    watch: Program,
}

impl<'a> Deployment<'a> {
    fn new(url: &'a str, options: &'a str, job: Duration) -> Self {
        // The first worker creates the schema, whose absence is a finding.
        let workers = vec![worker(url, options, job)];
        eventually("the group exists", || (report(url, &[])["state"] != "absent").then_some(()));
        let watch = Program::start(&["inspect", "--name=x", store(url), url, "--watch", "--json"]);
        let mut group = Self { url, options, job, workers, watch };
        group.start(REPLICAS - 1);
        group.settle();
        group
    }

    fn start(&mut self, count: usize) {
        self.workers.extend((0..count).map(|_| worker(self.url, self.options, self.job)));
    }

    /// Stops the oldest workers.
    fn stop(&mut self, count: usize) {
        let old: Vec<_> = self.workers.drain(..count).collect();
        for worker in &old {
            worker.signal(Signal::TERM);
        }
        for mut worker in old {
            worker.end();
        }
    }

    fn settle(&self) {
        self.wait_until("the group settles", |report| {
            let count = list(&report["closed"]).last().map(|closed| &closed["count"]);
            report["state"] == "settled" && count.is_some_and(|count| *count == self.workers.len())
        });
    }

    /// Waits until a whole job has run and its load has been reported.
    fn wait_for_a_job(&self) {
        let end = Instant::now() + self.job + REPORT_PERIOD * 3 / 2;
        let mut has_seen_load = false;
        // Long jobs make loads come and go, so no single report needs to show them all.
        self.wait_until("a job has recorded load", |report| {
            has_seen_load |= !list(&report["placement"]["hottest"]).is_empty();
            has_seen_load && Instant::now() > end
        });
    }

    /// Takes single reports until one fits. Asserts that no report so far has had a finding.
    fn wait_until(&self, what: &str, mut holds: impl FnMut(&Value) -> bool) {
        eventually(what, || {
            sleep(INTERVAL);
            let single = report(self.url, &[]);
            let watched: Vec<_> = self.watch.stdout().iter().map(|line| json(line)).collect();
            for seen in watched.iter().chain([&single]) {
                assert!(list(&seen["findings"]).is_empty(), "{seen}");
            }
            (!watched.is_empty() && holds(&single)).then_some(())
        });
    }
}

/// Starts a worker whose jobs record their load when they end, and that takes a moment to stop.
fn worker(url: &str, options: &str, job: Duration) -> Program {
    let seconds = job.as_secs_f64();
    let script = format!(
        r#"trap 'sleep 0.5; exit' TERM
        while sleep {seconds}; do
            for p in ${{N_AND_I_PARTITIONS//,/ }}; do echo "$p 100"; done >> "${{N_AND_I_LOAD_FILE:-/dev/null}}"
        done"#
    );
    let worker = exec_at(&format!("{INTERVAL:?}"), url, options, &script);
    worker.wait_for_error("program starts when");
    worker
}

fn deploy_in_every_style(url: &str, options: &str) {
    let mut group = Deployment::new(url, options, SHORT_JOB);
    for (number, style) in STYLES.iter().enumerate() {
        println!("style {number} at {url}");
        style(&mut group);
        group.settle();
    }
}

#[test]
fn with_pairs() {
    deploy_in_every_style(&RedisServer::start().url(), "");
}

#[test]
fn with_partitions() {
    on_both_stores(|url| deploy_in_every_style(url, "--partitions=12"));
}

#[test]
fn with_load_balancing_and_announced_stops() {
    on_both_stores(|url| deploy_in_every_style(url, &format!("{BALANCED} --announced-stop=true")));
}

#[test]
fn with_long_jobs() {
    let deploy = |url: &str, style: Style| {
        let mut group = Deployment::new(url, BALANCED, LONG_JOB);
        group.wait_for_a_job();
        style(&mut group);
        group.settle();
        group.wait_for_a_job();
    };
    // A rollout that pauses after its first pod, which then works beside old ones for a whole job.
    let canary: Style = |group| {
        group.start(1);
        sleep(INTERVAL / 2);
        group.stop(1);
    };
    thread::scope(|scope| {
        for style in STYLES.into_iter().chain([canary]) {
            scope.spawn(move || deploy(&RedisServer::start().url(), style));
        }
        deploy(&Database::new().url(), canary);
    });
}
