//! Verifies that this node's directory is the one that the other members know.
//!
//! A directory can be copied, and an older state of it can be restored. Both look like the member
//! itself, and would be counted for a quorum although they hold less than they claim. So a member
//! that starts connects to the others before consensus runs: they know the newest run of its
//! directory, whether that run is still alive, and what it had acknowledged.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_storage::Log;
use tokio::sync::broadcast;

use crate::background::waiting::Waiting;
use crate::bootstrap::phase::BootstrapPhase;
use crate::bootstrap::run::HelloExtension;
use crate::cluster::{Peers, Roster, RosterView};
use crate::consensus::state_store::Raft;
use crate::error::StartError;
use crate::members::log_ends::{LogEnds, counted, ends_before};
use crate::peer::{Mesh, MeshEvent, Refusal};
use quorate_domain::node::name::NodeName;
use quorate_protocol::peer_message::Hello;
use quorate_runtime::clock::Clock;

/// A member that has not been reached after this long counts as absent.
const REACH_PATIENCE: Duration = Duration::from_secs(1);
/// Interval at which that time is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Limit of an exchange of hellos with a member that answers slowly.
const GREETING_PATIENCE: Duration = Duration::from_secs(5);

/// Waits until each of the other members has accepted this run, or is absent.
///
/// While no member is connected, the wait lasts as long as the search for them. A node that was removed is dialled by
/// nobody, and can join anew only if it learns of its removal here: later, that ends the run.
pub(crate) async fn await_admission(
    mesh: &Mesh,
    roster: &Roster,
    dir: &Path,
    waiting: &Waiting,
    clock: Clock,
) -> Result<(), StartError> {
    let mut peers = mesh.watch_peers();
    let mut events = mesh.events();
    let own = mesh.hello();
    let started = clock.now();
    let others = || roster.members.iter().filter(|member| member.name != own.name);
    // The directory may be from the time when this node was the only one.
    let is_alone = others().next().is_none();
    let needs_others = roster.voters().any(|voter| voter.name != own.name);
    loop {
        let is_admitted = !is_alone && {
            let peers = peers.current();
            others().all(|member| {
                peers.get(&member.name).is_some_and(|info| {
                    info.connected && info.hello.is_linked_to(&own.name, own.incarnation)
                })
            })
        };
        let waited = clock.since(started);
        let is_searching = needs_others
            && waited < mesh.search_time()
            && !others().any(|member| mesh.is_connected(&member.name));
        let is_over =
            waited >= GREETING_PATIENCE || (waited >= REACH_PATIENCE && !mesh.is_dialing());
        if is_admitted || (is_over && !is_searching) {
            // The refusal of the last attempt may not have been read yet.
            return match Dismissal::removal_in(&mut events, mesh.name()) {
                Some(dismissal) => Err(StartError::Dismissed { dir: dir.to_owned(), dismissal }),
                None => Ok(()),
            };
        }
        waiting.set(clock, Some("the other members to accept this node's directory".to_owned()));
        tokio::select! {
            changed = peers.changed() => changed.map_err(|_| StartError::Stopped)?,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            event = events.recv() => {
                if let Some(dismissal) = Dismissal::of(&event, mesh.name(), |name| {
                    is_alone || roster.member(name).is_some()
                }) {
                    return Err(StartError::Dismissed { dir: dir.to_owned(), dismissal });
                }
            }
        }
    }
}

/// A member has permanently rejected the directory that this node runs from.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{by}{} refuses {name}: {message}", at(.remote))]
pub struct Dismissal {
    /// The rejected node.
    pub name: NodeName,
    /// The node that rejects it.
    pub by: NodeName,
    /// That node's address.
    pub remote: Option<SocketAddr>,
    /// Why.
    pub refusal: Refusal,
    /// The reason, as it gives it.
    pub message: String,
}

fn at(remote: &Option<SocketAddr>) -> String {
    remote.map(|remote| format!(" at {remote}")).unwrap_or_default()
}

impl Dismissal {
    /// The removal of this node from the cluster, if one of the events that have come says so.
    pub(crate) fn removal_in(
        events: &mut broadcast::Receiver<MeshEvent>,
        name: &NodeName,
    ) -> Option<Self> {
        // Members repeat it at each connection, so that a missed event does no harm.
        let come = (0..events.len()).filter_map(|_| events.try_recv().ok());
        come.filter_map(|event| Self::of(&Ok(event), name, |_| false)).last()
    }

    /// The dismissal in an event of the mesh, if it is one and comes from a member, or from the
    /// live node that this one is a copy of.
    pub(crate) fn of(
        event: &Result<MeshEvent, broadcast::error::RecvError>,
        name: &NodeName,
        is_member: impl Fn(&NodeName) -> bool,
    ) -> Option<Self> {
        let (by, remote, refusal, message) = match event {
            Ok(MeshEvent::Refused { remote, peer, refusal, by_us: false, message })
                if refusal.is_final() =>
            {
                (peer.clone()?, Some(*remote), *refusal, message.clone())
            }
            Ok(MeshEvent::Disconnected { peer, refusal: Some(refusal) }) if refusal.is_final() => {
                (peer.clone(), None, *refusal, refusal.to_string())
            }
            _ => return None,
        };
        // Who was removed may know none of today's members.
        let counts = refusal == Refusal::Removed || is_member(&by);
        counts.then(|| Self { name: name.clone(), by, remote, refusal, message })
    }
}

/// Adds the end of this node's log to its hello: the other members know how far it must reach.
pub(crate) fn publish_log_end(hello: &mut Hello, log: &Log) {
    let last = log.last();
    hello.log_next = Some(last.map_or(0, |(index, _)| index.saturating_add(1)));
    hello.log_term = last.map(|(_, term)| term);
}

/// The members as the sender of a hello has them, if they have changed since `roster` and it is one
/// of them.
pub(crate) fn newer_roster(roster: &Roster, hello: &Hello) -> Option<Roster> {
    let extension = HelloExtension::decode(hello.extra.clone()).ok()?;
    let BootstrapPhase::Formed { roster: theirs, .. } = extension.phase else { return None };
    (theirs.is_newer_than(roster) && theirs.is_member(hello)).then_some(theirs)
}

/// Why a node that names this cluster is no member of it.
pub(crate) fn refusal_of(view: &RosterView, hello: &Hello) -> Refusal {
    // Identifiers are never used again.
    let was_removed = view
        .applied()
        .is_some_and(|roster| hello.node.is_some_and(|node| roster.name(node).is_none()));
    if was_removed { Refusal::Removed } else { Refusal::WrongIdentity }
}

/// Checks hellos against the roster, and against what their directories had acknowledged.
pub(crate) fn judge_peers(peers: &Peers, raft: &Arc<OnceLock<Raft>>, log_ends: &LogEnds) {
    let (view, raft, log_ends) = (peers.roster_view().clone(), Arc::clone(raft), log_ends.clone());
    peers.mesh().judge_by(move |hello, is_new_run| {
        let roster = view.newest();
        let is_member = roster.is_member(hello) || newer_roster(&roster, hello).is_some();
        match hello.cluster {
            // Empty nodes may connect: they see a formed cluster and join it.
            None => return Ok(()),
            Some(cluster) if cluster != roster.cluster => return Err(Refusal::WrongCluster),
            Some(_) if !is_member => return Err(refusal_of(&view, hello)),
            Some(_) => {}
        }
        // What a leader has counted up to now was acknowledged by an earlier run.
        let has_gone_back = is_new_run
            && raft.get().is_some_and(|raft| {
                counted(raft)
                    .any(|(node, last)| hello.node == Some(node) && ends_before(hello, last))
            });
        if has_gone_back || log_ends.is_outdated(hello) { Err(Refusal::Outdated) } else { Ok(()) }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_s_final_refusal_stops_a_node() {
        let name = |text| NodeName::parse(text).unwrap();
        let remote = ([127, 0, 0, 1], 7401).into();
        let refused = |peer, refusal, by_us| {
            let message = "why".to_owned();
            Ok(MeshEvent::Refused { remote, peer: Some(name(peer)), refusal, by_us, message })
        };
        let of = |event| Dismissal::of(&event, &name("n2"), |by| *by != name("n9"));
        let dismissal = of(refused("n1", Refusal::Copied, false)).unwrap();
        assert_eq!(dismissal.to_string(), "n1 at 127.0.0.1:7401 refuses n2: why");
        let gone = MeshEvent::Disconnected { peer: name("n1"), refusal: Some(Refusal::Outdated) };
        assert!(of(Ok(gone)).unwrap().to_string().starts_with("n1 refuses n2: the directory is"));
        assert_eq!(of(refused("n1", Refusal::Copied, true)), None);
        assert_eq!(of(refused("n1", Refusal::NameInUse, false)), None);
        assert_eq!(of(refused("n9", Refusal::Outdated, false)), None);
    }
}
