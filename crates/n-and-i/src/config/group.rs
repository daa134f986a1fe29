//! A validated configuration, as registries see it.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use n_and_i_core::Timing;

use super::terms::Terms;
use crate::runtime::WorkerClock;

/// The drain timeout, unless the user sets one: how long in-flight work may run after its partition
/// was revoked.
const DEFAULT_DRAIN_TIMEOUT_MILLIS: u32 = 20_000;

/// A group's name, key namespace and parameters, as a worker passes them to the registry with each
/// request. Cheap to clone.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Group {
    /// `<prefix>{<name>}:`, the start of all the group's keys in the store. The name and the prefix
    /// have no fields of their own, and are parsed from this.
    pub(super) tag: Arc<str>,
    pub(super) timing: Timing,
    /// The partition count, or `None` for pairs.
    pub(super) partitions: Option<i32>,
    /// The standby period, or `None` for the default.
    pub(super) standby: Option<Duration>,
    /// The drain timeout, or `None` for the default.
    pub(super) drain_timeout_millis: Option<u32>,
    /// The worker's name.
    pub(super) worker: Arc<str>,
    /// The worker's clock, for a registry that has to measure time as the worker does.
    pub(crate) clock: WorkerClock,
    /// A flag by which a [`Moved`](crate::Moved) tells the worker that the group is migrating.
    /// Workers in the old registry may then have owned partitions without the new one's knowledge.
    pub(crate) migration: super::Migration,
    /// Whether the request that carries this group is an owner lookup.
    pub(crate) purpose: GroupPurpose,
}

/// Marks a call of `Registry::view` as an owner lookup. While a group migrates, its owners may
/// still be in the old registry. So a [`Moved`](crate::Moved) tries lookups there first, and sends
/// all other calls of `view` straight to the new registry.
///
/// It is a field of the group, so that every wrapper around the registry passes it on without
/// knowing of it. All values are equal, so that it does not affect comparisons of groups.
#[derive(Clone, Copy, Default)]
pub(crate) struct GroupPurpose {
    pub(crate) is_lookup: bool,
}

impl PartialEq for GroupPurpose {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for GroupPurpose {}

impl Hash for GroupPurpose {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// The maximum length of a worker's name, in bytes.
pub(super) const MAX_WORKER_NAME: usize = 100;

/// Returns `<host name>/<process id>`, cut down so that it is always a valid worker name.
pub(super) fn default_worker_name() -> String {
    #[cfg(unix)]
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    #[cfg(not(unix))]
    let host = std::env::var("COMPUTERNAME").unwrap_or_default();
    // Half the limit leaves ample room for the slash and the process id.
    let host: String =
        host.chars().filter(char::is_ascii_graphic).take(MAX_WORKER_NAME / 2).collect();
    format!("{host}/{}", std::process::id())
}

impl Group {
    /// The group's name.
    pub fn name(&self) -> &str {
        let start = self.prefix().len() + "{".len();
        let end = self.tag.len() - "}:".len();
        &self.tag[start..end]
    }

    /// The key prefix, which precedes the group's name.
    pub fn prefix(&self) -> &str {
        // Split at the last brace, because the throwaway group that `scratch` returns has a whole
        // tag as its prefix.
        self.tag.rsplit_once('{').map_or("", |(prefix, _)| prefix)
    }

    /// The group's key namespace: `<prefix>{<name>}:`.
    #[doc(alias = "namespace")]
    pub fn tag(&self) -> &str {
        &self.tag
    }

    /// The interval length.
    pub fn interval(&self) -> Duration {
        self.timing.interval()
    }

    /// The interval and the [gap](crate::Config::with_gap) together, as `n-and-i-core` takes them.
    pub fn timing(&self) -> Timing {
        self.timing
    }

    /// The worker's name in logs and in the command `n-and-i inspect`.
    pub fn worker_name(&self) -> &str {
        &self.worker
    }

    /// The standby period: how long a new worker waits to replace a leaving worker.
    pub fn standby(&self) -> Duration {
        self.standby.unwrap_or(self.interval() * 3 / 2)
    }

    /// The drain timeout: how long in-flight work may run after its partition was revoked.
    #[doc(alias = "drain_timeout")]
    pub fn time_to_finish(&self) -> Duration {
        let millis = self.drain_timeout_millis.unwrap_or(DEFAULT_DRAIN_TIMEOUT_MILLIS);
        Duration::from_millis(millis.into())
    }

    /// Returns a scratch group: a throwaway group named after the random `id`. A migration creates
    /// it through one registry and looks for it through the other, to test whether both are one
    /// store. Its keys start with this group's tag, so that the same permissions and the same Redis
    /// Cluster hash slot apply.
    pub(crate) fn scratch(&self, id: u128) -> Self {
        let tag = format!("{}{{{id:032x}}}:", self.tag).into();
        Self { tag, partitions: Some(1), ..self.clone() }
    }

    /// Returns the group's name in a stored [tag](Self::tag), for listing the groups with `prefix`.
    /// Returns `None` if the tag has another prefix or belongs to a scratch group.
    pub(crate) fn name_in_tag<'a>(prefix: &str, tag: &'a str) -> Option<&'a str> {
        let name = tag.strip_prefix(prefix)?.strip_prefix('{')?.strip_suffix("}:")?;
        if name.contains(['{', '}']) { None } else { Some(name) }
    }

    /// Returns whether this group came from [`scratch`](Self::scratch). No other prefix has a
    /// brace.
    pub(crate) fn is_scratch(&self) -> bool {
        self.prefix().contains('{')
    }

    /// Returns whether the user set the drain timeout. If not, a rebalance waits for at most one
    /// interval for a loop that reads `Peers` itself, and so might never report its work as
    /// finished.
    pub(crate) fn has_time_to_finish(&self) -> bool {
        self.drain_timeout_millis.is_some()
    }

    /// The partition count, or `None` if the group shares by pairs.
    pub fn partitions(&self) -> Option<i32> {
        self.partitions
    }

    /// The parameters that all workers of the group must agree on.
    pub fn terms(&self) -> Terms {
        Terms::new(self.interval(), self.partitions)
    }
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group")
            .field("name", &self.name())
            .field("interval", &self.interval())
            .field("gap", &self.timing.gap())
            .field("prefix", &self.prefix())
            .field("partitions", &self.partitions)
            .finish_non_exhaustive()
    }
}
