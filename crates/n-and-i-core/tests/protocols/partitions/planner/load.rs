//! Smoothing and encoding of loads.

use n_and_i_core::partitions::placement::Load;
use n_and_i_core_support::world::{Random, seeds};

#[test]
fn smoothed_load_halves_in_two_planning_periods_at_any_sampling_rate() {
    for samples in [1, 2, 24] {
        let mut load = Load::steady(100.0);
        (0..samples).for_each(|_| load.observe(0.0, 2.0 / f64::from(samples)));
        assert!((load.rate() - 50.0).abs() < 0.5, "{load:?}");
    }
}

#[test]
fn smoothed_load_starts_at_the_value_of_the_first_sample() {
    let mut load = Load::UNKNOWN;
    load.observe(7.0, 0.1);
    assert!(load.is_known() && (load.rate() - 7.0).abs() < 1e-6, "{load:?}");
}

#[test]
fn invalid_samples_are_ignored() {
    let mut load = Load::steady(3.0);
    for invalid in [f64::NAN, f64::INFINITY, -1.0] {
        load.observe(invalid, 1.0);
        load.observe(1.0, invalid);
    }
    load.observe(1.0, 0.0);
    assert_eq!(load, Load::steady(3.0));
}

#[test]
fn any_load_stays_finite_and_survives_encoding() {
    for seed in seeds(1_000) {
        let mut random = Random(seed);
        let mut load = Load::from_bits(random.any());
        load.observe(f64::from_bits(random.any()), random.pick(&[1e-9, 1.0, f64::MAX]));
        assert!(load.rate().is_finite() && load.rate() >= 0.0, "{load:?}");
        assert_eq!(Load::from_bits(load.to_bits()), load);
    }
}
