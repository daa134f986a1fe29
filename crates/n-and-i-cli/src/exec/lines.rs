//! The worker process for `--json-lines`: one long-running program serves all partitions.
//!
//! Each partition task hands its partition to the [machine], and returns when the machine releases it. The [runner]
//! connects the machine to the program.

mod machine;
mod messages;
mod pipes;
mod runner;
mod shared;

use std::io;
use std::pin::pin;
use std::process::ExitCode;

use n_and_i::{Config, Partitions, boot_time};

use crate::exec::link::{Notices, parent_socket};
use crate::exec::processes::Processes;
use crate::exec::worker::forward_stop_requests;
use crate::exec::{Exec, TIME_TO_KILL, conclude};
use runner::Runner;
use shared::Shared;

/// Runs the program until a shutdown or its final exit.
pub(super) async fn run(exec: &Exec, config: Config<Partitions>) -> io::Result<ExitCode> {
    let mut socket = parent_socket()?;
    let (mut orders, notices) = socket.split();
    let processes = Processes::adopt()?;
    // The machine enforces the time to finish. If this thread hangs, the supervisor's deadline is up to a lease later.
    // The library's own timeout must come after both.
    let margin = 2 * config.group().interval() + TIME_TO_KILL;
    let release_after = config.group().time_to_finish().saturating_add(margin);
    let config = config.with_time_to_finish(release_after);
    let Some(peers) = exec.place.join_quietly(config, &mut orders).await? else {
        return Ok(ExitCode::SUCCESS);
    };
    let handle = peers.handle();
    let shared = Shared::new(exec.group.group(), &handle);
    let mut runner = Runner::new(exec, &shared, Notices::new(notices), processes);
    let stop = || {
        shared.update(|machine| machine.handle_stop(boot_time()));
        handle.stop();
    };
    // Dropping the tasks releases their partitions, so they must outlive the program.
    let mut tasks = pin!(peers.run_each(|partition| shared.hold(partition)));
    let program = async {
        let end = runner.run().await;
        // A second request would cut the shutdown short.
        if !shared.machine().is_stopping() {
            stop();
        }
        end.map_or(ExitCode::SUCCESS, |end| conclude(exec, &end))
    };
    tokio::select! {
        biased;
        () = forward_stop_requests(orders, stop) => {}
        (code, _) = async { tokio::join!(program, &mut tasks) } => return Ok(code),
    }
    // The supervisor is gone.
    runner.processes.kill_all().await;
    Ok(ExitCode::FAILURE)
}
