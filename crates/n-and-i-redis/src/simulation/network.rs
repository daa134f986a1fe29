//! Carries commands and replies over in-memory streams, with the faults of the case.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, ConnectionAddr, ConnectionInfo, RedisResult};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream, duplex, sink};
use tokio::time::sleep;

use super::case::{Condition, Fault, Host, Server};
use super::process::Process;
use super::world::{Connection, World};

/// The host name that leads to any of the sentinels. Their own names are `sentinel-0` and so on.
pub(super) const ANY_SENTINEL: &str = "any";

/// Opens a connection from the current process. Only the caller's own timeouts apply.
pub(crate) async fn connect(
    server: &ConnectionInfo,
    config: &AsyncConnectionConfig,
) -> RedisResult<MultiplexedConnection> {
    let process = Process::current();
    let world = &process.world;
    let ConnectionAddr::Tcp(name, _) = server.addr() else { panic!("only TCP is simulated") };
    let host = match Server::with_name(name) {
        Some(server) => Host::Server(server),
        None if name == ANY_SENTINEL => Host::Sentinel(process.next_sentinel()),
        None => Host::Sentinel(name.strip_prefix("sentinel-").unwrap().parse().unwrap()),
    };
    sleep(round_trip(world, host)).await;
    if current_fault(world, host).is_some_and(|fault| fault.condition == Condition::Down) {
        return Err(io::Error::from(io::ErrorKind::ConnectionRefused).into());
    }
    let (near, far) = duplex(1 << 16);
    tokio::spawn(record_and_serve(Arc::clone(world), host, far));
    let (connection, driver) =
        MultiplexedConnection::new_with_config(server.redis_settings(), near, config.clone())
            .await?;
    process.spawn(driver);
    Ok(connection)
}

async fn record_and_serve(world: Arc<World>, host: Host, stream: DuplexStream) {
    let number = world.history().connections.len();
    world.history().connections.push(Connection { host, opened: world.now(), closed: None });
    serve(&world, host, BufReader::new(stream)).await;
    world.history().connections[number].closed = Some(world.now());
}

/// Answers the commands on one connection, until the client closes it or a fault breaks it.
async fn serve(world: &World, host: Host, mut stream: BufReader<DuplexStream>) {
    let will_break = |fault: &&Fault| {
        matches!(fault.condition, Condition::Down | Condition::HalfOpen)
            && fault.time.start > world.now()
    };
    let Some(fault) = world.case.fault_of(host).filter(will_break) else {
        answer_all(world, host, &mut stream).await;
        return;
    };
    tokio::select! {
        biased;
        () = world.sleep_until(fault.time.start) => {}
        _ = answer_all(world, host, &mut stream) => return,
    }
    if fault.condition == Condition::HalfOpen {
        _ = tokio::io::copy(&mut stream, &mut sink()).await;
    }
}

/// Returns `None` when the client has closed the connection.
async fn answer_all(world: &World, host: Host, stream: &mut BufReader<DuplexStream>) -> Option<()> {
    loop {
        // Commands that arrive together share a round trip.
        let mut commands = vec![read_command(stream).await?];
        while !stream.buffer().is_empty() {
            commands.push(read_command(stream).await?);
        }
        if let Some(Fault { condition: Condition::Frozen, time, .. }) = current_fault(world, host) {
            world.sleep_until(time.end).await;
        }
        let answer = |words: &Vec<String>| {
            world.answer(host, &words.iter().map(String::as_str).collect::<Vec<_>>())
        };
        let replies: String = commands.iter().map(answer).collect();
        sleep(round_trip(world, host)).await;
        // Commands that the client has sent before it exited are still executed.
        _ = stream.write_all(replies.as_bytes()).await;
    }
}

/// Reads a command whose words contain no line break.
async fn read_command(stream: &mut BufReader<DuplexStream>) -> Option<Vec<String>> {
    let mut lines = stream.lines();
    let count: usize = lines.next_line().await.ok()??[1..].parse().unwrap();
    let mut words = Vec::new();
    for _ in 0..count {
        let _length = lines.next_line().await.ok()??;
        words.push(lines.next_line().await.ok()??);
    }
    Some(words)
}

fn current_fault(world: &World, host: Host) -> Option<&Fault> {
    world.case.fault_of(host).filter(|fault| fault.time.contains(&world.now()))
}

fn round_trip(world: &World, host: Host) -> Duration {
    if let Some(&Fault { condition: Condition::Slow(millis), .. }) = current_fault(world, host) {
        return Duration::from_millis(millis);
    }
    let position = Host::ALL.iter().position(|&other| other == host).unwrap();
    Duration::from_millis(world.case.round_trips[position])
}
