//! Random requests for notes, plans and commands, with which tests compare a store to the reference
//! implementation.

use n_and_i::partitions::{Note, Notes, Proposal, Request, Table, ViewReply, ViewRequest};
use n_and_i::{ServerTime, WorkerId};

/// Returns a request that `seed` selects, usually in the name of the worker that sent `after`. Some
/// requests are deliberately outdated, or name an unknown worker.
pub fn advice_request(
    notes: &mut Notes,
    table: Option<&Table>,
    after: &Request,
    mut seed: u64,
) -> Option<ViewRequest> {
    let reply = notes.answer(table, &ViewRequest::Read, ServerTime::from_micros(0));
    let ViewReply::View(view) = reply else { return None };
    let mut draw = |choices: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) % choices
    };
    let text = |choice: u64| match choice {
        0 => String::new(),
        _ => format!(" p {} o'clock \\ \"%s\" {{,}} ", after.number + choice),
    };
    let worker = if draw(8) == 0 { WorkerId::from_u128(0xdead) } else { after.worker };
    let lag = u64::from(draw(4) == 0);
    Some(match draw(4) {
        0 => {
            let note = Note::new(1 + draw(after.number + 1), text(draw(3))).ok()?;
            ViewRequest::Report { worker, note }
        }
        1 => {
            let ids = view.workers.iter().map(|worker| worker.id).step_by(2).chain([worker]);
            let ids: Vec<_> = ids.filter(|_| draw(3) > 0).collect();
            let parts = ids.into_iter().map(|id| (id, text(draw(3)))).collect();
            let (header, body) = (text(draw(3)), (draw(2) == 0).then(|| text(draw(3))));
            ViewRequest::Propose(Proposal::new(view.plan.stamp ^ lag, header, body, parts).ok()?)
        }
        2 => {
            let expected = view.command_stamp ^ lag;
            ViewRequest::Command { era: after.era?, expected, worker, drain: draw(2) == 0 }
        }
        _ => ViewRequest::ReadPart { worker },
    })
}
