//! Saves a tenure's state: periodically, and one last time after its guards.

use std::fmt::Display;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};

use super::deadlines::{Deadlines, retry_delay};
use super::error::ShardError;
use super::guard::{Shard, Tenure};
use crate::log_target::TARGET;
use crate::reports::Streak;
use crate::runtime::first_of;
use crate::telemetry::metrics;
use crate::worker::Hub;

/// Reports the state as lost if it is dropped before the final save has succeeded.
pub(super) struct Saver<'a, S> {
    hub: &'a Hub,
    tenure: &'a Arc<Tenure<S>>,
    is_saved: bool,
}

impl<'a, S> Saver<'a, S> {
    pub(super) fn new(hub: &'a Hub, tenure: &'a Arc<Tenure<S>>) -> Self {
        Self { hub, tenure, is_saved: false }
    }

    pub(super) async fn run<W, F, E>(mut self, pause: Option<Duration>, save: W) -> Result<(), E>
    where
        W: FnOnce(Shard<S>) -> F + Clone,
        F: Future<Output = Result<(), E>>,
        E: From<ShardError> + Display,
    {
        let deadlines = self.serve_and_seal(pause, save.clone()).await;
        let mut last_error = None;
        self.is_saved = {
            let saved = pin!(self.save_until_done(save, &mut last_error));
            let late = pin!(self.tenure.window.reached(|end| deadlines.give_up_at(end)));
            matches!(select(saved, late).await, Either::Left(_))
        };
        let timeout = || ShardError::SaveTimedOut { partition: self.tenure.partition() }.into();
        if self.is_saved { Ok(()) } else { Err(last_error.unwrap_or_else(timeout)) }
    }

    /// Saves periodically until the revocation. Then waits for the guards and a running save, while they have time.
    async fn serve_and_seal<W, F, E>(&self, pause: Option<Duration>, save: W) -> Deadlines
    where
        W: FnOnce(Shard<S>) -> F + Clone,
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        let mut idle = pin!(async move {
            self.save_periodically(pause, save).await;
            self.tenure.unguarded().await;
        });
        let revoked = pin!(self.tenure.partition.ended());
        let is_idle = matches!(select(revoked, idle.as_mut()).await, Either::Right(_));
        let deadlines = Deadlines { revoked_at: self.hub.time.now() };
        if !is_idle {
            first_of(idle, pin!(self.tenure.window.reached(|end| deadlines.seal_at(end)))).await;
        }
        let (group, partition) = (self.hub.group.name(), self.tenure.partition());
        let guards = self.tenure.seal();
        if guards > 0 && !is_idle {
            tracing::warn!(target: TARGET, group, partition, guards, "guards expired");
        }
        deadlines
    }

    /// Returns once the partition has ended and no save is running.
    async fn save_periodically<W, F, E>(&self, pause: Option<Duration>, save: W)
    where
        W: FnOnce(Shard<S>) -> F + Clone,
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
            match save.clone()(self.tenure.guard_for_save()).await {
                Ok(()) => (failures, streak) = (0, None),
                Err(error) => {
                    failures = failures.saturating_add(1);
                    self.log_failure(&error, failures);
                    // A failover would lose the state that cannot be saved.
                    let begin =
                        || self.hub.failures.streak(partition.number(), None).for_bad_input();
                    streak.get_or_insert_with(begin).fail(self.hub.time.now(), error.to_string());
                }
            }
        }
    }

    async fn save_until_done<W, F, E>(&self, save: W, last_error: &mut Option<E>)
    where
        W: FnOnce(Shard<S>) -> F + Clone,
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        for failures in 1.. {
            let Err(error) = save.clone()(self.tenure.guard_for_save()).await else { return };
            self.log_failure(&error, failures);
            *last_error = Some(error);
            self.hub.time.sleep_for(retry_delay(failures)).await;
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
