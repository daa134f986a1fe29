//! Builds the *notice* that makes a replaced primary refuse a group. `former-primary.lua` reads it.

use std::time::Duration;

/// Returns the words of the command that makes a server refuse the group with this guard key, for two
/// of its intervals.
///
/// Returns `None` for a move's scratch group, whose key has a second pair of braces. Such a group has
/// no tasks, and its interval can be a week, so workers with `moved_from` would be refused for two
/// weeks.
#[doc(hidden)]
pub fn notice(guard_key: &str, interval: Duration) -> Option<[String; 5]> {
    let tag = guard_key.strip_suffix("guard")?;
    if tag.matches('{').count() > 1 {
        return None;
    }
    let millis = (2 * interval).as_millis().to_string();
    Some(["SET".into(), format!("{tag}primary"), "replaced".into(), "PX".into(), millis])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_gets_a_notice_for_two_intervals_unless_it_is_a_scratch_group() {
        let interval = Duration::from_secs(5);
        let words = notice("p:{feeds}:guard", interval).unwrap();
        assert_eq!(words.join(" "), "SET p:{feeds}:primary replaced PX 10000");
        assert_eq!(notice("p:{feeds}:{1f}:guard", interval), None);
    }
}
