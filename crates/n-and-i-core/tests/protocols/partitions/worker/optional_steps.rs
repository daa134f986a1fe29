//! Tests the optional methods of `Worker`, which the async driver uses and a simple loop can omit.

use std::num::NonZeroU32;

use n_and_i_core::partitions::placement::{Streak, Summary};
use n_and_i_core::partitions::worker::{FailedWork, Impact, Miss, TaskCount};
use n_and_i_core::partitions::{Phase, View, WorkerView};

use super::*;

impl Scene {
    fn with_balancing() -> Self {
        let mut scene = Self::default();
        scene.start(settings().with_load_balancing());
        scene.run(INTERVAL * 4);
        scene
    }

    fn view(&mut self) -> View {
        let reply = self.store.view(&ViewRequest::Read, self.at());
        let Some(ViewReply::View(view)) = reply else { panic!("{reply:?}") };
        *view
    }

    /// Runs a new worker until it reads the view for its first plan. Returns the request's number.
    fn intercept_planning_read(&mut self, settings: Settings) -> u64 {
        self.drops_views = true;
        self.start(settings.with_load_balancing());
        loop {
            self.run(Duration::ZERO);
            match self.dropped_views.pop() {
                Some((number, ViewRequest::Read)) => return number,
                Some((number, request)) => {
                    let reply = self.store.view(&request, self.at()).unwrap();
                    self.workers[0].handle_view_reply(self.now, number, reply);
                }
                None => self.now = self.workers[0].poll_timeout().unwrap(),
            }
        }
    }

    /// Returns failures of these tasks of partition 1, each with this many failures in a row.
    fn failed_tasks(&self, counts: &[u32]) -> Vec<FailedWork> {
        let failed_task = |(task, &count): (usize, &u32)| {
            let mut streak = Streak::default();
            (0..count).for_each(|_| streak.handle_failure(self.now));
            let mut work = FailedWork::new(1, streak, "disk full".to_owned());
            work.task = Some(task.to_string());
            work
        };
        counts.iter().enumerate().map(failed_task).collect()
    }
}

#[test]
fn a_worker_shares_by_count_until_the_caller_runs_the_planning_job_it_took() {
    assert!(Summary::of(&Scene::with_balancing().view()).is_planned, "planned in place");

    let mut scene = Scene { takes_planning: true, ..Scene::default() };
    scene.start(settings().with_load_balancing());
    scene.run(INTERVAL * 8);
    assert!(!Summary::of(&scene.view()).is_planned);
    assert_eq!(scene.owned(0).len(), PARTITIONS.into(), "it falls back to sharing by count");

    let [job] = mem::take(&mut scene.plannings).try_into().unwrap();
    scene.workers[0].handle_planned(scene.now, job.run());
    scene.run(INTERVAL);
    assert!(Summary::of(&scene.view()).is_planned);
}

#[test]
fn planning_for_a_large_group_lets_one_imminent_renewal_go_first() {
    let [soon, later] = [50, 51].map(Duration::from_millis);
    for (workers, partitions, until_renewal, must_wait) in [
        (64, 1_024, soon, false),
        (65, 1_024, soon, true),
        (64, 1_025, soon, true),
        (65, 1_025, later, false),
        (65, 1_025, Duration::ZERO, true),
    ] {
        let mut scene = Scene { takes_planning: true, ..Scene::default() };
        let number = scene.intercept_planning_read(settings());
        let mut view = scene.view();
        view.terms = terms(partitions);
        view.workers.resize(workers, WorkerView::new(WorkerId::from_u128(7), Phase::Standby));
        let renewal = scene.workers[0].machine().poll_timeout().unwrap();
        let lead = u64::try_from(until_renewal.as_nanos()).unwrap();
        scene.drops_leases = true;
        scene.run_until(Instant::from_nanos(renewal.as_nanos() - lead));
        scene.workers[0].handle_view_reply(scene.now, number, ViewReply::View(view.into()));
        scene.run_until(renewal);
        assert_eq!(scene.plannings.is_empty(), must_wait, "{workers} workers, {partitions}");

        // The next renewal is already in flight when the loop asks for the planning job again.
        let request = scene.dropped.pop().unwrap();
        let answer = scene.answer(&request);
        let worker = &mut scene.workers[0];
        worker.handle_dated_answer(renewal, request.number, answer);
        worker.handle_timeout(worker.machine().poll_timeout().unwrap());
        assert_eq!(worker.take_planning().is_some(), must_wait);
    }
}

#[test]
fn an_outage_does_not_withdraw_the_report_that_partitions_have_no_room() {
    let mut scene = Scene::default();
    scene.start(settings().with_max_partitions(NonZeroU32::new(3).unwrap()));
    for is_down in [false, true, false] {
        scene.drops_leases = is_down;
        scene.run(INTERVAL * 6);
        assert_eq!(scene.owned(0).len(), if is_down { 0 } else { 3 });
    }
    scene.reports.retain(|(_, report)| matches!(report, Diagnostic::NoRoom { .. }));
    let [(_, report)] = scene.reports.try_into().unwrap();
    assert_eq!(report, Diagnostic::NoRoom { partitions: 1 });
}

#[test]
fn a_worker_that_is_drained_or_stopped_withdraws_the_report_that_partitions_have_no_room() {
    let drain: fn(&mut Worker, Instant) = |worker, now| worker.handle_drain(now, true).unwrap();
    for leave in [drain, Worker::handle_stop] {
        let mut scene = Scene::default();
        let limit = NonZeroU32::new(3).unwrap();
        scene.start(settings().with_load_balancing().with_max_partitions(limit));
        scene.run(INTERVAL * 6);
        scene.reports.clear();
        leave(&mut scene.workers[0], scene.now);
        scene.run(Duration::ZERO);
        assert!(scene.reports.contains(&(scene.now, Diagnostic::NoRoom { partitions: 0 })));
    }
}

#[test]
fn a_failed_request_for_the_plan_is_not_reported_as_a_failure_to_publish_the_address() {
    let mut scene = Scene::default();
    let number = scene.intercept_planning_read(settings().with_address("a:80").unwrap());
    scene.workers[0].handle_view_failure(scene.now, number);
    scene.run(Duration::ZERO);
    assert_eq!(scene.view_failures(), [(scene.now, Purpose::Placement, 1)]);
}

#[test]
fn handle_dated_answer_renews_the_lease_without_waiting_for_the_clock_to_advance() {
    let mut scene = Scene::with(1);
    let (request, answer) = scene.intercept_renewal();
    let due = scene.now;
    scene.workers[0].handle_dated_answer(due, request.number, answer);
    assert_eq!(scene.workers[0].machine().leased_until(), due.saturating_add(2 * INTERVAL));
}

#[test]
fn a_drain_window_never_outlasts_the_drain_deadline_of_the_revoked_partitions() {
    let mut scene = Scene::with(1);
    let assignment = scene.workers[0].assignment().unwrap();
    let holds = scene.hold_all(0);
    scene.drain(0);
    let deadline = scene.now.saturating_add(DRAIN_TIMEOUT);
    // A drain window never extends the drain deadline, even if it is opened late or is longer than
    // the drain timeout.
    scene.run(INTERVAL);
    let long = scene.workers[0].open_drain_window(scene.now, &assignment, 2 * DRAIN_TIMEOUT);
    let short = scene.workers[0].open_drain_window(scene.now, &assignment, TICK);
    assert_eq!(scene.workers[0].drain_window_deadline(short), scene.now.saturating_add(TICK));
    assert_eq!(scene.workers[0].drain_window_deadline(long), scene.workers[0].finish_by(&holds[0]));

    scene.run_until(deadline);
    assert_eq!(scene.workers[0].drain_window_deadline(long), deadline);
    let too_late = scene.workers[0].open_drain_window(scene.now, &assignment, DRAIN_TIMEOUT);
    assert!(scene.workers[0].drain_window_deadline(too_late) < scene.now);
}

#[test]
fn a_drain_window_stays_closed_when_an_expired_lease_comes_back() {
    let mut scene = Scene::with(1);
    let assignment = scene.workers[0].assignment().unwrap();
    scene.drops_leases = true;
    scene.run(INTERVAL * 3);
    scene.drops_leases = false;
    scene.run(INTERVAL * 3);
    assert_eq!(scene.owned(0).len(), PARTITIONS.into());
    let window = scene.workers[0].open_drain_window(scene.now, &assignment, DRAIN_TIMEOUT);
    assert!(scene.workers[0].drain_window_deadline(window) < scene.now);
}

#[test]
fn a_hold_adopts_only_a_token_from_the_current_ownership_of_its_partition() {
    let mut scene = Scene::with(2);
    let kept = scene.owned(0)[0];
    let gained = scene.owned(1)[0];
    let earlier = scene.workers[0].assignment().unwrap().lease().token;
    scene.drain(1);
    scene.run(INTERVAL * 2);
    let latest = scene.workers[0].assignment().unwrap().lease().token;
    assert!(latest > earlier);

    for (partition, tokens, expected) in [
        (kept, [earlier, latest], earlier),
        (kept, [latest, earlier], latest),
        (kept, [latest + 1, earlier], earlier),
        (gained, [earlier, latest], latest),
    ] {
        let mut hold = scene.hold(0, partition);
        hold.share_token(tokens);
        assert_eq!(hold.token(), expected, "{partition} with {tokens:?}");
    }
}

#[test]
fn a_gateway_says_why_it_knows_no_owner_and_what_to_wait_for() {
    let mut scene = Scene::with(1);
    scene.workers.push(Worker::gateway(settings(), scene.now));
    let count = PARTITIONS.into();
    assert!(!scene.workers[1].caches_owners());
    let first = scene.workers[1].cached_owner(scene.now, 0, count);
    assert_eq!(first.owner, Err(Miss::NoView));
    let refresh = first.refresh.expect("the cache is empty");
    assert!(scene.workers[1].wants_refresh() && !scene.workers[1].has_refreshed(refresh));

    scene.run(TICK);
    assert!(scene.workers[1].has_refreshed(refresh) && scene.workers[1].caches_owners());
    assert_eq!(scene.view().workers.len(), 1, "a gateway never joins");
    let mut look_up = |partition, count| {
        let lookup = scene.workers[1].cached_owner(scene.now, partition, count);
        assert!(lookup.refresh.is_none());
        lookup.owner.map(|peer| peer.id())
    };
    assert_eq!(look_up(0, count), Ok(WorkerId::from_u128(1 << 64)));
    assert_eq!(look_up(count, count), Err(Miss::OutOfRange));
    assert_eq!(look_up(0, count + 1), Err(Miss::OtherCount(count)));
}

#[test]
fn task_counts_serve_as_the_load_until_record_load_is_called() {
    let mut scene = Scene::with_balancing();
    scene.workers[0].record_task_count(1, Some(TaskCount::Known(30)));
    for ignored in [0.0, -1.0, f64::INFINITY, f64::NAN] {
        scene.workers[0].record_load(1, ignored);
    }
    scene.run(INTERVAL * 400);
    let load = scene.workers[0].placer().load();
    assert!((27.0..33.0).contains(&load), "{load}");

    scene.workers[0].record_task_count(1, None);
    scene.workers[0].record_task_count(2, Some(TaskCount::Known(10)));
    scene.run(INTERVAL * 400);
    let load = scene.workers[0].placer().load();
    assert!((9.0..11.0).contains(&load), "{load}");

    scene.workers[0].record_load(1, 1.0);
    scene.run(INTERVAL * 40);
    assert!(scene.workers[0].placer().load() < 1.0);
}

#[test]
fn declare_loads_as_time_marks_the_published_load_report_as_time() {
    let note = |is_time| {
        let mut scene = Scene::with_balancing();
        if is_time {
            scene.workers[0].declare_loads_as_time();
        }
        scene.workers[0].record_load(1, 1.0);
        scene.run(INTERVAL * 40);
        format!("{:?}", scene.view().workers[0].note.as_ref().unwrap().text())
    };
    let as_time = true;
    let as_amount = false;
    assert!(note(as_time).contains("time"), "{}", note(as_time));
    assert!(!note(as_amount).contains("time"), "{}", note(as_amount));
}

#[test]
fn a_partition_counts_as_wholly_failing_only_if_most_of_its_tasks_have_stopped() {
    // Each count is one task's failures in a row. Beside a persistent failure, two are too few.
    let cases: [(&[u32], _, _); 4] = [
        (&[3, 3], Impact::Stopped, true),
        (&[3, 3, 4], Impact::Stopped, false),
        (&[2, 3, 3], Impact::Stopped, true),
        (&[3, 3, 3], Impact::BadInput, true),
    ];
    for (counts, impact, is_partial) in cases {
        let mut scene = Scene::with_balancing();
        let mut work = scene.failed_tasks(counts);
        for task in &mut work {
            task.impact = impact;
        }
        // The order does not matter, and a partition that the worker does not own is ignored.
        work.reverse();
        work.insert(1, FailedWork::new(PARTITIONS, work[0].streak, "not owned".to_owned()));
        scene.workers[0].record_task_count(1, Some(TaskCount::Known(4)));
        scene.workers[0].set_failed_work(work);
        scene.run(INTERVAL * 8);
        let [(_, failing)] = Summary::of(&scene.view()).failing.try_into().unwrap();
        assert_eq!((failing.partition, failing.is_partial), (1, is_partial), "{counts:?}");
        assert!(!failing.is_running, "{counts:?}");
        assert_eq!(failing.error, format!("task {}: disk full", counts.len() - 1));
    }
}

#[test]
fn only_a_third_failure_in_a_row_is_published_and_only_until_its_work_has_recovered() {
    let half_minute = Duration::from_secs(30);
    for (failures, published) in [(2, [0, 0, 0]), (3, [1, 1, 0])] {
        let mut scene = Scene::with_balancing();
        // After runs of half a minute, the work has recovered once it has run for two minutes.
        let mut streak = Streak::default();
        for _ in 0..failures {
            scene.run(half_minute);
            streak.handle_failure(scene.now);
            streak.handle_restart(scene.now);
        }
        scene.workers[0].set_failed_work(vec![FailedWork::new(1, streak, "timeout".to_owned())]);
        for expected in published {
            scene.run(half_minute * 3 / 2);
            assert_eq!(Summary::of(&scene.view()).failing.len(), expected, "{failures} failures");
        }
    }
}

#[test]
fn recorded_failures_are_published_until_a_job_succeeds_or_runs_long_or_the_partition_is_lost() {
    let succeed: fn(&mut Scene) = |scene| scene.workers[0].record_success(1);
    let run_long: fn(&mut Scene) = |scene| drop(scene.hold(0, 1));
    let lose_and_regain: fn(&mut Scene) = |scene| {
        scene.drain(0);
        scene.run(INTERVAL * 8);
        scene.workers[0].handle_resume(scene.now);
    };
    for (case, end) in [succeed, run_long, lose_and_regain].into_iter().enumerate() {
        let mut scene = Scene::with(1);
        for error in ["first", "second", "third"] {
            scene.workers[0].record_failure(scene.now, 1, error);
        }
        scene.run(Streak::RECOVERY * 2);
        let [(_, failing)] = Summary::of(&scene.view()).failing.try_into().unwrap();
        assert_eq!((failing.partition, failing.count, failing.error.as_str()), (1, 3, "third"));

        end(&mut scene);
        scene.run(Streak::RECOVERY * 2);
        assert_eq!(scene.owned(0).len(), PARTITIONS.into());
        assert_eq!(Summary::of(&scene.view()).failing, [], "case {case}");
    }
}
