//! Builds the URI of a forwarded request from the address that the owner has published.

use http::Uri;
use http::uri::{PathAndQuery, Scheme};

use crate::error::ForwardError;

const FORMS: &str = "like `10.0.0.7:8080` or `https://rooms-0.rooms:8443`";
const PLAIN: &str = "a plain HTTP address, because other schemes need a custom client: \
                     see `ForwardLayer::with_client`";

/// Returns a URI that points to `address`, and has the path and query of `original`. If `is_plain`
/// is set, the client only speaks plain HTTP, so any other scheme is an error.
pub(crate) fn uri_at(address: &str, original: &Uri, is_plain: bool) -> Result<Uri, ForwardError> {
    let bad = |expected| ForwardError::BadAddress { address: address.to_owned(), expected };
    let mut parts = address.parse().ok().filter(is_origin).ok_or_else(|| bad(FORMS))?.into_parts();
    if *parts.scheme.get_or_insert(Scheme::HTTP) != Scheme::HTTP && is_plain {
        return Err(bad(PLAIN));
    }
    let path = original.path_and_query().cloned();
    parts.path_and_query = Some(path.unwrap_or(PathAndQuery::from_static("/")));
    Uri::from_parts(parts).map_err(|_| bad(FORMS))
}

/// Returns whether the URI names a server and nothing else.
fn is_origin(uri: &Uri) -> bool {
    let Some(authority) = uri.authority() else { return false };
    let has_default_port = uri.scheme().is_some() && authority.as_str() == authority.host();
    (authority.port().is_some() || has_default_port)
        && !authority.host().is_empty()
        && !authority.as_str().contains('@')
        && uri.path_and_query().is_none_or(|path| path == "/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_needs_a_port_or_scheme_and_may_have_no_path_or_user() {
        let uri = |address| uri_at(address, &Uri::from_static("http://site/a%20b?c"), false);
        assert_eq!(uri("host:80").unwrap(), "http://host:80/a%20b?c");
        assert_eq!(uri("[::1]:80").unwrap(), "http://[::1]:80/a%20b?c");
        assert_eq!(uri("https://host/").unwrap(), "https://host/a%20b?c");
        let bad =
            ["host", ":80", "host:x", "http://host:99999", "http://a/b", "u@a:1", "/a", "a b:1"];
        for address in bad {
            assert!(uri(address).is_err(), "{address}");
        }
    }
}
