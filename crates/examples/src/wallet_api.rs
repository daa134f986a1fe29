//! The gRPC interface of the example `wallet`, and how a caller uses it.
//!
//! A call that fails may have changed the balance all the same: the database or the owner can fail
//! between the commit and the reply. So the caller gives each change an idempotency key, and
//! repeats the call with that key until it has an answer. The account applies a key only once.

use std::time::Duration;

use tonic::transport::Channel;
use tonic::{Code, Request, Status};

pub use self::generated::wallet_client::WalletClient;
pub use self::generated::wallet_server::{Wallet, WalletServer};

#[allow(missing_docs, unreachable_pub, clippy::pedantic, reason = "tonic writes this code")]
mod generated {
    use super::{Balance, Change};

    /// `google.protobuf.Empty`. The code generator accepts only a path as a type, so `()` needs
    /// this alias.
    type Empty = ();

    include!(concat!(env!("OUT_DIR"), "/wallet.Wallet.rs"));
}

/// The metadata key that holds the account's id. The id has to be in the metadata, because the
/// forwarding layer does not decode messages.
pub const ACCOUNT: &str = "account";

/// A deposit or a withdrawal.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Change {
    /// Identifies the change. The caller chooses it, for example a UUID or the id of an order, and
    /// must send the same key with every retry.
    #[prost(string, tag = "1")]
    pub idempotency_key: String,
    /// In cents. A withdrawal is negative.
    #[prost(sint64, tag = "2")]
    pub amount: i64,
}

/// What an account holds.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Balance {
    /// Never negative.
    #[prost(int64, tag = "1")]
    pub cents: i64,
}

/// Wraps a message in a request, with the account's id in its metadata.
pub fn request<T>(account: i64, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(ACCOUNT, account.into());
    request
}

/// Returns whether an error is a definite refusal, so that a retry would only get the same error.
pub fn is_final(status: &Status) -> bool {
    matches!(status.code(), Code::FailedPrecondition | Code::InvalidArgument)
}

/// Makes a change at most once, and retries with a backoff until it knows the outcome.
///
/// # Errors
/// A [final](is_final) error means that the change was refused. Any other error comes from the last
/// of ten attempts, and the change may or may not have been made. In that case, call this function
/// again later, with the same idempotency key.
pub async fn change_with_retries(
    client: &mut WalletClient<Channel>,
    account: i64,
    change: &Change,
) -> Result<Balance, Status> {
    let mut backoffs = (0..9).map(|retry| Duration::from_millis(50 << retry));
    loop {
        let mut attempt = request(account, change.clone());
        attempt.set_timeout(Duration::from_secs(20));
        let status = match client.change(attempt).await {
            Ok(response) => return Ok(response.into_inner()),
            Err(status) => status,
        };
        match backoffs.next() {
            Some(backoff) if !is_final(&status) => tokio::time::sleep(backoff).await,
            _ => return Err(status),
        }
    }
}
