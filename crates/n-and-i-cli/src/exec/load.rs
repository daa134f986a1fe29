//! Load reports from programs.
//!
//! Without `--socket` or `--json-lines`, the program reports load by writing lines such as `3 1500`
//! to a pipe. Short writes to a pipe are atomic, so all of a worker's programs and their children
//! can share the same pipe. Unlike a regular file, a pipe needs no writable directory, and leaves
//! nothing behind.

use std::io::{self, BufRead, BufReader, PipeWriter, Read};
use std::os::fd::AsRawFd;
use std::{mem, thread};

use n_and_i::Handle;

use crate::escape;
use crate::exec::Exec;

/// The environment variable that tells the program where to write its load reports.
pub(super) const LOAD_FILE: &str = "N_AND_I_LOAD_FILE";
/// The longest report, including its newline.
const LINE_BYTES: u64 = 512;

/// The pipe for load reports. The reports are passed on to the library until this value is dropped.
pub(super) struct LoadFile {
    pub(super) path: String,
    _pipe: Option<PipeWriter>,
}

impl LoadFile {
    /// Opens the pipe. Without load balancing, the path is `/dev/null` instead, so that a program
    /// that reports load can run unchanged in any group.
    pub(super) fn open(exec: &Exec, handle: Handle) -> io::Result<Self> {
        let count = match exec.group.group().partitions() {
            Some(count) if exec.balances_load => count,
            _ => return Ok(Self { path: "/dev/null".into(), _pipe: None }),
        };
        let (reader, writer) = io::pipe()?;
        let mut reports = LoadReports::new(handle, count);
        thread::Builder::new()
            .name("load".into())
            .spawn(move || read_lines(BufReader::new(reader), |line| reports.record_line(line)))?;
        Ok(Self { path: path_of(&writer)?, _pipe: Some(writer) })
    }
}

fn path_of(pipe: &PipeWriter) -> io::Result<String> {
    if cfg!(target_os = "linux") {
        // This path also works in descendants that close their inherited descriptors.
        let process = std::fs::canonicalize("/proc/self")?;
        return Ok(format!("{}/fd/{}", process.display(), pipe.as_raw_fd()));
    }
    rustix::io::fcntl_setfd(pipe, rustix::io::FdFlags::empty())?;
    Ok(format!("/dev/fd/{}", pipe.as_raw_fd()))
}

/// Passes each line to `deliver`, including its newline. A line that is longer than `LINE_BYTES` is
/// truncated, and so has no newline.
fn read_lines(mut input: impl BufRead, mut deliver: impl FnMut(&str)) -> io::Result<()> {
    let mut line = Vec::new();
    while input.by_ref().take(LINE_BYTES).read_until(b'\n', &mut line)? > 0 {
        deliver(&String::from_utf8_lossy(&line));
        if !line.ends_with(b"\n") {
            input.skip_until(b'\n')?;
        }
        line.clear();
    }
    Ok(())
}

fn parse(line: &str) -> Option<(i32, f64)> {
    let (partition, amount) = line.strip_suffix('\n')?.trim().split_once(char::is_whitespace)?;
    Some((partition.parse().ok()?, amount.trim_start().parse().ok()?))
}

/// Records a program's load reports. Only the first invalid report causes a warning, because a
/// program that reports after each job would otherwise flood the log.
pub(super) struct LoadReports {
    handle: Handle,
    partitions: i32,
    has_warned: bool,
}

impl LoadReports {
    pub(super) fn new(handle: Handle, partitions: i32) -> Self {
        Self { handle, partitions, has_warned: false }
    }

    /// Records a report if the partition exists. The amount is validated by the library.
    pub(super) fn record(&mut self, partition: i32, amount: f64) {
        if (0..self.partitions).contains(&partition) {
            self.handle.record_load(partition, amount);
        } else {
            let last = self.partitions - 1;
            self.warn(format_args!("partition is {partition}, must be from 0 to {last}"));
        }
    }

    fn record_line(&mut self, line: &str) {
        match parse(line) {
            Some((partition, amount)) => self.record(partition, amount),
            None if line.trim().is_empty() => {}
            None => self.warn(format_args!(
                "line is {:?}, must be a partition and an amount, such as \"3 1500\"",
                line.trim_end()
            )),
        }
    }

    fn warn(&mut self, error: std::fmt::Arguments<'_>) {
        if !mem::replace(&mut self.has_warned, true) {
            tracing::warn!(error = %escape::line(error), "load report ignored");
        }
    }
}

#[cfg(test)]
mod tests {
    use n_and_i_core_support::damage::search;
    use n_and_i_test_support::paused::{join, partitions};
    use n_and_i_test_support::{Log, Server};
    use tracing::Level;

    use super::*;

    #[test]
    fn a_bad_line_does_not_affect_the_next() {
        let long = format!("1 {} 2\n", "0".repeat(511));
        let input = [b" 3\t 1.5e3\r\n\xff 1\n7\n1 2 3\n", long.as_bytes(), b"0 2\n4 1"].concat();
        let mut reports = Vec::new();
        read_lines(&input[..], |line| reports.push(parse(line))).unwrap();
        assert_eq!(reports, [Some((3, 1500.0)), None, None, None, None, Some((0, 2.0)), None]);
    }

    #[test]
    fn a_report_survives_a_damaged_line_before_it() {
        search(|damage| {
            let partition = i32::try_from(damage.random.below(65_536)).unwrap();
            let amount = f64::from(partition) / 7.0;
            let valid = format!("\n{partition} {amount}\n");
            let input = [damage.bytes(b"3 1500.5"), valid.into_bytes()].concat();
            let mut last = None;
            read_lines(&input[..], |line| last = parse(line)).unwrap();
            assert_eq!(last, Some((partition, amount)));
        });
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_first_invalid_report_is_logged() {
        let peers = join(Server::new().link(), partitions(4));
        for (invalid, named) in [("4 1\n", "is 4,"), ("-1 1\n", "is -1,"), ("3 much\n", "3 much")] {
            let log = Log::default();
            let _logging = tracing::subscriber::set_default(log.clone());
            let mut reports = LoadReports::new(peers.handle(), 4);
            for line in ["0 1\n", "3 1500\n", " \n", invalid, "9 1\n", "nonsense\n"] {
                reports.record_line(line);
            }
            let [event] = &log.events()[..] else { panic!("{:?}", log.events()) };
            assert_eq!((event.level, &*event.message), (Level::WARN, "load report ignored"));
            assert!(event.fields["error"].contains(named), "{event:?}");
        }
    }
}
