//! Which sessions are connected to this node.

mod expired;
mod movable;
mod outboxes;
mod registration;
mod settling;
#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use registration::LockNews;
pub(crate) use registration::{Notice, Notices, Registration};
pub use settling::SettleRequest;

use crate::delivery::fanout::outbox::Outbox;
use crate::diagnosis::disconnections::Disconnections;
use crate::session::calls::pending::Asker;
use crate::session::calls::pending::{Asked, PendingCalls};
use quorate_domain::effect::{ChangedSession, SessionChange};
use quorate_domain::id::{NodeId, SessionId};
use quorate_domain::machine::Machine;
use quorate_domain::session::profile::Profile;
use quorate_domain::session::record::Session;
use quorate_domain::trees::SessionTree;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::requests::{CallAnswer, CallOutcome, SessionCall};
use quorate_runtime::entropy::HashMap;

/// Clients are asked to use another node in steps of this length.
const LEAVE_INTERVAL: Duration = Duration::from_millis(20);
/// When no client has left for so long, the others will not either.
const LEAVE_SILENCE: Duration = Duration::from_millis(600);

/// All calls of a session have one mailbox.
const CALLS: &str = "";

/// The sessions whose connections this node holds.
#[derive(Debug)]
pub struct Registry {
    node: NodeId,
    sessions: Mutex<HashMap<SessionId, Entry>>,
    /// Notified when the last session has left.
    emptied: Notify,
    /// What the clients have to answer.
    calls: PendingCalls<SessionCall, CallAnswer>,
    /// The number of the next call.
    next_call: AtomicU64,
    changes_of_rules: AtomicU64,
    /// Starts the task that spreads sessions over the members.
    pub(crate) rebalancing: Once,
    pub(crate) disconnections: Disconnections,
}

#[derive(Debug)]
struct Entry {
    epoch: u32,
    news: watch::Sender<News>,
    /// Its client answers calls.
    takes_calls: bool,
    /// Notified when there is a call. Its address tells this entry from others of the same session.
    called: Arc<Notify>,
    tree: Option<KnownTree>,
    /// When it arrived, if its client may be asked to move to a less busy node.
    movable_since: Option<Instant>,
    /// Where its events of the cluster's log wait.
    outbox: Weak<Outbox>,
    /// Its connection has not taken it yet.
    settle_request: Option<SettleRequest>,
}

/// Where a session sees topics, by one version of the branch mappings and of the rules, and one state of its properties.
#[derive(Debug, Clone)]
struct KnownTree {
    version: (u32, u64),
    profile: Arc<Profile>,
    tree: Option<Arc<SessionTree>>,
}

/// News of a session for its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct News {
    /// Why it is to end.
    ending: Option<Ending>,
    /// Raised when the session's roles, delivery or selections may have changed.
    record: u32,
    /// Raised when the session may have got a lock for which it waited.
    locks: u32,
    /// The client is to use another node.
    leave: bool,
    /// The same for a moment only, because other nodes have fewer sessions.
    rebalance: bool,
}

impl News {
    fn is_leaving(&self) -> bool {
        self.leave || self.rebalance
    }
}

/// Why a connection is to end, and what becomes of the session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ending {
    /// The code that the client receives.
    pub code: ErrorCode,
    /// When the client may connect again, in milliseconds.
    pub retry_ms: u32,
    /// The log has it already, as the session was moved or closed: nothing is to be proposed.
    pub already_recorded: bool,
}

impl Registry {
    /// An empty registry of the node `node`.
    #[must_use]
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            node,
            sessions: Mutex::default(),
            emptied: Notify::new(),
            calls: PendingCalls::default(),
            // A client may answer a call of another node or an earlier start. JavaScript reads 53 bits.
            next_call: AtomicU64::new(quorate_runtime::entropy::number().unwrap_or(1) >> 12),
            changes_of_rules: AtomicU64::new(0),
            rebalancing: Once::new(),
            disconnections: Disconnections::default(),
        }
    }

    /// Asks every client to use another node, all of them `within` this time, and waits until none is left, or none has
    /// left for [`LEAVE_SILENCE`]: no other node may be there. One after the other: the node that takes them over serves
    /// each without a pause.
    pub(crate) async fn leave(&self, within: Duration) {
        let steps = within.as_millis() / LEAVE_INTERVAL.as_millis();
        let most = self.len() / usize::try_from(steps).unwrap_or(1).max(1) + 1;
        let (mut left, mut silence) = (usize::MAX, Duration::ZERO);
        loop {
            let emptied = self.emptied.notified();
            {
                let sessions = self.lock();
                let before = std::mem::replace(&mut left, sessions.len());
                silence = if left < before { Duration::ZERO } else { silence + LEAVE_INTERVAL };
                if left == 0 || silence >= LEAVE_SILENCE {
                    return;
                }
                let asked = |entry: &&Entry| entry.news.borrow().leave;
                for entry in sessions.values().filter(|entry| !asked(entry)).take(most) {
                    entry.news.send_modify(|news| news.leave = true);
                }
            }
            // Others may have come meanwhile.
            let _emptied = tokio::time::timeout(LEAVE_INTERVAL, emptied).await;
        }
    }

    /// The client of this session is being asked to use another node.
    pub(crate) fn is_leaving(&self, session: SessionId) -> bool {
        self.lock().get(&session).is_some_and(|entry| entry.news.borrow().is_leaving())
    }

    /// Sessions connected here.
    #[must_use]
    #[expect(clippy::len_without_is_empty, reason = "callers report or compare the number")]
    pub fn len(&self) -> usize {
        self.lock().len()
    }

    /// A connection of this session is here.
    pub(crate) fn has(&self, session: SessionId) -> bool {
        self.lock().contains_key(&session)
    }

    /// Ends a connection that keeps memory from others. Its client can resume the session.
    pub(crate) fn disconnect(&self, session: SessionId, epoch: u32) {
        if let Some(entry) = self.lock().get(&session).filter(|entry| entry.epoch == epoch) {
            entry.end(Ending {
                code: ErrorCode::Overloaded,
                retry_ms: 1_000,
                already_recorded: false,
            });
        }
    }

    /// Registers a connection of a session; an earlier one of a lower epoch is ended. None: a connection of
    /// this or a higher epoch is registered already.
    #[must_use]
    pub(crate) fn register(
        self: &Arc<Self>,
        session: SessionId,
        epoch: u32,
    ) -> Option<Registration> {
        let (sender, news) = watch::channel(News::default());
        let mut sessions = self.lock();
        if let Some(earlier) = sessions.get(&session) {
            if earlier.epoch >= epoch {
                return None;
            }
            earlier.end_anyway(Ending::taken_over());
            self.calls.end(session, CALLS);
        }
        let called = Arc::new(Notify::new());
        let (takes_calls, tree) = (false, None);
        let entry = Entry {
            epoch,
            news: sender,
            takes_calls,
            called: Arc::clone(&called),
            tree,
            movable_since: None,
            outbox: Weak::new(),
            settle_request: None,
        };
        sessions.insert(session, entry);
        drop(sessions);
        let registry = Arc::clone(self);
        Some(Registration { registry, session, news, called })
    }

    /// The tree in which a session sees topics in this state; none: the topic tree. That of a session which is connected
    /// here is remembered, since to find it takes a comparison with the filters of all branch mappings.
    pub(crate) fn tree_of(&self, view: &Machine, session: &Session) -> Option<Arc<SessionTree>> {
        let (trees, profile) = (view.configuration().trees(), session.profile());
        if trees.is_empty() {
            return None;
        }
        let find = || view.configuration().tree_of(session, view.sessions());
        // A disconnected session may still have an entry, and sees topics by roles that its profile does not have yet.
        if session.detached_at_ms().is_some() {
            return find();
        }
        let version = (trees.version(), view.configuration().security().version());
        let known = self.lock().get(&session.id()).and_then(|entry| entry.tree.clone());
        if let Some(known) = known
            && known.version == version
            && Arc::ptr_eq(&known.profile, profile)
        {
            return known.tree;
        }
        let tree = find();
        if let Some(entry) = self.lock().get_mut(&session.id()) {
            let profile = Arc::clone(profile);
            entry.tree = Some(KnownTree { version, profile, tree: tree.clone() });
        }
        tree
    }

    /// Has the client of a session answer something.
    ///
    /// # Errors
    /// [`CallOutcome`]: it has not received it.
    pub(crate) fn call(
        &self,
        session: SessionId,
        call: SessionCall,
        asker: Asker<'_>,
    ) -> Result<Asked<'_, SessionCall, CallAnswer>, CallOutcome> {
        // A connection that ends meanwhile ends the call too.
        let mut sessions = self.lock();
        // One that is about to leave may do so at any moment.
        let entry = sessions.get_mut(&session).filter(|entry| !entry.news.borrow().is_leaving());
        let entry = entry.ok_or(CallOutcome::NotConnected)?;
        if !entry.takes_calls {
            return Err(CallOutcome::NotTaken);
        }
        // A move would lose the calls that it works on.
        entry.movable_since = None;
        let number = self.next_call.fetch_add(1, Ordering::Relaxed);
        let asked = self.calls.ask(session, CALLS, number, call, asker).ok_or(CallOutcome::Busy)?;
        entry.called.notify_one();
        Ok(asked)
    }

    /// Passes the calls that the client of a session has not received to `take`, for as long as that asks for more.
    pub(crate) fn take_calls(
        &self,
        session: SessionId,
        take: impl FnMut(u64, SessionCall) -> bool,
    ) {
        self.calls.take_while(session, CALLS, take);
    }

    /// Reminds the connection of a session of the calls that it has left waiting.
    pub(crate) fn call_again(&self, session: SessionId) {
        if let Some(entry) = self.lock().get(&session) {
            entry.called.notify_one();
        }
    }

    /// The client of a session does not receive a call after all.
    pub(crate) fn withhold(&self, session: SessionId, call: u64) {
        self.calls.withhold(session, CALLS, call);
    }

    /// The client of a session has answered a call.
    pub(crate) fn answered(&self, session: SessionId, call: u64, answer: CallAnswer) {
        // Nobody waits for one that took too long.
        let _waited = self.calls.answer(session, CALLS, call, answer);
    }

    /// A session changed in the log: its connection here is ended if the session is elsewhere now. `view`
    /// returns the newest state, for what the change does not contain.
    pub(crate) fn changed(&self, changed: &ChangedSession, view: impl FnOnce() -> Machine) {
        let ChangedSession { session, epoch, profile, change, .. } = changed;
        let sessions = self.lock();
        let Some(entry) = sessions.get(session) else { return };
        match change {
            // The same epoch is this connection, and a lower one is an earlier change.
            SessionChange::Moved { .. } | SessionChange::Opened => {
                if *epoch > entry.epoch {
                    entry.end(Ending::taken_over());
                }
            }
            SessionChange::Changed { before } => {
                if before.roles != profile.roles
                    || before.principal != profile.principal
                    || before.properties != profile.properties
                {
                    entry.record_changed();
                }
            }
            SessionChange::Closed(reason) => entry.end(Ending {
                code: crate::session::refusal::close_reason(*reason),
                retry_ms: 0,
                already_recorded: true,
            }),
            // The session may have been claimed again since.
            SessionChange::Detached => self.compare(*session, entry, &view()),
        }
    }

    /// What this session receives may have been changed by others.
    pub(crate) fn selected(&self, session: SessionId) {
        if let Some(entry) = self.lock().get(&session) {
            entry.record_changed();
        }
    }

    /// What sessions may do may have changed. This wakes no connection.
    pub(crate) fn count_change_of_rules(&self) {
        self.changes_of_rules.fetch_add(1, Ordering::Release);
    }

    /// A connection compares this count before each request, so that it never uses rights that the node knows to be outdated.
    pub(crate) fn changes_of_rules(&self) -> u64 {
        self.changes_of_rules.load(Ordering::Acquire)
    }

    pub(crate) fn connected<T: FromIterator<SessionId>>(&self) -> T {
        self.lock().keys().copied().collect()
    }

    /// A session that waited for a lock holds it now.
    pub(crate) fn locked(&self, session: SessionId) {
        if let Some(entry) = self.lock().get(&session) {
            entry.news.send_modify(|news| news.locks = news.locks.wrapping_add(1));
        }
    }

    /// For a wait until the session gets a lock; none if it is not connected here.
    pub(crate) fn locks(&self, session: SessionId) -> Option<LockNews> {
        self.lock().get(&session).map(|entry| {
            let news = entry.news.subscribe();
            let seen = news.borrow().locks;
            LockNews { news, seen }
        })
    }

    /// Compares every connection here with the newest state, after changes of sessions were missed, and ends
    /// those whose session is elsewhere or closed.
    pub(crate) fn compare_all(&self, view: impl FnOnce() -> Machine) {
        // The state is taken under the lock, so that it is newer than each registration.
        let sessions = self.lock();
        let view = view();
        for (session, entry) in sessions.iter() {
            self.compare(*session, entry, &view);
            entry.all_may_have_changed();
        }
    }

    fn compare(&self, session: SessionId, entry: &Entry, view: &Machine) {
        let ending = match view.session(session) {
            // Why it ended is no longer known.
            None => Ending { code: ErrorCode::NoSuchSession, retry_ms: 0, already_recorded: true },
            Some(record) if record.epoch() > entry.epoch || record.host() != self.node => {
                Ending::taken_over()
            }
            Some(record) if record.detached_at_ms().is_some() => Ending::detached(),
            Some(_) => return,
        };
        entry.end(ending);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<SessionId, Entry>> {
        self.sessions.lock()
    }
}

impl Entry {
    /// Ends the connection; the first reason is kept.
    fn end(&self, ending: Ending) {
        self.news.send_if_modified(|news| {
            news.ending.is_none().then(|| news.ending = Some(ending)).is_some()
        });
    }

    /// Ends the connection for this reason, whatever the first one was.
    fn end_anyway(&self, ending: Ending) {
        self.news.send_modify(|news| news.ending = Some(ending));
    }

    fn all_may_have_changed(&self) {
        self.news.send_modify(|news| {
            news.record = news.record.wrapping_add(1);
            news.locks = news.locks.wrapping_add(1);
        });
    }

    fn record_changed(&self) {
        self.news.send_modify(|news| news.record = news.record.wrapping_add(1));
    }
}

impl Ending {
    fn taken_over() -> Self {
        Self { code: ErrorCode::TakenOver, retry_ms: 0, already_recorded: true }
    }

    /// Others wait for the client, and it sends nothing. If it was only paused, it resumes.
    pub(crate) fn silent() -> Self {
        Self { code: ErrorCode::Deadline, retry_ms: 0, already_recorded: false }
    }

    /// The cluster considered this node lost. The client resumes, here or elsewhere.
    fn detached() -> Self {
        Self { code: ErrorCode::Inquorate, retry_ms: 0, already_recorded: true }
    }
}
