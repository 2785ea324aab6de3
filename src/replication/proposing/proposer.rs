//! Moves commands into the log.
//!
//! One task per node. While this node leads, it puts the waiting commands, its own and those
//! forwarded by other nodes, into one entry at a time, as far as the [`Window`] has room and without
//! lingering: what arrives meanwhile forms the next entry. While another node leads, it forwards on
//! one lane. Principals take turns in both cases.
//!
//! When the leader changes or the lane breaks, everything unanswered is sent
//! again, in order per session; [`Pending`] keeps that harmless.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::impls::OneshotResponder;
use openraft::vote::leader_id_std::CommittedLeaderId;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use crate::background::quorum_watch::QuorumView;
use crate::cluster::{Lane, Peers};
use crate::consensus::network::spacing::reach;
use crate::consensus::raft_types::Commands;
use crate::consensus::state_store::Raft;
use crate::log_state::Journal;
use crate::log_state::pending::Pending;
use crate::log_state::state::AppliedState;
use crate::peer::{FrameReceiver, FrameSender};
use crate::proposing::fair_queue::{Amount, Batch, Principal};
use crate::proposing::forwarded_queue::ForwardedQueue;
use crate::proposing::log_time::LogTime;
use crate::proposing::window::Window;
use crate::status::Quorum;
use quorate_domain::command::entry::{ORIGIN_BYTES, Payload, PayloadError, Proposal};
use quorate_domain::command::entry::{put_proposal, take_proposal};
use quorate_domain::id::{NodeId, SessionId};
use quorate_domain::limits::{ENTRY_BYTES_SOFT, ENTRY_COMMANDS_MAX};
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::node::name::NodeName;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::StopSignal;
use quorate_runtime::telemetry::{event, metrics};

/// Bytes of forwarded commands that a leader holds before it stops reading from the lanes.
const FORWARDED_BYTES: usize = 16 * 1024 * 1024;
/// Commands in one forward frame.
const FORWARD_COMMANDS_MAX: usize = 8_192;
/// Pause before another attempt when the route broke without a change of leader.
const RETRY: Duration = Duration::from_millis(20);
/// How long a lane waits for a node that has just won an election to start leading.
const LEAD_WAIT: Duration = Duration::from_secs(2);
/// Frames of a forward lane: its term, then batches of commands.
const FRAME_TERM: u8 = 1;
const FRAME_COMMANDS: u8 = 2;

/// Where commands go at the moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaderRoute {
    /// No leader is known; they wait.
    Unknown,
    /// Into this node's own entries.
    Lead {
        /// The term that this node leads.
        term: u64,
    },
    /// To the leader.
    Forward { leader: u64, term: u64 },
}

/// The current route, as the Raft library sees it.
pub(crate) fn leader_route(raft: &Raft) -> LeaderRoute {
    let metrics = raft.server_metrics();
    let server = metrics.borrow_watched();
    let term = server.vote.leader_id.term;
    match server.current_leader {
        Some(leader) if leader == server.id => {
            if server.state == ServerState::Leader && server.vote.committed {
                LeaderRoute::Lead { term }
            } else {
                LeaderRoute::Unknown
            }
        }
        Some(leader) => LeaderRoute::Forward { leader, term },
        None => LeaderRoute::Unknown,
    }
}

/// Completes when the route is no longer this one.
pub(crate) async fn route_changed(raft: &Raft, from: LeaderRoute) {
    let mut server = raft.server_metrics();
    server.borrow_and_update();
    while leader_route(raft) == from {
        if server.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        server.borrow_and_update();
    }
}

/// The task that takes commands from [`Pending`] and [`Forwarded`] and brings them into the log.
#[derive(Debug)]
pub(crate) struct Proposer {
    pub(crate) pending: Arc<Pending>,
    pub(crate) forwarded: Arc<Forwarded>,
    pub(crate) raft: Raft,
    pub(crate) applied: AppliedState,
    pub(crate) journal: Journal,
    pub(crate) peers: Peers,
    pub(crate) quorum: QuorumView,
    pub(crate) log_time: LogTime,
    pub(crate) clock: Clock,
}

impl Proposer {
    /// Runs until `stop`.
    pub(crate) async fn run(self, mut stop: StopSignal) {
        tokio::select! {
            () = stop.stopped() => {}
            () = self.follow_leader() => {}
        }
        self.forwarded.close();
    }

    async fn follow_leader(&self) {
        let mut logged = LeaderRoute::Unknown;
        loop {
            let here = leader_route(&self.raft);
            self.pending.requeue_all();
            tokio::select! {
                () = route_changed(&self.raft, here) => {}
                () = self.log_leader_change(here, &mut logged) => {}
                () = async {
                    match here {
                        LeaderRoute::Unknown => std::future::pending().await,
                        LeaderRoute::Lead { term } => self.lead(term).await,
                        LeaderRoute::Forward { leader, term } => self.forward(leader, term).await,
                    }
                    self.forwarded.close();
                    self.log_time.end();
                    // The lane of a leader that leaves breaks before the next one is known.
                    tokio::time::sleep(RETRY).await;
                } => {}
            }
            self.forwarded.close();
            self.log_time.end();
        }
    }

    /// Logs each new leader, and never returns. A broken lane to the same leader is not logged. Nor
    /// is the leader that a start finds on its own disk, until there is a sign of it.
    async fn log_leader_change(&self, here: LeaderRoute, logged: &mut LeaderRoute) {
        if matches!(here, LeaderRoute::Forward { .. }) {
            let mut quorum = self.quorum.subscribe();
            if quorum.wait_for(|seen| *seen != Quorum::NotYet).await.is_err() {
                return std::future::pending().await;
            }
        }
        if here != *logged {
            *logged = here;
            self.log_leader(here);
        }
        std::future::pending().await
    }

    fn log_leader(&self, here: LeaderRoute) {
        let (leader, term) = match here {
            LeaderRoute::Unknown => {
                let metrics = self.raft.server_metrics();
                (None, metrics.borrow_watched().vote.leader_id.term)
            }
            LeaderRoute::Lead { term } => (Some(self.peers.own()), term),
            LeaderRoute::Forward { leader, term } => (Some(NodeId(leader)), term),
        };
        let roster = self.peers.roster();
        let leader = leader.and_then(|id| roster.name(id)).map(NodeName::as_str);
        metrics::leader_changed();
        tracing::info!(
            event = event::LEADER_CHANGED,
            leader = leader.unwrap_or("none"),
            term,
            "leader"
        );
    }

    /// Leads `term` until an entry is refused or lost.
    async fn lead(&self, term: u64) {
        let mut applied = self.journal.applied();
        while self.applied.last().is_none_or(|last| last.term < term) {
            if applied.changed().await.is_err() {
                return;
            }
        }
        self.clock.compared().await;
        let base_ms = self.applied.lock().machine.log_time_ms();
        self.log_time.begin(term, base_ms);
        self.forwarded.begin(term);
        let mut quorum = self.quorum.subscribe();
        let mut in_flight = FuturesUnordered::new();
        let mut window = Window::new(self.clock.now());
        let (mut batch, mut is_served) = (Batch::default(), false);
        loop {
            let (mut has_room, mut room_at) = (false, None);
            while quorum.borrow().is_quorate() {
                let now = self.clock.now();
                window.follow_link(now, || self.peers.quorum_round_trip());
                room_at = window.next_place_at().filter(|at| *at > now);
                let Some(room) = window.room(now) else { break };
                let is_held = |principal: &Principal, waiting: Amount| {
                    window.excludes(room, principal, waiting.bytes)
                };
                self.gather(&mut batch, room.bytes, window.is_own_first(), is_held);
                if batch.proposals.is_empty() {
                    has_room = true;
                    break;
                }
                let flight = window.proposed(room, &batch, now);
                // Clients cannot keep anything from expiring while the cluster waits for its feature level.
                is_served = is_served
                    || self.applied.lock().machine.configuration().feature_level()
                        >= FeatureLevel::SERVED;
                let log_time_ms =
                    if is_served { self.log_time.now_ms() } else { self.log_time.paused_ms() };
                let Some(log_time_ms) = log_time_ms else { return };
                let wall_time_ms = self.clock.wall_ms();
                let payload = Payload { log_time_ms, wall_time_ms, proposals: batch.proposals };
                let bytes = payload.encode();
                batch.proposals = payload.proposals;
                batch.clear();
                let (responder, answer) = OneshotResponder::new_pair();
                let write = self.raft.write(Commands(bytes)).responder(responder);
                if write.with_leader(CommittedLeaderId { term }).await.is_err() {
                    return;
                }
                in_flight.push(answer.map(move |applied| (flight, applied)));
            }
            tokio::select! {
                Some((flight, applied)) = in_flight.next() => {
                    // Refused or lost: the hosting nodes send its commands again.
                    let Ok(Ok(_)) = applied else { return };
                    window.applied(&flight, self.clock.now());
                }
                () = self.pending.queued(), if has_room => {}
                () = self.forwarded.queued(), if has_room => {}
                () = reach(room_at) => {}
                changed = quorum.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
            }
        }
    }

    /// Collects the commands of one entry of about this size, except from the principals that are held.
    fn gather(
        &self,
        batch: &mut Batch,
        bytes: usize,
        own_first: bool,
        is_held: impl Fn(&Principal, Amount) -> bool + Copy,
    ) {
        let whole = Amount { commands: ENTRY_COMMANDS_MAX, bytes };
        let half = Amount { bytes: bytes / 2, ..whole };
        let principal_of = |session| self.principal_of(session);
        // Each source is guaranteed half of an entry, and gets the rest if the other leaves it.
        if own_first {
            self.pending.take_unless(half, batch, is_held);
            self.forwarded.take(whole, batch, principal_of, is_held);
            self.pending.take_unless(whole, batch, is_held);
        } else {
            self.forwarded.take(half, batch, principal_of, is_held);
            self.pending.take_unless(whole, batch, is_held);
            self.forwarded.take(whole, batch, principal_of, is_held);
        }
    }

    /// A session that this node does not know counts as anonymous.
    fn principal_of(&self, session: SessionId) -> Principal {
        let state = self.applied.lock();
        state.machine.session(session).map(|known| known.principal().into()).unwrap_or_default()
    }

    /// Forwards to the leader until its lane breaks.
    async fn forward(&self, leader: u64, term: u64) {
        let Ok((mut sender, mut receiver)) = self.peers.open(leader, Lane::Forward).await else {
            return;
        };
        if sender.queue(FRAME_TERM, &term.to_le_bytes()).is_err() {
            return;
        }
        let limit = Amount { commands: FORWARD_COMMANDS_MAX, bytes: ENTRY_BYTES_SOFT };
        let mut batch = Batch::default();
        loop {
            if sender.queued_bytes() < ENTRY_BYTES_SOFT {
                batch.clear();
                self.pending.take_to_forward(limit, &mut batch);
                let commands = &batch.proposals;
                if !commands.is_empty() && queue_commands(&mut sender, commands).is_err() {
                    return;
                }
            }
            let idle = sender.queued_bytes() == 0;
            tokio::select! {
                // The leader never writes on this lane: whatever arrives is its end.
                _ = receiver.next() => return,
                sent = sender.flush(), if !idle => {
                    if sent.is_err() {
                        return;
                    }
                }
                () = self.pending.queued(), if idle => {}
            }
        }
    }
}

fn queue_commands(
    sender: &mut FrameSender,
    batch: &[Proposal],
) -> Result<(), crate::peer::SendError> {
    sender.queue_shared(FRAME_COMMANDS, commands_bytes(batch))
}

/// `count u32 · command*`, each as in an entry's payload.
pub(crate) fn commands_bytes(batch: &[Proposal]) -> Bytes {
    let bytes: usize = batch.iter().map(|one| ORIGIN_BYTES + one.command.len()).sum();
    let mut buffer = BytesMut::with_capacity(4 + bytes);
    buffer.put_u32_le(batch.len() as u32);
    for proposal in batch {
        put_proposal(&mut buffer, proposal);
    }
    buffer.freeze()
}

pub(crate) fn take_commands(mut bytes: Bytes) -> Result<Vec<Proposal>, PayloadError> {
    if bytes.len() < 4 {
        return Err(PayloadError::Short { at: bytes.len() });
    }
    let count = bytes.get_u32_le() as usize;
    let mut proposals = Vec::with_capacity(count.min(bytes.len() / ORIGIN_BYTES));
    for _ in 0..count {
        proposals.push(take_proposal(&mut bytes)?);
    }
    if bytes.is_empty() {
        Ok(proposals)
    } else {
        Err(PayloadError::Trailing { bytes: bytes.len() })
    }
}

/// Commands that other nodes have forwarded to this one while it leads.
#[derive(Debug)]
pub(crate) struct Forwarded {
    queue: Mutex<Queue>,
    wake: Notify,
    room: Notify,
    accepted: watch::Sender<Accepted>,
}

/// When forwarded commands are accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Accepted {
    /// 0: not now, as this node does not lead.
    term: u64,
    /// Rises each time: a node can lose its lead and have it again in the same term, without what was forwarded before.
    count: u64,
}

#[derive(Debug, Default)]
struct Queue {
    proposals: ForwardedQueue,
    accepted: Accepted,
    /// The number of each node's newest lane. What an older one still holds would come after later commands.
    lanes: BTreeMap<NodeName, u64>,
}

/// One forward lane.
#[derive(Debug)]
struct Source {
    node: NodeName,
    number: u64,
    begun: Accepted,
}

impl Forwarded {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            queue: Mutex::default(),
            wake: Notify::new(),
            room: Notify::new(),
            accepted: watch::Sender::default(),
        })
    }

    /// Serves the lane of one node until its end, or until what it has forwarded may be lost.
    pub(crate) async fn serve(&self, node: NodeName, mut receiver: FrameReceiver) {
        let Ok(Some(first)) = receiver.next().await else { return };
        let Ok(term) = <[u8; 8]>::try_from(&first.body[..]).map(u64::from_le_bytes) else { return };
        if first.kind != FRAME_TERM || term == 0 {
            return;
        }
        let mut leading = self.accepted.subscribe();
        let begins = leading.wait_for(|now| now.term >= term);
        let begun = match tokio::time::timeout(LEAD_WAIT, begins).await {
            Ok(Ok(now)) if now.term == term => *now,
            _ => return,
        };
        let source = self.source(node, begun);
        tokio::select! {
            () = self.end_of(begun) => {}
            () = self.take_from(&mut receiver, &source) => {}
        }
    }

    /// Makes a new lane the only one of its node that is taken from.
    fn source(&self, node: NodeName, begun: Accepted) -> Source {
        let mut queue = self.lock();
        let newest = queue.lanes.entry(node.clone()).or_default();
        *newest += 1;
        Source { node, number: *newest, begun }
    }

    /// Waits until commands that were accepted then may be lost.
    async fn end_of(&self, begun: Accepted) {
        // An error would mean that this node stops.
        let _ = self.accepted.subscribe().wait_for(|now| *now != begun).await;
    }

    async fn take_from(&self, receiver: &mut FrameReceiver, source: &Source) {
        while let Ok(Some(frame)) = receiver.next().await {
            let commands = (frame.kind == FRAME_COMMANDS).then(|| take_commands(frame.body));
            let Some(Ok(proposals)) = commands else {
                tracing::warn!(
                    event = event::FORWARD_GARBLED,
                    "a peer forwarded a malformed batch of commands"
                );
                return;
            };
            if !self.push(source, proposals).await {
                return;
            }
        }
    }

    /// Waits for space and queues; false if commands that came before may be lost, or the node has a newer lane.
    async fn push(&self, source: &Source, proposals: Vec<Proposal>) -> bool {
        loop {
            let room = self.room.notified();
            {
                let mut queue = self.lock();
                let is_newest = queue.lanes.get(&source.node) == Some(&source.number);
                if queue.accepted != source.begun || !is_newest {
                    return false;
                }
                if queue.proposals.bytes() < FORWARDED_BYTES {
                    queue.proposals.extend(proposals);
                    break;
                }
            }
            room.await;
        }
        self.wake.notify_one();
        true
    }

    fn take(
        &self,
        limit: Amount,
        batch: &mut Batch,
        principal_of: impl Fn(SessionId) -> Principal,
        is_held: impl Fn(&Principal, Amount) -> bool,
    ) {
        let mut queue = self.lock();
        let was_full = queue.proposals.bytes() >= FORWARDED_BYTES;
        queue.proposals.take(limit, batch, principal_of, is_held);
        let has_room = queue.proposals.bytes() < FORWARDED_BYTES;
        drop(queue);
        if was_full && has_room {
            self.room.notify_waiters();
        }
    }

    async fn queued(&self) {
        self.wake.notified().await;
    }

    /// Ends every lane and discards what was forwarded: the hosting nodes will send it again.
    fn close(&self) {
        self.begin(0);
        self.room.notify_waiters();
    }

    /// Accepts commands for this term from now on, none of which has come yet.
    fn begin(&self, term: u64) {
        let mut queue = self.lock();
        let accepted = Accepted { term, count: queue.accepted.count + 1 };
        *queue = Queue { accepted, ..Queue::default() };
        drop(queue);
        self.accepted.send_replace(accepted);
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lane_ends_if_its_commands_were_dropped_though_the_term_is_the_same() {
        let forwarded = Forwarded::new();
        forwarded.begin(3);
        let begun = *forwarded.accepted.borrow();
        let source = forwarded.source(NodeName::parse("n2").unwrap(), begun);
        assert!(forwarded.push(&source, Vec::new()).await);
        let end = || tokio::time::timeout(Duration::from_secs(1), forwarded.end_of(begun));
        assert!(end().await.is_err());
        // An entry was refused, and the node leads again before the lane's task has run.
        forwarded.close();
        forwarded.begin(3);
        assert!(end().await.is_ok());
        assert!(!forwarded.push(&source, Vec::new()).await);
    }

    #[tokio::test]
    async fn nothing_is_taken_from_a_lane_after_its_node_has_opened_another() {
        let forwarded = Forwarded::new();
        forwarded.begin(3);
        let begun = *forwarded.accepted.borrow();
        let lane = |node| forwarded.source(NodeName::parse(node).unwrap(), begun);
        for (source, is_taken) in [(lane("n2"), false), (lane("n3"), true), (lane("n2"), true)] {
            assert_eq!(forwarded.push(&source, Vec::new()).await, is_taken, "{source:?}");
        }
    }
}
