//! `Connectors.xml`: the address for clients, and how long their sessions wait.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::xml::Element;
use crate::commands::import::source::Place;
use crate::commands::import::translation::Translation;
use quorate_domain::node::address::NodeAddress;

/// Clients get the first connector that is not the one `for_peers`, or else that one. Gives the address at which the
/// node listens for its peers.
pub(super) fn read(
    root: Element<'_>,
    for_peers: Option<&(String, Place)>,
    to: &mut Translation,
) -> anyhow::Result<Option<IpAddr>> {
    let (mut peers, mut clients) = (None, None);
    for connector in root.children(&["connector"]) {
        let name = connector.attribute("name").unwrap_or_default();
        let kind = connector.find("type")?.map(Element::text).transpose()?;
        if for_peers.is_some_and(|(wanted, _)| wanted == name) {
            peers = Some(connector);
        } else if clients.is_none() && kind.as_deref() != Some("policy") {
            clients = Some(connector);
        } else {
            connector.skip();
            let why = "a node has one port for clients, and mqtt.listen for MQTT";
            to.note(&connector.place(), format!("the connector {name:?} is left out"), why);
        }
    }
    if let (Some((name, place)), None) = (for_peers, peers) {
        return Err(place.refuse(format!("Connectors.xml has no connector {name:?}")));
    }
    if let (Some(peers), Some(_)) = (peers, clients) {
        peers.skip();
        let why = "nodes need one port for each other, that of Hazelcast";
        to.note(&peers.place(), "only the host of the connector for servers is used", why);
    }
    let clients = clients.or(peers).ok_or_else(|| root.refuse("it has no <connector>"))?;
    serve_clients(clients, to)?;
    Ok(Some(host(peers.unwrap_or(clients), to)?.0))
}

fn serve_clients(connector: Element<'_>, to: &mut Translation) -> anyhow::Result<()> {
    let port = connector.find("port")?.ok_or_else(|| connector.refuse("it has no <port>"))?;
    let (place, port) = (port.place(), port.port()?);
    let (listen, name) = host(connector, to)?;
    // One is UDP, the other TCP.
    for key in ["client.listen", "web.listen"] {
        to.set(&place, key, SocketAddr::new(listen, port).to_string());
    }
    if let Some(name) = &name {
        to.set(&place, "client.advertise", address(name, port));
        to.set(&place, "web.advertise", format!("https://{}", address(name, port)));
    }
    to.client_host = name.or_else(|| (!listen.is_unspecified()).then(|| listen.to_string()));
    if let Some(time) = connector.find("reconnect/keep-alive")? {
        let text = time.text()?.to_ascii_lowercase();
        let unit = if text.ends_with(|last: char| last.is_ascii_digit()) { "ms" } else { "" };
        to.set(&time.place(), "limits.session_reconnect_timeout_max", text + unit);
    }
    Ok(())
}

/// The address to listen at, and the name of the host if it is written as one.
fn host(connector: Element<'_>, to: &mut Translation) -> anyhow::Result<(IpAddr, Option<String>)> {
    let any = IpAddr::from(Ipv4Addr::UNSPECIFIED);
    let Some(host) = connector.find("host")? else { return Ok((any, None)) };
    let text = host.text()?;
    match (text.as_str(), text.parse()) {
        (_, Ok(listen)) => Ok((listen, None)),
        ("", _) => Ok((any, None)),
        ("localhost", _) => Ok((Ipv4Addr::LOCALHOST.into(), None)),
        (name, _) if NodeAddress::parse(&address(name, 1)).is_ok() => {
            let why = format!("it takes no name there; replace {any} by the address of {name}");
            to.note(&host.place(), "the node listens on all interfaces", why);
            Ok((any, Some(text)))
        }
        _ => Err(host.refuse(format!("{text:?} is neither an IP address nor a host name"))),
    }
}

/// As settings write it.
pub(super) fn address(host: &str, port: u16) -> String {
    match host.parse::<Ipv6Addr>() {
        Ok(_) => format!("[{host}]:{port}"),
        Err(_) => format!("{host}:{port}"),
    }
}
