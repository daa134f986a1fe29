//! Others compute who owns what from the vectors in `docs/internals/layouts.md`: the library agrees
//! with them.

use std::time::Duration;

use n_and_i::Config;

const PAGE: &str = include_str!("../../../../docs/internals/layouts.md");

#[test]
fn keys_hash_as_the_table_says() {
    let rows = PAGE.lines().skip_while(|line| !line.starts_with("| key | digits |")).skip(2);
    let rows = rows.take_while(|line| line.starts_with('|')).map(|row| {
        let cells: Vec<_> = row.split('|').map(|cell| cell.trim().trim_matches('`')).collect();
        let [_, key, digits, of_251, of_1000, _] = cells[..] else { panic!("{row}") };
        let hash = i32::from_str_radix(digits, 16).expect("hexadecimal digits");
        let of = |count| {
            let config = Config::new("mails", Duration::from_secs(30)).expect("it is valid");
            config.with_partitions(count).expect("it is valid").partition_of(key)
        };
        assert_eq!([of(251).to_string(), of(1_000).to_string()], [of_251, of_1000], "{row}");
        assert_eq!([of(999), of(65_536)], [hash % 999, hash % 65_536], "{row}");
    });
    assert_eq!(rows.count(), 4);
}

#[test]
fn stored_fields_are_at_their_documented_offsets() {
    let example = |start: &str| {
        let line = PAGE.lines().find(|line| line.starts_with(start)).expect(start);
        line.split('"').nth(1).expect("a text in quotes")
    };
    for (heading, line) in [("`table` has its fields", "table  "), ("A worker's record", "wbea6")] {
        let (_, rest) = PAGE.split_once(heading).expect(heading);
        let rows = rest.lines().skip_while(|line| !line.starts_with('|')).skip(2);
        let rows = rows.take_while(|line| line.starts_with('|')).filter_map(|row| {
            let [_, _, places, value, ..] = row.split('|').map(str::trim).collect::<Vec<_>>()[..]
            else {
                panic!("{row}")
            };
            let (first, last) = places.split_once(" to ")?;
            let (first, last): (usize, usize) = (first.parse().ok()?, last.parse().ok()?);
            assert_eq!(example(line).get(first - 1..last), Some(value.trim_matches('`')), "{row}");
            Some(())
        });
        assert!(rows.count() >= 5, "{heading}");
    }
}
