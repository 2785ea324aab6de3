//! Members that are far from a quorum of close voters: the leader's timers stay short, and it must not count them as away.

use std::time::Duration;

use quorate::client::{Client, ClientConfig, Value};
use quorate::config::settings::{ClusterSettings, NodeRole};
use quorate::domain::node::members::MemberRole;
use quorate::domain::node::name::NodeName;
use quorate::domain::topic::specification::TopicType;
use quorate::replication::Replication;

use crate::history::{ClientId, Node};
use crate::slowness::{shape, until};
use crate::world::{
    ADMIN_PASSWORD, Pace, Shape, World, address_of, authority, client_address_of, turn,
};

const PATIENCE: Duration = Duration::from_secs(30);
/// For how long nothing may change.
const STEADY: Duration = Duration::from_secs(10);
/// The distant node; the last of five, of which three are founders.
const FAR: Node = Node(5);

type Configure = fn(&mut ClusterSettings);
const VOTER: Configure = |_| {};
const REPLICA: Configure = |cluster| cluster.role = NodeRole::Replica;
const FED_REPLICA: Configure = |cluster| {
    REPLICA(cluster);
    cluster.upstream = Some(NodeName::parse("n4").unwrap());
};

fn run<T>(round_trip_ms: u64, test: impl AsyncFnOnce(World) -> T) -> T {
    turn(round_trip_ms, Shape { nodes: 5, ..shape(Pace::fast()) }, async |world: World| {
        world.network.set_distance(address_of(FAR), Duration::from_millis(round_trip_ms / 2));
        test(world).await
    })
}

fn replication(world: &World, node: Node) -> Option<Replication> {
    Some(world.machines[usize::from(node.0) - 1].running()?.replication)
}

fn has_joined(world: &World) -> bool {
    replication(world, FAR).is_some_and(|far| {
        let role = far.view().configuration().members().get(far.member().id).map(|it| it.role);
        matches!(role, Some(MemberRole::Voter | MemberRole::Replica))
    })
}

async fn connect(node: Node) -> Client {
    let config = ClientConfig::new([client_address_of(node)], authority());
    Client::connect(config.password("admin", ADMIN_PASSWORD)).await.unwrap()
}

/// An idle session at the distant node stays there, until that node dies.
async fn check_session(mut world: World, settings: [Configure; 5]) -> Result<(), &'static str> {
    for (machine, configure) in world.machines.iter_mut().zip(settings) {
        machine.configure = configure;
    }
    world.start_all();
    until(PATIENCE, || has_joined(&world)).await.ok_or("it does not join")?;
    let [near, far] = [Node(1), FAR].map(|node| replication(&world, node).unwrap());
    world.run_program(ClientId(1), async {
        let _client = connect(FAR).await;
        std::future::pending().await
    });
    let has_session = || near.view().sessions_hosted_by(far.member().id).next().is_some();
    until(PATIENCE, has_session).await.ok_or("it takes no session")?;
    let is_disturbed = || !(has_session() && near.reaches_quorum() && far.reaches_quorum());
    if until(STEADY, is_disturbed).await.is_some() {
        return Err(if has_session() { "the quorum is lost" } else { "its session is detached" });
    }
    world.machines[4].kill();
    let is_noticed = || !has_session() || !near.reaches_quorum();
    until(STEADY / 2, is_noticed).await.map(drop).ok_or("its death is not noticed")
}

fn assert_keeps_session(settings: [Configure; 5]) {
    let check = |round_trip| run(round_trip, async |world| check_session(world, settings).await);
    assert_eq!([80, 200, 600].map(check), [Ok(()); 3]);
}

#[test]
fn a_distant_replica_keeps_its_sessions() {
    assert_keeps_session([VOTER, VOTER, VOTER, REPLICA, REPLICA]);
    assert_keeps_session([VOTER, VOTER, VOTER, REPLICA, FED_REPLICA]);
}

#[test]
fn a_distant_voter_keeps_its_sessions() {
    assert_keeps_session([VOTER; 5]);
}

#[test]
fn a_distant_voter_counts_for_a_configured_quorum() {
    assert_keeps_session([|cluster| cluster.quorum = Some(5); 5]);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "whole runs are slow in a debug build: test with --release")]
fn a_distant_node_becomes_a_voter_while_many_entries_are_on_their_way() {
    let joined = run(600, async |mut world| {
        world.plan.pace.flush = (Duration::ZERO, Duration::ZERO);
        for machine in &mut world.machines[..4] {
            machine.start(world.plan, &world.recorder);
        }
        until(PATIENCE, || replication(&world, Node(4)).is_some()).await.unwrap();
        for id in 1..=16 {
            world.run_program(ClientId(id), async {
                let client = connect(Node(1)).await;
                client.add_topic("t", TopicType::String).await.unwrap();
                loop {
                    let _may_fail = client.set("t", Value::String("")).await;
                }
            });
        }
        world.start_all();
        until(PATIENCE, || has_joined(&world)).await
    });
    assert!(joined.is_some());
}
