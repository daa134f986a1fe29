//! The table's own time, which never goes back although each worker may supply another clock.
//!
//! A store without a clock times each request by the wall clock of the caller. The table treats a
//! jump in time as an outage, and suspends evictions. If requests alternated between two clocks,
//! every request would be a jump. So the table follows the clock that is furthest ahead.
//!
//! When that clock's worker is gone, the table's time must not stand still until the other clocks
//! catch up. Evictions would stay suspended for that long, and a departed member's share reserved.
//! So a worker whose clock is behind advances the table's time by what it has measured since its
//! previous answer.

use super::state::Table;
use crate::partitions::messages::Request;
use crate::time::ServerTime;

/// When a request is applied.
#[derive(Clone, Copy)]
pub(super) struct RequestTimes {
    /// The clock as the caller has read it. Eras, answer numbers and fencing tokens derive from it,
    /// because they must not repeat after data loss, which also loses the table's time.
    pub(super) clock: ServerTime,
    /// The table's time, for deadlines such as the end of a suspension of evictions.
    pub(super) table: ServerTime,
}

impl Table {
    /// Returns the table's time for a request. A hand-made request, one that no `Machine` has
    /// built, measures nothing, so its clock is trusted.
    pub(super) fn time_of(&self, request: &Request, clock: ServerTime) -> ServerTime {
        if clock >= self.last_request {
            return clock;
        }
        let Some((number, elapsed)) = request.elapsed else { return clock };
        // The clock is behind the table. The caller has measured `elapsed` since the answer to its
        // request `number`, which helps only if the record still has that request's time.
        let caller = match self.records.get(&request.worker) {
            Some(caller) if caller.number == number => caller,
            _ => return self.last_request,
        };
        // Count only 15/16 of the time, so that the clocks gain on the table. Otherwise, once they
        // have stepped back, the table's time would stay ahead of them forever.
        let micros = u64::try_from(elapsed.as_micros() * 15 / 16).unwrap_or(u64::MAX);
        let measured = caller.last_request.as_micros().saturating_add(micros);
        self.last_request.max(ServerTime::from_micros(measured).min(ServerTime::MAX))
    }
}
