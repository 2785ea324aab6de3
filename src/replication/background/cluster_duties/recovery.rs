//! A recovery: the time in which a crowd of devices is reconnecting. Pure, in milliseconds of log time.
//!
//! A node cannot see all devices that wait for it. They may be in the kernel's queue, in a TLS handshake, or in the pause after
//! a refusal. So a recovery is measured by its progress. After the last progress it continues for as long as it has lasted,
//! within bounds, because the pauses of clients grow with the time for which they have been trying.

/// The number of devices that make a crowd.
pub(super) const CROWD: usize = 16;
/// The bounds of the time for which a recovery continues after its last progress.
const GRACE_MIN_MS: u64 = 5_000;
const GRACE_MAX_MS: u64 = 15_000;
/// A congestion covers the devices that are lost up to this time after its start. Clients can cause a congestion, and must not
/// be able to delay the wills of later losses.
const CONGESTION_LEAD_MS: u64 = 30_000;
/// Progress within this time of the last progress belongs to the same recovery.
const GAP_MS: u64 = 60_000;

/// The newest recovery that this leader has seen.
#[derive(Debug, Default)]
pub(super) struct Recovery {
    began_ms: u64,
    progress_ms: u64,
    devices: usize,
    /// Devices that were lost later are not part of the recovery.
    covers_until_ms: u64,
}

impl Recovery {
    /// Records that devices of a failed node have reconnected.
    pub(super) fn note_returns(&mut self, devices: usize, now_ms: u64) {
        if devices > 0 {
            self.advance(devices, now_ms, now_ms);
            self.covers_until_ms = self.covers_until_ms.max(now_ms);
        }
    }

    /// Records that a node has been working through a queue of logins for `congested_ms`.
    pub(super) fn note_congestion(&mut self, congested_ms: u64, now_ms: u64) {
        self.advance(CROWD, now_ms.saturating_sub(congested_ms), now_ms);
        self.covers_until_ms = self.covers_until_ms.max(self.began_ms + CONGESTION_LEAD_MS);
    }

    fn advance(&mut self, devices: usize, began_ms: u64, now_ms: u64) {
        if self.devices == 0 || now_ms >= self.progress_ms + GAP_MS {
            *self = Self { began_ms, ..Self::default() };
        }
        self.devices = self.devices.saturating_add(devices);
        self.progress_ms = now_ms;
    }

    /// Whether a device that was lost at `lost_ms` may still be on its way back.
    pub(super) fn covers(&self, lost_ms: u64, now_ms: u64) -> bool {
        let lasted_ms = self.progress_ms.saturating_sub(self.began_ms);
        self.devices >= CROWD
            && lost_ms <= self.covers_until_ms
            && now_ms < self.progress_ms + lasted_ms.clamp(GRACE_MIN_MS, GRACE_MAX_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end_s(recovery: &Recovery, lost_s: u64) -> u64 {
        (lost_s..).find(|now_s| !recovery.covers(lost_s * 1_000, now_s * 1_000)).unwrap()
    }

    #[test]
    fn the_last_devices_of_a_crowd_get_more_time_the_longer_it_took() {
        let mut recovery = Recovery::default();
        let returns = [(CROWD - 1, 101), (1, 102), (0, 104), (1, 109), (1, 140), (1, 200)];
        let ends = returns.map(|(devices, at_s)| {
            recovery.note_returns(devices, at_s * 1_000);
            end_s(&recovery, 100)
        });
        assert_eq!(ends, [100, 107, 107, 117, 155, 100]);
    }

    #[test]
    fn a_loss_after_the_last_return_is_not_covered() {
        let mut recovery = Recovery::default();
        recovery.note_returns(CROWD, 100_000);
        assert_eq!([100, 101].map(|lost_s| end_s(&recovery, lost_s)), [105, 101]);
    }

    #[test]
    fn repeated_congestions_do_not_cover_later_losses() {
        let mut recovery = Recovery::default();
        for at_s in [101, 140, 190] {
            recovery.note_congestion(1_000, at_s * 1_000);
        }
        assert_eq!([130, 131].map(|lost_s| end_s(&recovery, lost_s)), [205, 131]);
        recovery.note_congestion(1_000, 251_000);
        assert_eq!(end_s(&recovery, 250), 256);
    }
}
