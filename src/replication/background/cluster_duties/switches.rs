//! Changes `replication.topics` on all members, or on none.
//!
//! Members connect only if their settings are equal. One that starts with a new setting has checked its local log already
//! (`directory::switches`). It takes part in consensus, serves nobody, and publishes its steps in its hello:
//!
//! 1. It applies the log up to its own start. That includes all that was or can still be committed under the previous setting.
//! 2. It checks that state, and either exits or agrees.
//! 3. When all members agree, it closes the sessions that know the previous setting, and stores the new one.
//! 4. It serves when a majority of the voters has stored it.
//!
//! After a refusal nobody has reached step 3, so the previous setting starts as if nothing had happened. After step 4, every
//! quorum has a member for which the previous setting is a change, to be checked in the same way.

use futures::StreamExt as _;
use tokio::sync::oneshot;

use super::{ClusterDuties, PATIENCE, POLL_INTERVAL, PROPOSED_AT_ONCE};
use crate::cluster::{Peers, RosterEntry, list};
use crate::directory::conflicts;
use crate::directory::switches::Change;
use crate::error::StartError;
use crate::log_state::storage::when_there_is_space;
use quorate_domain::command::{CloseSession, Command};
use quorate_domain::effect::CloseReason;
use quorate_domain::id::SessionId;
use quorate_domain::node::members::MemberRole;
use quorate_protocol::peer_message::SwitchesChange;

/// A change, and where the node's start waits for its result.
pub(crate) type AwaitedChange = (Change, oneshot::Sender<Result<(), StartError>>);

impl ClusterDuties {
    /// Waits until this node's setting is in force in the cluster. Returns false if the node must not serve.
    pub(super) async fn await_switches(&self, change: Option<AwaitedChange>) -> bool {
        let Some((change, result)) = change else {
            self.await_members().await;
            return true;
        };
        let changed = self.change(change).await;
        let is_changed = changed.is_ok();
        result.send(changed).is_ok() && is_changed
    }

    async fn change(&self, change: Change) -> Result<(), StartError> {
        let (state, peers) = (self.core.log_state.state.view(), &self.core.peers);
        peers.roster_view().follow(state.configuration().members(), false);
        let topics = self.core.switches.topics.clone();
        let (name, dir) = (self.core.member.name.clone(), change.dir.clone());
        let find = move || conflicts::in_cluster(&state, &topics, &name, &dir);
        let found = self.supervisor.blocking("switches", find).await;
        if let Some(conflicts) = found.map_err(|_| StartError::Stopped)? {
            return Err(change.refused(conflicts));
        }
        peers.mesh().change_hello(|hello| hello.switches_change = Some(SwitchesChange::Agreed));
        self.await_members().await;
        self.close_sessions().await?;
        let store = || {
            let change = change.clone();
            let stored = self.supervisor.blocking("switches", move || change.store());
            async { stored.await.map_err(|_| StartError::Stopped)? }
        };
        when_there_is_space(StartError::is_disk_full, store).await?;
        peers.mesh().change_hello(|hello| hello.switches_change = None);
        self.await_members().await;
        Ok(())
    }

    async fn await_members(&self) {
        while change_waits_for(&self.core.peers).is_some() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// A client library learns which topics are replicated when it opens its session, and would send commands to the wrong
    /// log. Persistent MQTT sessions stay, since they use only the replicated log.
    async fn close_sessions(&self) -> Result<(), StartError> {
        while self.core.read_index(PATIENCE).await.is_err() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let (state, own) = (self.core.log_state.state.view(), self.core.member.id);
        // Otherwise the other members may have new sessions already.
        let is_first = !steps(&self.core.peers).iter().any(Step::is_stored);
        let find = move || -> Vec<SessionId> {
            let earlier = state.sessions().iter().filter(|one| is_first || one.host() == own);
            earlier.filter(|one| !one.outlasts_credentials()).map(|one| one.id()).collect()
        };
        let sessions = self.supervisor.blocking("switches", find).await;
        let sessions = sessions.map_err(|_| StartError::Stopped)?;
        let close = |session| async move {
            let close =
                Command::CloseSession(CloseSession { session, reason: CloseReason::Expired });
            while self.core.log_state.propose(&close, PATIENCE).await.is_err() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        futures::stream::iter(sessions).for_each_concurrent(PROPOSED_AT_ONCE, close).await;
        Ok(())
    }
}

/// How far a member is, by its newest hello.
#[derive(Debug)]
struct Step {
    member: RosterEntry,
    /// It is this node, or connected to it.
    is_here: bool,
    change: Option<SwitchesChange>,
}

impl Step {
    fn is_stored(&self) -> bool {
        self.is_here && self.change.is_none()
    }
}

fn steps(peers: &Peers) -> Vec<Step> {
    let (own, others, roster) = (peers.mesh().hello(), peers.mesh().peers(), peers.roster());
    let step = |member: &RosterEntry| {
        let other = others.get(&member.name).filter(|info| roster.is_member(&info.hello));
        let (is_here, change) = match other {
            _ if member.id == peers.own() => (true, own.switches_change),
            Some(info) => (info.connected, info.hello.switches_change),
            None => (false, None),
        };
        Step { member: member.clone(), is_here, change }
    };
    roster.members.iter().map(step).collect()
}

/// The members that a change of `replication.topics` is waiting for, as text.
pub(crate) fn change_waits_for(peers: &Peers) -> Option<String> {
    let steps = steps(peers);
    let awaited = awaited(&steps, peers.mesh().hello().switches_change.is_some());
    let others = awaited.iter().filter(|step| step.member.id != peers.own());
    let names: Vec<_> = others.map(|step| &step.member.name).collect();
    (!names.is_empty()).then(|| {
        format!(
            "{} to accept the change of replication.topics; all members must run with the same [replication] settings",
            list(names)
        )
    })
}

/// The members that keep a node from storing the setting if it `is_changing`, and from serving otherwise.
fn awaited(steps: &[Step], is_changing: bool) -> Vec<&Step> {
    if is_changing {
        // A member that has stored it has seen all agree, so a failure after that does not hold up the others.
        let have_agreed = steps.iter().any(Step::is_stored);
        let is_awaited = |step: &&Step| match step.is_here {
            true => step.change == Some(SwitchesChange::Checking),
            false => !have_agreed && step.member.role != MemberRole::Leaving,
        };
        return steps.iter().filter(is_awaited).collect();
    }
    let voters = || steps.iter().filter(|step| step.member.votes());
    let is_in_force = voters().filter(|step| step.is_stored()).count() > voters().count() / 2;
    voters().filter(|step| !is_in_force && step.change.is_some()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::id::NodeId;
    use quorate_domain::node::name::NodeName;

    #[test]
    fn a_change_needs_all_members_and_serving_needs_a_majority_that_has_stored_it() {
        // Checking, Agreed or Stored; in lower case if it is not connected. This node is the first, and a fourth is a replica.
        for (members, expected) in [
            ("AAA", &[][..]),
            ("AAC", &[3]),
            ("AAs", &[3]),
            ("AAa", &[3]),
            ("AAAs", &[4]),
            ("ASa", &[]),
            ("ASC", &[3]),
            ("SAA", &[2, 3]),
            ("Scs", &[2]),
            ("SAaS", &[2, 3]),
            ("SSC", &[]),
            ("Sss", &[]),
        ] {
            let step = |(id, letter): (u64, char)| Step {
                member: RosterEntry {
                    id: NodeId(id),
                    name: NodeName::parse(&format!("n{id}")).unwrap(),
                    nonce: id,
                    role: if id == 4 { MemberRole::Replica } else { MemberRole::Voter },
                },
                is_here: letter.is_uppercase(),
                change: match letter.to_ascii_uppercase() {
                    'C' => Some(SwitchesChange::Checking),
                    'A' => Some(SwitchesChange::Agreed),
                    _ => None,
                },
            };
            let steps: Vec<Step> = (1..).zip(members.chars()).map(step).collect();
            let awaited = awaited(&steps, steps[0].change.is_some());
            let awaited: Vec<u64> = awaited.iter().map(|step| step.member.id.0).collect();
            assert_eq!(awaited, expected, "{members}");
        }
    }
}
