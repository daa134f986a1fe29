//! The rules by which both Redis adapters check a URL and connect to it, whatever their client.
//!
//! This module is public only for those adapters, and is not a stable API.
//!
//! If a password is unescaped or in the wrong place, a part of it can be mistaken for the server's
//! address. To keep it out of error messages, the adapters treat suspicious URLs as follows:
//!
//! - A URL with an `@` after the host is rejected. The exception is an `@` in a parameter's value,
//!   which is accepted. If such a URL has a port or a password before its parameters, connection
//!   errors omit the server's address.
//! - Connection errors also omit the address if `password=` or `pwd=` appears before the `?`, as in
//!   `/service,password=secret`.
//! - `redis://host,password=secret` and `redis://secret%40host` are rejected.

mod escaping;
pub mod misplaced_password;
mod parameters;
pub mod startup;
pub mod transient;

use std::borrow::Cow;

use self::escaping::Cut;
pub use self::parameters::TLS_FILES;

/// The settings that a client has read from a URL, and with which it would connect.
#[expect(missing_debug_implementations, reason = "any field may hold a part of the password")]
pub struct Settings<'a> {
    /// The host and the port, or `None` for a Unix socket.
    pub address: Option<(&'a str, u16)>,
    /// Whether the connection is encrypted.
    pub has_tls: bool,
    /// Whether the URL ends with `#insecure`.
    pub is_insecure: bool,
    /// The number of the database.
    pub database: i64,
    /// The user, unless the URL names none.
    pub username: Option<&'a str>,
    /// The password, unless the URL has none.
    pub password: Option<&'a str>,
}

/// Parses `url` with the adapter's `parser`, unless an unescaped password has cut the URL short.
///
/// # Errors
/// Returns the reason why the URL is refused. If the password may have caused the parser's error,
/// the reason also says how to write the password.
pub fn parse<T>(url: &str, parser: fn(&str) -> Result<T, String>) -> Result<T, String> {
    let cut = Cut::of(url);
    if cut == Cut::Yes {
        return Err(format!("an @ follows the host: {}", escaping::REMEDY));
    }
    parser(url).map_err(|reason| {
        if misplaced_password::is_in(url) {
            format!("{reason}; {}", misplaced_password::MISTAKE)
        } else if cut == Cut::Possibly {
            format!("{reason}; {}", escaping::REMEDY)
        } else {
            reason
        }
    })
}

/// Checks that the `settings` are what the author of `url` has meant. `parameters` are the URL's
/// decoded names and values.
///
/// # Errors
/// Returns the problem and its remedy, without the value of any parameter.
pub fn check<'a>(
    url: &str,
    parameters: impl Iterator<Item = (Cow<'a, str>, Cow<'a, str>)>,
    settings: &Settings<'_>,
) -> Result<(), String> {
    // Such a host name would never resolve, and looking it up could send the password to a DNS
    // server.
    if settings.address.is_some_and(|(host, _)| misplaced_password::is_in(host)) {
        return Err("the host contains a parameter or %40".to_owned());
    }
    let hides_address = placeholder(url).is_some();
    for (name, value) in parameters {
        parameters::check(&name, &value, settings, hides_address)?;
    }
    Ok(())
}

/// Returns what messages show instead of the URL's address, if that may hold a part of the
/// password.
pub fn placeholder(url: &str) -> Option<String> {
    if misplaced_password::is_in(url) {
        Some(misplaced_password::placeholder())
    } else if Cut::of(url) == Cut::No {
        None
    } else {
        Some(format!("a hidden address (an @ follows the host: {})", escaping::REMEDY))
    }
}
