//! The clients that wait for this node: sessions that catch up, and logins. Its report and its metrics show them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use quorate_runtime::clock::{Clock, milliseconds};

/// A successful login that took this long, while [`CONGESTED_LOGINS`] others were waiting, shows a congestion.
const SLOW_LOGIN: Duration = Duration::from_millis(500);
const CONGESTED_LOGINS: usize = 16;
/// A congestion lasts so long after its last slow login. Clients that have timed out or were refused return within this time.
const CONGESTION_HOLD: Duration = Duration::from_secs(3);

/// The waiting clients of a node at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Backlog {
    /// Sessions that read missed events from the journal.
    pub sessions_behind: u64,
    /// How long the first of these sessions has been doing so, in milliseconds.
    pub oldest_behind_ms: u64,
    /// Clients that wait for their session.
    pub logins_waiting: u64,
    /// How long the first of these clients has been waiting, in milliseconds.
    pub oldest_login_ms: u64,
    /// How long logins have been congested, in milliseconds; 0 if they are not.
    pub congested_ms: u64,
}

/// Counts the waiting clients; clones share the counts.
#[derive(Debug, Clone)]
pub struct WaitingClients {
    lists: Arc<Mutex<Lists>>,
    clock: Clock,
}

#[derive(Debug, Default)]
struct Lists {
    /// The time at which each wait began, by a rising number.
    behind: BTreeMap<u64, Instant>,
    logins: BTreeMap<u64, Instant>,
    next: u64,
    /// The start of the newest congestion, and the end of its last slow login.
    congestion: Option<(Instant, Instant)>,
}

/// One wait, which is counted until this is dropped.
#[derive(Debug)]
pub struct Wait {
    clients: WaitingClients,
    number: u64,
}

impl WaitingClients {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { lists: Arc::default(), clock }
    }

    /// A session begins to catch up.
    #[must_use]
    pub fn behind(&self) -> Wait {
        self.add(|lists| &mut lists.behind)
    }

    /// A client has asked for a session.
    #[must_use]
    pub fn login(&self) -> Wait {
        self.add(|lists| &mut lists.logins)
    }

    fn add(&self, list: fn(&mut Lists) -> &mut BTreeMap<u64, Instant>) -> Wait {
        let mut lists = self.lock();
        lists.next += 1;
        let number = lists.next;
        list(&mut lists).insert(number, self.clock.now());
        Wait { clients: self.clone(), number }
    }

    /// The present figures.
    #[must_use]
    pub fn backlog(&self) -> Backlog {
        let lists = self.lock();
        let age_ms = |since: &Instant| milliseconds(self.clock.since(*since));
        let congestion = lists.congestion.filter(|it| self.clock.since(it.1) < CONGESTION_HOLD);
        Backlog {
            sessions_behind: lists.behind.len() as u64,
            oldest_behind_ms: lists.behind.values().next().map_or(0, age_ms),
            logins_waiting: lists.logins.len() as u64,
            oldest_login_ms: lists.logins.values().next().map_or(0, age_ms),
            congested_ms: congestion.map_or(0, |(since, _)| age_ms(&since)),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Lists> {
        self.lists.lock()
    }
}

impl Wait {
    /// Ends a login that has got its session. Only such logins show a congestion, so that wrong passwords cannot simulate one.
    pub fn admitted(self) {
        let now = self.clients.clock.now();
        let mut lists = self.clients.lock();
        let Some(began) = lists.logins.remove(&self.number) else { return };
        if now >= began + SLOW_LOGIN && lists.logins.len() >= CONGESTED_LOGINS {
            let former = lists.congestion.filter(|(_, last)| now < *last + CONGESTION_HOLD);
            lists.congestion = Some((former.map_or(began, |(since, _)| since), now));
        }
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        let mut lists = self.clients.lock();
        lists.behind.remove(&self.number);
        lists.logins.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn waits_are_counted_with_the_age_of_the_oldest() {
        let clients = WaitingClients::new(Clock::system());
        let first = clients.behind();
        advance(SECOND).await;
        let (second, login) = (clients.behind(), clients.login());
        advance(SECOND).await;
        let mut expected = Backlog {
            sessions_behind: 2,
            oldest_behind_ms: 2_000,
            logins_waiting: 1,
            oldest_login_ms: 1_000,
            congested_ms: 0,
        };
        assert_eq!(clients.backlog(), expected);
        drop(first);
        (expected.sessions_behind, expected.oldest_behind_ms) = (1, 1_000);
        assert_eq!(clients.backlog(), expected);
        drop((second, login));
        assert_eq!(clients.backlog(), Backlog::default());
    }

    #[tokio::test(start_paused = true)]
    async fn only_slow_logins_that_succeed_in_a_crowd_are_a_congestion() {
        let clients = WaitingClients::new(Clock::system());
        let mut logins: Vec<Wait> = (0..CONGESTED_LOGINS + 4).map(|_| clients.login()).collect();
        logins.pop().unwrap().admitted();
        advance(SECOND).await;
        drop(logins.pop());
        assert_eq!(clients.backlog().congested_ms, 0);
        // The third finds too few others.
        for expected_ms in [3_000, 5_000, 7_000] {
            logins.pop().unwrap().admitted();
            advance(2 * SECOND).await;
            assert_eq!(clients.backlog().congested_ms, expected_ms % 7_000);
        }
    }
}
