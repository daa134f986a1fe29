//! What balancing must achieve in every case, and the search for a case in which it does not.

use std::fmt::Write as _;

use n_and_i_core_support::effort::{chosen_seed, number, scaled};

use super::case::{Case, Demand, Event, Style};
use super::generate::{RECURS_UNTIL, generate, generate_recurring};
use super::site::Second;
use super::{HOUR, MINUTE, Run, simulate};
use crate::clock::to_f64;

/// By how many percentage points balancing may serve less than sharing by count.
const TOLERANCE: f64 = 10.0;

pub(super) struct Comparison {
    pub(super) case: Case,
    pub(super) by_count: Run,
    pub(super) by_load: Run,
}

impl Comparison {
    pub(super) fn of(case: Case) -> Self {
        Self { by_count: simulate(&case, false), by_load: simulate(&case, true), case }
    }

    pub(super) fn check(&self) -> Result<(), String> {
        self.check_work()?;
        self.check_moves()?;
        self.check_counts()?;
        self.check_failover()
    }

    /// Returns the starts of overlapping hours that cover the run.
    fn hours(&self) -> impl Iterator<Item = u64> {
        (Case::SETTLED..=self.case.length - HOUR).step_by(10 * 60)
    }

    /// Checks that balancing serves about as much as sharing by count, or more. Compares each hour
    /// separately, so that a long healthy period does not hide an outage.
    fn check_work(&self) -> Result<(), String> {
        for from in self.hours() {
            let [count, load] =
                [&self.by_count, &self.by_load].map(|run| run.served(from, from + HOUR));
            if load < count - TOLERANCE {
                let minute = from / MINUTE;
                return Err(format!(
                    "served {load:.0} %, by count {count:.0} %, from minute {minute}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that moves die down. The last hour may have a few moves, or a quarter as many as the
    /// busiest hour. It may have more if the served share still rises.
    ///
    /// Zero moves would be too strict. The planner keeps moving a few partitions to test whether
    /// failing work succeeds elsewhere, and whether a failed worker has recovered.
    fn check_moves(&self) -> Result<(), String> {
        let Case { length, workers, .. } = self.case;
        let in_hour = |from| self.by_load.moves(from, from + HOUR);
        let moves = in_hour(length - HOUR);
        let busiest = self.hours().map(in_hour).max().unwrap_or(0);
        let served_until = |end| self.by_load.served(end - HOUR, end);
        let is_improving = served_until(length) > served_until(length - 15 * MINUTE) + 0.5;
        // A worker that fails only at its full share relapses: it passes its probation with a few
        // partitions, gets its share back, and loses it again. The wait between probations grows to
        // 16 minutes. So allow four relapses an hour, each of which moves the share twice.
        let relapsing = self.case.count_events(|event| matches!(event, Event::Shrink { .. }));
        let mut few = 8 + 4 * workers + relapsing * 4 * 2 * self.case.share();
        // A singleton that fails slowly on every worker is tried elsewhere every four minutes.
        // Allow for 15 trials an hour, each with a move there and back.
        if self.case.partitions == 1 && self.case.fails_after >= 10 {
            few = few.max(2 * 15);
        }
        if moves > (busiest / 4).max(few.try_into().unwrap()) && !is_improving {
            return Err(format!("{moves} moves in the last hour"));
        }
        Ok(())
    }

    /// No worker may own more than twice its fair count. Balancing may exceed that for uneven
    /// loads, so the check covers only equal partitions on equally fast workers.
    fn check_counts(&self) -> Result<(), String> {
        let case = &self.case;
        let slowdowns = case.count_events(|event| matches!(event, Event::Slow { .. }));
        if case.demand != Demand::Even || case.first_speed < 1.0 || slowdowns > 0 {
            return Ok(());
        }
        let fewest = case.workers - case.count_events(|event| matches!(event, Event::Crash(_)));
        let bound = 2 * usize::from(case.partitions).div_ceil(fewest);
        let most = self.by_load.most_owned(Case::SETTLED, case.length);
        if most > bound {
            return Err(format!("one worker has {most} partitions, and the bound is {bound}"));
        }
        Ok(())
    }

    /// Checks that every worker has work again after the last recurring fault, however often it has
    /// failed before.
    fn check_return(&self) -> Result<(), String> {
        // The last fault lasts up to five minutes. The worker then waits up to 16 minutes for trial
        // partitions, and needs a few more to prove itself on them.
        let end = self.by_load.during(RECURS_UNTIL + 25 * MINUTE, self.case.length);
        if end.iter().any(|second| second.without_work > 0) {
            return Err("a worker has no work long after the last fault".into());
        }
        Ok(())
    }

    /// If one worker's failure is the only event, its work must leave it, and come back after the
    /// repair.
    fn check_failover(&self) -> Result<(), String> {
        let Case { ref events, limit, fails_after, interval_millis, style, .. } = self.case;
        let [(start, Event::Break { lasts, .. })] = events[..] else { return Ok(()) };
        let deadline = 80 * interval_millis.max(5_000) / 5_000 + 24 * fails_after;
        if lasts <= deadline || limit < usize::MAX {
            return Ok(());
        }
        // Allow more time for a program that crashes as a whole. Its idle partitions fail too, and
        // one crash does not tell the planner which partition is at fault.
        let deadline = if style == Style::Program { deadline + 20 } else { deadline };
        let fewest =
            self.by_load.during(start + 2, start + deadline).iter().map(|second| second.on_victims);
        if let Some(left @ 1..) = fewest.min() {
            return Err(format!(
                "the broken worker still has {left} partitions after {deadline} s"
            ));
        }
        let back = start + lasts + 20 * MINUTE + 12 * fails_after;
        if back < self.case.length && usize::from(self.case.partitions) >= 2 * self.case.workers {
            let share = self.by_load.at(back).victims_share * to_f64(self.case.workers as u64);
            if share < 0.5 {
                return Err(format!("the repaired worker has {share:.2} of its share"));
            }
        }
        Ok(())
    }

    /// Returns a table of both runs, with a row for every five minutes, and the latest moves of
    /// each plan.
    pub(super) fn describe(&self) -> String {
        let mut text = format!(
            "{:?}\nminute | by count, by load: served, moves, on victims, most\n",
            self.case
        );
        for from in (0..self.case.length).step_by(5 * 60) {
            write!(text, "{:6}", from / MINUTE).unwrap();
            for run in [&self.by_count, &self.by_load] {
                let until = from + 5 * MINUTE;
                let served = run.served(from, until);
                let moves = run.moves(from, until);
                let victims = run.at(until - 1).on_victims;
                let most = run.at(until - 1).most_owned;
                write!(text, " | {served:3.0} % {moves:4} {victims:4} {most:4}").unwrap();
            }
            text.push('\n');
            for (offset, second) in self.by_load.during(from, from + 5 * MINUTE).iter().enumerate()
            {
                if !second.planned.is_empty() {
                    let Second { planned, slow, .. } = second;
                    writeln!(text, "         +{offset} s, {slow} slow: {}", planned.join(", "))
                        .unwrap();
                }
            }
        }
        text
    }
}

#[test]
#[ignore = "long search"]
fn balancing_is_never_much_worse_than_sharing_by_count() {
    search(24, generate, Comparison::check);
}

#[test]
#[ignore = "long search"]
fn every_worker_gets_work_again_after_hours_of_recurring_faults() {
    search(3, generate_recurring, |comparison| {
        comparison.check()?;
        comparison.check_return()
    });
}

/// Checks generated cases. `CASES` overrides their number, and `FIRST_SEED` sets the start. `SEED`
/// prints the history of one case instead.
fn search(cases: u64, generate: fn(u64) -> Case, check: fn(&Comparison) -> Result<(), String>) {
    if let Some(seed) = chosen_seed() {
        let comparison = Comparison::of(generate(seed));
        println!("{}", comparison.describe());
        return assert_eq!(check(&comparison), Ok(()), "SEED={seed}");
    }
    let first = number("FIRST_SEED").unwrap_or(1);
    let seeds = first..first + number("CASES").unwrap_or(scaled(cases));
    let mut failures = 0;
    let mut gains = Vec::new();
    for seed in seeds.clone() {
        let comparison = Comparison::of(generate(seed));
        let served = |run: &Run| run.served(Case::SETTLED, comparison.case.length);
        gains.push(served(&comparison.by_load) - served(&comparison.by_count));
        if let Err(problem) = check(&comparison) {
            println!("SEED={seed}: {problem}\n  {:?}", comparison.case);
            failures += 1;
        }
    }
    gains.sort_by(f64::total_cmp);
    let [worst, median, best] = [0, gains.len() / 2, gains.len() - 1].map(|index| gains[index]);
    println!("seeds {seeds:?}: points gained from {worst:.1} to {best:.1}, median {median:.1}");
    assert_eq!(failures, 0, "see the output above");
}
