//! The end of one log while another member is away: a torn write stops no election, and a flipped bit does.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::client::{Client, ClientConfig, Value};
use quorate::domain::topic::specification::TopicType;
use quorate_storage::record::DURABLE_MARK_BYTES;

use crate::history::ClientId;
use crate::slowness::{shape, until};
use crate::world::{ADMIN_PASSWORD, Pace, World, authority, turn};

const PATIENCE: Duration = Duration::from_secs(30);
/// Length of a value. It spans several sectors.
const VALUE_BYTES: usize = 3_000;

async fn all_serve(world: &mut World) {
    world.start_all();
    let all_serve = || world.machines.iter().all(|machine| machine.running().is_some());
    assert!(until(PATIENCE, all_serve).await.is_some(), "{}", world.unsettled());
}

fn configuration(addresses: Vec<String>) -> ClientConfig {
    ClientConfig::new(addresses, authority()).password("admin", ADMIN_PASSWORD)
}

#[test]
fn a_majority_with_a_torn_write_elects_a_leader() {
    let is_torn = async |mut world: World| {
        all_serve(&mut world).await;
        let config = configuration(world.listen_addresses());
        world.run_program(ClientId(1), async move {
            let client = Client::connect(config).await.unwrap();
            client.add_topic("t", TopicType::String).await.unwrap();
            for number in 0.. {
                let _may_fail =
                    client.set("t", Value::String(&format!("{number:VALUE_BYTES$}"))).await;
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        });
        tokio::time::sleep(Duration::from_secs(1)).await;
        let is_torn = world.tear_without_spare().await;
        assert!(world.trouble.is_empty(), "{:?}", world.trouble);
        is_torn
    };
    let torn = (1..=30).filter(|seed| turn(*seed, shape(Pace::of(2, 2)), is_torn));
    assert_eq!(torn.take(3).count(), 3);
}

/// Only the leader and one follower have the last write. The follower must not elect the third node, which would lose it.
#[test]
fn a_flipped_bit_in_an_acknowledged_value_of_zeros_withholds_the_vote() {
    let run = async |mut world: World, is_marked: bool| {
        all_serve(&mut world).await;
        let leader = world.leader().unwrap();
        let (follower, third) = ((leader + 1) % 3, (leader + 2) % 3);
        world.machines[third].kill();
        let config = configuration(vec![world.listen_addresses().remove(leader)]);
        let is_acknowledged = Arc::new(AtomicBool::new(false));
        let acknowledgement = Arc::clone(&is_acknowledged);
        world.run_program(ClientId(1), async move {
            let client = Client::connect(config).await.unwrap();
            client.add_topic("t", TopicType::Binary).await.unwrap();
            client.set("t", Value::Binary(&[0; VALUE_BYTES])).await.unwrap();
            acknowledgement.store(true, Ordering::Relaxed);
            std::future::pending().await
        });
        until(PATIENCE, || is_acknowledged.load(Ordering::Relaxed)).await.unwrap();
        tokio::time::sleep(Duration::from_millis(200)).await;
        let log = world.machines[follower].running().unwrap().replication.log().clone();
        let (segment, last) = (log.segments().pop().unwrap(), log.next_index() - 1);
        let chain = log.chain_at(last).unwrap();
        world.machines[leader].kill();
        world.machines[follower].kill();

        let disk = &world.machines[follower].disk;
        let mut bytes = disk.bytes(&segment.path).unwrap();
        let mark = segment.bytes as usize - DURABLE_MARK_BYTES;
        let in_value = mark - VALUE_BYTES / 2;
        assert_eq!(bytes[in_value - 600..in_value + 600], [0; 1_200]);
        bytes[in_value] ^= 4;
        if !is_marked {
            bytes[mark..].fill(0);
        }
        disk.put(&segment.path, bytes);

        for place in [follower, third] {
            world.machines[place].start(world.plan, &world.recorder);
        }
        assert_eq!(until(PATIENCE, || world.leader().is_some()).await, None);
        all_serve(&mut world).await;
        for machine in &world.machines {
            assert_eq!(machine.running().unwrap().replication.log().chain_at(last), Ok(chain));
        }
    };
    for is_marked in [false, true] {
        turn(1, shape(Pace::of(2, 2)), async |world| run(world, is_marked).await);
    }
}
