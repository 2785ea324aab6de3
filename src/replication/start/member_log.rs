//! Opens a member's log at the start, and repairs it from the other members if it is damaged.

use std::io;

use quorate_storage::inspect::stored_commit_index;
use quorate_storage::{Log, OpenError};
use tokio::sync::mpsc;

use super::{Groups, peers_of};
use crate::background::waiting::Waiting;
use crate::bootstrap::phase::BootstrapPhase;
use crate::bootstrap::run::{HelloExtension, extend_hello};
use crate::consensus::log_store::leave_lost_terms;
use crate::directory::data_dir::Directory;
use crate::directory::former_member::others_serve;
use crate::error::StartError;
use crate::log_state::Retention;
use crate::log_state::error::StorageError;
use crate::log_state::storage::{ReplicaStorage, when_there_is_space};
use crate::members::directory_check::Dismissal;
use crate::members::directory_check::publish_log_end;
use crate::peer::{IncomingStream, Mesh};
use crate::repair::doubts::damage_advice;
use crate::repair::log_repair::Repair;
use crate::settings::Timing;
use quorate_domain::node::name::NodeName;
use quorate_runtime::clock::Clock;
use quorate_runtime::telemetry::event;

/// Why the log of one of several members did not open.
pub(super) enum Damage {
    /// Entries are missing, and the other members may have them.
    Hole,
    /// The whole log or the newest vote is missing: the node can only join anew.
    Lost(StartError),
}

/// Opens the log, or says what damage needs the other members. Returns neither if the node has no cluster yet.
pub(super) async fn open_as_member(
    directory: &Directory,
    name: &NodeName,
    retention: &Retention,
    groups: &Groups,
) -> Result<(Option<ReplicaStorage>, Option<Damage>), StartError> {
    let BootstrapPhase::Formed { roster, .. } = directory.phase() else { return Ok((None, None)) };
    if !directory.is_of(name) {
        let (name, cluster) = (name.clone(), roster.cluster);
        let owner = roster.members.iter().find(|one| one.nonce == directory.nonce());
        return Err(match owner.map(|member| member.name.clone()) {
            Some(owner) => {
                StartError::AnothersDirectory { dir: directory.dir.clone(), owner, name, cluster }
            }
            None => StartError::NotAMember { name, cluster },
        });
    }
    let damage = match open_storage(directory, retention, groups).await {
        Err(StartError::Storage(OpenError::Hole(hole))) => {
            if roster.members.len() == 1 {
                return Err(StartError::Hole { hole, dir: directory.dir.clone() });
            }
            Damage::Hole
        }
        Err(error @ (StartError::LogMissing { .. } | StartError::VoteUnproven { .. }))
            if roster.members.len() > 1 =>
        {
            Damage::Lost(error)
        }
        opened => return Ok((Some(opened?), None)),
    };
    Ok((None, Some(damage)))
}

/// The start of a member whose log has a [`Damage`].
pub(super) struct Recovery<'a> {
    pub(super) directory: &'a Directory,
    pub(super) groups: &'a Groups,
    pub(super) waiting: &'a Waiting,
    pub(super) retention: Retention,
    pub(super) timing: Timing,
    pub(super) clock: Clock,
}

impl Recovery<'_> {
    /// Repairs the log, opens it and publishes its end. Fails with [`StartError::JoinsAnew`] if it is beyond repair and
    /// the other members serve without this one.
    pub(super) async fn run(
        self,
        damage: Damage,
        mesh: &Mesh,
        streams: &mut mpsc::Receiver<IncomingStream>,
    ) -> Result<ReplicaStorage, StartError> {
        let Self { directory, groups, waiting, retention, timing, clock } = self;
        let (_, peers) = peers_of(directory, mesh, clock)?;
        let repair = Repair::new(directory, &retention, &groups.storage, peers)?;
        let repairing = async {
            if let Damage::Lost(error) = damage {
                return Err(error);
            }
            let mut events = mesh.events();
            let after_round = || {
                let reason = "the other members to repair its log";
                waiting.set(
                    clock,
                    Some(format!("{reason}: {}", damage_advice(&mesh.name().to_string()))),
                );
                Dismissal::removal_in(&mut events, mesh.name())
            };
            repair.run(streams, after_round).await?;
            open_storage(directory, &retention, groups).await
        };
        let opened = match Box::pin(repairing).await {
            Err(error) if error.is_beyond_repair() => {
                let lease = timing.quorum_timeout + timing.election_max;
                let serve = others_serve(&repair, streams, &error, waiting, lease, clock);
                if Box::pin(serve).await {
                    return Err(StartError::JoinsAnew(Box::new(error)));
                }
                return Err(error);
            }
            opened => opened?,
        };
        let phase = directory.phase().clone();
        let extension = HelloExtension { cut: opened.cut, joins: false, phase };
        mesh.change_hello(|hello| {
            extend_hello(hello, &extension);
            publish_log_end(hello, &opened.log);
        });
        Ok(opened)
    }
}

/// Opens the log and the snapshots of a member; if the disk is full, once there is space.
pub(super) async fn open_storage(
    directory: &Directory,
    retention: &Retention,
    groups: &Groups,
) -> Result<ReplicaStorage, StartError> {
    let options = directory.storage_options(retention)?;
    let flushed = stored_commit_index(&directory.disk, &directory.dir);
    let open = || ReplicaStorage::open_with(&options, directory.vote(), flushed, &groups.storage);
    let opened = when_there_is_space(StorageError::is_disk_full, open).await?;
    if opened.is_vote_unproven {
        let state_fault = |source| StartError::State { dir: directory.dir.clone(), source };
        settle_vote(&opened.log, directory).await.map_err(state_fault)?;
    }
    Ok(opened)
}

/// Has the only voter vote in a term above every one that it may have voted in. A replica never voted: it
/// takes the leader's term.
async fn settle_vote(log: &Log, directory: &Directory) -> io::Result<()> {
    let BootstrapPhase::Formed { roster, .. } = directory.phase() else { return Ok(()) };
    let Some(own) = roster.voters().next() else { return Ok(()) };
    if directory.is_of(&own.name) {
        tracing::warn!(
            event = event::VOTES_AGAIN,
            "the newest vote is damaged; no other node relies on it, and this one votes in a later term"
        );
        leave_lost_terms(log, own.id.0).await?;
    }
    Ok(())
}
