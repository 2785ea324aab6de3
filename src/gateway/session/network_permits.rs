//! Permits for what all clients of a node share, such as handshakes in progress, divided among the clients'
//! networks.
//!
//! No network holds more than a share of those that are free, so that a client from another network always
//! finds one. Within a network, only one login for each set of credentials and for each connection is in the queue, so users
//! take turns however many logins each of them starts.

use std::hash::{BuildHasher, Hash};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::permits::counted;
use crate::session::credentials::password_gate::UNGUESSABLE_BYTES;
use crate::session::open::ClientAddress;
use crate::session::refusal::OpenRefused;
use quorate_domain::limits::Limit;
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::{Credentials, Hello};
use quorate_runtime::entropy::{HashMap, Keyed};
use quorate_runtime::rate_limit::NetworkQueues;

/// A network may take one more permit while it holds fewer than the free ones divided by this.
const SHARE: usize = 8;
/// Clients of one network that wait for a permit.
const QUEUED_PER_NETWORK_MAX: usize = 4_096;
/// Logins with the same credentials that wait. A fleet can have so many behind one address.
const QUEUED_PER_CREDENTIALS_MAX: usize = 16_384;
/// Sessions that are being opened for HTTP requests with the same credentials. A request is much cheaper for its client than a
/// connection, and its login takes a worker's time before its user is known.
const HTTP_OPENINGS_MAX: usize = 16;
/// How long a client waits that tries again by itself. After this time, the libraries turn to another node.
pub const HELLO_PATIENCE: Duration = Duration::from_secs(2);

/// The permits.
#[derive(Debug)]
pub struct NetworkPermits {
    max: usize,
    taken: Mutex<Taken>,
    queues: NetworkQueues,
    by_credentials: NetworkQueues<u64>,
    by_connection: NetworkQueues<SocketAddr>,
    http_openings: NetworkQueues<u64>,
    hasher: Keyed,
}

/// The part of unchecked credentials that tells users apart. Nobody can join the queue of another user without knowing it.
#[must_use]
pub fn login_key(credentials: &Credentials) -> (&str, &str) {
    match credentials {
        Credentials::Token(token) => ("", token),
        // A token in place of the password is valid with any user name.
        Credentials::Password { password, .. } if password.len() >= UNGUESSABLE_BYTES => {
            ("", password)
        }
        Credentials::Password { principal, password } => (principal, password),
        Credentials::Anonymous | Credentials::Certificate => ("", ""),
    }
}

/// The credentials that the node checks for a hello. A session resumes without them.
#[must_use]
pub fn checked_credentials(hello: &Hello) -> Option<&Credentials> {
    hello.resume.is_none().then_some(&hello.credentials)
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
        Arc::new(Self {
            max,
            taken: Mutex::default(),
            queues,
            by_credentials: NetworkQueues::new(QUEUED_PER_CREDENTIALS_MAX),
            by_connection: NetworkQueues::new(QUEUED_PER_NETWORK_MAX),
            http_openings: NetworkQueues::new(QUEUED_PER_NETWORK_MAX).with_turns(HTTP_OPENINGS_MAX),
            hasher: Keyed::default(),
        })
    }

    fn taken(&self) -> MutexGuard<'_, Taken> {
        self.taken.lock()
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

    /// As [`Self::take_in_turn`], for a session of an HTTP request.
    pub async fn take_for_request<K: Hash>(
        self: &Arc<Self>,
        client: &ClientAddress,
        key: K,
        patience: Duration,
    ) -> Option<impl Send + use<K>> {
        let key = self.hasher.hash_one((client.network, key));
        let place = self.http_openings.join(key)?;
        let waiting =
            async { Some((place.turn().await, self.take_in_turn(client, key, patience).await?)) };
        let permits = tokio::time::timeout(patience, waiting).await.ok()??;
        Some((permits, place))
    }

    /// The answer to a client that has found no permit in time.
    #[must_use]
    pub(crate) fn refusal(&self) -> OpenRefused {
        let exceeded = counted(Limit::Logins.at(self.max as u64));
        OpenRefused::new(ErrorCode::Overloaded, exceeded.to_string())
    }

    pub(crate) fn digest(&self, client: &ClientAddress, key: impl Hash) -> u64 {
        self.hasher.hash_one((client.network, &client.certificate, key))
    }

    /// Waits for a permit, for `patience` at most. Logins with different keys take turns. Cancel-safe.
    pub async fn take_in_turn(
        self: &Arc<Self>,
        client: &ClientAddress,
        key: impl Hash,
        patience: Duration,
    ) -> Option<NetworkPermit> {
        let network = client.network;
        let key = self.digest(client, key);
        if !self.queues.has_waiting(network)
            && !self.by_credentials.has_waiting(key)
            && let Some(permit) = self.take(network)
        {
            return Some(permit);
        }
        let waiting = async {
            let among_own = self.by_credentials.join(key)?;
            let _own_turn = among_own.turn().await;
            let on_connection = self.by_connection.join(client.remote)?;
            let _connection_turn = on_connection.turn().await;
            Some(self.queues.join(network)?.take(|| self.take(network)).await)
        };
        Box::pin(tokio::time::timeout(patience, waiting)).await.ok().flatten()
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
            let permit = network_permits.take_in_turn(&client(1), (), patience).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
            permit.is_some()
        });
        assert_eq!(futures::future::join_all(clients).await, [true; 200]);
        let _held: Vec<_> = std::iter::from_fn(|| network_permits.take(network)).collect();
        assert!(network_permits.take_in_turn(&client(1), (), patience).await.is_none());
    }

    fn client(port: u16) -> ClientAddress {
        let remote = SocketAddr::from(([10, 0, 0, 1], port));
        ClientAddress { remote, network: Some(remote.ip()), certificate: None }
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_logins_does_not_delay_a_neighbour() {
        for (connections, secrets) in [(6_000, 1), (5, 6_000)] {
            let permits = NetworkPermits::new(16);
            let flood = (0..6_000).map(async |number: u16| {
                let client = client(number % connections);
                let _permit = permits.take_in_turn(&client, number % secrets, HELLO_PATIENCE).await;
                tokio::time::sleep(Duration::from_millis(20)).await;
            });
            let neighbour = async {
                tokio::time::sleep(Duration::from_millis(5)).await;
                permits.take_in_turn(&client(7_000), "ann", HELLO_PATIENCE / 8).await.is_some()
            };
            assert!(tokio::join!(futures::future::join_all(flood), neighbour).1);
        }
    }

    #[test]
    fn an_address_that_many_have_in_common_may_take_all() {
        let network_permits = NetworkPermits::new(3);
        let all: Vec<_> = std::iter::from_fn(|| network_permits.take(None)).collect();
        assert_eq!(all.len(), 3);
    }
}
