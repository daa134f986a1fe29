//! A store's URL with a password is refused as a name or prefix, and no error shows that password.

use std::time::Duration;

use n_and_i::{Config, ConfigError, MemoryRegistry, Moved, Registry};
use n_and_i_core_support::damage::reveals;

const SECOND: Duration = Duration::from_secs(1);
const PASSWORD: &str = "hunter2";

fn a_move() -> Moved<MemoryRegistry, MemoryRegistry> {
    MemoryRegistry::new().moved_from(MemoryRegistry::new())
}

#[test]
fn every_constructor_refuses_a_url_with_a_password_and_does_not_show_it() {
    for url in [
        "redis://:hunter2@host",
        "REDISS://default:a@b/hunter2@host",
        "redis+sentinel://:hunter2@one:26379,two:26379/service",
        "valkey://:hunter2@host",
        "unix:///redis.sock?pass=hunter2",
        "postgresql://worker:hunter2@host/feeds",
        "postgres://host/feeds?password=hunter2",
        // The errors for stray characters and for braces quote the value.
        "\u{feff}redis://:hunter2@host\r",
        "redis://:{hunter2}@host",
    ] {
        for (setting, error) in [
            ("name", Config::new(url, SECOND).unwrap_err()),
            ("name", Config::partitioned(url, 4).unwrap_err()),
            ("name", Config::singleton(url, SECOND).unwrap_err()),
            ("prefix", Config::new("feeds", SECOND).unwrap().with_prefix(url).unwrap_err()),
        ] {
            assert_eq!(error, ConfigError::Password { setting }, "{url}");
            let message = format!("{error} {error:?}");
            assert!(message.starts_with(setting) && !reveals(&message, PASSWORD), "{message}");
        }
    }
}

#[test]
fn other_urls_are_valid_names_and_prefixes() {
    for url in [
        "redis://host:6379/0",
        "postgres://worker@host:5432/feeds?sslmode=require",
        "https://reader:public@host/feed.xml",
    ] {
        let config = Config::new(url, SECOND).unwrap().with_prefix(url).unwrap();
        assert_eq!([config.group().name(), config.group().prefix()], [url; 2]);
    }
}

#[test]
fn a_group_can_move_away_from_such_a_name_or_prefix_and_the_move_does_not_show_it() {
    let url = "redis://:hunter2@host";
    let moved = a_move().with_old_name(url).unwrap().with_old_prefix(url).unwrap();
    assert!(!reveals(&format!("{moved:?}"), PASSWORD), "{moved:?}");
}

/// Without a colon, the text before the `@` is a user's name, but it may be meant as the password.
#[test]
fn the_error_for_an_old_name_or_prefix_with_a_brace_hides_what_may_be_a_password() {
    for url in ["redis://:hunter2}@host", "redis://hunter2}@host"] {
        for refused in [a_move().with_old_name(url), a_move().with_old_prefix(url)] {
            let message = refused.map(drop).unwrap_err().to_string();
            assert!(message.contains("redis://...") && !reveals(&message, PASSWORD), "{message}");
        }
    }
}
