//! Tests the notes that workers publish in the registry: their size limits, their text format, and
//! when they are lost.

use n_and_i_core::partitions::{
    Answer, Era, InvalidNote, InvalidProposal, Note, Notes, Proposal, Renewed, Request, Says,
    Table, ViewReply, ViewRequest,
};
use n_and_i_core::{ServerTime, WorkerId};
use n_and_i_core_support::damage::search;
use n_and_i_core_support::world::terms;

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
    let too_great = 1_000_000_000_000_000;
    assert_eq!(Note::new(too_great, ""), Err(InvalidNote::Number(too_great)));
    assert!(Note::new(too_great - 1, "x".repeat(65_536)).is_ok());
    assert_eq!(Note::new(1, "x".repeat(65_537)), Err(InvalidNote::Length(65_537)));
    let error = Note::new(1, "a\nb").unwrap_err().to_string();
    assert_eq!(error, r"note contains '\n', must have no control characters");
}

#[test]
fn a_plan_is_bounded_printable_ascii() {
    let sized = |header: usize, body: usize, parts: usize, part: usize| {
        let parts = vec![(WORKER, "~".repeat(part)); parts];
        match Proposal::new(0, " ".repeat(header), Some("x".repeat(body)), parts) {
            Ok(_) => Ok(()),
            Err(InvalidProposal::TooLarge { size, limit, .. }) => Err((size, limit)),
            Err(error) => panic!("{error}"),
        }
    };
    assert_eq!(sized(96, 65_536, 31, 65_536), Ok(()));
    assert_eq!(sized(0, 0, 2_048, 0), Ok(()));
    assert_eq!(sized(97, 0, 0, 0), Err((97, 96)));
    assert_eq!(sized(0, 0, 1, 65_537), Err((65_537, 65_536)));
    assert_eq!(sized(0, 0, 2_049, 0), Err((2_049, 2_048)));
    assert_eq!(sized(0, 65_537, 31, 65_536), Err((2_097_153, 2_097_152)));

    // A line break would damage the stored notes.
    for [header, body, part] in [["\n", "", ""], ["", "\x7f", ""], ["", "", "ü"]] {
        let character = [header, body, part].concat().parse().unwrap();
        let plan = Proposal::new(0, header.into(), Some(body.into()), vec![(WORKER, part.into())]);
        assert_eq!(plan, Err(InvalidProposal::Character(character)));
    }
}

#[test]
fn changes_are_listed_only_since_a_token_that_the_table_knows_and_for_at_most_100_workers() {
    let at = ServerTime::from_micros(1);
    let mut stored = Stored::default();
    stored.send_at_micros(Says::Stays, 1);
    for count in 2..=101 {
        let mut request = Request::new(WorkerId::from_u128(count << 64), Says::Stays);
        request.era = Some(Era::new(WORKER, at));
        Table::answer(&mut stored.table, terms(4), &request, at, Some(1));
    }
    let mut read = |request: &ViewRequest| stored.notes.answer(stored.table.as_ref(), request, at);
    let ViewReply::View(view) = read(&ViewRequest::Read) else { panic!("the group must exist") };
    let (latest, other_era) = (view.token.unwrap(), Era { by: 1, at });
    // Each worker but the first has got the next token.
    for (era, token, listed) in [
        (view.era, latest, Some(0)),
        (view.era, latest - 100, Some(100)),
        (view.era, -1, None),
        (view.era, latest + 1, None),
        (other_era, latest, None),
    ] {
        match read(&ViewRequest::ReadChanges { era, token, workers: Vec::new() }) {
            ViewReply::Changes { view, workers } => {
                assert_eq!((Some(view.workers.len()), workers), (listed, 101));
            }
            reply => assert_eq!((reply, listed), (ViewReply::Version(view.version), None)),
        }
    }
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

    // A registry need not save the notes after a lease request, so a reader may find the old ones.
    let (mut outdated, at) = (Stored::with_note("a").notes, ServerTime::from_micros(6));
    let reply = outdated.answer(emptied.table.as_ref(), &ViewRequest::Read, at);
    assert!(matches!(reply, ViewReply::View(view) if view.workers[0].note.is_none()));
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
