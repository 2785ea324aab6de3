//! State shared by the handles of a client and its task.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore, oneshot, watch};
use tokio::time::Instant;

use super::completion::Completions;
use super::config::ClientConfig;
use super::connection::state::{ConnectionState, Counters, Statistics};
use super::deliveries::backlog::Backlog;
use super::deliveries::{StreamKind, SubscriptionState};
use super::error::SessionEnded;
use super::outbox::{Outbox, Window};
use super::renewal::Renewal;
use super::sessions::calls::CallReceivers;
use quorate_model::id::{ClusterId, Lineage, SessionId};
use quorate_model::topic::path::TopicPath;
use quorate_model::topic::replicated::ReplicatedTopics;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::handshake::{
    LocalBranches, NodeAddress, SECRET_BYTES, SessionLimits, Verdict, Welcome,
};
use quorate_protocol::read::{Answer, Level, Query, Read};
use quorate_runtime::clock::{Clock, milliseconds};

/// Limit of clean-up commands that wait for a place in the window; further ones are dropped, and
/// the cluster keeps their selections and locks until the session ends.
const CLEANUPS_MAX: usize = 16_384;

/// Limit of remembered nodes that the newest welcome has not named.
const ABSENT_NODES_MAX: usize = 8;

/// Content of the newest welcome.
#[derive(Debug, Clone)]
pub(super) struct Facts {
    pub(super) session: SessionId,
    pub(super) cluster: ClusterId,
    pub(super) lineage: Lineage,
    pub(super) node: Arc<str>,
    pub(super) nodes: Vec<NodeAddress>,
    /// The nodes that only earlier welcomes have named, the most recent first. A welcome omits members that are down or
    /// still starting, so after a restart of the cluster it may name a single node.
    pub(super) absent: Vec<NodeAddress>,
    pub(super) limits: SessionLimits,
    /// The newest secret, and the one before it: a move that was given up may have been carried out
    /// after all; the cluster then accepts only the older one.
    pub(super) secrets: [[u8; SECRET_BYTES]; 2],
    /// The lineage of the node's local log, if not all topics are replicated.
    pub(super) local: Option<Lineage>,
    /// Secrets that were refused since the newest welcome.
    refused: u8,
}

impl Facts {
    pub(super) fn new(welcome: &Welcome) -> Self {
        Self {
            session: welcome.session,
            cluster: welcome.cluster,
            lineage: welcome.lineage,
            node: welcome.node.as_str().into(),
            nodes: welcome.nodes.clone(),
            absent: Vec::new(),
            limits: welcome.limits,
            secrets: [welcome.secret; 2],
            local: welcome.local.as_ref().map(|local| local.lineage),
            refused: 0,
        }
    }

    pub(super) fn renew(&mut self, welcome: &Welcome, shown: [u8; SECRET_BYTES]) {
        let is_absent = |known: &NodeAddress| welcome.nodes.iter().all(|it| it.name != known.name);
        let known = self.nodes.drain(..).chain(self.absent.drain(..));
        let absent = known.filter(is_absent).take(ABSENT_NODES_MAX).collect();
        *self = Self { secrets: [welcome.secret, shown], absent, ..Self::new(welcome) };
    }

    /// Switches to the other secret after a node has refused one. Returns `false` if no untried secret
    /// is left.
    pub(super) fn rotate_secret(&mut self) -> bool {
        let [newest, older] = &self.secrets;
        let another = self.refused == 0 && newest != older;
        self.refused += 1;
        self.secrets.swap(0, 1);
        another
    }
}

pub(super) struct Shared {
    pub(super) config: ClientConfig,
    pub(super) clock: Clock,
    created: Instant,
    /// Equal on all nodes, for the life of the session.
    pub(super) replicated: ReplicatedTopics,
    pub(super) outbox: Mutex<Outbox>,
    pub(super) deliveries: Mutex<SubscriptionState>,
    pub(super) backlog: Arc<Backlog>,
    pub(super) facts: Mutex<Facts>,
    cleanups: Mutex<Vec<ClientCommand>>,
    /// One semaphore for each lock that a caller has asked for. The cluster sees only one session, so
    /// this client's callers exclude each other here.
    locks: Mutex<BTreeMap<TopicPath, Arc<Semaphore>>>,
    /// The handlers of requests and notifications.
    receivers: Mutex<CallReceivers>,
    renewal: Mutex<Renewal>,
    /// Keeps the callers that wait for a connection or for room in order. Only the first of them waits at the window.
    pub(super) held_commands: tokio::sync::Mutex<()>,
    /// Places for unanswered commands.
    pub(super) window: Window,
    /// Places for unanswered reads.
    pub(super) reads: Semaphore,
    /// Places for unanswered requests to other clients.
    pub(super) requests: Semaphore,
    /// Notified when the outbox has something to send.
    pub(super) to_send: Notify,
    /// Notified when a local stream has events to deliver.
    pub(super) to_deliver: Notify,
    pub(super) state: watch::Sender<ConnectionState>,
    /// Set when the close begins. Each worker holds a receiver until it has finished its jobs.
    pub(super) closing: watch::Sender<bool>,
    /// Set when the client is to end.
    pub(super) stop: watch::Sender<bool>,
    pub(super) counters: Counters,
    /// Set while a hello has reported the session's position to another node.
    moving: watch::Sender<bool>,
}

/// While it exists, nothing is read from the open connection and no command is sent over it.
#[derive(Debug)]
pub(super) struct DeliveryPause<'a>(&'a watch::Sender<bool>);

impl Drop for DeliveryPause<'_> {
    fn drop(&mut self) {
        self.0.send_replace(false);
    }
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Client")
            .field("session", &self.facts().session)
            .field("state", &*self.state.borrow())
            .finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A panic elsewhere must not cause one in the caller's program.
    mutex.lock()
}

impl Shared {
    pub(super) fn new(config: ClientConfig, welcome: &Welcome) -> Self {
        let facts = Facts::new(welcome);
        let window = Window::new(config.window, facts.limits.in_flight_max);
        let reads = facts.limits.reads_max.clamp(1, 1_024);
        let from = config.from.map(|from| from.position);
        let backlog = Arc::new(Backlog::of_chunks(config.event_batches));
        let mut deliveries =
            SubscriptionState::new(config.retain_values, facts.lineage, from, Arc::clone(&backlog));
        if config.progress {
            deliveries.pass_progress_on();
        }
        if let Verdict::Reset { reason, position } = welcome.verdict {
            deliveries.refuse_start(position, reason);
        }
        let mut outbox = Outbox::new();
        let last = welcome.local.as_ref().map(|local| local.last_request);
        outbox.use_local_log(last, true, 0, &mut Completions::default());
        let replicated = welcome.local.as_ref().map(LocalBranches::replicated).unwrap_or_default();
        Self {
            replicated,
            outbox: Mutex::new(outbox),
            deliveries: Mutex::new(deliveries),
            backlog,
            cleanups: Mutex::default(),
            locks: Mutex::default(),
            receivers: Mutex::default(),
            renewal: Mutex::default(),
            held_commands: tokio::sync::Mutex::default(),
            window,
            reads: Semaphore::new(reads as usize),
            requests: Semaphore::new(reads as usize),
            to_send: Notify::new(),
            to_deliver: Notify::new(),
            state: watch::Sender::new(ConnectionState::Connected { node: Arc::clone(&facts.node) }),
            closing: watch::Sender::new(false),
            stop: watch::Sender::new(false),
            counters: Counters::default(),
            moving: watch::Sender::new(false),
            facts: Mutex::new(facts),
            clock: Clock::system(),
            created: Clock::system().now(),
            config,
        }
    }

    pub(super) fn outbox(&self) -> MutexGuard<'_, Outbox> {
        lock(&self.outbox)
    }

    pub(super) fn deliveries(&self) -> MutexGuard<'_, SubscriptionState> {
        lock(&self.deliveries)
    }

    pub(super) fn facts(&self) -> MutexGuard<'_, Facts> {
        lock(&self.facts)
    }

    pub(super) fn receivers(&self) -> MutexGuard<'_, CallReceivers> {
        lock(&self.receivers)
    }

    pub(super) fn renewal(&self) -> MutexGuard<'_, Renewal> {
        lock(&self.renewal)
    }

    /// The milliseconds since the client was created.
    pub(super) fn age_ms(&self) -> u64 {
        milliseconds(self.clock.since(self.created))
    }

    /// Sends a read of the library's own, without a time limit. Returns `None` if the session ends first.
    pub(super) async fn ask_node(&self, query: Query) -> Option<Answer> {
        let _place = self.reads.acquire().await;
        let read = Read { level: Level::Local, at_least: None, deadline_ms: None, query };
        let (sender, reply) = oneshot::channel();
        self.outbox().read(read, sender, self.clock.now()).ok()?;
        self.to_send.notify_one();
        Some(reply.await.ok()?.ok()?.answer)
    }

    /// Freezes the session's position.
    pub(super) fn pause_delivery(&self) -> DeliveryPause<'_> {
        self.moving.send_replace(true);
        DeliveryPause(&self.moving)
    }

    /// Waits while delivery is paused.
    pub(super) async fn is_delivering(&self) {
        if *self.moving.borrow() {
            // The sender lives as long as `self`.
            let _ = self.moving.subscribe().wait_for(|moving| !moving).await;
        }
    }

    pub(super) fn statistics(&self) -> Statistics {
        self.counters.read()
    }

    pub(super) fn ended(&self) -> Option<Arc<SessionEnded>> {
        self.state.borrow().ended()
    }

    /// Ends a local stream of events and, when the window has room, its selection in the cluster.
    pub(super) fn unsubscribe(&self, subscription: u64) {
        let Some(sort) = self.deliveries().unsubscribe(subscription) else { return };
        let command = match sort {
            StreamKind::Topics(_) => ClientCommand::Select {
                scope: scope_of(subscription),
                selector: "?.*//".to_owned(),
                select: false,
            },
            StreamKind::Session => return,
            StreamKind::Listener => ClientCommand::Unlisten { listener: subscription as u32 },
        };
        self.clean_up(command);
    }

    /// The semaphore at which this client's callers queue for a lock.
    pub(super) fn turn_for(&self, name: &TopicPath) -> Arc<Semaphore> {
        let mut locks = lock(&self.locks);
        Arc::clone(locks.entry(name.clone()).or_insert_with(|| Arc::new(Semaphore::new(1))))
    }

    /// A caller no longer needs the lock, and has given its turn back.
    pub(super) fn forget_turn(&self, name: &TopicPath) {
        let mut locks = lock(&self.locks);
        // The others hold a reference each.
        if locks.get(name).is_some_and(|turn| Arc::strong_count(turn) == 1) {
            locks.remove(name);
        }
    }

    /// Sends a command without a waiter, when the window has room.
    pub(super) fn clean_up(&self, command: ClientCommand) {
        if self.config.renew_session {
            self.renewal().registrations.record(&command, None);
        }
        let mut cleanups = lock(&self.cleanups);
        if cleanups.len() < CLEANUPS_MAX {
            cleanups.push(command);
        }
        drop(cleanups);
        self.to_send.notify_one();
    }

    /// Takes a clean-up command if there is one; the caller has a place in the window for it.
    pub(super) fn take_cleanup(&self) -> Option<ClientCommand> {
        lock(&self.cleanups).pop()
    }

    pub(super) fn has_cleanups(&self) -> bool {
        !lock(&self.cleanups).is_empty()
    }

    /// The session is over: every waiting call gets the reason, every stream ends.
    pub(super) fn end(&self, reason: SessionEnded) {
        let reason = Arc::new(reason);
        let mut completions = Completions::default();
        self.outbox().end(&reason, &mut completions);
        self.state.send_replace(ConnectionState::Ended(Arc::clone(&reason)));
        self.deliveries().end();
        self.receivers().end();
        // Callers that wait for a place get an error.
        self.window.places().close();
        self.reads.close();
        self.requests.close();
        completions.deliver();
    }
}

/// The scope of the selections of one local stream of events.
pub(super) fn scope_of(subscription: u64) -> String {
    format!("stream-{subscription}")
}
