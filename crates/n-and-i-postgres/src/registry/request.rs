//! Encodes lease requests as SQL, and decodes the replies.

use n_and_i::partitions::{Answer, PartitionSet, Request, Says, Seen};
use n_and_i::{Group, RegistrationError, wire};

/// Returns the SQL for one request. It runs as a single transaction, even behind a pooler. The
/// group must have passed `limits::check`.
///
/// The reply to a renewal is *annotated*: it also includes the version of the group's view, and the
/// sequence number of the note that the calling worker has published.
pub(crate) fn statement(group: &Group, request: &Request) -> String {
    let tag = literal(stored_name(group));
    let length = group.interval().as_millis();
    let worker = request.worker;
    let partitions = group.partitions().map_or(0, i32::unsigned_abs);
    let era = request.era.map_or_else(String::new, |era| era.to_string());
    let numbers = [request.number, request.revision, request.over, request.overdue];
    let [number, revision, over, overdue] = numbers.map(|number| {
        // Clamp to `bigint`. No worker reaches that limit.
        i64::try_from(number).unwrap_or(i64::MAX)
    });
    if wire::is_plain_renewal(request) {
        let is_planned = request.planned.is_some();
        let arguments =
            format!("{tag},{length},{partitions},'{worker}',{number},'{era}',{revision},{over}");
        return format!("SELECT n_and_i.serve_renewal_1({arguments},true,{is_planned})");
    }
    let says = match request.says {
        Says::StandsBy => "stands by",
        Says::Stays => "stays",
        Says::Claims => "claims",
        Says::Leaves => "leaves",
    };
    let silent = request.silent.map_or_else(String::new, |Seen(state)| format!("{state:032x}"));
    let returns = bits(&request.returns);
    let had = bits(&request.had);
    let group_name = field(stored_name(group));
    let name = field(group.worker_name());
    let token = request.token;
    let row = format!(
        "({group_name},{length},{partitions},{worker},{number},{era},{revision},{over},{says},{token},x{returns},x{had},{silent},{name})"
    );
    let row = literal(&row);
    let planned = request.planned.as_ref().map(|set| format!("'x{}'", bits(set)));
    let planned = planned.as_deref().unwrap_or("NULL");
    let is_drained = request.is_drained;
    let lease = format!("n_and_i.serve_lease_1({row},{planned},{is_drained},{overdue})");
    format!("SELECT n_and_i.annotate_1({tag},'{worker}',{lease})")
}

/// Returns the group's tag without its trailing colon.
pub(crate) fn stored_name(group: &Group) -> &str {
    group.tag().trim_end_matches(':')
}

/// Quotes a string literal, independently of `standard_conforming_strings`.
pub(crate) fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}

/// Quotes a field of a composite literal.
fn field(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', r"\\").replace('"', r#"\""#))
}

/// Encodes partitions as a hexadecimal bitmap, with partition 0 in the leftmost bit. The SQL
/// function pads it.
pub(crate) fn bits(partitions: &PartitionSet) -> String {
    let length = partitions.last().map_or(0, |last| usize::from(last) / 4 + 1);
    let mut digits = vec![0_u32; length];
    for partition in partitions.iter() {
        digits[usize::from(partition) / 4] |= 8 >> (partition % 4);
    }
    digits.into_iter().filter_map(|digit| char::from_digit(digit, 16)).collect()
}

/// Decodes a bitmap. Returns `None` if it is not hexadecimal.
pub(crate) fn partitions(bits: &str) -> Option<PartitionSet> {
    let mut found = Vec::new();
    for (first, digit) in (0..=u16::MAX).step_by(4).zip(bits.chars()) {
        let digit = digit.to_digit(16)?;
        found.extend((0..4).filter(|bit| digit & (8 >> bit) != 0).map(|bit| first + bit));
    }
    Some(found.into_iter().collect())
}

/// Parses a reply. It is in the text format that [`wire::parse_answer`] reads, except that the
/// partitions are encoded as a bitmap.
pub(crate) fn parse(answer: &str) -> Result<Answer, RegistrationError> {
    let mut words: Vec<_> = answer.split(' ').collect();
    let list;
    if let ["ok", _, _, _, _, _, _, _, token, bits, ..] = &mut *words
        && *token != "-"
        && let Some(partitions) = partitions(bits)
    {
        list = if partitions.is_empty() { "-".to_owned() } else { partitions.to_string() };
        *bits = &list;
    }
    wire::parse_answer(&words.join(" "))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use n_and_i::{Config, WorkerId};

    use super::*;

    #[test]
    fn a_partition_set_survives_a_round_trip_through_a_bitmap() {
        for (text, hexadecimal) in [
            ("", ""),
            ("0", "8"),
            ("3", "1"),
            ("0-4,7", "f9"),
            ("5", "04"),
            ("255", &format!("{:0>64}", 1)),
            ("0-65535", &"f".repeat(16_384)),
        ] {
            let set: PartitionSet = text.parse().unwrap();
            assert_eq!(bits(&set), hexadecimal);
            assert_eq!(partitions(hexadecimal), Some(set));
        }
        assert_eq!(partitions("0g"), None);
    }

    #[test]
    fn group_names_are_quoted_in_sql_and_must_not_contain_nul() {
        let of = |name: &str| {
            let config = Config::of_existing_group("", name, Duration::from_secs(1)).unwrap();
            let request = Request::new(WorkerId::from_u128(1), Says::Stays);
            crate::registry::limits::check(config.group())
                .map(|()| statement(config.group(), &request))
        };
        let statement = of(r#"o'clock\""#).unwrap();
        let name = r#"SELECT n_and_i.annotate_1(E'{o''clock\\"}',"#;
        assert!(statement.starts_with(name), "{statement}");
        let row = r#"n_and_i.serve_lease_1(E'("{o''clock\\\\\\"}",1000,0,"#;
        assert!(statement.contains(row), "{statement}");
        let error = of("a\0b").unwrap_err().to_string();
        assert!(error.contains(r#"name is "a\0b", must not contain"#), "{error}");
    }
}
