//! `quorate bench fleet`: many devices, each with its own topic, whose node fails.

pub(super) mod absent;
mod mqtt_device;
mod native_device;
mod running;
mod tally;
mod traffic;

use std::cell::Cell;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use futures::{StreamExt as _, TryStreamExt as _};
use serde_json::json;
use tokio::time::Instant;

use crate::{output, profile};
use quorate_client::{Client, ClientEndpoint, Patience, ScriptOptions};
use quorate_runtime::supervisor::{ExitCode, Supervisor};

use self::mqtt_device::{KEEP_ALIVE_S, MqttDevice};
use self::native_device::NativeDevice;
use self::running::RunningCluster;
use self::tally::{LATE, Tally};
use self::traffic::{Traffic, count_wills};
use super::report::{Column, Row, column};
use super::testbed::Testbed;
use super::testbed::measure::{Cost, Reading};
use super::testbed::setup::TestbedArguments;
use super::{CONNECTING_MAX, during, pause, workload};

/// How long the traffic runs undisturbed before each fault.
const STEADY_TIME: Duration = Duration::from_secs(5);
/// A fleet has recovered when no message has been late for this long.
const CALM_TIME: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the devices may take at the end to receive everything.
const END_TIMEOUT: Duration = Duration::from_secs(20);
/// Sockets that the devices share over QUIC.
const ENDPOINTS: usize = 50;
/// The most passwords that one security script may have.
const PASSWORDS_PER_SCRIPT: usize = 64;
/// The first value of each topic, which is too short for a message.
const FIRST_VALUE_BYTES: usize = 4;
const COLUMNS: &[Column] = &[
    ("fault", |row| column::setting(row, "fault")),
    ("devices", |row| column::setting(row, "devices")),
    ("absent", |row| column::setting(row, "absent")),
    ("all connected s", |row| column::figure(row, "connected_s", 1)),
    ("all current s", |row| column::figure(row, "current_s", 1)),
    ("CPU ms per device", |row| column::figure(row, "server_cpu_ms_per_device", 2)),
    ("reconnects", |row| column::figure(row, "reconnects", 0)),
    ("false wills", |row| column::figure(row, "false_wills", 0)),
    ("resets", |row| column::figure(row, "resets", 0)),
    ("lost", |row| column::figure(row, "lost", 0)),
    ("repeated", |row| column::figure(row, "repeated", 0)),
    ("RSS MB", column::rss),
];

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Each device has its own client identifier and a delayed will, and subscribes to its own topic and to one \
shared topic. Before a kill or a pause, all devices connect to the node that fails. The fleet is current again when all \
devices are connected and no message arrives more than a second late. The CPU time is the sum over the remaining nodes, until two \
seconds after the fleet is current. No device ever leaves, so every will is a false will. MQTT may repeat messages.

The exit code is 1 if the fleet does not recover in time, or if a message is lost. False wills do not change the exit code.

Examples:
  quorate bench fleet --devices 10000
  quorate bench fleet --devices 5000 --protocol quic --fault pause --leader
  quorate bench fleet --devices 15000 --absent 985000
  quorate bench fleet --devices 2000 --own-passwords --json"
)]
pub(crate) struct Arguments {
    /// The number of devices, at most 50,000.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=50_000))]
    devices: u32,
    /// First add this many disconnected persistent MQTT sessions, at most 10,000,000. Each has two filters and receives no
    /// messages. Every node holds all of them in memory. They are removed with the temporary cluster.
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(..=10_000_000))]
    absent: u32,
    /// How the devices connect. MQTT and WebSocket use no TLS.
    #[arg(long, value_enum, default_value_t = Protocol::Mqtt)]
    protocol: Protocol,
    /// What happens to the nodes.
    #[arg(long, value_enum, default_value_t = Fault::Kill)]
    fault: Fault,
    /// Kill or pause the leader instead of a follower. A restart includes the leader anyway.
    #[arg(long)]
    leader: bool,
    /// Give each device its own principal and password. Hashing and first checking 1,000 passwords takes about a minute.
    #[arg(long)]
    own_passwords: bool,
    /// Seconds between two messages to each device.
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = seconds)]
    interval: Duration,
    /// Seconds between two messages on the shared topic.
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = seconds)]
    shared_interval: Duration,
    /// The delay of the wills in seconds. The default is 5, or 20 for a pause, which devices notice only after up to 15 seconds.
    /// Real MQTT libraries can take twice their Keep Alive.
    #[arg(long, value_name = "SECONDS")]
    will_delay: Option<u32>,
    /// Seconds that the fleet may take to recover.
    #[arg(long, value_name = "SECONDS", default_value = "120", value_parser = seconds)]
    timeout: Duration,
    /// The number of nodes in the temporary cluster, from 3 to 7.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(3..=7))]
    nodes: u16,
    #[command(flatten)]
    testbed: TestbedArguments,
    #[command(flatten)]
    running: RunningCluster,
}

fn seconds(text: &str) -> Result<Duration, String> {
    let time = Some(crate::runtime::timeout(text)?).filter(|time| time.as_secs() <= 3_600);
    time.ok_or_else(|| "specify at most 3600 seconds".to_owned())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Protocol {
    Mqtt,
    Websocket,
    Quic,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Fault {
    /// Kill one node.
    Kill,
    /// Freeze one node, so that its connections fall silent.
    Pause,
    /// Stop and start each node in turn, and report the slowest recovery.
    Restart,
}

/// The identity and the topics of one device.
#[derive(Debug)]
struct Device {
    number: u32,
    first_node: usize,
    principal: String,
    password: String,
    /// Its own topic, and the shared one.
    topics: [String; 2],
    will_topic: String,
    will_delay_s: u32,
}

impl Device {
    fn client_id(&self) -> String {
        format!("device-{}", self.number)
    }

    fn will(&self) -> [u8; 4] {
        self.number.to_be_bytes()
    }
}

/// The times from one fault on.
#[derive(Debug, Clone, Default)]
struct Recovery {
    connected: Duration,
    current: Duration,
    server_cpu_s: Option<f64>,
    server_rss_bytes: Option<Vec<u64>>,
}

pub(super) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let mut failure = None;
    let setup = arguments.testbed.setup("fleet", COLUMNS, arguments.nodes);
    let setup = setup.or_profile_at(arguments.running.profile.as_deref());
    let code = setup.run(async |testbed, report| {
        let row = measure(arguments, testbed).await?;
        let figure = |name: &str| row.figures.get(name).and_then(serde_json::Value::as_f64);
        failure = match (figure("current_s"), figure("lost")) {
            (None, _) => {
                Some(format!("the fleet did not recover in {} s", arguments.timeout.as_secs()))
            }
            (_, Some(lost)) if lost > 0.0 => Some(format!("{lost} messages did not arrive")),
            _ => None,
        };
        report.add(row);
        Ok(())
    })?;
    match failure {
        Some(failure) => bail!(failure),
        None => Ok(code),
    }
}

async fn measure(arguments: &Arguments, testbed: &mut Testbed) -> anyhow::Result<Row> {
    let (nodes, devices) = (usize::from(arguments.nodes), arguments.devices);
    let mut mqtt = arguments.running.mqtt.clone();
    mqtt.extend(testbed.places().iter().filter_map(|node| node.mqtt));
    if arguments.absent > 0 {
        let admin = testbed.connect_to_leader().await?;
        testbed.run(absent::add(&admin, &mqtt, arguments.absent)).await?;
        admin.close().await;
    }
    let victim = match arguments.running.kill {
        Some(_) => 0,
        None if arguments.leader => testbed.leader().await?,
        None => (testbed.leader().await? + 1) % nodes,
    };
    let names: Vec<String> = testbed.places().iter().map(|node| node.name.clone()).collect();
    let bystander = names.get((victim + nodes - 1) % nodes).map(String::as_str);
    let writer = profile::connect(testbed.configuration()?, bystander).await?;
    let targets = testbed.add_topics(&writer, u64::from(devices) + 2, FIRST_VALUE_BYTES).await?;
    let [own @ .., shared, _] = targets.as_slice() else { bail!("the topics were not added") };
    let fleet = arguments.devices(victim)?;
    let wills =
        writer.subscribe(&format!(">{}", workload::path_of(u64::from(devices) + 1)?)).await?;
    testbed.run(add_principals(&writer, &fleet)).await?;
    let tally = Arc::new(Tally::new(nodes));
    let supervisor = Supervisor::new("fleet");
    connect(arguments.protocol, fleet, &mqtt, testbed, &supervisor, &tally).await?;
    let traffic = Traffic {
        writer: &writer,
        own,
        shared,
        own_interval: arguments.interval,
        shared_interval: arguments.shared_interval,
        tally: &tally,
        is_over: Cell::new(false),
    };
    let mut running = std::pin::pin!(async {
        futures::future::try_join(traffic.publish(), count_wills(wills, &tally))
            .await
            .map(|it| it.0)
    });
    let victims = if arguments.fault == Fault::Restart { 0..nodes } else { victim..victim + 1 };
    let mut slowest = Some(Recovery::default());
    for node in victims {
        during(running.as_mut(), pause(STEADY_TIME)).await?;
        let recovery = during(running.as_mut(), disturb(arguments, testbed, node, &tally)).await?;
        slowest = slowest.zip(recovery).map(|(a, b)| std::cmp::max_by_key(a, b, |it| it.current));
    }
    traffic.is_over.set(true);
    let outstanding = || tally.expected.get().saturating_sub(tally.passed.get());
    let draining = async {
        let deadline = tally.clock.now() + END_TIMEOUT;
        while outstanding() > 0 && tally.clock.now() < deadline {
            pause(POLL_INTERVAL).await?;
        }
        Ok(())
    };
    during(running.as_mut(), draining).await?;
    let figures = json!({
        "connected_s": slowest.as_ref().map(|it| it.connected.as_secs_f64()),
        "current_s": slowest.as_ref().map(|it| it.current.as_secs_f64()),
        "server_cpu_ms_per_device": slowest.as_ref().and_then(|it| Some(1e3 * it.server_cpu_s? / f64::from(devices))),
        "reconnects": tally.reconnects.get(),
        "false_wills": tally.wills.get(),
        "resets": tally.resets.get(),
        "lost": tally.lost.get() + outstanding(),
        "repeated": tally.repeated.get(),
    });
    let settings = testbed.settings(json!({
        "devices": devices,
        "absent": arguments.absent,
        "protocol": format!("{:?}", arguments.protocol).to_lowercase(),
        "tls": arguments.protocol == Protocol::Quic,
        "fault": format!("{:?}", arguments.fault).to_lowercase(),
        "leader": arguments.leader,
        "own_passwords": arguments.own_passwords,
        "interval_s": arguments.interval.as_secs_f64(),
        "shared_interval_s": arguments.shared_interval.as_secs_f64(),
        "will_delay_s": arguments.will_delay_s(),
    }));
    supervisor.stop(Duration::ZERO).await;
    let cost =
        Cost { server_rss_bytes: slowest.and_then(|it| it.server_rss_bytes), ..Cost::default() };
    Ok(Row { cost, figures: super::fields(figures), settings, ..Row::default() })
}

impl Arguments {
    fn will_delay_s(&self) -> u32 {
        let usual = if self.fault == Fault::Pause { 2 * u32::from(KEEP_ALIVE_S) } else { 5 };
        self.will_delay.unwrap_or(usual)
    }

    fn devices(&self, victim: usize) -> anyhow::Result<Vec<Device>> {
        let secret = quorate_runtime::entropy::number().context("cannot draw a password")?;
        let path = |number: u32| anyhow::Ok(workload::path_of(number.into())?.to_string());
        let device = |number: u32| {
            let account = if self.own_passwords { number } else { 0 };
            let spread = number as usize % usize::from(self.nodes);
            Ok(Device {
                number,
                first_node: if self.fault == Fault::Restart { spread } else { victim },
                principal: format!("device{account}"),
                password: format!("{secret:016x}-{account}"),
                topics: [path(number)?, path(self.devices)?],
                will_topic: path(self.devices + 1)?,
                will_delay_s: self.will_delay_s(),
            })
        };
        (0..self.devices).map(device).collect()
    }
}

fn principal_line(principal: &str, password: &str) -> String {
    format!("add principal \"{principal}\" \"{password}\" [\"TOPIC_CONTROL\"]\n")
}

async fn add_principals(admin: &Client, fleet: &[Device]) -> anyhow::Result<()> {
    let line = |device: &Device| principal_line(&device.principal, &device.password);
    let mut lines: Vec<String> = fleet.iter().map(line).collect();
    lines.dedup();
    let progress = output::progress(Some(lines.len() as u64), "passwords");
    for script in lines.chunks(PASSWORDS_PER_SCRIPT) {
        let changed = admin.change_security(&script.concat(), ScriptOptions::default()).await;
        changed.context("cannot add the principals of the devices")?;
        progress.inc(script.len() as u64);
    }
    progress.finish_and_clear();
    Ok(())
}

/// Connects all devices, and lets each one run in a task.
async fn connect(
    protocol: Protocol,
    fleet: Vec<Device>,
    mqtt: &[SocketAddr],
    testbed: &Testbed,
    supervisor: &Supervisor,
    tally: &Arc<Tally>,
) -> anyhow::Result<()> {
    output::note(format!("connecting {} devices", fleet.len()));
    let places = testbed.places();
    let names: Arc<[String]> = places.iter().map(|node| node.name.clone()).collect();
    let mut config = testbed.configuration()?;
    // A device is to find its next node as it does by default.
    config.patience = Patience { connect: config.patience.connect, ..Patience::default() };
    let mut endpoints = Vec::new();
    if protocol == Protocol::Websocket {
        config.addresses = places.iter().map(|node| format!("ws://{}", node.web)).collect();
    } else if protocol == Protocol::Quic {
        let bound = (0..ENDPOINTS).map(|_| ClientEndpoint::bind(&config.addresses));
        endpoints = bound.collect::<Result<_, _>>()?;
    }
    let progress = output::progress(Some(fleet.len() as u64), "devices");
    let start = async |device: Device| {
        let tally = Arc::clone(tally);
        if protocol == Protocol::Mqtt {
            let device = MqttDevice::connect(device, mqtt.to_vec()).await?;
            supervisor.spawn_until_stop("device", async move { device.run(&tally).await });
        } else {
            let endpoint = endpoints.get(device.number as usize % ENDPOINTS);
            let device = NativeDevice::connect(&device, &config, endpoint).await?;
            let names = Arc::clone(&names);
            supervisor.spawn_until_stop("device", async move { device.run(&tally, &names).await });
        }
        progress.inc(1);
        anyhow::Ok(())
    };
    let starts = futures::stream::iter(fleet).map(start).buffer_unordered(CONNECTING_MAX);
    starts.try_collect::<()>().await.context("a device cannot connect")?;
    progress.finish_and_clear();
    Ok(())
}

/// Lets one node fail, and waits for the fleet; `None` if it does not recover in time.
async fn disturb(
    arguments: &Arguments,
    testbed: &mut Testbed,
    node: usize,
    tally: &Tally,
) -> anyhow::Result<Option<Recovery>> {
    let name = testbed.places().get(node).map_or("a node", |place| &place.name).to_owned();
    let servers = testbed.servers_without(node);
    let before = Reading::take(servers.as_ref())?;
    let began = tally.clock.now();
    output::note(format!("{name} fails; waiting for the fleet to recover"));
    match arguments.fault {
        Fault::Kill => match arguments.running.kill {
            Some(process) => running::kill(process)?,
            None => testbed.stop_node(node, false).await?,
        },
        Fault::Pause => testbed.pause_node(node)?,
        Fault::Restart => testbed.stop_node(node, true).await?,
    }
    let recovering = await_current(tally, arguments.devices.into(), node, began);
    let is_current = tokio::time::timeout(arguments.timeout, recovering).await.is_ok();
    let after = Reading::take(servers.as_ref())?;
    let connected = tally.last_connected().saturating_duration_since(began);
    let recovery = is_current.then(|| Recovery {
        connected,
        current: tally.last_late().saturating_duration_since(began).max(connected),
        server_cpu_s: after.server_cpu_s_since(&before),
        server_rss_bytes: after.server_rss_bytes(),
    });
    match arguments.fault {
        Fault::Kill => {}
        Fault::Pause => testbed.stop_node(node, false).await?,
        Fault::Restart => testbed.start_node(node).await?,
    }
    Ok(recovery)
}

/// Waits until all devices are on other nodes than `failed`, and no message has been late or overdue for a while.
async fn await_current(tally: &Tally, devices: u64, failed: usize, began: Instant) {
    // The deliveries that were expected at each of the recent checks.
    let mut expected: VecDeque<(Instant, u64)> = VecDeque::new();
    let mut overdue = tally.expected.get();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let now = tally.clock.now();
        expected.push_back((now, tally.expected.get()));
        while let Some((_, count)) = expected.pop_front_if(|(at, _)| *at + LATE <= now) {
            overdue = count;
        }
        let disturbed = began.max(tally.last_connected()).max(tally.last_late());
        if tally.connected_without(Some(failed)) == devices
            && tally.passed.get() >= overdue
            && now >= disturbed + CALM_TIME
        {
            return;
        }
    }
}
