//! `cluster.prefer_leader`.

use std::time::Duration;

use crate::slowness::{shape, until};
use crate::world::{Pace, World, turn};

const MINUTE: Duration = Duration::from_secs(60);
const MARGIN: Duration = Duration::from_secs(10);

/// The third node is preferred, and starts after the election. With `are_all_preferred`, the others are preferred too.
fn run(are_all_preferred: bool, test: impl AsyncFnOnce(World)) {
    turn(1, shape(Pace::fast()), async |mut world: World| {
        for machine in &mut world.machines[if are_all_preferred { 0 } else { 2 }..] {
            machine.configure = |cluster| cluster.prefer_leader = true;
        }
        world.start_all();
        let all_serve = || world.machines.iter().all(|machine| machine.running().is_some());
        until(MARGIN, all_serve).await.unwrap();
        world.machines[2].kill();
        until(MARGIN, || world.leader().is_some()).await.unwrap();
        world.start_all();
        test(world).await;
    });
}

#[test]
fn a_preferred_voter_leads_when_it_has_been_healthy_for_a_minute() {
    run(false, async |mut world| {
        assert_eq!(until(MINUTE / 2, || world.leader() == Some(2)).await, None);
        world.machines[2].kill();
        tokio::time::sleep(MARGIN / 5).await;
        world.start_all();
        let waited = until(MINUTE + MARGIN, || world.leader() == Some(2)).await;
        assert!(waited >= Some(MINUTE), "{waited:?}");
    });
}

#[test]
fn a_preferred_leader_hands_over_to_no_other_preferred_voter() {
    run(true, async |world| {
        let first = world.leader();
        assert_eq!(until(MINUTE + MARGIN, || world.leader() != first).await, None);
    });
}
