//! Wrong clocks in a fixed order: the wall time of every node that serves, and the stamps of the log, stay at the true time.

use std::time::Duration;

use crate::slowness::{shape, until};
use crate::world::{Pace, World, turn};

const WEEK_MS: i64 = 7 * 86_400_000;
/// Time limit of a start, with the wait for a missing voter.
const START: Duration = Duration::from_secs(30);
/// Several rounds of the comparison.
const ROUNDS: Duration = Duration::from_secs(4);
const ROUND_TRIPS_MS: [u64; 2] = [2, 250];

/// Runs the steps on a cluster of three that serves, on short and on long links. Their second argument is the precision.
fn run(steps: impl AsyncFn(&mut World, u64)) {
    for (seed, round_trip) in (1..).zip(ROUND_TRIPS_MS) {
        turn(seed, shape(Pace::of(round_trip, 2)), async |mut world| {
            start(&mut world, &[0, 1, 2]).await;
            steps(&mut world, 2 * round_trip).await;
        });
    }
}

/// Starts these machines, and waits until they serve.
async fn start(world: &mut World, places: &[usize]) {
    for place in places {
        world.machines[*place].start(world.plan, &world.recorder);
    }
    let all_serve = || places.iter().all(|place| world.machines[*place].running().is_some());
    assert!(until(START, all_serve).await.is_some(), "{places:?} do not serve");
}

/// Asserts that all nodes that serve are ahead of the true time by `ahead_ms` from now on, and that no newer stamp is applied.
async fn assert_time(world: &World, ahead_ms: i64, precision_ms: u64) {
    let check = || {
        let expected = world.plan.clock.wall_ms().saturating_add_signed(ahead_ms);
        for machine in &world.machines {
            let Some(running) = machine.running() else { continue };
            let (wall_ms, node) = (machine.clock.wall_ms(), machine.node);
            assert!(wall_ms.abs_diff(expected) <= precision_ms, "{node}: {wall_ms} at {expected}");
            let stamp = running.replication.view().wall_time_ms();
            let is_recent = expected.saturating_sub(stamp) < 600_000;
            let is_right = stamp <= expected + precision_ms && is_recent;
            assert!(is_right || ahead_ms != 0, "{node} has applied {stamp} at {expected}");
        }
        false
    };
    until(ROUNDS, check).await;
}

#[test]
fn right_clocks_are_the_common_time() {
    run(async |world, _| assert_time(world, 0, 0).await);
}

#[test]
fn a_jump_of_the_leaders_clock_has_no_effect_and_is_reported() {
    run(async |world, precision_ms| {
        let leader = world.leader().unwrap();
        let other = (leader + 1) % 3;
        for error_ms in [WEEK_MS, -WEEK_MS, 3_000] {
            world.machines[leader].set_clock_error(error_ms);
            // Its start is an entry with a new stamp.
            world.machines[other].kill();
            assert_time(world, 0, precision_ms).await;
            start(world, &[other]).await;
            assert_time(world, 0, precision_ms).await;
            let status = world.machines[other].replication().unwrap().status(START).await;
            let reported = status.nodes[leader].report.as_ref().unwrap().clock_offset_ms.unwrap();
            assert!(reported.abs_diff(error_ms) <= precision_ms, "{reported}");
        }
    });
}

#[test]
fn a_node_that_starts_with_a_wrong_clock_takes_the_time_of_the_one_that_has_kept_running() {
    run(async |world, precision_ms| {
        world.machines[2].kill();
        for error_ms in [WEEK_MS, -5_000] {
            world.machines[0].kill();
            world.machines[0].set_clock_error(error_ms);
            start(world, &[0]).await;
            assert_time(world, 0, precision_ms).await;
        }
    });
}

#[test]
fn two_of_three_serve_after_a_full_stop_although_their_clocks_disagree() {
    run(async |world, precision_ms| {
        for (wrong, error_ms) in [(0, WEEK_MS), (1, WEEK_MS), (0, -WEEK_MS), (1, -WEEK_MS)] {
            for (place, machine) in world.machines.iter_mut().enumerate() {
                machine.kill();
                machine.set_clock_error(if place == wrong { error_ms } else { 0 });
            }
            start(world, &[0, 1]).await;
            assert_time(world, 0, precision_ms).await;
        }
    });
}

#[test]
fn the_common_time_follows_a_correction_of_all_clocks() {
    run(async |world, precision_ms| {
        for error_ms in [WEEK_MS, -WEEK_MS] {
            world.machines.iter_mut().for_each(|machine| machine.set_clock_error(error_ms));
            tokio::time::sleep(ROUNDS).await;
            assert_time(world, error_ms, precision_ms).await;
        }
    });
}
