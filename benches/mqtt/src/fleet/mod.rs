//! Devices with wills lose their network and come back on any node, while nodes are killed in turn.
//!
//! A tenth of the devices leave towards the end. When the retained statuses have been judged, they
//! return once more, because commands that waited for them must not be lost either.

mod ledger;
mod member;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::ledger::{Kind, Ledger};
use self::member::Member;
use crate::client::Client;
use crate::packet::{Connect, Packet};
use crate::servers::{Servers, Setup};

const KEEP_ALIVE_S: u16 = 30;
/// After so long without a packet, each side gives a connection up.
const SILENCE_MAX: Duration = Duration::from_secs(KEEP_ALIVE_S as u64 * 3 / 2);
/// How long anything may take that has to come true.
const PATIENCE: Duration = Duration::from_secs(120);
const MINUTE: Duration = Duration::from_secs(60);

#[derive(clap::Args)]
pub struct Options {
    #[command(flatten)]
    setup: Setup,
    /// Each has a loopback address of its own
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u16).range(1..))]
    devices: u16,
    /// Length of the load; a node is killed in each minute
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u32).range(1..))]
    minutes: u32,
    /// Nodes that are killed in turn; the others show the memory of a long run
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=3))]
    killed_nodes: u32,
}

/// What all members share.
struct Fleet {
    nodes: Vec<SocketAddr>,
    devices: usize,
    length: Duration,
    /// When messages and losses of the network stop. They begin when this is set.
    end: Cell<Option<Instant>>,
    /// The devices that stayed away are to return.
    is_recalled: Cell<bool>,
    ledger: RefCell<Ledger>,
}

impl Fleet {
    fn is_running(&self) -> bool {
        self.end.get().is_some_and(|end| Instant::now() < end)
    }
}

pub async fn run(options: &Options) -> Result<()> {
    let mut servers = Servers::quorate(&options.setup, 3).await?;
    let fleet = Rc::new(Fleet {
        nodes: servers.nodes.clone(),
        devices: options.devices.into(),
        length: options.minutes * MINUTE,
        end: Cell::new(None),
        is_recalled: Cell::new(false),
        ledger: RefCell::default(),
    });
    let mut members = JoinSet::new();
    for device in (0..fleet.devices).map(Some).chain([None]) {
        members.spawn_local(Member::new(&fleet, device).run());
    }
    let outcome = direct(&fleet, &mut servers, options).await;
    for (incident, count) in &fleet.ledger.borrow().incidents {
        println!("{count:8} × {incident}");
    }
    outcome.with_context(|| format!("logs and data are left in {}", servers.keep().display()))
}

async fn direct(fleet: &Fleet, servers: &mut Servers, options: &Options) -> Result<()> {
    let begun = Instant::now();
    let has_gathered = until(|| fleet.ledger.borrow().subscribed > fleet.devices).await;
    ensure!(has_gathered, "only {} have subscribed", fleet.ledger.borrow().subscribed);
    println!("{} devices have subscribed after {:.1?}", fleet.devices, begun.elapsed());

    let start = Instant::now();
    fleet.end.set(Some(start + fleet.length));
    for minute in 0..options.minutes {
        let node = (minute % options.killed_nodes) as usize;
        sleep_until(start + minute * MINUTE + Duration::from_secs(fastrand::u64(20..40))).await;
        servers.check()?;
        servers.kill(node);
        sleep(Duration::from_secs(fastrand::u64(1..15))).await;
        servers.start(node)?;
        sleep_until(start + (minute + 1) * MINUTE).await;
        servers.check()?;
        let ledger = fleet.ledger.borrow();
        let [readings, commands] = [Kind::Reading, Kind::Command].map(|kind| ledger.tally(kind));
        println!(
            "minute {}: killed node {node}; {} connected; {} readings, {} on their way; \
             {} commands, {} on their way; {} sessions absent; nodes have {:.0} MiB",
            minute + 1,
            ledger.connected,
            readings.acknowledged,
            readings.missing,
            commands.acknowledged,
            commands.missing,
            ledger.sessions_absent,
            servers.resident_kib()? / 1024.0
        );
    }

    // By then every silent connection has timed out, so a will that must not come would have.
    sleep(SILENCE_MAX + Duration::from_secs(10)).await;
    let deadline = Instant::now() + PATIENCE;
    let wrong = loop {
        let wrong = wrong_statuses(fleet).await?;
        if wrong.is_empty() || Instant::now() > deadline {
            break wrong;
        }
        println!("{} statuses are wrong after {:.0?}", wrong.len(), start.elapsed() - fleet.length);
        sleep(Duration::from_secs(10)).await;
    };
    fleet.is_recalled.set(true);
    let has_settled = until(|| {
        let ledger = fleet.ledger.borrow();
        ledger.connected > fleet.devices && ledger.is_complete()
    })
    .await;
    servers.check()?;
    judge(&fleet.ledger.borrow(), &wrong)?;
    ensure!(has_settled, "a device could not return, or a message was never acknowledged");
    Ok(())
}

/// Whether the condition came true in time.
async fn until(condition: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + PATIENCE;
    while !condition() && Instant::now() < deadline {
        sleep(Duration::from_millis(200)).await;
    }
    condition()
}

/// Reads the retained statuses at each node, and describes the devices for which one is wrong.
async fn wrong_statuses(fleet: &Fleet) -> Result<Vec<String>> {
    let mut seen = Vec::new();
    for &node in &fleet.nodes {
        let mut client = Client::connect(node, 0, &Connect::new("")).await?;
        client.put_subscribe("fleet/+/status", 0);
        let mut statuses = HashMap::new();
        while statuses.len() < fleet.devices
            && let Ok(packet) = timeout(Duration::from_secs(5), client.next()).await
        {
            if let Packet::Message { topic, payload, .. } = packet? {
                let [topic, status] = [topic, payload].map(String::from_utf8_lossy);
                statuses.insert(topic.into_owned(), status.into_owned());
            }
        }
        seen.push(statuses);
    }
    let wrong = (0..fleet.devices).filter_map(|device| {
        let topic = status_topic(device);
        let right = if stays_away(device) { "offline" } else { "online" };
        let found: Vec<_> =
            seen.iter().map(|at| at.get(&topic).map_or("", String::as_str)).collect();
        let is_wrong = found.iter().any(|status| *status != right);
        is_wrong.then(|| format!("{topic} is {found:?} at the nodes, and should be {right}"))
    });
    Ok(wrong.collect())
}

fn judge(ledger: &Ledger, wrong: &[String]) -> Result<()> {
    const EXAMPLES: usize = 10;
    let mut faults = wrong.len() + ledger.sessions_absent + ledger.strays;
    for (name, kind) in [("readings", Kind::Reading), ("commands", Kind::Command)] {
        let tally = ledger.tally(kind);
        faults += tally.missing;
        println!(
            "{name}: {} acknowledged, {} lost, {} duplicates, {} never acknowledged",
            tally.acknowledged, tally.missing, tally.duplicates, tally.unacknowledged
        );
    }
    println!(
        "connections: {}, {} without their session",
        ledger.connections, ledger.sessions_absent
    );
    println!("deliveries that nobody sent: {}", ledger.strays);
    println!("devices with a wrong status: {}", wrong.len());
    wrong.iter().take(EXAMPLES).for_each(|line| println!("  {line}"));
    let lost = ledger.messages.iter().enumerate();
    let lost = lost.filter(|(_, message)| message.is_acknowledged && message.deliveries == 0);
    for (number, message) in lost.take(EXAMPLES) {
        println!("  lost: message {number} to {}", message.topic);
    }
    ensure!(faults == 0, "{faults} faults");
    Ok(())
}

fn stays_away(device: usize) -> bool {
    device.is_multiple_of(10)
}

fn status_topic(device: usize) -> String {
    format!("fleet/{device}/status")
}
