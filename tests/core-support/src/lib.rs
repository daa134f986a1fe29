//! Test support for all packages.
//!
//! The tests of all parsers get their input from [`damage`], and all searches get their size from
//! [`effort`].
//!
//! The other modules hold the tests that the core's reference table, the Redis script and the
//! PostgreSQL function share. A store implements [`world::Store`]. It can then serve the random
//! groups of [`world`], and run the tests of [`store_tests!`]. Those of [`arbitrary`] and
//! [`histories`] are for a store that compares each of its answers with the reference table's.
//!
//! This crate depends only on the core, so it shares no mistake with the driver's test kit.
#![allow(clippy::missing_panics_doc, reason = "a test wants to fail")]
#![allow(missing_debug_implementations, reason = "a failure prints its seed, not the world")]

pub mod arbitrary;
pub mod damage;
pub mod effort;
#[expect(missing_docs, reason = "the name of a test says what it checks")]
mod events;
pub mod histories;
#[expect(missing_docs, reason = "the name of a test says what it checks")]
mod scenarios;
#[expect(missing_docs, reason = "the name of a test says what it checks")]
mod spread;
pub mod world;

pub use scenarios::evict_in_batches;
pub use spread::{assert_skew_at_most, settle, together};

/// Defines `store_tests!` from a list. The modules are private, so a test that the list lacks is
/// reported as dead code.
macro_rules! list_tests {
    ($($module:ident { $($(#[$attribute:meta])* $test:ident,)+ })+) => {
        #[doc(hidden)]
        pub mod listed {
            $($(pub use crate::$module::$test;)+)+
        }

        /// Defines the modules `events`, `scenarios` and `spread`, with their tests for the store
        /// of this name.
        #[macro_export]
        macro_rules! store_tests {
            ($store:ident) => {
                $(mod $module {
                    $(#[test]
                    $(#[$attribute])*
                    fn $test() {
                        $crate::listed::$test::<super::$store>();
                    })+
                })+
            };
        }
    };
}

list_tests! {
    events {
        a_restart_after_a_crash_leaves_the_others_alone,
        a_standby_joins_a_healthy_group_at_its_timeout,
        #[ignore = "long run in virtual time"]
        a_cold_start_overloads_nobody,
        a_lone_worker_soon_owns_everything_after_a_cold_start,
        a_group_follows_a_plan_through_data_loss_and_shares_by_count_once_it_ends,
        a_drained_worker_owns_nothing_until_it_resumes,
    }
    scenarios {
        a_shorter_interval_does_not_expire_a_live_table,
        a_clock_step_does_not_admit_other_terms,
        a_reported_token_survives_expiry,
        a_reported_token_survives_data_loss_and_a_clock_step,
        the_first_renewal_notices_a_restart,
        only_a_whole_interval_of_silence_suspends_evictions,
        probes_keep_the_table_but_do_not_end_an_outage,
        a_rollback_that_hides_a_renewal_does_not_admit_other_terms,
        a_rollback_to_an_empty_group_does_not_admit_other_terms,
        a_watermark_from_a_lost_answer_reveals_a_rollback,
        a_plain_renewal_of_a_lost_revision_reveals_a_rollback,
        a_skipped_standby_joins_a_group_without_members,
        a_skipped_standby_is_queued_again,
        departed_standbys_do_not_fill_the_queue,
        at_most_50_refused_workers_are_listed,
        an_expired_refusal_does_not_return_when_the_clock_steps_back,
    }
    spread {
        four_workers_that_start_together_share_consecutive_ids_evenly,
        #[ignore = "long run in virtual time"]
        consecutive_ids_stay_evenly_shared_through_joins_and_a_crash,
        more_than_4096_partitions_are_assigned_in_contiguous_ranges,
    }
}
