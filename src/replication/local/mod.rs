//! The node's local log: the topics that are not replicated.
//!
//! It has the format, the machine and the durability of the replicated log, and no consensus and no peers: one
//! task puts the commands of this node's sessions into entries. Its positions and the identifiers of its topics
//! have the top bit set, so that they are never mistaken for those of the replicated log.
//!
//! ```text
//! DIR/local/identity.*   the lineage of this log, and the starts of the node
//! DIR/local/log/         segments; the first entry follows entry 2^47
//! DIR/local/snapshots/   snapshots; the first one has no topics
//! DIR/local/index/       the index of the log
//! DIR/local/reserve      space for a start on a full disk
//! ```

mod error;
mod log;
mod quotas;
mod reserve;
mod retention;
mod start;
mod writer;

pub use error::LocalLogError;
pub use log::{LocalLog, LocalLogSettings};
pub use writer::SessionRights;
