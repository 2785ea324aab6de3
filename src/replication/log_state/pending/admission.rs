//! Whether the node accepts commands, and how many can be unanswered.

use super::{Pending, RETRY_MS, Usage};
use crate::log_state::error::Refusal;
use crate::proposing::fair_queue::Amount;

/// Bytes of unanswered commands on a node.
const PERMIT_BYTES: usize = 64 * 1024 * 1024;
/// The reserve is this fraction of the node's limits, on top of them. A principal may use it only while it has less than
/// the same fraction of the reserve unanswered, so heavy principals cannot take the room of light ones.
const RESERVE_DIVISOR: usize = 16;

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
    /// Whether a command of this size is accepted while `total` is unanswered.
    pub(super) fn admit(self, total: Amount, limit: Amount, bytes: usize) -> Result<(), Refusal> {
        match self {
            Self::Stopped | Self::Closing => Err(Refusal::Stopped),
            Self::Quarantined => Err(Refusal::Quarantined),
            Self::Inquorate => Err(Refusal::Inquorate),
            Self::DiskFull => Err(Refusal::DiskFull),
            Self::Open if total.commands >= limit.commands || total.bytes + bytes > limit.bytes => {
                Err(Refusal::Overloaded { retry_ms: RETRY_MS })
            }
            Self::Open => Ok(()),
        }
    }
}

/// What may be unanswered on the node when a principal that has `own` unanswered submits a command.
pub(super) fn limit_for(own: Amount, permits_max: usize) -> Amount {
    let (commands, bytes) = (permits_max / RESERVE_DIVISOR, PERMIT_BYTES / RESERVE_DIVISOR);
    match own.commands < commands.div_ceil(RESERVE_DIVISOR) && own.bytes < bytes / RESERVE_DIVISOR {
        true => {
            Amount { commands: permits_max.saturating_add(commands), bytes: PERMIT_BYTES + bytes }
        }
        false => Amount { commands: permits_max, bytes: PERMIT_BYTES },
    }
}
