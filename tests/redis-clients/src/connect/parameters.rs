//! URLs with parameters that are meant for other clients.

use n_and_i_test_support::{FaultProxy, RedisServer};

use super::{Connector, Kind, Test};
use crate::tls::TlsProxy;

pub(super) const TESTS: &[Test] = &[
    ("refuses a parameter that contradicts the URL", refuses_contradictions),
    ("accepts all other parameters in silence", accepts_the_rest),
    ("accepts the parameters of other clients with TLS", accepts_the_rest_with_tls),
    ("refuses an unescaped or misplaced password", refuses_unescaped_passwords),
    ("says that a colon is missing before the password", names_the_missing_colon),
    ("needs no permission to select database 0", selects_no_database_0),
];

fn refuses_contradictions(connector: &Connector) {
    let server = RedisServer::start();
    let proxy = FaultProxy::start(server.port());
    let address = format!("127.0.0.1:{}", proxy.port());
    for (rest, words) in [
        ("?db=1", "use database 0"),
        ("?DB=1", "Stop all workers"),
        ("/2?database=sesame", "use database 2"),
        ("/2?db=2&db=0", "/NUMBER"),
        ("?dbindex=1", "use database 0"),
        ("/2?dbIndex=0", "use database 2"),
        ("?prefix=sesame", "Config::with_prefix"),
        ("?keyPrefix=sesame", "Stop all workers"),
        ("?port=1", ":PORT"),
        ("?user=sesame", "that user"),
        ("?username=sesame", "that user"),
        ("?pass=open-sesame", "that password"),
        ("?Password=open-sesame", "user:password@"),
        ("/0?ssl=true", "rediss://"),
        ("?abortConnect=False&SSL=True", "not encrypted"),
        ("?tls=1", "not encrypted"),
        ("?sslmode=require", "not encrypted"),
        ("?useSsl=sesame", "not encrypted"),
        ("?scheme=TLS", "not encrypted"),
        ("?ssl_cert_reqs=none", "not encrypted"),
        ("?ssl_ca_certs=/sesame.pem", "not encrypted"),
        ("?ssl_certfile=/sesame.pem", "not encrypted"),
        ("?ssl_keyfile=/sesame.pem", "not encrypted"),
    ] {
        connector.fails(&format!("redis://:sesame@{address}{rest}"), Kind::Url, words);
    }
    connector.fails(&format!("redis://{address}?password=sesame"), Kind::Url, "that password");
    let unchecked = format!("rediss://{address}/?ssl_ca_certs=/sesame.pem#insecure");
    connector.fails(&unchecked, Kind::Url, "remove #insecure");
    assert_eq!(proxy.connections(), 0);
}

fn accepts_the_rest(connector: &Connector) {
    let server = RedisServer::start();
    server.command::<()>(&["ACL", "SETUSER", "worker", "on", ">a+/b", "~*", "+@all"]);
    let port = server.port();
    for query in [
        "family=0",
        "family=6",
        "db=0&database=0&dbindex=0",
        "prefix=&keyPrefix=&dbindex=",
        &format!("port={port}&username=default"),
        "abortConnect=False",
        "socket_timeout=5&connectTimeout=5000&timeout=5s",
        "protocol=resp3",
        "client_name=worker",
        "scheme=tcp",
        "ssl=False&ssl=F&ssl=0&ssl=no&ssl=n&tls=off&tls=None&sslmode=disable&useSsl=disabled",
        "db=&port=&user=&password=&ssl=&ssl_cert_reqs=&ssl_ca_certs=",
    ] {
        connector.works(&format!("redis://127.0.0.1:{port}?{query}"));
    }
    let query = "db=3&dbindex=3&user=worker&password=a%2B%2Fb&pass=a+/b";
    connector.works(&format!("redis://worker:a+%2Fb@127.0.0.1:{port}/3?{query}"));
    assert!(server.command::<String>(&["INFO", "keyspace"]).contains("db3:"));
    assert_eq!(connector.log.events(), []);
}

/// fred can trust only the system's roots, and these tests have none. So a URL counts as accepted
/// if the client gets as far as the server's certificate, which also shows that it uses TLS.
fn accepts_the_rest_with_tls(connector: &Connector) {
    let server = RedisServer::start();
    let tls = TlsProxy::start(server.port());
    for query in [
        "",
        "ssl_cert_reqs=required",
        "ssl_cert_reqs=none",
        "ssl_cert_reqs=CERT_NONE",
        "ssl=false",
        "ssl=true&tls=1&sslmode=require&scheme=tls",
    ] {
        let url = format!("rediss://:sesame@127.0.0.1:{}?{query}", tls.port());
        connector.fails(&url, Kind::Unreachable, "UnknownIssuer");
    }
    assert_eq!(connector.log.events(), []);
}

fn refuses_unescaped_passwords(connector: &Connector) {
    // The user's name is what a careless parser takes for the host.
    for password in ["1?sesame", "1#sesame", "1/sesame", "sesame?sesame=sesame"] {
        let url = format!("redis://localhost:{password}@127.0.0.1");
        connector.fails(&url, Kind::Url, "percent-encode the password");
    }
    for url in ["redis://localhost,password=sesame", "redis://sesame%40localhost"] {
        connector.fails(url, Kind::Url, "misplaced");
    }
}

fn names_the_missing_colon(connector: &Connector) {
    let server = RedisServer::start_with(&["--requirepass", "sesame"]);
    for rest in ["", "/3", "?protocol=resp3"] {
        let url = format!("redis://sesame@127.0.0.1:{}{rest}", server.port());
        connector.fails(&url, Kind::Refused, "a colon is missing");
    }
    let mistyped = server.url().replace("//", "//:mistyped@");
    let Err((_, shown)) = connector.begin(&mistyped).wait() else { panic!("it must be refused") };
    assert!(!shown.contains("colon"), "{shown}");
}

fn selects_no_database_0(connector: &Connector) {
    let server = RedisServer::start();
    server.command::<()>(&["ACL", "SETUSER", "worker", "on", ">sesame", "~*", "+@all", "-select"]);
    let url = |database| format!("redis://worker:sesame@127.0.0.1:{}/{database}", server.port());
    connector.works(&url(0));
    connector.fails(&url(1), Kind::Refused, "select");
}
