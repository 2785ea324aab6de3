//! The latency of a well-behaved client at one node, without and with each kind of bad client.
//!
//! The bad clients have a thread of their own, so that their work is not measured as latency.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::sync::oneshot;
use tokio::task::LocalSet;
use tokio::time::{Instant, interval, sleep, sleep_until, timeout};

use crate::client::Client;
use crate::packet::{self, Connect, Packet, QOS_1, QOS_2, RETAIN, id_of, number_of, numbered};
use crate::servers::{Servers, Setup};

const TOPIC: &str = "load/latency";
const MESSAGE_INTERVAL: Duration = Duration::from_millis(5);
/// Between the start or the end of an attack and the next measurement.
const SETTLING: Duration = Duration::from_secs(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Between two connections of a bad client.
const PAUSE: Duration = Duration::from_millis(10);
const BAD_ADDRESSES: usize = 4;

#[derive(clap::Args)]
pub struct Options {
    #[command(flatten)]
    setup: Setup,
    /// Length of a measurement
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// Pairs of measurements, whose medians are shown
    #[arg(long, default_value = "5")]
    pairs: NonZeroUsize,
    /// Retained values that `#` matches
    #[arg(long, default_value_t = 100_000)]
    values: usize,
    /// A bad client closes its connection after so long, without waiting for the node
    #[arg(long)]
    patience_ms: Option<u64>,
    /// Only the attacks with this text in their name
    #[arg(long, default_value = "")]
    only: String,
}

#[derive(Clone, Copy)]
enum Attack {
    HalfConnects,
    HugeLength,
    PropertyBombs,
    OneIdentifier,
    NeverReleased {
        is_version_5: bool,
    },
    /// For comparison: what any client may do.
    FullSpeed,
    Wills,
    Wildcard {
        values: usize,
    },
}

pub async fn run(options: &Options) -> Result<()> {
    // Each with the number of its clients, and what is counted to show that it took place. The
    // retained values come last, because they stay.
    let attacks = [
        // Without clients: its ratios are the noise of the machine.
        (Attack::HalfConnects, "no attack", 0, "connections"),
        (Attack::HalfConnects, "half CONNECTs", 400, "connections"),
        (Attack::HugeLength, "remaining length of 256 MiB", 16, "packets"),
        (Attack::PropertyBombs, "property bombs", 16, "packets"),
        (Attack::OneIdentifier, "two clients, one identifier", 2, "takeovers"),
        (
            Attack::NeverReleased { is_version_5: true },
            "QoS 2 never released, 5",
            16,
            "connections",
        ),
        (
            Attack::NeverReleased { is_version_5: false },
            "QoS 2 never released, 3.1.1",
            16,
            "messages",
        ),
        (Attack::FullSpeed, "QoS 1 at full speed", 16, "messages"),
        (Attack::Wills, "storm of wills", 32, "wills"),
        (Attack::Wildcard { values: options.values }, "# over retained values", 4, "values"),
    ];
    let mut servers = Servers::quorate(&options.setup, 1).await?;
    let (node, length) = (servers.nodes[0], Duration::from_secs(options.seconds));
    let patience = options.patience_ms.map_or(Duration::MAX, Duration::from_millis);
    println!("ms from PUBLISH to delivery   p99 without   p50 ×   p99 ×   quartiles  node CPU %");
    for (attack, name, clients, unit) in attacks {
        if !name.contains(&options.only) {
            continue;
        }
        if let Attack::Wildcard { values } = attack {
            retain(node, values).await?;
        }
        let (mut pairs, count) = (Vec::new(), Arc::new(AtomicUsize::new(0)));
        for _ in 0..options.pairs.get() {
            let (p50, p99) = latencies_ms(node, length).await?;
            let (began, used_s) = (Instant::now(), servers.processor_s()?);
            let with =
                attack.during(latencies_ms(node, length), node, clients, patience, &count).await;
            servers.check()?;
            let share = (servers.processor_s()? - used_s) / began.elapsed().as_secs_f64();
            let (p50_with, p99_with) = with.context(name)?;
            pairs.push([p99, p50_with / p50, p99_with / p99, 100.0 * share]);
        }
        let mut quartile = |column: usize, quarters: usize| {
            pairs.sort_by(|one, other| one[column].total_cmp(&other[column]));
            pairs[pairs.len() * quarters / 4][column]
        };
        let [without, p50, p99, percent] = std::array::from_fn(|column| quartile(column, 2));
        let [low, high] = [1, 3].map(|quarters| quartile(2, quarters));
        let count = count.load(Relaxed);
        println!(
            "{name:30}{without:11.2}{p50:8.2}{p99:8.2}{low:6.2}{high:6.2}{percent:12.0}  {clients} clients, {count} {unit}"
        );
    }
    Ok(())
}

async fn retain(node: SocketAddr, values: usize) -> Result<()> {
    const IN_FLIGHT: usize = 256;
    let mut client = Client::connect(node, 0, &Connect::new("values")).await?;
    for number in 0..values + IN_FLIGHT {
        if number >= IN_FLIGHT {
            timeout(ANSWER_TIMEOUT, client.acknowledgement()).await??;
        }
        if number < values {
            let topic = format!("values/{}/{number}", number / 1000);
            client.put_publish(&topic, QOS_1 | RETAIN, id_of(number), &numbered(number));
        }
    }
    Ok(())
}

/// The median and the 99th percentile. Messages are sent by the clock and not after answers, so
/// that a stall counts for all that it delays.
async fn latencies_ms(node: SocketAddr, length: Duration) -> Result<(f64, f64)> {
    let mut publisher = Client::connect(node, 0, &Connect::new("")).await?;
    let mut subscriber = Client::connect(node, 0, &Connect::new("")).await?;
    timeout(ANSWER_TIMEOUT, subscriber.subscribe(TOPIC, 1)).await??;
    let [skipped, measured] =
        [SETTLING, length].map(|time| time.div_duration_f64(MESSAGE_INTERVAL));
    let (skipped, measured) = (skipped as usize, (measured as usize).max(1));
    let deadline = Instant::now() + SETTLING + length + ANSWER_TIMEOUT;
    let (mut sent_at, mut latencies) = (Vec::new(), Vec::new());
    let mut ticks = interval(MESSAGE_INTERVAL);
    while latencies.len() < measured {
        tokio::select! {
            _ = ticks.tick(), if sent_at.len() < skipped + measured => {
                publisher.put_publish(TOPIC, QOS_1, id_of(sent_at.len()), &numbered(sent_at.len()));
                sent_at.push(Instant::now());
            }
            acknowledged = publisher.acknowledgement() => acknowledged?,
            packet = subscriber.next() => {
                if let Packet::Message { payload, .. } = packet?
                    && let number = number_of(payload)?
                    && number >= skipped
                {
                    let sent_at = sent_at.get(number).context("a message was never sent")?;
                    latencies.push(sent_at.elapsed().as_secs_f64() * 1e3);
                }
            }
            () = sleep_until(deadline) => anyhow::bail!("{} of {measured} came", latencies.len()),
        }
    }
    latencies.sort_by(f64::total_cmp);
    Ok((latencies[measured / 2], latencies[measured * 99 / 100]))
}

impl Attack {
    /// Runs for as long as a measurement does.
    async fn during<T>(
        self,
        measurement: impl Future<Output = Result<T>>,
        node: SocketAddr,
        clients: usize,
        patience: Duration,
        count: &Arc<AtomicUsize>,
    ) -> Result<T> {
        let (stop, stopped) = oneshot::channel::<()>();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let count = Arc::clone(count);
        let thread = std::thread::spawn(move || {
            let tasks = LocalSet::new();
            for client in 0..clients {
                tasks.spawn_local(self.repeat(node, client, patience, Arc::clone(&count)));
            }
            let _ = tasks.block_on(&runtime, stopped);
        });
        let measured = measurement.await;
        drop(stop);
        thread.join().ok().context("the bad clients have panicked")?;
        measured
    }

    async fn repeat(
        self,
        node: SocketAddr,
        client: usize,
        patience: Duration,
        count: Arc<AtomicUsize>,
    ) {
        loop {
            // That the node ends a connection is its defence, and no failure of the load.
            let _ = timeout(patience, self.once(node, client, &count)).await;
            sleep(PAUSE).await;
        }
    }

    async fn once(self, node: SocketAddr, number: usize, count: &AtomicUsize) -> Result<()> {
        let source = 1 + number % BAD_ADDRESSES;
        let mut connect = Connect { principal: "intruder", ..Connect::new("") };
        // Half of the addresses send their bad packet as CONNECT, and the others in a session.
        let is_stranger = match self {
            Self::HalfConnects => true,
            Self::HugeLength | Self::PropertyBombs => source.is_multiple_of(2),
            _ => false,
        };
        match self {
            Self::PropertyBombs | Self::NeverReleased { is_version_5: true } => {
                connect.is_version_5 = true
            }
            Self::OneIdentifier => (connect.client_id, connect.is_lasting) = ("twin".into(), true),
            Self::Wills => connect.will = Some(format!("wills/{number}")),
            _ => {}
        }
        let mut client = match is_stranger {
            true => Client::open(node, source).await?,
            false => Client::connect(node, source, &connect).await?,
        };
        let first = if is_stranger { packet::CONNECT } else { packet::PUBLISH };
        if !matches!(
            self,
            Self::NeverReleased { is_version_5: false } | Self::FullSpeed | Self::Wildcard { .. }
        ) {
            count.fetch_add(1, Relaxed);
        }
        match self {
            Self::HalfConnects => {
                client.output = connect.encode();
                client.output.truncate(client.output.len() / 2);
            }
            Self::HugeLength => {
                client.output.extend([first, 0xff, 0xff, 0xff, 0x7f]);
                loop {
                    client.flush().await?;
                    client.output.resize(64 * 1024, 0);
                }
            }
            Self::PropertyBombs => {
                // As many empty user properties as fit into a packet that is not refused unread.
                let properties =
                    [0x26, 0, 0, 0, 0].repeat(if is_stranger { 25_000 } else { 200_000 });
                let mut head = match is_stranger {
                    true => [packet::text("MQTT"), vec![5, 2, 0, 0]].concat(),
                    false => packet::text("bombs"),
                };
                packet::put_variable(&mut head, properties.len());
                packet::put(&mut client.output, first, &[&head, &properties, &packet::text("")]);
            }
            Self::OneIdentifier => {}
            Self::NeverReleased { is_version_5: true } => {
                for id in 1..=1_000_u16 {
                    let name = packet::text("unreleased");
                    packet::put(
                        &mut client.output,
                        first | QOS_2,
                        &[&name, &id.to_be_bytes(), &[0], &numbered(0)],
                    );
                }
            }
            Self::NeverReleased { .. } | Self::FullSpeed => {
                let qos = if matches!(self, Self::FullSpeed) { QOS_1 } else { QOS_2 };
                for id in 1..=u16::MAX {
                    client.put_publish("unreleased", qos, id, &numbered(0));
                    if id > 64 {
                        client.next().await?;
                        count.fetch_add(1, Relaxed);
                    }
                }
            }
            Self::Wills => return Ok(()),
            Self::Wildcard { values } => {
                client.put_subscribe("#", 0);
                let mut received = 0;
                while received < values {
                    if let Packet::Message { is_retained: true, .. } = client.next().await? {
                        received += 1;
                        count.fetch_add(1, Relaxed);
                    }
                }
                return Ok(());
            }
        }
        client.closed().await;
        Ok(())
    }
}
