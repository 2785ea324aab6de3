//! An in-memory network that replaces QUIC in a simulated world: virtual time, seeded latency, faults.
//!
//! It guarantees what the QUIC library guarantees to this folder, and no more: streams are ordered and
//! reliable until the connection ends; separate streams are not ordered; windows limit the sender. A
//! connection ends when either side closes it, by the idle timeout, or by a host that does not know it.
//! A lost packet appears as a delay. A cut link appears as silence: packets wait, and arrive if the link
//! is restored before the idle timeout.
//!
//! Certificates are not verified, but their names are transmitted and checked. Certificates of another
//! authority cannot be simulated.
//!
//! | file | owns |
//! |---|---|
//! | `conditions.rs` | conditions of links: latency, loss, cuts |
//! | `world.rs` | endpoints, connections, and packets in flight |
//! | `arrival.rs` | effects of an arriving packet |
//! | `stream.rs` | one direction of one stream |
//! | `handle.rs` | what `transport/` holds: endpoints, connections and halves of streams |

mod arrival;
mod conditions;
mod halves;
mod handle;
mod stream;
#[cfg(all(test, feature = "server"))]
mod tests;
mod world;

use std::cell::RefCell;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

pub use conditions::{Counts, LinkConditions};
pub(super) use halves::{ReceiveHalf, SendHalf};
pub(super) use handle::{End, Incoming, Socket};
use world::World;

use quorate_runtime::clock::Clock;

/// How often idle timeouts are checked.
const SILENCE_CHECK: Duration = Duration::from_millis(50);

thread_local! {
    static CURRENT: RefCell<Option<Network>> = const { RefCell::new(None) };
}

/// The network of a simulated world; clones are the same network.
#[derive(Debug, Clone)]
pub struct Network {
    world: Arc<Mutex<World>>,
    posted: Arc<Notify>,
}

impl Network {
    /// A network without endpoints.
    #[must_use]
    pub fn new(seed: u64, conditions: LinkConditions) -> Self {
        Self { world: Arc::new(Mutex::new(World::new(seed, conditions))), posted: Arc::default() }
    }

    /// Puts every new endpoint of this thread on this network; `None`: on the machine's.
    pub fn install(network: Option<Self>) {
        CURRENT.set(network);
    }

    /// The network that this thread's endpoints belong to.
    pub(super) fn current() -> Option<Self> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Delivers packets for as long as it is polled.
    pub async fn run(&self) {
        let clock = Clock::system();
        let mut look = clock.now() + SILENCE_CHECK;
        loop {
            let now = clock.now();
            let next = self.with(|world| {
                if now >= look {
                    world.end_silent(now);
                    look = now + SILENCE_CHECK;
                }
                world.deliver(now)
            });
            let due = next.map_or(look, |next| next.min(look));
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(due) => {}
                () = self.posted.notified() => {}
            }
        }
    }

    /// Sets the conditions of all links.
    pub fn set_conditions(&self, conditions: LinkConditions) {
        self.with(|world| world.links.conditions = conditions);
    }

    /// Delays each packet from and to a host by `way`.
    pub fn set_distance(&self, host: IpAddr, way: Duration) {
        self.with(|world| world.links.distances.insert(host, way));
    }

    /// Limits each stream to a host to so many bytes a second; streams do not share that.
    pub fn set_rate(&self, host: IpAddr, bytes_per_s: u32) {
        self.with(|world| world.links.rates.insert(host, bytes_per_s.max(1)));
    }

    /// Ends all limits of [`set_rate`](Self::set_rate), also for the bytes that are waiting.
    pub fn clear_rates(&self) {
        self.with(|world| world.clear_rates(now()));
    }

    /// Drops the link from one host to another.
    pub fn cut(&self, from: IpAddr, to: IpAddr) {
        self.with(|world| world.links.cut(from, to));
    }

    /// Restores every cut link; waiting packets are delivered.
    pub fn restore(&self) {
        let now = Clock::system().now();
        self.with(|world| world.restore(now));
    }

    /// A host has lost its power: its endpoints and connections are gone, and the other sides are not
    /// informed.
    pub fn unplug(&self, host: IpAddr) {
        self.with(|world| world.unplug(host));
    }

    /// Counters since the start.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.with(|world| world.links.counts)
    }

    /// Hash over all deliveries so far: time, path and bytes.
    #[must_use]
    pub fn trace_hash(&self) -> u64 {
        self.with(|world| world.trace.hash())
    }

    /// The newest deliveries as text.
    #[must_use]
    pub fn trace_tail(&self) -> Vec<String> {
        self.with(|world| world.trace.tail())
    }

    fn with<T>(&self, act: impl FnOnce(&mut World) -> T) -> T {
        let (result, wakers, posted) = {
            let mut world = self.world.lock();
            let result = act(&mut world);
            let posted = std::mem::take(&mut world.posted);
            (result, std::mem::take(&mut world.to_wake), posted)
        };
        // Woken without the lock, which the woken task may take.
        for waker in wakers {
            waker.wake();
        }
        if posted {
            self.posted.notify_one();
        }
        result
    }
}

/// The monotonic time.
fn now() -> Instant {
    Clock::system().now()
}
