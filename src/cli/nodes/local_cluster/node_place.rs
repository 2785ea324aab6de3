//! The directory and the ports of each node of a local cluster.

use std::io::{Read as _, Seek as _, SeekFrom};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// Ports per node: clients, peers, HTTP, browsers, MQTT, the rest unused for readable numbers.
pub(super) const PORTS_PER_NODE: u16 = 10;
/// How many of them are in use.
const PORTS_USED: u16 = 5;
/// How much of the end of a log is searched for an error.
const LOG_TAIL_BYTES: u64 = 8 << 10;

/// What a directory was made for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// How many nodes.
    pub(crate) nodes: u16,
    /// Node k listens on base + 10·k + {0, 1, 2, 3, 4}.
    pub(crate) base_port: u16,
}

/// The directory and addresses of one node.
#[derive(Debug, Clone)]
pub(crate) struct NodePlace {
    pub(crate) name: String,
    pub(crate) dir: PathBuf,
    pub(crate) client: SocketAddr,
    pub(crate) peer: SocketAddr,
    pub(crate) http: SocketAddr,
    pub(crate) web: SocketAddr,
    /// `None` in a directory of an earlier version, which may be run by that version again.
    pub(crate) mqtt: Option<SocketAddr>,
}

impl NodePlace {
    pub(crate) fn configuration(&self) -> PathBuf {
        self.dir.join("node.toml")
    }

    /// The error that the node printed when it exited.
    pub(crate) fn last_error(&self) -> Option<String> {
        let mut log = std::fs::File::open(self.dir.join("node.log")).ok()?;
        let start = log.metadata().ok()?.len().saturating_sub(LOG_TAIL_BYTES);
        log.seek(SeekFrom::Start(start)).ok()?;
        let mut tail = vec![b'\n'];
        log.take(LOG_TAIL_BYTES).read_to_end(&mut tail).ok()?;
        Some(String::from_utf8_lossy(&tail).rsplit_once("\nquorate: ")?.1.trim_end().to_owned())
    }

    /// What the node writes once it listens.
    pub(super) fn ports(&self) -> PathBuf {
        self.dir.join("ports.json")
    }

    /// The first of its addresses that another process uses.
    pub(super) fn address_in_use(&self) -> Option<SocketAddr> {
        let in_use = |error: std::io::Error| error.kind() == std::io::ErrorKind::AddrInUse;
        let datagrams = [self.client, self.peer];
        let taken = datagrams.into_iter().find(|at| UdpSocket::bind(at).is_err_and(in_use));
        let mut streams = [self.http, self.web].into_iter().chain(self.mqtt);
        taken.or_else(|| streams.find(|at| std::net::TcpListener::bind(at).is_err_and(in_use)))
    }
}

pub(super) fn place(dir: &Path, plan: Plan, k: u16) -> NodePlace {
    let name = format!("n{}", k + 1);
    let at = |offset| {
        SocketAddr::from((Ipv4Addr::LOCALHOST, plan.base_port + k * PORTS_PER_NODE + offset))
    };
    let ([client, peer, http, web, mqtt], dir) = ([0, 1, 2, 3, 4].map(at), dir.join(&name));
    let settings = quorate_runtime::config::text_file::read_text(&dir.join("node.toml")).ok();
    let mqtt = settings.is_none_or(|text| text.contains("[mqtt]")).then_some(mqtt);
    NodePlace { dir, name, client, peer, http, web, mqtt }
}

/// Finds ports for a scratch cluster: all of them were free a moment ago.
///
/// # Errors
/// When a hundred port ranges were tried without success.
pub(crate) fn free_base_port(nodes: u16) -> anyhow::Result<u16> {
    for _ in 0..100 {
        let mut draw = [0_u8; 2];
        quorate_runtime::entropy::fill(&mut draw)?;
        // Below the system's range of ephemeral ports.
        let base = 10_000 + u16::from_le_bytes(draw) % 2_000 * PORTS_PER_NODE;
        let mut used =
            (0..nodes * PORTS_PER_NODE).filter(|offset| offset % PORTS_PER_NODE < PORTS_USED);
        let free = used.all(|offset| {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, base + offset));
            UdpSocket::bind(address).is_ok() && std::net::TcpListener::bind(address).is_ok()
        });
        if free {
            return Ok(base);
        }
    }
    anyhow::bail!("no free ports were found on loopback for {nodes} nodes")
}
