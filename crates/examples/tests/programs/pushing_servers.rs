//! Tasks whose server pushes messages, in virtual time: the task of `mailboxes`, and that of
//! `gateway` with the loop that its guide shows for devices that push their readings.

mod server;

use std::convert::Infallible;

use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_test_support::{Log, Server};
use n_and_i_tokio::BoxError;
use n_and_i_tokio::tasks::{Task, TaskSource};

use crate::gateway::GUIDE;
use crate::gateway::stand_ins::READINGS;
use server::Step::{self, Flood, Send, Wait};
use server::{LOGINS, SCRIPT};

mod mailboxes {
    use super::server::{Connect, TcpStream};

    include!(concat!(env!("OUT_DIR"), "/mailbox-task.rs"));
}

mod gateway {
    use std::time::Duration;

    use n_and_i_tokio::{BoxError, tasks::Task};
    use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
    use tokio::{select, time::timeout};

    use super::server::{Connect, TcpStream};
    use crate::gateway::stand_ins::{CLAIM, PgPool, STORE, TIMEOUT, query, write};

    include!(concat!(env!("OUT_DIR"), "/gateway-task-for-pushes.rs"));

    pub(super) async fn watch(device: Task<i64, String>) -> Result<(), BoxError> {
        serve(&PgPool, device).await
    }
}

#[derive(Clone, Copy, Debug)]
enum Example {
    Mailboxes,
    Gateway,
}

const EXAMPLES: [Example; 2] = [Example::Mailboxes, Example::Gateway];

/// What has happened to a task.
#[derive(Debug)]
struct Outcome {
    logins: usize,
    warnings: Vec<String>,
}

impl Example {
    async fn watch(self, task: Task<i64, String>) -> Result<(), BoxError> {
        match self {
            Self::Mailboxes => Ok(mailboxes::watch(task).await?),
            Self::Gateway => gateway::watch(task).await,
        }
    }

    /// Runs one task for this many seconds after its first login, and then stops its worker.
    async fn run(self, seconds: f64, script: &'static [Step]) -> Outcome {
        let log = Log::default();
        let _subscriber = tracing::subscriber::set_default(log.clone());
        SCRIPT.set(script);
        LOGINS.set(0);
        let peers = join(Server::new().link(), partitions(1));
        let handle = peers.handle();
        let rows = TaskSource::new(async |_| Ok::<_, Infallible>([(0, String::new())]));
        let worker = tokio::spawn(peers.run_tasks(rows, move |task| self.watch(task)));
        while LOGINS.get() == 0 {
            pass(0.1).await;
        }
        pass(seconds).await;
        handle.shutdown();
        worker.await.unwrap().unwrap();
        Outcome { logins: LOGINS.get(), warnings: log.take_warnings() }
    }
}

impl Outcome {
    /// Whether each login has ended in a failure of the task, with this error.
    fn always_failed_with(&self, error: &str) -> bool {
        let is_failure = |line: &&String| line.contains("task failed") && line.contains(error);
        self.warnings.iter().filter(is_failure).count() == self.logins
    }
}

#[test]
fn the_guide_shows_the_tested_loop() {
    let snippet = include_str!("pushing_servers/snippet.rs");
    assert!(GUIDE.contains(&format!("```rust,ignore\n{snippet}```\n")));
}

#[tokio::test(start_paused = true)]
async fn a_server_that_hangs_up_within_3_seconds_fails_the_task_which_backs_off() {
    // A message does not show that the connection works.
    let scripts: [&[Step]; 3] = [&[], &[Send(b"42\n"), Wait(0.1)], &[Wait(2.9)]];
    for example in EXAMPLES {
        for script in scripts {
            let outcome = example.run(60.0, script).await;
            assert!(outcome.logins <= 6, "{example:?}: {outcome:?}");
            assert!(outcome.always_failed_with("hung up"), "{example:?}: {outcome:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_quiet_connection_that_has_lasted_is_replaced_after_a_second_without_a_warning() {
    // The task itself replaces the last of these connections, after 90 seconds of silence.
    let cases: [(&[Step], f64); 3] =
        [(&[Wait(5.0)], 6.0), (&[Wait(45.0)], 46.0), (&[Wait(999.0)], 91.0)];
    for example in EXAMPLES {
        for (script, period) in cases {
            let outcome = example.run(5.5 * period, script).await;
            assert_eq!((outcome.logins, outcome.warnings), (6, vec![]), "{example:?}, {period} s");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_line_that_is_too_long_fails_the_task_even_on_a_connection_that_has_lasted() {
    for (example, error) in [(Example::Mailboxes, "too long"), (Example::Gateway, "over 1 KiB")] {
        let outcome = example.run(5.5, &[Wait(5.0), Flood(33), Wait(999.0)]).await;
        assert!(outcome.always_failed_with(error), "{example:?}: {outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_line_that_is_not_text_fails_the_task_even_on_a_connection_that_has_lasted() {
    for example in EXAMPLES {
        let outcome = example.run(5.5, &[Wait(5.0), Send(b"\xFC\n"), Wait(999.0)]).await;
        assert!(outcome.always_failed_with("invalid utf-8"), "{example:?}: {outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_gateway_stores_each_complete_reading_as_it_arrives() {
    let script = &[Send(b"1\n2\n3"), Wait(60.0), Send(b"4\n5")];
    let outcome = Example::Gateway.run(60.5, script).await;
    assert_eq!((outcome.logins, outcome.warnings), (1, vec![]));
    assert_eq!(READINGS.take(), [1, 2, 34]);
}
