//! Views with a fault.

use n_and_i::partitions::{Answer, Note, Request, ViewReply, ViewRequest, ViewVersion};
use n_and_i::{Group, LeaseStore, MemoryRegistry, RegistrationError};
use n_and_i_contract::{Check, Contract};
use n_and_i_tokio::Tokio;

use super::fault::Fault;
use super::registry::Broken;

#[derive(Clone, Copy, PartialEq, Debug)]
enum ViewFault {
    ConstantVersion,
    RestlessVersion,
    HidesNoteNumber,
    TrimsNotes,
    HidesCommand,
    PublishesReports,
}

#[derive(Clone)]
struct BrokenView(MemoryRegistry, ViewFault);

impl LeaseStore for BrokenView {
    const KIND: &'static str = "broken";

    async fn execute(&self, group: &Group, request: Request) -> Result<Answer, RegistrationError> {
        let mut answer = self.0.execute(group, request).await?;
        if let Answer::Renewed(renewed) = &mut answer {
            match self.1 {
                ViewFault::ConstantVersion => renewed.version = Some(ViewVersion::of(0)),
                ViewFault::RestlessVersion => {
                    renewed.version = Some(ViewVersion::of(renewed.number));
                }
                ViewFault::HidesNoteNumber => renewed.note = 0,
                ViewFault::HidesCommand => renewed.advice.command = None,
                _ => {}
            }
        }
        Ok(answer)
    }

    async fn execute_view(
        &self,
        group: &Group,
        mut request: ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        if let (ViewFault::TrimsNotes, ViewRequest::Publish { note, .. }) = (self.1, &mut request) {
            *note = Note::new(note.number(), note.text().trim()).unwrap();
        }
        if let (ViewFault::PublishesReports, ViewRequest::Report { worker, note }) =
            (self.1, &request)
        {
            request = ViewRequest::Publish { worker: *worker, note: note.clone() };
        }
        self.0.execute_view(group, request).await
    }
}

#[tokio::test(start_paused = true)]
async fn each_fault_in_views_is_found_by_its_check() {
    for fault in [
        ViewFault::ConstantVersion,
        ViewFault::RestlessVersion,
        ViewFault::HidesNoteNumber,
        ViewFault::TrimsNotes,
        ViewFault::HidesCommand,
        ViewFault::PublishesReports,
    ] {
        // The inner registry is sound, and runs on Tokio's paused clock.
        let registry = BrokenView(Broken::new(Fault::NoHandOffs).inner, fault);
        let report = Contract::new()
            .check_partitions(Tokio::with_tokio_clock(), async || registry.clone())
            .await;
        let breaches = report.expect_err("it is broken");
        assert_eq!(super::found(&breaches, true), [Check::View].into(), "{fault:?}: {breaches}");
    }
}
