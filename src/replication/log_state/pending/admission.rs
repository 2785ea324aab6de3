//! Whether the node accepts commands, and how many can be unanswered.

use super::{Pending, RETRY_MS, Table};
use crate::log_state::error::Refusal;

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
            table.unanswered = 0;
            table.unanswered_bytes = 0;
        }
    }
}

impl Table {
    pub(super) fn admit(&self, permits_max: usize, bytes: usize) -> Result<(), Refusal> {
        match self.admission_state {
            AdmissionState::Stopped | AdmissionState::Closing => Err(Refusal::Stopped),
            AdmissionState::Quarantined => Err(Refusal::Quarantined),
            AdmissionState::Inquorate => Err(Refusal::Inquorate),
            AdmissionState::DiskFull => Err(Refusal::DiskFull),
            AdmissionState::Open
                if self.unanswered >= permits_max
                    || self.unanswered_bytes + bytes > PERMIT_BYTES =>
            {
                Err(Refusal::Overloaded { retry_ms: RETRY_MS })
            }
            AdmissionState::Open => Ok(()),
        }
    }
}
