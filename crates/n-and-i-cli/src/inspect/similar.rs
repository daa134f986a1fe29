//! Groups that the user may have meant.

use n_and_i::Group;

use crate::inspect::name::GroupName;

const MAX_SUGGESTIONS: usize = 3;
/// The lowest Jaro-Winkler similarity, from 0 to 1, at which a name is suggested.
const MIN_SIMILARITY: f64 = 0.85;
/// How many characters of a name are compared. The comparison takes quadratic time, and a group's
/// name can be of any length.
const MAX_COMPARED_CHARACTERS: usize = 256;

/// Returns the closest matches among `tags`, which look like `prod:{feeds}`.
pub(super) fn similar(wanted: &Group, tags: &[String]) -> Vec<GroupName> {
    let others = tags.iter().filter_map(|tag| {
        let other = GroupName::of_tag(tag)?;
        let likeness =
            strsim::jaro_winkler(compared_part(wanted.name()), compared_part(&other.group));
        let is_itself = other.prefix == wanted.prefix() && other.group == wanted.name();
        if likeness >= MIN_SIMILARITY && !is_itself { Some((likeness, other)) } else { None }
    });
    let mut others: Vec<_> = others.collect();
    others.sort_by(|(likeness, one), (theirs, other)| {
        theirs.total_cmp(likeness).then(one.group.cmp(&other.group)).then(one.cmp(other))
    });
    others.into_iter().take(MAX_SUGGESTIONS).map(|(_, name)| name).collect()
}

/// Returns the start of a name, by which its similarity is judged.
fn compared_part(name: &str) -> &str {
    match name.char_indices().nth(MAX_COMPARED_CHARACTERS) {
        Some((end, _)) => &name[..end],
        None => name,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use n_and_i::Config;

    use super::*;

    #[test]
    fn mistyped_names_and_other_prefixes_are_found_as_similar() {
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

    #[test]
    fn only_the_start_of_a_long_name_is_compared() {
        for length in [1_000, 10_000] {
            let start = "é".repeat(MAX_COMPARED_CHARACTERS);
            let wanted = format!("{start}{}", "a".repeat(length));
            assert_eq!(compared_part(&wanted).chars().count(), MAX_COMPARED_CHARACTERS);

            // As a whole, these names are far from similar.
            let tag = format!("{{{start}{}}}", "b".repeat(length));
            let config = Config::new(&wanted, Duration::from_secs(1)).unwrap();
            assert_eq!(similar(config.group(), &[tag]).len(), 1, "{length} characters");
        }
    }
}
