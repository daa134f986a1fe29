//! Chat rooms, each in the memory of one replica and written behind to PostgreSQL. `docs/guides/example-services.md` shows how to
//! run it.
//!
//! A planned change loses no message. A crash loses those that were not saved yet: about one second's worth.

use std::collections::HashMap;
use std::time::{Duration, Instant};
use std::{convert::Infallible, env};

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Result};
use axum::routing::{get, post};
use axum::{BoxError, Extension, Router};
use futures_util::{StreamExt, stream};
use n_and_i_tokio::{Config, Shard, ShardError, Shards, discover, shutdown_signal};
use n_and_i_tower::ForwardLayer;
use sqlx::PgPool;
use tokio::sync::broadcast::{self, Receiver, Sender};
use tokio::{net::TcpListener, time::sleep};

/// Reads a room and stores the fence, so that no earlier task can write after this read.
const LOAD: &str = "INSERT INTO rooms (id, token, generation) VALUES ($1, $2, $3)
    ON CONFLICT (id) DO UPDATE SET token = $2, generation = $3
    WHERE (rooms.token, rooms.generation) <= ($2, $3) RETURNING messages";
/// Writes the messages after the first `$4`. A repeated or late write of this task never shortens the room.
const SAVE: &str = "UPDATE rooms SET messages = messages[:$4] || $5
    WHERE (id, token, generation) = ($1, $2, $3) AND cardinality(messages) <= $4 + cardinality($5)";

/// The rooms of one partition that are in memory.
type Rooms = HashMap<i64, Room>;

struct Room {
    /// `None` until the room is loaded.
    messages: Option<Vec<String>>,
    /// How many of the messages the database has confirmed.
    saved: usize,
    /// Each request and each stream holds a receiver, which keeps the room in memory.
    events: Sender<String>,
    last_used: Instant,
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt::init();
    let var = |name| env::var(name).map_err(|error| format!("{name}: {error}"));
    let seconds = |name, or| var(name).map_or(Ok(or), |it| it.parse()).map(Duration::from_secs);
    let (interval, idle) = (seconds("INTERVAL_SECONDS", 5)?, seconds("IDLE_SECONDS", 60)?);
    let address = var("ADDRESS")?;
    let db = PgPool::connect_lazy(&var("POSTGRES_URL")?)?;
    let listener = TcpListener::bind(&address).await?;
    let redis = n_and_i_redis::RedisRegistry::connect(var("REDIS_URL")?).await?;
    let config = Config::new("rooms", interval)?.with_partitions(31)?.with_address(&address)?;
    let peers = discover(redis, config)?.with_graceful_shutdown(shutdown_signal());
    let shards = Shards::<Rooms>::new(peers.handle()).with_save_interval(Duration::from_secs(1));

    let forward = ForwardLayer::new(shards.clone(), |request| {
        request.uri.path().strip_prefix("/rooms/")?.split('/').next()?.parse::<i64>().ok()
    });
    let (health, drain) = (peers.handle(), peers.handle());
    let router = Router::new()
        .route("/rooms/{id}", get(read).post(write))
        .route("/rooms/{id}/events", get(events))
        .route("/health", get(async move || health.status().to_string()))
        .route("/drain", post(async move || drain.drain().map_err(unavailable)))
        .layer(forward.with_retry_if(|request| request.method.is_safe()))
        .with_state(db.clone());
    // The server stops last: it forwards requests until the load balancer has noticed the stop.
    let stopped = peers.handle().after_stop(Duration::from_secs(5));
    let server = axum::serve(listener, router).with_graceful_shutdown(stopped);
    let work = peers.run_each(async move |partition| {
        let save = async move |shard| save_and_unload(&db, &shard, idle).await;
        shards.serve(&partition, Rooms::new(), save).await
    });
    let (work_result, server_result) = tokio::join!(work, server.into_future());
    work_result.and(Ok(server_result?))
}

/// Returns the room's messages, one on each line.
async fn read(
    db: State<PgPool>,
    Path(id): Path<i64>,
    shard: Extension<Shard<Rooms>>,
) -> Result<String> {
    with_room(&db, &shard, id, |messages, _| messages.join("\n")).await
}

/// Appends a message, and returns its position.
async fn write(
    db: State<PgPool>,
    Path(id): Path<i64>,
    shard: Extension<Shard<Rooms>>,
    text: String,
) -> Result<String> {
    // PostgreSQL refuses NUL, so one such message would make every save of the room fail.
    if !(1..=1000).contains(&text.len()) || text.contains(char::is_control) {
        Err((StatusCode::BAD_REQUEST, "a message must be one line of 1 to 1000 bytes"))?;
    }
    let append = |messages: &mut Vec<String>, events: &Sender<String>| {
        events.send(text.clone()).ok();
        messages.push(text);
        messages.len().to_string()
    };
    with_room(&db, &shard, id, append).await
}

/// Streams all messages, and then new ones. Ends when the room moves or the client falls behind: it then reconnects.
async fn events(
    db: State<PgPool>,
    Path(id): Path<i64>,
    shard: Extension<Shard<Rooms>>,
) -> Result<impl IntoResponse> {
    let (past, receiver) =
        with_room(&db, &shard, id, |messages, events| (messages.clone(), events.subscribe()))
            .await?;
    let live = stream::unfold(receiver, async |mut receiver: Receiver<String>| {
        Some((receiver.recv().await.ok()?, receiver))
    });
    // The stream holds no guard, so a slow client cannot delay a hand-off.
    let texts = stream::iter(past).chain(live).take_until(shard.revoked());
    let events = texts.map(|text| Ok::<_, Infallible>(Event::default().data(text)));
    Ok(Sse::new(events).keep_alive(KeepAlive::default()))
}

/// Runs `access` on a room, which is loaded first if necessary. Waits out a database outage until the layer's deadline.
async fn with_room<T>(
    db: &PgPool,
    shard: &Shard<Rooms>,
    id: i64,
    access: impl FnOnce(&mut Vec<String>, &Sender<String>) -> T,
) -> Result<T> {
    // Without this receiver, the room could be changed and unloaded while we load, and we would bring back an old copy.
    let pin = shard.with(|rooms| Room::of(rooms, id).events.subscribe());
    let _pin = pin.map_err(unavailable)?;
    while shard.with(|rooms| Room::of(rooms, id).messages.is_none()).map_err(unavailable)? {
        let query = sqlx::query_scalar(LOAD).bind(id).bind(shard.token()).bind(shard.generation());
        match query.fetch_optional(db).await {
            Ok(Some(stored)) => {
                shard.with(|rooms| Room::of(rooms, id).fill(stored)).map_err(unavailable)?;
            }
            Ok(None) => Err(unavailable("the room has a newer owner"))?,
            Err(error) => {
                eprintln!("cannot load room {id}: {error}; retrying");
                sleep(Duration::from_millis(200)).await;
            }
        }
    }
    let result = shard.with(|rooms| {
        let room = Room::of(rooms, id);
        access(room.messages.get_or_insert_default(), &room.events)
    });
    Ok(result.map_err(unavailable)?)
}

/// Saves all new messages of a partition, and unloads its idle rooms. `serve` retries it if it fails.
async fn save_and_unload(
    db: &PgPool,
    shard: &Shard<Rooms>,
    idle: Duration,
) -> Result<(), BoxError> {
    let mut result = Ok(());
    for (id, saved, new) in unsaved(shard)? {
        let query = sqlx::query(SAVE).bind(id).bind(shard.token()).bind(shard.generation());
        if query.bind(i32::try_from(saved)?).bind(&new).execute(db).await?.rows_affected() == 1 {
            // Only now, because this future can be cancelled at any await point.
            shard.with(|rooms| Room::of(rooms, id).saved = saved + new.len())?;
        } else {
            result = Err(format!("room {id} has a newer owner").into());
        }
    }
    shard.with(|rooms| rooms.retain(|_, room| !room.can_unload(idle)))?;
    result
}

/// Returns the id, the number of saved messages, and the other messages, of each room that has any.
fn unsaved(shard: &Shard<Rooms>) -> Result<Vec<(i64, usize, Vec<String>)>, ShardError> {
    shard.with(|rooms| {
        let changed = rooms.iter().filter(|(_, room)| !room.unsaved().is_empty());
        changed.map(|(&id, room)| (id, room.saved, room.unsaved().to_vec())).collect()
    })
}

impl Room {
    /// Returns the room with this id, and counts that as a use.
    fn of(rooms: &mut Rooms, id: i64) -> &mut Self {
        let last_used = Instant::now();
        let new = || Self { messages: None, saved: 0, events: broadcast::channel(64).0, last_used };
        let room = rooms.entry(id).or_insert_with(new);
        room.last_used = last_used;
        room
    }

    /// Takes the stored messages, unless a concurrent request has loaded them first.
    fn fill(&mut self, stored: Vec<String>) {
        if self.messages.is_none() {
            self.saved = stored.len();
            self.messages = Some(stored);
        }
    }

    fn unsaved(&self) -> &[String] {
        self.messages.as_ref().map_or(&[], |messages| &messages[self.saved..])
    }

    fn can_unload(&self, idle: Duration) -> bool {
        let is_unused = self.events.receiver_count() == 0 && self.last_used.elapsed() >= idle;
        is_unused && self.unsaved().is_empty()
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
fn unavailable(error: impl ToString) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}
