//! Processes of the HTTP service `scores`.

use n_and_i_test_support::{RedisServer, eventually};
use tempfile::TempDir;

use super::program;
use crate::http::client::{Replica, get};
use crate::http::message::Message;

/// One player in each partition.
pub(crate) const PLAYERS: u64 = 6;

/// What the replicas of one group share.
pub(crate) struct Service {
    server: RedisServer,
    /// Has the database.
    directory: TempDir,
}

impl Service {
    pub(crate) fn new() -> Self {
        Self { server: RedisServer::start(), directory: tempfile::tempdir().unwrap() }
    }

    /// Starts a replica. With `published`, the others forward to that address instead of its own.
    pub(crate) fn start(&self, published: Option<&str>) -> Replica {
        let mut command = program("scores", self.directory.path());
        Replica::start(command.arg(self.server.url()).args(published))
    }
}

impl Replica {
    pub(crate) fn worker_id(&self) -> String {
        eventually("the worker has an id", || {
            let id = self.ask(&get("/worker")).body;
            (!id.is_empty()).then_some(id)
        })
    }

    /// Waits until this replica owns half of the players.
    pub(crate) fn wait_for_half(&self) {
        // A replica does not forward a request that is marked as forwarded.
        let is_foreign = |player: &u64| {
            let request = get(&format!("/scores/{player}"));
            let marked = request.replacen("\r\n", "\r\nn-and-i-forwarded: /\r\n", 1);
            Message::read(self.send(&marked)).status() != "200"
        };
        eventually("the replica owns half of the players", || {
            let foreign = (0..PLAYERS).filter(is_foreign).count();
            (foreign as u64 == PLAYERS / 2).then_some(())
        });
    }
}

pub(crate) fn submit(player: u64, score: u64) -> String {
    let length = score.to_string().len();
    let headers = format!("host: game.example\r\ncontent-length: {length}\r\n");
    format!("POST /scores/{player} HTTP/1.1\r\n{headers}\r\n{score}")
}
