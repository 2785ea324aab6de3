//! The cluster under test: a scratch cluster, or the cluster of a profile.

pub(super) mod measure;
pub(super) mod setup;

use std::future::Future;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Map, Value, json};

use crate::failure::Failure;
use crate::nodes::local_cluster::{LocalCluster, NodePlace, Plan, free_base_port};
use crate::profile::{self, ProfileArguments};
use quorate_client::{Client, ClientConfig, ClientEndpoint, Patience, Target};
use quorate_runtime::supervisor::ExitCode;

use self::measure::{DiskMeter, Machine, Servers, file_system};
use super::workload::{self, EVERYTHING};

/// How long a fresh cluster may take to be ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a client tries to connect, how long one attempt may take, and how long a request.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(20);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a cluster may take to show a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
/// The property of a pool's sessions with their number.
pub(super) const NUMBER: &str = "Number";
/// The interval of polling.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The cluster under test. A scratch cluster's processes end when this value is dropped.
pub(super) struct Testbed {
    profile: ProfileArguments,
    cluster: Option<LocalCluster>,
    dir: Option<PathBuf>,
    /// How long clients, and the nodes of a scratch cluster, poll before they sleep; `None` leaves the defaults.
    poll: Option<Duration>,
}

impl Testbed {
    /// Starts a cluster in `dir`, or takes the one of the profile.
    ///
    /// # Errors
    /// When the nodes cannot be started or do not become ready.
    async fn start(
        profile: Option<&Path>,
        dir: &Path,
        nodes: u16,
        connections: Option<u32>,
        has_web_tls: bool,
        poll: Option<Duration>,
    ) -> anyhow::Result<Self> {
        if let Some(profile) = profile {
            let profile = ProfileArguments::of(profile.to_owned());
            return Ok(Self { profile, cluster: None, dir: None, poll });
        }
        let plan = Plan { nodes, base_port: free_base_port(nodes)? };
        let mut cluster = LocalCluster::prepare(dir, plan)?;
        if let Some(time) = poll {
            cluster.poll_for(time);
        }
        for file in cluster.nodes().iter().map(NodePlace::configuration) {
            let mut settings = std::fs::read_to_string(&file)?;
            if has_web_tls {
                settings = settings.replace("plain = true", "plain = false");
            }
            if let Some(connections) = connections {
                settings += &format!("[limits]\nconnections = {connections}\n");
            }
            std::fs::write(file, settings)?;
        }
        let profile = ProfileArguments::of(cluster.profile());
        let mut testbed = Self { profile, cluster: Some(cluster), dir: Some(dir.to_owned()), poll };
        testbed.start_nodes()?;
        if let Some(cluster) = &mut testbed.cluster {
            cluster.wait_ready(READY_TIMEOUT).await?;
        }
        Ok(testbed)
    }

    /// Starts all nodes of a scratch cluster.
    ///
    /// # Errors
    /// When a process cannot be started.
    pub(super) fn start_nodes(&mut self) -> anyhow::Result<()> {
        let Some(cluster) = &mut self.cluster else { return Ok(()) };
        (0..cluster.nodes().len()).try_for_each(|node| cluster.start(node))
    }

    /// Kills all nodes of a scratch cluster with SIGKILL.
    ///
    /// # Errors
    /// When one cannot be killed.
    pub(super) async fn kill_nodes(&mut self) -> anyhow::Result<()> {
        let Some(cluster) = &mut self.cluster else { return Ok(()) };
        for node in 0..cluster.nodes().len() {
            cluster.kill(node).await?;
        }
        Ok(())
    }

    /// The number of the node that leads a scratch cluster.
    ///
    /// # Errors
    /// When none shows up in time.
    pub(super) async fn leader(&self) -> anyhow::Result<usize> {
        let cluster =
            self.cluster.as_ref().context("only a scratch cluster's nodes are stopped")?;
        let reader = self.profile.onlooker()?;
        let find = async {
            loop {
                let status: Value = serde_json::from_slice(&reader.cluster_status().await?)?;
                let leader = status.get("leader").and_then(Value::as_str);
                let node = cluster.nodes().iter().position(|node| Some(&*node.name) == leader);
                if let Some(node) = node {
                    return anyhow::Ok(node);
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(LEADER_TIMEOUT, find).await.context("the cluster shows no leader")?
    }

    /// Stops a node of a scratch cluster: gracefully, or with SIGKILL.
    ///
    /// # Errors
    /// When it does not end.
    pub(super) async fn stop_node(&mut self, node: usize, graceful: bool) -> anyhow::Result<()> {
        let Some(cluster) = &mut self.cluster else { return Ok(()) };
        if graceful {
            return cluster.terminate(&[node], READY_TIMEOUT).await.map(drop);
        }
        cluster.kill(node).await
    }

    /// Starts a stopped node of a scratch cluster, and waits until all are ready.
    ///
    /// # Errors
    /// When it cannot be started, or does not become ready.
    pub(super) async fn start_node(&mut self, node: usize) -> anyhow::Result<()> {
        let Some(cluster) = &mut self.cluster else { return Ok(()) };
        cluster.start(node)?;
        cluster.wait_ready(READY_TIMEOUT).await
    }

    /// Runs a future to its end while the nodes of a scratch cluster live.
    ///
    /// # Errors
    /// The future's own, or that a node has ended unexpectedly: the measurements are void then.
    pub(super) async fn run<T>(
        &mut self,
        scenario: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let Some(cluster) = &mut self.cluster else { return scenario.await };
        let death = async {
            let (node, died) = cluster.next_death().await;
            (cluster.nodes().get(node).map_or_else(String::new, |node| node.name.clone()), died)
        };
        tokio::select! {
            result = scenario => result,
            (name, died) = death => anyhow::bail!("{name} ended unexpectedly: {died}"),
        }
    }

    /// The servers' processes, if they are children of this one.
    pub(super) fn servers(&self) -> Option<Servers> {
        let disk = self.dir.as_deref().map_or(DiskMeter::Processes, DiskMeter::of);
        self.cluster.as_ref().map(|cluster| Servers::new(cluster.pids(), disk))
    }

    /// The same without one node.
    pub(super) fn servers_without(&self, node: usize) -> Option<Servers> {
        let cluster = self.cluster.as_ref()?;
        let others = cluster.pids().into_iter().filter(|pid| Some(*pid) != cluster.pid(node));
        Some(Servers::new(others.collect(), DiskMeter::Processes))
    }

    /// Freezes a node of a scratch cluster.
    ///
    /// # Errors
    /// When the signal cannot be sent.
    pub(super) fn pause_node(&self, node: usize) -> anyhow::Result<()> {
        self.cluster.as_ref().map_or(Ok(()), |cluster| cluster.pause(node))
    }

    /// The nodes of a scratch cluster.
    pub(super) fn places(&self) -> &[NodePlace] {
        self.cluster.as_ref().map_or(&[], LocalCluster::nodes)
    }

    /// Where the nodes of a scratch cluster serve browsers.
    pub(super) fn web_addresses(&self) -> Vec<SocketAddr> {
        let nodes = self.cluster.iter().flat_map(LocalCluster::nodes);
        nodes.map(|node| node.web).collect()
    }

    /// Bytes of the files in all directories of a scratch cluster's nodes.
    ///
    /// # Errors
    /// When a directory cannot be read.
    pub(super) fn data_bytes(&self) -> anyhow::Result<Option<u64>> {
        let Some(cluster) = &self.cluster else { return Ok(None) };
        let bytes = cluster.nodes().iter().map(|node| bytes_below(&node.dir));
        bytes.sum::<std::io::Result<u64>>().map(Some).context("cannot size the nodes' directories")
    }

    /// The client profile of the cluster, for other processes.
    pub(super) fn profile(&self) -> &Path {
        self.profile.file()
    }

    /// The client configuration: it keeps no values and has long timeouts, since a busy machine
    /// should show in the results and not as a failure.
    ///
    /// # Errors
    /// When the profile cannot be read.
    pub(super) fn configuration(&self) -> anyhow::Result<ClientConfig> {
        let mut config = self.profile.configuration()?;
        let patience = Patience {
            connect: CONNECT_TIMEOUT,
            attempt: ATTEMPT_TIMEOUT,
            request: REQUEST_TIMEOUT,
            ..config.patience
        };
        config.retain_values = false;
        config.patience = patience;
        if let Some(time) = self.poll {
            config = config.poll(time);
        }
        Ok(config)
    }

    /// A client that the leader serves.
    ///
    /// # Errors
    /// When there is no connection or no leader in time.
    pub(super) async fn connect_to_leader(&self) -> anyhow::Result<Client> {
        connect_to_leader(self.configuration()?).await
    }

    /// Adds the scenario's topics, each with a value of so many bytes.
    ///
    /// # Errors
    /// When a topic is refused, or the session or a node ends.
    pub(super) async fn add_topics(
        &mut self,
        client: &Client,
        count: u64,
        value_bytes: usize,
    ) -> anyhow::Result<Vec<Target>> {
        self.run(workload::add_topics(client, count, value_bytes)).await
    }

    /// Removes the scenario's topics from a cluster that is not a scratch one.
    ///
    /// # Errors
    /// When the topics cannot be removed.
    pub(super) async fn tidy(&self, client: &Client) -> anyhow::Result<()> {
        if self.cluster.is_none() {
            client.remove(EVERYTHING).await.context("cannot remove the benchmark's topics")?;
        }
        Ok(())
    }

    /// The settings of a run: the cluster, the machine, this program, and the fields of the JSON object `own`, which
    /// take precedence.
    pub(super) fn settings(&self, own: Value) -> Map<String, Value> {
        let machine = Machine::here();
        let build = if cfg!(debug_assertions) { "debug" } else { "release" };
        let shared = json!({
            "nodes": self.cluster.as_ref().map(|cluster| cluster.nodes().len()),
            "tls": true,
            "file_system": self.dir.as_deref().map(file_system),
            "disk_meter": self.dir.as_deref().map(|dir| DiskMeter::of(dir).name()),
            "cores": machine.cores,
            "processor": machine.processor,
            "kernel": machine.kernel,
            "version": env!("CARGO_PKG_VERSION"),
            "build": build,
        });
        [shared, own].into_iter().flat_map(super::fields).collect()
    }
}

fn bytes_below(dir: &Path) -> std::io::Result<u64> {
    let mut sum = 0;
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        sum += match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => bytes_below(&entry.path())?,
            Ok(metadata) => metadata.len(),
            // A segment that was purged meanwhile.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => 0,
            Err(error) => return Err(error),
        };
    }
    Ok(sum)
}

async fn connect_to_leader(config: ClientConfig) -> anyhow::Result<Client> {
    let client = profile::connect(config.clone(), None).await?;
    let leader = async {
        loop {
            let status: Value = serde_json::from_slice(&client.cluster_status().await?)?;
            if let Some(leader) = status.get("leader").and_then(Value::as_str) {
                return anyhow::Ok(leader.to_owned());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let leader = tokio::time::timeout(LEADER_TIMEOUT, leader).await.map_err(|_| {
        let text = format!("the cluster shows no leader after {} s", LEADER_TIMEOUT.as_secs());
        Failure::with(ExitCode::TIMED_OUT, text)
    })??;
    if *client.node() == *leader {
        return Ok(client);
    }
    client.close().await;
    profile::connect(config, Some(&leader)).await
}

/// Makes many clients that share a few sockets and are spread over the nodes.
pub(super) struct ClientPool {
    config: ClientConfig,
    endpoints: Vec<ClientEndpoint>,
}

impl ClientPool {
    /// Clients of this configuration over this many sockets.
    ///
    /// # Errors
    /// When a socket cannot be opened.
    pub(super) fn new(config: ClientConfig, endpoints: u32) -> anyhow::Result<Self> {
        let endpoints = (0..endpoints.max(1)).map(|_| ClientEndpoint::bind(&config.addresses));
        Ok(Self { endpoints: endpoints.collect::<Result<_, _>>()?, config })
    }

    /// Connects the client with this number.
    ///
    /// # Errors
    /// When no node accepts it.
    pub(super) async fn connect(&self, number: u32) -> anyhow::Result<Client> {
        let number = number as usize;
        let endpoint = self.endpoints.get(number % self.endpoints.len());
        let endpoint = endpoint.context("there is at least one socket")?;
        let mut config = self.config.clone();
        let addresses = config.addresses.len().max(1);
        config.addresses.rotate_left(number % addresses);
        config.properties.insert(NUMBER.to_owned(), number.to_string());
        let client = Client::connect_from(endpoint, config).await;
        client.with_context(|| format!("client {number} cannot connect"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_all_folders_are_sized() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("n1/log")).unwrap();
        std::fs::write(dir.path().join("n1/log/1"), "abc").unwrap();
        std::fs::write(dir.path().join("n1/pid"), "1").unwrap();
        assert_eq!(bytes_below(dir.path()).unwrap(), 4);
    }
}
