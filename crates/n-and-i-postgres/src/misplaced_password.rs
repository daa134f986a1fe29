//! Keeps a password out of messages if a typo in the URL has made it part of a name.
//!
//! For example, `postgres://host/db&password=secret` has `&` instead of `?`, so everything after
//! the slash is the database name. A database with such a name can exist, so we must not reject the
//! URL.

use std::borrow::Cow;
use std::error::Error as StdError;
use std::fmt;

use n_and_i::before_password;
use percent_encoding::percent_decode_str;
use sqlx::error::{DatabaseError, ErrorKind};
use sqlx::postgres::{PgConnectOptions, PgDatabaseError};
use sqlx::{ConnectOptions, Error};

/// Names the mistake and its remedy.
pub(crate) const MISTAKE: &str =
    "a password seems to be misplaced: write user:password@ before the host";

/// Replaces everything after `password=` with `...`. Also recognizes other drivers' names for that
/// parameter, such as `pwd`.
///
/// This is public only so that the command line can use it. It is not part of the stable API.
pub fn hide_password(text: &str) -> String {
    before_password(text).map_or_else(|| text.to_owned(), |shown| format!("{shown}=..."))
}

/// Returns whether a text, which may be percent-encoded, sets a password.
pub(crate) fn is_in(text: &str) -> bool {
    before_password(&percent_decode_str(text).decode_utf8_lossy()).is_some()
}

/// Returns whether a misplaced password may have ended up in the host, the port or the database
/// name.
///
/// This checks the user name and the password too. If a misplaced password contains `@`, the URL
/// parser takes everything before the `@` for the credentials, and the rest of the password for the
/// address. For example, `host:5432;password=a@b/c` parses as the user `host` on the host `b`.
pub(crate) fn may_be_in_address(options: &PgConnectOptions) -> bool {
    // The only way to read the password from sqlx's options is to convert them to a URL. That
    // conversion panics if the user or the host is not valid in a URL, so replace both first.
    let url = options.clone().username("user").socket("/").to_url_lossy();
    let socket = options.get_socket().and_then(|path| path.to_str());
    let parts = [Some(options.get_username()), url.password(), Some(options.get_host()), socket];
    parts.into_iter().flatten().any(is_in)
}

/// Hides a password that the server's error quotes, and names the mistake.
pub(crate) fn hide_in_reply(error: Error) -> Error {
    let Error::Database(reply) = error else { return error };
    if reply.try_downcast_ref::<Redacted>().is_some() {
        return Error::Database(reply);
    }
    let Some(shown) = before_password(reply.message()) else { return Error::Database(reply) };
    // For a message such as `database "..." does not exist`, keep the text from the closing quote
    // on. If the name is not in quotes, drop the rest of the message, because nothing shows where
    // the password ends.
    let rest = &reply.message()[shown.len()..];
    let is_quoted = shown.matches('"').count() % 2 == 1;
    let end = match rest.rfind('"') {
        Some(last_quote) if is_quoted => &rest[last_quote..],
        _ => "",
    };
    let message = format!("{shown}=...{end} ({MISTAKE})");
    Error::Database(Box::new(Redacted { message, reply }))
}

/// Returns the server's reply as it was sent, even if [`hide_in_reply`] has hidden a password in it.
/// Use it to classify the error, and never show its message.
pub(crate) fn original_reply(error: &dyn DatabaseError) -> Option<&PgDatabaseError> {
    match error.try_downcast_ref::<Redacted>() {
        Some(redacted) => redacted.reply.try_downcast_ref(),
        None => error.try_downcast_ref(),
    }
}

/// A database error whose message is replaced by one without the password. Neither a downcast nor
/// the chain of sources leads to the original error.
#[derive(thiserror::Error)]
#[error("{message}")]
struct Redacted {
    message: String,
    reply: Box<dyn DatabaseError>,
}

impl fmt::Debug for Redacted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Redacted").field(&self.code()).field(&self.message).finish()
    }
}

impl DatabaseError for Redacted {
    fn message(&self) -> &str {
        &self.message
    }

    fn code(&self) -> Option<Cow<'_, str>> {
        self.reply.code()
    }

    fn kind(&self) -> ErrorKind {
        self.reply.kind()
    }

    fn as_error(&self) -> &(dyn StdError + Send + Sync + 'static) {
        self
    }

    fn as_error_mut(&mut self) -> &mut (dyn StdError + Send + Sync + 'static) {
        self
    }

    fn into_error(self: Box<Self>) -> Box<dyn StdError + Send + Sync + 'static> {
        self
    }
}
