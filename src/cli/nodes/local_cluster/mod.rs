//! A cluster of child processes on loopback: its processes, their exits.

mod directory;
mod node_place;

use std::collections::VecDeque;
use std::fmt;
use std::fs;
use std::future::Future;
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use tokio::time::Instant;

use directory::{add_web, complete_nodes, has_setting, locked, write_files};
pub(crate) use node_place::{NodePlace, Plan, free_base_port};
use node_place::{PORTS_PER_NODE, place};

use crate::failure::Failure;
use crate::output;
use quorate_domain::node::address::WebAddress;
use quorate_runtime::clock::Clock;
use quorate_runtime::config::settings::StoreUrl;
use quorate_runtime::supervisor::ExitCode;

/// How long a stopping node may take before it is killed. It first lets running jobs finish.
const STOP_TIMEOUT: Duration = Duration::from_secs(90);
/// How long ports may still be held by nodes whose parent was killed.
const PORT_PATIENCE: Duration = Duration::from_secs(5);
/// How long a page may take, and the longest that is read.
const PAGE_TIMEOUT: Duration = Duration::from_secs(1);
const PAGE_BYTES_MAX: u64 = 1 << 20;
/// How often readiness and exits are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How a node ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Death(ExitStatus);

impl Death {
    /// A restart does not help against a wrong configuration, damaged storage or a wrong cluster.
    pub(crate) fn is_worth_a_restart(self) -> bool {
        let hopeless = [ExitCode::USAGE, ExitCode::DAMAGED, ExitCode::WRONG_CLUSTER]
            .map(|code| i32::from(code.0));
        self.0.code().is_none_or(|code| !hopeless.contains(&code))
    }

    /// Whether the cause may be gone at the next start, such as a port that another process used
    /// temporarily.
    pub(crate) fn may_pass(self) -> bool {
        self.0.code() == Some(i32::from(ExitCode::USAGE.0))
    }
}

impl fmt::Display for Death {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0.code(), self.0.signal()) {
            (Some(code), _) => write!(formatter, "exited with code {code}"),
            (None, Some(signal)) => write!(formatter, "killed by signal {signal}"),
            (None, None) => formatter.write_str("ended"),
        }
    }
}

/// A cluster of child processes; they end when this value is dropped.
pub(crate) struct LocalCluster {
    dir: PathBuf,
    nodes: Vec<NodePlace>,
    children: Vec<Option<Child>>,
    /// This program's file, as it was at the start.
    program: PathBuf,
    /// Settings for all nodes, as environment variables.
    variables: Vec<(&'static str, String)>,
    /// Nodes to start again, and when; in order of time.
    restarts: VecDeque<(usize, Instant)>,
    clock: Clock,
    /// Held as long as the value lives.
    _lock: fs::File,
}

impl LocalCluster {
    /// Makes the directory, or continues one that was made for the same plan.
    ///
    /// # Errors
    /// When the directory was made for another plan, is in use or cannot be written, or the plan is
    /// not a legal cluster.
    pub(crate) fn prepare(dir: &Path, plan: Plan) -> anyhow::Result<Self> {
        for name in quorate_runtime::config::variable_names() {
            if std::env::var_os(&name).is_some_and(|value| !value.is_empty()) {
                output::note(format!(
                    "warning: {name} is ignored, because each node of a local cluster reads its settings from its \
                     node.toml in {}",
                    dir.display()
                ));
            }
        }
        if plan.nodes == 2 || plan.nodes > 7 {
            return Err(Failure::usage(format!(
                "--nodes {}: a cluster starts with 1, or 3 to 7 nodes; two nodes lose their quorum if either \
                 one fails",
                plan.nodes
            )));
        }
        if plan.base_port.checked_add(plan.nodes * PORTS_PER_NODE).is_none() {
            return Err(Failure::usage(format!(
                "--base-port {}: {} nodes need {} consecutive ports from this one",
                plan.base_port,
                plan.nodes,
                plan.nodes * PORTS_PER_NODE
            )));
        }
        fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let dir = fs::canonicalize(dir)?;
        let lock = locked(&dir)?;
        let nodes: Vec<NodePlace> = (0..plan.nodes).map(|k| place(&dir, plan, k)).collect();
        let record = dir.join("cluster.json");
        let clock = Clock::system();
        // Nodes of this directory whose parent was killed will end soon.
        let patience = if record.exists() { PORT_PATIENCE } else { Duration::ZERO };
        let give_up = clock.now() + patience;
        while let Some(address) = nodes.iter().find_map(NodePlace::address_in_use) {
            if clock.now() >= give_up {
                return Err(Failure::usage(format!(
                    "{address} is in use; choose other ports with --base-port"
                )));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        match fs::read(&record) {
            Ok(bytes) => {
                let made: Plan = serde_json::from_slice(&bytes)
                    .with_context(|| format!("{} is not readable", record.display()))?;
                if made != plan {
                    return Err(Failure::usage(format!(
                        "{} was created with --nodes {} --base-port {}; use the same options or a different --dir",
                        dir.display(),
                        made.nodes,
                        made.base_port
                    )));
                }
                complete_nodes(&dir, &nodes)?;
                nodes.iter().try_for_each(add_web)?;
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                write_files(&dir, &nodes)?;
                // Written last: a directory without it is made again from the start.
                fs::write(&record, serde_json::to_vec(&plan)?)?;
            }
            Err(error) => {
                return Err(error).with_context(|| format!("cannot read {}", record.display()));
            }
        }
        let children = nodes.iter().map(|_| None).collect();
        let program = quorate_runtime::platform::own_program()
            .context("cannot find the path of the quorate binary")?;
        let (variables, restarts) = (Vec::new(), VecDeque::new());
        Ok(Self { dir, nodes, children, program, variables, restarts, clock, _lock: lock })
    }

    /// Lets pages of these origins use the nodes that start from now on. The directory is not changed.
    ///
    /// # Errors
    /// When a node's file lists origins, since the file would take precedence.
    pub(crate) fn allow_origins(&mut self, origins: &[WebAddress]) -> anyhow::Result<()> {
        if origins.is_empty() {
            return Ok(());
        }
        if let Some(node) = self.nodes.iter().find(|node| has_setting(node, "web", "origins")) {
            return Err(Failure::usage(format!(
                "--origin: {} already sets web.origins; add the origin there, or remove that setting",
                node.configuration().display()
            )));
        }
        let origins: Vec<&str> = origins.iter().map(WebAddress::as_str).collect();
        self.variables.push(("QUORATE_WEB_ORIGINS", origins.join(",")));
        Ok(())
    }

    /// Sets `backup.url` for the nodes that start from now on. The directory is not changed.
    ///
    /// # Errors
    /// When a node's file has that setting, since the file would take precedence.
    pub(crate) fn back_up_to(&mut self, mut url: StoreUrl) -> anyhow::Result<()> {
        if let Some(node) = self.nodes.iter().find(|node| has_setting(node, "backup", "url")) {
            return Err(Failure::usage(format!(
                "--backup: {} already sets backup.url; remove that setting, or omit --backup",
                node.configuration().display()
            )));
        }
        if let StoreUrl::Directory(path) = &mut url {
            *path = std::path::absolute(&path)?;
        }
        self.variables.push(("QUORATE_BACKUP_URL", url.to_string()));
        Ok(())
    }

    /// Sets `node.poll` for the nodes that start from now on. The directory is not changed.
    pub(crate) fn poll_for(&mut self, time: Duration) {
        self.variables.push(("QUORATE_NODE_POLL", format!("{}us", time.as_micros())));
    }

    /// The directories and addresses of the nodes.
    pub(crate) fn nodes(&self) -> &[NodePlace] {
        &self.nodes
    }

    /// A client profile that lists every node.
    pub(crate) fn profile(&self) -> PathBuf {
        self.dir.join("client.toml")
    }

    /// The processes of the nodes that run, in the order of the nodes.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.children.iter().flatten().filter_map(Child::id).collect()
    }

    /// The process of a node that runs.
    pub(crate) fn pid(&self, node: usize) -> Option<u32> {
        self.children.get(node)?.as_ref()?.id()
    }

    /// Freezes a node with SIGSTOP, as a machine does that hangs. It can still be killed.
    ///
    /// # Errors
    /// When the signal cannot be sent.
    pub(crate) fn pause(&self, node: usize) -> anyhow::Result<()> {
        let pid = self.pid(node).and_then(|id| Pid::from_raw(id.cast_signed()));
        pid.map_or(Ok(()), |pid| kill_process(pid, Signal::STOP)).context("cannot pause the node")
    }

    /// Starts a node; one that runs already is left alone.
    ///
    /// # Errors
    /// When the process cannot be started.
    pub(crate) fn start(&mut self, node: usize) -> anyhow::Result<()> {
        let (Some(place), Some(slot)) = (self.nodes.get(node), self.children.get_mut(node)) else {
            return Ok(());
        };
        if slot.is_some() {
            return Ok(());
        }
        let log = place.dir.join("node.log");
        // A node without a log file is better than none.
        let log = fs::OpenOptions::new().create(true).append(true).open(&log).map_or_else(
            |error| {
                output::note(format!("{}: {error}; {} runs without", log.display(), place.name));
                Stdio::null()
            },
            Stdio::from,
        );
        // The ready file of a killed process does not apply to this one.
        let _was_not_there = fs::remove_file(place.ports());
        let mut command = Command::new(&self.program);
        // They would give all nodes the same name, directory or port.
        for name in quorate_runtime::config::variable_names() {
            command.env_remove(name);
        }
        command.envs(self.variables.iter().cloned());
        let child = command
            .arg0("quorate")
            .args(["run", "--stop-with-stdin", "--config"])
            .arg(place.configuration())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot start {}", place.name))?;
        *slot = Some(child);
        Ok(())
    }

    /// Whether no node runs, and none is to be started again.
    pub(crate) fn is_over(&self) -> bool {
        self.restarts.is_empty() && self.children.iter().all(Option::is_none)
    }

    /// Starts a node again after a delay, from within [`Self::next_death`].
    pub(crate) fn start_later(&mut self, node: usize, delay: Duration) {
        self.restarts.push_back((node, self.clock.now() + delay));
    }

    /// Kills a node with SIGKILL and waits for its end.
    ///
    /// # Errors
    /// When it cannot be killed.
    pub(crate) async fn kill(&mut self, node: usize) -> anyhow::Result<()> {
        if let Some(mut child) = self.children.get_mut(node).and_then(Option::take) {
            child.kill().await.context("cannot kill the node")?;
        }
        Ok(())
    }

    /// Stops nodes with SIGTERM, all of them at once, and waits for their ends; returns how long the
    /// slowest took.
    ///
    /// # Errors
    /// When one does not end within `timeout`, which kills it, or not with exit code 0.
    pub(crate) async fn terminate(
        &mut self,
        nodes: &[usize],
        timeout: Duration,
    ) -> anyhow::Result<Duration> {
        let started = self.clock.now();
        for &node in nodes {
            let child = self.children.get(node).and_then(Option::as_ref);
            let pid = child.and_then(Child::id).and_then(|id| Pid::from_raw(id.cast_signed()));
            if let Some(pid) = pid {
                kill_process(pid, Signal::TERM).context("cannot stop the node")?;
            }
        }
        for &node in nodes {
            let child = self.children.get_mut(node).and_then(Option::take);
            let (Some(place), Some(mut child)) = (self.nodes.get(node), child) else { continue };
            let left = timeout.saturating_sub(self.clock.since(started));
            let ended = tokio::time::timeout(left, child.wait()).await;
            let status = ended.with_context(|| {
                format!("{} did not stop within {} s", place.name, timeout.as_secs())
            })??;
            ensure!(status.success(), "{} was stopped and {}", place.name, Death(status));
        }
        Ok(self.clock.since(started))
    }

    /// Waits for the next node that ends unexpectedly, and starts those whose delay is over.
    /// Cancel-safe.
    pub(crate) async fn next_death(&mut self) -> (usize, Death) {
        loop {
            for (node, slot) in self.children.iter_mut().enumerate() {
                let ended = slot.as_mut().and_then(|child| child.try_wait().ok().flatten());
                if let Some(status) = ended {
                    *slot = None;
                    return (node, Death(status));
                }
            }
            while let Some(&(node, at)) = self.restarts.front() {
                if at > self.clock.now() {
                    break;
                }
                self.restarts.pop_front();
                if let Err(error) = self.start(node) {
                    output::error(&error);
                    self.start_later(node, Duration::from_secs(2));
                    break;
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Completes when every node reports that it is ready.
    pub(crate) fn ready(&self) -> impl Future<Output = ()> + use<> {
        let nodes = self.nodes.clone();
        async move {
            for node in nodes {
                // Another cluster may answer at the address of a node that could not start.
                while !(node.ports().exists() && answers_ready(node.http).await) {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
        }
    }

    /// Waits until every node is ready.
    ///
    /// # Errors
    /// When one ends before, or the time is over.
    pub(crate) async fn wait_ready(&mut self, timeout: Duration) -> anyhow::Result<()> {
        let ready = self.ready();
        let dir = self.dir.clone();
        let waited = tokio::select! {
            ready = tokio::time::timeout(timeout, ready) => ready,
            (node, died) = self.next_death() => {
                let name = self.nodes.get(node).map_or("?", |node| node.name.as_str());
                anyhow::bail!("{name} {died}; see {}/{name}/node.log", dir.display());
            }
        };
        waited.with_context(|| {
            format!("not ready after {} s; see node.log in {}", timeout.as_secs(), dir.display())
        })
    }

    /// Stops every node by closing its standard input; kills those that do not end in time.
    pub(crate) async fn stop(&mut self) {
        for child in self.children.iter_mut().flatten() {
            drop(child.stdin.take());
        }
        for slot in &mut self.children {
            let Some(mut child) = slot.take() else { continue };
            if tokio::time::timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
                // It did not stop in time; a killed node replays its log.
                drop(child.kill().await);
            }
        }
    }
}

/// Whether a node serves clients.
async fn answers_ready(address: SocketAddr) -> bool {
    let answer = page_of(address, "/ready").await;
    answer.is_some_and(|answer| answer.split(' ').nth(1) == Some("200"))
}

/// A page of a node's console, with its head.
pub async fn page_of(address: SocketAddr, path: &str) -> Option<String> {
    page_within(address, path, PAGE_TIMEOUT).await
}

/// As [`page_of`], with another time limit.
pub async fn page_within(address: SocketAddr, path: &str, limit: Duration) -> Option<String> {
    let ask = async {
        let mut stream = tokio::net::TcpStream::connect(address).await.ok()?;
        let request = format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n");
        stream.write_all(request.as_bytes()).await.ok()?;
        let mut answer = String::new();
        stream.take(PAGE_BYTES_MAX).read_to_string(&mut answer).await.ok()?;
        Some(answer)
    };
    tokio::time::timeout(limit, ask).await.ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_continues_with_the_same_plan_only() {
        let dir = tempfile::tempdir().unwrap();
        let plan = Plan { nodes: 3, base_port: free_base_port(3).unwrap() };
        let cluster = LocalCluster::prepare(dir.path(), plan).unwrap();
        assert_eq!(cluster.nodes()[2].peer.port(), plan.base_port + 21);
        let password = fs::read(dir.path().join("admin.password")).unwrap();
        let second = LocalCluster::prepare(dir.path(), plan);
        assert!(second.err().unwrap().to_string().contains("another process"));
        drop(cluster);
        LocalCluster::prepare(dir.path(), plan).unwrap();
        assert_eq!(fs::read(dir.path().join("admin.password")).unwrap(), password);
        // As an earlier version left it.
        let path = dir.path().join("n2/node.toml");
        let text = fs::read_to_string(&path).unwrap();
        fs::write(&path, text.split_once("[web]").unwrap().0).unwrap();
        LocalCluster::prepare(dir.path(), plan).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), text);
        let other = LocalCluster::prepare(dir.path(), Plan { nodes: 5, ..plan });
        assert!(other.err().unwrap().to_string().contains("--nodes 3"));
    }

    #[test]
    fn ports_in_use_are_named_before_anything_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let plan = Plan { nodes: 1, base_port: free_base_port(1).unwrap() };
        let taken = std::net::TcpListener::bind(("127.0.0.1", plan.base_port + 2)).unwrap();
        let error = LocalCluster::prepare(dir.path(), plan).err().unwrap();
        let address = taken.local_addr().unwrap();
        assert_eq!(
            error.to_string(),
            format!("{address} is in use; choose other ports with --base-port")
        );
        assert!(!dir.path().join("cluster.json").exists());
    }

    #[test]
    fn plans_that_cannot_be_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        for plan in [Plan { nodes: 2, base_port: 7400 }, Plan { nodes: 3, base_port: 65_530 }] {
            assert!(LocalCluster::prepare(dir.path(), plan).is_err());
        }
    }
}
