//! Hundreds of sessions, each with its own topic, lose their node at once and miss much foreign traffic. Each gets exactly its
//! own values, mostly from disk because the simulated journal is small, and the nodes examine few events for each one that they deliver.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use quorate::client::{Client, ClientConfig, Event, Value};
use quorate::domain::topic::specification::{Specification, TopicType};
use tokio::sync::Notify;

use crate::history::ClientId;
use crate::slowness::{shape, until};
use crate::world::{ADMIN_PASSWORD, Pace, World, authority, turn};

const DEVICES: u64 = 200;
/// Each device misses one value of its topic in each round.
const ROUNDS: i64 = 3;
const FOREIGN_PER_ROUND: i64 = 1_000;
const PATIENCE: Duration = Duration::from_secs(120);

/// How each device selects its topic.
#[derive(Debug, Clone, Copy)]
enum Selector {
    Path,
    Wildcard,
    /// A different regular expression for each device, which no index serves. It shows that the oracle notices private passes.
    Opaque,
}

impl Selector {
    fn of(self, device: u64) -> String {
        match self {
            Self::Path => format!(">devices/{device}/orders"),
            Self::Wildcard => format!("?.*/{device}/orders"),
            Self::Opaque => format!("*.*s/{device}/orders"),
        }
    }
}

async fn device(config: ClientConfig, selector: String, received: Arc<AtomicU64>) {
    let client = Client::connect(config).await.unwrap();
    let mut events = client.subscribe(&selector).await.unwrap();
    let mut expected = 0;
    loop {
        match events.next().await.expect("the session lasts") {
            Event::Value { value, .. } => {
                let value = Value::of_type(TopicType::Int64, value.as_deref());
                assert_eq!(value, Some(Value::Int64(expected)), "{selector}");
                expected += 1;
                received.fetch_add(1, Ordering::Relaxed);
            }
            Event::Reset { reason, .. } => panic!("{selector}: {reason:?}"),
            _ => {}
        }
    }
}

async fn backend(config: ClientConfig, is_ready: Arc<AtomicU64>, killed: Arc<Notify>) {
    let client = Client::connect(config).await.unwrap();
    let unconflated = Specification::new(TopicType::Int64, [("CONFLATION", "off")]).unwrap();
    let paths = |branch, count| (0..count).map(move |number| format!("{branch}/{number}/orders"));
    let own: Vec<String> = paths("devices", DEVICES).collect();
    let foreign: Vec<String> =
        paths("other", DEVICES + FOREIGN_PER_ROUND as u64).skip(DEVICES as usize).collect();
    let all = || own.iter().chain(&foreign).map(String::as_str);
    let added = join_all(all().map(|path| client.add_topic(path, &unconflated))).await;
    assert!(added.iter().all(Result::is_ok));
    for round in 0..=ROUNDS {
        let set = join_all(all().map(|path| client.set(path, Value::Int64(round)))).await;
        assert!(set.iter().all(Result::is_ok));
        if round == 0 {
            is_ready.store(1, Ordering::Relaxed);
            killed.notified().await;
        }
    }
    std::future::pending().await
}

/// The events and topics that the surviving nodes have examined for each value that a device has missed.
async fn examined_per_missed_value(mut world: World, selector: Selector) -> u64 {
    world.plan.keeps_log = true;
    world.start_all();
    let all_serve = || world.machines.iter().all(|machine| machine.running().is_some());
    until(PATIENCE, all_serve).await.unwrap();
    let leader = world.leader().unwrap();
    let victim = (leader + 1) % 3;
    let config_at = |world: &World, node: usize| {
        let address = world.listen_addresses().swap_remove(node);
        ClientConfig::new([address], authority())
            .renew_session(false)
            .password("admin", ADMIN_PASSWORD)
    };
    let (is_ready, killed) = (Arc::new(AtomicU64::new(0)), Arc::new(Notify::new()));
    let publishing = backend(config_at(&world, leader), Arc::clone(&is_ready), Arc::clone(&killed));
    world.run_program(ClientId(1), publishing);
    until(PATIENCE, || is_ready.load(Ordering::Relaxed) == 1).await.unwrap();
    let received = Arc::new(AtomicU64::new(0));
    let config = config_at(&world, victim);
    let devices =
        (0..DEVICES).map(|it| device(config.clone(), selector.of(it), Arc::clone(&received)));
    let devices = join_all(devices);
    world.run_program(ClientId(2), async move { drop(devices.await) });
    let received = &*received;
    let have_received = |count| until(PATIENCE, move || received.load(Ordering::Relaxed) == count);
    have_received(DEVICES).await.unwrap();
    world.machines[victim].kill();
    let examined = || -> u64 {
        let running = world.machines.iter().filter_map(|machine| machine.running());
        running.map(|node| node.replication.events_examined()).sum()
    };
    let before = examined();
    killed.notify_one();
    have_received(DEVICES * (1 + ROUNDS as u64)).await.unwrap();
    (examined() - before) / (DEVICES * ROUNDS as u64)
}

/// Each of the two nodes indexes the six events of the traffic for each missed value, in pages of up to three sizes. A reader
/// that examined them all would need 1,200.
const EXAMINED_MAX: u64 = 50;

fn run(selector: Selector) -> u64 {
    turn(1, shape(Pace::of(2, 2)), async |world| examined_per_missed_value(world, selector).await)
}

#[test]
fn a_fleet_resumes_without_examining_foreign_events() {
    for selector in [Selector::Path, Selector::Wildcard] {
        let examined = run(selector);
        assert!((1..=EXAMINED_MAX).contains(&examined), "{selector:?}: {examined}");
    }
}

#[test]
#[ignore = "slow"]
fn private_passes_over_foreign_events_are_found() {
    assert!(run(Selector::Opaque) > EXAMINED_MAX);
}
