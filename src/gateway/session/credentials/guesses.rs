//! The limit on password guesses, by network and principal. Pure: the caller passes `now`.
//!
//! Only a password that is new for its network and principal is a guess. A device that repeats an old password therefore
//! counts once, and its neighbours do not notice it.
//!
//! A guess counts before it is checked, and is refunded if it was right. Over the limit the right password is refused too.
//! Otherwise the answer would reveal whether a guess is right, and the limit would have no effect.
//!
//! So that faulty devices do not lock out those that share their principal, a network from which the principal has logged in
//! may make more guesses at once. It gets further ones no faster than other networks.

use std::time::Duration;

use tokio::time::Instant;

use quorate_runtime::entropy::HashMap;

/// Guesses that a network may make at once for one principal.
pub(super) const GUESSES_MAX: u32 = 8;
/// The same once the principal has logged in from the network.
const KNOWN_GUESSES_MAX: u32 = 256;
/// The time after which it may make one more.
const GUESS_INTERVAL: Duration = Duration::from_secs(10);
/// The longest wait for the next guess, however many an authentication handler was asked about at once.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Pairs of network and principal that are limited. Each new one costs a password check, so they expire long before
/// there are so many.
const GUESSERS_MAX: usize = 16_384;
/// Passwords that are remembered as tried. One more clears them, and each counts once again.
const TRIED_MAX: usize = 28_672;
/// Pairs of network and principal whose logins are remembered. One more removes the pairs without guesses.
const KNOWN_MAX: usize = 28_672;

/// A keyed hash, so that neither names nor passwords are kept.
pub(super) type Tag = [u8; 16];

/// One password that a client shows.
#[derive(Debug, Clone, Copy)]
pub(super) struct Guess {
    /// Of its network and principal; `None` if no limit applies.
    pub(super) guesser: Option<Tag>,
    /// Of both, the password, and the stored hash that it is checked against.
    pub(super) password: Tag,
}

/// What is known of a password that has been counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tried {
    Unchecked,
    Wrong,
}

/// The guesses of all networks.
#[derive(Debug, Default)]
pub(super) struct Guesses {
    /// When each guesser has all its guesses again.
    replenished_at: HashMap<Tag, Instant>,
    tried: HashMap<Tag, Tried>,
    /// The guessers that have logged in.
    known: HashMap<Tag, ()>,
    swept_at: Option<Instant>,
}

impl Guesses {
    /// Counts a password unless it was tried before.
    ///
    /// # Errors
    /// The time until a new password may be tried.
    pub(super) fn admit(&mut self, guess: Guess, now: Instant) -> Result<Tried, Duration> {
        if let Some(tried) = self.tried.get(&guess.password) {
            return Ok(*tried);
        }
        if let Some(guesser) = guess.guesser {
            if let Some(wait) = self.waits(guesser, now) {
                return Err(wait);
            }
            self.count(guesser, now);
        }
        if self.tried.len() >= TRIED_MAX {
            self.tried.clear();
        }
        self.tried.insert(guess.password, Tried::Unchecked);
        Ok(Tried::Unchecked)
    }

    /// How long a guesser may try no new password.
    pub(super) fn waits(&self, guesser: Tag, now: Instant) -> Option<Duration> {
        let used = self.replenished_at.get(&guesser)?.saturating_duration_since(now);
        used.checked_sub(self.credit(guesser)).filter(|wait| !wait.is_zero())
    }

    /// The time that a guesser may have used, and still make a guess.
    fn credit(&self, guesser: Tag) -> Duration {
        let most = if self.is_known(guesser) { KNOWN_GUESSES_MAX } else { GUESSES_MAX };
        GUESS_INTERVAL * (most - 1)
    }

    pub(super) fn is_known(&self, guesser: Tag) -> bool {
        self.known.contains_key(&guesser)
    }

    /// The principal has logged in from the network.
    pub(super) fn logged_in(&mut self, guesser: Tag) {
        if self.known.len() >= KNOWN_MAX {
            self.known.retain(|known, _| self.replenished_at.contains_key(known));
        }
        self.known.insert(guesser, ());
    }

    /// Counts one guess, also over the limit.
    pub(super) fn count(&mut self, guesser: Tag, now: Instant) {
        if self.replenished_at.len() >= GUESSERS_MAX
            && self.swept_at.is_none_or(|at| now >= at + Duration::from_secs(1))
        {
            self.swept_at = Some(now);
            self.replenished_at.retain(|_, at| *at > now);
        }
        if self.replenished_at.len() < GUESSERS_MAX || self.replenished_at.contains_key(&guesser) {
            let latest = now + self.credit(guesser) + WAIT_MAX;
            let at = self.replenished_at.entry(guesser).or_insert(now);
            *at = ((*at).max(now) + GUESS_INTERVAL).min(latest);
        }
    }

    pub(super) fn is_wrong(&self, guess: Guess) -> bool {
        self.tried.get(&guess.password) == Some(&Tried::Wrong)
    }

    /// An admitted password was wrong.
    pub(super) fn was_wrong(&mut self, guess: Guess) {
        if let Some(tried) = self.tried.get_mut(&guess.password) {
            *tried = Tried::Wrong;
        }
    }

    /// An admitted password was right, and so no guess. Clients that showed it at the same time were counted once.
    pub(super) fn was_right(&mut self, guess: Guess, now: Instant) {
        if let Some(guesser) = guess.guesser {
            self.logged_in(guesser);
        }
        let was_counted = self.tried.remove(&guess.password).is_some();
        let Some(guesser) = guess.guesser.filter(|_| was_counted) else { return };
        let Some(at) = self.replenished_at.remove(&guesser) else { return };
        if let Some(at) = at.checked_sub(GUESS_INTERVAL).filter(|at| *at > now) {
            self.replenished_at.insert(guesser, at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::clock::Clock;

    fn tag(number: u64) -> Tag {
        u128::from(number).to_le_bytes()
    }

    fn guess(guesser: u32, password: u32) -> Guess {
        let both = (u64::from(guesser) << 32) + u64::from(password);
        Guess { guesser: Some(tag(guesser.into())), password: tag(both) }
    }

    #[test]
    fn new_passwords_are_limited_for_their_guesser_only() {
        let (mut guesses, now) = (Guesses::default(), Clock::system().now());
        let admitted = (0..100).filter(|number| guesses.admit(guess(1, *number), now).is_ok());
        assert_eq!(admitted.count(), GUESSES_MAX as usize);
        assert_eq!(guesses.admit(guess(1, 100), now), Err(GUESS_INTERVAL));
        assert_eq!(guesses.admit(guess(2, 100), now), Ok(Tried::Unchecked));
        let at = |ms: u32| now + Duration::from_millis(ms.into());
        let later = (100..=60_000).filter(|ms| guesses.admit(guess(1, *ms), at(*ms)).is_ok());
        assert_eq!(later.count(), 6);
    }

    #[test]
    fn neither_a_repeated_nor_a_right_password_uses_up_the_guesses() {
        let (mut guesses, now) = (Guesses::default(), Clock::system().now());
        let (old, right) = (guess(1, 0), guess(1, 1));
        assert_eq!(guesses.admit(old, now), Ok(Tried::Unchecked));
        guesses.was_wrong(old);
        for _ in 0..100 {
            assert_eq!(guesses.admit(old, now), Ok(Tried::Wrong));
            // Three devices at a time.
            assert_eq!([right; 3].map(|it| guesses.admit(it, now)), [Ok(Tried::Unchecked); 3]);
            (0..3).for_each(|_| guesses.was_right(right, now));
        }
        let left = (2..1_000).filter(|number| guesses.admit(guess(1, *number), now).is_ok());
        assert_eq!(left.count(), KNOWN_GUESSES_MAX as usize - 1);
        // The answer does not reveal that this one is right.
        assert_eq!(guesses.admit(right, now), Err(GUESS_INTERVAL));
    }

    #[test]
    fn the_wait_and_the_memory_are_bounded() {
        let (mut guesses, now) = (Guesses::default(), Clock::system().now());
        (0..1_000).for_each(|_| guesses.count(tag(0), now));
        assert_eq!(guesses.waits(tag(0), now), Some(WAIT_MAX));
        for guesser in 1..40_000 {
            assert!(guesses.admit(guess(guesser, 0), now).is_ok());
        }
        assert!(guesses.replenished_at.len() == GUESSERS_MAX && guesses.tried.len() <= TRIED_MAX);
        guesses.count(tag(0), now + GUESS_INTERVAL);
        assert_eq!(guesses.replenished_at.len(), 1);
        (0..40_000).for_each(|guesser| guesses.logged_in(tag(guesser)));
        assert!(guesses.known.len() <= KNOWN_MAX && guesses.known.contains_key(&tag(0)));
    }
}
