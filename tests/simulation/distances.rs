//! Members that are far from a quorum of close voters: the leader's timers stay short, and it must not count them as away.

use std::time::Duration;

use quorate::client::{
    Client, ClientConfig, ConnectFailed, ErrorCode, ScriptOptions, SessionlessReader, Value,
};
use quorate::config::settings::{ClusterSettings, NodeRole};
use quorate::domain::node::members::MemberRole;
use quorate::domain::node::name::NodeName;
use quorate::domain::topic::specification::TopicType;
use quorate::protocol::read::Fetch;
use quorate::replication::{NodeState, Replication};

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

/// Writes so many values of this size at a close node.
async fn write(count: usize, bytes: usize, pause: Duration) {
    let client = connect(Node(1)).await;
    client.add_topic("t", TopicType::String).await.unwrap();
    for number in 0..count {
        let _may_fail = client.set("t", Value::String(&format!("{number:bytes$}"))).await;
        tokio::time::sleep(pause).await;
    }
}

/// Starts all nodes; gives a close one and the distant one.
async fn start(world: &mut World) -> [Replication; 2] {
    world.start_all();
    until(PATIENCE, || has_joined(world)).await.expect("it joins");
    [Node(1), FAR].map(|node| replication(world, node).unwrap())
}

/// Time until the distant node has what the close one has now.
async fn lag([near, far]: &[Replication; 2]) -> Option<Duration> {
    let entry = near.journal().applied_now();
    until(PATIENCE, || far.journal().applied_now() >= entry).await
}

/// An idle session at the distant node stays there, until that node dies.
async fn check_session(mut world: World, settings: [Configure; 5]) -> Result<(), &'static str> {
    for (machine, configure) in world.machines.iter_mut().zip(settings) {
        machine.configure = configure;
    }
    let [near, far] = start(&mut world).await;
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
#[ignore = "slow without optimisation: run it with `cargo simulate`"]
fn a_distant_node_becomes_a_voter_while_many_entries_are_on_their_way() {
    let joined = run(600, async |mut world| {
        world.plan.pace.flush = (Duration::ZERO, Duration::ZERO);
        for machine in &mut world.machines[..4] {
            machine.start(world.plan, &world.recorder);
        }
        until(PATIENCE, || replication(&world, Node(4)).is_some()).await.unwrap();
        for id in 1..=16 {
            world.run_program(ClientId(id), write(usize::MAX, 0, Duration::ZERO));
        }
        world.start_all();
        until(PATIENCE, || has_joined(&world)).await
    });
    assert!(joined.is_some());
}

#[test]
fn a_burst_crosses_a_link_that_takes_long_for_one_request() {
    let lag = run(150, async |mut world| {
        let nodes = start(&mut world).await;
        world.network.set_rate(address_of(FAR), 20_000);
        world.run_program(ClientId(1), write(30, 7_000, Duration::ZERO));
        tokio::time::sleep(STEADY / 5).await;
        world.run_program(ClientId(2), write(10, 0, Duration::from_secs(1)));
        tokio::time::sleep(STEADY).await;
        lag(&nodes).await
    });
    assert!(lag.is_some_and(|lag| lag < Duration::from_secs(1)), "{lag:?}");
}

#[test]
fn a_new_leader_finds_the_end_of_a_distant_log_in_few_round_trips() {
    let lag = run(400, async |mut world| {
        world.plan.request_entries = 32;
        let nodes = start(&mut world).await;
        world.run_program(ClientId(1), write(usize::MAX, 0, Duration::from_millis(10)));
        tokio::time::sleep(PATIENCE).await;
        // So that it lacks the last entries of the term.
        let leader = world.machines[world.leader().unwrap()].node;
        world.network.cut(address_of(leader), address_of(FAR));
        tokio::time::sleep(Duration::from_millis(100)).await;
        let successor = replication(&world, Node(4)).unwrap().member().id;
        nodes[0].hand_over(Some(successor), STEADY).await.unwrap();
        lag(&nodes).await
    });
    assert!(lag.is_some_and(|lag| lag < 6 * Duration::from_millis(400)), "{lag:?}");
}

#[test]
fn leadership_is_transferred_to_a_distant_voter_by_one_election() {
    let transfer = async |mut world: World| {
        let [near, far] = start(&mut world).await;
        world.run_program(ClientId(1), write(usize::MAX, 0, Duration::from_millis(50)));
        tokio::time::sleep(STEADY / 5).await;
        let term = near.consensus_status().term;
        let is_done = near.hand_over(Some(far.member().id), STEADY).await.is_ok();
        tokio::time::sleep(STEADY).await;
        (is_done, far.is_leader(), near.consensus_status().term - term)
    };
    assert_eq!([150, 300, 600].map(|round_trip| run(round_trip, transfer)), [(true, true, 1); 3]);
}

/// Runs a client's program to its end.
pub(crate) async fn result_of<T: Send + 'static>(
    world: &mut World,
    client: ClientId,
    program: impl Future<Output = T> + Send + 'static,
) -> T {
    let (done, result) = tokio::sync::oneshot::channel();
    world.run_program(client, async { _ = done.send(program.await) });
    tokio::time::timeout(2 * PATIENCE, result).await.unwrap().unwrap()
}

fn at_far_node() -> ClientConfig {
    ClientConfig::new([client_address_of(FAR)], authority())
}

/// Whether the distant node answers a stale read, which needs no session.
async fn reads_at_far_node() -> bool {
    let reader = SessionlessReader::new(at_far_node().password("admin", ADMIN_PASSWORD)).unwrap();
    reader.fetch(Fetch { selector: ">t".into(), ..Fetch::default() }).await.is_ok()
}

#[test]
#[ignore = "slow without optimisation: run it with `cargo simulate`"]
fn a_node_that_is_far_behind_is_not_ready_and_accepts_no_login_until_it_has_caught_up() {
    run(20, async |mut world| {
        world.machines[4].configure = REPLICA;
        let [_, far] = start(&mut world).await;
        let state = || *far.state().borrow();
        until(PATIENCE, || state() == NodeState::Ready).await.unwrap();
        world.network.set_rate(address_of(FAR), 50_000);
        world.run_program(ClientId(1), write(150, 20_000, Duration::ZERO));
        let ready_for = until(PATIENCE, || state() != NodeState::Ready).await.unwrap();
        assert!((10..15).contains(&ready_for.as_secs()), "{ready_for:?}");
        assert_eq!(state(), NodeState::CatchingUp);
        assert!(!result_of(&mut world, ClientId(2), reads_at_far_node()).await);
        until(4 * PATIENCE, || state() == NodeState::Ready).await.expect("it recovers");
        assert!(result_of(&mut world, ClientId(3), reads_at_far_node()).await);
    });
}

#[test]
fn a_distant_node_accepts_credentials_that_are_newer_than_its_rules() {
    run(20, async |mut world| {
        let [_, far] = start(&mut world).await;
        until(PATIENCE, || *far.state().borrow() == NodeState::Ready).await.unwrap();
        world.network.set_rate(address_of(FAR), 50_000);
        let program = async {
            // The rules reach the distant node after these values.
            write(4, 20_000, Duration::ZERO).await;
            let admin = connect(Node(1)).await;
            let script = "add principal \"ann\" \"new\"";
            admin.change_security(script, ScriptOptions::default()).await.unwrap();
            let token = admin.add_token("ann", PATIENCE).await.unwrap().token;
            let code = async |config| match Client::connect(config).await {
                Ok(_) => None,
                Err(ConnectFailed::Refused { code, .. }) => Some(code),
                Err(other) => panic!("{other}"),
            };
            tokio::join!(
                code(at_far_node().token(token)),
                code(at_far_node().password("ann", "new")),
                code(at_far_node().password("ann", "wrong")),
            )
        };
        let codes = result_of(&mut world, ClientId(1), program).await;
        assert_eq!(codes, (None, None, Some(ErrorCode::BadCredentials)));
    });
}

#[test]
fn a_stop_is_not_safe_while_the_other_voters_cannot_reach_each_other() {
    turn(1, shape(Pace::fast()), async |mut world: World| {
        world.start_all();
        let all_serve = || world.machines.iter().all(|machine| machine.running().is_some());
        until(PATIENCE, all_serve).await.unwrap();
        let leader = world.machines[world.leader().unwrap()].node;
        let others = [Node(1), Node(2), Node(3)].into_iter().filter(|node| *node != leader);
        let others: Vec<_> = others.map(address_of).collect();
        let leader = replication(&world, leader).unwrap();
        until(PATIENCE, || leader.is_safe_to_stop()).await.expect("it is safe");
        world.network.cut(others[0], others[1]);
        world.network.cut(others[1], others[0]);
        until(PATIENCE, || !leader.is_safe_to_stop()).await.expect("the cut counts");
        world.network.restore();
        until(PATIENCE, || leader.is_safe_to_stop()).await.expect("it is safe again");
    });
}

#[test]
fn a_stop_is_confirmed_by_a_distant_voter_and_not_by_one_that_has_just_crashed() {
    run(600, async |mut world: World| {
        start(&mut world).await;
        tokio::time::sleep(STEADY).await;
        let place = world.leader().unwrap();
        let leader = world.machines[place].running().unwrap().replication;
        let host = world.machines[place].host().unwrap().clone();
        // Without n4, a quorum of the others needs the distant voter.
        world.machines[3].kill();
        assert_eq!(host.attach(leader.fresh_stop_obstacle()).await, None);
        world.machines[4].kill();
        assert!(leader.is_safe_to_stop(), "its last answer is still valid");
        let obstacle = host.attach(leader.fresh_stop_obstacle()).await;
        assert!(obstacle.as_ref().is_some_and(|text| text.contains("; n5 ")), "{obstacle:?}");
    });
}
