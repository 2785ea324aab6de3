//! The stored formats of commands, log entries and snapshots.

mod command;
mod entry;
mod outcome;
mod snapshot;
