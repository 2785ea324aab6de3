//! What a node is waiting for, so that no wait is silent.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use quorate_runtime::clock::Clock;
use quorate_runtime::telemetry::event;

/// A shorter wait is not logged.
const LOGGED_AFTER: Duration = Duration::from_secs(1);

/// What a node is waiting for at the moment, if anything; clones share it.
#[derive(Debug, Clone, Default)]
pub struct Waiting {
    wait: Arc<Mutex<Option<Wait>>>,
    damage: watch::Sender<Option<String>>,
}

#[derive(Debug)]
struct Wait {
    since: Instant,
    reason: String,
    /// What was logged last, and when.
    logged: Option<(String, Instant)>,
}

impl Waiting {
    /// What is being waited for, and for how many seconds so far.
    #[must_use]
    pub fn now(&self, clock: Clock) -> Option<(String, u64)> {
        let wait = self.wait.lock();
        wait.as_ref().map(|wait| (wait.reason.clone(), clock.since(wait.since).as_secs()))
    }

    /// Whose damaged logs prevent an election, and the remedy. The text has no addresses, so any client may see it.
    #[must_use]
    pub fn damage(&self) -> watch::Receiver<Option<String>> {
        self.damage.subscribe()
    }

    pub(crate) fn set_damage(&self, advice: Option<String>) {
        if *self.damage.borrow() != advice {
            self.damage.send_replace(advice);
        }
    }

    /// Records what is being waited for, or that nothing is. Each reason is logged once, at most
    /// one a second.
    pub fn set(&self, clock: Clock, reason: Option<String>) {
        let now = clock.now();
        let mut wait = self.wait.lock();
        let Some(reason) = reason else {
            *wait = None;
            return;
        };
        let wait =
            wait.get_or_insert_with(|| Wait { since: now, reason: String::new(), logged: None });
        wait.reason = reason;
        let is_time = match &wait.logged {
            None => clock.since(wait.since) >= LOGGED_AFTER,
            Some((logged, at)) => *logged != wait.reason && clock.since(*at) >= LOGGED_AFTER,
        };
        if is_time {
            tracing::info!(event = event::WAITING, reason = wait.reason, "waiting");
            wait.logged = Some((wait.reason.clone(), now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn it_says_what_and_since_when() {
        let (waiting, clock) = (Waiting::default(), Clock::system());
        assert_eq!(waiting.now(clock), None);
        waiting.set(clock, Some("n2".to_owned()));
        tokio::time::sleep(Duration::from_secs(3)).await;
        waiting.set(clock, Some("n3".to_owned()));
        assert_eq!(waiting.now(clock), Some(("n3".to_owned(), 3)));
        let logged = || waiting.wait.lock().as_ref().unwrap().logged.clone().unwrap().0;
        assert_eq!(logged(), "n3");
        waiting.set(clock, Some("n4".to_owned()));
        assert_eq!(logged(), "n3", "not twice in a second");
        tokio::time::sleep(Duration::from_secs(1)).await;
        waiting.set(clock, Some("n4".to_owned()));
        assert_eq!(logged(), "n4");
        waiting.set(clock, None);
        assert_eq!(waiting.now(clock), None);
    }
}
