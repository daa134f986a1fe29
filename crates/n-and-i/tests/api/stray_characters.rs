//! A name or prefix with a character that a reader would overlook is refused, and never trimmed.

use std::assert_matches;
use std::time::Duration;

use n_and_i::{Config, ConfigError};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn every_constructor_refuses_a_stray_character_and_shows_it() {
    for (text, shown) in [
        ("feeds\n", r#""feeds\n""#),
        ("feeds\r", r#""feeds\r""#),
        (" feeds", r#"" feeds""#),
        ("feeds ", r#""feeds ""#),
        ("feeds\u{a0}", r#""feeds\u{a0}""#),
        ("fe\x1beds", r#""fe\u{1b}eds""#),
        ("\u{feff}feeds", r#""\u{feff}feeds""#),
        ("fe\u{200b}eds", r#""fe\u{200b}eds""#),
    ] {
        for (expected, error) in [
            ("name", Config::new(text, SECOND).unwrap_err()),
            ("name", Config::partitioned(text, 4).unwrap_err()),
            ("name", Config::singleton(text, SECOND).unwrap_err()),
            ("prefix", Config::new("feeds", SECOND).unwrap().with_prefix(text).unwrap_err()),
        ] {
            assert_matches!(
                &error,
                ConfigError::StrayCharacters { setting, value }
                    if *setting == expected && value == text
            );
            let message = error.to_string();
            assert!(message.starts_with(&format!("{expected} is {shown}, must")), "{message}");
            assert!(message.contains("`moved_from`"), "{message}");
        }
    }
}

/// Persian words and emoji contain joiners, which have no width either.
#[test]
fn inner_spaces_and_joiners_are_kept() {
    for text in ["grüße an alle", "نامه\u{200c}ها", "👩\u{200d}💻"] {
        let config = Config::new(text, SECOND).unwrap().with_prefix(text).unwrap();
        assert_eq!([config.group().name(), config.group().prefix()], [text; 2]);
    }
}
