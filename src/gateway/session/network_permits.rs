//! Permits for what all clients of a node share, such as handshakes in progress, divided among the clients'
//! networks.
//!
//! No network holds more than a share of those that are free, so that a client from another network always
//! finds one.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_runtime::entropy::HashMap;
use quorate_runtime::rate_limit::NetworkQueues;

/// A network may take one more permit while it holds fewer than the free ones divided by this.
const SHARE: usize = 8;
/// Clients of one network that wait for a permit.
const QUEUED_PER_NETWORK_MAX: usize = 4_096;
/// How long a client waits that tries again by itself. After this time, the libraries turn to another node.
pub const HELLO_PATIENCE: Duration = Duration::from_secs(2);

/// The permits.
#[derive(Debug)]
pub struct NetworkPermits {
    max: usize,
    taken: Mutex<Taken>,
    queues: NetworkQueues,
}

#[derive(Debug, Default)]
struct Taken {
    total: usize,
    /// Of each network that holds any.
    by_network: HashMap<IpAddr, usize>,
}

/// One permit, released on drop.
#[derive(Debug)]
pub struct NetworkPermit {
    network_permits: Arc<NetworkPermits>,
    network: Option<IpAddr>,
}

impl NetworkPermits {
    /// `max` permits, all free.
    pub(crate) fn new(max: usize) -> Arc<Self> {
        let queues = NetworkQueues::new(QUEUED_PER_NETWORK_MAX);
        Arc::new(Self { max, taken: Mutex::default(), queues })
    }

    fn taken(&self) -> MutexGuard<'_, Taken> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A permit for a client from this network, if there is one. `None` as network: an address that many
    /// clients share, which has no separate limit.
    pub fn take(self: &Arc<Self>, network: Option<IpAddr>) -> Option<NetworkPermit> {
        let mut taken = self.taken();
        let free = self.max.saturating_sub(taken.total);
        let own = network.map_or(0, |network| taken.by_network.get(&network).copied().unwrap_or(0));
        if free == 0 || own >= (free / SHARE).max(1) {
            return None;
        }
        taken.total += 1;
        if let Some(network) = network {
            *taken.by_network.entry(network).or_default() += 1;
        }
        drop(taken);
        Some(NetworkPermit { network_permits: Arc::clone(self), network })
    }

    /// Waits for a permit behind the earlier clients of the network, for `patience` at most. Cancel-safe.
    pub async fn take_in_turn(
        self: &Arc<Self>,
        network: Option<IpAddr>,
        patience: Duration,
    ) -> Option<NetworkPermit> {
        if !self.queues.has_waiting(network)
            && let Some(permit) = self.take(network)
        {
            return Some(permit);
        }
        let place = self.queues.join(network)?;
        Box::pin(tokio::time::timeout(patience, place.take(|| self.take(network)))).await.ok()
    }
}

impl Drop for NetworkPermit {
    fn drop(&mut self) {
        let mut taken = self.network_permits.taken();
        taken.total = taken.total.saturating_sub(1);
        let Some(network) = self.network else { return };
        if let Some(own) = taken.by_network.get_mut(&network) {
            *own = own.saturating_sub(1);
            if *own == 0 {
                taken.by_network.remove(&network);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_that_take_all_they_can_leave_permits_for_others() {
        let network_permits = NetworkPermits::new(1_024);
        let network = |number: u32| Some(IpAddr::V4(number.into()));
        let mut taken = Vec::new();
        for number in 0..40 {
            taken.extend(std::iter::from_fn(|| network_permits.take(network(number))));
            assert!(number > 0 || taken.len() == 113, "{}", taken.len());
        }
        let other = network_permits.take(network(40));
        assert!(other.is_some());
        drop((taken, other));
        assert_eq!(network_permits.taken().total, 0);
        assert!(network_permits.taken().by_network.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_crowd_at_one_address_is_served_in_turn() {
        let (network_permits, network) = (NetworkPermits::new(16), Some([10, 0, 0, 1].into()));
        let patience = Duration::from_secs(30);
        let clients = (0..200).map(async |_| {
            let permit = network_permits.take_in_turn(network, patience).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
            permit.is_some()
        });
        assert_eq!(futures::future::join_all(clients).await, [true; 200]);
        let _held: Vec<_> = std::iter::from_fn(|| network_permits.take(network)).collect();
        assert!(network_permits.take_in_turn(network, patience).await.is_none());
    }

    #[test]
    fn an_address_that_many_have_in_common_may_take_all() {
        let network_permits = NetworkPermits::new(3);
        let all: Vec<_> = std::iter::from_fn(|| network_permits.take(None)).collect();
        assert_eq!(all.len(), 3);
    }
}
