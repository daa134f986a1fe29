//! What `869f397` and the commits before it offered and stored works with the current code.

mod format_3;
mod programs;
