//! Devices that speak MQTT, in a world with all its faults: no message with QoS 2 comes twice, no acknowledged one is lost, a
//! packet identifier in flight names one message, a will comes at most once, and a shared message comes to one member. Most
//! runs purge their logs while devices are absent, which costs no session and no message.
//!
//! ```text
//! QUORATE_SEEDS=1000 cargo simulate mqtt::seeds
//! ```

mod device;
mod oracle;

use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use quorate::simulated_host::{PlantedFault, plant};
use tokio::time::Instant;

use self::device::{Device, Fleet};
use self::oracle::Journal;
use crate::dice::Dice;
use crate::runs::{log_lines, number_from, shape_of};
use crate::world::{Faults, Shape, World, turn};

const STORM: Duration = Duration::from_secs(15);
/// Time limit for the last messages after it.
const REST: Duration = Duration::from_secs(90);
const TICK: Duration = Duration::from_millis(50);
/// A subscriber, and the members of a group; two more devices publish.
const AUDIENCES: [&[u8]; 2] = [&[1], &[2, 3]];
/// The members of a group with QoS 1. The session of the second ends with each connection.
const WORKERS: [u8; 2] = [6, 7];
/// Seeds without `QUORATE_SEEDS`.
const SEEDS: u64 = 1;

fn faults_of(journal: &Journal) -> Vec<String> {
    AUDIENCES
        .iter()
        .flat_map(|devices| journal.judge(devices))
        .chain(journal.judge_workers(WORKERS))
        .chain(journal.faults.clone())
        .collect()
}

/// Whether a node lacks the part of the log at which the session of a device continues.
fn is_purged(world: &World, place: usize, device: u8) -> bool {
    let Some(running) = world.machines[place].running() else { return false };
    let view = running.replication.view();
    let session = view.sessions().of_client(&format!("d{device}"), "admin");
    let after = session.and_then(|it| view.sessions().messaging(it.id())?.queued_after());
    after.is_some_and(|after| !running.replication.remembers(after))
}

/// Lets time pass, and connects the devices that have dialed.
async fn tick(world: &mut World, fleet: &Fleet) {
    world.storm(TICK).await;
    for (place, device, stream) in fleet.dialed.take() {
        fleet.journal.borrow_mut().returns_after_purge +=
            usize::from(is_purged(world, place, device));
        world.machines[place].serve_mqtt(stream, SocketAddr::from(([10, 0, 9, device], 1)));
    }
}

async fn live(mut world: World) -> Journal {
    let mut dice = Dice::new(world.random.next());
    world.start_all();
    let bootstrap = Instant::now() + world.plan.pace.bootstrap();
    let (journal, dialed) = (Journal::default().into(), Default::default());
    let busy_until = bootstrap + STORM;
    let fleet = Fleet { journal, dialed, nodes: world.plan.nodes.into(), busy_until };
    let filters = ["m/#", "$share/g/m/#", "$share/g/m/#"].map(str::to_owned);
    let filters = filters.into_iter().map(Some).chain([None, None]);
    let filters = filters.chain(WORKERS.map(|_| Some("$share/w/m/#".to_owned())));
    let devices = (1..)
        .zip(filters)
        .map(|(number, filter)| Device::new(&fleet, number, filter, dice.fork()).run());
    let devices = join_all(devices);
    let running = async {
        while Instant::now() < bootstrap {
            tick(&mut world, &fleet).await;
        }
        world.faults = Faults::mixed(&mut world.random);
        while Instant::now() < busy_until {
            tick(&mut world, &fleet).await;
        }
        world.calm();
        // Copies that must not come have some seconds to do so.
        let mut until = Instant::now() + Duration::from_secs(3);
        while Instant::now() < until.min(busy_until + REST) {
            tick(&mut world, &fleet).await;
            let is_open =
                |fault: &String| fault.starts_with("lost") || fault.starts_with("liveness");
            if faults_of(&fleet.journal.borrow()).iter().any(is_open) {
                until = Instant::now() + Duration::from_secs(3);
            }
        }
    };
    tokio::select! {
        biased;
        () = running => {}
        _ = devices => {}
    }
    fleet.journal.take()
}

fn run(seed: u64, fault: Option<PlantedFault>) -> Journal {
    plant(fault);
    let usual = shape_of(seed);
    let small_retention = usual.small_retention || !seed.is_multiple_of(2);
    turn(seed, Shape { small_retention, ..usual }, live)
}

#[test]
fn seeds() {
    log_lines();
    let first = number_from("QUORATE_FIRST").unwrap_or(1);
    let seeds = first..first + number_from("QUORATE_SEEDS").unwrap_or(SEEDS);
    let (mut count, mut due, mut purged, mut failed) = (0, 0, 0, Vec::new());
    for seed in seeds {
        let journal = run(seed, None);
        let faults = faults_of(&journal);
        faults.iter().take(5).for_each(|fault| println!("seed {seed}: {fault}"));
        failed.extend((!faults.is_empty()).then_some(seed));
        count += 1;
        due += AUDIENCES.iter().map(|devices| journal.due(devices).count()).sum::<usize>();
        purged += journal.returns_after_purge;
    }
    println!(
        "MQTT: {count} seeds, {due} deliveries were due, {purged} connections followed a purge"
    );
    assert!(failed.is_empty(), "seeds that failed: {failed:?}");
    assert!(count < 10 || due > 10 * count && purged > count / 4, "the runs prove too little");
}

#[test]
#[ignore = "slow without optimisation: run it with `cargo simulate`"]
fn planted_faults_are_found() {
    for (planted, kind) in [
        (PlantedFault::ForgetsReceived, "twice"),
        (PlantedFault::ForgetsSent, "twice"),
        (PlantedFault::ForgetsSent, "identifier"),
        (PlantedFault::RecordsUnacknowledged, "lost"),
        (PlantedFault::KeepsPublishedWill, "will"),
        (PlantedFault::IgnoresDealing, "twice"),
        (PlantedFault::QueuesNothing, "lost"),
    ] {
        let finds = |seed: &u64| {
            faults_of(&run(*seed, Some(planted))).iter().any(|fault| fault.starts_with(kind))
        };
        let found = (1..=100).find(finds);
        println!("{planted:?}: {kind} found by seed {found:?}");
        assert!(found.is_some(), "{planted:?}");
    }
}
