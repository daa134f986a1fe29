//! The loop that runs one future in the whole group.

use std::fmt::Display;

use crate::config::Partitions;
use crate::ownership::Partition;
use crate::worker::Peers;

impl Peers<Partitions> {
    /// Runs `work` on one worker of the group at a time, until this worker is stopped. The others
    /// wait to take over.
    ///
    /// The work runs on the owner of partition 0, the only partition of a
    /// [`Config::singleton`](crate::Config::singleton). It drains and restarts as in
    /// [`run_each`](Peers::run_each).
    ///
    /// ```
    /// # use std::time::Duration;
    /// # async fn run_due_jobs() -> std::io::Result<()> { Ok(()) }
    /// # async fn example(peers: n_and_i::Peers<n_and_i::Partitions>) -> std::io::Result<()> {
    /// peers
    ///     .run_singleton(async move |lease| {
    ///         while lease.is_live() {
    ///             run_due_jobs().await?;
    ///             lease.pause(Duration::from_secs(60)).await;
    ///         }
    ///         Ok(())
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns an error of `work` during shutdown, when it is no longer restarted.
    ///
    /// # Panics
    /// If the [`Registry`](crate::Registry) or the [`Runtime`](crate::Runtime) panicked in the
    /// driver.
    #[doc(alias = "leader", alias = "cron")]
    pub async fn run_singleton<W, F, E>(self, work: W) -> Result<(), E>
    where
        W: FnOnce(Partition) -> F + Clone,
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        self.run_each(|partition: Partition| async move {
            if partition.number() == 0 {
                return work(partition).await;
            }
            // The group has further partitions. Hold them idle: a return would cause restarts.
            partition.ended().await;
            Ok(())
        })
        .await
    }
}
