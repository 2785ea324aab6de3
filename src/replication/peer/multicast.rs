//! Finds other nodes on the local network by multicast DNS (RFC 6762), if the settings enable it. A
//! result is only an address to dial: the node at that address still needs a certificate of the
//! cluster's authority.

use std::collections::BTreeSet;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;

use mdns_sd::{Receiver, ScopedIp, ServiceDaemon, ServiceEvent, ServiceInfo};
use xxhash_rust::xxh3::xxh3_64;

use super::connection_table::Shared;
use quorate_domain::node::address::NodeAddress;
use quorate_runtime::telemetry::event;

/// The service type of peer ports (RFC 6763).
const SERVICE: &str = "_quorate._udp.local.";
/// The property with the name that the nodes of a cluster share.
const CLUSTER: &str = "cluster";

/// Bytes of a label (RFC 1035, 2.3.4).
const LABEL_BYTES_MAX: usize = 63;

/// Addresses that are dialled because of an announcement: anybody on the network can make one.
const ADDRESSES_MAX: usize = 32;

/// Announces this node and dials the others of the same `cluster`, until the mesh stops.
pub(super) async fn run(shared: Arc<Shared>, cluster: String) {
    let mut stop = shared.supervisor.stop_signal();
    let (daemon, events) = match announce(&shared, &cluster) {
        Ok(announced) => announced,
        Err(error) => {
            let fix = "list the other nodes in cluster.seeds";
            tracing::warn!(event = event::MULTICAST_FAILS, %error, fix, "multicast does not work");
            return;
        }
    };
    let mut dialed = BTreeSet::new();
    let dialing = async {
        while let Ok(event) = events.recv_async().await {
            let ServiceEvent::ServiceResolved(found) = event else { continue };
            if found.get_property_val_str(CLUSTER) != Some(&cluster) {
                continue;
            }
            for ip in &found.addresses {
                let socket = SocketAddr::new(ip.to_ip_addr(), found.port);
                let Some(address) = NodeAddress::from_socket(socket) else { continue };
                if dialed.len() < ADDRESSES_MAX && dialed.insert(address.clone()) {
                    if let Some((ip, interface)) = zone_of(ip) {
                        shared.found_behind(ip, interface);
                    }
                    Shared::dial(&shared, address, None);
                }
            }
        }
    };
    tokio::select! {
        () = stop.stopped() => {}
        () = dialing => {}
    }
    // Its thread tells the others that this node is gone, and ends.
    let _ending = daemon.shutdown();
}

/// A link-local address and its interface: it cannot be dialled without.
fn zone_of(ip: &ScopedIp) -> Option<(Ipv6Addr, u32)> {
    match ip {
        ScopedIp::V6(ip) if ip.addr().is_unicast_link_local() => {
            Some((*ip.addr(), ip.scope_id().index))
        }
        _ => None,
    }
}

/// This text as a DNS label. A part of its hash replaces the end of one that is too long: records with longer
/// labels are not sent.
fn label(text: String) -> String {
    if text.len() <= LABEL_BYTES_MAX {
        return text;
    }
    let hash = format!("-{:016x}", xxh3_64(text.as_bytes()));
    let end = text.floor_char_boundary(LABEL_BYTES_MAX - hash.len());
    text.get(..end).unwrap_or_default().to_owned() + &hash
}

fn announce(
    shared: &Shared,
    cluster: &str,
) -> Result<(ServiceDaemon, Receiver<ServiceEvent>), mdns_sd::Error> {
    let daemon = ServiceDaemon::new()?;
    let listen = shared.endpoint.local_address();
    let (port, name) = (listen.port(), &shared.name);
    // Unique on the network: other clusters may have nodes of the same names.
    let instance = label(format!("{cluster} {name} {port}"));
    let host = format!("{}.local.", label(format!("quorate-{name}-{port}")));
    let properties = [(CLUSTER, cluster)];
    let service = match listen.ip() {
        ip if ip.is_unspecified() => {
            ServiceInfo::new(SERVICE, &instance, &host, "", port, &properties[..])?
                .enable_addr_auto()
        }
        ip => ServiceInfo::new(SERVICE, &instance, &host, ip, port, &properties[..])?,
    };
    daemon.register(service)?;
    let events = daemon.browse(SERVICE)?;
    Ok((daemon, events))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_of_a_node_fits_into_a_label() {
        let of = |name: &str| label(format!("quorate-{name}-65535"));
        assert_eq!(of("n1"), "quorate-n1-65535");
        let (one, other) = (format!("{}a", "n".repeat(62)), format!("{}b", "n".repeat(62)));
        let labels = [of(&one), of(&other)];
        assert!(labels.iter().all(|label| label.len() == LABEL_BYTES_MAX), "{labels:?}");
        assert_ne!(labels[0], labels[1]);
        assert!(label("ü".repeat(40)).len() <= LABEL_BYTES_MAX);
    }

    #[test]
    fn only_link_local_addresses_have_a_zone() {
        let interface =
            |text: &str| zone_of(&ScopedIp::from(text.parse::<std::net::IpAddr>().unwrap()));
        assert_eq!(interface("10.0.0.1"), None);
        assert_eq!(interface("fd00::1"), None);
        assert_eq!(interface("fe80::1"), Some(("fe80::1".parse().unwrap(), 0)));
    }
}
