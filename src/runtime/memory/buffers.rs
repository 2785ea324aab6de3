//! The memory for large messages on their way from and to clients, whatever their protocol.
//!
//! Input is [reserved](BufferAccount::reserve) when its length becomes known. Output is [shared](BufferAccount::share) when it has
//! been encoded, and needs a reservation before that only while memory is [scarce](BufferAccount::is_scarce). Small messages never
//! wait. While a transfer waits or the pool overflows, the clients that hold memory for too long are disconnected.

use std::collections::HashMap;
use std::fmt;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::ledger::{Key, Ledger};
use super::pace::Pace;
use super::{BUFFER_BYTES_LOW, Holder, Share, SharedPool, WIDE_WINDOW_BYTES};
use crate::clock::Clock;
use crate::telemetry::{event, metrics};
use quorate_model::limits::{ClientClass, Demand, Exceeded, FairShare, Limit};

/// The size from which a message counts. Smaller ones are part of the cost of a connection.
pub const LARGE_BYTES: usize = 16 * 1024;
/// The largest message of any protocol.
pub(super) const MESSAGE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The largest reservation: a value whose bytes all need an escape in JSON.
const RESERVATION_BYTES_MAX: usize = 4 * MESSAGE_BYTES_MAX;
/// The reserve has room for one message of each class of clients.
const RESERVE_BYTES_MIN: u64 = 4 * MESSAGE_BYTES_MAX as u64;
/// Less is no progress of a large message, and is not worth a lock.
const PROGRESS_BYTES_MIN: usize = 256;
/// The bytes at each end of encoded events by which equal ones are found. They include a position in the log.
const SAMPLE_BYTES: usize = 128;
const BACKLOG_BYTES_MAX: usize = 256 * 1024;
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The pool of one node.
pub struct Buffers {
    ledger: Mutex<Ledger>,
    capacity: Box<dyn Fn() -> u64 + Send + Sync>,
    is_scarce: AtomicBool,
    windows: SharedPool,
    send_windows: SharedPool,
    clock: Clock,
}

/// One client's access to the pool; clones share it.
#[derive(Clone)]
pub struct BufferAccount(Arc<Account>);

struct Account {
    pool: Arc<Buffers>,
    holder: Mutex<Holder>,
    disconnect: Box<dyn Fn() + Send + Sync>,
    disconnected_for: OnceLock<Exceeded>,
    pace: Mutex<Pace>,
    expected_bytes: AtomicU64,
}

/// Memory that a client holds or waits for, until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    account: BufferAccount,
    id: u64,
    is_granted: bool,
}

struct Counted {
    bytes: Bytes,
    _reservation: Reservation,
}

impl Buffers {
    /// `capacity` returns the present size of the pool in bytes, without taking a lock.
    pub fn new(clock: Clock, capacity: impl Fn() -> u64 + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self {
            ledger: Mutex::default(),
            capacity: Box::new(capacity),
            is_scarce: AtomicBool::new(false),
            windows: SharedPool::default(),
            send_windows: SharedPool::default(),
            clock,
        })
    }

    /// The account of a client. `disconnect` has to make the client drop what it holds.
    pub fn account(
        self: &Arc<Self>,
        principal: Arc<str>,
        class: ClientClass,
        disconnect: impl Fn() + Send + Sync + 'static,
    ) -> BufferAccount {
        BufferAccount(Arc::new(Account {
            pool: Arc::clone(self),
            holder: Mutex::new(Holder { class, principal }),
            disconnect: Box::new(disconnect),
            disconnected_for: OnceLock::new(),
            pace: Mutex::default(),
            expected_bytes: AtomicU64::new(0),
        }))
    }

    /// The size in bytes from which the smaller pools follow. They cannot shrink as far as this pool.
    pub fn capacity(&self) -> u64 {
        (self.capacity)().max(BUFFER_BYTES_LOW)
    }

    /// The bytes that are counted for a principal.
    pub fn used_by(&self, principal: &str) -> u64 {
        self.lock().used_by(principal)
    }

    /// The same for each principal that has any.
    pub fn used_by_all(&self) -> HashMap<Arc<str>, u64> {
        self.lock().used_by_all()
    }

    /// Follows the capacity, and disconnects the clients that keep others waiting.
    pub async fn review(self: Arc<Self>) {
        let (mut unlogged, mut latest, mut log_at) = (0_usize, None, self.clock.now());
        loop {
            self.change(|ledger| ledger.forgive(self.clock.now()));
            let overdue = {
                let ledger = self.lock();
                let waiting = ledger.waiting();
                metrics::buffer_memory(ledger.used(), (self.capacity)(), waiting);
                if waiting > 0 || ledger.used() > (self.capacity)() {
                    ledger.overdue(self.clock.now())
                } else {
                    Vec::new()
                }
            };
            for account in overdue.iter().filter(|it| it.0.disconnected_for.get().is_none()) {
                account.disconnect(Limit::BufferBytes.at((self.capacity)()));
                (unlogged, latest) = (unlogged + 1, Some(account.holder().principal));
            }
            drop(overdue);
            if let Some(principal) = latest.take_if(|_| self.clock.now() >= log_at) {
                log_at = self.clock.now() + LOG_INTERVAL;
                tracing::warn!(
                    event = event::SLOW_TRANSFERS,
                    connections = std::mem::take(&mut unlogged),
                    ?principal,
                    "slow clients were disconnected at the limit buffer_bytes"
                );
            }
            tokio::time::sleep(REVIEW_INTERVAL).await;
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut Ledger) -> T) -> T {
        let capacity = (self.capacity)();
        let reserve = (capacity / 4).max(RESERVE_BYTES_MIN);
        let pool = FairShare::new(capacity.saturating_sub(reserve), reserve)
            .with_unit(MESSAGE_BYTES_MAX as u64);
        let mut ledger = self.lock();
        let result = change(&mut ledger);
        let wakers =
            if ledger.has_waiting() { ledger.grant(pool, self.clock.now()) } else { Vec::new() };
        let total = ledger.used() + MESSAGE_BYTES_MAX as u64;
        let is_open = pool.admits(ClientClass::EndUser, Demand { total, own: u64::MAX });
        self.is_scarce.store(!is_open, Ordering::Relaxed);
        drop(ledger);
        wakers.into_iter().for_each(Waker::wake);
        result
    }

    fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }
}

impl BufferAccount {
    #[must_use]
    pub fn holder(&self) -> Holder {
        self.0.holder.lock().clone()
    }

    /// Charges further messages to another principal or class, as after a new login.
    pub fn set_holder(&self, holder: Holder) {
        *self.0.holder.lock() = holder;
    }

    /// The unread answers from which on a connection reads no more requests.
    #[must_use]
    pub fn backlog_bytes_max(&self) -> usize {
        let class = self.0.holder.lock().class;
        if class == ClientClass::EndUser || self.is_scarce() {
            LARGE_BYTES
        } else {
            BACKLOG_BYTES_MAX
        }
    }

    pub(super) fn now(&self) -> Instant {
        self.0.pool.clock.now()
    }

    /// Wide windows are held for long, so they have a pool of their own, in which they cannot make transfers wait. Its last
    /// quarter is for busy senders.
    pub(super) fn take_window(&self, is_busy: bool) -> Option<Share> {
        // The least capacity is not backed by free memory.
        let bytes = self.0.pool.capacity().saturating_sub(BUFFER_BYTES_LOW / 4 * 3);
        let windows = bytes / WIDE_WINDOW_BYTES as u64;
        let size =
            if is_busy { FairShare::above(windows) } else { FairShare::new(windows / 4 * 3, 0) };
        self.0.pool.windows.take(size, &self.holder(), 1)
    }

    pub(super) fn take_send_window(&self, bytes: usize) -> Option<Share> {
        let size = FairShare::above(self.0.pool.capacity() / 4);
        self.0.pool.send_windows.take(size, &self.holder(), bytes as u64)
    }

    pub(super) fn pace(&self) -> MutexGuard<'_, Pace> {
        self.0.pace.lock()
    }

    /// Records bytes that the client has sent or taken, which shows that it has not stalled.
    pub fn transferred(&self, bytes: usize) {
        if bytes >= PROGRESS_BYTES_MIN {
            self.pace().record(bytes as u64, self.0.pool.clock.now());
        }
    }

    /// Records the part of a message that has its reservation and has not arrived yet.
    pub(super) fn expect(&self, bytes: usize) {
        self.0.expected_bytes.store(bytes as u64, Ordering::Relaxed);
    }

    /// Counts bytes that were read from the client's socket, and returns the reserved bytes that are still to come.
    #[must_use]
    pub fn expected_after(&self, bytes: u64) -> u64 {
        let less = |expected: u64| (expected > 0).then(|| expected.saturating_sub(bytes));
        let before = self.0.expected_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, less);
        before.unwrap_or(0).saturating_sub(bytes)
    }

    /// An account of the same principal for a transfer that can be ended on its own.
    #[must_use]
    pub fn for_transfer(&self, end: impl Fn() + Send + Sync + 'static) -> Self {
        let Holder { class, principal } = self.holder();
        self.0.pool.account(principal, class, end)
    }

    /// Makes the client drop what it holds. Only the first call has an effect.
    pub fn disconnect(&self, exceeded: Exceeded) {
        if self.0.disconnected_for.set(exceeded).is_ok() {
            metrics::limit_exceeded(exceeded.limit);
            (self.0.disconnect)();
        }
    }

    /// The explanation for a client that had to give up its memory; `None` for any other client.
    #[must_use]
    pub fn reason_for_disconnection(&self) -> Option<String> {
        self.0.disconnected_for.get().map(ToString::to_string)
    }

    /// Whether large output needs a reservation before it is encoded.
    #[must_use]
    pub fn is_scarce(&self) -> bool {
        self.0.pool.is_scarce.load(Ordering::Relaxed)
    }

    /// Queues for memory.
    #[must_use]
    pub fn request(&self, bytes: usize) -> Reservation {
        let id = self
            .0
            .pool
            .change(|ledger| ledger.request(self, bytes.min(RESERVATION_BYTES_MAX) as u64));
        Reservation { account: self.clone(), id, is_granted: false }
    }

    /// Counts a copy that the node keeps while it works on a message. The client is not at fault if that takes long.
    #[must_use]
    pub fn count_copy(&self, bytes: usize) -> Reservation {
        let id = self.0.pool.change(|ledger| ledger.count_copy(self, bytes as u64));
        Reservation { account: self.clone(), id, is_granted: true }
    }

    /// Waits for memory.
    pub async fn reserve(&self, bytes: usize) -> Reservation {
        self.request(bytes).granted().await
    }

    /// Counts large output until the last slice of the result is dropped. Clients with equal output get one allocation.
    /// The bytes must not be counted already.
    #[must_use]
    pub fn share(&self, bytes: Bytes) -> Bytes {
        let ends = bytes.first_chunk::<SAMPLE_BYTES>().zip(bytes.last_chunk::<SAMPLE_BYTES>());
        let Some((first, last)) = ends.filter(|_| bytes.len() >= LARGE_BYTES) else { return bytes };
        let key = (bytes.len(), xxh3_64(first) ^ xxh3_64(last).rotate_left(1));
        self.hold(key, self.find(key, &bytes).unwrap_or(bytes))
    }

    /// As [`Self::share`], for bytes that are copied only if no other client has them.
    #[must_use]
    pub fn share_copy(&self, bytes: &[u8]) -> Bytes {
        let key = (bytes.len(), xxh3_64(bytes));
        self.hold(key, self.find(key, bytes).unwrap_or_else(|| Bytes::copy_from_slice(bytes)))
    }

    fn find(&self, key: Key, bytes: &[u8]) -> Option<Bytes> {
        let found = self.0.pool.lock().payload(key)?;
        (found.as_ptr() == bytes.as_ptr() || found == bytes).then_some(found)
    }

    fn hold(&self, key: Key, bytes: Bytes) -> Bytes {
        let pool = &self.0.pool;
        let id = pool.change(|ledger| ledger.hold(self, key, &bytes, pool.clock.now()));
        let reservation = Reservation { account: self.clone(), id, is_granted: true };
        Bytes::from_owner(Counted { bytes, _reservation: reservation })
    }
}

impl Reservation {
    /// Ready once the memory may be used.
    pub fn poll_granted(&mut self, context: &Context<'_>) -> Poll<()> {
        self.is_granted =
            self.is_granted || self.account.0.pool.lock().is_granted(self.id, context.waker());
        if self.is_granted { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Whether the memory may be used now.
    pub fn is_granted(&mut self) -> bool {
        self.poll_granted(&Context::from_waker(Waker::noop())).is_ready()
    }

    /// Waits until the memory may be used.
    pub async fn granted(mut self) -> Self {
        poll_fn(|context| self.poll_granted(context)).await;
        self
    }

    /// Whether the last poll was ready.
    pub(super) fn was_granted(&self) -> bool {
        self.is_granted
    }

    /// Keeps the reservation until the last slice of the result is dropped.
    #[must_use]
    pub fn attach(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Counted { bytes, _reservation: self })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let pool = &self.account.0.pool;
        pool.change(|ledger| ledger.release(self.id, pool.clock.now()));
    }
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl fmt::Debug for Buffers {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("Buffers")
    }
}

impl fmt::Debug for BufferAccount {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_tuple("BufferAccount").field(&self.holder()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::ClientClass::{Administrator, Backend, EndUser};
    use super::*;

    const MIB: usize = 1 << 20;

    fn pool() -> Arc<Buffers> {
        Buffers::new(Clock::system(), || 32 << 20)
    }

    fn account(pool: &Arc<Buffers>, name: impl ToString, class: ClientClass) -> BufferAccount {
        pool.account(name.to_string().into(), class, || ())
    }

    fn is_granted(reservation: &mut Reservation) -> bool {
        reservation.poll_granted(&Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn equal_output_takes_memory_once_and_similar_output_keeps_its_content() {
        let pool = pool();
        let payload = vec![7; MIB];
        let share = |user, bytes: &[u8]| account(&pool, user, EndUser).share(bytes.to_vec().into());
        let shared: Vec<_> = (0..100).map(|user| share(user, &payload)).collect();
        assert_eq!(pool.lock().used(), MIB as u64);
        let mut similar = payload;
        similar[MIB / 2] = 8;
        let other = share(0, &similar);
        assert!(other == similar);
        assert_eq!(pool.lock().used(), 2 * MIB as u64);
        drop((shared, other));
        assert_eq!(pool.lock().used(), 0);
        assert_eq!(pool.used_by("0"), 0);
    }

    #[test]
    fn greedy_users_delay_no_backend_and_a_new_user_by_one_round() {
        for users in [1, 100] {
            let pool = pool();
            let request = |user| account(&pool, user % users, EndUser).request(MIB);
            let mut greedy: Vec<_> = (0..2_000).map(request).collect();
            for class in [Backend, Administrator] {
                assert!(is_granted(&mut account(&pool, "service", class).request(MIB)));
            }
            let mut new = account(&pool, "new", EndUser).request(MIB);
            while !is_granted(&mut new) {
                assert!(pool.lock().used() <= 32 << 20);
                let done = greedy.iter_mut().position(is_granted).unwrap();
                greedy.remove(done);
            }
            assert!(2_000 - greedy.len() <= users + 1);
            drop((greedy, new));
            assert!(!pool.lock().has_waiting() && !account(&pool, "", EndUser).is_scarce());
        }
    }

    #[test]
    fn output_of_end_users_beyond_the_pool_delays_no_backend() {
        let pool = pool();
        let _unread = account(&pool, "ann", EndUser).share(vec![0; 40 * MIB].into());
        assert!(is_granted(&mut account(&pool, "service", Backend).request(MIB)));
        assert!(!is_granted(&mut account(&pool, "ann", EndUser).request(MIB)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_client_is_disconnected_only_while_another_one_waits() {
        let pool = pool();
        let [stalled, steady] = ["stalled", "steady"].map(|name| account(&pool, name, EndUser));
        let _held: Vec<_> = (0..23).map(|_| stalled.request(MIB)).collect();
        let _upload = steady.reserve(MIB).await;
        steady.transferred(MIB / 2);
        let review = || tokio::time::timeout(Duration::from_secs(8), Arc::clone(&pool).review());
        review().await.unwrap_err();
        assert_eq!(stalled.reason_for_disconnection(), None);
        let _waiting = stalled.request(MIB);
        review().await.unwrap_err();
        assert!(stalled.reason_for_disconnection().unwrap().contains("buffer_bytes"));
        assert_eq!(steady.reason_for_disconnection(), None);
    }

    /// The seconds for which each of a user's uploads waits beside a hundred users who stall and begin again.
    async fn waits_beside_stalling_users(bytes: usize) -> Vec<u64> {
        let (pool, clock) = (pool(), Clock::system());
        let stall = async |user: usize| {
            loop {
                let ended = Arc::new(tokio::sync::Notify::new());
                let end = Arc::clone(&ended);
                let name = (user % 100).to_string().into();
                let _held = pool.account(name, EndUser, move || end.notify_one()).request(bytes);
                ended.notified().await;
            }
        };
        let upload = async {
            let mut waits = Vec::new();
            for _ in 0..12 {
                tokio::time::sleep(Duration::from_secs(7)).await;
                let since = clock.now();
                account(&pool, "ann", EndUser).reserve(bytes).await;
                waits.push(clock.since(since).as_secs());
            }
            waits
        };
        tokio::select! {
            biased;
            _ = futures::future::join_all((0..1_000).map(stall)) => unreachable!(),
            () = Arc::clone(&pool).review() => unreachable!(),
            waits = upload => waits,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_crowd_that_stalls_delays_another_user_by_one_stall_and_later_not_at_all() {
        for bytes in [MESSAGE_BYTES_MAX, 200_000] {
            let waits = waits_beside_stalling_users(bytes).await;
            assert!(waits.iter().all(|it| *it <= 6) && waits[9..] == [0; 3], "{waits:?}");
        }
    }

    #[test]
    fn the_parallel_uploads_of_a_quick_user_pass_a_crowd_one_after_the_other() {
        let pool = pool();
        let request = |user: usize| account(&pool, user, EndUser).request(MESSAGE_BYTES_MAX);
        let mut crowd: Vec<_> = (0..100).map(request).collect();
        let parallel = [100; 3].map(request);
        // The first two of the crowd beyond the pool have the express room.
        crowd.remove(15);
        for mut upload in parallel {
            assert!(upload.is_granted());
        }
    }

    #[test]
    fn a_medium_message_passes_a_crowd_of_large_ones() {
        let pool = Buffers::new(Clock::system(), || 32 << 20);
        let request = |user: usize, bytes| {
            pool.account(user.to_string().into(), EndUser, || ()).request(bytes)
        };
        let mut crowd: Vec<_> = (0..100).map(|user| request(user, MESSAGE_BYTES_MAX)).collect();
        assert!(!crowd[50].is_granted() && request(100, 200_000).is_granted());
    }
}
