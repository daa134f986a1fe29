//! The scripts of the last release, whose workers share a group with current ones during a rollout
//! and a rollback.

mod registry;
mod rollouts;

use std::sync::LazyLock;
use std::time::Duration;

use n_and_i::partitions::{self, Says, ViewRequest};
use n_and_i::scripts::{Call, ViewExchange};
use n_and_i::{HandOff, Request, Stamp, WorkerId};

pub(crate) use self::registry::Previous;

/// The copy of each script, and the SHA-1 that the release declares for it.
const SCRIPTS: [(&str, &str); 4] = [
    (
        include_str!("../../../previous/scripts/register.lua"),
        "601b18b944616713b7043d7c0be45ce6a309ef76",
    ),
    (
        include_str!("../../../previous/scripts/hand-off.lua"),
        "d273480600295c858c5ecf30008d05d6c1e850e7",
    ),
    (
        include_str!("../../../previous/scripts/lease.lua"),
        "ce59051216cccb8f6645c74bfe63a23546827948",
    ),
    (
        include_str!("../../../previous/scripts/view.lua"),
        "64b64056717399fb9e04d6a46e5950615cc3d1f7",
    ),
];

/// Whose scripts serve a call.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Version {
    Current,
    Previous,
}

impl Version {
    pub(crate) const BOTH: [Self; 2] = [Self::Current, Self::Previous];

    /// Returns the text of this version's script for the call.
    pub(crate) fn script(self, call: &Call) -> &'static str {
        static CURRENT_HASHES: LazyLock<[&str; 4]> =
            LazyLock::new(|| a_call_of_each_script().map(|call| call.script.sha1));
        if self == Self::Current {
            return call.script.text;
        }
        let position = CURRENT_HASHES.iter().position(|hash| *hash == call.script.sha1).unwrap();
        SCRIPTS[position].0
    }
}

/// Returns the calls in the order of [`SCRIPTS`].
pub(crate) fn a_call_of_each_script() -> [Call; 4] {
    let interval = Duration::from_secs(600);
    let pairs = crate::group("pairs", interval, None);
    let table = crate::group("table", interval, Some(12));
    let worker = WorkerId::from_u128(1);
    [
        Call::register(&Request::new(&pairs, Stamp::from_u128(1), None)),
        Call::hand_off(&pairs, worker, HandOff::Announce),
        Call::lease(&table, &partitions::Request::new(worker, Says::Stays)),
        ViewExchange::new(&table, &ViewRequest::Read).unwrap().call().clone(),
    ]
}

#[test]
fn the_copies_have_the_hashes_that_the_last_release_declares() {
    for (text, hash) in SCRIPTS {
        assert_eq!(redis::Script::new(text).get_hash(), hash);
    }
}
