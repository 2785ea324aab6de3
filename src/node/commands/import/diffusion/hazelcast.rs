//! `hazelcast.xml`: how servers find each other, and when one counts as lost.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::num::NonZeroU32;

use super::connectors::address;
use super::xml::Element;
use crate::commands::import::source::Place;
use crate::commands::import::translation::Translation;
use quorate_domain::node::address::NodeAddress;
use quorate_runtime::config::seed_ranges::range_of;

const HEARTBEAT_LIMIT: &str = "hazelcast.max.no.heartbeat.seconds";
/// More than half of the seeds create a cluster, and at most seven nodes do.
const IMPORTED_SEEDS_MAX: usize = 13;

#[derive(Debug)]
pub(super) struct Grid {
    pub(super) port: u16,
    pub(super) discovery: Discovery,
    /// Of the discovery.
    pub(super) place: Place,
}

#[derive(Debug)]
pub(super) enum Discovery {
    /// With the name of the cluster.
    Multicast(String),
    Members(Vec<String>),
}

/// What Hazelcast does without a file.
impl Default for Grid {
    fn default() -> Self {
        let discovery = Discovery::Multicast("dev".to_owned());
        Self { port: 5701, discovery, place: Place::of("defaults of Hazelcast") }
    }
}

pub(super) fn read(root: Element<'_>, to: &mut Translation) -> anyhow::Result<Grid> {
    let mut grid = Grid { place: root.place(), ..Grid::default() };
    for property in root.find("properties")?.iter().flat_map(|all| all.children(&["property"])) {
        let (name, place) = (property.attribute("name").unwrap_or_default(), property.place());
        if name == HEARTBEAT_LIMIT {
            let seconds: NonZeroU32 = property.parse("a number of seconds above 0")?;
            to.set(&place, "cluster.node_lost_timeout", format!("{seconds}s"));
        } else {
            to.note(&place, format!("{name} is left out"), "nodes replicate without Hazelcast");
        }
    }
    if let Some(port) = root.find("network/port")? {
        grid.port = port.port()?;
    }
    if let Some(name) = root.find("cluster-name")?.or(root.find("group/name")?) {
        grid.discovery = Discovery::Multicast(name.text()?);
    }
    let multicast = root.find("network/join/multicast")?;
    let has_multicast = multicast.map(|multicast| multicast.is_enabled(true)).transpose()?;
    if let Some(list) = root.find_enabled("network/join/tcp-ip")? {
        if let (Some(multicast), Some(true)) = (multicast, has_multicast) {
            to.note(&multicast.place(), "<multicast> is left out", "the members are listed");
        }
        grid.discovery = Discovery::Members(members(list, grid.port)?);
        grid.place = list.place();
    } else if let (Some(multicast), Some(false)) = (multicast, has_multicast) {
        return Err(multicast.refuse(
            "it is off, and no other discovery can be imported; list the members in <tcp-ip enabled=\"true\">",
        ));
    }
    Ok(grid)
}

fn members(list: Element<'_>, port: u16) -> anyhow::Result<Vec<String>> {
    let mut seeds = Vec::new();
    let outer = list.children(&["member", "members", "member-list", "interface"]).into_iter();
    for member in outer.flat_map(|one| [vec![one], one.children(&["member"])].concat()) {
        for text in member.text()?.split([',', ';']).flat_map(str::split_whitespace) {
            let legal = "write it as in n1.example, 10.0.0.3:5701 or 10.0.0.3-7";
            let wrong = || member.refuse(format!("{text:?} is not a valid member; {legal}"));
            let mut found = addresses(text, port).ok_or_else(wrong)?;
            found.retain(|seed| !seeds.contains(seed));
            seeds.append(&mut found);
            if seeds.len() > IMPORTED_SEEDS_MAX {
                return Err(member.refuse(format!(
                    "with {text} there are more than {IMPORTED_SEEDS_MAX} addresses; list only the servers that create the cluster"
                )));
            }
        }
    }
    if seeds.is_empty() {
        return Err(list.refuse("it has no <member>; list the servers"));
    }
    Ok(seeds)
}

/// The addresses of `host[:port]`, where the last number of an IPv4 address may be a range.
fn addresses(member: &str, port: u16) -> Option<Vec<String>> {
    let bare = member.trim_matches(['[', ']']);
    let (host, port) = match member.rsplit_once(':') {
        Some((host, port)) if bare.parse::<Ipv6Addr>().is_err() => (host, port.parse().ok()?),
        _ => (member, port),
    };
    let seed = address(host, port);
    let is_numeric = host.bytes().all(|byte| byte.is_ascii_digit() || b".-*".contains(&byte));
    let seeds = match is_numeric && host.parse::<Ipv4Addr>().is_err() {
        true => range_of(&seed)?.collect(),
        false => vec![seed],
    };
    seeds.iter().map(|seed| Some(NodeAddress::parse(seed).ok()?.to_string())).collect()
}
