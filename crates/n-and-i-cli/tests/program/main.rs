//! The program as a user runs it: child processes, real servers, a pseudo-terminal.

mod arguments;
mod child;
#[cfg(unix)]
mod closed_pipes;
#[cfg(unix)]
mod completions;
#[cfg(unix)]
mod connection;
#[cfg(unix)]
mod database;
mod demo;
#[cfg(unix)]
mod documentation;
#[cfg(unix)]
mod drain;
#[cfg(unix)]
mod exec;
#[cfg(unix)]
mod help;
mod help_width;
#[cfg(unix)]
mod inspect;
#[cfg(unix)]
mod log;
#[cfg(unix)]
mod names;
mod replay;
mod simulate;
#[cfg(unix)]
mod tls;
