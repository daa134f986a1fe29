//! The text format of the partitions protocol's replies, which the Redis script and the PostgreSQL functions share.
//! Not a stable interface.

use n_and_i_core::ServerTime;
use n_and_i_core::partitions::{
    Answer, Era, Granted, PartitionSet, Renewed, Seen, Terms, ViewVersion,
};

use super::error::RegistrationError;
use crate::config::Group;

/// Parses the reply to a lease request.
///
/// # Errors
/// [`RegistrationError::Unknown`] if the reply is malformed.
pub fn parse_answer(answer: &str) -> Result<Answer, RegistrationError> {
    let mut words = answer.split_ascii_whitespace();
    let parsed = match words.next() {
        Some("same") => parse_same(&mut words),
        Some("ok") => parse_renewed(&mut words),
        Some("era") => parse_era(&mut words),
        Some("stale") => Some(Answer::Stale),
        Some("other") => parse_other(&mut words),
        _ => None,
    };
    parsed.filter(|_| words.next().is_none()).ok_or_else(|| {
        RegistrationError::Unknown(
            format!("answer is {answer:?}, must be one of the script's").into(),
        )
    })
}

/// Returns the sorted names of the groups with this prefix, given the [tags](Group::tag) in a store.
pub fn group_names(prefix: &str, tags: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<String> {
    let name = |tag: &str| Group::name_in_tag(prefix, tag).map(str::to_owned);
    let mut names: Vec<_> = tags.into_iter().filter_map(|tag| name(tag.as_ref())).collect();
    names.sort();
    names.dedup();
    names
}

pub(crate) fn next<'a, T: std::str::FromStr>(
    words: &mut impl Iterator<Item = &'a str>,
) -> Option<T> {
    words.next()?.parse().ok()
}

fn parse_same<'a>(words: &mut impl Iterator<Item = &'a str>) -> Option<Answer> {
    let mut renewed = Renewed::default();
    (renewed.number, renewed.revision) = (next(words)?, next(words)?);
    renewed.members = next(words)?;
    parse_optional(words, &mut renewed)?;
    Some(Answer::Renewed(renewed))
}

fn parse_renewed<'a>(words: &mut impl Iterator<Item = &'a str>) -> Option<Answer> {
    let mut renewed = Renewed::default();
    (renewed.number, renewed.revision) = (next(words)?, next(words)?);
    (renewed.members, renewed.give) = (next(words)?, next(words)?);
    (renewed.more, renewed.waits) = (words.next()? == "1", words.next()? == "1");
    renewed.is_filling = words.next()? == "1";
    let (token, list) = (words.next()?, words.next()?);
    if token != "-" {
        let partitions: PartitionSet = if list == "-" { "" } else { list }.parse().ok()?;
        renewed.has = Some(Granted { partitions, token: token.parse().ok()? });
    }
    parse_optional(words, &mut renewed)?;
    Some(Answer::Renewed(renewed))
}

/// Parses a renewal's optional parts: the refused workers, and `v <view version> <note number>`.
fn parse_optional<'a>(
    words: &mut impl Iterator<Item = &'a str>,
    renewed: &mut Renewed,
) -> Option<()> {
    while let Some(word) = words.next() {
        if word == "v" {
            (renewed.version, renewed.note) = (Some(ViewVersion::of(words.next()?)), next(words)?);
        } else {
            let terms = Terms { interval_millis: next(words)?, partitions: next(words)? };
            renewed.refused = Some((word.parse().ok()?, terms));
        }
    }
    Some(())
}

fn parse_era<'a>(words: &mut impl Iterator<Item = &'a str>) -> Option<Answer> {
    let (era, number): (Era, u64) = (next(words)?, next(words)?);
    (era.at <= ServerTime::MAX).then_some(())?;
    Some(Answer::NewEra { era, number, is_sure: words.next()? == "1" })
}

fn parse_other<'a>(words: &mut impl Iterator<Item = &'a str>) -> Option<Answer> {
    let is_older = words.next()? == "1";
    let seen = Seen(u128::from_str_radix(words.next()?, 16).ok()?);
    let interval_millis = next(words)?;
    let partitions = match words.next() {
        None => 0,
        Some(count) => {
            words.next()?;
            count.parse().ok()?
        }
    };
    Some(Answer::Occupied { terms: Terms { interval_millis, partitions }, is_older, seen })
}
