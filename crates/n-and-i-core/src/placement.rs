//! What workers tell each other through the registry. All of it is advice: only the lease table grants ownership.

mod load;
mod note;
pub mod planner;

pub use load::Load;
pub use note::Note;
