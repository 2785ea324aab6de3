//! Look-ups of host names, for everything that dials.
//!
//! The system's resolver waits 5 s for a silent name server before it asks the next one, at every look-up. So a look-up
//! is never abandoned: it outlives the caller's patience, later callers join it, and its answer is kept. No answer
//! replaces a look-up, since the system does not say how long an answer is valid.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::supervisor::Supervisor;

/// How long to wait for the look-up of a name of which no address is known. With the defaults of `resolv.conf`, that is
/// two attempts at each of three name servers.
pub const LOOK_UP_TIME_MAX: Duration = Duration::from_secs(30);
/// How long to wait for a look-up if there is an address to dial meanwhile. A name server that works answers sooner.
pub const LOOK_UP_TIME_USUAL: Duration = Duration::from_millis(200);
/// Names whose last answer is kept.
const NAMES_MAX: usize = 1_024;

/// A look-up; it gives no address if it fails. The ports are ignored.
pub type LookUp = BoxFuture<'static, Vec<SocketAddr>>;

/// Runs one look-up at a time for each name, and keeps the last answers. Clones share both.
#[derive(Clone)]
pub struct Resolver {
    start: Arc<dyn Fn(&str) -> LookUp + Send + Sync>,
    names: Arc<Mutex<BTreeMap<String, Name>>>,
}

/// What is known of a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resolved {
    /// The addresses that a look-up has just found.
    Current(Vec<SocketAddr>),
    /// The addresses of an earlier look-up: the newest one is slow, or has failed.
    Earlier(Vec<SocketAddr>),
    /// The look-up has not finished, and continues.
    Pending,
    /// The look-up has failed.
    Failed,
}

#[derive(Default)]
struct Name {
    last: Vec<SocketAddr>,
    running: Option<Shared<LookUp>>,
}

impl Resolver {
    /// The resolver of the operating system, which the whole process shares.
    #[must_use]
    pub fn system() -> Self {
        static SYSTEM: LazyLock<Resolver> = LazyLock::new(|| Resolver::new(ask_system));
        #[cfg(feature = "simulation")]
        if let Some(own) = crate::simulated_host::Host::current().and_then(|host| host.resolver()) {
            return own;
        }
        SYSTEM.clone()
    }

    /// A resolver that starts each look-up with this function.
    pub fn new(start: impl Fn(&str) -> LookUp + Send + Sync + 'static) -> Self {
        Self { start: Arc::new(start), names: Arc::default() }
    }

    /// The addresses to dial now. Waits for a look-up for at most `patience`, and only briefly if there is an earlier
    /// answer. `host` is a name or an IP address, without brackets.
    pub async fn resolve(&self, host: &str, port: u16, patience: Duration) -> Resolved {
        let has_earlier = !self.last(host).is_empty();
        let patience = if has_earlier { patience.min(LOOK_UP_TIME_USUAL) } else { patience };
        match (self.look_up(host, port, patience).await, self.last(host)) {
            (Resolved::Pending | Resolved::Failed, last) if !last.is_empty() => {
                Resolved::Earlier(with_port(last, port))
            }
            (resolved, _) => resolved,
        }
    }

    /// As [`resolve`](Self::resolve), but never gives an earlier answer.
    pub async fn look_up(&self, host: &str, port: u16, patience: Duration) -> Resolved {
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Resolved::Current(vec![SocketAddr::new(ip, port)]);
        }
        match tokio::time::timeout(patience, self.join_or_start(host)).await {
            Ok(found) if found.is_empty() => Resolved::Failed,
            Ok(found) => Resolved::Current(with_port(found, port)),
            Err(_) => Resolved::Pending,
        }
    }

    fn join_or_start(&self, host: &str) -> Shared<LookUp> {
        let mut names = self.names();
        if names.len() >= NAMES_MAX && !names.contains_key(host) {
            names.retain(|_, name| name.settled().running.is_some());
        }
        let name = names.entry(host.to_owned()).or_default().settled();
        name.running.get_or_insert_with(|| (self.start)(host).shared()).clone()
    }

    fn last(&self, host: &str) -> Vec<SocketAddr> {
        self.names().get_mut(host).map(|name| name.settled().last.clone()).unwrap_or_default()
    }

    fn names(&self) -> MutexGuard<'_, BTreeMap<String, Name>> {
        self.names.lock()
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Resolver").finish_non_exhaustive()
    }
}

impl Resolved {
    /// The addresses, whether they are current or not.
    #[must_use]
    pub fn into_addresses(self) -> Vec<SocketAddr> {
        match self {
            Self::Current(addresses) | Self::Earlier(addresses) => addresses,
            Self::Pending | Self::Failed => Vec::new(),
        }
    }
}

impl Name {
    /// Takes the answer of a look-up that has finished. A failure keeps the answer before it: the system does not tell a
    /// name that is gone from name servers that are.
    fn settled(&mut self) -> &mut Self {
        if let Some(found) = self.running.clone().and_then(|running| running.now_or_never()) {
            self.running = None;
            if !found.is_empty() {
                self.last = found;
            }
        }
        self
    }
}

fn with_port(mut addresses: Vec<SocketAddr>, port: u16) -> Vec<SocketAddr> {
    addresses.iter_mut().for_each(|address| address.set_port(port));
    addresses
}

/// On a thread that is not joined: a look-up cannot be cancelled, and a runtime waits for its blocking threads at its end.
fn ask_system(host: &str) -> LookUp {
    let (answer, answered) = oneshot::channel::<Vec<SocketAddr>>();
    let host = host.to_owned();
    // Without a thread the sender is dropped, and the look-up fails.
    let _refused = Supervisor::new("resolver").spawn_thread("name look-up", move |_| {
        let found = (host.as_str(), 0).to_socket_addrs();
        let _forgotten = answer.send(found.map(Iterator::collect).unwrap_or_default());
    });
    answered.map(Result::unwrap_or_default).boxed()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::clock::Clock;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(last: u8) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, last], 7))]
    }

    /// The look-up with the number `n`, from 1, gives 127.0.0.n after `time`, unless it is the one that `fails`.
    fn mock(time: Duration, fails: usize) -> (Resolver, Arc<AtomicUsize>) {
        let started = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&started);
        let resolver = Resolver::new(move |_| {
            let number = counted.fetch_add(1, Ordering::Relaxed) + 1;
            let found = if number == fails { Vec::new() } else { at(number as u8) };
            tokio::time::sleep(time).map(|()| found).boxed()
        });
        (resolver, started)
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_look_up_outlives_its_callers_and_runs_once() {
        let (resolver, started) = mock(SECOND * 29, 0);
        for _ in 0..9 {
            assert_eq!(resolver.resolve("a", 7, SECOND * 3).await, Resolved::Pending);
        }
        assert_eq!(resolver.resolve("a", 7, SECOND * 3).await, Resolved::Current(at(1)));
        assert_eq!(resolver.resolve("127.0.0.9", 7, SECOND).await, Resolved::Current(at(9)));
        assert_eq!(started.load(Ordering::Relaxed), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_answer_is_given_while_look_ups_are_slow_or_fail() {
        let ((resolver, _), clock) = (mock(SECOND * 5, 3), Clock::system());
        assert_eq!(resolver.resolve("a", 7, LOOK_UP_TIME_MAX).await, Resolved::Current(at(1)));
        for last in [1, 2, 2, 4] {
            let began = clock.now();
            let resolved = resolver.resolve("a", 7, LOOK_UP_TIME_MAX).await;
            assert_eq!(resolved, Resolved::Earlier(at(last)));
            assert_eq!(clock.since(began), LOOK_UP_TIME_USUAL);
            tokio::time::sleep(SECOND * 6).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_prompt_answer_is_always_used_and_the_names_are_bounded() {
        let (resolver, _) = mock(SECOND / 100, 1);
        for expected in [Resolved::Failed, Resolved::Current(at(2)), Resolved::Current(at(3))] {
            assert_eq!(resolver.resolve("a", 7, SECOND).await, expected);
        }
        for number in 0..2 * NAMES_MAX {
            resolver.resolve(&format!("n{number}"), 7, SECOND).await;
            assert!(resolver.names().len() <= NAMES_MAX);
        }
    }
}
