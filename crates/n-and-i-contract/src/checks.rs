//! The checks, grouped by protocol.

mod clock;
mod legacy;
mod names;
mod pairs;
mod partitions;
mod workers;

use futures_util::future::LocalBoxFuture;
use n_and_i::{Registry, Runtime};

use self::legacy::places;
use self::pairs::{counting, hand_offs, refusals, repeats};
use self::partitions::{eras, leases, view};
use crate::group::{Focus, attempts};
use crate::report::{Breach, Check, Passed, Skipped};
use crate::subject::Subject;

/// The partition count of the test groups.
pub(crate) const PARTITIONS: i32 = 60;

/// A check that runs.
type Running<'a> = LocalBoxFuture<'a, Result<Passed, Breach>>;

/// Returns the checks in stages. A failure in one stage would only recur, less clearly, in the
/// next. Adds what the registry does not offer to `skipped`.
pub(crate) async fn stages<'a, R: Registry, T: Runtime>(
    subject: &'a Subject<R, T>,
    skipped: &mut Vec<Skipped>,
) -> [Vec<Running<'a>>; 3] {
    let mut skip = |protocol, reason| skipped.push(Skipped { protocol, reason });
    let mut clock = Vec::new();
    let mut single = Vec::new();
    let mut workers = Vec::new();
    for partitions in [None, Some(PARTITIONS)] {
        macro_rules! add {
            ($stage:ident: $($check:ident, $focus:ident, $run:path;)+) => {
                $($stage.push(
                    Box::pin(attempts(subject, Check::$check, partitions, Focus::$focus, $run)) as Running<'_>
                );)+
            };
        }
        if partitions.is_some() && subject.handle(0).keeps_leases() {
            add!(clock: Clock, Index, leases::clock;);
            add!(single:
                Owners, Index, leases::owners;
                Returned, Index, leases::returned;
                Over, Index, leases::over;
                OldRequests, Index, leases::old_requests;
                Tokens, Index, leases::tokens;
                Eras, Index, eras::eras;
                Claims, Index, eras::claims;
                Concurrent, Index, leases::concurrent;
                OtherTerms, Index, eras::other_terms;
                Groups, Index, leases::groups;
                Dropped, Index, leases::dropped;
                HandOff, Index, leases::hand_off;
            );
            if view::is_offered(subject).await {
                add!(single:
                    View, Index, view::view;
                    Listing, Index, view::listing;
                );
            } else {
                skip("owner lookups and load balancing", "`Registry::view` returns `NoView`");
            }
            add!(workers: Workers, Everything, workers::workers;);
            continue;
        }
        let registry = subject.handle(0);
        let is_served =
            if partitions.is_some() { registry.keeps_places() } else { registry.serves_pairs() };
        if partitions.is_some() {
            // A registry that keeps places serves partitions through the legacy protocol.
            let protocol = if is_served { "partitions with a lease table" } else { "partitions" };
            skip(protocol, "`Registry::keeps_leases` returns false");
        } else if !is_served {
            skip("pairs", "`Registry::serves_pairs` returns false");
        }
        if !is_served {
            continue; // A worker refuses to use it.
        }
        add!(clock: Clock, Index, counting::clock;);
        add!(single:
            Indices, Index, counting::indices;
            Concurrent, Index, counting::concurrent;
            Replicas, Replicas, counting::history;
            Stamps, Stamps, counting::history;
            Skipped, History, counting::skipped;
            TooLate, Index, refusals::too_late;
            OtherTerms, Index, refusals::other_terms;
            Groups, Index, counting::groups;
            Dropped, Index, refusals::dropped;
        );
        if partitions.is_some() {
            add!(single:
                AskedAgain, Places, places::asked_again;
                Places, Index, places::places;
            );
        } else if registry.recognizes_repeats() {
            add!(single: AskedAgain, Everything, repeats::repeats;);
        } else {
            skip(
                "repeated registrations with pairs",
                "`Registry::recognizes_repeats` returns false",
            );
        }
        add!(workers:
            HandOff, Index, hand_offs::hand_off;
            Workers, Everything, workers::workers;
        );
    }
    [clock, single, workers]
}
