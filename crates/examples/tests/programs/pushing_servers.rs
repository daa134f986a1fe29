//! The task of `gateway-service`, whose devices push their readings, in virtual time.

mod server;

use std::convert::Infallible;

use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_test_support::{Log, Server};
use n_and_i_tokio::tasks::TaskSource;

use crate::gateway::stand_ins::PgPool;
use server::Step::{self, Flood, Send, Wait};
use server::{LOGINS, SCRIPT};

/// All tests share the task's semaphore. If one had to wait for another, its clock would advance.
const POOL_SIZE: u32 = 100;

mod device {
    use std::time::Duration;

    use n_and_i_tokio::{BoxError, tasks::Task};
    use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
    use tokio::{select, sync::Semaphore, time::Instant, time::timeout};

    use super::server::{Connect, TcpStream};
    use crate::gateway::stand_ins::{PgPool, query, write};

    include!(concat!(env!("OUT_DIR"), "/pushing-task.rs"));
}

/// What has happened to a task.
#[derive(Debug)]
struct Outcome {
    logins: usize,
    warnings: Vec<String>,
}

/// Runs one task for this many seconds after its first login, and then stops its worker.
async fn run(seconds: f64, script: &'static [Step]) -> Outcome {
    let log = Log::default();
    let _subscriber = tracing::subscriber::set_default(log.clone());
    SCRIPT.set(script);
    LOGINS.set(0);
    let peers = join(Server::new().link(), partitions(1));
    let handle = peers.handle();
    let login = || (Some(String::new()), Some(String::new()));
    let rows = TaskSource::new(async move |_| Ok::<_, Infallible>([(0, login())]));
    let worker = tokio::spawn(peers.run_tasks(rows, |task| device::serve(&PgPool, task)));
    while LOGINS.get() == 0 {
        pass(0.1).await;
    }
    pass(seconds).await;
    handle.shutdown();
    worker.await.unwrap().unwrap();
    Outcome { logins: LOGINS.get(), warnings: log.take_warnings() }
}

impl Outcome {
    /// Whether each login has ended in a failure of the task, with this error.
    fn always_failed_with(&self, error: &str) -> bool {
        let is_failure = |line: &&String| line.contains("task failed") && line.contains(error);
        self.warnings.iter().filter(is_failure).count() == self.logins
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_hangs_up_within_3_seconds_fails_the_task_which_backs_off() {
    // A message does not show that the connection works.
    let scripts: [&[Step]; 3] = [&[], &[Send(b"42\n"), Wait(0.1)], &[Wait(2.9)]];
    for script in scripts {
        let outcome = run(60.0, script).await;
        assert!(outcome.logins <= 6, "{outcome:?}");
        assert!(outcome.always_failed_with("hung up"), "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_quiet_connection_that_has_lasted_is_replaced_after_a_second_without_a_warning() {
    // The task itself replaces the last of these connections, after 90 seconds of silence.
    let cases: [(&[Step], f64); 3] =
        [(&[Wait(5.0)], 6.0), (&[Wait(45.0)], 46.0), (&[Wait(999.0)], 91.0)];
    for (script, period) in cases {
        let outcome = run(5.5 * period, script).await;
        assert_eq!((outcome.logins, outcome.warnings), (6, vec![]), "{period} s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_line_that_is_too_long_fails_the_task_even_on_a_connection_that_has_lasted() {
    let outcome = run(5.5, &[Wait(5.0), Flood(33), Wait(999.0)]).await;
    assert!(outcome.always_failed_with("over 1 KiB"), "{outcome:?}");
}
