//! Three Quorate nodes, used through the Rust client.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use quorate::client::{Client, ClientConfig, ErrorCode, Index, Step, Transaction, Value};
use rustix::process::Signal;

use crate::rounds::{Cluster, Connection};
use crate::server::Server;

pub(crate) struct Quorate {
    dev: Server,
    profile: PathBuf,
}

impl Quorate {
    pub(crate) fn start(program: &Path, dir: &Path, base_port: u16) -> anyhow::Result<Self> {
        let (mut command, nodes) = (Command::new(program), dir.join("quorate"));
        command
            .args(["dev", "--no-restart", "--base-port", &base_port.to_string(), "--dir"])
            .arg(&nodes);
        let dev = Server::start(&mut command, dir.join("quorate.log"), Signal::TERM)?;
        Ok(Self { dev, profile: nodes.join("client.toml") })
    }
}

impl Cluster for Quorate {
    type Connection = Client;

    async fn connect(&self, node: usize) -> anyhow::Result<Client> {
        ensure!(self.output().lines().any(|line| line == "ready"), "Quorate is not ready");
        let mut config = ClientConfig::from_profile(&self.profile)?.renew_session(false);
        config.addresses = vec![config.addresses.get(node).context("no such node")?.clone()];
        Ok(Box::pin(Client::connect(config)).await?)
    }

    fn output(&self) -> String {
        self.dev.output()
    }
}

impl Connection for Client {
    async fn set_both(
        &mut self,
        keys: &[String; 2],
        value: &[u8],
        version: Option<u64>,
    ) -> anyhow::Result<Option<u64>> {
        let steps = keys.iter().map(|key| Step::set(key, Value::Binary(value)));
        let steps = steps.map(|step| match version {
            Some(version) => step.if_version(Index(version)),
            None => step.if_missing(),
        });
        match self.transact(&steps.collect::<Transaction>()).await {
            Err(error) if error.code() == Some(ErrorCode::UnsatisfiedConstraint) => Ok(None),
            answered => Ok(Some(answered?.index.0)),
        }
    }

    async fn value(&mut self, key: &str) -> anyhow::Result<Vec<u8>> {
        Ok(self.get(key).await?.and_then(|topic| topic.value).context("no value")?.to_vec())
    }

    async fn is_at_leader(&mut self) -> anyhow::Result<bool> {
        let status: serde_json::Value = serde_json::from_slice(&self.cluster_status().await?)?;
        Ok(status.get("leader").and_then(|leader| leader.as_str()) == Some(&*self.node()))
    }
}
