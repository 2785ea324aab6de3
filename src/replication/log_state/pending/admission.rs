//! Whether the node accepts commands, and how many can be unanswered.

use super::{Pending, RETRY_MS, Usage};
use crate::log_state::error::Refusal;
use crate::proposing::fair_queue::Amount;
use quorate_domain::limits::{COMMAND_BYTES_MAX, ClientClass, Demand, FairShare, Limit};
use quorate_runtime::telemetry::metrics;

/// Bytes of unanswered commands on a node.
const PERMIT_BYTES: usize = 64 * 1024 * 1024;

/// Whether new commands are accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AdmissionState {
    /// Accepted.
    Open,
    /// No quorum: new commands are refused, waiting ones continue to wait.
    Inquorate,
    /// Nothing can be flushed until there is space: as [`Self::Inquorate`].
    DiskFull,
    /// The node drains: as [`Self::Inquorate`], and permanently.
    Closing,
    /// The node's state is wrong: commands waiting here would be answered from it, so every wait
    /// ends and nothing new is accepted. Sessions attach again afterwards.
    Quarantined,
    /// The node stops, permanently; every wait ends.
    Stopped,
}

impl Pending {
    /// Sets whether new commands are accepted. [`AdmissionState::Stopped`] and
    /// [`AdmissionState::Quarantined`] also end every wait.
    pub(crate) fn set_admission_state(&self, admission_state: AdmissionState) {
        let mut table = self.lock();
        if table.admission_state == AdmissionState::Stopped {
            return;
        }
        let before = std::mem::replace(&mut table.admission_state, admission_state);
        // A session that attached during a quarantine did so by the wrong state.
        let turns = before != admission_state
            && [before, admission_state].contains(&AdmissionState::Quarantined);
        if turns || admission_state == AdmissionState::Stopped {
            table.queue.clear();
            table.cluster.clear();
            table.sessions.clear();
            table.usage = Usage::default();
        }
    }
}

impl AdmissionState {
    /// Whether a command is accepted.
    pub(super) fn admit(self, has_room: bool) -> Result<(), Refusal> {
        match self {
            Self::Stopped | Self::Closing => Err(Refusal::Stopped),
            Self::Quarantined => Err(Refusal::Quarantined),
            Self::Inquorate => Err(Refusal::Inquorate),
            Self::DiskFull => Err(Refusal::DiskFull),
            Self::Open if !has_room => {
                metrics::limit_exceeded(Limit::UnansweredCommands);
                Err(Refusal::Overloaded { retry_ms: RETRY_MS })
            }
            Self::Open => Ok(()),
        }
    }
}

/// Whether the node has room for a command of `bytes` from a principal that has `own` unanswered.
pub(super) fn has_room(
    class: ClientClass,
    own: Amount,
    total: Amount,
    bytes: usize,
    permits_max: usize,
) -> bool {
    let demand = |total: usize, own: usize, more| Demand {
        total: (total + more) as u64,
        own: (own + more) as u64,
    };
    FairShare::above(permits_max as u64).admits(class, demand(total.commands, own.commands, 1))
        && FairShare::above(PERMIT_BYTES as u64)
            .with_unit(COMMAND_BYTES_MAX as u64)
            .admits(class, demand(total.bytes, own.bytes, bytes))
}
