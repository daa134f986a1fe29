//! Deprecated: partitions on top of the pairs protocol's counters.
//!
//! A group with partitions uses this protocol only if its registry implements
//! [`keeps_places`](crate::Registry::keeps_places) but not
//! [`keeps_leases`](crate::Registry::keeps_leases). The worker obtains a pair `(i, n)` as it does
//! without partitions, and this module maps the pair to partitions. The registry's side is in
//! `store/legacy` and `scripts/legacy`, and the worker's in `driver/legacy`.
//!
//! The items have no `#[deprecated]` attribute, which would break programs that deny warnings.

mod assignment;

pub use assignment::partitions_of;
