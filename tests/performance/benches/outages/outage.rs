//! The outages, and the servers that suffer them.

use std::thread::sleep;
use std::time::{Duration, Instant};

use n_and_i_test_support::FaultProxy;

use crate::server::{Address, Server};

/// A time to connect that every client allows: the lowest limit is a quarter of the interval.
const SLOW_CONNECT: Duration = Duration::from_millis(900);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Outage {
    Restart,
    Stall,
    BackEmpty,
    SilentThenReplica,
    SilentThenEmpty,
    /// Afterwards, the address leads to a promoted replica.
    AttemptsHang,
    /// Like `AttemptsHang`, but each later attempt takes [`SLOW_CONNECT`].
    AttemptsHangThenSlow,
}

impl Outage {
    pub(crate) const ALL: [Self; 7] = [
        Self::Restart,
        Self::Stall,
        Self::BackEmpty,
        Self::SilentThenReplica,
        Self::SilentThenEmpty,
        Self::AttemptsHang,
        Self::AttemptsHangThenSlow,
    ];

    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Restart => "the server restarts",
            Self::Stall => "it stalls",
            Self::BackEmpty => "it resets its connections, and is back empty",
            Self::SilentThenReplica => "old connections stay silent, and a replica is promoted",
            Self::SilentThenEmpty => "old connections stay silent, and the new server is empty",
            Self::AttemptsHang => "connections are reset, and attempts in the outage never end",
            Self::AttemptsHangThenSlow => "the same, and connecting then takes 0.9 s",
        }
    }
}

/// The servers for one outage.
pub(crate) struct Site<S> {
    outage: Outage,
    address: Address,
    /// Stands for the network, and for a name that can move to the successor.
    proxy: FaultProxy,
    server: S,
    successor: Option<S>,
}

impl<S: Server> Site<S> {
    pub(crate) fn prepare(outage: Outage) -> Self {
        let mut server = S::start();
        let successor = match outage {
            Outage::Restart | Outage::Stall | Outage::BackEmpty => None,
            Outage::SilentThenReplica | Outage::AttemptsHang | Outage::AttemptsHangThenSlow => {
                Some(server.start_replica())
            }
            Outage::SilentThenEmpty => Some(S::start()),
        };
        let proxy = FaultProxy::start(server.port());
        // The proxy accepts every connection, so clients must bypass it to be refused.
        let refuses = matches!(outage, Outage::Restart | Outage::BackEmpty);
        let address = S::address(if refuses { server.port() } else { proxy.port() });
        Self { outage, address, proxy, server, successor }
    }

    pub(crate) fn address(&self) -> &Address {
        &self.address
    }

    /// Runs the outage, and returns its true length. A stopped server is only launched after
    /// `length`, so its start-up and crash recovery prolong the outage.
    pub(crate) fn suffer(&mut self, length: Duration) -> Duration {
        let began = Instant::now();
        let end = began + length;
        self.begin();
        sleep(end.checked_duration_since(Instant::now()).expect("the servers are ready in time"));
        self.end();
        began.elapsed()
    }

    fn begin(&mut self) {
        match self.outage {
            Outage::Restart => self.server.shut_down(),
            Outage::BackEmpty => self.server.crash(),
            Outage::Stall => self.proxy.stall(true),
            Outage::SilentThenReplica | Outage::SilentThenEmpty => {
                // The old server keeps running, because its end would close the connections. New
                // ones reach the successor when the outage ends.
                self.proxy.stall(true);
                self.move_address();
                self.proxy.silence();
            }
            Outage::AttemptsHang | Outage::AttemptsHangThenSlow => {
                self.proxy.silence_new(true);
                self.move_address();
                self.server.crash();
            }
        }
        if let Some(replica) = &self.successor
            && self.outage != Outage::SilentThenEmpty
        {
            replica.promote();
        }
    }

    fn move_address(&self) {
        self.proxy.redirect(self.successor.as_ref().expect("this outage has a successor").port());
    }

    fn end(&mut self) {
        match self.outage {
            Outage::Restart | Outage::BackEmpty => self.server.restart(),
            Outage::Stall | Outage::SilentThenReplica | Outage::SilentThenEmpty => {
                self.proxy.stall(false);
            }
            Outage::AttemptsHang => self.proxy.silence_new(false),
            Outage::AttemptsHangThenSlow => {
                self.proxy.delay_new(SLOW_CONNECT);
                self.proxy.silence_new(false);
            }
        }
    }
}
