//! Tests of texts that need no server: what releases have stored, and what an output may reveal.

mod secrets;
mod stored;
