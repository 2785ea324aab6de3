//! `quorate dev`: a cluster of child processes on loopback.

use std::path::PathBuf;
use std::time::Duration;

use super::local_cluster::{Death, LocalCluster, NodePlace, Plan};
use crate::{output, runtime};
use quorate_domain::node::address::{WebAddress, WebAddressError};
use quorate_runtime::config::settings::StoreUrl;
use quorate_runtime::supervisor::ExitCode;

/// How long after its end a node is started again.
const RESTART_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  quorate dev                          three nodes in ./quorate-dev, clients at 127.0.0.1:7400
  quorate dev --nodes 5 --dir data     five nodes in ./data, reusing any data there
  quorate dev --no-restart             do not restart nodes that exit
  quorate dev --backup backups         keep a continuous backup in ./backups
  quorate dev --origin http://localhost:5173
                                       let the pages of a development server use the nodes")]
pub struct Arguments {
    /// The number of nodes: 1, or 3 to 7.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=7))]
    nodes: u16,
    /// The directory for the cluster's files. It is never deleted, and a later run reuses its data.
    #[arg(long, default_value = "quorate-dev")]
    dir: PathBuf,
    /// The client port of the first node. Each further node adds 10 to it. A node also uses the four ports after its
    /// client port: +1 for peers, +2 for health and metrics, +3 as the web port, and +4 for MQTT.
    #[arg(long, default_value_t = 7400)]
    base_port: u16,
    /// Do not restart nodes that exit. Keep running until Ctrl-C, even if all nodes have exited.
    #[arg(long)]
    no_restart: bool,
    /// Allow web pages of this origin to use the nodes during this run (CORS). An origin is a scheme, host and port,
    /// such as `http://localhost:5173`. Can be repeated.
    #[arg(long = "origin", value_name = "URL", value_parser = origin)]
    origins: Vec<WebAddress>,
    /// Keep a continuous backup during this run, in a directory or at `s3://BUCKET/PREFIX`.
    #[arg(long, value_name = "URL")]
    backup: Option<StoreUrl>,
}

/// Accepts the final slash that an address has when it is copied from a browser.
fn origin(text: &str) -> Result<WebAddress, WebAddressError> {
    WebAddress::parse(text.strip_suffix('/').unwrap_or(text))
}

pub fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    runtime::block_on(dev(arguments))?
}

async fn dev(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let plan = Plan { nodes: arguments.nodes, base_port: arguments.base_port };
    let mut cluster = LocalCluster::prepare(&arguments.dir, plan)?;
    cluster.allow_origins(&arguments.origins)?;
    if let Some(url) = arguments.backup {
        cluster.back_up_to(url)?;
    }
    for node in 0..cluster.nodes().len() {
        cluster.start(node)?;
    }
    for node in cluster.nodes() {
        let mqtt = node.mqtt.map(|address| format!("  mqtt {address}")).unwrap_or_default();
        output::announce(format!(
            "{}  clients {}  peers {}  http http://{}  web http://{}{mqtt}",
            node.name, node.client, node.peer, node.http, node.web
        ));
    }
    output::announce(format!("export QUORATE_PROFILE={}", cluster.profile().display()));
    let mut stop = std::pin::pin!(runtime::stop_signal());
    let mut ready = std::pin::pin!(cluster.ready());
    let mut is_ready = false;
    // How each node ended last: the same cause is not printed again.
    let mut deaths: Vec<Option<(Death, Option<String>)>> = vec![None; cluster.nodes().len()];
    let code = loop {
        let (node, died) = tokio::select! {
            () = &mut ready, if !is_ready => {
                is_ready = true;
                output::announce("ready");
                continue;
            }
            died = cluster.next_death() => died,
            () = &mut stop => break ExitCode::DONE,
        };
        let name = cluster.nodes().get(node).map_or("?", |node| node.name.as_str());
        let place = cluster.nodes().get(node).filter(|_| died.may_pass());
        let reason = place.and_then(NodePlace::last_error);
        let before = deaths.get_mut(node).and_then(|before| before.replace((died, reason.clone())));
        if before != Some((died, reason.clone())) {
            output::announce(format!(
                "{name}  {died}; see {}/{name}/node.log",
                arguments.dir.display()
            ));
            if let Some(reason) = reason {
                output::note(format!("{name}  {reason}"));
            }
        }
        // A node that has served before did so with these settings, so the cause may be temporary.
        if !arguments.no_restart && (died.is_worth_a_restart() || is_ready && died.may_pass()) {
            cluster.start_later(node, RESTART_DELAY);
        }
        if !arguments.no_restart && cluster.is_over() {
            output::note("quorate: no node is running, and none can be restarted");
            break ExitCode::FAILED;
        }
    };
    output::announce("stopping");
    cluster.stop().await;
    Ok(code)
}
