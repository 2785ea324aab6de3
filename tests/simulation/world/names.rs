//! A slow name server, at which the nodes look up each other's addresses.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use quorate::simulated_host::Host;

use super::machine::{NODES_MAX, address_of};
use crate::dice::Dice;
use crate::history::Node;

/// Clones are the same server.
#[derive(Debug, Clone)]
pub(crate) struct NameServer(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    dice: Dice,
    slowest: Duration,
    slow_look_ups: u64,
}

/// The host name of a node.
pub(super) fn host_name_of(node: Node) -> String {
    format!("{node}.test")
}

impl NameServer {
    /// Each look-up takes between half of `slowest` and all of it.
    pub(crate) fn new(slowest: Duration, dice: Dice) -> Self {
        Self(Arc::new(Mutex::new(State { dice, slowest, slow_look_ups: 0 })))
    }

    /// Answers later look-ups at once.
    pub(crate) fn recover(&self) {
        self.0.lock().unwrap().slowest = Duration::ZERO;
    }

    /// The number of look-ups that began while it was slow.
    pub(crate) fn slow_look_ups(&self) -> u64 {
        self.0.lock().unwrap().slow_look_ups
    }

    /// Answers all look-ups of a host.
    pub(super) fn serve(&self, host: &Host) {
        let server = self.clone();
        host.set_look_up(move |name| {
            let node = (1..=NODES_MAX).map(Node).find(|node| host_name_of(*node) == name);
            let found = Vec::from_iter(node.map(|node| SocketAddr::new(address_of(node), 0)));
            tokio::time::sleep(server.next_delay()).map(|()| found).boxed()
        });
    }

    fn next_delay(&self) -> Duration {
        let mut state = self.0.lock().unwrap();
        let most_ms = state.slowest.as_millis() as u64;
        state.slow_look_ups += u64::from(most_ms > 0);
        Duration::from_millis(state.dice.within(most_ms / 2, most_ms))
    }
}
