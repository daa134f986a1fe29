//! Lets a slow survivor take over on functions up to revision 7, which its user may not replace.
//!
//! Those functions take half an interval without a request for an outage, and suspend evictions. A
//! lone worker on a slow link would cause that with every request, and never evict a crashed one.

use n_and_i::Group;

use super::request::{literal, stored_name};
use crate::transaction::LOCK_TIMEOUT;

/// Returns statements that hide a silence of up to one interval from the renewal that follows them.
///
/// They change no row while requests come at the usual rate. Nor do they change a row that has a
/// newer twin after a restore, because the functions tell the live row by its time.
pub(super) fn hide_short_silence(group: &Group) -> String {
    const NOW: &str = "(date_part('epoch', statement_timestamp()) * 1000000)::bigint";
    let name = literal(stored_name(group));
    let longest = group.interval().as_micros();
    // Less than half an interval, because the function reads the clock a little later.
    let shortest = longest * 3 / 8;
    format!(
        "{LOCK_TIMEOUT}UPDATE n_and_i.groups_1 AS mine SET asked = {NOW}
        WHERE name = {name} AND generation >= ({NOW} - {longest}) / 1000000
            AND {NOW} - asked BETWEEN {shortest} AND {longest}
            AND NOT EXISTS (SELECT FROM n_and_i.groups_1 WHERE name = mine.name AND asked > mine.asked); "
    )
}
