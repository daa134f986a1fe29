//! The driver connects a sans-IO state machine to the registry, the timer and the consumer.

mod pairs;
mod partitions;
mod placement;
mod side;
mod steering;
mod worker;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use n_and_i_core::partitions::PartitionSet;

use crate::config::Config;
use crate::consumer::Peers;
use crate::mailbox::{Command, Mailbox};
use crate::ownership::Loads;
use crate::registry::{RegistrationError, Registry};
use crate::runtime::{Runtime, Time};
use worker::Worker;

/// Creates a worker. Returns its stream of changes, and the driver future that renews its lease.
///
/// Spawn the driver, as the adapter crates' `discover` do. The worker is a member of its group as long as
/// the driver runs. If you drop the driver, the worker stops.
///
/// If the worker has an [address](Config::with_address) or has [looked up an owner](crate::Handle::owner_of), the
/// driver serves lookups for 30 seconds after the worker has stopped. It ends earlier once the `Peers` and all
/// handles are dropped.
///
/// ```
/// use std::time::Duration;
/// use n_and_i::{Config, MemoryRegistry, Reason};
///
/// # struct Never;
/// # impl n_and_i::Runtime for Never {
/// #     fn sleep(&self, _: Duration) -> impl Future<Output = ()> + Send { std::future::pending() }
/// # }
/// # fn main() -> Result<(), n_and_i::ConfigError> {
/// # let runtime = Never;
/// # futures_lite::future::block_on(async {
/// let config = Config::new("feed-reader", Duration::from_secs(30))?;
/// let (mut peers, driver) = n_and_i::discover(MemoryRegistry::new(), runtime, config);
/// # let driver = std::pin::pin!(driver);
/// # let first = futures_lite::future::or(async { peers.next().await }, async { driver.await; None }).await;
/// # /*
/// spawn(driver);
/// let first = peers.next().await;
/// # */
/// assert_eq!(first.and_then(|change| change.reason()), Some(Reason::Starting));
/// # Ok(())
/// # })
/// # }
/// ```
#[doc(alias = "join")]
pub fn discover<R: Registry, T: Runtime, S>(
    registry: R,
    runtime: T,
    config: Config<S>,
) -> (Peers<S>, impl Future<Output = ()> + Send + 'static) {
    let runtime = Arc::new(runtime);
    let loads = config.profile.balancing.map(|_| Loads::new(&config.group)).unwrap_or_default();
    let mailbox = Arc::new(Mailbox::new(config.group, Time::of(&runtime), loads));
    mailbox.set_profile(config.profile);
    if mailbox.group.partitions().is_some() && !registry.keeps_leases() {
        mailbox.set_legacy();
    }
    let peers = Peers::new(Arc::clone(&mailbox));
    (peers, drive(registry, runtime, Worker::new(mailbox)))
}

fn drive<R: Registry, T: Runtime>(
    registry: R,
    runtime: Arc<T>,
    worker: Worker,
) -> impl Future<Output = ()> + Send + 'static {
    // Capture one struct: the future would store separate captures twice.
    let mut parts = Parts { registry, runtime, worker };
    async move {
        parts.worker.set_polled(true);
        parts.worker.start(parts.registry.kind());
        if parts.worker.mailbox.group.partitions().is_some() && parts.registry.keeps_leases() {
            // Boxed, so that this large future adds nothing to the size of a pairs worker.
            Box::pin(partitions::drive(parts)).await;
        } else if parts.worker.mailbox.group.partitions().is_none()
            && !parts.registry.serves_pairs()
        {
            parts.worker.refuse_pairs(parts.registry.kind());
        } else {
            if parts.worker.mailbox.group.partitions().is_some() {
                parts.worker.refuse_view(parts.registry.kind());
            }
            pairs::drive(&mut parts).await;
        }
        // Dropping `Worker` notifies the consumer.
    }
}

/// The resources that both protocols' drivers use.
struct Parts<R, T> {
    registry: R,
    runtime: Arc<T>,
    worker: Worker,
}

enum Event<A> {
    Answer(Result<A, RegistrationError>),
    Timeout,
    Command(Command),
    /// The consumer has drained these revoked partitions.
    Finished(PartitionSet),
    /// The plan or the drain command may have changed.
    Steered,
}

fn next_event<A, F, S>(
    cx: &mut Context<'_>,
    in_flight: Pin<&mut Option<F>>,
    sleep: Pin<&mut Option<S>>,
) -> Poll<Event<A>>
where
    F: Future<Output = Result<A, RegistrationError>>,
    S: Future<Output = ()>,
{
    if let Some(in_flight) = in_flight.as_pin_mut()
        && let Poll::Ready(answer) = in_flight.poll(cx)
    {
        return Poll::Ready(Event::Answer(answer));
    }
    if let Some(sleep) = sleep.as_pin_mut()
        && sleep.poll(cx).is_ready()
    {
        return Poll::Ready(Event::Timeout);
    }
    Poll::Pending
}
