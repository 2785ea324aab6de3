//! Lasting slowness: links and disks that are slow from the first moment to the last. A cluster has a leader on them,
//! keeps it, and soon has another one when it dies.

use std::time::Duration;

use quorate::client::{Client, ClientConfig, Value};
use quorate::domain::topic::specification::TopicType;
use tokio::time::Instant;

use crate::history::ClientId;
use crate::world::{ADMIN_PASSWORD, Disks, Pace, Seeds, Shape, World, authority, turn};

/// Time limits of the bootstrap and of the next election.
const BOOTSTRAP: Duration = Duration::from_secs(20);
const ELECTION: Duration = Duration::from_secs(10);
/// For how long the first leader must lead.
const STEADY: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(10);
const SEEDS: u64 = 5;

pub(crate) fn shape(pace: Pace) -> Shape {
    Shape {
        nodes: 3,
        founders: 3,
        small_retention: false,
        request_entries: 1_024,
        seeds: Seeds::All,
        wall_jumps: false,
        older_level: None,
        local_branch: false,
        workers: 1,
        disks: Disks::Large,
        pace,
    }
}

/// Links and disks of a run, in milliseconds.
#[derive(Debug, Clone, Copy)]
struct Slowness {
    round_trip: u64,
    flush: u64,
    /// The planted fault.
    are_deadlines_short: bool,
}

/// Time until `holds`; none if it takes longer than `patience`.
pub(crate) async fn until(patience: Duration, mut holds: impl FnMut() -> bool) -> Option<Duration> {
    let began = Instant::now();
    while began.elapsed() < patience {
        if holds() {
            return Some(began.elapsed());
        }
        tokio::time::sleep(POLL).await;
    }
    None
}

/// Place and term of the leader whose term is the newest.
fn leader(world: &World) -> Option<(usize, u64)> {
    let place = world.leader()?;
    Some((place, world.machines[place].running()?.replication.consensus_status().term))
}

/// What is wrong with a cluster on such links and disks.
async fn fault(mut world: World, are_deadlines_short: bool) -> Option<String> {
    world.plan.are_deadlines_short = are_deadlines_short;
    world.start_all();
    let all_serve = || world.machines.iter().all(|machine| machine.running().is_some());
    if until(BOOTSTRAP, all_serve).await.is_none() {
        return Some("no cluster".to_owned());
    }
    let Some(first) = leader(&world) else { return Some("no leader".to_owned()) };
    if until(STEADY, || leader(&world) != Some(first)).await.is_some() {
        return Some(format!("another leader than {first:?}: {:?}", leader(&world)));
    }
    world.machines[first.0].kill();
    let is_next = || leader(&world).is_some_and(|(_, term)| term > first.1);
    until(ELECTION, is_next).await.is_none().then(|| "no other leader".to_owned())
}

fn faults(slowness: Slowness) -> Vec<String> {
    let Slowness { round_trip, flush, are_deadlines_short } = slowness;
    let shape = shape(Pace::of(round_trip, flush));
    let run = |seed| turn(seed, shape, async |world| fault(world, are_deadlines_short).await);
    (1..=SEEDS).filter_map(run).collect()
}

#[test]
fn a_cluster_on_slow_links_and_disks_has_a_leader_and_keeps_it() {
    for (round_trip, flush) in [(70, 60), (250, 5), (2, 400), (250, 400)] {
        let slowness = Slowness { round_trip, flush, are_deadlines_short: false };
        assert_eq!(faults(slowness), [""; 0], "{slowness:?}");
    }
}

#[test]
fn an_idle_cluster_keeps_its_leader_after_a_slow_period_and_then_replaces_it_quickly() {
    let failover = async |mut world: World| {
        world.start_all();
        until(BOOTSTRAP, || world.machines.iter().all(|machine| machine.running().is_some())).await;
        let set_flush = |world: &World, flush: Duration| {
            for host in world.machines.iter().filter_map(|machine| machine.host()) {
                host.set_step_time(flush, flush);
            }
        };
        let config = ClientConfig::new(world.listen_addresses(), authority())
            .renew_session(false)
            .password("admin", ADMIN_PASSWORD);
        set_flush(&world, Duration::from_millis(900));
        world.run_program(ClientId(1), async move {
            let client = Client::connect(config).await.unwrap();
            client.add_topic("t", TopicType::Int64).await.unwrap();
            for number in 0..10 {
                client.set("t", Value::Int64(number)).await.unwrap();
            }
            std::future::pending().await
        });
        tokio::time::sleep(STEADY).await;
        set_flush(&world, Duration::from_millis(2));
        let first = leader(&world).unwrap();
        assert_eq!(until(STEADY, || leader(&world) != Some(first)).await, None);
        world.machines[first.0].kill();
        until(ELECTION, || leader(&world).is_some_and(|(_, term)| term > first.1)).await
    };
    for seed in 1..=2 {
        let took = turn(seed, shape(Pace::of(2, 2)), failover);
        assert!(took.is_some_and(|took| took < Duration::from_secs(1)), "{took:?}");
    }
}

#[test]
fn short_deadlines_for_votes_and_heartbeats_are_found() {
    let slowness = Slowness { round_trip: 70, flush: 60, are_deadlines_short: true };
    assert_eq!(faults(slowness).len() as u64, SEEDS);
    // The same deadlines are enough on a quick network.
    let slowness = Slowness { round_trip: 2, flush: 2, are_deadlines_short: true };
    assert_eq!(faults(slowness), [""; 0]);
}

#[test]
#[ignore = "slow without optimisation: run it with `cargo simulate`"]
fn purges_on_slow_disks_replace_no_leader() {
    let shape = Shape { small_retention: true, ..shape(Pace::of(2, 400)) };
    let changes = async |mut world: World| {
        world.start_all();
        until(BOOTSTRAP, || world.machines.iter().all(|machine| machine.running().is_some())).await;
        let first = leader(&world).unwrap();
        let config = ClientConfig::new(world.listen_addresses(), authority())
            .renew_session(false)
            .password("admin", ADMIN_PASSWORD);
        world.run_program(ClientId(1), async move {
            let client = Client::connect(config).await.unwrap();
            client.add_topic("t", TopicType::String).await.unwrap();
            for number in 0.. {
                let _may_fail = client.set("t", Value::String(&format!("{number:5000}"))).await;
            }
        });
        until(3 * STEADY, || leader(&world) != Some(first)).await
    };
    assert_eq!((1..=SEEDS).find_map(|seed| turn(seed, shape, changes)), None);
}
