//! The leader announces its flushes, so that a follower can [recognise a commit](super::recognition) one round trip before
//! a [commit notice](super::commit_notice) would arrive.
//!
//! # Why this is safe
//!
//! Raft commits an entry of the leader's term when a majority of the voters has flushed it in that term. Every later leader
//! has such an entry, whether or not any node has counted that majority. Of three voters, the leader and one follower are a
//! majority. So a follower knows entry N to be committed if all of this holds:
//!
//! 1. N is of the leader's term, and the leader has flushed it. The leader announces no other entry, and learns of a flush
//!    only from its successful completion.
//! 2. The follower has flushed N in the same term. It concludes that from its engine's answer, which is the evidence that
//!    the leader would have counted.
//! 3. The newest membership at or before N is committed, is not joint, and has exactly three voters, among them both nodes.
//!    The leader checks this when it sends N. A later membership does no harm: it takes effect alone only through a
//!    committed entry after N. Entries before that membership are committed with it.
//!
//! Two disks hold an entry before any client sees it, as without announcements. What changes is that a client can have an
//! acknowledgement of an entry above the leader's commit index. So that index is still a proof that an entry is committed,
//! but no longer a bound of what was acknowledged. Two mechanisms need the bound:
//!
//! - **Linearizable reads** wait for [the newest announced entry](Announcements::newest). Backups, logins and all other
//!   users of the read barrier depend on this. That entry may never be committed, so a read begins again when the leader
//!   changes.
//! - **The vote gate** of a node that has lost the end of its log opens at the first commit index that it receives. The leader
//!   therefore names none to a follower that is below what an earlier run of that follower may have recognised. This needs
//!   nothing from the follower, so it also holds if that returns with the last release.
//!
//! The other users of a commit index need no correction. Repairs, purges and the continuous backup use it only as a proof.
//! Elections, leadership transfers and changes of members compare logs, and the leader's log has every announced entry.
//! `safe-to-stop` measures each voter against the higher of both commit indexes. The [log ends](crate::members::log_ends)
//! that reveal an outdated copy of a directory are lower bounds, and lack the last half round trip of what was acknowledged.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::cluster::Peers;
use crate::consensus::raft_types::{Entry, Kind, LogId, Types, parts};
use crate::consensus::state_store::Raft;
use quorate_domain::id::NodeId;
use quorate_protocol::peer_message::ANNOUNCING_VERSION;

/// On a shorter link, the additional packet costs more time than it saves.
const ROUND_TRIP_MIN: Duration = Duration::from_millis(1);

/// What this node has flushed and announced; clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Announcements(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    engine: OnceLock<Raft>,
    flushed: watch::Sender<Option<LogId>>,
    /// The last appended membership, which the engine's metrics show only a moment later.
    membership: Mutex<Option<LogId>>,
    /// The newest announced entry for each follower.
    announced: Mutex<BTreeMap<u64, LogId>>,
}

impl Announcements {
    /// Nothing is announced before this call.
    pub(crate) fn attach(&self, raft: &Raft) {
        self.0.engine.get_or_init(|| raft.clone());
    }

    /// Takes each entry before the log makes it readable.
    pub(crate) fn appending(&self, entry: &Entry) {
        if entry.payload().kind() == Kind::Membership {
            *self.0.membership.lock() = Some(entry.id());
        }
    }

    /// Takes the last entry of each successful flush.
    pub(crate) fn flushed(&self, last: LogId) {
        self.0.flushed.send_replace(Some(last));
    }

    /// No follower has recognised the commit of a later entry by an announcement of this node.
    pub(crate) fn newest(&self) -> Option<LogId> {
        self.0.announced.lock().values().max().copied()
    }

    /// Removes the commit index from a heartbeat if it could open the follower's vote gate too early.
    pub(super) fn guard_heartbeat(&self, follower: u64, beat: &mut AppendEntriesRequest<Types>) {
        hide_commit_below(self.announced_to(follower), beat);
    }

    fn announced_to(&self, follower: u64) -> Option<LogId> {
        self.0.announced.lock().get(&follower).copied()
    }

    /// Whether this node and the follower are a majority for the entries of this request.
    fn is_majority(&self, follower: u64, request: &AppendEntriesRequest<Types>) -> bool {
        let Some(raft) = self.0.engine.get() else { return false };
        // A membership of an earlier term is either in the metrics of this term, or was cut from the log.
        let term = request.vote.leader_id.term;
        let appended = self.0.membership.lock().filter(|id| parts(id).0 == term);
        let metrics = raft.server_metrics();
        let server = metrics.borrow_watched();
        let members = &server.membership_config;
        let [voters] = members.get_joint_config().as_slice() else { return false };
        server.vote == request.vote
            && server.state.is_leader()
            && (appended..=request.leader_commit).contains(members.log_id())
            && voters.len() == 3
            && voters.contains(&server.id)
            && voters.contains(&follower)
    }
}

fn hide_commit_below(announced: Option<LogId>, request: &mut AppendEntriesRequest<Types>) {
    if request.leader_commit < announced {
        request.leader_commit = None;
    }
}

/// The announcements on one append lane.
#[derive(Debug)]
pub(super) struct Announcer {
    all: Announcements,
    peers: Peers,
    follower: u64,
    is_understood: bool,
    /// What earlier lanes have announced, perhaps to an earlier run of the follower.
    inherited: Option<LogId>,
    flushed: watch::Receiver<Option<LogId>>,
    /// The last sent entry that may be announced.
    sent: Option<LogId>,
    announced: Option<LogId>,
}

impl Announcer {
    /// The lane must be open already, so that no earlier run of the follower can receive further announcements.
    pub(super) fn new(all: &Announcements, peers: &Peers, follower: u64) -> Self {
        let hello = peers.hello(NodeId(follower));
        Self {
            all: all.clone(),
            peers: peers.clone(),
            follower,
            is_understood: hello.is_some_and(|hello| hello.version_max >= ANNOUNCING_VERSION),
            inherited: all.announced_to(follower),
            flushed: all.0.flushed.subscribe(),
            sent: None,
            announced: None,
        }
    }

    /// Removes the commit index from a request if it could open the follower's vote gate too early.
    pub(super) fn guard(&self, request: &mut AppendEntriesRequest<Types>) {
        hide_commit_below(self.inherited, request);
    }

    /// Takes each request that is sent.
    pub(super) fn sent(&mut self, request: &AppendEntriesRequest<Types>) {
        if let Some(last) = request.entries.last()
            && last.term() == request.vote.leader_id.term
            && self.is_understood
            && self.peers.round_trip(self.follower) >= ROUND_TRIP_MIN
            && self.all.is_majority(self.follower, request)
        {
            self.sent = Some(last.id());
        }
    }

    /// The index that is to be announced now. It counts as announced before the follower can know of it.
    pub(super) fn take_due(&mut self) -> Option<u64> {
        let sent = self.sent.filter(|_| self.sent > self.announced)?;
        let flushed =
            self.flushed.borrow_and_update().filter(|id| parts(id).0 == parts(&sent).0)?;
        let due = Some(sent.min(flushed)).filter(|due| Some(*due) > self.announced)?;
        self.announced = Some(due);
        let mut announced = self.all.0.announced.lock();
        let newest = announced.entry(self.follower).or_insert(due);
        *newest = due.max(*newest);
        Some(due.index())
    }

    /// Completes when [`take_due`](Self::take_due) may have another index.
    pub(super) async fn flush_completed(&mut self) {
        if self.sent <= self.announced || self.flushed.changed().await.is_err() {
            std::future::pending().await
        }
    }
}
