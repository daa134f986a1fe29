//! Sends a worker's requests through a real registry: once in each interval, and sooner after a
//! failure.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use n_and_i::scripts::{Answer, Call, Client};
use n_and_i::{Config, Group, Stamp};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, IntoConnectionInfo, RedisResult};
use tokio::time::{sleep, timeout};

use super::case::{INTERVALS, Lookup, SENTINELS, Server};
use super::network::{ANY_SENTINEL, connect};
use super::process::Process;
use super::world::{Request, World};
use crate::{Locator, RedisRegistry};

const RETRY_DELAY: Duration = Duration::from_millis(300);

/// A part of the error with which a registry leaves its server.
const DEPARTURE: &str = "the sentinels report a failover";

/// Runs the worker with this number until it stops or exits.
pub(super) async fn run(world: &Arc<World>, number: usize) {
    let process = Process::new(Arc::clone(world), number);
    world.sleep_until(process.worker().start).await;
    let main = process.spawn(async {
        let process = Process::current();
        let registry = registry(&process.worker().lookup);
        let start = |&group| Box::pin(run_group(&process, &registry, group));
        tokio::select! {
            biased;
            () = process.world.sleep_until(process.worker().stop) => {}
            _ = select_all(process.worker().groups.iter().map(start)) => process.exit(),
        }
    });
    if let Err(error) = main.await {
        assert!(error.is_cancelled(), "{error}");
    }
}

/// Returns when the process must exit.
async fn run_group(process: &Process, registry: &RedisRegistry, group: usize) {
    let world = &process.world;
    let interval = INTERVALS[group];
    let config = Config::new(format!("group-{group}"), interval).unwrap();
    loop {
        let sent = world.now();
        let outcome = timeout(interval / 2, register(registry, config.group())).await;
        let outcome = outcome.unwrap_or_else(|_| Err("timed out".into()));
        let has_departed = outcome.as_ref().is_err_and(|error| error.contains(DEPARTURE));
        let pause = if outcome.is_ok() { interval } else { RETRY_DELAY };
        world.history().requests.push(Request {
            worker: process.number,
            group,
            sent,
            ended: world.now(),
            outcome,
            lasting_tasks: process.lasting_tasks(),
        });
        if has_departed && process.worker().exits {
            return;
        }
        sleep(pause).await;
    }
}

async fn register(registry: &RedisRegistry, group: &Group) -> Result<Server, String> {
    let call = Call::register(&n_and_i::Request::new(group, Stamp::from_u128(1), None));
    let request = async {
        registry.routes.connection(group).await?.run("EVALSHA", call.script.sha1, &call).await
    };
    match request.await.map_err(|error| error.to_string())? {
        Answer::Text(name) => Ok(Server::with_name(&name).unwrap()),
        Answer::Error(error) => Err(error),
    }
}

fn registry(lookup: &Lookup) -> RedisRegistry {
    let hosts = match lookup {
        Lookup::AllSentinels => "sentinel-0:1,sentinel-1:1,sentinel-2:1",
        Lookup::OneAddress(_) => ANY_SENTINEL,
        Lookup::Factory => return RedisRegistry::from_factory(open_as_redis_rs_does),
    };
    RedisRegistry::from_locator(Locator::new(&format!("redis+sentinel://{hosts}/primary")).unwrap())
}

/// Connects to the server that the first sentinel with an answer names.
async fn open_as_redis_rs_does() -> RedisResult<MultiplexedConnection> {
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let ask = async |number| {
        let address = (format!("sentinel-{number}"), 1).into_connection_info()?;
        let settings = address.redis_settings().clone().set_skip_set_lib_name();
        let mut sentinel = connect(&address.set_redis_settings(settings), &config).await?;
        let mut question = redis::cmd("SENTINEL");
        question.arg(&["GET-MASTER-ADDR-BY-NAME", "primary"]);
        question.query_async::<(String, u16)>(&mut sentinel).await
    };
    let mut primary = ask(0).await;
    for number in 1..SENTINELS {
        if primary.is_err() {
            primary = ask(number).await;
        }
    }
    connect(&primary?.into_connection_info()?, &config).await
}
