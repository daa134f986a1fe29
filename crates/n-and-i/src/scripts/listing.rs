//! Finds a server's groups by their keys. The adapter sends `SCAN` itself, because a script reaches
//! only one cluster node.

use crate::registry::wire;

/// Returns the pattern for `SCAN … MATCH` that finds one key of each group with this prefix.
pub fn guard_pattern(prefix: &str) -> String {
    let mut pattern = String::new();
    // Escape the characters that have a meaning in a pattern.
    for character in prefix.chars() {
        if matches!(character, '*' | '?' | '[' | ']' | '\\') {
            pattern.push('\\');
        }
        pattern.push(character);
    }
    pattern + "{*}:guard"
}

/// Returns the sorted names of the groups, given the keys that match [`guard_pattern`].
pub fn group_names(prefix: &str, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Vec<String> {
    let tag = |key: &[u8]| Some(str::from_utf8(key).ok()?.strip_suffix("guard")?.to_owned());
    wire::group_names(prefix, keys.into_iter().filter_map(|key| tag(key.as_ref())))
}
