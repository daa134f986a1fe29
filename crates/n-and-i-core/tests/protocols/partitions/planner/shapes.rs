//! Load of different shapes, minute by minute.

use n_and_i_core_support::world::{Random, seeds};

use super::group::{Group, events, uniform, zipf};

const SIZES: [(usize, usize); 3] = [(3, 24), (4, 64), (10, 251)];

#[test]
fn constant_load_moves_nothing_once_it_is_even() {
    for seed in seeds(5) {
        for (workers, count, exponent) in
            [(3, 12, 1.0), (5, 251, 0.5), (10, 251, 1.0), (25, 64, 2.0)]
        {
            let rates = zipf(&mut Random(seed), count, exponent);
            let mut group = Group::new(workers, rates.len());
            let moves: Vec<usize> = (0..60).map(|_| group.minute(&rates)).collect();
            assert!(moves[5..].iter().all(|&count| count == 0), "{workers} workers: {moves:?}");
        }
    }
}

#[test]
fn random_noise_in_the_load_moves_nothing_at_any_scale() {
    for seed in seeds(2) {
        let random = &mut Random(seed);
        for (workers, count) in SIZES {
            for mean in [0.0, 0.001, 0.01, 0.1, 1.0, 5.0] {
                let (mut group, unit) =
                    (Group::new(workers, count), random.pick(&[1e-9, 1.0, 1e12]));
                for minute in 0..240 {
                    let rates: Vec<f64> = events(random, &vec![mean; count])
                        .iter()
                        .map(|count| count * unit)
                        .collect();
                    assert_eq!(
                        group.minute(&rates),
                        0,
                        "minute {minute}, {workers} workers, mean {mean}"
                    );
                }
            }
        }
    }
}

#[test]
fn one_burst_moves_nothing() {
    for background in [0.0, 1.0] {
        let mut rates = [background; 64];
        let mut group = Group::steady(4, &rates);
        for minute in 0..600 {
            rates[7] = if minute == 0 { 1e4 } else { background };
            assert_eq!(group.minute(&rates), 0, "minute {minute}");
        }
    }
}

/// The planner may use four samples of one minute each, which leaves a fifth minute for reporting
/// the loads and moving the partitions.
#[test]
fn a_lasting_hot_spot_is_evened_out_within_four_samples() {
    for seed in seeds(3) {
        let random = &mut Random(seed);
        // Each hot spot about doubles the load of worker 0.
        for (hot, factor) in [(1, 18.0), (2, 14.0), (5, 6.0), (25, 2.0)] {
            for start in [0, 10] {
                let (mut group, mut means) = (Group::new(10, 250), [20.0; 250]);
                for minute in 0..start + 4 {
                    if minute == start {
                        means.iter_mut().step_by(10).take(hot).for_each(|mean| *mean *= factor);
                    }
                    group.minute(&events(random, &means));
                }
                let busiest = group.busiest(&means);
                assert!(busiest < 1.25, "{busiest} with {hot} hot partitions from minute {start}");
            }
        }
    }
}

#[test]
fn a_hot_spot_in_an_otherwise_idle_group_is_spread_over_the_workers() {
    let mut rates = [0.0; 64];
    let mut group = Group::steady(4, &rates);
    rates.iter_mut().step_by(16).for_each(|rate| *rate = 0.001);
    for _ in 0..4 {
        group.minute(&rates);
    }
    group.assert_fair(&rates);
}

/// Scales a partition's load, given the time in hours since a random origin.
type Shape = fn(f64, &mut Random) -> f64;

#[test]
fn under_changing_load_the_planner_balances_better_than_equal_counts_with_few_moves() {
    let shapes: [(&str, Shape); 4] = [
        ("jitter", |_, random| 0.5 + uniform(random)),
        ("waves", |hours, _| 1.1 + (hours * 3.0).sin()),
        ("shifts", |hours, _| if hours % 2.0 < 1.0 { 1.0 } else { 0.1 }),
        ("bursts", |_, random| if random.one_in(100) { 5.0 } else { 1.0 }),
    ];
    for seed in seeds(3) {
        for (name, shape) in shapes {
            let random = &mut Random(seed);
            let count = 251;
            let exponent = 0.7;
            let keys: Vec<_> = zipf(random, count, exponent)
                .into_iter()
                .map(|rate| (rate, 24.0 * uniform(random)))
                .collect();
            let (mut group, unplanned) = (Group::new(10, 251), Group::new(10, 251));
            let (mut by_load, mut by_count, mut moves) = (0.0, 0.0, 0);
            for minute in 0..240 {
                let hours = f64::from(minute) / 60.0;
                let rates: Vec<f64> =
                    keys.iter().map(|(rate, phase)| rate * shape(phase + hours, random)).collect();
                by_load += group.busiest(&rates) / 240.0;
                by_count += unplanned.busiest(&rates) / 240.0;
                moves += group.minute(&rates);
            }
            println!(
                "{name}: {by_load:.2} by load, {by_count:.2} by count, {} moves an hour",
                moves / 4
            );
            assert!(by_load - 1.0 < 0.7 * (by_count - 1.0) && moves / 4 <= 80);
        }
    }
}
