//! Which peers this node accepts, and what follows when they do not accept it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::broadcast;

use super::NodeStateWatch;
use crate::core::Core;
use crate::members::directory_check::{Dismissal, newer_roster, refusal_of};
use crate::peer::{MeshEvent, Refusal};
use crate::status::Quorum;
use quorate_domain::id::NodeId;
use quorate_domain::node::name::NodeName;
use quorate_protocol::peer_message::Hello;
use quorate_runtime::supervisor::{Exit, ExitCode};

/// Interval at which a leader sends the other members the ends of all logs. It also sends them when
/// a member has disconnected, and when it stops leading.
const LOG_ENDS_EVERY: Duration = Duration::from_secs(1);

/// When the log ends were last sent to the other members, and whether this node led at the last
/// check.
#[derive(Debug, Clone, Copy)]
pub(super) struct Notice {
    pub(super) at: tokio::time::Instant,
    pub(super) leads: bool,
}

/// What rejected this node, a member of another cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RejectedByPeer {
    /// A node at an address that was learnt, or that dialled this one.
    ByOther,
    /// A node at an address from the settings.
    BySeed,
}

impl RejectedByPeer {
    /// Whether it proves that this node is in the wrong cluster. A learnt address can be outdated
    /// and belong to another cluster by now, so it proves nothing while other addresses do not
    /// answer: the members may be there.
    fn counts(self, are_others_silent: impl Fn() -> bool) -> bool {
        self == Self::BySeed || !are_others_silent()
    }
}

pub(super) fn is_of_others(refusal: Refusal) -> bool {
    matches!(refusal, Refusal::WrongCluster | Refusal::WrongIdentity)
}

impl NodeStateWatch {
    /// Stops the node when a member has dismissed it.
    pub(super) fn is_dismissed(
        &self,
        event: &Result<MeshEvent, broadcast::error::RecvError>,
    ) -> bool {
        let roster = self.core.peers.roster();
        let is_member = |name: &NodeName| roster.id(name).is_some();
        let dismissal = Dismissal::of(event, &self.core.member.name, is_member);
        if dismissal.as_ref().is_some_and(|dismissal| dismissal.refusal == Refusal::Removed) {
            self.leave();
        } else if let Some(dismissal) = &dismissal {
            self.supervisor.request_exit(Exit {
                code: ExitCode::WRONG_CLUSTER,
                reason: format!("{dismissal}; this node's directory cannot be used"),
            });
        }
        dismissal.is_some()
    }

    /// Records that another cluster has rejected this node.
    pub(super) fn on_rejected(&self, remote: Option<SocketAddr>, by: &mut Option<RejectedByPeer>) {
        let is_seed = remote.is_some_and(|remote| self.core.peers.mesh().is_seed(remote));
        let now = if is_seed { RejectedByPeer::BySeed } else { RejectedByPeer::ByOther };
        *by = (*by).max(Some(now));
    }

    /// Whether this node was rejected, has never been quorate in this run, and sees no member of
    /// its cluster.
    pub(super) fn is_in_wrong_cluster(&self, rejected_by_peer: Option<RejectedByPeer>) -> bool {
        let counts = rejected_by_peer
            .is_some_and(|by| by.counts(|| !self.core.peers.mesh().unanswered().is_empty()));
        counts
            && *self.core.quorum.subscribe().borrow() == Quorum::NotYet
            && self.core.peers.connected().is_empty()
    }

    pub(super) fn admit_all(&self) {
        let peers = self.core.peers.mesh().peers();
        for info in peers.values().filter(|info| info.connected) {
            self.admit(&info.hello);
        }
    }

    /// Rejects a peer of another cluster, one that is not the member of its name, and, by the log
    /// ends that this hello reports, one whose directory was rolled back.
    pub(super) fn admit(&self, hello: &Hello) {
        let view = self.core.peers.roster_view();
        let newer = newer_roster(&view.newest(), hello);
        if let Some(newer) = &newer {
            // A node that is up to date applies it within moments.
            if self.is_up_to_date() {
                return;
            }
            view.learn(newer);
        }
        let roster = view.newest();
        let refusal = match hello.cluster {
            Some(cluster) if cluster != roster.cluster => Refusal::WrongCluster,
            Some(_) if !roster.is_member(hello) => refusal_of(view, hello),
            // Empty nodes may connect: they see a formed cluster and join it.
            None => return,
            Some(_) => {
                if !hello.provisional {
                    let ends = hello.log_ends.iter().copied();
                    self.log_ends.learn(ends.filter(|end| roster.name(end.node).is_some()));
                }
                return self.refuse_outdated();
            }
        };
        self.core.peers.mesh().refuse(&hello.name, refusal);
    }

    fn refuse_outdated(&self) {
        let hellos =
            self.core.peers.connected().into_iter().filter_map(|id| self.core.peers.hello(id));
        for hello in hellos.filter(|hello| self.log_ends.is_outdated(hello)) {
            self.core.peers.mesh().refuse(&hello.name, Refusal::Outdated);
        }
    }

    /// Records how far the members' logs reach while this node leads, and sends that to the others
    /// every [`LOG_ENDS_EVERY`], or at once with `now`.
    pub(super) fn share_log_ends(&self, notice: &mut Notice, now: bool) {
        let leads = self.core.holds_lead();
        if leads {
            self.log_ends.count(&self.core.raft, &self.core.peers);
        }
        let has_ended = std::mem::replace(&mut notice.leads, leads) && !leads;
        let is_time = now || self.clock.since(notice.at) >= LOG_ENDS_EVERY;
        if has_ended || (leads && is_time) {
            notice.at = self.clock.now();
            self.send_log_ends();
        }
    }

    /// Sends the other members the known log ends. This node's own is read again: when it stops
    /// leading or shuts down, no other node may know its last entries.
    pub(super) fn send_log_ends(&self) {
        let Core { raft, log_state, peers, .. } = &*self.core;
        self.log_ends.count(raft, peers);
        self.log_ends.count_own(raft, &log_state.log, peers);
        let ends = self.log_ends.all();
        peers.mesh().change_hello(|hello| hello.log_ends = ends);
    }

    /// A member has connected: its streams skip the rest of their back-off. Its log may have been
    /// rolled back, see [`on_peer_disconnected`](Self::on_peer_disconnected).
    pub(super) fn on_peer_connected(&self, hello: &Hello) {
        if let Some(id) = self.core.peers.roster().id(&hello.name) {
            self.allow_revert(id, true);
        }
    }

    /// A member has disconnected. It may return with a shorter log, because its damaged end was cut
    /// or because entries were never committed; a member that lacks more is rejected. Without
    /// permission to revert, the engine would request the same entry forever.
    pub(super) fn on_peer_disconnected(&self, name: &NodeName) {
        if let Some(id) = self.core.peers.roster().id(name) {
            self.allow_revert(id, false);
        }
    }

    /// Runs in a separate task: the engine answers after its disk work, and the node's state is
    /// checked meanwhile.
    fn allow_revert(&self, id: NodeId, is_there: bool) {
        if !self.core.holds_lead() {
            return;
        }
        let core = Arc::clone(&self.core);
        self.supervisor.spawn("revert", async move {
            let trigger = core.raft.trigger();
            // Both fail only after the engine has stopped.
            let _stopped = trigger.allow_next_revert(&id.0, true).await;
            if is_there {
                let _stopped = trigger.reset_backoff([id.0]).await;
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_cluster_at_an_old_address_stops_no_node_whose_members_are_silent() {
        for (by, are_others_silent, counts) in [
            (RejectedByPeer::BySeed, true, true),
            (RejectedByPeer::BySeed, false, true),
            (RejectedByPeer::ByOther, true, false),
            (RejectedByPeer::ByOther, false, true),
        ] {
            assert_eq!(by.counts(|| are_others_silent), counts, "{by:?} {are_others_silent}");
        }
        assert!(RejectedByPeer::BySeed > RejectedByPeer::ByOther);
    }
}
