//! Measures the updates of concurrent clients.

use std::time::{Duration, Instant};

use tokio::task::JoinSet;

pub(crate) const CLIENTS: u32 = 64;
pub(crate) const ROUNDS: usize = 5;
const TURN: Duration = Duration::from_secs(3);

/// One side's measurement in one round.
pub(crate) struct Turn {
    pub(crate) updates: u32,
    pub(crate) per_second: f64,
    pub(crate) p99: Duration,
}

/// Lets each client make one update after another, for one turn.
pub(crate) async fn turn<F>(update: impl Fn() -> F) -> Turn
where
    F: Future<Output = i64> + Send + 'static,
{
    let start = |clients: &mut JoinSet<Duration>| {
        let began = Instant::now();
        let update = update();
        clients.spawn(async move {
            update.await;
            began.elapsed()
        });
    };
    let began = Instant::now();
    let mut clients = JoinSet::new();
    (0..CLIENTS).for_each(|_| start(&mut clients));
    let mut latencies = Vec::new();
    while let Some(latency) = clients.join_next().await {
        latencies.push(latency.expect("no update fails"));
        if began.elapsed() < TURN {
            start(&mut clients);
        }
    }
    let updates = u32::try_from(latencies.len()).expect("a turn is short");
    let per_second = f64::from(updates) / began.elapsed().as_secs_f64();
    latencies.sort_unstable();
    Turn { updates, per_second, p99: latencies[latencies.len() * 99 / 100] }
}

pub(crate) fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
