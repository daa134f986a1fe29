//! A workaround for SQL functions of revision 7 or older, which stay in use if the database user is
//! not allowed to upgrade them.
//!
//! If a group gets no request for half an interval, those functions assume that there was an
//! outage, and suspend evictions. Suppose that a worker crashes, and the only one left is on a slow
//! link. Each of its requests would then look like the end of an outage, so the crashed worker
//! would never be evicted, and its partitions would never be taken over.

use n_and_i::Group;

use super::request::{literal, stored_name};
use crate::transaction::LOCK_TIMEOUT;

/// Returns SQL to run before a renewal, so that the old functions do not mistake a gap of up to one
/// interval between requests for an outage. It sets the time of the group's last request to now.
///
/// The SQL changes nothing while requests arrive at the usual rate. After a restore, a group can
/// have two rows, and the functions recognize the live one by its later time. So the SQL never
/// updates a row if the group has a newer one.
pub(super) fn hide_short_silence(group: &Group) -> String {
    const NOW: &str = "(date_part('epoch', statement_timestamp()) * 1000000)::bigint";
    let name = literal(stored_name(group));
    let longest = group.interval().as_micros();
    // Also hide gaps that are a little shorter than half an interval. The SQL function reads the
    // clock later than this statement does, and so sees a longer gap.
    let shortest = longest * 3 / 8;
    format!(
        "{LOCK_TIMEOUT}UPDATE n_and_i.groups_1 AS mine SET asked = {NOW}
        WHERE name = {name} AND generation >= ({NOW} - {longest}) / 1000000
            AND {NOW} - asked BETWEEN {shortest} AND {longest}
            AND NOT EXISTS (SELECT FROM n_and_i.groups_1 WHERE name = mine.name AND asked > mine.asked); "
    )
}
