//! Three etcd nodes with default settings. The numbers of the fields are those of etcd's `rpc.proto` and `kv.proto`.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use rustix::process::Signal;

use crate::grpc::{Channel, Reply, Request};
use crate::rounds::{Cluster, Connection};
use crate::server::Server;

/// `Compare.target` for the revision of a key's last change, which is 0 for a missing key.
const TARGET_MOD: u64 = 2;

pub(crate) struct Etcd {
    nodes: Vec<(Server, SocketAddr)>,
}

impl Etcd {
    pub(crate) fn start(program: &Path, dir: &Path, base_port: u16) -> anyhow::Result<Self> {
        let address = |offset: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, base_port + offset));
        let peer_url = |node: u16| format!("http://{}", address(10 + node));
        let members = [1, 2, 3].map(|node| format!("etcd{node}={}", peer_url(node))).join(",");
        let nodes = (1..=3).map(|node| {
            let (name, url) = (format!("etcd{node}"), format!("http://{}", address(node)));
            let mut command = Command::new(program);
            command.args(["--name", &name, "--initial-cluster", &members]);
            command.arg("--data-dir").arg(dir.join(&name));
            command.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
            command.args(["--listen-peer-urls", &peer_url(node)]);
            command.args(["--initial-advertise-peer-urls", &peer_url(node)]);
            let log = dir.join(format!("{name}.log"));
            Ok((Server::start(&mut command, log, Signal::KILL)?, address(node)))
        });
        Ok(Self { nodes: nodes.collect::<anyhow::Result<_>>()? })
    }
}

impl Cluster for Etcd {
    type Connection = Channel;

    async fn connect(&self, node: usize) -> anyhow::Result<Channel> {
        Channel::connect(self.nodes.get(node).context("no such node")?.1).await
    }

    fn output(&self) -> String {
        self.nodes.iter().map(|(server, _)| server.output()).collect()
    }
}

impl Connection for Channel {
    async fn set_both(
        &mut self,
        keys: &[String; 2],
        value: &[u8],
        version: Option<u64>,
    ) -> anyhow::Result<Option<u64>> {
        let mut transaction = Request::default();
        for key in keys {
            let compare = Request::default()
                .number(2, TARGET_MOD)
                .bytes(3, key)
                .number(6, version.unwrap_or(0));
            let put = Request::default().bytes(1, key).bytes(2, value);
            let on_success = Request::default().bytes(2, put);
            transaction = transaction.bytes(1, compare).bytes(2, on_success);
        }
        let reply = self.call("/etcdserverpb.KV/Txn", transaction).await?;
        let (has_succeeded, revision) = (reply.number(2)? == 1, header(&reply)?.number(3)?);
        Ok(has_succeeded.then_some(revision))
    }

    async fn value(&mut self, key: &str) -> anyhow::Result<Vec<u8>> {
        let reply = self.call("/etcdserverpb.KV/Range", Request::default().bytes(1, key)).await?;
        let key_value = Reply(reply.bytes(2)?);
        Ok(key_value.bytes(5)?.to_vec())
    }

    async fn is_at_leader(&mut self) -> anyhow::Result<bool> {
        let status = self.call("/etcdserverpb.Maintenance/Status", Request::default()).await?;
        let (leader, member) = (status.number(4)?, header(&status)?.number(2)?);
        Ok(leader == member)
    }
}

fn header(reply: &Reply) -> anyhow::Result<Reply> {
    reply.bytes(1).map(Reply)
}
