//! Where a log continues after a restore or an accepted loss, so that no position, version or fencing token is used twice.
//! A running cluster that has lost entries cannot move its log, so only its fencing tokens continue there.
//!
//! Nobody knows how far the lost log got, and two restores from one file know nothing of each other. So the number follows the
//! wall clock, at a rate that no log sustains.

/// The numbers of the cluster's log last for 139 years at this rate. An entry holds all commands of one flush.
const ENTRIES_PER_MS: u64 = 32;
/// The beginning of the year 2026.
const EPOCH_MS: u64 = 1_767_225_600_000;
/// A clock that is decades ahead must not use up the numbers.
const BY_CLOCK_MAX: u64 = 1 << 46;
/// The step without a usable clock.
const BLIND_STEP: u64 = 1 << 36;

/// Whether numbers can follow from this time.
#[must_use]
pub fn is_usable_clock(now_ms: u64) -> bool {
    (EPOCH_MS..EPOCH_MS + BY_CLOCK_MAX / ENTRIES_PER_MS).contains(&now_ms)
}

/// An entry beyond all that a log can have reached at `now_ms`, if it had `entry` at `entry_ms`.
#[must_use]
pub fn entry_beyond(entry: u64, entry_ms: u64, now_ms: u64) -> u64 {
    // One of the two clocks is wrong if the entry lies in the future.
    let elapsed_ms = now_ms.max(EPOCH_MS).abs_diff(entry_ms.max(EPOCH_MS)).saturating_add(1);
    let by_entry = entry.saturating_add(elapsed_ms.saturating_mul(ENTRIES_PER_MS));
    let by_clock =
        now_ms.checked_sub(EPOCH_MS).map(|ms| ms.saturating_mul(ENTRIES_PER_MS).max(by_entry));
    by_clock.filter(|it| *it < BY_CLOCK_MAX).unwrap_or_else(|| entry.saturating_add(BLIND_STEP))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_restore_of_any_backup_lies_beyond_an_earlier_restore_and_its_writes() {
        let day = |number: u64| EPOCH_MS + number * 86_400_000;
        let first = entry_beyond(5_000_000, day(400), day(401));
        let reached = first + 20_000 * 60;
        for (entry, entry_ms) in [(5_000_000, day(400)), (7, day(1)), (first, day(401))] {
            assert!(entry_beyond(entry, entry_ms, day(401) + 60_000) > reached);
        }
        for wrong_ms in [0, day(399), u64::MAX] {
            assert!((reached..1 << 46).contains(&entry_beyond(first, day(401), wrong_ms)));
        }
    }
}
