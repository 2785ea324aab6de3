//! The file names inside a node's folder.
//!
//! ```text
//! DIR/identity.a, identity.b        who the node is, in two copies
//! DIR/log/                          segments, hard state, manifest; torn/ and quarantine/ for what was cut off
//! DIR/snapshots/                    snapshots; quarantine/ for damaged ones
//! DIR/index/                        the index; index.damaged-N/ beside it
//! DIR/committed.FIRST-LAST.HISTORY/ entries that were committed and that the cluster has lost
//! DIR/former-member-N/              the log and the snapshots of a former membership
//! DIR/local/                        log, snapshots and index of topics that are not replicated
//! ```

use std::path::{Path, PathBuf};

/// The log's folder of a node.
#[must_use]
pub fn log_dir(dir: &Path) -> PathBuf {
    dir.join("log")
}

/// The folder of a node's snapshots.
#[must_use]
pub fn snapshot_dir(dir: &Path) -> PathBuf {
    dir.join("snapshots")
}

/// The folder of a node's index.
#[must_use]
pub fn index_dir(dir: &Path) -> PathBuf {
    dir.join("index")
}
