//! The way of a client's password to its check: the limit on guesses, and fair queues.
//!
//! A check takes the time of all logins, so passwords that are known to be right or wrong get none. The others wait in the
//! queue of their network, and the networks take turns. Networks that have recently sent wrong passwords share one turn,
//! so that guesses from many addresses delay the logins of other networks by one check only.

use std::future::pending;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use ring::hmac;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;

use crate::session::credentials::guesses::{Guess, Guesses, Tag, Tried};
use crate::session::credentials::password::early_checks::{EarlyChecks, Stage};
use crate::session::credentials::password::{Passwords, Verdict, WAITING_MAX};
use crate::session::credentials::secret::NoEntropy;
use quorate_domain::limits::{Limit, PASSWORD_BYTES_MAX};
use quorate_runtime::clock::Clock;
use quorate_runtime::entropy::HashMap;
use quorate_runtime::rate_limit::{AddressRateLimiters, NetworkQueues, Quota};
use quorate_runtime::supervisor::Supervisor;

/// Passwords of one network that wait for their check: more than it may have handshakes in progress.
const NETWORK_CHECKS_MAX: usize = Limit::PasswordChecks.fixed();
/// A password of this length cannot be guessed. Devices that share a user name may each show a signed token as their
/// password, and all of these may have expired.
pub(crate) const UNGUESSABLE_BYTES: usize = 64;
/// Wrong passwords of one network that are remembered; one is forgotten each minute.
const REMEMBERED: Quota = Quota { count: 10, per_s: 1 };
/// After how many of them a network shares its turn with others that guess.
const GUESSING: f64 = 1.5;
/// From this excess of wrong passwords on, the checks of a network count as a flood. Twice as much is remembered.
const FLOOD_EXCESS: u8 = 8;
/// A flood has an additional early check in one of so many turns. That check delays all other passwords of its network.
const FLOOD_TURNS_PER_EARLY_CHECK: u8 = 4;
/// The passwords of refused logins that wait for an early check, and their longest wait.
const RETRIES_MAX: usize = 256;
const RETRY_TIME: Duration = Duration::from_secs(5);

/// The password that a client shows for a principal.
#[derive(Clone, Copy)]
pub(crate) struct Login<'a> {
    /// `None`: an address that many clients share, whose guesses are not limited.
    pub(crate) network: Option<IpAddr>,
    pub(crate) principal: &'a str,
    pub(crate) password: &'a str,
}

/// The latest checks of a network whose passwords wait.
#[derive(Debug, Default)]
struct Backlog {
    /// How many more of them were wrong than right.
    wrong_excess: u8,
    flood_turns: u8,
}

/// The gate before the checker.
#[derive(Debug)]
pub(crate) struct PasswordGate {
    passwords: Arc<Passwords>,
    key: hmac::Key,
    clock: Clock,
    started: Instant,
    guesses: Mutex<Guesses>,
    /// With the time of [`Self::in_minutes`].
    wrong: Mutex<AddressRateLimiters>,
    queues: NetworkQueues,
    /// For the addresses that many clients share, which may have all of the node's handshakes in progress.
    proxied: NetworkQueues,
    /// The turn of the networks that guess.
    shared_turn: tokio::sync::Mutex<()>,
    backlogs: Mutex<HashMap<IpAddr, Backlog>>,
    early: EarlyChecks,
    retries: Arc<Semaphore>,
}

impl PasswordGate {
    /// # Errors
    /// [`NoEntropy`].
    pub(crate) fn new(passwords: Arc<Passwords>, clock: Clock) -> Result<Self, NoEntropy> {
        let mut key = [0; 32];
        quorate_runtime::entropy::fill(&mut key).map_err(|_| NoEntropy)?;
        let turns = passwords.running_max();
        Ok(Self {
            passwords,
            key: hmac::Key::new(hmac::HMAC_SHA256, &key),
            clock,
            started: clock.now(),
            guesses: Mutex::default(),
            wrong: Mutex::new(AddressRateLimiters::new(REMEMBERED)),
            queues: NetworkQueues::new(NETWORK_CHECKS_MAX).with_turns(turns),
            proxied: NetworkQueues::new(WAITING_MAX).with_turns(turns),
            shared_turn: tokio::sync::Mutex::new(()),
            backlogs: Mutex::default(),
            early: EarlyChecks::default(),
            retries: Arc::new(Semaphore::new(RETRIES_MAX)),
        })
    }

    /// Checks a password against the principal's stored hash; without one it is wrong, and takes as long. If the caller is
    /// dropped, a check that has begun keeps its turn, and one that still waits [may be skipped](Passwords::may_skip). The guess stays counted, so the same
    /// password does not count again when its client returns.
    ///
    /// # Errors
    /// The password was not checked because of too many guesses: the time until the next one.
    pub(super) async fn check(
        self: &Arc<Self>,
        supervisor: &Supervisor,
        login: Login<'_>,
        stored: Option<&str>,
    ) -> Result<Verdict, Duration> {
        let Login { network, principal, password } = login;
        let parts = [principal, password, stored.unwrap_or_default()];
        let guess = Guess { guesser: self.guesser(login), password: self.tag(network, &parts) };
        let tried = lock(&self.guesses).admit(guess, self.clock.now())?;
        if tried == Tried::Wrong {
            return Ok(Verdict::Wrong);
        }
        if stored.is_some_and(|stored| self.passwords.is_proven(stored, password)) {
            lock(&self.guesses).was_right(guess, self.clock.now());
            return Ok(Verdict::Right);
        }
        let (gate, threads) = (Arc::clone(self), supervisor.clone());
        let early = self.await_early_check(
            Stage::Later,
            login,
            stored.filter(|it| !self.passwords.has_proof(it)),
        );
        let (stored, password) = (stored.map(str::to_owned), password.to_owned());
        let (caller, _waits) = oneshot::channel();
        let check = async move {
            let stored = stored.as_deref();
            let verdict =
                gate.check_in_turn(&threads, network, guess, stored, &password, caller).await;
            network.inspect(|it| gate.record(*it, verdict));
            verdict
        };
        tokio::select! {
            biased;
            // An error: the node stops.
            verdict = supervisor.complete("password in its queue", check) => {
                Ok(verdict.unwrap_or(Verdict::Busy))
            }
            () = early => {
                lock(&self.guesses).was_right(guess, self.clock.now());
                Ok(Verdict::Right)
            }
        }
    }

    /// Completes only if an [early check](super::password::early_checks) finds the password right. Cancel-safe.
    pub(crate) async fn await_early_check(
        &self,
        stage: Stage,
        login: Login<'_>,
        stored: Option<&str>,
    ) {
        let Login { network, principal, password } = login;
        let may_guess = password.len() <= PASSWORD_BYTES_MAX && self.waits(login).is_none();
        let Some(stored) = stored.filter(|_| may_guess) else { return pending().await };
        let guesser = self.tag(network, &[principal]);
        // Among the waiting passwords, a client could see from its own delay whether the names around it exist.
        if self.passwords.has_proof(stored) {
            if self.queues_of(network).waiting_of(network) <= self.passwords.running_max() {
                // No checks are in its way.
                return pending().await;
            }
            let is_proven = self.passwords.is_proven(stored, password);
            let is_right = match is_guessable(password) {
                true => self.early.check_by_proof(guesser, is_proven, self.clock.now()),
                false => Some(is_proven),
            };
            match is_right {
                Some(true) => return,
                Some(false) => return pending().await,
                None => {}
            }
        }
        self.early.offer(network, stage, guesser, stored, password).await;
    }

    /// Lets the password of a login that found no room wait for an early check all the same. If it is right, the client's next
    /// attempt does not queue behind unknown names.
    pub(crate) fn prepare_retry(
        self: &Arc<Self>,
        supervisor: &Supervisor,
        Login { network, principal, password }: Login<'_>,
        stored: Option<String>,
    ) {
        let guesser = self.tag(network, &[principal]);
        let is_spent = is_guessable(password) && self.early.is_spent(guesser, self.clock.now());
        let Some(stored) = stored.filter(|_| !is_spent) else {
            return;
        };
        let Ok(place) = Arc::clone(&self.retries).try_acquire_owned() else { return };
        let (gate, mut stop) = (Arc::clone(self), supervisor.stop_signal());
        let (principal, password) = (principal.to_owned(), password.to_owned());
        supervisor.spawn("password before its retry", async move {
            let login = Login { network, principal: &principal, password: &password };
            tokio::select! {
                () = gate.await_early_check(Stage::Later, login, Some(&stored)) => gate.logged_in(login),
                () = tokio::time::sleep(RETRY_TIME) => {}
                () = stop.stopped() => {}
            }
            drop(place);
        });
    }

    /// Whether the principal has logged in from this network with a password.
    pub(crate) fn has_logged_in(&self, network: Option<IpAddr>, principal: &str) -> bool {
        let guesser = self.tag(network, &[principal]);
        lock(&self.guesses).is_known(guesser)
    }

    /// Whether passwords of this network wait for a turn.
    pub(crate) fn has_backlog(&self, network: IpAddr) -> bool {
        self.queues.waiting_of(Some(network)) > self.passwords.running_max()
    }

    /// Whether passwords of this network wait, and most of its latest ones were wrong. An ordinary fleet is no flood.
    pub(crate) fn is_flooded(&self, network: IpAddr) -> bool {
        self.has_backlog(network)
            && lock(&self.backlogs).get(&network).is_some_and(|it| it.wrong_excess >= FLOOD_EXCESS)
    }

    /// Counts a turn of a flood, and returns whether it begins with an early check.
    fn count_flood_turn(&self, network: IpAddr) -> bool {
        self.is_flooded(network)
            && lock(&self.backlogs).get_mut(&network).is_some_and(|it| {
                it.flood_turns = (it.flood_turns + 1) % FLOOD_TURNS_PER_EARLY_CHECK;
                it.flood_turns == 1
            })
    }

    fn record(&self, network: IpAddr, verdict: Verdict) {
        let mut backlogs = lock(&self.backlogs);
        let excess = &mut backlogs.entry(network).or_default().wrong_excess;
        match verdict {
            Verdict::Wrong => *excess = (*excess + 1).min(2 * FLOOD_EXCESS),
            Verdict::Right => *excess = excess.saturating_sub(1),
            Verdict::Busy => {}
        }
        if !self.queues.has_waiting(Some(network)) {
            backlogs.remove(&network);
        }
    }

    /// How long no authentication handler may be asked about this login.
    pub(super) fn waits(&self, login: Login<'_>) -> Option<Duration> {
        let guesser = self.guesser(login)?;
        lock(&self.guesses).waits(guesser, self.clock.now())
    }

    /// Counts a password that a handler has tried, although the limit was reached meanwhile.
    pub(super) fn count(&self, login: Login<'_>) {
        if let Some(guesser) = self.guesser(login) {
            lock(&self.guesses).count(guesser, self.clock.now());
        }
    }

    /// This login was accepted.
    pub(super) fn logged_in(&self, login: Login<'_>) {
        if login.network.is_some() {
            let guesser = self.tag(login.network, &[login.principal]);
            lock(&self.guesses).logged_in(guesser);
        }
    }

    async fn check_in_turn(
        &self,
        supervisor: &Supervisor,
        network: Option<IpAddr>,
        guess: Guess,
        stored: Option<&str>,
        password: &str,
        mut caller: oneshot::Sender<()>,
    ) -> Verdict {
        let Some(place) = self.queues_of(network).join(network) else { return Verdict::Busy };
        // The retries of clients that have given up would otherwise fill the queue.
        let abandoned = async {
            caller.closed().await;
            if !self.passwords.may_skip(stored) {
                pending::<()>().await;
            }
        };
        let _turn = tokio::select! {
            biased;
            turn = place.turn() => turn,
            () = abandoned => return Verdict::Busy,
        };
        // Another client may have shown the same password meanwhile.
        if lock(&self.guesses).is_wrong(guess) {
            return Verdict::Wrong;
        }
        let is_proven = stored.is_some_and(|stored| self.passwords.is_proven(stored, password));
        let _shared_turn = match !is_proven && self.is_guessing(network) {
            true => Some(self.shared_turn.lock().await),
            false => None,
        };
        if caller.is_closed() && self.passwords.may_skip(stored) {
            return Verdict::Busy;
        }
        // Wrong passwords of existing principals leave no turn to spare. The oldest password is about to have its own.
        if !is_proven && network.is_some_and(|it| self.count_flood_turn(it)) {
            self.check_nobody(supervisor, network, false, "").await;
        }
        let verdict = match stored {
            None if password.len() <= PASSWORD_BYTES_MAX => {
                self.check_nobody(supervisor, network, true, password).await
            }
            _ => self.passwords.check(supervisor, stored, password).await,
        };
        match verdict {
            Verdict::Right => lock(&self.guesses).was_right(guess, self.clock.now()),
            Verdict::Wrong => {
                lock(&self.guesses).was_wrong(guess);
                if let Some(network) = network {
                    lock(&self.wrong).record_up_to_burst(network, self.in_minutes());
                }
            }
            Verdict::Busy => {}
        }
        verdict
    }

    /// Computes exactly one hash that no stored password needs: for a neighbour, if one waits.
    async fn check_nobody(
        &self,
        supervisor: &Supervisor,
        network: Option<IpAddr>,
        may_be_oldest: bool,
        password: &str,
    ) -> Verdict {
        while let Some(candidate) = self.early.take(network, may_be_oldest, self.clock.now()) {
            if self.passwords.is_proven(&candidate.stored, &candidate.password) {
                self.early.was_right(candidate);
                continue;
            }
            let stored = Some(candidate.stored.as_str());
            match self.passwords.check(supervisor, stored, &candidate.password).await {
                Verdict::Right => self.early.was_right(candidate),
                Verdict::Wrong => {}
                Verdict::Busy => return Verdict::Busy,
            }
            return Verdict::Wrong;
        }
        self.passwords.check(supervisor, None, password).await
    }

    fn queues_of(&self, network: Option<IpAddr>) -> &NetworkQueues {
        if network.is_some() { &self.queues } else { &self.proxied }
    }

    fn is_guessing(&self, network: Option<IpAddr>) -> bool {
        network.is_some_and(|it| lock(&self.wrong).used(it, self.in_minutes()) > GUESSING)
    }

    fn guesser(&self, login: Login<'_>) -> Option<Tag> {
        let is_limited = login.network.is_some() && is_guessable(login.password);
        is_limited.then(|| self.tag(login.network, &[login.principal]))
    }

    fn tag(&self, network: Option<IpAddr>, parts: &[&str]) -> Tag {
        let mut context = hmac::Context::with_key(&self.key);
        let network = network.map(|it| it.to_string()).unwrap_or_default();
        for part in std::iter::once(network.as_str()).chain(parts.iter().copied()) {
            // The lengths keep the parts apart.
            context.update(&(part.len() as u64).to_le_bytes());
            context.update(part.as_bytes());
        }
        let signed = context.sign();
        *signed.as_ref().first_chunk().expect("SHA-256 has 32 bytes")
    }

    /// A clock that advances a second each minute.
    fn in_minutes(&self) -> Instant {
        self.started + self.clock.since(self.started) / 60
    }
}

pub(super) fn is_guessable(password: &str) -> bool {
    // PBKDF2, which imported hashes use, ignores zero bytes at the end of a password.
    password.trim_end_matches('\0').len() < UNGUESSABLE_BYTES
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

#[cfg(test)]
mod tests {
    use argon2::password_hash::{PasswordHasher, SaltString};
    use argon2::{Algorithm, Argon2, Params, Version};
    use futures::FutureExt as _;
    use futures::future::join_all;

    use super::*;
    use crate::session::credentials::guesses::GUESSES_MAX;

    /// A hash that is quick to check.
    fn hash(password: &str) -> String {
        let salt = SaltString::encode_b64(&[3; 16]).unwrap();
        let parameters = Params::new(8, 1, 1, None).unwrap();
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, parameters);
        argon2.hash_password(password.as_bytes(), &salt).unwrap().to_string()
    }

    fn start() -> (Supervisor, Arc<PasswordGate>) {
        let passwords = Arc::new(Passwords::new(2));
        (Supervisor::new("test"), Arc::new(PasswordGate::new(passwords, Clock::system()).unwrap()))
    }

    fn login<'a>(host: u8, principal: &'a str, password: &'a str) -> Login<'a> {
        Login { network: Some([10, 0, 0, host].into()), principal, password }
    }

    #[tokio::test]
    async fn guesses_are_limited_for_one_principal_at_one_address() {
        let ((supervisor, gate), stored) = (start(), hash("right"));
        let check = |login| gate.check(&supervisor, login, Some(&stored));
        assert_eq!(check(login(3, "lamp", "right")).await, Ok(Verdict::Right));
        let guesses: Vec<_> = (0..20).map(|number| format!("guess {number}")).collect();
        let logins = guesses.iter().map(String::as_str).chain(["right"]);
        // All are counted before the first is checked.
        let verdicts = join_all(logins.map(|it| check(login(1, "lamp", it)))).await;
        let (checked, refused) = verdicts.split_at(GUESSES_MAX as usize);
        assert!(checked.iter().all(|it| *it == Ok(Verdict::Wrong)), "{verdicts:?}");
        assert!(refused.iter().all(Result::is_err), "{verdicts:?}");
        assert_eq!(check(login(1, "pump", "right")).await, Ok(Verdict::Right));
        assert_eq!(check(login(2, "lamp", "right")).await, Ok(Verdict::Right));
    }

    #[tokio::test]
    async fn faulty_devices_do_not_lock_out_the_principal_that_their_neighbours_use() {
        let ((supervisor, gate), stored) = (start(), hash("right"));
        let right = login(1, "fleet", "right");
        for number in 0..100 {
            assert_eq!(gate.check(&supervisor, right, Some(&stored)).await, Ok(Verdict::Right));
            let wrong = format!("typo {number}");
            let verdict = gate.check(&supervisor, login(1, "fleet", &wrong), Some(&stored)).await;
            assert_eq!(verdict, Ok(Verdict::Wrong));
        }
    }

    #[tokio::test]
    async fn a_thousand_logins_through_a_proxy_wait_for_their_checks() {
        let ((supervisor, gate), stored) = (start(), hash("right"));
        let proxied = Login { network: None, ..login(1, "lamp", "right") };
        let place = gate.proxied.join(None).unwrap();
        let turn = place.turn().await;
        let checks = (0..1_000).map(|_| gate.check(&supervisor, proxied, Some(&stored)));
        let release = async {
            while gate.proxied.waiting() <= 1_000 {
                tokio::task::yield_now().await;
            }
            drop(turn);
        };
        let both = async { tokio::join!(join_all(checks), release) };
        let (verdicts, ()) = tokio::time::timeout(Duration::from_secs(60), both).await.unwrap();
        assert_eq!(verdicts, vec![Ok(Verdict::Right); 1_000]);
    }

    #[tokio::test]
    async fn an_old_password_is_checked_once_and_keeps_nobody_out() {
        let ((supervisor, gate), stored) = (start(), hash("new"));
        let (old, new) = (login(1, "lamp", "old"), login(1, "lamp", "new"));
        assert_eq!(gate.check(&supervisor, old, Some(&stored)).await, Ok(Verdict::Wrong));
        assert_eq!(gate.check(&supervisor, new, Some(&stored)).await, Ok(Verdict::Right));
        for _ in 0..100 {
            let at_once = |login| gate.check(&supervisor, login, Some(&stored)).now_or_never();
            assert_eq!([old, new].map(at_once), [Verdict::Wrong, Verdict::Right].map(Ok).map(Some));
        }
        // The administrator restores the old password.
        assert_eq!(gate.check(&supervisor, old, Some(&hash("old"))).await, Ok(Verdict::Right));
    }

    #[tokio::test]
    async fn expired_tokens_as_passwords_are_no_guesses() {
        let ((supervisor, gate), stored) = (start(), hash("right"));
        for number in 0..20 {
            let token = format!("{number:064}");
            let verdict = gate.check(&supervisor, login(1, "fleet", &token), Some(&stored)).await;
            assert_eq!(verdict, Ok(Verdict::Wrong));
        }
        assert_eq!(gate.waits(login(1, "fleet", "right")), None);
    }

    #[tokio::test]
    async fn no_guesses_lock_out_or_delay_a_long_password() {
        let long = "r".repeat(UNGUESSABLE_BYTES);
        let ((supervisor, gate), stored) = (start(), hash(&long));
        let right = login(1, "admin", &long);
        while gate.waits(login(1, "admin", "")).is_none() {
            gate.count(login(1, "admin", ""));
        }
        assert_eq!(gate.check(&supervisor, right, Some(&stored)).await, Ok(Verdict::Right));
        let _backlog: Vec<_> = (0..9).map(|_| gate.queues.join(right.network)).collect();
        let passes = |login| {
            gate.await_early_check(Stage::Arrived, login, Some(&stored)).now_or_never().is_some()
        };
        let wrong = long.to_uppercase();
        assert_eq!([login(1, "admin", &wrong), right].map(passes), [false, true]);
    }

    #[tokio::test]
    async fn a_guess_that_is_padded_with_zero_bytes_counts() {
        let ((supervisor, gate), stored) = (start(), hash("right"));
        let padded: Vec<_> = (0..20).map(|number| format!("{number:\0<64}")).collect();
        let check = |password| gate.check(&supervisor, login(1, "lamp", password), Some(&stored));
        let verdicts = join_all(padded.iter().map(String::as_str).map(check)).await;
        assert_eq!(verdicts.iter().flatten().count(), GUESSES_MAX as usize);
    }

    #[tokio::test]
    async fn the_password_of_a_client_that_has_left_is_not_checked() {
        let ((supervisor, gate), stored) = (start(), hash("right"));
        let check = |login| gate.check(&supervisor, login, Some(&stored));
        assert_eq!(check(login(1, "lamp", "right")).now_or_never(), None);
        assert_eq!(check(login(1, "pump", "wrong")).await, Ok(Verdict::Wrong));
        assert!(!gate.passwords.is_proven(&stored, "right"));
        assert_eq!(check(login(1, "lamp", "right")).await, Ok(Verdict::Right));
        // With the proof, an abandoned guess costs its check.
        let before = gate.passwords.counts().0;
        assert_eq!(check(login(1, "lamp", "abandoned")).now_or_never(), None);
        assert_eq!(check(login(1, "lamp", "awaited")).await, Ok(Verdict::Wrong));
        assert_eq!(gate.passwords.counts().0, before + 2);
    }

    /// The verdicts for `logins`, which arrive after 50 wrong passwords, and the number of hashes that precede each.
    async fn behind(names_exist: bool, logins: &[(&str, &str, bool)]) -> Vec<(Verdict, u64)> {
        behind_with("right", names_exist, logins).await
    }

    async fn behind_with(
        right: &str,
        names_exist: bool,
        logins: &[(&str, &str, bool)],
    ) -> Vec<(Verdict, u64)> {
        let ((supervisor, gate), stored) = (start(), hash(right));
        let place = gate.queues.join(login(1, "", "").network).unwrap();
        let turn = place.turn().await;
        let names: Vec<_> = (0..50).map(|number| format!("nobody {number}")).collect();
        let all = names.iter().map(|it| (it.as_str(), "guess", names_exist)).chain(logins.to_vec());
        let checks = all.map(async |(name, password, exists)| {
            let stored = exists.then_some(stored.as_str());
            let verdict = gate.check(&supervisor, login(1, name, password), stored).await;
            (verdict.unwrap(), gate.passwords.counts().0)
        });
        let release = async {
            while gate.queues.waiting() <= names.len() + logins.len() {
                tokio::task::yield_now().await;
            }
            drop(turn);
        };
        tokio::join!(join_all(checks), release).0.split_off(names.len())
    }

    #[tokio::test]
    async fn only_a_right_password_passes_the_unknown_names_of_its_network() {
        let logins = [("ann", "typo", true), ("bob", "right", true), ("eve", "typo", false)];
        let results = behind(false, &logins).await;
        assert_eq!([results[0].0, results[2].0], [Verdict::Wrong; 2]);
        assert!(results[0].1 > 50 && results[2].1 > 50, "{results:?}");
        assert!(matches!(results[1], (Verdict::Right, ..6)), "{results:?}");
    }

    #[tokio::test]
    async fn a_right_password_passes_the_wrong_passwords_of_existing_principals() {
        let results = behind(true, &[("bob", "right", true)]).await;
        assert!(matches!(results[0], (Verdict::Right, ..50)), "{results:?}");
    }

    #[tokio::test]
    async fn early_checks_add_at_most_a_quarter_to_the_work_of_a_flood() {
        let results = behind(true, &[("eve", "typo", true)]).await;
        assert!(matches!(results[0], (Verdict::Wrong, ..=64)), "{results:?}");
    }

    #[tokio::test]
    async fn an_abandoned_password_leaves_its_queue_before_its_turn() {
        let ((supervisor, gate), stored) = (start(), hash("right"));
        let place = gate.queues.join(login(1, "", "").network).unwrap();
        let _turn = place.turn().await;
        let waiting = async |count| {
            while gate.queues.waiting() != count {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            verdict = gate.check(&supervisor, login(1, "lamp", "right"), Some(&stored)) => panic!("{verdict:?}"),
            () = waiting(2) => {}
        }
        tokio::time::timeout(Duration::from_secs(30), waiting(1)).await.unwrap();
    }

    #[tokio::test]
    async fn the_refusals_of_a_flood_take_equally_long_for_existing_and_unknown_names() {
        let last = async |exist| behind(exist, &[("eve", "typo", exist)]).await;
        assert_eq!(last(true).await, last(false).await);
    }

    #[tokio::test]
    async fn a_proven_password_waits_for_no_other_name() {
        let ((supervisor, gate), stored) = (start(), hash("right"));
        let (right, wrong) = (login(1, "ann", "right"), login(1, "ann", "typo"));
        assert_eq!(gate.check(&supervisor, right, Some(&stored)).await, Ok(Verdict::Right));
        let _backlog: Vec<_> = (0..9).map(|_| gate.queues.join(right.network)).collect();
        let passes = |login| {
            gate.await_early_check(Stage::Arrived, login, Some(&stored)).now_or_never().is_some()
        };
        assert_eq!([right, wrong, right].map(passes), [true, false, true]);
        assert_eq!([wrong, wrong, right].map(passes), [false; 3]);
    }

    #[test]
    fn only_a_backlog_of_mostly_wrong_passwords_is_a_flood() {
        let (gate, network) = (start().1, IpAddr::from([10, 0, 0, 1]));
        let waiting: Vec<_> = (0..9).map(|_| gate.queues.join(Some(network))).collect();
        let after = |verdicts: &[Verdict]| {
            verdicts.repeat(20).into_iter().for_each(|it| gate.record(network, it));
            gate.is_flooded(network)
        };
        let (wrong, right) = (Verdict::Wrong, Verdict::Right);
        let floods = [after(&[wrong, right]), after(&[wrong, wrong, right]), after(&[right])];
        assert_eq!(floods, [false, true, false]);
        drop(waiting);
        assert!(!after(&[wrong]) && lock(&gate.backlogs).is_empty());
    }

    #[tokio::test]
    async fn a_guesser_gets_few_early_checks_unless_its_passwords_are_long() {
        for (length, typos, is_early) in [(9, 2, true), (9, 6, false), (UNGUESSABLE_BYTES, 6, true)]
        {
            let passwords: Vec<_> = (0..=typos).map(|it| format!("{it:0length$}")).collect();
            // The right password is neither the oldest nor the newest one.
            let mut logins: Vec<_> =
                passwords[1..].iter().map(|it| ("ann", it.as_str(), true)).collect();
            logins.insert(typos / 2, ("ann", &passwords[0], true));
            let (verdict, hashes) = behind_with(&passwords[0], false, &logins).await[typos / 2];
            assert_eq!((verdict, hashes < 50), (Verdict::Right, is_early), "{length} {typos}");
        }
    }

    #[tokio::test]
    async fn the_right_password_of_a_refused_login_is_known_at_its_retry() {
        let ((supervisor, gate), stored) = (start(), hash("right"));
        for (name, password) in [("ann", "typo"), ("bob", "right")] {
            gate.prepare_retry(&supervisor, login(1, name, password), Some(stored.clone()));
            tokio::task::yield_now().await;
        }
        for name in ["a", "b", "c"] {
            assert_eq!(
                gate.check(&supervisor, login(1, name, "x"), None).await,
                Ok(Verdict::Wrong)
            );
        }
        let is_known = |name| gate.has_logged_in(login(1, "", "").network, name);
        assert_eq!(["ann", "bob"].map(is_known), [false, true]);
    }

    #[tokio::test]
    async fn networks_that_guess_share_one_turn() {
        let ((supervisor, gate), stored) = (start(), hash("right"));
        let check = |login| gate.check(&supervisor, login, Some(&stored));
        for password in ["a", "b", "c", "d"] {
            assert_eq!(check(login(1, "lamp", password)).await, Ok(Verdict::Wrong));
        }
        let of_another_network = gate.shared_turn.lock().await;
        // Its caller leaves, and it still waits.
        assert_eq!(check(login(1, "lamp", "e")).now_or_never(), None);
        assert_eq!(check(login(2, "lamp", "right")).await, Ok(Verdict::Right));
        assert_eq!(gate.queues.waiting(), 1);
        drop(of_another_network);
        assert_eq!(check(login(1, "lamp", "f")).await, Ok(Verdict::Wrong));
    }
}
