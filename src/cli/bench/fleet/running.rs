//! The hidden options with which `benches/sessions/million.py` runs the fleet on its own cluster, which takes minutes to fill.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};

/// Three running nodes on this machine. The caller removes the fleet's principal, sessions and topics afterwards.
#[derive(Debug, clap::Args)]
pub(super) struct RunningCluster {
    /// A client profile with the address of a node that is not killed.
    #[arg(
        long,
        hide = true,
        requires = "kill",
        conflicts_with_all = ["absent", "protocol", "fault", "leader", "nodes", "dir"]
    )]
    pub(super) profile: Option<PathBuf>,
    /// The MQTT addresses of the nodes, beginning with the node that is killed.
    #[arg(long, hide = true, num_args = 3, action = clap::ArgAction::Set, requires = "profile")]
    pub(super) mqtt: Vec<SocketAddr>,
    /// The process of the node that is killed.
    #[arg(long, hide = true, requires = "mqtt", value_parser = clap::value_parser!(i32).range(2..))]
    pub(super) kill: Option<i32>,
}

pub(super) fn kill(process: i32) -> anyhow::Result<()> {
    let process = Pid::from_raw(process).context("0 is not a process")?;
    kill_process(process, Signal::KILL).context("cannot kill the node")
}
