//! Wakes the sessions of a large fan-out a few at a time.
//!
//! A worker runs its tasks in the order of their wake-ups. If one event woke ten thousand sessions at once, the heartbeats,
//! requests and events of all other sessions would wait behind them. Only the wake-up waits here: the events are already in the
//! sessions' queues.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use super::outbox::Outbox;

/// An event for more sessions of one worker is a large fan-out.
pub(super) const LARGE_ABOVE: usize = 1_000;
/// The fewest sessions that are woken in one round of the worker's tasks.
const WOKEN_MIN: usize = 128;
/// One session is woken for so many microseconds of the last round, so that other work cannot starve a large fan-out.
const ROUND_US_PER_SESSION: u64 = 200;

/// Items that are handed out a few in each round of the worker's tasks.
#[derive(Debug)]
pub(super) struct Rounds<T> {
    pub(super) waiting: VecDeque<T>,
    /// When the last round began, if it left items waiting.
    began_us: Option<u64>,
}

impl<T> Default for Rounds<T> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), began_us: None }
    }
}

impl<T> Rounds<T> {
    /// Passes the items of one round to `wake`; false if none was waiting.
    pub(super) fn run(&mut self, now_us: impl FnOnce() -> u64, wake: impl FnMut(T)) -> bool {
        if self.waiting.is_empty() {
            return false;
        }
        let now_us = now_us();
        let round_us = self.began_us.map_or(0, |began_us| now_us.saturating_sub(began_us));
        let count = WOKEN_MIN.max((round_us / ROUND_US_PER_SESSION) as usize);
        self.waiting.drain(..count.min(self.waiting.len())).for_each(wake);
        self.began_us = (!self.waiting.is_empty()).then_some(now_us);
        true
    }
}

/// The sessions that wait for their wake-up, each at most once.
#[derive(Debug, Default)]
pub(super) struct WakeQueue(Rounds<Weak<Outbox>>);

impl WakeQueue {
    pub(super) fn push(&mut self, outbox: &Arc<Outbox>, now_us: u64) {
        if outbox.defer_wake(now_us) {
            self.0.waiting.push_back(Arc::downgrade(outbox));
        }
    }

    /// Wakes the sessions of one round; false if none was waiting.
    pub(super) fn wake_round(&mut self, now_us: impl FnOnce() -> u64) -> bool {
        self.0.run(now_us, |outbox| {
            if let Some(outbox) = outbox.upgrade() {
                outbox.wake_deferred();
            }
        })
    }
}
