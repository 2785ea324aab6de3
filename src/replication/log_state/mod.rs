//! A log state: the state that follows an ordered log, with its events, answers and snapshots.
//!
//! It does not know who orders the log. `replication` does for the nodes of a cluster, and hands
//! each entry to `AppliedLog::apply`. Sessions submit commands to the log state, which keeps them until
//! the source of the log takes them, and answers them when they have been applied.
//!
//! ```text
//! submit ─► pending ─► source of the log ─► log (quorate-storage)
//!              ▲                             │ in order
//!              └────── answers ── apply ◄────┘ ── events ─► journal
//!                                   └─ snapshots
//! ```

mod apply;
pub(crate) mod error;
pub(crate) mod journal;
mod log_health;
pub(crate) mod pending;
pub(crate) mod replay;
pub(crate) mod retention;
pub(crate) mod shrinkage;
pub(crate) mod snapshot_and_purge_plan;
mod snapshot_request;
pub(crate) mod snapshots;
pub(crate) mod state;
pub(crate) mod storage;
#[cfg(feature = "otlp")]
mod traces;

use std::sync::Arc;
use std::time::Duration;

pub(crate) use apply::{Content, Ordered};
pub use error::{Outdated, ProposeError, Refusal};
pub use journal::{
    Block, Excerpt, Filter, FilterIdentity, IndexedBlocks, Journal, Patterns, RING_BYTES_DEFAULT,
    Read, Selected, SessionChanges,
};
pub use log_health::{DiskTrouble, LogHealth};
pub use pending::{NumberedCommand, PERMITS, SessionProposer};
use quorate_storage::Log;
use quorate_storage::index::Index as LogIndex;
use quorate_storage::snapshot::{Catalogue, Owner};
pub use replay::comparison::LogDifference;
pub use replay::comparison::compare_logs;
pub use replay::explain::{Explained, Subject, explain};
pub use replay::journal_reader::JournalReader;
pub use replay::offline::OfflineError;
pub use replay::offline::state_after;
pub use replay::topic_history::{
    HistoryError, HistoryFrom, HistoryPage, HistoryRequest, PastValue,
};
pub use retention::Retention;
pub use snapshot_request::RequestedSnapshot;

use pending::{Basis, Pending};
use quorate_domain::command::Command;
use quorate_domain::id::Index;
use quorate_domain::limits::COMMAND_BYTES_MAX;
use quorate_domain::machine::Machine;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_runtime::supervisor::Supervisor;
use state::AppliedState;

/// Everything that follows one ordered log; clones share it.
#[derive(Debug, Clone)]
pub(crate) struct AppliedLog {
    pub(crate) state: AppliedState,
    pub(crate) journal: Journal,
    pub(crate) pending: Arc<Pending>,
    pub(crate) catalogue: Arc<Catalogue>,
    pub(crate) log: Log,
    pub(crate) owner: Owner,
    pub(crate) supervisor: Supervisor,
    /// Receives every applied entry; `None` without an index.
    pub(crate) index: Option<LogIndex>,
    /// The newest feature level that this node can read.
    pub(crate) feature_level: FeatureLevel,
}

impl AppliedLog {
    /// Whether this node can read what the log may contain after a state.
    fn check_level(&self, machine: &Machine) -> Result<(), Outdated> {
        Outdated::check(machine, self.feature_level)
    }

    /// Submits a command that belongs to no session and waits for its outcome, for at most
    /// `patience`. One over [`COMMAND_BYTES_MAX`] is rejected here: no node could read the entry.
    pub(crate) async fn propose(
        &self,
        command: &Command,
        patience: Duration,
    ) -> Result<(Outcome, Index), ProposeError> {
        let basis = match command {
            Command::DetachSession(_) | Command::CloseSession(_) | Command::NodeStarted(_) => {
                Basis::Nothing
            }
            _ => Basis::State,
        };
        self.propose_on(basis, command, patience).await
    }

    /// As [`propose`](Self::propose), for a command with this basis.
    pub(crate) async fn propose_on(
        &self,
        basis: Basis,
        command: &Command,
        patience: Duration,
    ) -> Result<(Outcome, Index), ProposeError> {
        let bytes = command.encode();
        if bytes.len() > COMMAND_BYTES_MAX {
            return Ok((Outcome::Rejected(Rejection::ValueTooLarge), Index::default()));
        }
        let (correlation, answer) = self.pending.submit_for_cluster(bytes, basis)?;
        match tokio::time::timeout(patience, answer).await {
            Ok(Ok(answered)) => Ok((answered.outcome, answered.index)),
            Ok(Err(_)) if self.pending.is_stopped() => Err(Refusal::Stopped.into()),
            // A quarantine, a snapshot or a new leader ended the wait; the command may be in the log.
            Ok(Err(_)) => Err(ProposeError::OutcomeUnknown),
            Err(_) => {
                self.pending.forget_for_cluster(correlation);
                Err(ProposeError::OutcomeUnknown)
            }
        }
    }

    /// Waits until `entry` has been applied; false when `patience` runs out first.
    pub(crate) async fn applied(&self, entry: u64, patience: Duration) -> bool {
        let mut applied = self.journal.applied();
        let reached = applied.wait_for(|now| *now >= entry);
        matches!(tokio::time::timeout(patience, reached).await, Ok(Ok(_)))
    }
}
