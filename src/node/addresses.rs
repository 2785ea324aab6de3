//! Where members are reached, for the gateway: it sends the addresses to clients and to browsers.

use std::time::Duration;

use tokio::sync::watch;

use quorate_domain::node::address::NodeAddress;
use quorate_domain::node::name::NodeName;
use quorate_protocol::handshake;
use quorate_replication::Replication;
use quorate_runtime::supervisor::Supervisor;

/// Interval at which the members' addresses are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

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
