//! The processes of a broker in a temporary directory. Nothing is left of them after the drop.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

use crate::client::Client;
use crate::packet::{Connect, PASSWORD, QOS_1};

const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A node's ports, from its first one on.
const PORTS_PER_NODE: u16 = 10;
const CLIENTS: u16 = 0;
const PEERS: u16 = 1;
const HEALTH: u16 = 2;
const WEB: u16 = 3;
const MQTT: u16 = 4;

#[derive(clap::Args)]
pub struct Setup {
    /// The program `quorate`
    #[arg(long)]
    pub quorate: PathBuf,
    /// The first of 30 free ports on 127.0.0.1
    #[arg(long, default_value_t = 24000)]
    pub base_port: u16,
}

pub struct Servers {
    /// Where each node listens for MQTT.
    pub nodes: Vec<SocketAddr>,
    program: PathBuf,
    /// What precedes the name of a node's settings on its command line.
    arguments: &'static [&'static str],
    processes: Vec<Option<Child>>,
    base_port: u16,
    dir: TempDir,
}

impl Servers {
    /// Nodes with default settings, and the principals `device` and `intruder`.
    pub async fn quorate(setup: &Setup, count: usize) -> Result<Self> {
        Self::quorate_with(setup, count, "", &[]).await
    }

    /// The same with these further settings and principals.
    pub async fn quorate_with(
        setup: &Setup,
        count: usize,
        more_settings: &str,
        principals: &[&str],
    ) -> Result<Self> {
        let mut servers = Self::new(&setup.quorate, &["run", "--config"], setup.base_port, count)?;
        servers.write("admin.password", PASSWORD)?;
        servers.execute(&["cert", "ca", "--dir", "."])?;
        let seeds = servers.list("", PEERS);
        for node in 0..count {
            servers.execute(&["cert", "node", &format!("n{node}"), "--dir", "."])?;
            let [clients, peers, health, web, mqtt] =
                [CLIENTS, PEERS, HEALTH, WEB, MQTT].map(|port| servers.address(node, port));
            let settings = format!(
                "name = 'n{node}'\ndir = 'n{node}'\nclient.listen = '{clients}'\n\
                 peer.listen = '{peers}'\nhttp.listen = '{health}'\nweb.listen = '{web}'\n\
                 mqtt.listen = '{mqtt}'\ncluster.seeds = {seeds}\ncluster.expect = {count}\n\
                 tls.ca = 'ca.pem'\ntls.certificate = 'n{node}.pem'\ntls.key = 'n{node}.key'\n\
                 security.admin_password_file = 'admin.password'\n{more_settings}"
            );
            servers.add(node, &settings)?;
        }
        servers.ready("admin").await?;
        let profile = format!(
            "addresses = {}\nca = 'ca.pem'\nprincipal = 'admin'\npassword_file = 'admin.password'",
            servers.list("", CLIENTS)
        );
        servers.write("client.toml", &profile)?;
        let rules = (["device", "intruder"].iter().chain(principals))
            .map(|name| format!("add principal {name:?} {PASSWORD:?} [\"TOPIC_CONTROL\"]\n"));
        servers.write("rules.txt", &rules.collect::<String>())?;
        servers.execute(&["security", "--profile", "client.toml", "apply", "rules.txt"])?;
        servers.ready("device").await?;
        Ok(servers)
    }

    /// Three servers that flush each message to three replicas, as Quorate does.
    pub async fn nats(program: &Path, base_port: u16) -> Result<Self> {
        let mut servers = Self::new(program, &["-c"], base_port, 3)?;
        let routes = servers.list("nats://", PEERS);
        for node in 0..3 {
            let [clients, peers, mqtt] =
                [CLIENTS, PEERS, MQTT].map(|port| servers.address(node, port));
            let settings = format!(
                "server_name: n{node}\nlisten: '{clients}'\n\
                 jetstream {{ store_dir: 'n{node}', sync_interval: always }}\n\
                 cluster {{ name: load, listen: '{peers}', routes: {routes} }}\n\
                 mqtt {{ listen: '{mqtt}', stream_replicas: 3 }}\n"
            );
            servers.add(node, &settings)?;
        }
        // A client that comes before JetStream has a leader waits for seconds in vain.
        let deadline = Instant::now() + START_TIMEOUT;
        while !servers.log(0).contains("metadata leader") && Instant::now() < deadline {
            servers.check()?;
            sleep(Duration::from_millis(50)).await;
        }
        servers.ready("device").await?;
        Ok(servers)
    }

    /// Three servers with a quorum queue for each lasting session. `folder` has `rabbitmq-server` and Erlang.
    pub async fn rabbitmq(folder: &Path, base_port: u16) -> Result<Self> {
        let mut servers = Self::new(Path::new("/bin/sh"), &[], base_port, 3)?;
        // Otherwise the first server starts Erlang's name service, and leaves it running.
        let names = (base_port + HEALTH).to_string();
        let arguments = ["-address", "127.0.0.1", "-port", &names];
        servers.processes.push(Some(Command::new(folder.join("epmd")).args(arguments).spawn()?));
        servers.write("plugins", "[rabbitmq_mqtt].")?;
        let member = |n| format!("cluster_formation.classic_config.nodes.{n} = n{n}@localhost\n");
        let members: String = (0..3).map(member).collect();
        let folder = folder.canonicalize()?;
        servers.write(".erlang.cookie", &format!("c{}", fastrand::u64(..)))?;
        for node in 0..3 {
            let [peers, mqtt] = [PEERS, MQTT].map(|port| servers.address(node, port));
            let settings = format!(
                "listeners.tcp = none\ndistribution.listener.interface = 127.0.0.1\n\
                 default_user = device\ndefault_pass = {PASSWORD}\n\
                 mqtt.listeners.tcp.1 = {mqtt}\nmqtt.durable_queue_type = quorum\n\
                 cluster_formation.peer_discovery_backend = classic_config\n{members}"
            );
            servers.write(&format!("rabbit{node}.conf"), &settings)?;
            // With input allowed, the script becomes the server instead of starting one.
            let script = format!(
                "chmod 400 .erlang.cookie && PATH='{}':$PATH HOME=$PWD ERL_EPMD_PORT={names} \
                 RABBITMQ_NODENAME=n{node}@localhost RABBITMQ_DIST_PORT={} RABBITMQ_LOGS=- \
                 RABBITMQ_CONFIG_FILE=$PWD/rabbit{node}.conf RABBITMQ_MNESIA_BASE=$PWD \
                 RABBITMQ_ENABLED_PLUGINS_FILE=$PWD/plugins RABBITMQ_ALLOW_INPUT=true \
                 exec rabbitmq-server -noinput",
                folder.display(),
                peers.port()
            );
            servers.add(node, &script)?;
        }
        servers.ready("device").await?;
        Ok(servers)
    }

    /// One server that keeps messages in memory. Like the others, it does not delay small packets.
    pub async fn mosquitto(program: &Path, base_port: u16) -> Result<Self> {
        let mut servers = Self::new(program, &["-c"], base_port, 1)?;
        let port = base_port + MQTT;
        let settings =
            format!("listener {port} 127.0.0.1\nallow_anonymous true\nset_tcp_nodelay true\n");
        servers.add(0, &settings)?;
        servers.ready("device").await?;
        Ok(servers)
    }

    fn new(
        program: &Path,
        arguments: &'static [&'static str],
        base_port: u16,
        count: usize,
    ) -> Result<Self> {
        let mut servers = Self {
            nodes: Vec::new(),
            program: program.canonicalize().with_context(|| program.display().to_string())?,
            arguments,
            processes: (0..count).map(|_| None).collect(),
            base_port,
            dir: TempDir::with_prefix("mqtt-load-")?,
        };
        for node in 0..count {
            // Otherwise the load could hit a server that is not ours.
            let address = servers.address(node, MQTT);
            TcpListener::bind(address).with_context(|| format!("{address}; see --base-port"))?;
            servers.nodes.push(address);
        }
        Ok(servers)
    }

    fn address(&self, node: usize, port: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.base_port + PORTS_PER_NODE * node as u16 + port).into()
    }

    /// This port of all nodes, as a list in a file of settings.
    fn list(&self, scheme: &str, port: u16) -> String {
        let all = (0..self.nodes.len()).map(|node| format!("{scheme}{}", self.address(node, port)));
        format!("{:?}", all.collect::<Vec<_>>())
    }

    fn write(&self, name: &str, text: &str) -> Result<()> {
        Ok(fs::write(self.dir.path().join(name), text)?)
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments).current_dir(&self.dir).stdin(Stdio::null());
        command
    }

    fn execute(&self, arguments: &[&str]) -> Result<()> {
        let output = self.command(arguments).output()?;
        let complaint = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}: {complaint}", arguments.join(" "));
        Ok(())
    }

    fn add(&mut self, node: usize, settings: &str) -> Result<()> {
        self.write(&format!("n{node}.conf"), settings)?;
        self.start(node)
    }

    pub fn start(&mut self, node: usize) -> Result<()> {
        let log = File::options().create(true).append(true).open(self.log_path(node))?;
        let mut command = self.command(self.arguments);
        command.arg(format!("n{node}.conf")).stdout(log.try_clone()?).stderr(log);
        self.processes[node] = Some(command.spawn()?);
        Ok(())
    }

    /// As `kill -9` does.
    pub fn kill(&mut self, node: usize) {
        if let Some(mut process) = self.processes[node].take() {
            let _ = process.kill().and_then(|()| process.wait());
        }
    }

    /// Waits until each node acknowledges a message.
    async fn ready(&mut self, principal: &'static str) -> Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        for node in self.nodes.clone() {
            let probe = async || {
                let name = format!("probe{}", fastrand::u64(..));
                let connect = Connect { principal, ..Connect::new(name) };
                let mut client = Client::connect(node, 0, &connect).await?;
                client.put_publish("probe", QOS_1, 1, b"probe");
                timeout(Duration::from_secs(5), client.acknowledgement()).await?
            };
            while let Err(error) = probe().await {
                self.check()?;
                ensure!(Instant::now() < deadline, "{node} is not ready: {error:#}");
                sleep(Duration::from_millis(100)).await;
            }
        }
        Ok(())
    }

    /// Fails if a node has ended by itself.
    pub fn check(&mut self) -> Result<()> {
        for node in 0..self.nodes.len() {
            if let Some(process) = &mut self.processes[node]
                && let Some(status) = process.try_wait()?
            {
                let log = self.log(node);
                let lines: Vec<_> = log.lines().collect();
                let last = lines[lines.len().saturating_sub(10)..].join("\n");
                bail!("node {node} has ended with {status}:\n{last}");
            }
        }
        Ok(())
    }

    fn log_path(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("n{node}.log"))
    }

    fn log(&self, node: usize) -> String {
        fs::read_to_string(self.log_path(node)).unwrap_or_default()
    }

    /// Leaves the directory for an examination.
    pub fn keep(&mut self) -> &Path {
        self.dir.disable_cleanup(true);
        self.dir.path()
    }

    pub fn processor_s(&self) -> Result<f64> {
        self.processes.iter().flatten().map(|process| processor_s(process.id())).sum()
    }

    pub fn resident_kib(&self) -> Result<f64> {
        let resident = |process: &Child| -> Result<f64> {
            let status = fs::read_to_string(format!("/proc/{}/status", process.id()))?;
            let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
            Ok(line.context("a node has ended")?.trim_end_matches("kB").trim().parse()?)
        };
        self.processes.iter().flatten().map(resident).sum()
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        (0..self.processes.len()).for_each(|node| self.kill(node));
    }
}

/// The time of a process in user and system mode.
pub fn processor_s(process: u32) -> Result<f64> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat"))?;
    let (_, fields) = stat.rsplit_once(')').context("a process has no name")?;
    let ticks = fields.split_whitespace().skip(11).take(2).map(str::parse::<f64>);
    Ok(ticks.sum::<Result<f64, _>>()? / rustix::param::clock_ticks_per_second() as f64)
}
