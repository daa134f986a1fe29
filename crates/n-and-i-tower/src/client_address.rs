//! Takes the client's address, as axum's server records it, from one replica to the next.
//!
//! Without this, the owner would see the address of the forwarding replica, and a check for private
//! addresses would admit any client whose request was forwarded. The address travels in the path of
//! the [marker](crate::marker).

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use axum::extract::ConnectInfo;
use http::Uri;
use http::request::Parts;

/// Stands in for an address that has not arrived, or that must not be used.
pub(crate) const UNKNOWN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// Returns the address that the server has recorded for a request.
pub(crate) fn of(head: &Parts) -> Option<SocketAddr> {
    head.extensions.get().map(|ConnectInfo(address)| *address)
}

/// Returns the address in a marker that has been parsed as a URI. The marker of a `CONNECT` has no
/// path, and so gives [`UNKNOWN`]. Never read the authority instead, because the client chooses it.
///
/// Returns `None` if the path is `/`, which means that the sender records no addresses. The
/// request then keeps the sender's address. With `UNKNOWN`, code that trusts only private proxies
/// would ignore the ingress's header.
pub(crate) fn in_marker(marker: &Uri) -> Option<SocketAddr> {
    match marker.path() {
        "/" => None,
        path => Some(path.trim_matches('/').parse().unwrap_or(UNKNOWN)),
    }
}

/// Replaces the address that the server has recorded for a request, if it has recorded one.
pub(crate) fn replace(head: &mut Parts, address: SocketAddr) {
    if let Some(recorded) = head.extensions.get_mut() {
        *recorded = ConnectInfo(address);
    }
}
