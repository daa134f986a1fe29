//! The URLs of servers and of sentinels, damaged or with an unescaped password.

use n_and_i_core_support::damage::{assert_hides_password, reveals, search};
use n_and_i_redis::Locator;

/// Each URL's text before its password, and after the `@`.
const URLS: &[(&str, &str)] = &[
    ("redis://default:", "host:6379/2?protocol=resp3&db=2"),
    ("redis://:", "[::1]"),
    ("redis+sentinel://worker:", "one:26379,two,[::1]/service/3?protocol=resp3"),
    ("redis+sentinel://:", "one/my%20service?sentinel_username=a&sentinel_password=b"),
];

/// Returns everything that an error or a debug log can say about a URL.
fn shown(url: &str) -> String {
    match Locator::new(url) {
        Ok(locator) => format!("{locator} {locator:?}"),
        Err(error) => format!("{error} {error:?}"),
    }
}

#[test]
fn no_message_shows_the_password() {
    search(|damage| {
        let (start, end) = damage.random.pick(URLS);
        let password = damage.password();
        for end in [end, &damage.text(end)] {
            let url = format!("{start}{password}@{end}");
            assert_hides_password(&url, &shown(&url));
        }
    });
}

#[test]
fn no_message_shows_a_password_that_is_a_parameter() {
    let starts = [
        "redis://host?password=",
        "redis+unix:///run/redis.sock?pass=",
        "redis+sentinel://one/service?sentinel_password=",
    ];
    search(|damage| {
        let url = format!("{}{}", damage.random.pick(&starts), damage.password());
        assert_hides_password(&url, &shown(&url));
    });
}

#[test]
fn no_message_shows_a_password_after_a_wrong_separator() {
    let urls = [
        "redis://host{}",
        "redis://host:6379{}",
        "redis://host/1{}",
        "redis://host?protocol=resp3{}",
        "redis+unix:///run/redis.sock{}",
        "redis+sentinel://one,two{}/service",
        "redis+sentinel://one/service{}",
    ];
    search(|damage| {
        let url = damage.random.pick(&urls).replace("{}", &damage.misplaced_password());
        assert_hides_password(&url, &shown(&url));
    });
}

#[test]
fn a_misplaced_password_is_named_and_refused_only_if_the_url_cannot_connect() {
    for (url, can_connect) in [
        ("redis://host,password=x", false),
        ("redis://host:6379,password=x", false),
        ("redis://:password=x@host", true),
        ("redis+sentinel://one,two,password=x/service", true),
        ("redis+sentinel://one/service,password=x", true),
    ] {
        assert_eq!(Locator::new(url).is_ok(), can_connect, "{url}");
        assert!(shown(url).contains("misplaced"), "{}", shown(url));
    }
    for url in ["redis://:YQ==@host", "redis://:x@host?password=x"] {
        assert_eq!(Locator::new(url).unwrap().to_string(), "host:6379");
    }
}

#[test]
fn an_escaped_at_sign_marks_a_password_only_in_the_host() {
    for url in [
        "redis://sesame%40host",
        "redis://worker%3Asesame%40host:6379/1",
        "redis://worker:sesame%40host",
        "redis://:open@sesame%40host",
        "redis+sentinel://sesame%40one,two,three/service",
    ] {
        let shown = shown(url);
        assert!(shown.contains("misplaced") && !reveals(&shown, "sesame"), "{shown}");
    }
    for url in [
        "redis://me%40example:open%40sesame@host",
        "redis://host?client_name=worker%40host",
        "redis+sentinel://host/service%40eu",
        #[cfg(unix)]
        "redis+unix:///run/redis%40host.sock",
    ] {
        assert!(!Locator::new(url).unwrap().to_string().contains("hidden"), "{url}");
    }
}

#[test]
fn a_port_or_database_that_may_be_a_part_of_the_password_is_not_shown() {
    for url in ["redis://default:47114?port=sesame@host", "redis://default:1/47114?db=x@host"] {
        let shown = shown(url);
        assert!(shown.contains("is ignored") && !reveals(&shown, "47114"), "{shown}");
    }
}

#[test]
#[cfg(unix)]
fn the_url_of_a_socket_is_refused_with_the_parameters_that_a_socket_supports() {
    for (query, remedy) in [("database=1", "?db=NUMBER"), ("password=sesame", "pass=password")] {
        let error = Locator::new(&format!("redis+unix:///redis.sock?{query}")).unwrap_err();
        let shown = error.to_string();
        assert!(shown.contains(remedy) && !reveals(&shown, "sesame"), "{shown}");
    }
    Locator::new("redis+unix:///redis.sock?db=2&user=me&pass=sesame&port=1").unwrap();
}

#[test]
fn a_damaged_url_that_parses_equals_itself_and_differs_from_an_unrelated_url() {
    let other = Locator::new("redis://elsewhere.example:7001/9").unwrap();
    let mut urls: Vec<_> = URLS.iter().map(|(start, end)| format!("{start}a%2Fb@{end}")).collect();
    if cfg!(unix) {
        urls.push("redis+unix:///run/redis.sock?db=2&user=me&pass=a".to_owned());
    }
    assert!(urls.iter().all(|url| Locator::new(url).is_ok()));
    search(|damage| {
        let valid = &urls[damage.random.index(urls.len())];
        let url = damage.text(valid);
        if let Ok(locator) = Locator::new(&url) {
            assert!(locator.is_same(&Locator::new(&url).unwrap()), "{}", shown(&url));
            assert!(!locator.is_same(&other), "{}", shown(&url));
        }
    });
}
