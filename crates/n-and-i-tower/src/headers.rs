//! Removes the hop-by-hop headers of RFC 9110, section 7.6.1, and sets those that the next hop
//! needs.

use http::header::{CONNECTION, TE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue};

const HOP_BY_HOP: [&str; 6] =
    ["connection", "keep-alive", "proxy-connection", "te", "transfer-encoding", "upgrade"];

/// Returns the headers to send to the owner.
pub(crate) fn of_request(received: &HeaderMap, can_upgrade: bool) -> HeaderMap {
    let mut headers = received.clone();
    if !has_hop_by_hop(received) {
        return headers;
    }
    remove_hop_by_hop(&mut headers, can_upgrade);
    // Keep `TE: trailers`. gRPC servers require it, and HTTP/1.1 servers send no trailers without
    // it.
    if tokens(received, TE).any(|token| token.eq_ignore_ascii_case("trailers")) {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    // Keep `Transfer-Encoding`. Without it, hyper's client would drop the chunked body of a GET.
    for coding in received.get_all(TRANSFER_ENCODING) {
        headers.append(TRANSFER_ENCODING, coding.clone());
    }
    headers
}

/// Removes the headers that apply only to a single connection. If `can_upgrade` is set, the headers
/// of a protocol upgrade are kept.
pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap, can_upgrade: bool) {
    if !has_hop_by_hop(headers) {
        return;
    }
    let named: Vec<_> = tokens(headers, CONNECTION).map(str::to_ascii_lowercase).collect();
    let is_upgrade = can_upgrade && named.iter().any(|name| name == "upgrade");
    for name in named.iter().map(String::as_str).chain(HOP_BY_HOP) {
        if !(is_upgrade && name == UPGRADE) {
            headers.remove(name);
        }
    }
    if is_upgrade {
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    }
}

/// Returns whether any hop-by-hop header is present. Most messages have none, and one pass over
/// their header names is cheaper than looking up each hop-by-hop header.
fn has_hop_by_hop(headers: &HeaderMap) -> bool {
    headers.keys().any(|name| HOP_BY_HOP.contains(&name.as_str()))
}

/// Returns the elements of a comma-separated header.
fn tokens(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}
