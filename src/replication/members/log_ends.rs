//! A lower bound of each member's log end: the newest entry that is committed and that the member
//! had flushed.
//!
//! The leader derives it from its replication state. It sends it to the other members in its hello,
//! and all of them store it, so that each can recognize a directory that was rolled back, whoever
//! leads then. A committed entry is never cut, so an intact log holds it in each later run. The
//! exception is a log whose damaged end was cut: it says so in its hello, and replaces the missing
//! entries before it votes.
//!
//! Ends are compared like logs in an election, by term and then by index: should the cluster itself
//! have lost entries, the first one of its next leader is newer than they were.

use std::collections::BTreeMap;
use std::sync::Arc;

use openraft::async_runtime::WatchReceiver;
use quorate_storage::Log;
use tokio::sync::watch;

use crate::bootstrap::run::HelloExtension;
use crate::cluster::{Peers, Roster};
use crate::consensus::raft_types::parts;
use crate::consensus::state_store::Raft;
use quorate_domain::id::NodeId;
use quorate_protocol::peer_message::{Hello, LOG_ENDS_MAX, LogEnd};

/// Term and index of an entry.
type Last = (u64, u64);

/// The known ends of all members; clones share them.
#[derive(Debug, Clone)]
pub(crate) struct LogEnds {
    ends: Arc<watch::Sender<BTreeMap<NodeId, LogEnd>>>,
}

impl LogEnds {
    /// Starts with what an earlier run knew.
    pub(crate) fn new(known: &[LogEnd]) -> Self {
        let ends = Self { ends: Arc::new(watch::Sender::default()) };
        ends.learn(known.iter().copied());
        ends
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<BTreeMap<NodeId, LogEnd>> {
        self.ends.subscribe()
    }

    pub(crate) fn all(&self) -> Vec<LogEnd> {
        self.ends.borrow().values().copied().collect()
    }

    /// Forgets the ends of nodes that are no members any more.
    pub(crate) fn keep_only(&self, roster: &Roster) {
        self.ends.send_if_modified(|ends| {
            let before = ends.len();
            ends.retain(|node, _| roster.name(*node).is_some());
            ends.len() != before
        });
    }

    /// Adopts ends that are newer than the known ones; older ones change nothing.
    pub(crate) fn learn(&self, received: impl IntoIterator<Item = LogEnd>) {
        self.ends.send_if_modified(|ends| {
            let mut changed = false;
            for received in received {
                let newest = match ends.get(&received.node) {
                    Some(known) => newest(*known, received),
                    None if ends.len() < LOG_ENDS_MAX => received,
                    None => continue,
                };
                changed |= ends.insert(received.node, newest) != Some(newest);
            }
            changed
        });
    }

    /// Adopts what this node knows as the leader; nothing if it does not lead.
    pub(crate) fn count(&self, raft: &Raft, peers: &Peers) {
        // First what was acknowledged, then by which run: it was this run or an earlier one.
        let counted: Vec<(NodeId, Last)> = counted(raft).collect();
        self.learn(counted.into_iter().filter_map(|(node, (term, index))| {
            let is_own = node == peers.own();
            let hello = if is_own { Some(peers.mesh().hello()) } else { peers.hello(node) };
            // A run that has not been part of a quorum is not in the directory's list of its runs.
            let incarnation = hello.filter(|hello| !hello.provisional)?.incarnation;
            Some(LogEnd { node, incarnation, term, index })
        }));
    }

    /// Adopts the end of this node's log, whether or not it leads.
    pub(crate) fn count_own(&self, raft: &Raft, log: &Log, peers: &Peers) {
        let metrics = raft.metrics();
        let committed = metrics.borrow_watched().local_committed.as_ref().map(parts);
        let durable = log.durable().and_then(|index| Some((log.term_at(index)?, index)));
        let hello = peers.mesh().hello();
        if let (Some(committed), Some(durable), false) = (committed, durable, hello.provisional) {
            let (term, index) = committed.min(durable);
            let (node, incarnation) = (peers.own(), hello.incarnation);
            self.learn([LogEnd { node, incarnation, term, index }]);
        }
    }

    /// Whether the log behind a hello lacks what an earlier run of the same directory had flushed.
    pub(crate) fn is_outdated(&self, hello: &Hello) -> bool {
        let ends = self.ends.borrow();
        let end = hello.node.and_then(|node| ends.get(&node));
        end.is_some_and(|end| {
            hello.incarnation > end.incarnation && ends_before(hello, (end.term, end.index))
        })
    }
}

fn newest(one: LogEnd, other: LogEnd) -> LogEnd {
    let (term, index) = (one.term, one.index).max((other.term, other.index));
    LogEnd { node: one.node, incarnation: one.incarnation.max(other.incarnation), term, index }
}

/// What each member has acknowledged to this leader, as far as it is committed: another leader may
/// cut the rest. Empty if this node does not lead.
pub(super) fn counted(raft: &Raft) -> impl Iterator<Item = (NodeId, Last)> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let committed = metrics.cluster_committed.as_ref().map(parts);
    let members = metrics.replication.clone().unwrap_or_default().into_iter();
    members.filter_map(move |(id, acknowledged)| {
        Some((NodeId(id), acknowledged.as_ref().map(parts)?.min(committed?)))
    })
}

/// Whether the log behind a hello ends before an entry. A log whose damaged end was cut says so,
/// and replaces the missing entries before it votes.
pub(super) fn ends_before(hello: &Hello, last: Last) -> bool {
    let Some(next) = hello.log_next else { return false };
    let extension = HelloExtension::decode(hello.extra.clone());
    if extension.is_ok_and(|extension| extension.cut) {
        return false;
    }
    let (term, index) = last;
    // A version that does not send the term is assumed to have the same.
    next.checked_sub(1).is_none_or(|end| (hello.log_term.unwrap_or(term), end) < (term, index))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bootstrap::phase::BootstrapPhase;
    use quorate_domain::node::name::NodeName;

    const OWN: NodeId = NodeId(2);

    fn end(incarnation: u64, term: u64, index: u64) -> LogEnd {
        LogEnd { node: OWN, incarnation, term, index }
    }

    fn hello(incarnation: u64, term: u64, index: u64) -> Hello {
        Hello {
            node: Some(OWN),
            log_next: Some(index + 1),
            log_term: Some(term),
            ..Hello::new(NodeName::parse("n2").unwrap(), 7, incarnation)
        }
    }

    #[test]
    fn a_log_that_lacks_what_an_earlier_run_acknowledged_is_outdated() {
        let ends = LogEnds::new(&[end(5, 3, 100)]);
        for (said, outdated, why) in [
            (hello(6, 3, 99), true, "one entry is missing"),
            (hello(6, 2, 120), true, "its further entries were never committed"),
            (hello(6, 3, 100), false, "the same end"),
            (hello(6, 4, 90), false, "a later leader has continued from an earlier entry"),
            (hello(5, 3, 1), false, "the run itself, which has appended since it opened its log"),
            (Hello { log_next: Some(0), log_term: None, ..hello(6, 0, 0) }, true, "an empty log"),
            (Hello { log_next: None, ..hello(6, 3, 1) }, false, "no log yet"),
            (Hello { log_term: None, ..hello(6, 0, 99) }, true, "an earlier version, behind"),
            (Hello { log_term: None, ..hello(6, 0, 100) }, false, "an earlier version"),
            (Hello { node: Some(NodeId(3)), ..hello(6, 3, 1) }, false, "nothing is known of it"),
        ] {
            assert_eq!(ends.is_outdated(&said), outdated, "{why}");
        }
        for cut in [true, false] {
            let extra = HelloExtension { cut, joins: false, phase: BootstrapPhase::Empty }.encode();
            assert_eq!(ends.is_outdated(&Hello { extra, ..hello(6, 3, 50) }), !cut);
        }
    }

    #[test]
    fn ends_received_in_any_order_yield_the_newest() {
        let received = [end(5, 3, 100), end(6, 3, 90), end(4, 4, 80), end(5, 2, 500)];
        for first in 0..received.len() {
            let ends = LogEnds::new(&received[first..]);
            ends.learn(received[..first].iter().copied());
            assert_eq!(ends.all(), [end(6, 4, 80)]);
        }
    }

    #[test]
    fn so_many_members_are_remembered() {
        let of = |node| LogEnd { node: NodeId(node), ..end(1, 1, 1) };
        let ends = LogEnds::new(&[]);
        ends.learn((0..2 * LOG_ENDS_MAX as u64).map(of));
        assert_eq!(ends.all().len(), LOG_ENDS_MAX);
        let newer = LogEnd { index: 9, ..of(3) };
        ends.learn([newer]);
        assert!(ends.all().contains(&newer));
    }
}
