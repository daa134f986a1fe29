//! Tests a fault with single requests to the registry. Checks how the client reports each request,
//! and how many of them the server has executed.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use n_and_i::partitions::{self, Says};
use n_and_i::{Config, Group, Instant, RegistrationError, Registry, Request, boot_time};
use n_and_i::{Reply, ServerTime, Stamp, WorkerId};
use n_and_i_core::Failure;

use crate::executor::{Begun, Executor};
use crate::registry::AnyRegistry;
use crate::row::{Class, Row, USUAL};
use crate::site::Site;
use crate::subject::{PARTITIONS, Subject};

/// The interval of the probed group, which is also the timeout of each call, as for a worker. The
/// server keeps counters three times as long.
const INTERVAL: Duration = Duration::from_secs(2);

/// How many attempts a client gets to make a successful call, such as after the repair.
const TRIES: u32 = 60;

/// Makes the row's calls while the server is broken, and compares the results with the row's
/// expectation.
pub(crate) fn probe<S: Site>(row: &Row<S>, subject: &Subject) -> Result<(), String> {
    let (expected, _) = row.expected_of(subject);
    let executor = Executor::start(subject.runtime);
    let group = |name| {
        let config = Config::new(name, INTERVAL).expect("a good name");
        if subject.partitioned {
            config.with_partitions(PARTITIONS).expect("a good number").group().clone()
        } else {
            config.group().clone()
        }
    };
    let mut site = (row.set_up)();
    site.look_at(group("probe"));
    let mut registry = None;
    let mut time = None;
    if !row.made_while_broken {
        let made = subject.connect(site.endpoint(), &executor);
        time = Time::read(&made, &group("before"), &executor)?;
        registry = Some(made);
    }
    (row.break_it)(&mut site);
    let registry = registry.unwrap_or_else(|| subject.connect(site.endpoint(), &executor));

    let broken = boot_time();
    let time = time.filter(|_| row.limited);
    let not_after = time.as_ref().map(Time::limit);
    let begin = |worker| call(&registry, site.group(), worker, not_after, &executor);
    let calls: Vec<_> = (0..row.calls).map(begin).collect();
    let seen: Vec<_> = calls.into_iter().map(|call| Seen::of(call.wait().as_ref())).collect();
    if let Some(time) = &time
        && seen.iter().any(|seen| matches!(seen.class, Class::GivenUp | Class::Unknown))
    {
        // A call that timed out may still reach the server after the repair. Wait until its
        // deadline has passed, so that the server must refuse it.
        let limit = time.limit();
        while time.now() <= limit {
            thread::sleep(Duration::from_millis(20));
        }
    }
    if row.lasts > USUAL {
        let since = boot_time().saturating_duration_since(broken);
        thread::sleep((row.lasts * row.interval).saturating_sub(since));
    }
    (row.repair)(&mut site);
    let mut counters = BTreeMap::new();
    site.read_counters(&mut counters);
    // A call that the client still has queued is executed before this new one. So once the new call
    // succeeds, the counters include every late execution.
    let again = first_success(&registry, &group("after"), TRIES, &executor);
    site.read_counters(&mut counters);

    let executions: u32 = counters.values().sum();
    let most = expected.outcomes.iter().map(|(_, executions)| *executions).max().unwrap_or(0);
    // On a busy machine, the fault may be over before a call is made, so allow for its success.
    let succeeded = seen.iter().filter(|seen| seen.class == Class::Succeeds).count();
    assert!(
        executions as usize <= succeeded.max(most as usize),
        "executed {executions} times: {seen:#?}"
    );
    let outcome = (seen[0].class, executions);
    if !expected.has(seen[0].class, executions) {
        return Err(format!("{outcome:?} is none of {:?}: {seen:#?}", expected.outcomes));
    }
    if let Some(success) = seen.iter().skip(1).find(|seen| seen.class == Class::Succeeds)
        && expected.outcomes.iter().all(|(class, _)| *class != Class::Succeeds)
    {
        return Err(format!("a later call succeeded: {success:?}, {seen:#?}"));
    }
    if again.is_err() {
        return Err(format!("never back: {seen:#?}"));
    }
    Ok(())
}

#[derive(Debug)]
struct Seen {
    class: Class,
    #[expect(dead_code, reason = "shown if something else was expected")]
    error: String,
}

impl Seen {
    fn of(outcome: Option<&Answer>) -> Self {
        let class = match outcome {
            None => Class::GivenUp,
            Some(Ok(_)) => Class::Succeeds,
            Some(Err(RegistrationError::Configuration(_))) => Class::Configuration,
            Some(Err(error)) => match error.failure() {
                Failure::Unknown => Class::Unknown,
                _ => Class::NotExecuted,
            },
        };
        let error = match outcome {
            Some(Err(error)) => format!("{error}: {error:?}"),
            _ => String::new(),
        };
        Self { class, error }
    }
}

/// An estimate of the server's clock: the time in a reply, and when that reply arrived.
struct Time {
    at: ServerTime,
    received: Instant,
}

impl Time {
    /// Reads the server's time from a reply. Returns `None` for a partitioned group, whose calls
    /// yield no time here. The estimate lags by the reply's delay, which shortens every deadline,
    /// so a slow reply is discarded and the call repeated.
    fn read(
        registry: &AnyRegistry,
        group: &Group,
        executor: &Executor,
    ) -> Result<Option<Self>, String> {
        for _ in 0..TRIES {
            let sent = boot_time();
            let reply = first_success(registry, group, TRIES, executor)?;
            let received = boot_time();
            let is_quick = received.saturating_duration_since(sent) < INTERVAL / 10;
            match reply {
                Some(reply) if is_quick => return Ok(Some(Self { at: reply.at, received })),
                Some(_) => {}
                None => return Ok(None),
            }
        }
        Err("answers take too long".to_owned())
    }

    /// Returns the server time at which a call made now will time out.
    fn limit(&self) -> ServerTime {
        self.after(INTERVAL)
    }

    /// Returns a lower bound of the server's current time.
    fn now(&self) -> ServerTime {
        self.after(Duration::ZERO)
    }

    fn after(&self, delay: Duration) -> ServerTime {
        let since = boot_time().saturating_duration_since(self.received) + delay;
        let micros = u64::try_from(since.as_micros()).unwrap_or(u64::MAX);
        ServerTime::from_micros(self.at.as_micros().saturating_add(micros))
    }
}

/// The result of a call. A successful lease request yields `None`, because only registrations have
/// a `Reply`.
type Answer = Result<Option<Reply>, RegistrationError>;

/// Starts one call as this worker. Its output is `None` if it times out after the interval.
fn call(
    registry: &AnyRegistry,
    group: &Group,
    worker: u32,
    not_after: Option<ServerTime>,
    executor: &Executor,
) -> Begun<Option<Answer>> {
    let (registry, group) = (registry.clone(), group.clone());
    let limit = executor.runtime().sleep(group.interval());
    executor.begin(async move {
        let worker = WorkerId::from_u128(worker.into());
        let answer = async {
            if group.partitions().is_some() {
                let request = partitions::Request::new(worker, Says::Stays);
                return Some(registry.lease(&group, request).await.map(|_| None));
            }
            let request = Request::new(&group, Stamp::from_u128(1), not_after).with_worker(worker);
            Some(registry.register(request).await.map(|registered| Some(registered.reply)))
        };
        let given_up = async {
            limit.await;
            None
        };
        futures_lite::future::or(answer, given_up).await
    })
}

fn first_success(
    registry: &AnyRegistry,
    group: &Group,
    tries: u32,
    executor: &Executor,
) -> Result<Option<Reply>, String> {
    for _ in 0..tries {
        if let Some(Ok(reply)) = call(registry, group, 0, None, executor).wait() {
            return Ok(reply);
        }
        thread::sleep(Duration::from_millis(20));
    }
    Err("the whole server cannot be registered in".to_owned())
}
