//! The rules of an auction. Times are Unix seconds, and each change is safe to repeat.

use axum::http::StatusCode;
use serde::{Deserialize, Serialize};

pub(crate) type Refusal = (StatusCode, &'static str);

const MISSING: Refusal = (StatusCode::NOT_FOUND, "there is no such auction");

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Auction {
    phase: Phase,
    ends_at: i64,
    price: u64,
    bidder: Option<String>,
    deleted_at: Option<i64>,
    /// Keeps the fields that a newer release has written.
    #[serde(flatten)]
    unknown: serde_json::Map<String, serde_json::Value>,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Phase {
    /// Never created, or deleted.
    #[default]
    Empty,
    Open,
    /// The result is final, even if the next owner's clock is behind.
    Closed,
}

impl Auction {
    pub(crate) fn create(&mut self, ends_at: i64) -> Result<(), Refusal> {
        if self.phase == Phase::Empty {
            *self = Self { phase: Phase::Open, ends_at, ..Self::default() };
        } else if self.ends_at != ends_at {
            return Err((StatusCode::CONFLICT, "another auction has this name"));
        }
        Ok(())
    }

    pub(crate) fn bid(&mut self, bidder: &str, price: u64, now: i64) -> Result<(), Refusal> {
        // The control characters include NUL. If the stored JSON contained one, PostgreSQL could
        // not compute the table's generated columns.
        if !(1..=100).contains(&bidder.len()) || bidder.contains(char::is_control) {
            return Err((StatusCode::BAD_REQUEST, "a bidder must be one line of 1 to 100 bytes"));
        }
        // The sweep in `schedule.rs` may be late, so check here whether the auction has ended.
        self.close_if_due(now);
        let is_repeated = self.price == price && self.bidder.as_deref() == Some(bidder);
        match self.phase {
            Phase::Empty => Err(MISSING),
            _ if is_repeated => Ok(()),
            Phase::Closed => Err((StatusCode::CONFLICT, "the auction has ended")),
            Phase::Open if price <= self.price => Err((StatusCode::CONFLICT, "the bid is too low")),
            Phase::Open => {
                self.price = price;
                self.bidder = Some(bidder.to_owned());
                Ok(())
            }
        }
    }

    pub(crate) fn close_if_due(&mut self, now: i64) {
        if self.phase == Phase::Open && self.ends_at <= now {
            self.phase = Phase::Closed;
        }
    }

    pub(crate) fn delete(&mut self, now: i64) {
        *self = Self { deleted_at: Some(now), ..Self::default() };
    }

    pub(crate) fn to_json(&self) -> Result<String, Refusal> {
        if self.phase == Phase::Empty {
            return Err(MISSING);
        }
        Ok(serde_json::json!(self).to_string())
    }
}
