//! The append log: readable entries, durable entries, and the one writer that makes the former durable.

pub mod append_log;
pub mod group_commit;
pub mod hard_state;
pub(crate) mod log_state;
pub(crate) mod manifest;
pub mod mirrored_file;
pub(crate) mod offset_index;
pub mod open_files;
pub mod options;
mod placement;
pub(crate) mod read_span;
pub mod rotation;
pub(crate) mod visible;
