//! A client that fills the cluster with large values (`h/…`) until it is refused, keeps it full for a while, and makes room again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use quorate::client::{Client, ClientConfig, Target, Value};

use super::operations::path;
use super::{CONNECT_PAUSE, Session, Workload};
use crate::dice::Dice;
use crate::history::{Action, ClientId, padded_text_of};

/// The branch of its topics.
pub(super) const BALLAST: &str = "h/";
/// Its largest value, and the size below which it counts the cluster as full.
const VALUE_BYTES_MAX: u64 = 12 << 10;
const VALUE_BYTES_MIN: u64 = 512;
/// It also makes room when it has this many topics.
const TOPICS_MAX: u64 = 32;
/// Between two values, so that no log is purged before it was observed.
const VALUE_PAUSE: Duration = Duration::from_millis(40);

/// Shared by that client and the run.
#[derive(Debug, Clone, Default)]
pub(crate) struct Ballast {
    is_unwanted: Arc<AtomicBool>,
    is_gone: Arc<AtomicBool>,
}

impl Ballast {
    /// Asks the client to remove its topics.
    pub(crate) fn release(&self) {
        self.is_unwanted.store(true, Ordering::Relaxed);
    }

    /// Whether it has done so, and the cluster has accepted a large value afterwards.
    pub(crate) fn is_gone(&self) -> bool {
        self.is_gone.load(Ordering::Relaxed)
    }

    fn is_wanted(&self) -> bool {
        !self.is_unwanted.load(Ordering::Relaxed)
    }
}

impl Workload {
    /// That client's program.
    pub(crate) async fn hoard(
        self,
        id: ClientId,
        config: ClientConfig,
        ballast: Ballast,
        mut dice: Dice,
    ) {
        self.working.fetch_add(1, Ordering::Relaxed);
        while self.is_busy() && !ballast.is_gone() {
            if let Ok(client) = Client::connect(config.clone()).await {
                Session { workload: self.clone(), id, client }.hoard(&ballast, &mut dice).await;
            }
            tokio::time::sleep(CONNECT_PAUSE).await;
        }
        self.working.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Session {
    async fn hoard(&self, ballast: &Ballast, dice: &mut Dice) {
        let continues = || ballast.is_wanted() && !self.is_over();
        let mut count = 0;
        while continues() {
            // Smaller values follow a refusal, so that little room is left.
            let mut most = VALUE_BYTES_MAX;
            while continues() && most >= VALUE_BYTES_MIN && count < TOPICS_MAX {
                if self.store(count, dice.within(most / 2, most)).await {
                    count += 1;
                } else {
                    most /= 4;
                }
            }
            for _ in 0..dice.within(2, 12) {
                if continues() {
                    self.store(dice.below(count + 1), dice.below(VALUE_BYTES_MAX)).await;
                    self.pause(dice, 500).await;
                }
            }
            let kept = dice.below(count / 2 + 1);
            self.remove_ballast(kept, count).await;
            count = kept;
        }
        while !self.is_over() && !ballast.is_gone() {
            self.remove_ballast(0, TOPICS_MAX).await;
            ballast.is_gone.store(self.store(0, VALUE_BYTES_MAX).await, Ordering::Relaxed);
        }
    }

    /// Adds a topic and sets a value of about this size; true if both are acknowledged.
    async fn store(&self, number: u64, bytes: u64) -> bool {
        tokio::time::sleep(VALUE_PAUSE).await;
        let topic = format!("{BALLAST}{number}");
        if self.add(&topic).await.is_none() {
            return false;
        }
        let value = self.workload.value();
        let called = self.operation(&topic, Action::Set(Some(value)));
        let text = padded_text_of(value, bytes as usize);
        match self.client.update(&Target::Path(path(&topic)), Value::String(&text)).await {
            Ok(pending) => self.answer(called, pending).await.is_some(),
            Err(_) => false,
        }
    }

    async fn remove_ballast(&self, first: u64, last: u64) {
        let topics: Vec<String> = (first..=last).map(|it| format!("{BALLAST}{it}")).collect();
        join_all(topics.iter().map(|topic| self.remove(topic))).await;
    }
}
