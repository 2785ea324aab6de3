//! A cluster whose nodes run on different hosts.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::MutexGuard;
use std::time::Duration;

use quorate::client::{Authority, ClientConfig, Patience};
use serde_json::Value;

use super::hosts::{Hosts, address};
use crate::harness::{BINARY, Owned, take_turn, wait};

/// How long a cluster may take to form, or to be whole again, on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// Node K runs on host K.
pub(crate) struct HostedCluster {
    pub(crate) hosts: Hosts,
    dir: PathBuf,
    nodes: Vec<Option<Owned>>,
    _turn: MutexGuard<'static, ()>,
}

impl HostedCluster {
    /// Starts the nodes with these settings, besides those that every node needs.
    pub(crate) fn start(dir: &Path, count: u8, settings: &str) -> Self {
        Self::start_first(dir, count, count, settings)
    }

    /// Starts the first nodes only. The others are ready to join them.
    pub(crate) fn start_first(dir: &Path, founders: u8, count: u8, settings: &str) -> Self {
        let mut cluster = Self::prepare(dir, founders, count, settings);
        (1..=founders).for_each(|node| cluster.run(node));
        cluster.has_members(founders.into());
        cluster
    }

    /// Makes the hosts, certificates and configurations.
    pub(crate) fn prepare(dir: &Path, founders: u8, count: u8, settings: &str) -> Self {
        let turn = take_turn();
        let hosts = Hosts::new(count);
        let nodes = (0..count).map(|_| None).collect();
        let cluster = Self { hosts, dir: dir.to_owned(), nodes, _turn: turn };
        fs::write(dir.join("password"), "secret").unwrap();
        cluster.make_certificates("pki");
        fs::copy(dir.join("pki/ca.pem"), dir.join("clients.pem")).unwrap();
        let mut profile = Vec::new();
        for node in 1..=count {
            let at = address(node);
            profile.push(format!("\"{at}:7400\""));
            let expect = if node <= founders { founders } else { 0 };
            let text = format!(
                "name = \"n{node}\"\ndir = \"n{node}\"\n[client]\nlisten = \"{at}:7400\"\n[peer]\n\
                 listen = \"{at}:7401\"\n[http]\nlisten = \"{at}:7402\"\n\
                 [web]\nlisten = \"{at}:7403\"\n[tls]\nca = \"pki/ca.pem\"\n\
                 certificate = \"pki/n{node}.pem\"\nkey = \"pki/n{node}.key\"\n[security]\n\
                 admin_password_file = \"password\"\n[cluster]\nexpect = {expect}\n\
                 seeds = [\"{}-{founders}:7401\"]\n{settings}\n",
                address(1),
            );
            fs::write(dir.join(format!("n{node}.toml")), text).unwrap();
        }
        let profile = format!(
            "addresses = [{}]\nca = \"clients.pem\"\nprincipal = \"admin\"\npassword_file = \"password\"\n",
            profile.join(", ")
        );
        fs::write(dir.join("client.toml"), profile).unwrap();
        cluster
    }

    /// Makes an authority and a certificate for each node in a folder.
    pub(crate) fn make_certificates(&self, folder: &str) {
        let pki = self.dir.join(folder);
        let make = |arguments: &[&str]| {
            let mut command = Command::new(BINARY);
            let made = command.arg("cert").args(arguments).arg("--dir").arg(&pki).output().unwrap();
            assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        };
        make(&["ca"]);
        for node in 1..=self.nodes.len() as u8 {
            make(&["node", &format!("n{node}"), "--host", &address(node).to_string()]);
        }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Writes another line in place of the seeds in a node's configuration.
    pub(crate) fn replace_seeds(&self, node: u8, line: &str) {
        let file = self.path(&format!("n{node}.toml"));
        let text = fs::read_to_string(&file).unwrap();
        let lines = text.lines().map(|old| if old.starts_with("seeds = ") { line } else { old });
        fs::write(file, lines.collect::<Vec<_>>().join("\n")).unwrap();
    }

    /// Starts a node on its host.
    pub(crate) fn run(&mut self, node: u8) {
        let log = File::options().append(true).create(true).open(self.log_of(node)).unwrap();
        // Another build of the program than the one under test, for figures.
        let binary = std::env::var("QUORATE_BINARY").unwrap_or_else(|_| BINARY.to_owned());
        let mut command = self.hosts.host(node).command(&binary);
        command.args(["run", "--config"]).arg(self.dir.join(format!("n{node}.toml")));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        self.nodes[usize::from(node) - 1] = Some(Owned(command.spawn().unwrap()));
    }

    /// Sends a signal to a node.
    pub(crate) fn signal(&self, node: u8, signal: &str) {
        let child = self.nodes[usize::from(node) - 1].as_ref().unwrap();
        let status = Command::new("kill").args([signal, &child.0.id().to_string()]).status();
        assert!(status.unwrap().success(), "{signal} to n{node}");
    }

    /// Waits for a node's process to end; its exit code.
    pub(crate) fn ended(&mut self, node: u8) -> Option<i32> {
        let child = &mut self.nodes[usize::from(node) - 1].as_mut().unwrap().0;
        let status = wait(PATIENCE, || child.try_wait().unwrap());
        status.unwrap_or_else(|| panic!("n{node} has not ended:\n{}", self.logs())).code()
    }

    /// The configuration of a client that first asks this node.
    pub(crate) fn client_of(&self, node: u8) -> ClientConfig {
        let count = self.nodes.len() as u8;
        let order = (node..=count).chain(1..node).map(|node| format!("{}:7400", address(node)));
        let authority = Authority::load(&self.path("clients.pem")).unwrap();
        // Short of nothing: what takes long is to show in the figures, not as an error.
        let patience = Patience { connect: PATIENCE, request: PATIENCE, ..Patience::default() };
        ClientConfig::new(order, authority)
            .renew_session(false)
            .password("admin", "secret")
            .patience(patience)
    }

    /// A quorate command of a client.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.hosts.clients.command(BINARY);
        command.args(arguments).env("QUORATE_PROFILE", self.path("client.toml"));
        command
    }

    pub(crate) fn status(&self) -> Option<Value> {
        let output = self.command(&["cluster", "status", "--json"]).output().unwrap();
        serde_json::from_slice(&output.stdout).ok()
    }

    /// The number of the leader.
    pub(crate) fn leader(&self) -> u8 {
        let leader =
            wait(PATIENCE, || self.status()?["leader"].as_str()?.strip_prefix('n')?.parse().ok());
        leader.unwrap_or_else(|| panic!("no leader:\n{}", self.logs()))
    }

    /// Waits until every node is a member, ready, and has the same state.
    pub(crate) fn whole(&self) {
        self.has_members(self.nodes.len());
    }

    /// The same for a part of the nodes.
    pub(crate) fn has_members(&self, count: usize) {
        let mut last = None;
        let whole = wait(PATIENCE, || {
            last = self.status();
            let status = last.as_ref()?;
            let nodes = status["nodes"].as_array()?;
            let hash = nodes.first()?["state_hash"].as_str()?;
            let is_equal = nodes.len() == count
                && nodes.iter().all(|node| {
                    node["state"] == "ready"
                        && node["state_hash"] == hash
                        && matches!(node["membership"].as_str(), Some("voter" | "replica"))
                });
            is_equal.then_some(())
        });
        assert!(whole.is_some(), "the cluster is not whole: {last:#?}\n{}", self.logs());
    }

    /// What a node has logged.
    pub(crate) fn log(&self, node: u8) -> String {
        fs::read_to_string(self.log_of(node)).unwrap_or_default()
    }

    fn log_of(&self, node: u8) -> PathBuf {
        self.dir.join(format!("n{node}.log"))
    }

    /// The end of each node's log, for a failed assertion.
    pub(crate) fn logs(&self) -> String {
        let end = |node: u8| {
            let text = self.log(node);
            let lines: Vec<&str> = text.lines().collect();
            format!("--- n{node}\n{}\n", lines[lines.len().saturating_sub(15)..].join("\n"))
        };
        (1..=self.nodes.len() as u8).map(end).collect()
    }
}
