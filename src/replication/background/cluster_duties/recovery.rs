//! A recovery: the time in which devices are reconnecting. Pure, in milliseconds of log time.
//!
//! A node cannot see all devices that wait for it. They may be in the kernel's queue, in a TLS handshake, or in the pause after
//! a refusal. So a recovery is measured by its progress. After the last progress it continues for as long as it has lasted,
//! within bounds, because the pauses of clients grow with the time for which they have been trying.

/// The bounds of the time for which a recovery continues after its last progress.
const GRACE_MIN_MS: u64 = 5_000;
const GRACE_MAX_MS: u64 = 15_000;
/// Progress within this time of the last progress belongs to the same recovery.
const GAP_MS: u64 = 60_000;

/// The newest recovery of one kind that this leader has seen.
#[derive(Debug, Default)]
pub(super) struct Recovery {
    began_ms: u64,
    progress_ms: Option<u64>,
}

impl Recovery {
    /// Records progress. If that begins a new recovery, the recovery has lasted for `age_ms`.
    pub(super) fn advance(&mut self, age_ms: u64, now_ms: u64) {
        if self.progress_ms.replace(now_ms).is_none_or(|last_ms| now_ms >= last_ms + GAP_MS) {
            self.began_ms = now_ms.saturating_sub(age_ms);
        }
    }

    /// The start of the recovery, while it continues.
    pub(super) fn since_ms(&self, now_ms: u64) -> Option<u64> {
        let progress_ms = self.progress_ms?;
        let grace_ms = progress_ms.saturating_sub(self.began_ms).clamp(GRACE_MIN_MS, GRACE_MAX_MS);
        (now_ms < progress_ms + grace_ms).then_some(self.began_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_devices_get_more_time_the_longer_the_others_took() {
        let mut recovery = Recovery::default();
        assert_eq!(recovery.since_ms(0), None);
        let ends = [101, 102, 109, 140, 200].map(|at_s: u64| {
            recovery.advance(0, at_s * 1_000);
            (at_s..).find(|now_s| recovery.since_ms(now_s * 1_000).is_none()).unwrap()
        });
        assert_eq!(ends, [106, 107, 117, 155, 205]);
    }
}
