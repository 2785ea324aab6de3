//! Who holds the memory for large messages, who waits for it, and who has held it for too long. The caller passes the time.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use tokio::time::Instant;

use super::BufferAccount;
use super::Holder;
use super::buffers::MESSAGE_BYTES_MAX;
use super::express::Express;
use quorate_model::limits::{ClientClass, Demand, FairShare};

/// A payload that several clients share costs less for each of them, so they get up to so many times longer.
const SHARERS_MAX: u32 = 8;

/// Reservations up to this size take separate turns, and have a little room of their own. Slow transfers of megabytes would
/// otherwise delay them beyond the timeouts of their clients.
const MEDIUM_BYTES_MAX: u64 = 256 * 1024;
const MEDIUM_ROOM_BYTES: u64 = 4 * MEDIUM_BYTES_MAX;

/// The class of a client, and whether its reservation is larger than medium.
type Lane = (ClientClass, bool);

fn lane(holder: &Holder, bytes: u64) -> Lane {
    (holder.class, bytes > MEDIUM_BYTES_MAX)
}

/// The length and a hash of a payload. Different payloads can have the same key.
pub(super) type Key = (usize, u64);

#[derive(Debug, Default)]
pub(super) struct Ledger {
    usage: Usage,
    leases: BTreeMap<u64, Lease>,
    payloads: HashMap<Key, Payload>,
    /// The waiting leases of each principal. The principals of a class take turns.
    waiting: HashMap<(Lane, Arc<str>), VecDeque<u64>>,
    rounds: BTreeMap<Lane, VecDeque<Arc<str>>>,
    express: Express,
    last_id: u64,
}

#[derive(Debug, Default)]
struct Usage {
    total: u64,
    of_end_users: u64,
    by_principal: HashMap<Arc<str>, u64>,
}

#[derive(Debug)]
struct Lease {
    account: BufferAccount,
    holder: Holder,
    bytes: u64,
    state: State,
}

impl Lease {
    /// Returns the waker of the client that has waited.
    fn begin(&mut self, usage: &mut Usage, now: Instant) -> Option<Waker> {
        usage.add(&self.holder, self.bytes);
        match std::mem::replace(&mut self.state, State::Held { since: now, payload: None }) {
            State::Waiting(waker) => waker,
            _ => None,
        }
    }
}

#[derive(Debug)]
enum State {
    Waiting(Option<Waker>),
    /// The node works on it, so it is never overdue.
    InProgress,
    Held {
        since: Instant,
        payload: Option<Key>,
    },
}

#[derive(Debug)]
struct Payload {
    bytes: Bytes,
    sharers: u32,
    /// Its first client.
    payer: Holder,
}

impl Usage {
    fn add(&mut self, Holder { class, principal }: &Holder, bytes: u64) {
        if *class == ClientClass::EndUser {
            self.of_end_users += bytes;
        }
        self.total += bytes;
        *self.by_principal.entry(Arc::clone(principal)).or_default() += bytes;
    }

    fn remove(&mut self, Holder { class, principal }: &Holder, bytes: u64) {
        if *class == ClientClass::EndUser {
            self.of_end_users -= bytes;
        }
        self.total -= bytes;
        if let Some(own) = self.by_principal.get_mut(principal) {
            *own -= bytes;
            if *own == 0 {
                self.by_principal.remove(principal);
            }
        }
    }
}

impl Ledger {
    pub(super) fn used(&self) -> u64 {
        self.usage.total
    }

    pub(super) fn used_by(&self, principal: &str) -> u64 {
        self.usage.by_principal.get(principal).copied().unwrap_or(0)
    }

    pub(super) fn used_by_all(&self) -> HashMap<Arc<str>, u64> {
        self.usage.by_principal.clone()
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.values().map(VecDeque::len).sum()
    }

    pub(super) fn payload(&self, key: Key) -> Option<Bytes> {
        self.payloads.get(&key).map(|payload| payload.bytes.clone())
    }

    /// Queues a request for memory, and returns its lease.
    pub(super) fn request(&mut self, account: &BufferAccount, bytes: u64) -> u64 {
        let holder = account.holder();
        let id = self.insert(account, holder.clone(), bytes, State::Waiting(None));
        let queue = self.waiting.entry((lane(&holder, bytes), Arc::clone(&holder.principal)));
        let queue = queue.or_insert_with(|| {
            self.rounds
                .entry(lane(&holder, bytes))
                .or_default()
                .push_back(Arc::clone(&holder.principal));
            VecDeque::new()
        });
        queue.push_back(id);
        self.offer_express(&holder);
        id
    }

    /// Only an end user's first waiting requests compete for the express room, so more of them gain nothing.
    fn offer_express(&mut self, Holder { class, principal }: &Holder) {
        for is_large in [false, true].into_iter().filter(|_| *class == ClientClass::EndUser) {
            let queue = self.waiting.get(&((*class, is_large), Arc::clone(principal)));
            if let Some(&id) = queue.and_then(VecDeque::front)
                && let Some(lease) = self.leases.get(&id)
            {
                self.express.join(id, lease.bytes);
            }
        }
    }

    /// Counts bytes that are already in memory, unless another lease has the same allocation.
    pub(super) fn hold(
        &mut self,
        account: &BufferAccount,
        key: Key,
        bytes: &Bytes,
        since: Instant,
    ) -> u64 {
        let length = bytes.len() as u64;
        let holder = account.holder();
        let payload = self.payloads.entry(key).or_insert_with(|| {
            self.usage.add(&holder, length);
            Payload { bytes: bytes.clone(), sharers: 0, payer: holder.clone() }
        });
        let is_shared = payload.bytes.as_ptr() == bytes.as_ptr();
        match is_shared {
            true => payload.sharers += 1,
            false => self.usage.add(&holder, length),
        }
        self.insert(
            account,
            holder,
            length,
            State::Held { since, payload: is_shared.then_some(key) },
        )
    }

    pub(super) fn count_copy(&mut self, account: &BufferAccount, bytes: u64) -> u64 {
        let holder = account.holder();
        self.usage.add(&holder, bytes);
        self.insert(account, holder, bytes, State::InProgress)
    }

    fn insert(&mut self, account: &BufferAccount, holder: Holder, bytes: u64, state: State) -> u64 {
        self.last_id += 1;
        self.leases.insert(self.last_id, Lease { account: account.clone(), holder, bytes, state });
        self.last_id
    }

    /// Whether a lease has its memory. Otherwise `waker` is woken when it gets it.
    pub(super) fn is_granted(&mut self, id: u64, waker: &Waker) -> bool {
        let Some(Lease { state: State::Waiting(waiting), .. }) = self.leases.get_mut(&id) else {
            return true;
        };
        *waiting = Some(waker.clone());
        false
    }

    pub(super) fn release(&mut self, id: u64, now: Instant) {
        let Some(Lease { holder, bytes, state, .. }) = self.leases.remove(&id) else { return };
        self.express.leave(id);
        match state {
            State::Waiting(_) => self.dequeue(id, holder, bytes),
            State::InProgress => self.usage.remove(&holder, bytes),
            State::Held { payload: None, since } => {
                self.usage.remove(&holder, bytes);
                if self.has_waiting() {
                    self.express.record(&holder.principal, since, now);
                    self.offer_express(&holder);
                }
            }
            State::Held { payload: Some(key), .. } => {
                let Some(payload) = self.payloads.get_mut(&key) else { return };
                payload.sharers -= 1;
                if payload.sharers == 0 {
                    self.usage.remove(&payload.payer, bytes);
                    self.payloads.remove(&key);
                }
            }
        }
    }

    fn dequeue(&mut self, id: u64, holder: Holder, bytes: u64) {
        if let Some(queue) = self.waiting.get_mut(&(lane(&holder, bytes), holder.principal))
            && let Ok(place) = queue.binary_search(&id)
        {
            queue.remove(place);
        }
    }

    /// Lets the users that were slow some time ago use the express room again.
    pub(super) fn forgive(&mut self, now: Instant) {
        self.express.forgive(now);
    }

    /// Grants the requests that fit, and returns their wakers.
    pub(super) fn grant(&mut self, pool: FairShare, now: Instant) -> Vec<Waker> {
        let mut wakers = self.grant_in_turn(pool, now);
        while let Some(id) = self.express.newest()
            && let Some(lease) = self.leases.get_mut(&id)
        {
            let (holder, bytes) = (lease.holder.clone(), lease.bytes);
            let holds_memory = self.usage.by_principal.contains_key(&holder.principal);
            if holds_memory || self.express.is_slow(&holder.principal) {
                self.express.leave(id);
            } else if self.express.grant(id, bytes) {
                wakers.extend(lease.begin(&mut self.usage, now));
                self.dequeue(id, holder, bytes);
            } else {
                break;
            }
        }
        wakers
    }

    fn grant_in_turn(&mut self, pool: FairShare, now: Instant) -> Vec<Waker> {
        let (mut wakers, express_bytes) = (Vec::new(), self.express.used());
        for ((class, is_large), round) in self.rounds.iter_mut().rev() {
            let mut passed = 0;
            while passed < round.len()
                && let Some(principal) = round.pop_front()
            {
                let key = ((*class, *is_large), principal);
                let Some(queue) = self.waiting.get_mut(&key) else { continue };
                let Some(lease) = queue.front().and_then(|id| self.leases.get_mut(id)) else {
                    self.waiting.remove(&key);
                    continue;
                };
                let own = self.usage.by_principal.get(&key.1).copied().unwrap_or(0);
                // Output is counted after it has been encoded. What end users hold beyond their part delays no higher class.
                let excess = match class {
                    ClientClass::EndUser => 0,
                    _ => (self.usage.of_end_users - express_bytes)
                        .saturating_sub(pool.end_user_capacity()),
                };
                let own_room = if !is_large && own == 0 { MEDIUM_ROOM_BYTES } else { 0 };
                let demand = Demand {
                    total: (self.usage.total - express_bytes - excess + lease.bytes)
                        .saturating_sub(own_room),
                    own: own + lease.bytes,
                };
                if pool.admits(*class, demand) {
                    wakers.extend(lease.begin(&mut self.usage, now));
                    queue.pop_front().into_iter().for_each(|id| self.express.leave(id));
                    passed = 0;
                } else if own == 0 && lease.bytes <= MESSAGE_BYTES_MAX as u64 {
                    // It keeps its turn, or smaller requests would pass it for ever.
                    round.push_front(key.1);
                    break;
                } else {
                    passed += 1;
                }
                round.push_back(key.1);
            }
        }
        wakers
    }

    /// The clients whose transfers have used up their time.
    pub(super) fn overdue(&self, now: Instant) -> Vec<BufferAccount> {
        let is_overdue = |lease: &&Lease| {
            let State::Held { since, payload } = lease.state else { return false };
            let sharers =
                payload.and_then(|key| self.payloads.get(&key)).map_or(1, |it| it.sharers);
            lease.account.pace().is_overdue(since, lease.bytes, sharers.min(SHARERS_MAX), now)
        };
        self.leases.values().filter(is_overdue).map(|lease| lease.account.clone()).collect()
    }
}
