//! The loop that keeps its jobs running while a worker's partitions change.
//!
//! Each job takes a hold on its partition, as a request does. The core releases a revoked partition
//! with its last hold, so the loop acknowledges each change at once.

use std::fmt::{Debug, Display};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use futures_core::stream::FusedStream;

use super::attempt::{Attempt, JobContext};
use super::job_set::JobSet;
use super::{run_passes, supported_options};
use crate::config::{JobOptions, Partitions};
use crate::ownership::UntypedLease;
use crate::run::task_warnings::TaskWarnings;
use crate::runtime::first_of;
use crate::telemetry::metrics::{self, JobMeter};
use crate::worker::{Hub, Peers, Permit};

impl Peers<Partitions> {
    /// Loads the tasks that are due once per [period](JobOptions::with_period), and runs `job` for
    /// each, a limited number at a time. Returns when the worker has stopped and its jobs have
    /// ended.
    ///
    /// Jobs keep starting while the group changes. A slow job delays only the move of its own
    /// partition, whose other tasks wait for that move.
    ///
    /// ```
    /// # use std::io;
    /// # use n_and_i::{JobOptions, Partitions, Peers};
    /// # async fn unsent(_: &(), _: Vec<i32>, _: Vec<i64>) -> io::Result<Vec<(i64, ())>> { Ok(vec![]) }
    /// # async fn send_and_mark(_: &(), id: i64, token: i64) -> io::Result<()> { Ok(()) }
    /// # async fn example(peers: Peers<Partitions>, options: JobOptions, db: ()) {
    /// let load = |partitions, skipped| unsent(&db, partitions, skipped);
    /// peers.run_jobs(&options, load, |id, (), permit| send_and_mark(&db, id, permit.token())).await;
    /// # }
    /// ```
    ///
    /// `load` gets the worker's partitions in ascending order, and the keys that will be skipped. A
    /// key's partition is its remainder by the partition count. The rules of `Lease::run_jobs` for
    /// [loading](crate::Lease#loading), [failures](crate::Lease#failures) and
    /// [closures](crate::Lease#closures) hold here too. For connections, use
    /// [`run_tasks`](Peers::run_tasks).
    ///
    /// # When the group changes
    ///
    /// Whenever the worker gains or loses a partition, it cancels its load, discards the rest of its
    /// list, and loads again at once. Partitions can arrive one by one, as their jobs end. So keep
    /// the load short, and let it return only the tasks that are due.
    ///
    /// Backoffs outlast such a change, but do not move to another worker. Once any task has had to
    /// wait for the limit, a job that fails after a minute or more never again resets its backoff.
    /// A success always does.
    ///
    /// Load balancing and `inspect` see only the failures that you
    /// [record](crate::Handle::record_failure).
    ///
    /// # Cancellation
    ///
    /// A job is cancelled when its [`Permit`] expires, and `work dropped` is logged. Keep the timeout
    /// below the [drain timeout](crate::Config::with_time_to_finish). No rebalance or graceful
    /// shutdown then cancels a job, but an outage that outlasts the lease does. Dropping this future
    /// cancels all jobs, and stops the worker.
    ///
    /// # The permit
    ///
    /// A job can ignore its permit. To fence its writes, pass [`permit.token()`](Permit::token),
    /// which the partition's requests have too. Do not write the same rows with a lease's token,
    /// which can be greater. A future that borrows the permit needs an async closure, as in
    /// `async |id, (), permit| send(&db, id, &permit).await`.
    ///
    /// A permit that outlives its job, as on another thread, still delays a move or a shutdown, for
    /// up to the drain timeout. But it does not keep this worker from starting the key's next job.
    ///
    /// The [legacy protocol](crate::Registry::keeps_places) waits for no permit, and can cancel jobs
    /// in any rebalance.
    ///
    /// # Panics
    /// If the [`Registry`](crate::Registry) or the [`Runtime`](crate::Runtime) panicked in the
    /// driver.
    pub async fn run_jobs<K, V, L, LE, J, JE>(
        mut self,
        options: &JobOptions,
        mut load: impl FnMut(Vec<i32>, Vec<K>) -> L,
        job: impl Fn(K, V, Permit) -> J,
    ) where
        K: Into<i128> + Ord + Clone + Debug,
        L: Future<Output = Result<Vec<(K, V)>, LE>>,
        LE: Display,
        J: Future<Output = Result<(), JE>>,
        JE: Display,
    {
        let hub = &Arc::clone(&self.hub);
        hub.set_manual_loop(false);
        hub.pin_tokens();
        let is_legacy = hub.lock().worker.is_none();
        let warnings = &TaskWarnings::new(Arc::clone(hub));
        let options = &supported_options(hub, options);
        let runner = JobRunner { hub, options, warnings };
        let mut jobs = JobSet::new(hub, options, warnings);

        let follow_leases = async {
            while !self.is_terminated() {
                // Without holds, the acknowledgement of an idle worker lets a shutdown hand its
                // partitions over. So its jobs must end first.
                if is_legacy && self.delivered.is_none() {
                    jobs.drain().await;
                }
                self.finished();
                if let Some(owned) = self.delivered.take() {
                    let lease = &owned.clone().untyped();
                    let load = |skipped| load(owned.partitions().to_vec(), skipped);
                    let start = |key, value| runner.run(lease.clone(), key, value, &job);
                    run_passes(&runner.context(lease, None), &mut jobs, load, start).await;
                    // The rest of the list is discarded, which ends its backlog.
                    jobs.meter = JobMeter::new(&hub.group, options);
                }
                let has_drained = true;
                jobs.run_beside(pin!(poll_fn(|cx| self.poll_change(cx, has_drained)))).await;
            }
            // A forced stop ends the stream while jobs may still finish.
            jobs.drain().await;
        };
        first_of(pin!(follow_leases), pin!(warnings.summarize())).await;
        assert!(!self.has_panicked(), "the driver of this worker panicked");
    }
}

/// What the jobs of all leases share.
struct JobRunner<'a> {
    hub: &'a Arc<Hub>,
    options: &'a JobOptions,
    warnings: &'a TaskWarnings,
}

impl JobRunner<'_> {
    fn context<'a>(
        &'a self,
        lease: &'a UntypedLease,
        permit: Option<&'a Permit>,
    ) -> JobContext<'a> {
        JobContext { lease, permit, hub: self.hub, options: self.options }
    }

    /// Runs the job for one task under a permit. `lease` is the one under which the task was loaded.
    async fn run<K, V, J, E>(
        &self,
        lease: UntypedLease,
        key: K,
        value: V,
        job: impl Fn(K, V, Permit) -> J,
    ) -> (K, Attempt<()>)
    where
        K: Into<i128> + Clone + Debug,
        J: Future<Output = Result<(), E>>,
        E: Display,
    {
        let Some(partition) = lease.tasks().partition_of(key.clone().into().saturating_abs())
        else {
            return (key, self.context(&lease, None).foreign_key());
        };
        // The job may drop its permit at once, so a second one stays here until the job has ended.
        let new_permit = || Permit::for_job(self.hub, &lease, partition);
        let (Some(kept), Some(given)) = (new_permit(), new_permit()) else {
            return (key, Attempt::NotStarted);
        };
        // `attempt` starts the job only if the lease is still live. A permit alone is not enough: the
        // partition may have come back since the load, from another owner who has done the task.
        let context = self.context(&lease, Some(&kept));
        let job_key = key.clone();
        let attempt = context.attempt(self.options.timeout, || job(job_key, value, given)).await;
        if matches!(attempt, Attempt::Cancelled) {
            metrics::work_dropped(&self.hub.group);
            self.warnings.job_dropped(&kept, &key);
        }
        (key, attempt)
    }
}
