//! A queue for each network, in which its clients wait for a limited resource instead of being refused.
//!
//! Only the first client of a queue tries to take the resource. It polls, because a notification of each release would wake
//! the first client of every network.

use std::hash::Hash;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::entropy::HashMap;

/// The first pause between two attempts of a client. Each further one is twice as long.
const PAUSE_MIN: Duration = Duration::from_millis(2);
/// The longest such pause.
const PAUSE_MAX: Duration = Duration::from_millis(128);

/// The queues. The addresses that many clients share, whose network is `None`, have one together. Clones share the queues.
/// Another key `K` divides the clients more finely.
#[derive(Debug, Clone)]
pub struct NetworkQueues<K = Option<IpAddr>> {
    per_network_max: usize,
    /// Clients of one network that have their turn at the same time.
    turns: usize,
    queues: Arc<Mutex<Queues<K>>>,
}

#[derive(Debug)]
struct Queues<K> {
    /// None of them is empty.
    by_network: HashMap<K, Queue>,
    waiting: usize,
}

#[derive(Debug)]
struct Queue {
    waiting: usize,
    /// Held by the first clients.
    turn: Arc<Semaphore>,
}

/// One client's place in a queue, given up on drop.
#[derive(Debug)]
pub struct QueuePlace<K: Copy + Eq + Hash = Option<IpAddr>> {
    queues: NetworkQueues<K>,
    network: K,
    turn: Arc<Semaphore>,
}

impl<K: Copy + Eq + Hash> NetworkQueues<K> {
    /// Empty queues, each with room for so many clients.
    #[must_use]
    pub fn new(per_network_max: usize) -> Self {
        let queues = Queues { by_network: HashMap::default(), waiting: 0 };
        Self { per_network_max, turns: 1, queues: Arc::new(Mutex::new(queues)) }
    }

    /// The same queues, in each of which so many clients have their turn at the same time.
    #[must_use]
    pub fn with_turns(self, turns: usize) -> Self {
        Self { turns, ..self }
    }

    /// Whether a client of this network waits. A new one must not overtake it.
    #[must_use]
    pub fn has_waiting(&self, network: K) -> bool {
        self.lock().by_network.contains_key(&network)
    }

    /// The number of clients in all queues.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.lock().waiting
    }

    /// The number of clients in the queue of this network.
    #[must_use]
    pub fn waiting_of(&self, network: K) -> usize {
        self.lock().by_network.get(&network).map_or(0, |queue| queue.waiting)
    }

    /// A place in the queue of this network; `None` if the queue is full.
    #[must_use]
    pub fn join(&self, network: K) -> Option<QueuePlace<K>> {
        let mut queues = self.lock();
        let waiting = queues.by_network.get(&network).map_or(0, |queue| queue.waiting);
        if waiting >= self.per_network_max {
            return None;
        }
        queues.waiting += 1;
        let empty = || Queue { waiting: 0, turn: Arc::new(Semaphore::new(self.turns)) };
        let queue = queues.by_network.entry(network).or_insert_with(empty);
        queue.waiting += 1;
        Some(QueuePlace { queues: self.clone(), network, turn: Arc::clone(&queue.turn) })
    }

    fn lock(&self) -> MutexGuard<'_, Queues<K>> {
        self.queues.lock()
    }
}

impl<K: Copy + Eq + Hash> QueuePlace<K> {
    /// Waits until the clients that called this earlier have had their turn. The next one waits until the guard is dropped.
    pub async fn turn(&self) -> OwnedSemaphorePermit {
        Arc::clone(&self.turn).acquire_owned().await.expect("the semaphore is never closed")
    }

    /// Waits for the turn, and then until `attempt` succeeds. Cancel-safe.
    pub async fn take<T>(&self, attempt: impl Fn() -> Option<T>) -> T {
        let _turn = self.turn().await;
        let mut pause = PAUSE_MIN;
        loop {
            if let Some(taken) = attempt() {
                return taken;
            }
            tokio::time::sleep(pause).await;
            pause = (2 * pause).min(PAUSE_MAX);
        }
    }
}

impl<K: Copy + Eq + Hash> Drop for QueuePlace<K> {
    fn drop(&mut self) {
        let mut queues = self.queues.lock();
        queues.waiting = queues.waiting.saturating_sub(1);
        let Some(queue) = queues.by_network.get_mut(&self.network) else { return };
        queue.waiting = queue.waiting.saturating_sub(1);
        if queue.waiting == 0 {
            queues.by_network.remove(&self.network);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use futures::future::join_all;

    use super::*;

    fn network(host: u8) -> Option<IpAddr> {
        Some([10, 0, 0, host].into())
    }

    #[test]
    fn each_queue_is_bounded_and_an_empty_one_is_forgotten() {
        let queues = NetworkQueues::new(3);
        let places: Vec<_> = std::iter::from_fn(|| queues.join(network(1))).collect();
        assert_eq!((places.len(), queues.waiting()), (3, 3));
        assert!(queues.has_waiting(network(1)) && !queues.has_waiting(network(2)));
        assert!(queues.join(network(2)).is_some());
        drop(places);
        assert!(queues.waiting() == 0 && queues.lock().by_network.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn the_clients_of_a_network_are_served_in_order() {
        let queues = NetworkQueues::new(10);
        let (free, served) = (Cell::new(0_u32), RefCell::new(Vec::new()));
        let clients = (0..10).map(async |number| {
            let place = queues.join(network(1)).unwrap();
            place.take(|| free.get().checked_sub(1).map(|left| free.set(left))).await;
            served.borrow_mut().push(number);
        });
        let releases = async {
            for _ in 0..10 {
                tokio::time::sleep(Duration::from_millis(300)).await;
                free.set(free.get() + 1);
            }
        };
        tokio::join!(join_all(clients), releases);
        assert_eq!(served.into_inner(), (0..10).collect::<Vec<u32>>());
    }
}
