//! The waiting passwords of existing principals, which can be checked in the turn of a name that does not exist.
//!
//! Such a turn must compute a hash, or its duration would reveal that the name is unknown. Any hash will do, so it checks a
//! neighbour's password. Only a right password leaves its queue early. A wrong one is checked again in its own turn, so the
//! time of a refusal still says nothing about the name.
//!
//! A check takes either the newest or the oldest password, so a client waits for no flood that has arrived only before it,
//! or only after it.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::session::credentials::guesses::Tag;
use crate::session::credentials::password_gate::is_guessable;

/// The early checks of one guesser that may fail within [`SPENT_TIME`]. A typo must not cost a user the next one.
const FAILURES_MAX: u8 = 3;
/// How long the failures are kept together.
const SPENT_TIME: Duration = Duration::from_secs(60);
/// A proof answers without a check, so only this number of guessers bounds such guesses. One core checks about as many passwords
/// in [`SPENT_TIME`].
const PROVEN_SPENT_MAX: usize = 1_024;

/// A network, and the place of a password among its waiting ones.
type Place = (Option<IpAddr>, Stage, u64);

/// How far a login has come. It offers its password again at each stage, and must not pass for a new arrival then.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// It has its permit and will soon have its own turn, or it was refused.
    Later,
    /// It waits for a permit, and an early check for its principal has failed.
    Repeated,
    /// It waits for a permit.
    Arrived,
}

#[derive(Debug, Default)]
pub(in crate::session::credentials) struct EarlyChecks(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    waiting: BTreeMap<Place, Candidate>,
    offered: u64,
    /// The early checks of each guesser that were not right. The limit on guesses cannot count them without revealing which names
    /// have had one.
    spent: HashMap<Tag, u8>,
    cleared_at: Option<Instant>,
}

/// A password that waits.
pub(in crate::session::credentials) struct Candidate {
    pub(in crate::session::credentials) stored: String,
    pub(in crate::session::credentials) password: String,
    /// A keyed hash of the network and the principal.
    guesser: Tag,
    right: oneshot::Sender<()>,
}

impl std::fmt::Debug for Candidate {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Candidate").finish_non_exhaustive()
    }
}

/// Withdraws a password when it is dropped.
struct Offer<'a>(&'a EarlyChecks, Place);

impl EarlyChecks {
    /// Completes only if the password is found right. Cancel-safe.
    pub(in crate::session::credentials) async fn offer(
        &self,
        network: Option<IpAddr>,
        stage: Stage,
        guesser: Tag,
        stored: &str,
        password: &str,
    ) {
        let (right, is_right) = oneshot::channel();
        let (stored, password) = (stored.to_owned(), password.to_owned());
        let _offer = {
            let mut state = self.lock();
            state.offered += 1;
            let has_failed = state.spent.contains_key(&guesser);
            let stage = if has_failed { stage.min(Stage::Repeated) } else { stage };
            let place = (network, stage, state.offered);
            state.waiting.insert(place, Candidate { stored, password, guesser, right });
            Offer(self, place)
        };
        if is_right.await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Takes the network's next password that may have an early check. `may_be_oldest`: its own turn may be far away even then.
    pub(in crate::session::credentials) fn take(
        &self,
        network: Option<IpAddr>,
        may_be_oldest: bool,
        now: Instant,
    ) -> Option<Candidate> {
        let mut state = self.lock_at(now);
        let of = |stage| (network, stage, 0)..=(network, stage, u64::MAX);
        // Networks that take turns would each see only one side of a strict alternation.
        let is_newest =
            !may_be_oldest || quorate_runtime::entropy::number().is_ok_and(|it| it % 2 == 0);
        loop {
            let stages = [Stage::Arrived, Stage::Repeated, Stage::Later];
            let mut places = stages.iter().map(|it| state.waiting.range(of(*it)).map(|it| *it.0));
            let place = match is_newest {
                true => places.find_map(|mut it| it.next_back()),
                false => places.filter_map(|mut it| it.next()).min_by_key(|it| it.2),
            }?;
            let candidate = state.waiting.remove(&place)?;
            if is_newest
                && place.1 == Stage::Arrived
                && state.spent.contains_key(&candidate.guesser)
            {
                // It would otherwise come before the passwords that its guesser has offered since the failure.
                state.waiting.insert((network, Stage::Repeated, place.2), candidate);
            } else if !state.is_spent(candidate.guesser) || !is_guessable(&candidate.password) {
                state.count(candidate.guesser);
                return Some(candidate);
            }
        }
    }

    /// Makes an early check that needs no turn. `None` if the guesser may have none now.
    pub(in crate::session::credentials) fn check_by_proof(
        &self,
        guesser: Tag,
        is_proven: bool,
        now: Instant,
    ) -> Option<bool> {
        let mut state = self.lock_at(now);
        if state.is_spent(guesser) || state.spent.len() >= PROVEN_SPENT_MAX {
            return None;
        }
        if !is_proven {
            state.count(guesser);
        }
        Some(is_proven)
    }

    pub(in crate::session::credentials) fn is_spent(&self, guesser: Tag, now: Instant) -> bool {
        self.lock_at(now).is_spent(guesser)
    }

    pub(in crate::session::credentials) fn was_right(&self, candidate: Candidate) {
        self.lock().refund(candidate.guesser);
        let _has_left = candidate.right.send(());
    }

    fn lock_at(&self, now: Instant) -> MutexGuard<'_, State> {
        let mut state = self.lock();
        if state.cleared_at.is_none_or(|at| now >= at + SPENT_TIME) {
            (state.spent, state.cleared_at) = (HashMap::new(), Some(now));
        }
        state
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl State {
    fn is_spent(&self, guesser: Tag) -> bool {
        self.spent.get(&guesser).is_some_and(|failures| *failures >= FAILURES_MAX)
    }

    /// A check counts as failed until it is refunded.
    fn count(&mut self, guesser: Tag) {
        let failures = self.spent.entry(guesser).or_default();
        *failures = failures.saturating_add(1);
    }

    fn refund(&mut self, guesser: Tag) {
        if let Some(failures @ 2..) = self.spent.remove(&guesser) {
            self.spent.insert(guesser, failures - 1);
        }
    }
}

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        let (mut state, (network, stage, number)) = (self.0.lock(), self.1);
        for stage in [stage, Stage::Repeated] {
            state.waiting.remove(&(network, stage, number));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use quorate_runtime::clock::Clock;

    #[test]
    fn a_password_passes_the_earlier_ones_of_its_principal_after_a_failure() {
        let (checks, now) = (EarlyChecks::default(), Clock::system().now());
        let (wrong, right) = ("w".repeat(64), "r".repeat(64));
        let offer = |password| {
            let mut offer = Box::pin(checks.offer(None, Stage::Arrived, [1; 16], "hash", password));
            assert_eq!(offer.as_mut().now_or_never(), None);
            offer
        };
        let flood: Vec<_> = (0..200).map(|_| offer(&wrong)).collect();
        assert!(checks.take(None, false, now).is_some());
        let _newest = offer(&right);
        assert!(checks.take(None, false, now).is_some_and(|it| it.password == right));
        drop(flood);
        assert!(checks.lock().waiting.is_empty());
    }
}
