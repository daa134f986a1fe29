//! Groups that the user may have meant.

mod jaro_winkler;

use n_and_i::Group;

use self::jaro_winkler::jaro_winkler;
use crate::inspect::name::GroupName;

/// Keeps the list short.
const MAX_SUGGESTIONS: usize = 3;
/// The lowest Jaro-Winkler similarity, from 0 to 1, at which a name is suggested.
const MIN_SIMILARITY: f64 = 0.85;

/// Returns the closest matches among `tags`, which look like `prod:{feeds}`.
pub(super) fn similar(wanted: &Group, tags: &[String]) -> Vec<GroupName> {
    let wanted_name: Vec<char> = wanted.name().chars().collect();
    let others = tags.iter().filter_map(|tag| {
        let other = GroupName::of_tag(tag)?;
        let other_name: Vec<char> = other.group.chars().collect();
        let likeness = jaro_winkler(&wanted_name, &other_name);
        let is_itself = other.prefix == wanted.prefix() && other.group == wanted.name();
        if likeness >= MIN_SIMILARITY && !is_itself { Some((likeness, other)) } else { None }
    });
    let mut others: Vec<_> = others.collect();
    others.sort_by(|(likeness, one), (theirs, other)| {
        theirs.total_cmp(likeness).then(one.group.cmp(&other.group)).then(one.cmp(other))
    });
    others.into_iter().take(MAX_SUGGESTIONS).map(|(_, name)| name).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use n_and_i::Config;

    use super::*;

    #[test]
    fn names_with_a_slip_and_other_prefixes_are_found() {
        let config = Config::new("feed-raeder", Duration::from_secs(1)).unwrap();
        let similar = |tags: &[&str]| -> Vec<_> {
            let tags: Vec<_> = tags.iter().map(ToString::to_string).collect();
            let found = similar(config.group(), &tags);
            found.into_iter().map(|name| name.prefix + &name.group).collect()
        };
        assert_eq!(similar(&["{feed-reader}", "{device-poller}"]), ["feed-reader"]);
        assert_eq!(
            similar(&["{feed-reader}", "p:{feed-raeder}"]),
            ["p:feed-raeder", "feed-reader"]
        );
        assert_eq!(similar(&["{feed-raeder}", "{feed-raeder}:{1f}", "", "}{", "x"]), [""; 0]);
    }
}
