//! Runs and restarts the program, and carries out the machine's decisions.

use std::io;
use std::process::ExitStatus;

use n_and_i::boot_time;
use tokio::task::yield_now;
use tokio::time::{self, sleep};

use super::machine::{Action, Rejection};
use super::messages::Message;
use super::pipes::{Input, Output};
use super::shared::Shared;
use crate::exec::alarm::alarm;
use crate::exec::backoff::Backoff;
use crate::exec::crashes::RunEvent;
use crate::exec::link::Notices;
use crate::exec::processes::Processes;
use crate::exec::program::{End, command, refused};
use crate::exec::{Exec, Restart, exit_code};

pub(super) struct Runner<'a> {
    exec: &'a Exec,
    shared: &'a Shared,
    notices: Notices<'a>,
    pub(super) processes: Processes,
}

impl<'a> Runner<'a> {
    pub(super) fn new(
        exec: &'a Exec,
        shared: &'a Shared,
        notices: Notices<'a>,
        processes: Processes,
    ) -> Self {
        Self { exec, shared, notices, processes }
    }

    /// Runs the program until its final exit. Returns `None` after a shutdown between two runs.
    pub(super) async fn run(&mut self) -> Option<End> {
        let mut backoff = Backoff::new();
        loop {
            tokio::select! {
                biased;
                () = self.shared.stopping() => return None,
                () = backoff.wait() => {}
            }
            let started = time::Instant::now();
            self.shared.crashes.borrow_mut().record(RunEvent::Started);
            let exit = match self.run_once().await {
                Ok(exit) => exit,
                Err(error) => return Some(refused(&error)),
            };
            tracing::info!(%exit, "program ended");
            if self.shared.machine().is_stopping() || self.exec.restart == Restart::Never {
                return Some(End { code: exit_code(exit), refusal: None });
            }
            self.shared.crashes.borrow_mut().record(RunEvent::exited(exit, started.elapsed()));
            let delay = backoff.schedule(started.elapsed());
            tracing::warn!(%exit, ?delay, "program ended, to be started again");
        }
    }

    /// Runs the program until its process tree is gone. Fails if it cannot be spawned.
    async fn run_once(&mut self) -> io::Result<ExitStatus> {
        let ((mut input, stdin), (mut output, stdout)) = (Input::open()?, Output::open()?);
        let count = self.exec.group.group().partitions().unwrap_or_default().to_string();
        let command = command(self.exec, &[("N_AND_I_PARTITION_COUNT", count)], stdin, stdout)?;
        self.processes.group = Some(self.processes.start(command)?);
        tracing::info!("program started");

        let is_overdue = self.serve(&mut input, &mut output).await;
        let partition = self.shared.machine().first_unacknowledged();
        self.processes.kill_all().await;
        self.processes.group = None;
        self.shared.machine().handle_death();
        self.report_deadline();
        if is_overdue {
            tracing::warn!(partition, "program killed, it did not acknowledge or exit in time");
        }
        output.finish().await;
        Ok(self.processes.status.expect("the program was a child of this process"))
    }

    /// Exchanges lines until the program exits or misses its deadline. Returns whether it missed the deadline.
    async fn serve(&mut self, input: &mut Input, output: &mut Output) -> bool {
        loop {
            let action = self.shared.machine().poll_action(boot_time());
            match action {
                // Checked first, because the supervisor may have killed the program already.
                Some(Action::Kill) => return true,
                _ if self.processes.status.is_some() => return false,
                Some(Action::CloseInput) => input.close(),
                Some(Action::SendStopSignal) => self.send_stop_signal(),
                None => self.exchange(input, output).await,
            }
        }
    }

    /// Waits for one read, write, change or timeout.
    async fn exchange(&mut self, input: &mut Input, output: &mut Output) {
        let shared = self.shared;
        input.refill(|| shared.machine().poll_event(boot_time()));
        // The supervisor must know the deadline before the program knows the partition.
        self.report_deadline();
        let timeout = shared.machine().poll_timeout();
        tokio::select! {
            biased;
            () = self.processes.child_ended() => {}
            written = input.write() => if written.is_err() {
                shared.machine().handle_disconnect(boot_time());
            },
            messages = output.read() => match messages {
                Some(messages) => messages.into_iter().for_each(|message| self.apply(message)),
                None => shared.machine().handle_disconnect(boot_time()),
            },
            () = shared.changed.notified() => {}
            () = alarm(timeout) => {}
            // Renewals move the deadline without a notification.
            () = sleep(self.exec.group.group().interval() / 16) => {}
        }
        self.report_deadline();
        // A flood of messages must not starve the partition tasks.
        yield_now().await;
    }

    fn apply(&self, message: Message) {
        match message {
            Message::Released { partition, id } => self.release(partition, id),
            Message::Load { partition, amount } => {
                self.shared.loads.borrow_mut().record(partition, amount);
            }
        }
    }

    fn release(&self, partition: i32, id: u64) {
        let Err(rejection) = self.shared.machine().handle_released(partition, id) else { return };
        let (error, expected) = match rejection {
            Rejection::NotHeld => ("the partition was not gained, or is already released", None),
            Rejection::NotLost => ("the partition is not lost: wait for its lost line", None),
            Rejection::WrongId { expected } => {
                ("the id must be that of the partition's latest lost line", Some(expected))
            }
        };
        tracing::error!(partition, id, error, expected, "acknowledgement ignored");
    }

    fn send_stop_signal(&self) {
        self.processes.signal_program(self.exec.stop);
        if self.shared.machine().is_stopping() {
            tracing::info!("program asked to end");
        } else {
            tracing::warn!("program asked to end, it closed its standard input or output");
        }
    }

    fn report_deadline(&mut self) {
        self.notices.report(self.shared.machine().deadline(), self.processes.group);
    }
}
