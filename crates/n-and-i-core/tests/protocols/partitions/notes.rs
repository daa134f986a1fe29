//! Tests the notes that workers publish in the registry: their size limits, their text format, and
//! when they are lost.

use n_and_i_core::partitions::{
    Answer, InvalidNote, Note, Notes, Renewed, Request, Says, Table, ViewRequest,
};
use n_and_i_core::{ServerTime, WorkerId};
use n_and_i_lease_table_tests::damage::search;
use n_and_i_lease_table_tests::world::terms;

const WORKER: WorkerId = WorkerId::from_u128(7);

#[derive(Clone, Default)]
struct Stored {
    table: Option<Table>,
    notes: Notes,
}

impl Stored {
    /// Sends a request, and repeats it in the era that the table announces.
    fn send_at_micros(&mut self, says: Says, micros: u64) -> Renewed {
        let (mut request, at) = (Request::new(WORKER, says), ServerTime::from_micros(micros));
        (request.number, request.revision) = (micros, 1);
        loop {
            let mut answer = Table::answer(&mut self.table, terms(4), &request, at, Some(1));
            self.notes.annotate(self.table.as_ref(), WORKER, &mut answer);
            match answer {
                Answer::NewEra { era, .. } => request.era = Some(era),
                Answer::Renewed(renewed) => return renewed,
                other => panic!("{other:?}"),
            }
        }
    }

    fn publish_at_micros(&mut self, text: &str, micros: u64) {
        let request = ViewRequest::Publish { worker: WORKER, note: Note::new(1, text).unwrap() };
        self.notes.answer(self.table.as_ref(), &request, ServerTime::from_micros(micros));
    }

    fn with_note(text: &str) -> Self {
        let mut stored = Self::default();
        stored.send_at_micros(Says::Stays, 1);
        stored.publish_at_micros(text, 2);
        assert_eq!(stored.send_at_micros(Says::Stays, 3).note, 1);
        stored
    }
}

#[test]
fn a_note_is_one_bounded_line() {
    assert_eq!(Note::new(0, ""), Err(InvalidNote::Number(0)));
    assert_eq!(Note::new(u64::MAX, ""), Err(InvalidNote::Number(u64::MAX)));
    assert_eq!(Note::new(1, "x".repeat(65_537)), Err(InvalidNote::Length(65_537)));
    let error = Note::new(1, "a\nb").unwrap_err().to_string();
    assert_eq!(error, r"note contains '\n', must have no control characters");
}

#[test]
fn notes_round_trip_through_display_and_parse() {
    for stored in [Stored::default(), Stored::with_note(""), Stored::with_note(" a  ü ")] {
        assert_eq!(stored.notes.to_string().parse(), Ok(stored.notes));
    }
    assert!("0-1 2\nno note".parse::<Notes>().is_err());
}

#[test]
fn damaged_notes_are_refused_or_survive_a_round_trip() {
    let stored = Stored::with_note("address=host:80&weight=2");
    let text = stored.notes.to_string();
    search(|damage| {
        if let Ok(mut notes) = damage.text(&text).parse::<Notes>() {
            assert_eq!(notes.to_string().parse().as_ref(), Ok(&notes));
            let publish = ViewRequest::Publish { worker: WORKER, note: Note::new(2, "").unwrap() };
            for request in [ViewRequest::Read, publish] {
                notes.answer(stored.table.as_ref(), &request, ServerTime::from_micros(4));
            }
        }
    });
}

#[test]
fn a_worker_learns_that_its_note_is_gone_after_a_rejoin_or_data_loss() {
    let mut readmitted = Stored::with_note("a");
    readmitted.send_at_micros(Says::Leaves, 4);
    assert_eq!(readmitted.send_at_micros(Says::Stays, 5).note, 0);
    let mut emptied = Stored { table: None, ..Stored::with_note("a") };
    assert_eq!(emptied.send_at_micros(Says::Stays, 5).note, 0);
}

#[test]
fn a_note_published_after_a_rollback_does_not_reuse_a_view_version() {
    let mut stored = Stored::default();
    stored.send_at_micros(Says::Stays, 1);
    let mut restored = stored.clone();
    stored.publish_at_micros("lost", 2);
    restored.publish_at_micros("other", 4);
    assert_ne!(
        stored.send_at_micros(Says::Stays, 3).version,
        restored.send_at_micros(Says::Stays, 5).version
    );
}
