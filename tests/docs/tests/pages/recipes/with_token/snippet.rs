use std::future::Future;
use tokio_util::sync::CancellationToken;

async fn with_token<F: Future>(
    ended: impl Future,
    work: impl FnOnce(CancellationToken) -> F,
) -> F::Output {
    let token = CancellationToken::new();
    let _cancel_on_drop = token.clone().drop_guard();
    let mut work = std::pin::pin!(work(token.clone()));
    tokio::select! {
        biased;
        _ = ended => token.cancel(),
        result = &mut work => return result,
    }
    work.await
}
