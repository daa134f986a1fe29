//! Ports for the servers that tests start.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::net::{TcpListener, UdpSocket};

/// Below those that systems give to clients, which could otherwise get the port of a server that is
/// down for a while. Nodes of a cluster also take the port that is 10000 higher.
const FIRST: u16 = 10_000;
const COUNT: u16 = 10_000;

/// A port of 127.0.0.1 that no other test has, in this process or in another, for as long as this
/// lives: also while the server that it is for is down.
#[derive(Debug)]
pub struct Port {
    number: u16,
    // Servers of tests do not use UDP, so who has the port there has it among the tests.
    _claim: UdpSocket,
}

impl Port {
    /// Claims a port on which nobody listens.
    pub fn claim() -> Self {
        let start = RandomState::new().build_hasher().finish() % u64::from(COUNT);
        let start = u16::try_from(start).expect("less than the count");
        let mut offsets = (start..COUNT).chain(0..start);
        offsets.find_map(|offset| Self::of(FIRST + offset)).expect("a free port")
    }

    fn of(number: u16) -> Option<Self> {
        let claim = UdpSocket::bind(("127.0.0.1", number)).ok()?;
        TcpListener::bind(("127.0.0.1", number)).ok()?;
        Some(Self { number, _claim: claim })
    }

    /// Its number.
    pub fn number(&self) -> u16 {
        self.number
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::thread;

    use super::Port;

    #[test]
    fn those_who_claim_at_the_same_time_get_different_ports() {
        let claims = |_| thread::spawn(|| (0..200).map(|_| Port::claim()).collect::<Vec<_>>());
        let threads: Vec<_> = (0..8).map(claims).collect();
        let ports: Vec<Port> =
            threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect();
        let numbers: HashSet<u16> = ports.iter().map(Port::number).collect();
        assert_eq!((ports.len(), numbers.len()), (1600, 1600));
    }
}
