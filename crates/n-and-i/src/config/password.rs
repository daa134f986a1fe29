//! Keeps a store's password out of a group's name and prefix, which logs, errors and metrics show.

/// Parts of the schemes of Redis and PostgreSQL, such as `rediss` and `redis+sentinel`.
const STORE_SCHEMES: [&str; 4] = ["redis", "valkey", "unix", "postgres"];

/// Returns whether a name or prefix is a Redis or PostgreSQL URL with a password.
pub(super) fn is_store_url_with_password(text: &str) -> bool {
    let Some((start, rest)) = text.split_once("://") else { return false };
    // A slip can also put a quote or a space before the scheme, so search instead of comparing.
    let start = start.to_ascii_lowercase();
    if !STORE_SCHEMES.iter().any(|scheme| start.contains(scheme)) {
        return false;
    }
    // An unescaped password can contain `@` or `/`, so the login ends at the last `@`.
    let is_in_login = rest.rsplit_once('@').is_some_and(|(login, _)| login.contains(':'));
    is_in_login || before_password(rest).is_some()
}

/// Returns a name or prefix as an error or an event may show it. If it is a URL that may have a
/// password, in its login or in a parameter, only its scheme is kept.
///
/// This rule is wider than the one for refusing a name, because hiding too much breaks no program.
pub(crate) fn without_password(text: &str) -> String {
    match text.split_once("://") {
        Some((scheme, rest)) if rest.contains(['@', '=']) => format!("{scheme}://..."),
        _ => text.to_owned(),
    }
}

/// If `text` contains something like `password=`, returns everything before that `=`.
///
/// This is public only for the adapters. It is not part of the stable API.
pub fn before_password(text: &str) -> Option<&str> {
    text.match_indices('=').map(|(index, _)| &text[..index]).find(|before| {
        let name = before.trim_end().to_ascii_lowercase();
        ["password", "passwd", "pass", "pwd"].iter().any(|key| name.ends_with(key))
    })
}
