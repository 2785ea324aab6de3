//! The files of a log state: opening them, waiting for space, and changes of the log that are awaited.

mod changes;
pub(crate) mod measured_disk;
pub(crate) mod open;
mod preload;
mod wait_for_space;

pub(crate) use changes::{QUEUE_FULL_PAUSE, continue_from, durably, restart_after};
pub(crate) use open::{ReplicaStorage, StorageOptions, Vote};
pub(crate) use preload::Preloaded;
pub(crate) use wait_for_space::{SpaceWait, when_there_is_space};
