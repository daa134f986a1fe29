//! The layer starts no timer of more than a year. Before Tokio 1.54, a timer of over two years can
//! stop the other timers of its runtime.

use std::time::Duration;

use crate::group::{Group, layer};

const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Reads the settings from the layer's `Debug` output, because waiting for a year takes a minute
/// even in virtual time.
#[tokio::test(start_paused = true)]
async fn a_timeout_or_grace_period_of_more_than_a_year_counts_as_one_year() {
    let layer = layer(&Group::new().bystander());
    let settings = format!("{:?}", layer.with_timeout(3 * YEAR).with_stream_grace(Duration::MAX));
    for name in ["timeout", "stream_grace"] {
        assert!(settings.contains(&format!(" {name}: {YEAR:?}")), "{settings}");
    }
}
