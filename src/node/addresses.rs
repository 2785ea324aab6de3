//! Where members are reached, for the gateway: it sends the addresses to clients and to browsers. Also the wait for
//! the addresses at which this node listens.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use tokio::sync::watch;

use quorate_domain::node::address::NodeAddress;
use quorate_domain::node::name::NodeName;
use quorate_protocol::handshake;
use quorate_replication::{Replication, Waiting};
use quorate_runtime::clock::Clock;
use quorate_runtime::config::settings::NodeSettings;
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::event;

/// Interval at which the members' addresses are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Interval at which a missing listen address is checked.
pub(super) const MISSING_INTERVAL: Duration = Duration::from_millis(250);

/// The members' addresses for clients.
pub(super) fn client_addresses(replication: &Replication) -> Vec<handshake::NodeAddress> {
    let addresses = replication.client_addresses().into_iter();
    addresses.filter(|(_, address)| is_somewhere(address)).map(named).collect()
}

/// Those for browsers.
pub(super) fn web_addresses(replication: &Replication) -> Vec<handshake::NodeAddress> {
    let addresses = replication.web_addresses().into_iter();
    addresses.filter(|(_, address)| is_somewhere(address.address())).map(named).collect()
}

/// Whether others can use it: this node's own may be the wildcard address.
fn is_somewhere(address: &NodeAddress) -> bool {
    address.socket().is_none_or(|socket| !socket.ip().is_unspecified())
}

fn named((name, address): (NodeName, impl ToString)) -> handshake::NodeAddress {
    handshake::NodeAddress { name: name.as_str().to_owned(), address: address.to_string() }
}

/// Keeps the gateway informed of one kind of addresses.
pub(super) fn spawn_addresses(
    supervisor: &Supervisor,
    replication: &Replication,
    current: fn(&Replication) -> Vec<handshake::NodeAddress>,
) -> watch::Receiver<Vec<handshake::NodeAddress>> {
    let (sender, receiver) = watch::channel(current(replication));
    let replication = replication.clone();
    supervisor.spawn_until_stop("addresses", async move {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let now = current(&replication);
            sender.send_if_modified(|before| {
                let changed = *before != now;
                *before = now;
                changed
            });
        }
    });
    receiver
}

/// A setting with an address to listen on.
pub(super) type ListenSetting = (&'static str, SocketAddr);

pub(super) fn listen_settings(settings: &NodeSettings) -> Vec<ListenSetting> {
    let all = [
        ("http.listen", Some(settings.http.listen)),
        ("peer.listen", Some(settings.peer.listen)),
        ("client.listen", Some(settings.client.listen)),
        ("web.listen", Some(settings.web.listen)),
        ("mqtt.listen", settings.mqtt.listen),
        ("mqtt.tls_listen", settings.mqtt.tls_listen),
    ];
    all.into_iter().filter_map(|(key, address)| Some((key, address?))).collect()
}

/// Describes the first of these addresses that this machine does not have.
pub(super) fn missing_address(settings: &[ListenSetting]) -> Option<String> {
    let is_missing = |mut address: SocketAddr| {
        address.set_port(0);
        UdpSocket::bind(address).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    };
    let (key, address) = settings.iter().find(|(_, address)| is_missing(*address))?;
    Some(format!("{key}: this machine does not have the address {} yet", address.ip()))
}

/// Waits until this machine has all of these addresses. DHCP or a VPN may provide one at any time after a boot.
pub(super) async fn await_addresses(settings: &[ListenSetting], waiting: &Waiting, clock: Clock) {
    let mut logged = None;
    loop {
        let missing = missing_address(settings);
        waiting.set(clock, missing.clone());
        let Some(reason) = missing else { return };
        if logged.as_ref() != Some(&reason) {
            tracing::warn!(
                event = event::ADDRESS_MISSING,
                reason,
                "the node is waiting for an address"
            );
            logged = Some(reason);
        }
        tokio::time::sleep(MISSING_INTERVAL).await;
    }
}
