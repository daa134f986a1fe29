//! Compares the script's notes, views and versions with those of `Notes`.

use std::collections::BTreeSet;

use n_and_i::partitions::{Answer, Note, Request, View, ViewReply, ViewRequest, ViewVersion};
use n_and_i::{Group, ServerTime, WorkerId};
use n_and_i_core::partitions::{Era, Notes, Table};

use super::staged::Staged;

/// The previous observations, against which a change of version is checked.
#[derive(Default)]
pub(super) struct Views {
    /// The script's version and the model's.
    versions: Option<[Option<ViewVersion>; 2]>,
    view: Option<Box<View>>,
}

impl Views {
    /// Asserts that the script's view version changes exactly when the model's does. The values
    /// themselves differ, so this copies the script's into `expected` for the comparison of
    /// answers.
    pub(super) fn align_version(&mut self, found: &Answer, expected: &mut Answer) {
        let (Answer::Renewed(found), Answer::Renewed(expected)) = (found, expected) else { return };
        assert!(found.version.is_some());
        if let Some([script, model]) = self.versions.replace([found.version, expected.version]) {
            assert_eq!(found.version == script, expected.version == model, "{found:?}");
        }
        expected.version = found.version;
    }

    /// Checks that the owners change only with the version, whichever release changed them.
    pub(super) fn check_owners(&mut self, redis: &mut Staged<'_>, group: &Group) {
        let ViewReply::View(view) = redis.view(group, &ViewRequest::Read) else {
            panic!("no view")
        };
        if let Some(before) = self.view.as_ref().filter(|before| before.version == view.version) {
            assert_eq!(owners(before), owners(&view));
        }
        self.view = Some(view);
    }
}

/// The fencing tokens that workers have brought along when they joined, as after data loss. No
/// grant gave them these, so the changes of the group need not list them.
#[derive(Default)]
pub(super) struct BroughtTokens(BTreeSet<(WorkerId, i64)>);

impl BroughtTokens {
    /// Records the request's token if the request has added a record with it.
    pub(super) fn observe(
        &mut self,
        request: &Request,
        before: Option<&Table>,
        after: Option<&Table>,
    ) {
        let record = era_and_token(after, request.worker);
        let is_new = record != era_and_token(before, request.worker);
        if is_new && record.is_some_and(|(_, token)| token == request.token) {
            self.0.insert((request.worker, request.token));
        }
    }

    /// Removes the workers that the reference lists only for such a token, unless the script lists
    /// them too. The reference compares tokens, while the script reads its log of grants.
    pub(super) fn excuse(
        &self,
        request: &ViewRequest,
        found: &ViewReply,
        expected: &mut ViewReply,
    ) {
        let (
            ViewRequest::ReadChanges { workers: named, .. },
            ViewReply::Changes { view: found, .. },
            ViewReply::Changes { view: expected, .. },
        ) = (request, found, expected)
        else {
            return;
        };
        expected.workers.retain(|worker| {
            let is_required =
                named.contains(&worker.id) || !self.0.contains(&(worker.id, worker.token));
            is_required || found.workers.iter().any(|listed| listed.id == worker.id)
        });
    }
}

/// Returns the table's era and the worker's fencing token, if the table has a record of the worker.
fn era_and_token(table: Option<&Table>, worker: WorkerId) -> Option<(Era, i64)> {
    let reply = Notes::default().answer(table, &ViewRequest::Read, ServerTime::from_micros(0));
    let ViewReply::View(view) = reply else { return None };
    let record = view.workers.iter().find(|record| record.id == worker)?;
    Some((view.era, record.token))
}

fn owners(view: &View) -> Vec<(WorkerId, String)> {
    let owners = view.workers.iter().filter(|worker| !worker.partitions.is_empty());
    let mut owners: Vec<_> =
        owners.map(|worker| (worker.id, worker.partitions.to_string())).collect();
    owners.sort();
    owners
}

/// Returns the view request that follows some lease requests. Every third note is outdated.
pub(super) fn following(request: &Request) -> Option<ViewRequest> {
    let number = if request.number.is_multiple_of(3) { 1 } else { request.number };
    match request.number % 13 {
        3 => {
            let note = Note::new(number, format!(" grüße %s {} ", request.number)).ok()?;
            Some(ViewRequest::Publish { worker: request.worker, note })
        }
        5 => Some(ViewRequest::Read),
        1 | 9 => {
            let workers = vec![request.worker, WorkerId::from_u128(0xdead)];
            Some(ViewRequest::ReadChanges { era: request.era?, token: request.token, workers })
        }
        _ => None,
    }
}

/// Compares the replies to the view request that followed `answer`.
pub(super) fn compare(answer: &Answer, found: &ViewReply, mut expected: ViewReply) {
    let mut found = found.clone();
    match (&mut found, &mut expected) {
        // The script's log of grants need not reach back to the request's token.
        (ViewReply::Version(_), ViewReply::Version(_) | ViewReply::Changes { .. }) => return,
        (ViewReply::Changes { view: found, .. }, ViewReply::Changes { view: expected, .. }) => {
            found.workers.sort_by_key(|worker| worker.id);
            expected.workers.sort_by_key(|worker| worker.id);
        }
        _ => {}
    }
    let found = &found;
    if let (ViewReply::View(found), ViewReply::View(expected))
    | (ViewReply::Changes { view: found, .. }, ViewReply::Changes { view: expected, .. }) =
        (found, &mut expected)
    {
        if let Answer::Renewed(renewed) = answer {
            assert_eq!(renewed.version, Some(found.version));
        }
        expected.version = found.version;
        // Only Redis stores names and estimates which workers are silent, so copy those fields.
        for (found, expected) in found.workers.iter().zip(&mut expected.workers) {
            // A plain renewal carries no name, and may readmit an evicted worker.
            assert!(matches!(found.name.as_deref(), Some("w" | "-")), "{found:?}");
            (expected.name, expected.is_silent) = (found.name.clone(), found.is_silent);
        }
    }
    assert_eq!(*found, expected);
}
