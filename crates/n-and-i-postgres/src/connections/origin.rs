//! Whether an error can mean that a connection was already closed when a request got it.

use sqlx::Error;

use crate::error::{has_class, is_disconnect};

/// Where the connection of a [`Checkout`](super::Checkout) comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    New,
    /// The dialer has kept its handshake, which the server may have answered seconds ago.
    KeptHandshake,
    Idle,
}

impl Origin {
    /// Returns whether the connection may have been closed before its checkout, so that another
    /// connection may work.
    pub(crate) fn may_be_stale(self, error: &Error) -> bool {
        let is_closed_by_server = matches!(error, Error::Io(_)) || has_class(error, &["57P"]);
        match self {
            Self::New => false,
            // A pooler's error does not count here. If logins are slow, each one ends as a kept
            // handshake, and a pooler without a server refuses them all. Further logins would make
            // the saves that queue behind this request time out, with an unknown outcome.
            Self::KeptHandshake => is_disconnect(error) && is_closed_by_server,
            Self::Idle => is_disconnect(error),
        }
    }
}
