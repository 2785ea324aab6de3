//! The decision which messages the queue keeps for the sessions and remainders that wait.
//!
//! Messages are offered in the order of their positions, first the queued ones and then new ones. Each waiter takes its
//! unacknowledged messages until it has reached its limits. The queue keeps a message if at least one waiter takes it.
//!
//! A session is loaded only when a message has one of its keys. Of a crowd with the same key only the first few are, and further
//! ones while nobody has taken the message. Those count the messages that have passed meanwhile by their paths.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use super::filters::Key;
use super::room::Room;
use super::subscribers::{Listed, Subscribers};
use super::waiter::{Facts, Owner, Surroundings, Taken, Waiter};
use quorate_domain::id::{Index, Position, SessionId};
use quorate_domain::machine::Machine;
use quorate_domain::session::messaging::queue::QueuedMessage;
use quorate_domain::session::record::Session;
use quorate_domain::topic::path::TopicPath;

/// Work is counted in comparisons of a message with one subscription. A message and a subscription cost so much themselves.
const WORK_PER_ITEM: usize = 10;
/// Work after which other tasks take their turn.
const WORK_PER_TURN: usize = 8_192;
/// The sessions of a key that are loaded even if another one takes the message.
const LOADED_MIN: usize = 32;

#[derive(Debug)]
pub(super) struct Waiters<'a> {
    node: &'a dyn Surroundings,
    subscribers: &'a Subscribers,
    all: Vec<Waiter<'a>>,
    loaded: BTreeSet<SessionId>,
    groups: BTreeMap<Key, Group<'a>>,
    /// The kept messages that sessions which are not loaded may want, each with the bytes of those up to it.
    passed: BTreeMap<TopicPath, Vec<(Position, u64)>>,
    /// The number of each principal.
    principals: BTreeMap<&'a str, usize>,
    taken_max: Taken,
    room: Room,
    /// The places in `all` of those that wait for the message at hand.
    wanting: Vec<usize>,
    pub(super) overflow: Overflow,
    /// The overflows of sessions that the log does not have yet.
    pub(super) unrecorded: BTreeMap<SessionId, u64>,
    /// The loaded sessions whose overflow has been noted.
    noted: BTreeSet<SessionId>,
    pub(super) work: usize,
    /// The sessions that were found to take no more, which the next round will look at again.
    pub(super) searched: usize,
    /// The work at the end of the last turn.
    turn: usize,
}

/// New messages that the queue had no room for.
#[derive(Debug, Default)]
pub(super) struct Overflow {
    pub(super) messages: u64,
    /// A disconnected session that waits for one of them.
    pub(super) session: Option<SessionId>,
}

/// Where a message comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Offer {
    /// The queue has it, so it needs no further room.
    Queued,
    New,
    /// It is new, and no command can hold it.
    TooLarge,
}

/// Those that have one key.
#[derive(Debug, Default)]
struct Group<'a> {
    /// The loaded ones, by their places in `all`. A remainder has no subscription.
    members: Vec<(usize, Option<Listed<'a>>)>,
    /// The last session of the index that has been looked at, and whether it has no further one.
    last: Option<SessionId>,
    is_scanned: bool,
    /// Sessions that are not loaded, because they have acknowledged the messages up to a later position.
    later: BinaryHeap<Reverse<(Position, SessionId)>>,
    /// Sessions that are not loaded, because they take no more. The first `noted` have a record of that.
    full: Vec<SessionId>,
    noted: usize,
    /// The paths in `passed` that have this key.
    paths: BTreeSet<TopicPath>,
}

/// The message at hand.
struct Offered<'a> {
    message: &'a QueuedMessage,
    facts: Facts,
    keys: Vec<Key>,
    offer: Offer,
}

impl<'a> Waiters<'a> {
    /// None yet.
    pub(super) fn new(
        node: &'a dyn Surroundings,
        subscribers: &'a Subscribers,
        room: Room,
    ) -> Self {
        Self {
            node,
            subscribers,
            all: Vec::new(),
            loaded: BTreeSet::new(),
            groups: BTreeMap::new(),
            passed: BTreeMap::new(),
            principals: BTreeMap::new(),
            taken_max: node.taken_max(),
            room,
            wanting: Vec::new(),
            overflow: Overflow::default(),
            unrecorded: BTreeMap::new(),
            noted: BTreeSet::new(),
            work: 0,
            searched: 0,
            turn: 0,
        }
    }

    pub(super) async fn add_remainders(&mut self) {
        for remainder in self.subscribers.sessions.all_remainders() {
            let waiter =
                self.waiter(Owner::Remainder { after: remainder.after }, &remainder.principal);
            let group = self.groups.entry(Key::of_member(remainder.since)).or_default();
            group.members.push((self.all.len(), None));
            self.all.push(waiter);
            self.share_thread().await;
        }
    }

    pub(super) fn add_session(&mut self, id: SessionId) {
        if let Some((waiter, keys)) = self.load(id) {
            self.keep(id, waiter, keys);
        }
    }

    /// Whether one of the added sessions would be sent a message, whatever its limits.
    pub(super) fn is_wanted(&mut self, message: &QueuedMessage) -> bool {
        self.offered(message, Offer::Queued).is_some_and(|it| self.find_wanting(&it) > 0)
    }

    /// Whether the queue keeps a message.
    pub(super) async fn take(&mut self, message: &QueuedMessage, offer: Offer) -> bool {
        self.share_thread().await;
        let Some(offered) = self.offered(message, offer) else { return false };
        for key in &offered.keys {
            while self.groups.get(key).is_none_or(|it| it.members.len() < LOADED_MIN)
                && let Some(id) = self.next_open(*key, message.position).await
            {
                self.add_session(id);
            }
        }
        self.find_wanting(&offered);
        let mut wanting = self.wanting.iter().filter_map(|place| self.all.get(*place));
        let payer = wanting.find(|it| self.can_pay(it, &offered)).map(|it| it.principal);
        let payer = match payer {
            None => self.search_payer(&offered).await,
            found => found,
        };
        match payer {
            Some(principal) => self.charge(&offered, principal),
            None => self.note_overflows(&offered).await,
        }
        payer.is_some()
    }

    pub(super) async fn share_thread(&mut self) {
        if self.work >= self.turn + WORK_PER_TURN {
            self.turn = self.work;
            tokio::task::yield_now().await;
        }
    }

    /// `None` if nobody can want the message.
    fn offered<'m>(&mut self, message: &'m QueuedMessage, offer: Offer) -> Option<Offered<'m>> {
        self.work += WORK_PER_ITEM;
        let mut keys = Some(self.subscribers.matching(message)).filter(|it| !it.is_empty())?;
        let facts = Facts::of(message, self.node.wall_ms());
        if facts.is_exceptional() {
            let exceptional = keys.into_iter().map(Key::exceptional);
            keys = exceptional.filter(|key| self.subscribers.has(*key)).collect();
        }
        let is_retained = || !message.transient && self.node.is_present(message);
        let may_be_wanted = !keys.is_empty() && (!facts.has_qos_0() || is_retained());
        may_be_wanted.then_some(Offered { message, facts, keys, offer })
    }

    /// Finds the loaded waiters that want a message; gives their number.
    fn find_wanting(&mut self, offered: &Offered<'_>) -> usize {
        let Offered { message, facts, keys, .. } = offered;
        self.wanting.clear();
        let groups = keys.iter().filter_map(|key| self.groups.get(key));
        for (place, listed) in groups.flat_map(|group| &group.members) {
            self.work += 1;
            if let Some(waiter) = self.all.get_mut(*place)
                && waiter.offered != message.position
                && waiter.wants(message, facts, listed.as_ref())
            {
                waiter.offered = message.position;
                self.wanting.push(*place);
            }
        }
        self.wanting.len()
    }

    fn can_pay(&self, waiter: &Waiter<'_>, offered: &Offered<'_>) -> bool {
        let Waiter { principal, class, taken, .. } = *waiter;
        taken.is_below(self.taken_max)
            && match offered.offer {
                Offer::Queued => true,
                Offer::New => {
                    self.room.admits(offered.message.bytes(), principal, class, taken.bytes)
                }
                Offer::TooLarge => false,
            }
    }

    /// The next session with a key that is not loaded, and whose receipts end before a position.
    async fn next_open(&mut self, key: Key, position: Position) -> Option<SessionId> {
        let subscribers = self.subscribers;
        loop {
            self.work += 1;
            self.share_thread().await;
            let group = self.groups.entry(key).or_default();
            let id = if group.later.peek().is_some_and(|Reverse((after, _))| *after < position) {
                group.later.pop().map(|Reverse((_, id))| id)?
            } else if group.is_scanned {
                return None;
            } else {
                let next = subscribers.next(key, group.last);
                (group.last, group.is_scanned) = (next, next.is_none());
                next?
            };
            match subscribers.sessions.messaging(id).map(|it| it.receipts().position) {
                _ if self.loaded.contains(&id) => {}
                Some(after) if after >= position => group.later.push(Reverse((after, id))),
                _ => return Some(id),
            }
        }
    }

    /// Loads further sessions until one takes the message; gives its principal.
    async fn search_payer(&mut self, offered: &Offered<'_>) -> Option<usize> {
        let Offered { message, facts, keys, .. } = offered;
        let literal = Key::of_filter(message.path.as_str(), |_| {});
        let is_plain = !message.path.as_str().contains(['+', '#']);
        for key in keys {
            while let Some(id) = self.next_open(*key, message.position).await {
                let is_full = is_plain && *key == literal && self.is_filled_by(&message.path, id);
                let loaded = if is_full { None } else { self.load(id) };
                if let Some((mut waiter, own)) = loaded {
                    let mut matching = own.iter().filter(|(own, _)| keys.contains(own));
                    let wants = matching.any(|(_, it)| waiter.wants(message, facts, Some(it)));
                    if !wants {
                        self.keep(id, waiter, own);
                        continue;
                    }
                    if self.can_pay(&waiter, offered) {
                        let principal = waiter.principal;
                        waiter.offered = message.position;
                        self.wanting.push(self.all.len());
                        self.keep(id, waiter, own);
                        return Some(principal);
                    }
                }
                self.groups.entry(*key).or_default().full.push(id);
                self.searched += 1;
            }
        }
        None
    }

    /// Whether the messages of one path alone fill the queue of a session that gets them. That is cheaper than loading it.
    fn is_filled_by(&self, path: &TopicPath, id: SessionId) -> bool {
        self.subscribers.sessions.messaging(id).is_some_and(|messaging| {
            let newest = messaging.subscriptions().map(|(_, it)| it.renewed).max();
            let passed =
                self.passed(path, messaging.receipts().position, newest.unwrap_or_default());
            !passed.is_below(self.taken_max)
        })
    }

    /// The messages of a path in `passed` that follow both a position and a command.
    fn passed(&self, path: &TopicPath, after: Position, since: Index) -> Taken {
        let all = self.passed.get(path).map_or(&[][..], Vec::as_slice);
        let earlier = all.partition_point(|(at, _)| *at <= after || at.index <= since);
        let bytes_of = |count: usize| all.get(..count).and_then(<[_]>::last).map_or(0, |it| it.1);
        Taken {
            messages: (all.len() - earlier) as u64,
            bytes: bytes_of(all.len()) - bytes_of(earlier),
        }
    }

    /// A session with the messages that it has taken so far, and its keys.
    fn load(&mut self, id: SessionId) -> Option<(Waiter<'a>, Vec<(Key, Listed<'a>)>)> {
        let subscribers = self.subscribers;
        let session = subscribers.sessions.get(id)?;
        let receipts = subscribers.sessions.messaging(id)?.receipts();
        let owner = Owner::Session { session, receipts, access: self.node.access_of(session) };
        let mut waiter = self.waiter(owner, session.principal());
        let mut keys = Vec::new();
        subscribers.visit_keys(id, |key, listed| keys.extend(listed.map(|it| (key, it))));
        let (mut counted, mut work) = (BTreeSet::new(), 0);
        for (key, listed) in keys.iter().filter(|(_, it)| !it.subscription.is_ended) {
            for path in self.groups.get(key).into_iter().flat_map(|group| &group.paths) {
                work += 1;
                if waiter.sees(path, listed) && counted.insert(path.as_str()) {
                    let since = listed.subscription.since;
                    waiter.taken.add(self.passed(path, receipts.position, since));
                }
            }
        }
        self.work += work + keys.len() * WORK_PER_ITEM;
        Some((waiter, keys))
    }

    fn waiter(&mut self, of: Owner<'a>, name: &'a str) -> Waiter<'a> {
        self.work += WORK_PER_ITEM;
        let next = self.principals.len();
        let principal = *self.principals.entry(name).or_insert(next);
        let class = self.node.class_of(name, of.session());
        Waiter { of, principal, class, offered: Position::START, taken: Taken::default() }
    }

    fn keep(&mut self, id: SessionId, waiter: Waiter<'a>, keys: Vec<(Key, Listed<'a>)>) {
        for (key, listed) in keys {
            let members = &mut self.groups.entry(key).or_default().members;
            // Most filters belong to one device.
            members.reserve_exact(usize::from(members.is_empty()));
            members.push((self.all.len(), Some(listed)));
        }
        self.all.push(waiter);
        self.loaded.insert(id);
    }

    /// Counts a kept message for a principal, and for all that take it.
    fn charge(&mut self, offered: &Offered<'_>, principal: usize) {
        let Offered { message, facts, keys, .. } = offered;
        let (position, bytes) = (message.position, message.bytes());
        self.room.charge(bytes, principal);
        for place in &self.wanting {
            let waiter = self.all.get_mut(*place);
            if let Some(waiter) = waiter.filter(|it| it.taken.is_below(self.taken_max)) {
                waiter.taken.add(Taken { messages: 1, bytes });
            }
        }
        let mut has_passed = false;
        for key in keys.iter().filter(|_| !facts.is_exceptional()) {
            if let Some(group) = self.groups.get_mut(key)
                && (!group.is_scanned
                    || !group.full.is_empty()
                    || group.later.peek().is_some_and(|Reverse((after, _))| *after < position))
            {
                group.paths.insert(message.path.clone());
                has_passed = true;
            }
        }
        if has_passed {
            let passed = self.passed.entry(message.path.clone()).or_default();
            passed.push((position, passed.last().map_or(0, |it| it.1) + bytes));
        }
    }

    /// The sessions that want the message at hand will not find it in the queue.
    async fn note_overflows(&mut self, offered: &Offered<'_>) {
        let wanting = self.wanting.iter().filter_map(|place| self.all.get(*place)?.of.session());
        let mut sessions: Vec<SessionId> = wanting.map(Session::id).collect();
        // The first new message names a disconnected session.
        let is_first = offered.offer != Offer::Queued && self.overflow.messages == 0;
        sessions.retain(|id| self.noted.insert(*id) || is_first);
        let mut is_wanted = !self.wanting.is_empty();
        for key in &offered.keys {
            let Some(Group { full, noted, .. }) = self.groups.get_mut(key) else { continue };
            let first = std::mem::replace(noted, full.len());
            sessions.extend(full.iter().skip(first));
            is_wanted |= !full.is_empty();
        }
        let is_new = is_wanted && offered.offer != Offer::Queued;
        self.overflow.messages += u64::from(is_new);
        let Subscribers { sessions: table, applied, .. } = self.subscribers;
        for id in sessions {
            if is_new && self.overflow.session.is_none() {
                let absent = table.get(id).filter(|it| it.detached_at_ms().is_some());
                self.overflow.session = absent.map(Session::id);
            }
            // A record covers the whole round. It reaches as far ahead as its session is behind, so a session that stays away
            // needs ever fewer records.
            if let Some(messaging) = table.messaging(id)
                && messaging.overflows_until() < Some(*applied)
            {
                let behind = applied.saturating_sub(messaging.receipts().position.index.entry());
                self.unrecorded.insert(id, applied + behind);
            }
            self.work += 1;
            self.share_thread().await;
        }
    }
}

/// The room for the queue in a state.
pub(super) fn room_of(view: &Machine) -> Room {
    let other_bytes = view.state_bytes().saturating_sub(view.sessions().queue().bytes());
    Room::new(view.configuration().state_limit(), other_bytes)
}
