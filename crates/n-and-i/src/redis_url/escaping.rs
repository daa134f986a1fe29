//! Detects a password whose unescaped `#`, `/` or `?` has cut the URL short.
//!
//! In a URL, each of these characters ends the host and port. So `redis://default:47114?abc@host`
//! is a valid URL with the host `default` and the port 47114, and error messages would show a part
//! of the password as the address. We recognise this mistake by an `@` that comes after the host.

/// Advice on how to escape a password, for error messages.
pub(super) const REMEDY: &str =
    "percent-encode the password, with %23 for #, %2F for /, %3F for ? and %40 for @";

/// Whether the password is cut short.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Cut {
    No,
    /// The `@` may belong to a parameter's value, as in `?client_name=worker@host`.
    Possibly,
    Yes,
}

impl Cut {
    pub(super) fn of(url: &str) -> Self {
        let Some((scheme, rest)) = url.split_once("://") else { return Self::No };
        // The path of a socket may contain any character.
        if scheme.to_ascii_lowercase().ends_with("unix") {
            return Self::No;
        }
        let Some((authority, tail)) = rest.split_once(['#', '/', '?']) else { return Self::No };
        let (before_values, values) = tail.split_once('=').unwrap_or((tail, ""));
        if before_values.contains('@') {
            Self::Yes
        } else if values.contains('@') && authority.contains(':') {
            Self::Possibly
        } else {
            Self::No
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_at_sign_after_the_host_suggests_a_truncated_url() {
        for (url, cut) in [
            ("redis://:p@ss@host:6379/1?protocol=resp3", Cut::No),
            ("rediss://:secret@host/#insecure", Cut::No),
            ("redis://host?client_name=worker@host", Cut::No),
            ("redis+unix:///run/redis@main.sock?pass=a@b", Cut::No),
            ("redis://host:6379?client_name=worker@host", Cut::Possibly),
            ("redis://default:47114?abc@host", Cut::Yes),
            ("redis://:a@b#c@host?protocol=resp3", Cut::Yes),
        ] {
            assert_eq!(Cut::of(url), cut, "{url}");
        }
    }
}
