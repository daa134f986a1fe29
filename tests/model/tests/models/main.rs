//! Every order of events in small groups, with the real rules and with broken ones.

mod broken_rules;
mod exhaustive;
mod leases;
mod slow_answers;
