//! Publishing and fan-out beside other brokers, in version 3.1.1, which all of them have.
//!
//! Each measurement has new servers, so that none pays for the idling or the cleaning up of another.

use std::cell::Cell;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::client::Client;
use crate::packet::{self, Connect, Packet, QOS_1, RETAIN, id_of, number_of, numbered};
use crate::servers::{self, Servers, Setup};

const TOPIC: &str = "load/speed";
const WARM_UP: Duration = Duration::from_millis(300);

#[derive(clap::Args)]
pub struct Options {
    #[command(flatten)]
    setup: Setup,
    /// The program `mosquitto`
    #[arg(long)]
    mosquitto: Option<PathBuf>,
    /// The program `nats-server`
    #[arg(long)]
    nats: Option<PathBuf>,
    /// The folder of `rabbitmq-server` 4 and of Erlang
    #[arg(long)]
    rabbitmq: Option<PathBuf>,
    /// Length of a measurement
    #[arg(long, default_value_t = 2)]
    seconds: u64,
    /// Measurements of each broker in each scenario
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Sizes of the fan-out
    #[arg(long, value_delimiter = ',', default_value = "100,1000")]
    subscribers: Vec<usize>,
    /// Messages that the publisher of a fan-out is ahead of the slowest subscriber at most
    #[arg(long, default_value_t = 256)]
    ahead: usize,
    /// Publish a retained message first, so that Quorate has a topic for the name
    #[arg(long)]
    add_topic: bool,
    /// Only the scenarios with this text in their name
    #[arg(long, default_value = "")]
    only: String,
    /// Seconds that a broker may need beyond the measurement, or it leaves the scenario
    #[arg(long, default_value_t = 30)]
    patience: u64,
}

#[derive(Clone, Copy)]
enum Scenario {
    Publish { in_flight: usize },
    FanOut { subscribers: usize, qos: u8 },
}

enum Broker {
    Quorate,
    Nats(PathBuf),
    Mosquitto(PathBuf),
    RabbitMq(PathBuf),
}

struct Figures {
    /// Of messages or deliveries.
    per_second: f64,
    processor_s_per_million: f64,
    /// The share of a core that this program took: near 1, it was the limit.
    own_load: f64,
    lost: usize,
}

pub async fn run(options: &Options) -> Result<()> {
    let mut brokers = vec![Broker::Quorate];
    brokers.extend(options.nats.clone().map(Broker::Nats));
    brokers.extend(options.mosquitto.clone().map(Broker::Mosquitto));
    brokers.extend(options.rabbitmq.clone().map(Broker::RabbitMq));
    let mut scenarios = Vec::from([1, 64].map(|in_flight| Scenario::Publish { in_flight }));
    for &subscribers in &options.subscribers {
        scenarios.extend([0, 1].map(|qos| Scenario::FanOut { subscribers, qos }));
    }
    scenarios.retain(|scenario| scenario.name().contains(&options.only));
    println!(
        "128 bytes, plain TCP; medians of {} rounds of {} s; × is Quorate / the other, by round\n\
         NATS: JetStream, 3 replicas, sync_interval always; it stores nothing of QoS 0\n\
         RabbitMQ: quorum queues; it stores nothing of the fan-out, whose sessions are clean",
        options.rounds, options.seconds
    );
    for scenario in scenarios {
        let mut results: Vec<Result<Vec<Figures>>> = brokers.iter().map(|_| Ok(vec![])).collect();
        for round in 0..options.rounds {
            for (broker, result) in brokers.iter().zip(&mut results) {
                let Ok(rounds) = result else { continue };
                match measure(options, broker, scenario, round).await {
                    Ok(figures) => rounds.push(figures),
                    Err(error) => *result = Err(error.context(format!("round {}", round + 1))),
                }
            }
        }
        report(scenario, &brokers, &results);
    }
    Ok(())
}

impl Scenario {
    fn name(self) -> String {
        match self {
            Self::Publish { in_flight } => format!("publish, QoS 1, {in_flight} in flight"),
            Self::FanOut { subscribers, qos } => format!("fan-out to {subscribers}, QoS {qos}"),
        }
    }
}

async fn measure(
    options: &Options,
    broker: &Broker,
    scenario: Scenario,
    round: usize,
) -> Result<Figures> {
    let servers = match broker {
        Broker::Quorate => Servers::quorate(&options.setup, 3).await?,
        Broker::Nats(program) => Servers::nats(program, options.setup.base_port).await?,
        Broker::RabbitMq(folder) => Servers::rabbitmq(folder, options.setup.base_port).await?,
        Broker::Mosquitto(program) => Servers::mosquitto(program, options.setup.base_port).await?,
    };
    let measurement = async {
        // Any node may lead, so the publisher takes them in turn.
        let node = servers.nodes[round % servers.nodes.len()];
        let mut publisher = Client::connect(node, 0, &Connect::new("publisher")).await?;
        if options.add_topic {
            publisher.put_publish(TOPIC, QOS_1 | RETAIN, 1, &numbered(0));
            publisher.acknowledgement().await?;
        }
        let length = Duration::from_secs(options.seconds);
        match scenario {
            Scenario::Publish { in_flight } => {
                // NATS keeps only the messages that a session waits for.
                let connect = Connect { is_lasting: true, ..Connect::new("absent") };
                let mut absent = Client::connect(node, 0, &connect).await?;
                absent.subscribe(TOPIC, 1).await?;
                packet::put(&mut absent.output, packet::DISCONNECT, &[]);
                absent.closed().await;
                publish(&servers, &mut publisher, in_flight, WARM_UP).await?;
                publish(&servers, &mut publisher, in_flight, length).await
            }
            Scenario::FanOut { subscribers, qos } => {
                let clients =
                    Client::subscribers(&servers.nodes, subscribers, |_| TOPIC.into(), qos);
                let mut fan_out = FanOut::new(publisher, clients.await?, qos, options.ahead);
                fan_out.run(&servers, WARM_UP).await?;
                fan_out.run(&servers, length).await
            }
        }
    };
    let limit = Duration::from_secs(options.seconds + options.patience);
    timeout(limit, measurement).await.context("not done in time, see --patience")?
}

async fn publish(
    servers: &Servers,
    publisher: &mut Client,
    in_flight: usize,
    length: Duration,
) -> Result<Figures> {
    let meter = Meter::start(servers)?;
    let (mut sent, mut acknowledged) = (0, 0);
    loop {
        while sent < acknowledged + in_flight && meter.start.elapsed() < length {
            publisher.put_publish(TOPIC, QOS_1, id_of(sent), &numbered(sent));
            sent += 1;
        }
        if acknowledged == sent {
            return meter.stop(servers, Instant::now(), sent, 0);
        }
        publisher.acknowledgement().await?;
        acknowledged += 1;
    }
}

struct FanOut {
    publisher: Client,
    flags: u8,
    ahead_max: usize,
    sent: usize,
    progress: Vec<Rc<Progress>>,
    subscribers: JoinSet<Result<()>>,
}

/// Of one subscriber.
#[derive(Default)]
struct Progress {
    /// The number after that of its newest message.
    position: Cell<usize>,
    /// Without duplicates, and without messages that come after a newer one.
    delivered: Cell<usize>,
}

impl FanOut {
    /// What has not come after such a pause of all deliveries is lost.
    const SILENCE: Duration = Duration::from_secs(5);
    const AHEAD_MIN: usize = 8;

    fn new(publisher: Client, clients: Vec<Client>, qos: u8, ahead_max: usize) -> Self {
        let (mut progress, mut subscribers) = (Vec::new(), JoinSet::new());
        for mut client in clients {
            let own = Rc::new(Progress::default());
            progress.push(Rc::clone(&own));
            subscribers.spawn_local(async move {
                loop {
                    if let Packet::Message { payload, is_retained: false, .. } =
                        client.next().await?
                        && let number = number_of(payload)?
                        && number >= own.position.get()
                    {
                        own.position.set(number + 1);
                        own.delivered.update(|count| count + 1);
                    }
                }
            });
        }
        Self { publisher, flags: qos * QOS_1, ahead_max, sent: 0, progress, subscribers }
    }

    /// Publishes for this long, and measures until the last delivery.
    async fn run(&mut self, servers: &Servers, length: Duration) -> Result<Figures> {
        let (sent_before, delivered_before) = (self.sent, self.delivered());
        let meter = Meter::start(servers)?;
        let (mut delivered, mut delivered_at) = (delivered_before, meter.start);
        loop {
            if self.delivered() > delivered {
                (delivered, delivered_at) = (self.delivered(), Instant::now());
            }
            let slowest = self.progress.iter().map(|own| own.position.get()).min().unwrap_or(0);
            if meter.start.elapsed() < length {
                // The distance grows with the deliveries, or a slow broker would need many times
                // the length of the measurement for what is on its way.
                while self.sent < slowest + slowest.max(Self::AHEAD_MIN).min(self.ahead_max) {
                    let (id, payload) = (id_of(self.sent), numbered(self.sent));
                    self.publisher.put_publish(TOPIC, self.flags, id, &payload);
                    self.sent += 1;
                }
            } else if slowest == self.sent || delivered_at.elapsed() > Self::SILENCE {
                let count = delivered - delivered_before;
                let expected = (self.sent - sent_before) * self.progress.len();
                return meter.stop(servers, delivered_at, count, expected.saturating_sub(count));
            }
            tokio::select! {
                () = sleep(Duration::from_millis(1)) => {}
                () = self.publisher.closed() => anyhow::bail!("the publisher is disconnected"),
                Some(ended) = self.subscribers.join_next() => ended?.context("a subscriber")?,
            }
        }
    }

    fn delivered(&self) -> usize {
        self.progress.iter().map(|own| own.delivered.get()).sum()
    }
}

struct Meter {
    start: Instant,
    servers_s: f64,
    own_s: f64,
}

impl Meter {
    fn start(servers: &Servers) -> Result<Self> {
        let own_s = servers::processor_s(std::process::id())?;
        Ok(Self { servers_s: servers.processor_s()?, own_s, start: Instant::now() })
    }

    fn stop(&self, servers: &Servers, end: Instant, count: usize, lost: usize) -> Result<Figures> {
        ensure!(count > 0, "nothing has arrived");
        let (now, seconds) = (Self::start(servers)?, (end - self.start).as_secs_f64());
        Ok(Figures {
            per_second: count as f64 / seconds,
            processor_s_per_million: (now.servers_s - self.servers_s) * 1e6 / count as f64,
            own_load: (now.own_s - self.own_s) / seconds,
            lost,
        })
    }
}

fn report(scenario: Scenario, brokers: &[Broker], results: &[Result<Vec<Figures>>]) {
    let name = scenario.name();
    println!("\n{name:34}  a second       ×  CPU s/million       ×    lost  load tool");
    let ours = results[0].as_deref().unwrap_or_default();
    for (broker, result) in brokers.iter().zip(results) {
        let name = match broker {
            Broker::Quorate => "Quorate, 3 nodes, durable",
            Broker::Nats(_) => "NATS, 3 nodes",
            Broker::RabbitMq(_) => "RabbitMQ, 3 nodes",
            Broker::Mosquitto(_) => "Mosquitto, 1 node, not durable",
        };
        let rounds = match result {
            Ok(rounds) => rounds,
            Err(error) => {
                println!("  {name:32}  failed: {error:#}");
                continue;
            }
        };
        let column = |pick: fn(&Figures) -> f64| {
            let ratios = ours.iter().zip(rounds).map(|(ours, other)| pick(ours) / pick(other));
            (median(rounds.iter().map(pick)), median(ratios))
        };
        let (rate, rate_ratio) = column(|round| round.per_second);
        let (cost, cost_ratio) = column(|round| round.processor_s_per_million);
        let own = column(|round| round.own_load * 100.0).0;
        let lost: usize = rounds.iter().map(|round| round.lost).sum();
        println!(
            "  {name:32}{rate:10.0}{rate_ratio:8.2}{cost:15.2}{cost_ratio:8.2}{lost:8}{own:9.0} %"
        );
    }
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    match values.len() {
        0 => f64::NAN,
        count => values[(count - 1) / 2].midpoint(values[count / 2]),
    }
}
