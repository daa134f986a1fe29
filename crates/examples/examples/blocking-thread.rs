//! A complete worker without async code: the `Worker` of n-and-i-core, plain threads and the blocking client of
//! redis-rs. It runs long jobs, balances load, obeys `n-and-i drain` and publishes an address. `docs/guides/embedding.md`
//! explains it.
//!
//! Start it in several terminals, and press Enter in one of them to see it leave. `BY_COUNT=1` turns balancing off.
//!
//! ```sh
//! JOB_MILLIS=3000 ADDRESS=127.0.0.1:8001 cargo run --example blocking-thread
//! ```

use std::sync::{Mutex, MutexGuard};
use std::thread::{self, Thread};
use std::{env, error::Error, io, time::Duration};

use n_and_i::partitions::worker::{Diagnostic, Hold, Output};
use n_and_i::partitions::{Answer, Request, ViewReply, ViewRequest, Worker};
use n_and_i::scripts::{self, Call, ViewExchange};
use n_and_i::{Config, Group, Instant, RegistrationError, WorkerId, boot_time};
use redis::{Client, ErrorKind, RedisError};

/// Short, so that changes show quickly. Use several seconds in production.
const INTERVAL: Duration = Duration::from_secs(1);
const PARTITIONS: u16 = 251;
/// The worker's own timeout for a lease request is half an interval.
const TIMEOUT: Duration = Duration::from_millis(500);
/// The longest time that a job runs without checking its hold.
const STEP: Duration = Duration::from_millis(200);

struct Shared {
    worker: Mutex<Worker>,
    main_thread: Thread,
    client: Client,
    group: Group,
}

impl Shared {
    /// Never keep the lock during a job or a request: renewals would wait for it.
    fn worker(&self) -> MutexGuard<'_, Worker> {
        self.worker.lock().expect("no thread panics under the lock")
    }

    /// Passes an input in, with the time after any waiting, and wakes the main thread to poll the outputs.
    fn input(&self, input: impl FnOnce(&mut Worker, Instant)) {
        input(&mut self.worker(), boot_time());
        self.main_thread.unpark();
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::open(env::var("REDIS_URL").unwrap_or("redis://127.0.0.1".into()))?;
    let job_millis: u128 = env::var("JOB_MILLIS").unwrap_or("3000".into()).parse()?;
    let job_steps = job_millis.div_ceil(STEP.as_millis());
    let config = Config::new("blocking-thread", INTERVAL)?
        .with_partitions(PARTITIONS.into())?
        .with_address(env::var("ADDRESS").unwrap_or("127.0.0.1:8001".into()))?;
    let config = if env::var("BY_COUNT").is_ok() { config } else { config.with_load_balancing() };
    let mut id = [0; 16];
    getrandom::fill(&mut id)?;
    let id = WorkerId::from_u128(u128::from_ne_bytes(id));
    // The worker and its requests take their parameters from the same `Config`.
    let worker = Mutex::new(Worker::new(id, config.worker_settings(), boot_time()));
    let (main_thread, group) = (thread::current(), config.group().clone());
    let shared: &Shared = Box::leak(Box::new(Shared { worker, main_thread, client, group }));
    for partition in 0..PARTITIONS {
        thread::spawn(move || work(shared, partition, job_steps));
    }
    thread::spawn(move || {
        if io::stdin().read_line(&mut String::new()).is_ok_and(|length| length > 0) {
            shared.input(Worker::handle_leave);
        }
    });

    loop {
        let mut worker = shared.worker();
        worker.handle_timeout(boot_time());
        while let Some(output) = worker.poll_output() {
            match output {
                // Each request has its own thread and connection, so a slow view cannot delay a renewal.
                Output::Ask(request) => _ = thread::spawn(move || renew(shared, &request)),
                Output::AskView { number, request } => {
                    thread::spawn(move || view(shared, number, &request));
                }
                // Each job has its own hold, so nothing else needs to be stopped.
                Output::Revoke(holds) => {
                    for hold in holds {
                        worker.end_hold(boot_time(), hold);
                    }
                }
                Output::Own(partitions) => println!("owns {} partitions", partitions.len()),
                Output::Expire(reason) => println!("owns 0 partitions: {reason:?}"),
                Output::Report(Diagnostic::Drain(step)) => println!("drain: {step:?}"),
                _ => {}
            }
        }
        let Some(deadline) = worker.poll_timeout().filter(|_| !worker.is_stopped()) else {
            return Ok(());
        };
        drop(worker);
        thread::park_timeout(deadline.saturating_duration_since(boot_time()));
    }
}

/// Runs one partition's jobs, one at a time, whenever the worker owns the partition.
fn work(shared: &Shared, partition: u16, job_steps: u128) {
    loop {
        thread::sleep(INTERVAL / 4);
        let Some(hold) = shared.worker().begin_hold(boot_time(), partition) else { continue };
        let begin = boot_time();
        let is_complete = (0..job_steps).all(|_| step(shared, &hold));
        let [begin, end] = [begin, boot_time()].map(|time| time.as_nanos() / 1_000);
        let outcome = if is_complete { "complete" } else { "abandoned" };
        println!("worked on {partition} from {begin} to {end} µs: {outcome}");
        if shared.worker().end_hold(boot_time(), hold) {
            shared.main_thread.unpark();
        }
    }
}

/// Does one step of a job. Returns `false` if the hold could expire first, as in an outage of Redis.
fn step(shared: &Shared, hold: &Hold) -> bool {
    let deadline = shared.worker().deadline(boot_time(), hold);
    // Leave a margin for a step that runs late.
    if deadline.saturating_duration_since(boot_time()) < 2 * STEP {
        return false;
    }
    thread::sleep(STEP); // here it works, and passes `hold.token()` along with its writes
    shared.worker().record_load(hold.partition(), STEP.as_secs_f64());
    true
}

fn renew(shared: &Shared, request: &Request) {
    let reply = eval(&shared.client, &Call::lease(&shared.group, request));
    let answer = reply.and_then(|text| scripts::parse_lease(&text));
    if matches!(answer, Err(_) | Ok(Answer::Occupied { .. })) {
        println!("{answer:?}");
    }
    let is_persistent = matches!(answer, Err(RegistrationError::Configuration(_)));
    shared.input(|worker, now| match answer {
        Ok(answer) => worker.handle_answer(now, request.number, answer),
        Err(_) => worker.handle_failure(now, request.number, is_persistent),
    });
}

fn view(shared: &Shared, number: u64, request: &ViewRequest) {
    let read_pages = || -> Result<ViewReply, RegistrationError> {
        let mut exchange = ViewExchange::new(&shared.group, request)?;
        loop {
            let page = eval(&shared.client, exchange.call())?;
            if let Some(reply) = exchange.handle_reply(&page)? {
                return Ok(reply);
            }
        }
    };
    let reply = read_pages().inspect_err(|error| println!("{error:?}"));
    shared.input(|worker, now| match reply {
        Ok(reply) => worker.handle_view_reply(now, number, reply),
        Err(_) => worker.handle_view_failure(now, number),
    });
}

/// Runs a script on a new connection, so that a late reply cannot be mistaken for the next one.
fn eval(client: &Client, call: &Call) -> Result<String, RegistrationError> {
    let unsent = |error: RedisError| RegistrationError::NotExecuted(error.into());
    let mut connection = client.get_connection_with_timeout(TIMEOUT).map_err(unsent)?;
    connection.set_read_timeout(Some(TIMEOUT)).map_err(unsent)?;
    let mut command = redis::cmd("EVAL");
    command.arg(call.script.text).arg(1).arg(&call.key).arg(&call.arguments);
    command.query(&mut connection).map_err(|error| match error.kind() {
        // Reassemble the server's error line, which the client has split.
        ErrorKind::Server(_) | ErrorKind::Extension => {
            let words = [error.code(), error.detail()];
            scripts::server_error(words.into_iter().flatten().collect::<Vec<_>>().join(" "))
        }
        _ => RegistrationError::Unknown(error.into()),
    })
}
