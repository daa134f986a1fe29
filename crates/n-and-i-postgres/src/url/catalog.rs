//! Lists every connection parameter of libpq up to version 18, with its environment variable and
//! how this crate treats it.

use Treatment::{Honoured, Ignored, Limited};

/// One connection parameter.
pub(super) struct Parameter {
    pub(super) name: &'static str,
    pub(super) variable: Option<&'static str>,
    pub(super) treatment: Treatment,
}

pub(super) enum Treatment {
    /// Another module applies the parameter, and checks its value.
    Honoured,
    /// The parameter has no effect, which is safe because it does not ask for security.
    Ignored,
    /// sqlx does not support the parameter. The values in `accepted` are allowed, because they ask
    /// for nothing, or only for what sqlx does anyway. Any other value is an error, with `problem`
    /// as its text.
    Limited { scope: Scope, accepted: &'static [&'static str], problem: &'static str },
}

/// The connections to which libpq applies a parameter.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    All,
    Tls,
    Socket,
}

const NO_AUTHENTICATION: Treatment = Limited {
    scope: Scope::All,
    accepted: &[],
    problem: "is not supported by sqlx: remove it, log in with a password or a certificate, and authenticate the server with sslmode=verify-full",
};
const AT_MOST_PREFERRED: Treatment = Limited {
    scope: Scope::All,
    accepted: &["disable", "prefer"],
    problem: "must be disable or prefer, because sqlx does not support this feature: change it to prefer",
};

pub(super) const PARAMETERS: &[Parameter] = &[
    // The server and the session.
    with_variable("host", "PGHOST", Honoured),
    with_variable("hostaddr", "PGHOSTADDR", Honoured),
    with_variable("port", "PGPORT", Honoured),
    with_variable("dbname", "PGDATABASE", Honoured),
    with_variable("options", "PGOPTIONS", Honoured),
    with_variable("application_name", "PGAPPNAME", Honoured),
    with_variable("service", "PGSERVICE", Honoured),
    with_variable("servicefile", "PGSERVICEFILE", Honoured),
    with_variable(
        "target_session_attrs",
        "PGTARGETSESSIONATTRS",
        Limited {
            scope: Scope::All,
            accepted: &["any", "read-write", "primary", "prefer-standby"],
            problem: "must be any, read-write, primary or prefer-standby, because workers need a writable server: remove it",
        },
    ),
    with_variable(
        "min_protocol_version",
        "PGMINPROTOCOLVERSION",
        Limited {
            scope: Scope::All,
            accepted: &["3.0"],
            problem: "must be 3.0, the only version that sqlx speaks: remove it",
        },
    ),
    // Authentication.
    with_variable("user", "PGUSER", Honoured),
    with_variable("password", "PGPASSWORD", Honoured),
    with_variable("passfile", "PGPASSFILE", Honoured),
    with_variable("channel_binding", "PGCHANNELBINDING", AT_MOST_PREFERRED),
    with_variable("gssencmode", "PGGSSENCMODE", AT_MOST_PREFERRED),
    with_variable("require_auth", "PGREQUIREAUTH", NO_AUTHENTICATION),
    plain("scram_client_key", NO_AUTHENTICATION),
    plain("scram_server_key", NO_AUTHENTICATION),
    plain("oauth_issuer", NO_AUTHENTICATION),
    plain("oauth_client_id", NO_AUTHENTICATION),
    plain("oauth_client_secret", NO_AUTHENTICATION),
    plain("oauth_scope", NO_AUTHENTICATION),
    with_variable(
        "requirepeer",
        "PGREQUIREPEER",
        Limited {
            scope: Scope::Socket,
            accepted: &[],
            problem: "is not supported by sqlx: remove it, and keep the socket in a directory to which only the server may write",
        },
    ),
    // TLS.
    with_variable("sslmode", "PGSSLMODE", Honoured),
    with_variable("requiressl", "PGREQUIRESSL", Honoured),
    plain("ssl", Honoured),
    with_variable("sslnegotiation", "PGSSLNEGOTIATION", Honoured),
    with_variable("sslrootcert", "PGSSLROOTCERT", Honoured),
    with_variable("sslcert", "PGSSLCERT", Honoured),
    with_variable("sslkey", "PGSSLKEY", Honoured),
    with_variable("sslcrl", "PGSSLCRL", Honoured),
    with_variable("sslcrldir", "PGSSLCRLDIR", Honoured),
    with_variable(
        "sslcertmode",
        "PGSSLCERTMODE",
        Limited {
            scope: Scope::All,
            accepted: &["allow", "disable"],
            problem: "must be allow or disable, because sqlx cannot tell whether the server asked for a certificate: remove it",
        },
    ),
    plain(
        "sslpassword",
        Limited {
            scope: Scope::Tls,
            accepted: &[],
            problem: "is not supported by sqlx: remove it, and decrypt the key with `openssl pkey`",
        },
    ),
    with_variable(
        "sslsni",
        "PGSSLSNI",
        Limited {
            scope: Scope::Tls,
            accepted: &["1"],
            problem: "must be 1, because sqlx always sends the host name: remove it",
        },
    ),
    with_variable(
        "ssl_min_protocol_version",
        "PGSSLMINPROTOCOLVERSION",
        Limited {
            scope: Scope::Tls,
            accepted: &["TLSv1", "TLSv1.1", "TLSv1.2"],
            problem: "must be TLSv1.2 or lower, because sqlx cannot enforce a higher minimum: remove it, and set the minimum on the server",
        },
    ),
    with_variable(
        "ssl_max_protocol_version",
        "PGSSLMAXPROTOCOLVERSION",
        Limited {
            scope: Scope::Tls,
            accepted: &["TLSv1.2", "TLSv1.3"],
            problem: "must be TLSv1.2 or TLSv1.3",
        },
    ),
    // These matter only for a login with Kerberos, which sqlx refuses.
    plain("krbsrvname", Ignored),
    plain("gsslib", Ignored),
    plain("gssdelegation", Ignored),
    // Tuning and debugging.
    plain("sslcompression", Ignored),
    plain("sslkeylogfile", Ignored),
    plain("max_protocol_version", Ignored),
    plain("connect_timeout", Ignored),
    plain("client_encoding", Ignored),
    plain("fallback_application_name", Ignored),
    plain("keepalives", Ignored),
    plain("keepalives_idle", Ignored),
    plain("keepalives_interval", Ignored),
    plain("keepalives_count", Ignored),
    plain("tcp_user_timeout", Ignored),
    plain("replication", Ignored),
    plain("load_balance_hosts", Ignored),
    // Only sqlx has this one.
    plain("statement-cache-capacity", Honoured),
];

const fn with_variable(
    name: &'static str,
    variable: &'static str,
    treatment: Treatment,
) -> Parameter {
    Parameter { name, variable: Some(variable), treatment }
}

const fn plain(name: &'static str, treatment: Treatment) -> Parameter {
    Parameter { name, variable: None, treatment }
}

/// Looks a parameter up by libpq's name, or by one of sqlx's aliases.
pub(super) fn find(name: &str) -> Option<&'static Parameter> {
    let name = match name {
        "ssl-mode" => "sslmode",
        "ssl-root-cert" | "ssl-ca" => "sslrootcert",
        "ssl-cert" => "sslcert",
        "ssl-key" => "sslkey",
        _ => name,
    };
    PARAMETERS.iter().find(|parameter| parameter.name == name)
}

/// Whether a parameter's name suggests that it is a security setting. This catches the names that
/// other drivers use, and most typos.
pub(super) fn suggests_security(name: &str) -> bool {
    const PARTS: [&str; 12] = [
        "ssl", "tls", "gss", "krb", "auth", "scram", "cert", "crypt", "secur", "require",
        "binding", "target",
    ];
    let name = name.to_lowercase();
    PARTS.iter().any(|part| name.contains(part))
}
