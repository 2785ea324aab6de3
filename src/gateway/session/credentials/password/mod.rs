//! Checks passwords against argon2id strings and imported hashes, without blocking the node.
//!
//! A check costs some 20 ms and 19 MiB by design. So checks run only on the spare cores, a limited number wait, and a password
//! that was correct is not checked again on any member: see `proofs.rs`. The memory of a check is reused: allocated each time,
//! it remained in every thread's heap (350 MiB more after six hundred checks).
//!
//! A check has a low priority only after a wrong password. Right ones are checked once each, so their work is bounded, and
//! after a restart thousands of devices wait for it.
//!
//! The passwords of clients that log in come through `password_gate.rs`, which limits guesses.

pub(crate) mod early_checks;
mod proofs;
pub(crate) mod sharing;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use argon2::password_hash::{self, Output, PasswordHash, SaltString};
use argon2::{Algorithm, Argon2, Block, Params, Version};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;

use self::proofs::{Proof, Proofs};
use crate::session::credentials::imported_hash::ImportedHash;
use crate::session::credentials::rehash::Rehashes;
use quorate_domain::limits::PASSWORD_BYTES_MAX;
use quorate_runtime::supervisor::Supervisor;

/// Checks that run at once, however many cores there are. Each needs its own memory.
const RUNNING_MAX: usize = 4;
/// Checks that run or wait; one more is refused as overload.
pub(super) const WAITING_MAX: usize = 1_024;
/// The replacement of an imported hash waits for so long a time without checks.
const QUIET: Duration = Duration::from_millis(100);
/// How often it waits at most, so that endless guesses do not prevent it.
const QUIET_WAITS_MAX: usize = 20;
/// Bytes of a salt, as the form of stored passwords allows.
const SALT_BYTES_MAX: usize = 64;
/// Checked in place of the password of a principal that does not exist, so that it takes as long.
const NOBODY: &str = "$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA\
    $AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

/// The checker.
#[derive(Debug)]
pub(crate) struct Passwords {
    /// The permits of `running`.
    running_max: usize,
    running: Semaphore,
    waiting: Semaphore,
    proofs: Proofs,
    /// The memory of checks that have ended, for the next ones.
    memory: Arc<Mutex<Vec<Vec<Block>>>>,
    /// The last check found a wrong password.
    was_wrong: AtomicBool,
    /// A check has ended since the last look at this flag.
    has_checked: AtomicBool,
    checks: AtomicU64,
    pub(super) rehashes: Rehashes,
}

/// The result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It is the principal's password.
    Right,
    /// It is not, or there is no such principal.
    Wrong,
    /// Too many checks wait.
    Busy,
}

/// Memory that a check may take, in KiB: the own hashes need 19 MiB.
pub(super) const MEMORY_KIB_MAX: u32 = 65_536;
/// Passes over that memory.
pub(super) const PASSES_MAX: u32 = 8;
/// Lanes of a hash.
pub(super) const LANES_MAX: u32 = 4;

/// Why a new password was not hashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotHashed {
    /// It is empty or too long.
    #[error("a password has 1 to {} bytes", PASSWORD_BYTES_MAX)]
    Illegal,
    /// Too many checks wait.
    #[error("too many passwords are being checked")]
    Busy,
}

impl Passwords {
    /// A checker that has proven nothing yet. It leaves one of the node's workers a core.
    pub(crate) fn new(workers: usize) -> Self {
        let running_max = workers.saturating_sub(1).clamp(1, RUNNING_MAX);
        Self {
            running_max,
            running: Semaphore::new(running_max),
            waiting: Semaphore::new(WAITING_MAX),
            proofs: Proofs::default(),
            memory: Arc::default(),
            was_wrong: AtomicBool::new(false),
            has_checked: AtomicBool::new(false),
            checks: AtomicU64::new(0),
            rehashes: Rehashes::default(),
        }
    }

    /// The checks that this run has computed, and the proofs that it has made or received.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (self.checks.load(Ordering::Relaxed), self.proofs.newest())
    }

    /// How many checks run at once.
    pub(super) fn running_max(&self) -> usize {
        self.running_max
    }

    /// Checks a password against the principal's argon2id string; none: there is no such principal.
    ///
    /// If the caller is dropped, the check is completed all the same, unless the node stops: its thread cannot be stopped,
    /// and the next check has to wait for it.
    pub(crate) async fn check(
        self: &Arc<Self>,
        supervisor: &Supervisor,
        hash: Option<&str>,
        password: &str,
    ) -> Verdict {
        if password.len() > PASSWORD_BYTES_MAX {
            return Verdict::Wrong;
        }
        if hash.is_some_and(|hash| self.is_proven(hash, password)) {
            return Verdict::Right;
        }
        let (passwords, threads) = (Arc::clone(self), supervisor.clone());
        let (hash, password) = (hash.map(str::to_owned), password.to_owned());
        let mut stop = supervisor.stop_signal();
        let check = async move {
            tokio::select! {
                biased;
                () = stop.stopped() => Verdict::Busy,
                verdict = passwords.check_in_turn(&threads, hash, password) => verdict,
            }
        };
        // An error: the node stops.
        supervisor.complete("password", check).await.unwrap_or(Verdict::Busy)
    }

    /// Whether the password was found right for this hash before.
    pub(super) fn is_proven(&self, hash: &str, password: &str) -> bool {
        self.proofs.has(&Proof::of(hash, password))
    }

    /// Whether a check against this stored hash may be skipped when its client has left. Where a proof answers the right
    /// password at once, each wrong one has to cost a check, or guesses that are abandoned would be free. So does a password of a
    /// principal that does not exist, because the limit on guesses remembers each name.
    pub(crate) fn may_skip(&self, hash: Option<&str>) -> bool {
        hash.is_some_and(|hash| !self.has_proof(hash))
    }

    /// Whether [`Self::is_proven`] decides on any password for this hash.
    pub(super) fn has_proof(&self, hash: &str) -> bool {
        self.proofs.has_subject(hash)
    }

    async fn check_in_turn(
        &self,
        supervisor: &Supervisor,
        hash: Option<String>,
        password: String,
    ) -> Verdict {
        let Ok(_place) = self.waiting.try_acquire() else { return Verdict::Busy };
        let Ok(_turn) = self.running.acquire().await else { return Verdict::Busy };
        let proof = hash.as_deref().map(|hash| Proof::of(hash, &password));
        if proof.as_ref().is_some_and(|proof| self.proofs.has(proof)) {
            // Another session has shown it meanwhile, here or on another member.
            return Verdict::Right;
        }
        let stored = hash.unwrap_or_else(|| NOBODY.to_owned());
        let is_right = self.compute(supervisor, stored, password).await;
        self.was_wrong.store(is_right != Some(true), Ordering::Relaxed);
        self.has_checked.store(true, Ordering::Relaxed);
        self.checks.fetch_add(1, Ordering::Relaxed);
        match (is_right, proof) {
            (Some(true), Some(proof)) => {
                self.proofs.add([proof]);
                Verdict::Right
            }
            (Some(_), _) => Verdict::Wrong,
            (None, _) => Verdict::Busy,
        }
    }

    /// Frees the memory of all checks but one.
    fn free_spare_memory(&self) {
        lock(&self.memory).truncate(1);
    }

    /// Whether a password is right; none: the check did not take place.
    async fn compute(
        &self,
        supervisor: &Supervisor,
        stored: String,
        password: String,
    ) -> Option<bool> {
        let memory = Arc::clone(&self.memory);
        let check = move || {
            in_memory(&memory, |memory| is_right(&stored, &password, memory).unwrap_or(false))
        };
        match self.was_wrong.load(Ordering::Relaxed) {
            true => supervisor.blocking_low_priority("password check", check).await.ok(),
            false => supervisor.blocking("password check", check).await.ok(),
        }
    }

    /// The hash of a new password, as it is stored.
    ///
    /// # Errors
    /// [`NotHashed`].
    pub(crate) async fn hash(
        &self,
        supervisor: &Supervisor,
        password: &str,
    ) -> Result<String, NotHashed> {
        if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
            return Err(NotHashed::Illegal);
        }
        let _place = self.waiting.try_acquire().map_err(|_| NotHashed::Busy)?;
        self.hash_in_turn(supervisor, password).await.ok_or(NotHashed::Busy)
    }

    /// A new hash of a password that was found right. The next login needs no check against it.
    ///
    /// Logins have precedence: the check of an imported hash takes a small part of the time of a new hash.
    pub(super) async fn rehash(&self, supervisor: &Supervisor, password: &str) -> Option<String> {
        for _ in 0..QUIET_WAITS_MAX {
            if !self.has_checked.swap(false, Ordering::Relaxed) {
                break;
            }
            tokio::time::sleep(QUIET).await;
        }
        let hash = self.hash_in_turn(supervisor, password).await?;
        self.proofs.add([Proof::of(&hash, password)]);
        Some(hash)
    }

    async fn hash_in_turn(&self, supervisor: &Supervisor, password: &str) -> Option<String> {
        let _turn = self.running.acquire().await.ok()?;
        let mut salt = [0; 16];
        quorate_runtime::entropy::fill(&mut salt).ok()?;
        let (memory, password) = (Arc::clone(&self.memory), password.to_owned());
        let hash = move || in_memory(&memory, |memory| new_hash(&password, &salt, memory).ok());
        supervisor.blocking_low_priority("password hash", hash).await.ok().flatten()
    }
}

/// Runs a computation in the memory of an earlier one, if that is free.
fn in_memory<T>(free: &Mutex<Vec<Vec<Block>>>, compute: impl FnOnce(&mut Vec<Block>) -> T) -> T {
    let mut memory = lock(free).pop().unwrap_or_default();
    let result = compute(&mut memory);
    lock(free).push(memory);
    result
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// Whether a password can be checked against this hash, and in a time and memory that the node can spare.
#[must_use]
pub(crate) fn is_usable(hash: &str) -> bool {
    if ImportedHash::parse(hash).is_some() {
        return true;
    }
    let Ok(parsed) = PasswordHash::new(hash) else { return false };
    let is_bounded = |parameters: Params| {
        parameters.m_cost() <= MEMORY_KIB_MAX
            && parameters.t_cost() <= PASSES_MAX
            && parameters.p_cost() <= LANES_MAX
    };
    parsed.salt.is_some()
        && parsed.hash.is_some()
        && parsed.algorithm.as_str() == "argon2id"
        && Params::try_from(&parsed).is_ok_and(is_bounded)
}

fn new_hash(password: &str, salt: &[u8], memory: &mut Vec<Block>) -> password_hash::Result<String> {
    let argon2 = Argon2::default();
    memory.resize(argon2.params().block_count(), Block::default());
    let hash = Output::init_with(Params::DEFAULT_OUTPUT_LEN, |hash| {
        let memory = memory.as_mut_slice();
        Ok(argon2.hash_password_into_with_memory(password.as_bytes(), salt, hash, memory)?)
    })?;
    let (m, t, p) = (Params::DEFAULT_M_COST, Params::DEFAULT_T_COST, Params::DEFAULT_P_COST);
    Ok(format!("$argon2id$v=19$m={m},t={t},p={p}${}${hash}", SaltString::encode_b64(salt)?))
}

fn is_right(stored: &str, password: &str, memory: &mut Vec<Block>) -> password_hash::Result<bool> {
    if let Some(imported) = ImportedHash::parse(stored) {
        if imported.is_of(password, memory) {
            return Ok(true);
        }
        // Most imported hashes are quick to check, and a quick refusal would reveal that the principal exists.
        return is_right(NOBODY, password, memory).map(|_| false);
    }
    if !is_usable(stored) {
        return Ok(false);
    }
    let stored = PasswordHash::new(stored)?;
    let (Some(salt), Some(expected)) = (stored.salt, stored.hash) else { return Ok(false) };
    let algorithm = Algorithm::try_from(stored.algorithm)?;
    let version = stored.version.map(Version::try_from).transpose()?.unwrap_or_default();
    let parameters = Params::try_from(&stored)?;
    let mut salt_bytes = [0; SALT_BYTES_MAX];
    let salt = salt.decode_b64(&mut salt_bytes)?;
    memory.resize(parameters.block_count(), Block::default());
    let argon2 = Argon2::new(algorithm, version, parameters);
    let found = Output::init_with(expected.len(), |found| {
        let hashed = argon2.hash_password_into_with_memory(
            password.as_bytes(),
            salt,
            found,
            memory.as_mut_slice(),
        );
        Ok(hashed?)
    })?;
    // Outputs are compared in constant time.
    Ok(found == expected)
}

#[cfg(test)]
mod tests {
    use argon2::password_hash::PasswordHasher;
    use futures::FutureExt as _;

    use super::*;

    fn hash(password: &str) -> String {
        let salt = SaltString::encode_b64(&[3; 16]).unwrap();
        Argon2::default().hash_password(password.as_bytes(), &salt).unwrap().to_string()
    }

    fn checker() -> Arc<Passwords> {
        Arc::new(Passwords::new(2))
    }

    #[tokio::test]
    async fn passwords_are_checked_and_remembered() {
        let supervisor = Supervisor::new("test");
        let passwords = checker();
        let stored = hash("open sesame");
        assert!(stored.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"), "{stored}");
        for _ in 0..2 {
            let verdict = passwords.check(&supervisor, Some(&stored), "open sesame").await;
            assert_eq!(verdict, Verdict::Right);
        }
        assert_eq!(passwords.proofs.after(0, 9).1.len(), 1);
        for wrong in ["", "open sesame ", &"x".repeat(5_000)] {
            let verdict = passwords.check(&supervisor, Some(&stored), wrong).await;
            assert_eq!(verdict, Verdict::Wrong);
        }
        assert_eq!(passwords.check(&supervisor, None, "open sesame").await, Verdict::Wrong);
        assert_eq!(passwords.proofs.after(0, 9).1.len(), 1);
        // The memory of a check is kept: 19 MiB, and not once more for each.
        assert_eq!(lock(&passwords.memory).iter().map(Vec::len).collect::<Vec<_>>(), [19_456]);
    }

    #[tokio::test(start_paused = true)]
    async fn checks_that_wait_do_not_delay_the_stop() {
        let (supervisor, passwords) = (Supervisor::new("test"), checker());
        let _running = passwords.running.acquire().await.unwrap();
        let stops = async {
            let check = passwords.check(&supervisor, None, "x");
            tokio::join!(check, supervisor.stop(Duration::from_secs(3_600)))
        };
        let (verdict, left) = tokio::time::timeout(Duration::from_secs(1), stops).await.unwrap();
        assert_eq!((verdict, left), (Verdict::Busy, Vec::new()));
    }

    #[tokio::test]
    async fn a_replacement_of_a_hash_takes_no_turn_right_after_a_check() {
        let (supervisor, passwords) = (Supervisor::new("test"), checker());
        assert_eq!(passwords.check(&supervisor, None, "x").await, Verdict::Wrong);
        let mut rehash = Box::pin(passwords.rehash(&supervisor, "open sesame"));
        assert_eq!(rehash.as_mut().now_or_never(), None);
        assert_eq!(passwords.running.available_permits(), 1);
        assert!(passwords.is_proven(&rehash.await.unwrap(), "open sesame"));
    }

    #[test]
    fn checks_leave_one_core_to_the_clients() {
        let running = [1, 2, 4, 64].map(|workers| Passwords::new(workers).running_max());
        assert_eq!(running, [1, 1, 3, RUNNING_MAX]);
    }

    #[test]
    fn a_new_hash_is_the_one_that_the_library_makes() {
        assert_eq!(new_hash("open sesame", &[3; 16], &mut Vec::new()), Ok(hash("open sesame")));
    }

    #[test]
    fn the_stand_in_for_nobody_is_a_legal_hash() {
        assert!(PasswordHash::new(NOBODY).is_ok());
    }

    #[test]
    fn hashes_that_cost_too_much_are_not_usable() {
        let good = hash("x");
        assert!(is_usable(&good) && is_usable(NOBODY));
        for (from, to) in [("m=19456", "m=4294967295"), ("t=2", "t=4000000"), ("p=1", "p=64")] {
            let costly = good.replace(from, to);
            assert!(costly != good && !is_usable(&costly), "{costly}");
            assert!(!is_right(&costly, "x", &mut Vec::new()).unwrap_or(false));
        }
        for other in ["", "$argon2id$x", "$argon2id$v=19$m=19456,t=2,p=1"] {
            assert!(!is_usable(other), "{other}");
        }
    }

    #[tokio::test]
    async fn too_many_checks_are_refused() {
        let supervisor = Supervisor::new("test");
        let passwords = checker();
        let _all = passwords.waiting.acquire_many(WAITING_MAX as u32).await.unwrap();
        assert_eq!(passwords.check(&supervisor, None, "x").await, Verdict::Busy);
        assert_eq!(passwords.hash(&supervisor, "x").await, Err(NotHashed::Busy));
        assert_eq!(passwords.hash(&supervisor, "").await, Err(NotHashed::Illegal));
    }
}
