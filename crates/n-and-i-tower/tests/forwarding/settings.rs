//! The layer's defaults, and its setters, which must keep each other's values.

use std::time::Duration;

use n_and_i_tower::ForwardLayer;

use crate::decisions::ask;
use crate::group::{Group, layer};
use crate::replies::{Reply, replying_after};

#[tokio::test(start_paused = true)]
async fn the_default_settings_are_the_documented_ones() {
    let defaults = layer(&Group::new().bystander());
    let documented = defaults
        .clone()
        .with_timeout(Duration::from_secs(30))
        .with_replay_limit(1 << 20)
        .with_waiting_limit(10_000)
        .with_stream_grace(Duration::from_secs(10));
    assert_eq!(format!("{defaults:?}"), format!("{documented:?}"));
}

#[tokio::test(start_paused = true)]
async fn settings_can_be_set_in_any_order() {
    let setters: [fn(ForwardLayer) -> ForwardLayer; 6] = [
        |layer| layer.with_timeout(Duration::from_secs(3)),
        |layer| layer.with_retry_if(|_| true),
        |layer| layer.with_replay_limit(5),
        |layer| layer.with_waiting_limit(7),
        |layer| layer.with_stream_grace(Duration::from_secs(9)),
        |layer| replying_after(&layer, Reply::Break, Reply::Answer),
    ];
    let group = Group::new();
    let (_owner, bystander) = (group.owner("a:1").await, group.bystander());
    let defaults = layer(&bystander);
    let forwards = setters.iter().fold(defaults.clone(), |layer, set| set(layer));
    assert_ne!(format!("{forwards:?}"), format!("{defaults:?}"));
    let backwards = setters.iter().rev().fold(defaults, |layer, set| set(layer));
    assert_eq!(format!("{forwards:?}"), format!("{backwards:?}"));
    // The `Debug` output shows neither the client nor the rule for retries.
    for layer in [forwards, backwards] {
        assert_eq!(ask(&layer, "/key").await.0, 200);
    }
}
