//! What workers tell each other through the registry. All of it is advice: only the lease table grants ownership.

mod note;

pub use note::Note;
