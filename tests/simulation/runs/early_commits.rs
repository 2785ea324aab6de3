//! Followers that recognise a commit before the leader knows of it, on links of 70 ms.

use std::time::Duration;

use futures::future::join_all;
use quorate::client::{Client, ClientConfig, ErrorCode, RequestError, RequestOptions, Value};
use quorate::domain::topic::specification::TopicType;
use quorate::replication::Replication;
use quorate_storage::record::DURABLE_MARK_BYTES;
use tokio::time::{Instant, sleep};

use crate::distances::result_of;
use crate::history::ClientId;
use crate::slowness::{shape, until};
use crate::world::{ADMIN_PASSWORD, Pace, Shape, World, address_of, authority, turn};

const PATIENCE: Duration = Duration::from_secs(30);
const ROUND_TRIP: Duration = Duration::from_millis(70);
const SLOW_FLUSH: Duration = Duration::from_millis(400);

/// A cluster at rest, with a client at one node, and the places of three of its machines.
struct Cluster {
    world: World,
    client: Client,
    leader: usize,
    follower: usize,
    third: usize,
}

/// The client is at the node that comes so many places after the leader.
fn run<T>(nodes: u8, client_at: usize, test: impl AsyncFnOnce(Cluster) -> T) -> T {
    let shape = Shape { nodes, founders: nodes, ..shape(Pace::of(70, 2)) };
    turn(1, shape, async |mut world: World| {
        world.start_all();
        let all_serve = || world.machines.iter().all(|machine| machine.running().is_some());
        until(PATIENCE, all_serve).await.unwrap();
        let leader = world.leader().unwrap();
        let after = |places: usize| (leader + places) % usize::from(nodes);
        let address = world.listen_addresses().remove(after(client_at));
        let config = ClientConfig::new([address], authority()).password("admin", ADMIN_PASSWORD);
        let client = result_of(&mut world, ClientId(1), async {
            let client = Client::connect(config).await.unwrap();
            client.add_topic("t", TopicType::Binary).await.unwrap();
            client
        });
        let client = client.await;
        sleep(Duration::from_secs(3)).await;
        test(Cluster { world, client, leader, follower: after(1), third: after(2) }).await
    })
}

impl Cluster {
    fn node(&self, place: usize) -> Replication {
        self.world.machines[place].replication().unwrap()
    }

    fn slow_down_disk(&self, place: usize) {
        self.world.machines[place].host().unwrap().set_step_time(SLOW_FLUSH, SLOW_FLUSH);
    }

    fn silence_follower(&self) {
        let address = |place: usize| address_of(self.world.machines[place].node);
        self.world.network.cut(address(self.follower), address(self.leader));
    }

    /// Writes a value, and waits until the follower has applied it. Returns its entry.
    async fn write_to_follower(&mut self, value: Vec<u8>) -> u64 {
        let (client, entry) = (self.client.clone(), self.node(self.leader).log().next_index());
        self.world.run_program(ClientId(1), async move {
            let _may_fail = client.set("t", Value::Binary(&value)).await;
        });
        let mut applied = self.node(self.follower).journal().applied();
        let reached = applied.wait_for(|applied| *applied >= entry);
        tokio::time::timeout(PATIENCE, reached).await.unwrap().unwrap();
        entry
    }

    /// The time of each of 200 writes at 100 a second, in round trips between nodes. The client is one round trip away.
    async fn steady_round_trips(mut self) -> Vec<u128> {
        let write = |number: u8, client: Client| async move {
            sleep(Duration::from_millis(10) * number.into()).await;
            let began = Instant::now();
            client.set("t", Value::Binary(&[number])).await.unwrap();
            began.elapsed().as_millis() / ROUND_TRIP.as_millis() - 1
        };
        let writes = (0..200).map(|number| write(number, self.client.clone()));
        let writes = join_all(writes);
        result_of(&mut self.world, ClientId(1), writes).await
    }
}

#[test]
fn steady_writes_through_a_follower_take_one_round_trip_with_three_voters_and_two_with_five() {
    for (voters, round_trips) in [(3, 1), (5, 2)] {
        assert_eq!(run(voters, 1, Cluster::steady_round_trips), [round_trips; 200], "{voters}");
    }
}

#[test]
fn a_follower_applies_nothing_that_only_it_has_flushed() {
    run(3, 0, async |mut cluster| {
        cluster.world.machines[cluster.third].kill();
        cluster.slow_down_disk(cluster.leader);
        let entry = cluster.write_to_follower(vec![1]).await;
        assert!(cluster.node(cluster.leader).log().durable() >= Some(entry));
    });
}

/// The third node confirms the leader long before it has flushed the entry.
#[test]
fn a_linearizable_read_has_what_a_follower_applied_before_the_leader_knew_of_the_commit() {
    for is_at_leader in [true, false] {
        run(3, 0, async |mut cluster| {
            cluster.slow_down_disk(cluster.third);
            cluster.silence_follower();
            let entry = cluster.write_to_follower(vec![1]).await;
            assert!(cluster.node(cluster.leader).consensus_status().committed < entry);
            let place = if is_at_leader { cluster.leader } else { cluster.third };
            let (reader, host) = (cluster.node(place), cluster.world.machines[place].host());
            let read = host.unwrap().attach(reader.read_index(PATIENCE)).await.unwrap();
            assert!(read >= entry, "a read at entry {read} lacks entry {entry}");
        });
    }
}

#[test]
fn a_request_at_the_leader_finds_a_session_that_a_follower_has_just_opened() {
    run(3, 0, async |mut cluster| {
        let (leader, follower) = (cluster.node(cluster.leader), cluster.node(cluster.follower));
        cluster.slow_down_disk(cluster.third);
        let address = cluster.world.listen_addresses().remove(cluster.follower);
        let config = ClientConfig::new([address], authority()).password("admin", ADMIN_PASSWORD);
        let entry = leader.log().next_index();
        cluster.world.run_program(ClientId(2), async {
            let _client = Client::connect(config).await;
            std::future::pending().await
        });
        until(PATIENCE, || leader.log().next_index() > entry).await.unwrap();
        cluster.silence_follower();
        let opened =
            || follower.view().sessions_hosted_by(follower.member().id).next().map(|it| it.id());
        until(PATIENCE, || opened().is_some()).await.unwrap();
        let (session, options) = (opened().unwrap(), RequestOptions::default());
        let (answer, ()) =
            tokio::join!(cluster.client.request_session(session, "p", "?", options), async {
                sleep(ROUND_TRIP * 2).await;
                cluster.world.network.restore();
            });
        let is_found =
            matches!(answer, Err(RequestError::Refused { code: ErrorCode::NoRequestStream, .. }));
        assert!(is_found, "{answer:?}");
    });
}

/// The follower returns without the entry, and hears from a leader that has not committed it. When that leader dies, the
/// follower must not elect the third node.
#[test]
fn a_follower_that_lost_what_it_had_recognised_withholds_its_vote() {
    static VALUE: [u8; 40_000] = [0xab; 40_000];
    run(3, 0, async |mut cluster| {
        let Cluster { leader, follower, third, .. } = cluster;
        let narrow = |world: &World, place: usize| {
            world.network.set_rate(address_of(world.machines[place].node), 3_000);
        };
        narrow(&cluster.world, third);
        cluster.silence_follower();
        let entry = cluster.write_to_follower(VALUE.to_vec()).await;
        sleep(ROUND_TRIP).await;
        let log = cluster.node(follower).log().clone();
        let (segment, chain) = (log.segments().pop().unwrap(), log.chain_at(entry).unwrap());

        let mut world = cluster.world;
        world.machines[follower].kill();
        let disk = &world.machines[follower].disk;
        let mut bytes = disk.bytes(&segment.path).unwrap();
        let in_value = bytes.windows(100).position(|part| part == &VALUE[..100]).unwrap();
        bytes[in_value] ^= 4;
        // With the mark of its flush, the node would not start before the entry is repaired.
        bytes[segment.bytes as usize - DURABLE_MARK_BYTES..].fill(0);
        disk.put(&segment.path, bytes);
        narrow(&world, follower);
        sleep(ROUND_TRIP).await;
        // The answer for the entry is lost with its connection.
        world.machines[follower].start(world.plan, &world.recorder);
        sleep(Duration::from_secs(1)).await;
        world.network.restore();
        sleep(Duration::from_secs(5)).await;
        let node = |place: usize| world.machines[place].replication().unwrap();
        assert_eq!(node(follower).log().next_index(), entry);
        assert!(node(leader).is_leader() && node(leader).consensus_status().committed < entry);

        world.machines[leader].kill();
        let leads = |place: usize| world.machines[place].led_term().is_some();
        assert_eq!(until(PATIENCE, || leads(follower) || leads(third)).await, None);
        world.network.clear_rates();
        world.start_all();
        let has_entry = |place: usize| {
            let node = world.machines[place].running();
            node.is_some_and(|node| node.replication.log().chain_at(entry) == Ok(chain))
        };
        assert!(until(PATIENCE, || (0..3).all(has_entry)).await.is_some(), "{}", world.unsettled());
    });
}
