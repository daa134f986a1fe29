//! The field `unreachable` of notes.

use n_and_i_core::WorkerId;
use n_and_i_core::partitions::placement::Note;

/// The note of a replica whose peer had published an address at which nothing listened.
const NOTE: &str = include_str!("../../../../stored/format-5/unreachable-note.txt");

#[test]
fn a_note_keeps_its_address_and_its_unreachable_peer() {
    let note = Note::decode(NOTE.trim_end());
    assert_eq!(note.address.as_deref(), Some("127.0.0.1:44425"));
    assert_eq!(note.unreachable, [WorkerId::from_u128(0x76ea_0d89_6208_9527_3d45_0ab8_ce78_00ec)]);
    // After a rollback, older code must find both fields as it wrote them.
    assert_eq!(note.encode(), NOTE.trim_end());
}
