//! The service's callers. They compare each status with what has really happened to the request.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future::or;
use futures_util::{StreamExt, stream};
use http::header::CONTENT_LENGTH;
use http::request::Parts;
use http::{Request, StatusCode};
use tower::ServiceExt;

use super::network::SharedNetwork;
use super::server::{ABANDONED, Server};
use super::upload::{Uploader, upload};
use crate::Time;
use crate::tests::TASKS;
use crate::tests::ledger::Owner;
use crate::tests::task::Worker;

/// Every request so far. A request's id is its index.
#[derive(Default)]
pub(super) struct Calls {
    records: Vec<Record>,
    /// Counts the requests that must succeed: each holds a clone while it is under way.
    calm: Arc<()>,
}

struct Record {
    length: usize,
    ran_on: Option<Owner>,
    /// Whether the caller was told that the request has not run.
    is_denied: bool,
}

impl Calls {
    pub(super) fn has_calm(&self) -> bool {
        Arc::strong_count(&self.calm) > 1
    }

    /// Records that a handler has got a request. Returns the body that its caller sends.
    pub(super) fn run(&mut self, id: usize, worker: &Worker) -> Bytes {
        let record = &mut self.records[id];
        let earlier = record.ran_on.replace(worker.owner);
        worker.check(earlier.is_none(), &format!("runs twice: request {id}"));
        worker.check(!record.is_denied, &format!("false status: request {id} runs after all"));
        body_of(id, record.length)
    }

    fn begin(&mut self, length: usize) -> usize {
        self.records.push(Record { length, ran_on: None, is_denied: false });
        self.records.len() - 1
    }

    fn end(&mut self, id: usize, status: StatusCode, worker: &Worker) {
        let record = &mut self.records[id];
        let (event, is_true) = match status {
            StatusCode::OK if record.ran_on == Some(worker.owner) => ("local requests", true),
            StatusCode::OK => ("forwarded requests", record.ran_on.is_some()),
            ABANDONED => ("abandoned requests", record.ran_on.is_some()),
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::INTERNAL_SERVER_ERROR => {
                record.is_denied = true;
                ("requests that have not run", record.ran_on.is_none())
            }
            StatusCode::GATEWAY_TIMEOUT if record.ran_on == Some(worker.owner) => {
                ("cancelled handlers", true)
            }
            StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT => ("requests in doubt", true),
            StatusCode::BAD_REQUEST | StatusCode::REQUEST_TIMEOUT => ("failed uploads", true),
            _ => ("requests with another status", false),
        };
        worker.ledger.lock().count(event, 1);
        let ran_on = record.ran_on;
        worker
            .check(is_true, &format!("false status: {status} for request {id}, run on {ran_on:?}"));
    }
}

/// Returns a request's key. Its path is `/<task>/<id>`.
pub(super) fn task_of(head: &Parts) -> Option<u8> {
    head.uri.path().split('/').nth(1)?.parse().ok()
}

pub(super) fn id_of(head: &Parts) -> usize {
    head.uri.path().split('/').nth(2).and_then(|id| id.parse().ok()).expect("the path has an id")
}

fn body_of(id: usize, length: usize) -> Bytes {
    let unit = format!("{id:09};");
    Bytes::from(unit.repeat(length.div_ceil(unit.len()))).slice(..length)
}

/// Sends requests to a worker's server, as a load balancer would.
pub(super) async fn call(server: &Server, worker: &Worker, network: &SharedNetwork) {
    let arrivals = stream::repeat(()).then(|()| {
        let pause = worker.up_to(worker.release.interval);
        worker.time.sleep(pause)
    });
    arrivals.for_each_concurrent(None, |()| request(server, worker, network)).await;
}

async fn request(server: &Server, worker: &Worker, network: &SharedNetwork) {
    let task = u8::try_from(worker.random().index(TASKS.into())).expect("less than TASKS");
    let length = worker.random().pick(&[0, 30, 30, 3_000, 300_000]);
    let declared = if worker.random().chance(0.7) { Some(length as u64) } else { None };
    let id = network.lock().calls.begin(length);
    let calm = if must_succeed(task, worker) {
        Some(Arc::clone(&network.lock().calls.calm))
    } else {
        None
    };

    let (uploader, body) = upload(declared);
    let mut request = Request::post(format!("/{task}/{id}"));
    if let Some(length) = declared {
        request = request.header(CONTENT_LENGTH, length);
    }
    let response = server.service.clone().oneshot(request.body(body).unwrap());
    let uploads = async {
        send_body(body_of(id, length), uploader, server.timeout, worker).await;
        pending().await
    };
    let Ok(response) = or(uploads, response).await;

    let status = response.status();
    worker.note(format_args!("answers request {id} on task {task} with {status}"));
    network.lock().calls.end(id, status, worker);
    // The operator or a consumer may have disturbed the group since the request began.
    if calm.is_some() && worker.ledger.lock().history.is_recovery_due() {
        worker.ledger.lock().count("calm HTTP requests", 1);
        worker.check(status == StatusCode::OK, &format!("not served: request {id} got {status}"));
    }
}

/// In a storm, a caller may stall in the middle of its body, and may then hang up.
async fn send_body(mut body: Bytes, uploader: Uploader, timeout: Duration, worker: &Worker) {
    uploader.send(body.split_to(body.len() / 2));
    if worker.chance_in_storm(0.15) {
        worker.ledger.lock().count("slow callers", 1);
        worker.disturb(timeout);
        worker.time.sleep(worker.up_to(timeout + timeout / 4)).await;
        if worker.random().chance(0.3) {
            return;
        }
    }
    uploader.send(body);
    uploader.finish();
}

/// Returns whether the group has recovered, and nothing excuses a failure to reach the task's
/// owner.
fn must_succeed(task: u8, worker: &Worker) -> bool {
    let ledger = worker.ledger.lock();
    let history = &ledger.history;
    let Some(owner) = ledger.settled_owner(task, worker.release.interval) else { return false };
    let owner_id = Time::worker_id(history.pods[owner.pod].who.id(), owner.worker);
    // Lookups may fail in three cases. The caller is a drained process of an earlier release, or a
    // migration may hide the view, or the saboteur has forged the owner's note.
    !history.pods[worker.owner.pod].is_kept
        && worker.release.moved_from.is_none()
        && !history.shadowed_notes.contains(&owner_id)
}
