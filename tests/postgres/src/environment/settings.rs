//! What `parse_url` makes of a URL, the variables and the files. Nothing here connects.
//!
//! A case is one line: the URL's query, then variables, then `=>` and a line that [`describe`] must
//! print. A variable with the value `<name` gets the text of that file.

use std::env;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use n_and_i_core_support::damage::reveals;
use n_and_i_postgres::{UrlError, parse_url, server_address};
use n_and_i_test_support::{Log, command_for, isolate};
use sqlx::ConnectOptions;
use tempfile::TempDir;

use super::CHILD_URL;
use crate::events::assert_documented;

/// Prints the options or the refused setting, and the events.
fn describe() {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    match parse_url(&env::var(CHILD_URL).unwrap()) {
        Ok(options) => {
            println!("address {}", server_address(&options));
            println!("application {}", options.get_application_name().unwrap_or("unset"));
            println!("options {}", options.get_options().unwrap_or("unset"));
            let url = options.to_url_lossy();
            println!("password {}", url.password().unwrap_or("unset"));
            url.query_pairs().for_each(|(name, value)| println!("{name} {value}"));
        }
        Err(error) => {
            assert!(!reveals(&format!("{error} {error:?}"), "hunter2"), "{error}");
            match error {
                UrlError::Parameter { name, .. } => println!("refuses {name}"),
                UrlError::Setting { name, value, .. } => println!("refuses {name}={value}"),
                error => println!("{error}"),
            }
        }
    }
    for event in log.events() {
        assert_documented(&event);
        assert!(!reveals(&format!("{event:?}"), "hunter2"), "{event:?}");
        println!("{}", event.message);
    }
}

/// A home directory with a certificate in `cert.pem`, and its key in `key.pem`.
struct Home(TempDir);

impl Home {
    fn new() -> Self {
        // A child process does not get past this call.
        command_for(describe);
        let home = Self(tempfile::tempdir().unwrap());
        let own = rcgen::generate_simple_self_signed(["db".to_owned()]).unwrap();
        home.write("cert.pem", &own.cert.pem());
        home.write("key.pem", &own.signing_key.serialize_pem());
        home
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
        self.set_mode(name, 0o600);
    }

    fn set_mode(&self, name: &str, mode: u32) {
        fs::set_permissions(self.path(name), Permissions::from_mode(mode)).unwrap();
    }

    /// Checks each case in its own process. By default, the server is `db:7`.
    fn check(&self, cases: &str) {
        for case in cases.lines().map(str::trim) {
            let (settings, expected) = case.split_once(" => ").unwrap();
            let mut words = settings.split(' ');
            let url = format!("postgres:///feeds{}&user=me&port=7", words.next().unwrap());
            let mut child = command_for(describe);
            child.current_dir(&self.0).env(CHILD_URL, url).env("PGHOST", "db");
            child.env("HOME", self.0.path()).env("PGSYSCONFDIR", self.0.path());
            for (name, value) in words.map(|variable| variable.split_once('=').unwrap()) {
                child.env(
                    name,
                    value.strip_prefix('<').map_or(value.into(), |file| self.read(file)),
                );
            }
            let output = isolate(&mut child).output().unwrap();
            let is_printed =
                str::from_utf8(&output.stdout).unwrap().lines().any(|line| line == expected);
            assert!(output.status.success() && is_printed, "{case}: {output:?}");
        }
    }
}

#[test]
fn tls_is_required_if_a_setting_asks_for_it_and_none_of_higher_precedence_turns_it_off() {
    Home::new().check(
        "? => sslmode prefer
        ?sslmode=allow => sslmode allow
        ?ssl=false&requiressl=0&sslnegotiation=postgres => sslmode prefer
        ? PGREQUIRESSL=1 => sslmode require
        ? PGREQUIRESSL=1 PGSSLMODE=prefer => sslmode prefer
        ? PGSSLROOTCERT=cert.pem => sslmode prefer
        ? PGSSLROOTCERT=system => sslmode verify-full
        ?sslcert=cert.pem PGSSLKEY=key.pem => sslmode require
        ?sslmode=prefer&sslkey=key.pem PGSSLCERT=cert.pem => sslmode require
        ?sslrootcert=cert.pem PGSSLMODE=disable => sslmode verify-full
        ?ssl=true PGSSLMODE=disable => sslmode require
        ?sslmode=disable&sslrootcert=absent => sslmode disable
        ?sslmode=disable PGSSLNEGOTIATION=direct => refuses PGSSLNEGOTIATION=direct
        ? PGSSLMODE=disable PGSSLNEGOTIATION=direct => refuses PGSSLNEGOTIATION=direct",
    );
}

#[test]
fn a_pool_verifies_the_host_name_unless_its_root_file_has_replaced_the_systems_roots() {
    Home::new().check(
        "?sslmode=verify-ca => sslmode verify-full
        ?sslrootcert=cert.pem => sslmode verify-full
        ?sslrootcert=cert.pem&sslmode=verify-ca => sslmode verify-full
        ?sslrootcert=cert.pem SSL_CERT_FILE=cert.pem => sslmode verify-ca
        ?sslrootcert=cert.pem SSL_CERT_FILE=cert.pem SSL_CERT_DIR=. => sslmode verify-full
        ?sslrootcert=cert.pem&sslmode=verify-full SSL_CERT_FILE=cert.pem => sslmode verify-full
        ?sslmode=require => sslmode require",
    );
}

#[test]
fn an_unsupported_variable_is_refused_only_if_libpq_would_apply_it_but_a_parameter_always() {
    Home::new().check(
        "? PGSSLSNI=0 => refuses PGSSLSNI=0
        ? PGSSLSNI= => address db:7
        ? PGSSLSNI=0 PGSSLMODE=disable => address db:7
        ? PGSSLSNI=0 PGHOST=/sockets => address /sockets/.s.PGSQL.7
        ?sslsni=0&sslmode=disable => refuses sslsni
        ?host=/sockets PGREQUIREPEER=postgres => refuses PGREQUIREPEER=postgres
        ? PGREQUIREPEER=postgres => address db:7
        ?sslmode=verify-full PGSSLCRL=list => refuses PGSSLCRL=list
        ?host=/sockets&sslmode=verify-full PGSSLCRL=list => refuses PGSSLCRL=list
        ?sslmode=require PGSSLCRL=list => address db:7
        ?sslmode=disable&sslcrl=list => refuses sslcrl
        ? PGHOST=a,b => refuses PGHOST=a,b",
    );
}

#[test]
fn a_certificate_or_key_is_used_or_refused_unless_only_a_variable_names_an_absent_one() {
    Home::new().check(
        "?sslcert=cert.pem&sslkey=key.pem => sslcert file: cert.pem
        ?sslcert=cert.pem&sslkey=key.pem => sslkey file: key.pem
        ? PGSSLCERT=cert.pem PGSSLKEY=absent => refuses PGSSLKEY=(hidden)
        ?ssl=true PGSSLCERT=<cert.pem PGSSLKEY=<key.pem => sslcert -----BEGIN CERTIFICATE-----
        ?ssl=true PGSSLCERT=<cert.pem PGSSLKEY=<key.pem => sslkey -----BEGIN PRIVATE KEY-----
        ?ssl=true PGSSLROOTCERT=<cert.pem => sslrootcert -----BEGIN CERTIFICATE-----
        ?sslrootcert=key.pem => refuses sslrootcert
        ?sslkey=absent => refuses sslkey
        ?sslcert=absent PGSSLKEY=key.pem => refuses sslcert
        ?sslkey=key.pem PGSSLCERT=absent => refuses PGSSLCERT=absent
        ?sslcert=cert.pem&sslkey=key.pem&sslcertmode=disable => refuses sslcert
        ?sslcert=cert.pem&sslkey=key.pem&sslcertmode=allow => sslmode require
        ? PGSSLCERT=absent => sslmode prefer
        ?host=/sockets PGSSLCERT=cert.pem PGSSLKEY=absent => sslmode prefer
        ? PGSSLMODE=disable PGSSLCERT=cert.pem PGSSLKEY=absent => sslmode disable
        ?ssl=true PGSSLCERT=absent => refuses PGSSLCERT=absent
        ?ssl=true&sslrootcert=cert.pem PGSSLCERT=cert.pem PGSSLKEY=key.pem => sslmode verify-full",
    );
}

/// sqlx would silently skip PEM text that it does not recognize.
#[test]
fn pem_text_replaces_a_path_only_if_it_is_the_whole_value_of_a_variable() {
    let home = Home::new();
    // Unlike that of a random certificate, this text is never too long for a path.
    let text = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----";
    home.write("short", text);
    home.write("prefixed", &format!("subject=db\n{text}"));
    home.write("cut", text.trim_end_matches('-'));
    home.check(
        "?ssl=true PGSSLCERT=<short PGSSLKEY=key.pem => sslcert -----BEGIN CERTIFICATE-----
        ?ssl=true PGSSLROOTCERT=<prefixed => refuses PGSSLROOTCERT=(hidden)
        ?ssl=true PGSSLROOTCERT=<cut => refuses PGSSLROOTCERT=(hidden)
        ?sslrootcert=-----BEGIN%20CERTIFICATE----- => refuses sslrootcert",
    );
}

#[test]
fn an_error_hides_the_value_of_a_variable_that_may_be_a_secret() {
    Home::new().check(
        "?sslcert=cert.pem PGSSLKEY=hunter2 => refuses PGSSLKEY=(hidden)
        ? PGSSLMODE=<key.pem => refuses PGSSLMODE=(hidden)
        ? PGSSLMODE=LS0tLS1hunter2 => refuses PGSSLMODE=(hidden)
        ? PGSSLMODE=postgres://me:hunter2@db => refuses PGSSLMODE=(hidden)
        ? PGSSLMODE=require;password=hunter2 => refuses PGSSLMODE=(hidden)
        ? PGPASSFILE=*:*:*:me:hunter2 => PostgreSQL password file is ignored",
    );
}

#[test]
fn the_password_comes_from_the_url_the_variable_or_the_first_line_that_matches() {
    let home = Home::new();
    let lines = r"other:7:feeds:me:host
db:8:feeds:me:port
db:7:other:me:database
db:7:feeds:other:user
db:7:feeds:me:
db:7:feeds:me:a\:b\\c
db:*:*:*:later
localhost:*:*:*:local
\:\:1:*:*:*:six";
    home.write("named", lines);
    home.write(".pgpass", "*:*:*:*:default");
    home.check(
        "?password=a+b%2Bc%20d PGPASSWORD=variable => password a%2Bb%2Bc%20d
        ?password=url PGPASSWORD=variable => password url
        ?password= PGPASSWORD=variable PGPASSFILE=named => password variable
        ?passfile=named => password a%3Ab%5Cc
        ?passfile=named&host=[::1] => password six
        ?passfile=named&host=/sockets => password local
        ?passfile=named&host=unlisted => password unset
        ?host=unlisted PGPASSFILE=named => password default
        ? => password default",
    );
    for mode in [0o640, 0o602] {
        home.set_mode(".pgpass", mode);
        home.check("? => password unset\n? => PostgreSQL password file is ignored");
    }
}

#[test]
fn a_service_ranks_between_the_url_and_the_variables() {
    let home = Home::new();
    let services = "[prod]\n# A comment.\n\nhost=first\nhost=second\noptions=-ca=b
        [misspelt]\nsslmod=require\n[nested]\nservice=prod";
    home.write(".pg_service.conf", services);
    home.write("pg_service.conf", "[prod]\nhost=shadowed\n[system]\nhost=shared");
    home.write("named", "[prod]\nhost=named");
    home.check(
        "?service=prod => address first:7
        ?host=url PGSERVICE=prod => address url:7
        ?service=prod PGSERVICEFILE=named => address named:7
        ?service=system => address shared:7
        ?service=prod => options -ca=b
        ?service=prod&options[search_path]=a@b => options -c search_path=a@b
        ?application_name=a,b&prepareThreshold=0 PGAPPNAME=variable => application a,b
        ?service=misspelt => refuses service
        ?service=nested => refuses service
        ?service=absent => refuses service
        ?service= => refuses service",
    );
}
