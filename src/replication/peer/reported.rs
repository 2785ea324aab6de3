//! Dials the addresses at which connected peers reach the nodes that this one lacks.
//!
//! The host name of a node that has moved may lead to its former address for minutes, but a peer that the node has dialled
//! knows the new one. A report is only a hint: the handshake proves who answers. An address is dialled only while it is
//! reported, so nothing accumulates as nodes move.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use super::connection_rules::{PEERS_MAX, PeerInfo, Peers};
use super::connection_table::Shared;
use super::dialer;
use quorate_domain::node::address::NodeAddress;
use quorate_domain::node::name::NodeName;

/// The pause between two rounds, which is also the pause after a refusal.
const PAUSE: Duration = Duration::from_millis(500);
/// Addresses that are dialled in one round.
const REPORTED_MAX: usize = 2 * PEERS_MAX;

/// The address to report for a connected peer, unless its hello says the same.
pub(super) fn address_of(peer: &PeerInfo) -> Option<NodeAddress> {
    // Without the zone, which has another number on other machines.
    let remote = SocketAddr::new(peer.remote.ip().to_canonical(), peer.remote.port());
    let advertised = peer.hello.peer_address.as_ref().and_then(NodeAddress::socket);
    NodeAddress::from_socket(remote).filter(|_| advertised != Some(remote))
}

/// Dials until the mesh stops.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut peers = shared.peers.subscribe();
    loop {
        let lacking = lacking(&shared.name, &peers.borrow_and_update().clone());
        if lacking.is_empty() {
            // The sender lives in `shared`.
            let _ = peers.changed().await;
            continue;
        }
        join_all(lacking.into_iter().map(|socket| dialer::dial_once(&shared, socket))).await;
        tokio::time::sleep(PAUSE).await;
    }
}

/// Where connected peers reach the nodes to which this one is not connected.
fn lacking(own: &NodeName, peers: &Peers) -> BTreeSet<SocketAddr> {
    let is_lacking =
        |name: &NodeName| name != own && !peers.get(name).is_some_and(|peer| peer.connected);
    let mut found = BTreeSet::new();
    for reporter in peers.values().filter(|peer| peer.connected) {
        // A loopback address of another machine leads elsewhere here.
        let is_local = reporter.remote.ip().to_canonical().is_loopback();
        let links = reporter.hello.links.iter().flatten().filter(|link| is_lacking(&link.name));
        let sockets = links.filter_map(|link| link.reached_at.as_ref()?.socket());
        found.extend(sockets.filter(|socket| is_local || !socket.ip().is_loopback()));
    }
    found.into_iter().take(REPORTED_MAX).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use quorate_protocol::peer_message::{Hello, PeerLink};

    fn name(text: &str) -> NodeName {
        NodeName::parse(text).unwrap()
    }

    fn peer(own: &str, remote: &str, connected: bool, links: &[(&str, &str)]) -> PeerInfo {
        let link = |(other, at): &(&str, &str)| PeerLink {
            name: name(other),
            incarnation: 1,
            address: None,
            reached_at: NodeAddress::parse(at).ok(),
        };
        let links = Some(links.iter().map(link).collect());
        let hello = Hello { links, ..Hello::new(name(own), 1, 1) };
        PeerInfo { hello, connected, remote: remote.parse().unwrap(), connection: 1 }
    }

    #[test]
    fn only_live_reports_about_lacking_nodes_are_dialled() {
        let links = [
            ("n1", "10.0.0.1:7"),
            ("n3", "10.0.0.3:7"),
            ("n4", "10.0.0.4:7"),
            ("n5", "127.0.0.1:7"),
            ("n6", "n6.example:7"),
        ];
        let peers = [
            peer("n2", "10.0.0.2:7", true, &links),
            peer("n3", "10.0.0.3:7", true, &[]),
            peer("n4", "10.0.0.40:7", false, &[("n7", "10.0.0.7:7")]),
        ];
        let peers = BTreeMap::from(peers.map(|peer| (peer.hello.name.clone(), peer)));
        let expected: SocketAddr = "10.0.0.4:7".parse().unwrap();
        assert_eq!(lacking(&name("n1"), &Arc::new(peers)), BTreeSet::from([expected]));
    }

    #[test]
    fn an_address_is_reported_in_its_plain_form_unless_it_is_advertised() {
        let mut peer = peer("n2", "[::ffff:10.0.0.2]:7", true, &[]);
        peer.hello.peer_address = NodeAddress::parse("n2.example:7").ok();
        assert_eq!(address_of(&peer).unwrap().as_str(), "10.0.0.2:7");
        peer.hello.peer_address = NodeAddress::parse("10.0.0.2:7").ok();
        assert_eq!(address_of(&peer), None);
    }
}
