//! The plan's header: the few fields that every reply to a lease renewal carries.
//!
//! Reading the whole view of the group is expensive. From the header, a worker can tell without a
//! further request whether it should follow its part of the plan, and whether the plan is outdated.

use alloc::string::String;

use super::diagnostic::ByCount;
use super::fields::{get, put};

/// How a group shares its partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mode {
    /// Each worker asks for the partitions that the plan assigns to it.
    Planned,
    /// Each member gets equally many partitions, for this reason.
    ByCount(ByCount),
}

impl Mode {
    /// Returns the value of the header's field `mode`.
    const fn as_str(self) -> &'static str {
        match self {
            Self::Planned => "planned",
            Self::ByCount(reason) => reason.as_str(),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Header {
    /// How the group shares its partitions. It is `None` if no header is stored, as in a new group
    /// or after data loss, or if the header is damaged. It is also `None` while planners are
    /// waiting for the workers' notes, which they need to rebuild a lost plan.
    pub(super) mode: Option<Mode>,
    /// The version of the view from which the plan was computed. Renewals report the current
    /// version, and the plan is outdated if the two differ.
    pub(super) version: Option<String>,
    /// Whether a worker has taken the turn to compute the next plan. The other workers then wait
    /// for that plan instead of computing their own.
    pub(super) is_taken: bool,
    /// Whether the next plan should be computed soon, even if nothing in the group changes. The
    /// planner sets this while it is waiting for a member to publish its settings or to acknowledge
    /// its part, or for a failover timer to expire.
    pub(super) is_provisional: bool,
    /// How many partitions the plan leaves unowned, because every member is at its limit of
    /// partitions.
    pub(super) without_room: u32,
}

impl Header {
    /// Parses a stored header. Missing and damaged fields get their defaults.
    pub(super) fn decode(text: &str) -> Self {
        // `NoView` is never stored, because it means that the registry cannot store a header.
        let reasons = [ByCount::MixedGroup, ByCount::TooLarge, ByCount::NoPlan];
        let mut modes = [Mode::Planned].into_iter().chain(reasons.map(Mode::ByCount));
        Self {
            mode: modes.find(|mode| get(text, "mode") == Some(mode.as_str())),
            version: get(text, "view").map(String::from),
            is_taken: get(text, "taken").is_some(),
            is_provisional: get(text, "provisional").is_some(),
            without_room: get(text, "unplaced").and_then(|count| count.parse().ok()).unwrap_or(0),
        }
    }

    pub(super) fn encode(&self) -> String {
        let mut text = String::new();
        put(&mut text, "mode", self.mode.map(Mode::as_str));
        put(&mut text, "view", self.version.as_ref());
        put(&mut text, "taken", self.is_taken.then_some(1));
        put(&mut text, "provisional", self.is_provisional.then_some(1));
        put(&mut text, "unplaced", Some(self.without_room).filter(|count| *count > 0));
        text
    }
}
