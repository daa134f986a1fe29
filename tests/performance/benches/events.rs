//! Measures how much work a group of ten workers loses in each event, in seconds of an equivalent
//! pause of the whole group.
//!
//! `cargo bench -p n-and-i-performance --bench events` takes about six minutes. The workers are
//! separate processes that share 256 tasks. Three groups go through the same events: one shares by
//! pairs, one by partition count, and one by load.
//!
//! The interval is 1 second, and all figures are scaled to an interval of 5 seconds. The work on a
//! task (50 ms) and the start of a process cannot be sped up. So on a busy machine a restart of
//! Redis takes longer than intended, and from a scaled 7.5 seconds on, leases expire.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{env, fs, thread};

use n_and_i::{Config, Lease, Partitions, boot_time};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Process, RedisServer};
use n_and_i_tokio::{discover, shutdown_signal};
use rustix::process::Signal;

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval to which the figures are scaled.
const SCALED_TO: Duration = Duration::from_secs(5);
const WORK: Duration = Duration::from_millis(50);
const WORKERS: usize = 10;
const TASKS: i32 = 256;
const ROUNDS: u32 = 3;

struct Event {
    name: &'static str,
    /// The most work that a partitioned group may lose in this event, in seconds.
    limit: f64,
    happen: fn(&mut Scene),
}

const fn event(name: &'static str, limit: f64, happen: fn(&mut Scene)) -> Event {
    Event { name, limit, happen }
}

/// One round of events. It leaves the group with as many workers as before.
const EVENTS: [Event; 12] = [
    event("nothing", 0.0, |_| {}),
    event("Redis is silent for 6 s", 0.1, |scene| {
        scene.server.suspend();
        pause(6);
        scene.server.resume();
    }),
    event("Redis is killed, and back with its data after 6 s", 0.1, |scene| {
        scene.server.kill();
        pause(6);
        scene.server.restart();
    }),
    event("Redis is killed, and back empty after 3 s", 0.1, |scene| {
        scene.server.kill();
        fs::remove_dir_all(scene.data()).expect("the server has written there");
        pause(3);
        scene.server.restart();
    }),
    event("Redis fails over after 6 s, and the last second is lost", 0.1, |scene| {
        // Imitate a promoted replica: the server restarts with another id, from slightly older
        // data.
        let replica = tempfile::tempdir().expect("a temporary directory");
        copy(&scene.data(), replica.path());
        pause(1);
        scene.server.kill();
        fs::remove_dir_all(scene.data()).expect("the server has written there");
        copy(replica.path(), &scene.data());
        pause(6);
        scene.server.restart();
    }),
    event("a worker is added", 0.05, Scene::add),
    event("a worker crashes", 1.3, |scene| scene.end(Signal::KILL)),
    event("a worker is added", 0.05, Scene::add),
    event("a worker is removed", 0.5, |scene| scene.end(Signal::TERM)),
    event("a worker is replaced, the new one starts first", 0.03, Scene::replace),
    event(
        "a worker is replaced, the new one starts a second after the old one is told to stop",
        0.15,
        |scene| {
            scene.end(Signal::TERM);
            pause(1);
            scene.add();
        },
    ),
    event("all ten are replaced, one every 4 s", 0.2, |scene| {
        for _ in 0..WORKERS {
            scene.replace();
            pause(1);
        }
    }),
];

fn main() {
    let arguments: Vec<String> = env::args().skip(1).collect();
    if let [url, sharing] = &arguments[..] {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        return runtime.expect("a runtime").block_on(run(url, sharing));
    }
    let server = RedisServer::start_with(&["--appendonly", "yes", "--appendfsync", "no"]);
    let groups =
        ["pairs", "partitions", "load"].map(|sharing| Group { sharing, ..Group::default() });
    let mut scene = Scene { server, groups };
    (0..WORKERS).for_each(|_| scene.add());
    settle();
    let mut windows: BTreeMap<&str, Vec<Window>> = BTreeMap::new();
    let mut longest: BTreeMap<&str, f64> = BTreeMap::new();
    for _ in 0..ROUNDS {
        for event in &EVENTS {
            let from = boot_time().as_nanos();
            (event.happen)(&mut scene);
            let took = longest.entry(event.name).or_default();
            *took = took.max(scaled(boot_time().as_nanos() - from));
            settle();
            windows.entry(event.name).or_default().push((from, boot_time().as_nanos()));
        }
    }

    // Let the jobs that began in the last measurement window finish.
    pause(5);
    println!("| | took up to | pairs | partitions | limit | by load, at most 0.05 more |");
    println!("|---|---|---|---|---|---|");
    let work = scene.groups.each_ref().map(Group::work);
    let mut told = Vec::new();
    for Event { name, limit, .. } in &EVENTS {
        if !told.contains(name) {
            told.push(name);
            let [pairs, partitions, load] = work.each_ref().map(|work| {
                let each: Vec<_> = windows[name].iter().map(|window| lost(work, *window)).collect();
                let count = u32::try_from(each.len()).expect("some");
                let mean = each.iter().sum::<f64>() / f64::from(count);
                let worst = each.into_iter().fold(0.0, f64::max);
                let moves =
                    windows[name].iter().map(|window| moves(work, *window)).max().expect("some");
                format!("{mean:.2} (at most {worst:.2} and {moves} moves)")
            });
            let took = longest[name];
            println!("| {name} | {took:.1} s | {pairs} | {partitions} | {limit} | {load} |");
        }
    }
    let [pairs, partitions, load] = scene.groups.each_ref().map(|group| {
        let delays = group.delays(&windows["a worker is added"]);
        format!("{:.1}", delays.into_iter().fold(0.0, f64::max))
    });
    println!(
        "| a worker that is added owns something after it has stood by, at worst | | {pairs} | {partitions} | 1 | {load} |"
    );
}

/// Sleeps for the equivalent of `seconds` at an interval of 5 s.
fn pause(seconds: u32) {
    thread::sleep(INTERVAL.mul_f64(f64::from(seconds) / SCALED_TO.as_secs_f64()));
}

fn settle() {
    pause(40);
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for file in fs::read_dir(from).expect("a directory").flatten() {
        fs::copy(file.path(), to.join(file.file_name())).expect("a copy");
    }
}

struct Scene {
    server: RedisServer,
    groups: [Group; 3],
}

#[derive(Default)]
struct Group {
    sharing: &'static str,
    /// The running workers, oldest first.
    present: VecDeque<Process>,
    gone: Vec<Process>,
}

impl Scene {
    fn data(&self) -> std::path::PathBuf {
        self.server.directory().join("appendonlydir")
    }

    fn add(&mut self) {
        for group in &mut self.groups {
            let mut program = Command::new(env::current_exe().expect("the path of this program"));
            program.args([&self.server.url(), group.sharing]);
            group.present.push_back(Process::start(&mut program));
        }
    }

    /// Sends this signal to the oldest worker of each group.
    fn end(&mut self, signal: Signal) {
        for group in &mut self.groups {
            let worker = group.present.pop_front().expect("there are some");
            worker.signal(signal);
            group.gone.push(worker);
        }
    }

    fn replace(&mut self) {
        self.add();
        pause(3);
        self.end(Signal::TERM);
    }
}

/// The start and end of a measurement, in nanoseconds.
type Window = (u64, u64);
/// The start and end of a job in nanoseconds, and the index of its worker.
type Job = (u64, u64, usize);

impl Group {
    fn processes(&self) -> impl Iterator<Item = Vec<Vec<u64>>> {
        self.gone.iter().chain(&self.present).map(|worker| {
            let read = |word: &str| word.parse().unwrap_or_else(|_| panic!("a worker says {word}"));
            worker.lines().iter().map(|line| line.split(' ').map(read).collect()).collect()
        })
    }

    /// Returns the jobs of each task, sorted by time. Panics if a task had two owners at once.
    fn work(&self) -> Vec<Vec<Job>> {
        let mut work = vec![Vec::new(); usize::try_from(TASKS).expect("not negative")];
        for (worker, lines) in self.processes().enumerate() {
            for line in &lines[1..] {
                for &task in &line[2..] {
                    work[usize::try_from(task).expect("a task")].push((line[0], line[1], worker));
                }
            }
        }
        for jobs in &mut work {
            jobs.sort_unstable();
            for two in jobs.windows(2) {
                assert!(two[0].1 <= two[1].0 || two[0].2 == two[1].2, "two owners: {two:?}");
            }
        }
        work
    }

    /// Returns, for each worker that started in these windows, the seconds from the end of its
    /// standby period (one and a half intervals) until its first job.
    fn delays(&self, windows: &[Window]) -> Vec<f64> {
        let standby = 3 * u64::try_from(INTERVAL.as_nanos()).expect("it is short") / 2;
        let first = self.processes().filter_map(|lines| {
            let (start, begin) = (lines.first()?[0], lines.get(1)?[0]);
            let is_one = windows.iter().any(|&(from, until)| (from..until).contains(&start));
            is_one.then(|| scaled(begin.saturating_sub(start + standby)))
        });
        first.collect()
    }
}

fn scaled(nanos: u64) -> f64 {
    Duration::from_nanos(nanos).as_secs_f64() * SCALED_TO.div_duration_f64(INTERVAL)
}

/// Returns how long a task went without a worker in the window, in seconds, averaged over all
/// tasks.
fn lost(work: &[Vec<Job>], (from, until): Window) -> f64 {
    let mut idle = 0;
    for jobs in work {
        let mut since = from;
        for &(begin, end, _) in jobs {
            idle += begin.min(until).saturating_sub(since);
            since = since.max(end);
        }
        idle += until.saturating_sub(since);
    }
    scaled(idle) / f64::from(TASKS)
}

/// Counts how often a task changed its worker.
fn moves(work: &[Vec<Job>], (from, until): Window) -> usize {
    let successive = work.iter().flat_map(|jobs| jobs.windows(2));
    successive.filter(|two| two[0].2 != two[1].2 && (from..until).contains(&two[1].0)).count()
}

/// Runs a worker process. It prints its start time, and then a line for each job with its start,
/// its end and its tasks.
async fn run(url: &str, sharing: &str) {
    let client = redis::Client::open(url).expect("a well-formed address");
    let registry = RedisRegistry::from_client(client);
    let config = Config::new(sharing, INTERVAL).expect("a good name");
    println!("{}", boot_time().as_nanos());
    let Ok(()) = if sharing == "pairs" {
        let peers = discover(registry, config).expect("a runtime");
        let peers = peers.with_graceful_shutdown(shutdown_signal());
        peers.run(async |lease| work(&lease, |task| lease.owns(task), || ()).await).await
    } else {
        let config = config.with_partitions(TASKS).expect("not too many");
        let config = if sharing == "load" { config.with_load_balancing() } else { config };
        let peers = discover(registry, config).expect("a runtime");
        let peers = peers.with_graceful_shutdown(shutdown_signal());
        let handle = peers.handle();
        let serve = async |lease: Lease<Partitions>| {
            let owns = |task| lease.owns_partition(task);
            // Every task has the same load, so that lost work is comparable between the groups.
            let record = || {
                (0..TASKS).filter(|&task| owns(task)).for_each(|task| handle.record_load(task, 1));
            };
            work(&lease, owns, record).await
        };
        peers.run(serve).await
    };
}

async fn work<S>(
    lease: &Lease<S>,
    owns: impl Fn(i32) -> bool,
    after_job: impl Fn(),
) -> Result<(), Infallible> {
    let tasks: Vec<_> = (0..TASKS).filter(|&task| owns(task)).map(|id| id.to_string()).collect();
    let mut begin = boot_time().as_nanos();
    while lease.is_live() {
        tokio::time::sleep(WORK).await;
        let end = boot_time().as_nanos();
        println!("{begin} {end} {}", tasks.join(" "));
        after_job();
        begin = end;
    }
    Ok(())
}
