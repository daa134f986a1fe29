//! The guide's test of a loop around `RedisWorker`, as users copied it from `33865cb8`.

use n_and_i::pairs::{Action, RedisWorker};
use n_and_i_sim::embedding::LoopTest;
use std::{error::Error, time::Duration};

#[test]
fn the_loop_keeps_the_rules() -> Result<(), Box<dyn Error>> {
    let config = n_and_i::Config::new("jobs", Duration::from_secs(5))?;
    // Six tasks. `strict` also checks fencing tokens and hand-offs.
    LoopTest::pairs(&config, 6).strict().run(|host| {
        let mut worker = RedisWorker::new(&config, host.now());
        let mut sent = None;
        // One turn of the loop. Returns when to run again, or `None` to exit.
        move || {
            if let Some(reply) = host.receive_reply()
                && let Some(command) = sent.take()
            {
                worker.handle_reply(host.now(), command, reply);
            }
            if host.is_shutting_down() {
                worker.handle_leave(host.now());
            }
            let timer = loop {
                match worker.poll(host.now()) {
                    Action::Send(command) => host.send_command(sent.insert(command)),
                    Action::ScheduleAt(timer) => break timer,
                    Action::Stopped => return None,
                    action => println!("{action:?}"),
                }
            };
            for task in 0..6 {
                if sent.is_none()
                    && let Some(job) = worker.begin_job(host.now(), task)
                {
                    // Read and compute here.
                    if job.may_finish(host.now()) {
                        host.write(task, job.token());
                        host.complete(task);
                    }
                }
            }
            Some(timer)
        }
    })?;
    Ok(())
}
