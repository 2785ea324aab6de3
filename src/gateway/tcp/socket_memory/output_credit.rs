//! Limits the output that streams may give to the kernel before the next measurement, so that it never causes a disconnection.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The parts of the sockets' limit up to which output is [`Mode::Free`] and [`Mode::Bounded`].
const FREE_DIVISOR: u64 = 16;
const BOUNDED_DIVISOR: u64 = 4;
/// Less new output is not worth another look at the sockets.
const STEP_BYTES: u64 = 1024 * 1024;

/// How much unsent output the kernel takes for one socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// The kernel's default, which is up to 4 MiB.
    Free,
    /// Some ten kilobytes.
    Bounded,
    /// One small piece.
    Pieces,
}

/// All values are positions in the output of all streams together.
#[derive(Debug)]
pub(super) struct OutputCredit {
    written: AtomicU64,
    free_until: AtomicU64,
    bounded_until: AtomicU64,
    renew_at: AtomicU64,
}

/// Without measurements, the output stays bounded.
impl Default for OutputCredit {
    fn default() -> Self {
        Self {
            written: 0.into(),
            free_until: 0.into(),
            bounded_until: u64::MAX.into(),
            renew_at: u64::MAX.into(),
        }
    }
}

impl OutputCredit {
    pub(super) fn mode(&self) -> Mode {
        match self.written() {
            written if written < self.free_until.load(Relaxed) => Mode::Free,
            written if written < self.bounded_until.load(Relaxed) => Mode::Bounded,
            _ => Mode::Pieces,
        }
    }

    pub(super) fn written(&self) -> u64 {
        self.written.load(Relaxed)
    }

    /// Returns true once when the credit should be renewed.
    pub(super) fn spend(&self, bytes: u64) -> bool {
        self.written.fetch_add(bytes, Relaxed) + bytes >= self.renew_at.load(Relaxed)
            && self.renew_at.swap(u64::MAX, Relaxed) != u64::MAX
    }

    /// The kernel held at most `held_bytes` of output at the position `written`.
    pub(super) fn renew(&self, written: u64, held_bytes: u64, limit_bytes: u64) {
        let [free, bounded] =
            [FREE_DIVISOR, BOUNDED_DIVISOR].map(|it| (limit_bytes / it).saturating_sub(held_bytes));
        self.free_until.store(written + free, Relaxed);
        self.bounded_until.store(written + bounded, Relaxed);
        let credit = if free > 0 { free } else { bounded };
        self.renew_at.store(written + (credit / 2).max(STEP_BYTES), Relaxed);
    }

    pub(super) fn stop_renewing(&self) {
        self.bounded_until.store(u64::MAX, Relaxed);
    }

    /// Whether a measurement could keep the output out of [`Mode::Pieces`].
    pub(super) fn needs_measurement(
        unmeasured_bytes: u64,
        held_bytes: u64,
        limit_bytes: u64,
    ) -> bool {
        unmeasured_bytes >= STEP_BYTES && held_bytes > limit_bytes / BOUNDED_DIVISOR / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn output_narrows_without_a_measurement_and_widens_when_clients_have_taken_it() {
        let credit = OutputCredit::default();
        assert_eq!(credit.mode(), Mode::Bounded);
        credit.renew(0, 0, 160 * MIB);
        let steps = [4, 1, 5, 30].map(|mib| (credit.spend(mib * MIB), credit.mode()));
        assert_eq!(
            steps,
            [
                (false, Mode::Free),
                (true, Mode::Free),
                (false, Mode::Bounded),
                (false, Mode::Pieces)
            ]
        );
        for (held_mib, mode) in [(40, Mode::Pieces), (20, Mode::Bounded), (0, Mode::Free)] {
            credit.renew(credit.written(), held_mib * MIB, 160 * MIB);
            assert_eq!(credit.mode(), mode);
        }
    }
}
