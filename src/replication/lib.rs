//! Replication: one order of commands for the whole cluster. The only crate that uses the Raft
//! library.
//!
//! Commands enter through `SessionProposer::submit` and [`Replication::propose`], reach the
//! leader in order, are flushed on a quorum as entries, applied to the machine on every node and
//! answered by the local apply; their events are read from the `Journal`.
//!
//! ```text
//! submit ─► pending ─► proposer ─┬─ leads: entry ─► Raft ─► log store ─► quorate-storage
//!               ▲                └─ follows: forward lane ─► leader     ─► append lanes
//!               │                                            │ committed
//!               └── outcomes ── state store: machine.apply ◄─┘ ── events ─► journal
//! ```

mod background;
mod backlog;
mod backup;
mod backup_source;
mod bootstrap;
mod cluster;
mod consensus;
mod core;
mod directory;
mod error;
mod handle;
pub mod local;
pub mod log_state;
mod member_events;
mod members;
pub mod peer;
mod proposing;
mod recent_messages;
mod repair;
mod settings;
mod start;
mod status;
mod stop;

pub use crate::cluster::{CallPurpose, Calls, PeerFault};
pub use crate::log_state::DiskTrouble;

pub use background::remote_links::RemoteLinks;
pub use background::waiting::Waiting;
pub use backlog::{Backlog, Wait, WaitingClients};
pub use backup::{Backup, BackupError, BackupState};
pub use backup_source::{BackupExtent, BackupParts, BackupSource};
pub use bootstrap::password_hash::hash_password;
pub use bootstrap::rules::{BootstrapFault, FOUNDERS_MAX};
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub use consensus::fuzzing;
pub use error::{ReadError, StartError, TransferError};
pub use handle::{Member, Replication};
pub use log_state::replay::budget::{Charge, ReaderBudget, ReaderMemory};
pub use log_state::replay::clock_check::{ClockCheck, ClockWentBack};
pub use log_state::replay::offline::{state_at_time, state_before};
pub use members::directory_check::Dismissal;
pub use quorate_domain::node::renumbering::{entry_beyond, is_usable_clock};
pub use repair::accept_loss::{AcceptLossError, AcceptedLoss, accept_loss, members};
pub use repair::doubts::{accept_damaged_end, clear_doubts};
pub use settings::{
    BootstrapSettings, Formation, PeerSettings, ReplicationSettings, Switches, Timing,
};
pub use status::{
    ClusterStatus, ConsensusStatus, DrainPlan, NodeReport, NodeState, NodeStatus, Quorum, Role,
    Transfer,
};
