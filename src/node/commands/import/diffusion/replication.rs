//! `Replication.xml`, of versions 5 and 6: what is replicated, and the quorum.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use toml::{Table, Value};

use super::connectors::address;
use super::hazelcast::{Discovery, Grid};
use super::xml::Element;
use crate::commands::import::source::Place;
use crate::commands::import::translation::Translation;
use quorate_domain::topic::path::TopicPath;

/// The most that `cluster.expect` allows.
const EXPECT_MAX: u32 = 7;

#[derive(Debug, Default)]
pub(super) struct Replication {
    pub(super) is_enabled: bool,
    /// The name of the connector for other servers.
    pub(super) connector: Option<(String, Place)>,
    external_host: Option<(String, Place)>,
    quorum: Option<(u32, Place)>,
}

pub(super) fn read(root: Element<'_>, to: &mut Translation) -> anyhow::Result<Replication> {
    let mut replication = Replication::default();
    if !root.is_enabled(true)? {
        return Ok(replication);
    }
    if let Some(provider) = root.find("provider")?
        && provider.text()? != "HAZELCAST"
    {
        return Err(provider.refuse(format!("{:?} is not HAZELCAST", provider.text()?)));
    }
    if let Some(connector) = root.find("connector")? {
        replication.connector = Some((connector.text()?, connector.place()));
    }
    if let Some(host) = root.find("external-host")? {
        replication.external_host = Some((host.text()?, host.place()));
    }
    if let Some(quorum) = root.find("quorum")? {
        let servers = quorum.parse("a number of servers")?;
        replication.quorum = (servers > 0).then(|| (servers, quorum.place()));
    }
    let sessions = root.find_enabled("sessionReplication")?;
    let topics = root.find_enabled("topicReplication")?;
    let configuration = root.find_enabled("configurationReplication")?;
    if sessions.or(topics).or(configuration).is_none() {
        return Ok(replication);
    }
    to.set(&sessions.unwrap_or(root).place(), "replication.sessions", sessions.is_some());
    let filter = topics.map_or(Ok(("enabled", Value::Boolean(false))), branches)?;
    let filter = Table::from_iter([(filter.0.to_owned(), filter.1)]);
    to.set(&topics.unwrap_or(root).place(), "replication.topics", filter);
    Ok(Replication { is_enabled: true, ..replication })
}

/// The one key of `replication.topics`, and its value.
fn branches(replication: Element<'_>) -> anyhow::Result<(&'static str, Value)> {
    let topics = replication.find("topics")?;
    let entries = topics.map(|topics| topics.children(&["topicPath", "includes", "excludes"]));
    let entries = entries.unwrap_or_default();
    let Some(first) = entries.first() else { return Ok(("enabled", true.into())) };
    let mut paths = Vec::new();
    for entry in &entries {
        if entry.name() != first.name() {
            return Err(entry.refuse(format!("it cannot follow <{}>; use one kind", first.name())));
        }
        let text = entry.text()?;
        if text.starts_with(['>', '?', '*', '#']) || text.ends_with("//") {
            return Err(entry.refuse(format!("{text:?} is a selector; write a path such as a/b")));
        }
        let path = TopicPath::parse(&text);
        let path =
            path.map_err(|error| entry.refuse(format!("{text:?} is not a valid path: {error}")))?;
        paths.push(path.as_str().to_owned());
    }
    Ok((if first.name() == "excludes" { "exclude" } else { "include" }, paths.into()))
}

impl Replication {
    /// Sets how the node finds the others, and how many it needs.
    pub(super) fn form_cluster(
        self,
        grid: Grid,
        host: Option<IpAddr>,
        expect: Option<u32>,
        to: &mut Translation,
    ) {
        let Grid { port, discovery, place } = grid;
        let listen = SocketAddr::new(host.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)), port);
        to.set(&place, "peer.listen", listen.to_string());
        if let Some((host, place)) = &self.external_host {
            to.set(place, "peer.advertise", address(host, port));
        }
        let mut listed = 0;
        match discovery {
            Discovery::Members(seeds) => {
                listed = seeds.len() as u32;
                to.set(&place, "cluster.seeds", seeds);
            }
            Discovery::Multicast(name) => to.set(&place, "cluster.multicast", name),
        }
        let place = if expect.is_some() { Place::of("--expect") } else { place };
        let expect = expect.unwrap_or_else(|| {
            // The list may be incomplete, and two nodes that each expect one would form two clusters.
            let quorum =
                self.quorum.as_ref().map_or(2, |(quorum, _)| (*quorum).clamp(2, EXPECT_MAX));
            let estimate = if listed >= quorum { listed } else { 2 * quorum - 1 }.min(EXPECT_MAX);
            let why = "the first start waits for that many nodes; choose the number with --expect";
            to.note(&place, format!("cluster.expect = {estimate} is an estimate"), why);
            estimate
        });
        to.set(&place, "cluster.expect", expect);
        let Some((quorum, place)) = self.quorum else { return };
        to.set(&place, "cluster.on_quorum_loss", "shutdown");
        if quorum > expect / 2 {
            to.set(&place, "cluster.quorum", quorum);
        } else {
            let why = format!("the cluster always needs a majority of its {expect} voters");
            to.note(&place, format!("the quorum {quorum} is raised"), why);
        }
    }
}
