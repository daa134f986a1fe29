//! Three `Worker`s, their jobs and a store in memory, on a fake clock and a faulty network.

use std::collections::BTreeMap;
use std::time::Duration;

use n_and_i::partitions::worker::{Hold, Output, Settings};
use n_and_i::partitions::{Answer, Notes, Request, Table, Terms, ViewReply, ViewRequest, Worker};
use n_and_i::{Instant, ServerTime, WorkerId};

enum Message {
    Lease(Request),
    Answer(u64, Answer),
    View(u64, ViewRequest),
    ViewReply(u64, ViewReply),
}

/// Runs three workers for a minute. Returns the number of completed jobs.
fn run(seed: u64, checks_holds: bool) -> Result<u32, String> {
    let mut state = seed;
    let mut random = |below: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) % below
    };
    let terms = Terms::new(Duration::from_secs(1), 6).unwrap();
    let settings = Settings::new(terms).with_load_balancing();
    let mut workers =
        [1, 2, 3].map(|id| Worker::new(WorkerId::from_u128(id), settings.clone(), Instant::ORIGIN));
    let mut jobs: [BTreeMap<u16, (Hold, u64)>; 3] = Default::default();
    let (mut table, mut notes) = (None, Notes::default());
    let mut network: Vec<(u64, usize, Message)> = Vec::new();
    let mut cut_off_until = [0; 3];
    let mut ledger = BTreeMap::new();
    let mut completed = 0;

    for millis in (0..60_000).step_by(20) {
        let now = Instant::from_elapsed(Duration::from_millis(millis));
        let at = ServerTime::from_micros(1_800_000_000_000_000 + millis * 1_000);
        if random(500) == 0 {
            cut_off_until[usize::try_from(random(3)).unwrap()] = millis + random(6_000);
        }
        let mut sent = Vec::new();
        for (_, index, message) in network.extract_if(.., |(due, ..)| *due <= millis) {
            match message {
                Message::Lease(request) => {
                    let mut answer =
                        Table::answer(&mut table, workers[index].terms(), &request, at, Some(1));
                    notes.annotate(table.as_ref(), request.worker, &mut answer);
                    sent.push((index, Message::Answer(request.number, answer)));
                }
                Message::View(number, request) => {
                    sent.push((
                        index,
                        Message::ViewReply(number, notes.answer(table.as_ref(), &request, at)),
                    ));
                }
                Message::Answer(number, answer) => {
                    workers[index].handle_answer(now, number, answer);
                }
                Message::ViewReply(number, reply) => {
                    workers[index].handle_view_reply(now, number, reply);
                }
            }
        }

        for (index, worker) in workers.iter_mut().enumerate() {
            worker.handle_timeout(now);
            while let Some(output) = worker.poll_output() {
                match output {
                    Output::Ask(request) => sent.push((index, Message::Lease(request))),
                    Output::AskView { number, request } => {
                        sent.push((index, Message::View(number, request)));
                    }
                    Output::Revoke(holds) => {
                        for hold in holds {
                            worker.end_hold(now, hold);
                        }
                    }
                    _ => {}
                }
            }
            for partition in 0..6 {
                let job = jobs[index].remove(&partition);
                let job = job
                    .or_else(|| Some((worker.begin_hold(now, partition)?, millis + random(5_000))));
                let Some((hold, done_at)) = job else { continue };
                if millis >= done_at || (checks_holds && !worker.may_finish(now, &hold)) {
                    completed += u32::from(millis >= done_at);
                    worker.end_hold(now, hold);
                    continue;
                }
                // The job's write.
                let previous = ledger.insert(partition, (index, hold.token()));
                if previous.is_some_and(|(owner, token)| owner != index && token >= hold.token()) {
                    return Err(format!(
                        "seed {seed}: partition {partition} has two owners at {millis} ms"
                    ));
                }
                jobs[index].insert(partition, (hold, done_at));
            }
        }

        // Messages are delayed, reordered and lost. The worker times its requests out by itself.
        for (index, message) in sent {
            if millis >= cut_off_until[index] && random(20) != 0 {
                network.push((millis + random(100), index, message));
            }
        }
    }
    Ok(completed)
}

#[test]
fn jobs_get_done_and_no_task_has_two_owners() {
    for seed in 0..20 {
        let completed = run(seed, true).unwrap();
        assert!(completed > 50, "seed {seed}: only {completed} jobs");
    }
    assert!(
        (0..20).any(|seed| run(seed, false).is_err()),
        "the test must catch a loop that ignores its holds"
    );
}
