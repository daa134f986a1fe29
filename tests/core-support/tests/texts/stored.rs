//! The current code reads the texts of `Table` and `Notes` that releases have stored. The samples
//! are in `tests/stored`.

mod format_2;
mod format_3;
mod format_4;
mod format_5;
mod format_6;

use std::time::Duration;

use n_and_i_core::partitions::placement::{Diagnostic, Placer};
use n_and_i_core::partitions::{
    Answer, Notes, Renewed, Request, Says, Table, View, ViewReply, ViewRequest,
};
use n_and_i_core::{Instant, ServerTime};

/// A store that has opened a sample. Its clock stands still, so no lease, trial or probation ends.
struct Store {
    table: Option<Table>,
    notes: Notes,
    now: ServerTime,
}

impl Store {
    /// `micros` is the time on the store's clock.
    fn open(table: &str, notes: &str, micros: u64) -> Self {
        Self {
            table: Some(table.parse().unwrap()),
            notes: notes.parse().unwrap(),
            now: ServerTime::from_micros(micros),
        }
    }

    fn answer(&mut self, request: &ViewRequest) -> ViewReply {
        self.notes.answer(self.table.as_ref(), request, self.now)
    }

    fn view(&mut self) -> View {
        match self.answer(&ViewRequest::Read) {
            ViewReply::View(view) => *view,
            reply => panic!("{reply:?}"),
        }
    }

    /// Renews the lease of the table's `worker`-th worker. The request has an outdated revision, so
    /// that the answer carries the assignment.
    fn renew(&mut self, worker: usize, number: u64) -> Renewed {
        let view = self.view();
        let worker = &view.workers[worker];
        let mut request = Request::new(worker.id, Says::Stays);
        request.era = Some(view.era);
        request.number = number;
        request.revision = 1;
        request.planned = Some(worker.partitions.clone());
        let mut answer = Table::answer(&mut self.table, view.terms, &request, self.now, Some(0));
        self.notes.annotate(self.table.as_ref(), worker.id, &mut answer);
        let Answer::Renewed(renewed) = answer else { panic!("{answer:?}") };
        renewed
    }

    /// Runs the table's second worker with the current code for a minute, and returns the view with
    /// its plan. Calls `check` after each second.
    fn plan(&mut self, mut placer: Placer, mut check: impl FnMut(u64, &Placer)) -> View {
        let before = self.view();
        let mut diagnostics = Vec::new();
        for second in 0..60 {
            let now = Instant::from_elapsed(Duration::from_secs(second));
            placer.handle_renewal(now, &self.renew(1, 1000 + second), false);
            while let Some(request) = placer.poll_request(now) {
                placer.handle_reply(now, self.answer(&request));
            }
            diagnostics.extend(std::iter::from_fn(|| placer.poll_diagnostic()));
            check(second, &placer);
        }
        assert!(diagnostics.contains(&Diagnostic::FollowsPlan), "{diagnostics:?}");
        assert!(!diagnostics.contains(&Diagnostic::ReplacedDamagedPlan), "{diagnostics:?}");
        let after = self.view();
        assert!(after.plan.stamp > before.plan.stamp, "the worker must have planned");
        after
    }
}
