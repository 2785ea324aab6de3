//! Starts replication: directory, log, mesh, bootstrap, consensus, and the tasks around it.
//!
//! | task or thread | group | owns | ends when |
//! |---|---|---|---|
//! | `log writer` (thread) | storage | the log's writer: group commit | the log is closed |
//! | `log preallocator` (thread) | storage | the file of the log's next segment, the footer of the last | the log is closed |
//! | `index` (thread) | storage | the index of the log | its group stops |
//! | mesh tasks | mesh | connections to peers | the mesh is stopped |
//! | `lanes`, one `lane` per stream | consensus | serves the streams of other members | its group stops, or the stream ends |
//! | `proposer` | consensus | puts commands into entries | its group stops |
//! | `quorum watch` | consensus | whether there is a quorum | its group stops |
//! | `common time` | consensus | the node's wall time | its group stops |
//! | `lifecycle` | consensus | the node's state, admission of peers, the vote gate | its group stops |
//! | `cluster duties` | consensus | bootstrap, node starts and losses, expiry | its group stops |
//! | `directory notes` | consensus | stores that the log has begun, that this run counts, and the members | its group stops |
//! | `repair` | consensus | damage that the index has found in the log | its group stops |
//! | `snapshotter` | consensus | snapshots and purge | its group stops |
//! | `snapshot for space` | consensus | one snapshot, while the log waits for space | it is written, or its group stops |
//! | `scrubber` | consensus | the search for damage in log and snapshots | its group stops |
//! | `known peers` | consensus | what is remembered of the other members over a restart | its group stops |
//! | `committed` | consensus | what is known to be committed, over a restart | its group stops |
//! | `comparison` | consensus | state hashes against the peers', resync of a wrong state | its group stops |
//! | the engine's own tasks | – | elections, replication, apply | the engine is shut down |
//!
//! Stop order: leadership is transferred, no more commands are accepted, the consensus group stops,
//! the engine shuts down, the log is closed and flushed, the mesh closes its connections.

mod assembly;
mod member_log;
mod tasks;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join};
use quorate_storage::Disk;
use quorate_storage::identity::IdentityFile;
use quorate_storage::snapshot::Owner;
use tokio::sync::watch;

use self::assembly::Assembly;
use self::member_log::{Recovery, open_as_member, open_storage};
use crate::bootstrap::phase::BootstrapPhase;
use crate::bootstrap::run::{HelloExtension, extend_hello, form_cluster, membership};
use crate::cluster::{Peers, Roster, RosterView};
use crate::directory::data_dir::Directory;
use crate::directory::former_member::FormerMember;
use crate::directory::{set_aside, switches};
use crate::error::StartError;
use crate::handle::{Member, Replication};
use crate::log_state::Retention;
use crate::log_state::storage::{Preloaded, ReplicaStorage, StorageOptions, when_there_is_space};
use crate::members::directory_check::{await_admission, newer_roster, publish_log_end};
use crate::members::known::KnownPeers;
use crate::peer::{Mesh, MeshError, MeshSettings, Refusal, ResetKey};
use crate::settings::{Formation, PeerSettings, ReplicationSettings, Switches};
use crate::status::NodeState;
use quorate_domain::node::name::NodeName;
use quorate_protocol::peer_message::{Hello, SwitchesChange};
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::event;

/// How long tasks have to end when the start fails.
const GIVE_UP_PATIENCE: Duration = Duration::from_secs(1);
/// The same for those that write the log: its files may be moved next.
const STORAGE_PATIENCE: Duration = Duration::from_secs(10);
/// How long to wait for the peer port after a first start has ended.
const PORT_PATIENCE: Duration = Duration::from_secs(30);
const PORT_INTERVAL: Duration = Duration::from_millis(50);

/// The groups of tasks, in the order in which they stop.
#[derive(Debug, Clone)]
pub(crate) struct Groups {
    pub(crate) consensus: Supervisor,
    pub(crate) storage: Supervisor,
    pub(crate) mesh: Supervisor,
}

impl Groups {
    fn below(supervisor: &Supervisor) -> Self {
        Self {
            consensus: supervisor.group("consensus"),
            storage: supervisor.group("storage"),
            mesh: supervisor.group("mesh"),
        }
    }

    /// Stops the tasks of a start that has failed.
    async fn give_up(&self, mesh: &Mesh) {
        self.consensus.stop(GIVE_UP_PATIENCE).await;
        self.storage.stop(STORAGE_PATIENCE).await;
        mesh.stop().await;
        self.mesh.stop(GIVE_UP_PATIENCE).await;
    }
}

impl Replication {
    /// Starts this node's part of the cluster, after the bootstrap of the cluster if there is none
    /// yet. Waits for the other founders without a time limit; dropping the future aborts the
    /// start. After a change of the replicated topics, it waits for all members in the same way.
    ///
    /// A node that was removed from its cluster sets its files aside and joins anew. So does one whose
    /// log or newest vote is lost beyond repair, if there are other members.
    ///
    /// # Errors
    /// [`StartError`] with the exit code that goes with it.
    pub fn start(
        settings: ReplicationSettings,
        supervisor: &Supervisor,
        clock: Clock,
    ) -> BoxFuture<'_, Result<Self, StartError>> {
        // The body of an `async fn` is compiled in each crate that awaits it, and this one has the whole Raft library.
        Box::pin(Self::start_or_join_anew(settings, supervisor, clock.for_node()))
    }

    async fn start_or_join_anew(
        settings: ReplicationSettings,
        supervisor: &Supervisor,
        clock: Clock,
    ) -> Result<Self, StartError> {
        let (disk, dir) = (Arc::clone(&settings.disk), settings.dir.clone());
        write_or_wait(|| set_aside::finish(&disk, &dir)).await?;
        match Self::start_once(settings.clone(), supervisor, clock).await {
            Err(StartError::Dismissed { dismissal, .. })
                if dismissal.refusal == Refusal::Removed => {}
            Err(StartError::JoinsAnew(error)) => {
                let store = || FormerMember::store(&disk, &dir, &settings.name);
                let Some(former) = write_or_wait(store).await? else {
                    return Err(*error);
                };
                let (node, fix) = (former.node, "check the disk");
                tracing::error!(event = event::MEMBER_UNPROVEN, %error, %node, fix, "the node joins as a new member");
            }
            started => return started,
        }
        write_or_wait(|| set_aside::set_aside(&disk, &dir)).await?;
        let deadline = clock.now() + PORT_PATIENCE;
        loop {
            match Self::start_once(settings.clone(), supervisor, clock).await {
                // The socket of the first start is closed by a separate task.
                Err(StartError::Mesh(MeshError::Bind(_))) if clock.now() < deadline => {
                    tokio::time::sleep(PORT_INTERVAL).await;
                }
                started => return started,
            }
        }
    }

    async fn start_once(
        settings: ReplicationSettings,
        supervisor: &Supervisor,
        clock: Clock,
    ) -> Result<Self, StartError> {
        let groups = Groups::below(supervisor);
        let ReplicationSettings { name, dir, disk, formation, peer, timing, .. } = settings;
        let ReplicationSettings { retention, bootstrap, permits, index, waiting, .. } = settings;
        let (feature_level, switches) = (settings.feature_level, settings.switches);
        let state = watch::Sender::new(NodeState::Starting);
        let mut directory = open_directory(&disk, dir, &retention, &groups.storage).await?;
        let check = || switches::check(&directory, &name, &switches, &groups.storage);
        let change = when_there_is_space(StartError::is_disk_full, check).await?;
        let known = KnownPeers::open(&disk, &directory.dir);
        let expects_peers = formation.expect != Some(1);
        // A node that has known a cluster must not create another one.
        let former = FormerMember::read(&disk, &directory.dir);
        let may_found = known.all().is_empty() && former.is_none();
        let formation = Formation { expect: formation.expect.filter(|_| may_found), ..formation };
        // A member opens its log before it sends a hello: the hello says whether the log's end is
        // intact.
        let opening = open_as_member(&directory, &name, &retention, &groups);
        let loading = Preloaded::load(&disk, &directory.dir, &groups.storage);
        let (opened, preloaded) = Box::pin(join(opening, loading)).await;
        let (mut store, damage) = opened?;
        let mut hello = first_hello(&name, &directory, store.as_ref(), formation, &switches);
        hello.feature_level = Some(feature_level.0);
        hello.switches_change = change.as_ref().map(|_| SwitchesChange::Checking);
        hello.upstream.clone_from(&peer.upstream);
        let returning = roster_to_return_to(&directory, &peer, &known);
        let mesh_settings = mesh_settings(peer, &directory, &known);
        let (mesh, mut streams) = Mesh::start(mesh_settings, hello, &groups.mesh)?;
        let started = async {
            if let Some(roster) = &returning {
                await_admission(&mesh, roster, &directory.dir, &waiting, clock).await?;
            }
            if let Some(damage) = damage {
                state.send_replace(NodeState::Replaying);
                let (directory, groups, waiting) = (&directory, &groups, &waiting);
                let recovery = Recovery { directory, groups, waiting, retention, timing, clock };
                store = Some(recovery.run(damage, &mesh, &mut streams).await?);
            }
            if store.is_none() {
                state.send_replace(NodeState::Joining);
                form_cluster(&mut directory, &mesh, formation, feature_level, &waiting, clock)
                    .await?;
                store = Some(open_storage(&directory, &retention, &groups).await?);
            }
            let (roster, peers) = peers_of(&directory, &mesh, clock)?;
            let store = store.ok_or(StartError::Stopped)?;
            let Roster { cluster, lineage, .. } = roster;
            let (id, incarnation) = (peers.own(), directory.incarnation());
            let assembly = Assembly {
                member: Member { name, id, cluster, lineage, incarnation, feature_level },
                roster,
                expects_peers,
                peers,
                directory,
                known,
                store,
                groups: groups.clone(),
                timing,
                retention,
                index,
                permits,
                waiting,
                switches,
                state,
                clock,
            };
            Box::pin(assembly.run(bootstrap, change, preloaded, streams)).await
        };
        let started = started.await;
        if started.is_err() {
            groups.give_up(&mesh).await;
        }
        started
    }
}

/// Opens the directory. On a full disk the log is shortened first, since the identity grows with each start; if that
/// frees nothing, it waits for space.
async fn open_directory(
    disk: &Arc<dyn Disk>,
    dir: PathBuf,
    retention: &Retention,
    threads: &Supervisor,
) -> Result<Directory, StartError> {
    match Directory::open(Arc::clone(disk), dir.clone()) {
        Err(error) if error.is_disk_full() => {}
        opened => return opened,
    }
    if let Ok((_, Some(identity))) = IdentityFile::open(Arc::clone(disk), &dir) {
        let owner = Owner { cluster_id: identity.cluster_id, lineage: identity.lineage };
        let (disk, dir, segment_bytes) = (Arc::clone(disk), dir.clone(), retention.segment_bytes);
        let storage = StorageOptions { disk, dir, owner, segment_bytes, has_begun: false };
        let shortening = threads.blocking("log open", move || storage.make_room());
        shortening.await.map_err(|_| StartError::Stopped)?;
    }
    write_or_wait(|| Directory::open(Arc::clone(disk), dir.clone())).await
}

/// Carries out a step of the start that writes to the directory, and repeats it while the disk is full.
async fn write_or_wait<T>(
    mut step: impl FnMut() -> Result<T, StartError>,
) -> Result<T, StartError> {
    when_there_is_space(StartError::is_disk_full, || std::future::ready(step())).await
}

/// The hello with which this node introduces itself to its peers.
fn first_hello(
    name: &NodeName,
    directory: &Directory,
    store: Option<&ReplicaStorage>,
    formation: Formation,
    switches: &Switches,
) -> Hello {
    let mut hello = Hello::new(name.clone(), directory.nonce(), directory.incarnation());
    hello.switches = (*switches != Switches::default()).then(|| switches.to_string());
    let cut = store.is_some_and(|store| store.cut);
    let phase = directory.phase().clone();
    let joins = phase == BootstrapPhase::Empty && formation.founders().is_none();
    extend_hello(&mut hello, &HelloExtension { cut, joins, phase });
    hello.earlier = directory.earlier().to_vec();
    if let Some(store) = store {
        publish_log_end(&mut hello, &store.log);
    }
    // A member counts for the others once it has been part of a quorum with them.
    hello.provisional = matches!(
        directory.phase(),
        BootstrapPhase::Formed { roster, .. } if roster.members.len() > 1
    );
    hello
}

/// The members whose admission this node waits for. `None` if it has no cluster yet, or is the only member and knows of
/// no other node.
fn roster_to_return_to(
    directory: &Directory,
    peer: &PeerSettings,
    known: &KnownPeers,
) -> Option<Roster> {
    let BootstrapPhase::Formed { roster, .. } = directory.phase() else { return None };
    let may_have_peers =
        !peer.seeds.is_empty() || peer.multicast.is_some() || !known.all().is_empty();
    (roster.members.len() > 1 || may_have_peers).then(|| roster.clone())
}

fn mesh_settings(peer: PeerSettings, directory: &Directory, known: &KnownPeers) -> MeshSettings {
    MeshSettings {
        listen: peer.listen,
        advertise: peer.advertise,
        seeds: peer.seeds,
        multicast: peer.multicast,
        identity: peer.identity,
        authority: peer.authority,
        reset_key: ResetKey::from_bytes(directory.reset_keys().0),
        known: known.all().to_vec(),
    }
}

/// The members as the directory has them, and the connections to them.
fn peers_of(
    directory: &Directory,
    mesh: &Mesh,
    clock: Clock,
) -> Result<(Roster, Peers), StartError> {
    let phase = directory.phase();
    let (BootstrapPhase::Formed { roster, .. }, Some((_, own))) =
        (phase, membership(phase, mesh.name()))
    else {
        return Err(StartError::Stopped);
    };
    let view = RosterView::new(roster.clone());
    for info in mesh.peers().values() {
        if let Some(newer) = newer_roster(&view.newest(), &info.hello) {
            view.learn(&newer);
        }
    }
    Ok((roster.clone(), Peers::new(mesh.clone(), own, view, clock)))
}

#[cfg(test)]
mod tests {
    use quorate_storage::disk::{FaultyDisk, SimulatedDisk};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_start_waits_for_space_and_its_incarnation_still_rises() {
        let faulty = FaultyDisk::new(Arc::new(SimulatedDisk::new()));
        let disk: Arc<dyn Disk> = Arc::new(faulty.clone());
        let (retention, threads) = (Retention::default(), Supervisor::new("test"));
        let before = open_directory(&disk, "n1".into(), &retention, &threads).await.unwrap();
        faulty.set_full(true);
        let open = open_directory(&disk, "n1".into(), &retention, &threads);
        tokio::pin!(open);
        let waited = tokio::time::timeout(Duration::from_secs(10), &mut open).await;
        assert!(waited.is_err(), "the disk is full");
        faulty.set_full(false);
        let opened = open.await.unwrap();
        assert!(opened.incarnation() > before.incarnation());
        assert_eq!(opened.nonce(), before.nonce());
    }
}
