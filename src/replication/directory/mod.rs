//! The small files in a node's data directory: its identity, its settings of replication, and markers.

pub(super) mod conflicts;
pub(super) mod data_dir;
pub(super) mod former_member;
pub(super) mod marker;
pub(super) mod set_aside;
pub(super) mod switches;
pub(super) mod updater;
