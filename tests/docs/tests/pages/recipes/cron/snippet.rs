use n_and_i_tokio::{BoxError, Partitions, Peers};
use tokio::sync::Notify;

async fn run_on<F: Future<Output = Result<(), BoxError>>>(
    tick: &Notify,
    peers: Peers<Partitions>,
    job: &impl Fn() -> F,
) -> Result<(), BoxError> {
    let work = peers.run_singleton(async |lease| loop {
        tokio::select! {
            biased;
            () = lease.ended() => return Ok(()),
            () = tick.notified() => job().await?,
        }
    });
    work.await
}
