//! Callers that neither slow down nor retry, whatever becomes of their calls.

use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use n_and_i::Owner;
use rand::RngExt;
use tokio::time::{Instant, sleep_until, timeout};

use super::State;
use crate::family::Random;
use crate::measurement::{Figure, Share};
use crate::virtual_time::{poll_once, seconds};

const DEFAULT_DEADLINE: Duration = seconds(60);

#[derive(Debug)]
pub(super) struct Traffic {
    name: &'static str,
    call: Call,
    keys: Keys,
    count: u32,
    /// The seconds over which the calls are spread evenly.
    during: Range<u32>,
    /// A call that takes longer is cancelled, and counts as failed.
    deadline: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Call {
    Read,
    Update,
}

#[derive(Clone, Debug)]
pub(super) enum Keys {
    /// Random keys of this range, which are in memory at the start.
    Warm(Range<i32>),
    /// Random keys of this range, which are not.
    Cold(Range<i32>),
    /// A new key for each call, counting up after this one.
    Fresh(i32),
}

impl Traffic {
    pub(super) fn burst(call: Call, count: u32) -> Self {
        let keys = Keys::Fresh(1_000_000);
        Self { name: "burst", call, keys, count, during: 0..0, deadline: DEFAULT_DEADLINE }
    }

    pub(super) fn steady(
        name: &'static str,
        call: Call,
        keys: Keys,
        per_second: u32,
        during: Range<u32>,
    ) -> Self {
        let count = per_second * (during.end - during.start);
        Self { name, call, keys, count, during, deadline: DEFAULT_DEADLINE }
    }

    pub(super) fn with_deadline(self, deadline: Duration) -> Self {
        Self { deadline, ..self }
    }

    pub(super) async fn warm_up(&self, states: &[State]) {
        if let Keys::Warm(keys) = &self.keys {
            for key in keys.clone() {
                Call::Read.succeeds(states, key).await;
            }
        }
    }

    /// Returns the share of the calls that succeeded, and how long the slowest call took.
    pub(super) async fn send(mut self, states: Arc<[State]>, mut random: Random) -> [Figure; 2] {
        let start = Instant::now() + seconds(self.during.start.into());
        let length = seconds((self.during.end - self.during.start).into());
        let mut calls = Vec::new();
        for number in 0..self.count {
            let due = start + length * number / self.count;
            if due > Instant::now() {
                sleep_until(due).await;
            }
            let key = self.keys.draw(&mut random);
            let states = Arc::clone(&states);
            calls.push(tokio::spawn(async move {
                let outcome = timeout(self.deadline, self.call.succeeds(&states, key)).await;
                (outcome == Ok(true), due.elapsed())
            }));
        }

        let mut share = Share::default();
        let mut longest = Duration::ZERO;
        for call in calls {
            let (has_succeeded, time) = call.await.expect("calls do not panic");
            share.record(has_succeeded);
            longest = longest.max(time);
        }
        let time = Figure::new(format!("max seconds, {}", self.name), longest.as_secs_f64());
        [share.figure(self.name), time]
    }
}

impl Keys {
    fn draw(&mut self, random: &mut Random) -> i32 {
        match self {
            Self::Warm(keys) | Self::Cold(keys) => random.random_range(keys.clone()),
            Self::Fresh(key) => {
                *key += 1;
                *key
            }
        }
    }
}

impl Call {
    /// Makes the call on the key's owner. It fails if the key is between two owners.
    async fn succeeds(self, states: &[State], key: i32) -> bool {
        let owner = states.iter().find(|state| {
            matches!(poll_once(state.handle().owner_of(&key)), Poll::Ready(Ok(Owner::Local(_))))
        });
        let Some(state) = owner else { return false };
        match self {
            Self::Read => state.read(&key, |()| ()).await.is_ok(),
            Self::Update => state.update(&key, |()| Ok::<_, Infallible>(())).await.is_ok(),
        }
    }
}
