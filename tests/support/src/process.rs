//! A child process of a test, with its output captured.

use std::fs::read_to_string;
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

use crate::wait::eventually;

/// A child process. It is killed when this is dropped.
#[derive(Debug)]
pub struct Process {
    child: Child,
    output: NamedTempFile,
}

impl Process {
    /// Starts the command with an empty standard input.
    pub fn start(command: &mut Command) -> Self {
        Self::start_with_input(command, Stdio::null())
    }

    /// Starts the command with this standard input.
    pub fn start_with_input(command: &mut Command, input: impl Into<Stdio>) -> Self {
        let output = NamedTempFile::new().expect("a file for the output");
        let [out, err] = [(); 2].map(|()| output.as_file().try_clone().expect("another handle"));
        let child = command.stdin(input).stdout(out).stderr(err).spawn();
        Self { child: child.expect("the program starts"), output }
    }

    /// Returns the complete lines that the process has written so far, to stdout or stderr.
    pub fn lines(&self) -> Vec<String> {
        let text = read_to_string(self.output.path()).expect("the output is text");
        let complete = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        complete.map(str::to_owned).collect()
    }

    /// Whether one of its lines contains this.
    pub fn says(&self, text: &str) -> bool {
        self.lines().iter().any(|line| line.contains(text))
    }

    /// Sends it a signal.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("the process takes signals");
    }

    /// Waits until it has ended.
    pub fn end(&mut self) -> ExitStatus {
        eventually("the process ends", || self.child.try_wait().expect("it can be waited for"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let lines = self.lines();
            let latest = &lines[lines.len().saturating_sub(100)..];
            eprintln!("process {} wrote:\n{}", self.child.id(), latest.join("\n"));
        }
        // Fails only if it has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
