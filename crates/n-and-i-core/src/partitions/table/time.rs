//! The table's own time, which never goes back even though each worker may supply a different
//! clock.
//!
//! A store without a clock uses the caller's wall clock for each request. The table treats a jump
//! in time as an outage, and suspends evictions. If requests alternated between two clocks that
//! disagree, every request would look like a jump. So the table follows the clock that is furthest
//! ahead.
//!
//! If the worker with that clock goes away, the table's time must not stop until the other clocks
//! catch up. For all that time, evictions would stay suspended, and a departed member's share would
//! stay reserved. So a worker whose clock is behind advances the table's time by the time that it
//! has measured since its previous answer.

use super::state::Table;
use crate::partitions::messages::Request;
use crate::time::ServerTime;

/// The time at which a request is applied, by the caller's clock and by the table's own.
#[derive(Clone, Copy)]
pub(super) struct RequestTimes {
    /// The unadjusted clock reading. Eras, answer numbers and fencing tokens are derived from it,
    /// because they must not repeat after data loss, and the table's time is lost with the table.
    pub(super) clock: ServerTime,
    /// The table's time, which is used for deadlines such as the end of a grace period.
    pub(super) table: ServerTime,
}

impl Table {
    /// Returns the table's time for a request.
    ///
    /// A request that was not built by a `Machine` carries no elapsed time, so `clock` is used as
    /// it is.
    pub(super) fn time_of(&self, request: &Request, clock: ServerTime) -> ServerTime {
        if clock >= self.last_request {
            return clock;
        }
        let Some((number, elapsed)) = request.elapsed else { return clock };
        // The clock is behind the table's time. The caller has measured `elapsed` since the answer
        // to its request `number`. We can only use that if the caller's record still holds the time
        // of that request.
        let caller = match self.records.get(&request.worker) {
            Some(caller) if caller.number == number => caller,
            _ => return self.last_request,
        };
        // Count only 15/16 of the elapsed time, so that the workers' clocks gradually catch up with
        // the table. Otherwise, if the clocks stepped back, the table's time would stay ahead of
        // them forever.
        let micros = u64::try_from(elapsed.as_micros() * 15 / 16).unwrap_or(u64::MAX);
        let measured = caller.last_request.as_micros().saturating_add(micros);
        self.last_request.max(ServerTime::from_micros(measured).min(ServerTime::MAX))
    }
}
