//! Saves a tenure's state: periodically, and one last time after its guards.

use std::fmt::Display;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, select};

use super::deadlines::{Deadlines, retry_delay, save_timeout};
use super::error::ShardError;
use super::guard::{Shard, Tenure};
use crate::log_target::TARGET;
use crate::reports::Streak;
use crate::runtime::first_of;
use crate::telemetry::metrics;
use crate::worker::Hub;

/// Serves a tenure until its partition ends, and saves its state.
pub(super) async fn run<S, W, F, E>(
    hub: &Hub,
    tenure: &Arc<Tenure<S>>,
    pause: Option<Duration>,
    save: W,
) -> Result<(), E>
where
    W: FnOnce(Shard<S>) -> F + Clone,
    F: Future<Output = Result<(), E>>,
    E: From<ShardError> + Display,
{
    let mut saver = Saver { hub, tenure, is_saved: false };
    let result = {
        let (saver, for_periodic_saves) = (&saver, save.clone());
        let attempt = move || saver.attempt(for_periodic_saves.clone());
        let deadlines = seal_after(hub, tenure, saver.save_periodically(pause, attempt)).await;
        saver.save_at_last(deadlines, move || saver.attempt(save.clone())).await
    };
    saver.is_saved = result.is_ok();
    result
}

/// Runs `serving`, which must not complete before the partition has ended. Then waits for the
/// guards, and makes them expire. After the revocation, both have only their share of the drain
/// window.
pub(super) async fn seal_after<S>(
    hub: &Hub,
    tenure: &Tenure<S>,
    serving: impl Future<Output = ()>,
) -> Deadlines {
    let mut idle = pin!(async move {
        serving.await;
        tenure.unguarded().await;
    });
    let revoked = pin!(tenure.partition.ended());
    let is_idle = matches!(select(revoked, idle.as_mut()).await, Either::Right(_));
    let deadlines = Deadlines {
        revoked_at: hub.time.now(),
        interval: hub.group.interval(),
        drain_timeout: hub.time_to_finish(),
    };
    if !is_idle {
        first_of(idle, pin!(tenure.window.reached(|end| deadlines.seal_at(end)))).await;
    }
    let (group, partition) = (hub.group.name(), tenure.partition());
    let guards = tenure.seal();
    if guards > 0 && !is_idle {
        tracing::warn!(target: TARGET, group, partition, guards, "guards expired");
    }
    deadlines
}

/// Reports the state as lost if it is dropped before the final save has succeeded.
struct Saver<'a, S> {
    hub: &'a Hub,
    tenure: &'a Arc<Tenure<S>>,
    is_saved: bool,
}

impl<S> Saver<'_, S> {
    /// Returns once the partition has ended and no save is running.
    async fn save_periodically<F, E>(&self, pause: Option<Duration>, mut attempt: impl FnMut() -> F)
    where
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        let partition = &self.tenure.partition;
        let Some(pause) = pause else { return partition.ended().await };
        let (mut failures, mut streak) = (0_u32, None::<Streak>);
        loop {
            partition.pause(pause).await;
            if !partition.is_live() {
                return;
            }
            match attempt().await {
                Ok(()) => (failures, streak) = (0, None),
                Err(error) => {
                    failures = failures.saturating_add(1);
                    self.log_failure(&error, failures);
                    // This keeps load balancing from moving the partition, which would lose its state.
                    let begin =
                        || self.hub.failures.streak(partition.number(), None).beside_running_work();
                    streak.get_or_insert_with(begin).fail(self.hub.time.now(), error.to_string());
                }
            }
        }
    }

    /// Retries until a save succeeds or time is up.
    async fn save_at_last<F, E>(
        &self,
        deadlines: Deadlines,
        mut attempt: impl FnMut() -> F,
    ) -> Result<(), E>
    where
        F: Future<Output = Result<(), E>>,
        E: From<ShardError> + Display,
    {
        let mut last_error = None;
        let is_saved = {
            let last_error = &mut last_error;
            let saved = pin!(async move {
                for failures in 1.. {
                    let Err(error) = attempt().await else { return };
                    self.log_failure(&error, failures);
                    *last_error = Some(error);
                    self.hub.time.sleep_for(retry_delay(failures)).await;
                }
            });
            let late = pin!(self.tenure.window.reached(|end| deadlines.give_up_at(end)));
            matches!(select(saved, late).await, Either::Left(_))
        };
        let timeout = || ShardError::SaveTimedOut { partition: self.tenure.partition() }.into();
        if is_saved { Ok(()) } else { Err(last_error.unwrap_or_else(timeout)) }
    }

    /// Saves once. A hang or a panic is a failure like any other, so that the state survives it.
    async fn attempt<F, E>(&self, save: impl FnOnce(Shard<S>) -> F) -> Result<(), E>
    where
        F: Future<Output = Result<(), E>>,
        E: From<ShardError>,
    {
        let (partition, shard) = (self.tenure.partition(), self.tenure.guard_for_save());
        let saved = pin!(AssertUnwindSafe(async move { save(shard).await }).catch_unwind());
        let timeout = pin!(self.hub.time.sleep_for(save_timeout(self.hub.time_to_finish())));
        match select(saved, timeout).await {
            Either::Left((Ok(result), _)) => result,
            Either::Left((Err(_), _)) => Err(ShardError::SavePanicked { partition }.into()),
            Either::Right(_) => Err(ShardError::SaveTimedOut { partition }.into()),
        }
    }

    /// Logs attempts 1, 2, 4, 8 and so on.
    fn log_failure(&self, error: &impl Display, attempt: u32) {
        let (group, partition) = (self.hub.group.name(), self.tenure.partition());
        if attempt.is_power_of_two() {
            let error = error.to_string();
            tracing::warn!(target: TARGET, group, partition, error, attempt, "save failed");
        }
    }
}

impl<S> Drop for Saver<'_, S> {
    fn drop(&mut self) {
        if !self.is_saved {
            let (group, partition) = (self.hub.group.name(), self.tenure.partition());
            metrics::state_not_saved(&self.hub.group);
            tracing::error!(target: TARGET, group, partition, token = self.tenure.token, "state not saved");
        }
    }
}
