//! Three machines that share by pairs, their jobs and counters in memory, on a fake clock and a faulty network.

use std::collections::BTreeMap;
use std::time::Duration;

use n_and_i::MemoryCounters;
use n_and_i_core::{
    AttemptId, Failure, Instant, Machine, Output, Reply, ServerTime, Stamp, Timing,
};

enum Message {
    Register(AttemptId, Option<ServerTime>),
    Reply(AttemptId, Result<Reply, Failure>),
}

struct Job {
    token: u64,
    deadline: Instant,
    done_at: u64,
}

/// Runs three workers for a minute. Returns the number of completed jobs.
fn run(seed: u64, checks_deadlines: bool) -> Result<u32, String> {
    let mut state = seed;
    let mut random = |below: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) % below
    };
    let timing = Timing::new(Duration::from_secs(2), Timing::DEFAULT_GAP).unwrap();
    let mut machines = [(); 3].map(|()| Machine::new(timing, Instant::ORIGIN));
    let mut jobs: [BTreeMap<u64, Job>; 3] = Default::default();
    let mut counters = MemoryCounters::new(timing);
    let mut network: Vec<(u64, usize, Message)> = Vec::new();
    let mut cut_off_until = [0; 3];
    let mut ledger = BTreeMap::new();
    let mut completed = 0;

    for millis in (0..60_000).step_by(20) {
        let now = Instant::from_elapsed(Duration::from_millis(millis));
        let at = ServerTime::from_micros(1_800_000_000_000_000 + millis * 1_000);
        if random(1_000) == 0 {
            cut_off_until[usize::try_from(random(3)).unwrap()] = millis + random(6_000);
        }
        let mut sent = Vec::new();
        for (_, index, message) in network.extract_if(.., |(due, ..)| *due <= millis) {
            // The machine rejects a reply that comes too late, and stays unchanged.
            match message {
                Message::Register(attempt, not_after) => {
                    let stamp = Stamp::from_u128(random(1 << 31).into());
                    sent.push((
                        index,
                        Message::Reply(attempt, counters.register(at, stamp, not_after)),
                    ));
                }
                Message::Reply(attempt, Ok(reply)) => {
                    _ = machines[index].handle_reply(now, attempt, reply);
                }
                Message::Reply(attempt, Err(failure)) => {
                    _ = machines[index].handle_failure(now, attempt, failure);
                }
            }
        }

        for (index, machine) in machines.iter_mut().enumerate() {
            machine.handle_timeout(now);
            while let Some(output) = machine.poll_output() {
                if let Output::Register { attempt, not_after } = output {
                    sent.push((index, Message::Register(attempt, not_after)));
                }
            }
            for task in 0..6 {
                let lease =
                    machine.lease().filter(|lease| now < lease.ends && lease.share.owns(task));
                let job = jobs[index].remove(&task).or_else(|| {
                    Some(Job {
                        token: lease?.stage,
                        deadline: lease?.drain_until,
                        done_at: millis + random(5_000),
                    })
                });
                let Some(mut job) = job else { continue };
                if millis >= job.done_at || (checks_deadlines && now >= job.deadline) {
                    completed += u32::from(millis >= job.done_at);
                    continue;
                }
                job.deadline = lease.map_or(job.deadline, |lease| lease.drain_until);
                // The job's write.
                let previous = ledger.insert(task, (index, job.token));
                if previous.is_some_and(|(owner, token)| owner != index && token >= job.token) {
                    return Err(format!("seed {seed}: task {task} has two owners at {millis} ms"));
                }
                jobs[index].insert(task, job);
            }
        }

        for (index, message) in sent {
            if millis >= cut_off_until[index] && random(100) != 0 {
                network.push((millis + random(40), index, message));
            }
        }
    }
    Ok(completed)
}

#[test]
fn jobs_get_done_and_no_task_has_two_owners() {
    for seed in 0..20 {
        let completed = run(seed, true).unwrap();
        assert!(completed > 10, "seed {seed}: only {completed} jobs");
    }
    assert!(
        (0..20).any(|seed| run(seed, false).is_err()),
        "the test must catch a loop that ignores its deadlines"
    );
}
