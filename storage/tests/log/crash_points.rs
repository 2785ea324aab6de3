//! Thousands of crashes on the simulated disk: random operations; the machine goes down during a
//! random disk operation; the log is opened, which may be interrupted as well, compared with a
//! model, and used again.

use quorate_storage::disk::SimulatedDisk;
use quorate_storage::fuzzing::{Statistics, log_operations, log_operations_on};

/// splitmix64.
pub(crate) fn random_bytes(mut seed: u64, count: usize) -> Vec<u8> {
    let mut next = || {
        seed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = seed;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    };
    (0..count.div_ceil(8)).flat_map(|_| next().to_le_bytes()).collect()
}

/// Power failures on the simulated disk; kills of the process are not counted.
const CRASHES: u64 = 10_000;

#[test]
fn ten_thousand_crash_points_lose_nothing_acknowledged_and_invent_nothing() {
    let mut total = Statistics::default();
    let mut seed = 0;
    while total.crashes < CRASHES {
        let run = log_operations(&random_bytes(seed, 800));
        total.crashes += run.crashes;
        total.kills += run.kills;
        total.crashes_in_opening += run.crashes_in_opening;
        total.opened_twice += run.opened_twice;
        total.cuts += run.cuts;
        total.tears += run.tears;
        total.prepared += run.prepared;
        total.acknowledged += run.acknowledged;
        seed += 1;
    }
    println!("{seed} runs: {total:?}");
    // The runs covered every relevant case.
    assert!(total.crashes_in_opening > 2_000, "{total:?}");
    assert!(total.opened_twice > 1_000, "{total:?}");
    assert!(total.cuts > 100 && total.tears > 5, "{total:?}");
    assert!(total.prepared > 500, "{total:?}");
    assert!(total.acknowledged > 5_000, "{total:?}");
}

/// Shows that the model detects a disk that reports false success.
#[test]
fn a_disk_that_lies_about_flushes_is_detected() {
    let lied_to = |seed: u64| {
        let disk = SimulatedDisk::new();
        disk.lie_about_flushes();
        let run = || log_operations_on(disk, &random_bytes(seed, 800));
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(run)).is_err()
    };
    assert!((0..10).filter(|seed| lied_to(*seed)).count() >= 9);
}
