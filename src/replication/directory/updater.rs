//! Stores in the node's directory what becomes true in a run.

use std::sync::Arc;
use std::time::Duration;

use quorate_storage::Log;
use tokio::sync::watch;

use crate::bootstrap::phase::BootstrapPhase;
use crate::bootstrap::run::change_extension;
use crate::cluster::{Roster, RosterView};
use crate::directory::data_dir::Directory;
use crate::error::StartError;
use crate::peer::Mesh;
use crate::status::Quorum;
use quorate_domain::node::name::NodeName;
use quorate_runtime::supervisor::{StopSignal, Supervisor};

/// Interval at which the progress of the run is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The same once only the members can change.
const ROSTER_INTERVAL: Duration = Duration::from_millis(500);

/// The task.
///
/// The log has begun once an entry of it is durable, and not before. From then on an empty log is
/// one that was lost; a node that has only voted yet has none. The run counts once it has been part
/// of a quorum. From then on, and not before, it is the run that the peers know of this directory.
/// The members are stored whenever they change: the next start finds the cluster by them.
#[derive(Debug)]
pub(crate) struct DirectoryUpdater {
    pub(crate) directory: Directory,
    pub(crate) own: NodeName,
    pub(crate) log: Log,
    pub(crate) quorum: watch::Receiver<Quorum>,
    pub(crate) roster: RosterView,
    pub(crate) supervisor: Supervisor,
}

/// What is to be stored.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Due {
    phase: Option<BootstrapPhase>,
    counts: bool,
}

impl DirectoryUpdater {
    /// Runs until `stop`. `changed` is called after each change of what is stored.
    pub(crate) async fn run(mut self, changed: impl Fn(&Directory), mut stop: StopSignal) {
        loop {
            let interval = if self.is_complete() { ROSTER_INTERVAL } else { POLL_INTERVAL };
            // Checked once more at the end: what was acknowledged in this run counts.
            let stops = tokio::time::timeout(interval, stop.stopped()).await.is_ok();
            let due = self.due();
            if due != Due::default() {
                let (own, mut directory) = (self.own.clone(), self.directory);
                let noting = self.supervisor.blocking("directory notes", move || {
                    let noted = store(&mut directory, due, &own);
                    (directory, noted)
                });
                let Ok((returned, noted)) = noting.await else { return };
                self.directory = returned;
                if let Err(error) = noted {
                    tracing::debug!(%error, "the run's progress is not stored yet");
                }
                changed(&self.directory);
            }
            if stops {
                return;
            }
        }
    }

    fn is_complete(&self) -> bool {
        let begun = matches!(self.directory.phase(), BootstrapPhase::Formed { begun: true, .. });
        begun && self.directory.counts()
    }

    fn due(&mut self) -> Due {
        let counts = !self.directory.counts() && self.quorum.borrow_and_update().is_quorate();
        let BootstrapPhase::Formed { roster, begun } = self.directory.phase() else {
            return Due { phase: None, counts };
        };
        let newest: Arc<Roster> = self.roster.newest();
        // A node that is no member any more keeps what it was: its next start asks the others.
        let own = newest.member(&self.own);
        let is_member = own.is_some_and(|member| member.nonce == self.directory.nonce());
        let changed = newest.changed != roster.changed && is_member;
        let begins = !begun && self.log.durable().is_some();
        let phase = (changed || begins).then(|| BootstrapPhase::Formed {
            roster: if changed { newest.as_ref().clone() } else { roster.clone() },
            begun: *begun || begins,
        });
        Due { phase, counts }
    }
}

/// Stores each whether or not the other could be.
fn store(directory: &mut Directory, due: Due, own: &NodeName) -> Result<(), StartError> {
    let counted = if due.counts { directory.count() } else { Ok(()) };
    let stored = due.phase.map_or(Ok(()), |phase| directory.store_phase(phase, own));
    counted.and(stored)
}

/// Informs the peers of what is stored.
pub(crate) fn publish(mesh: &Mesh, directory: &Directory) {
    let counts = directory.counts();
    mesh.change_hello(|hello| hello.provisional &= !counts);
    change_extension(mesh, |extension| extension.phase = directory.phase().clone());
}

#[cfg(test)]
mod tests {
    use quorate_storage::disk::SimulatedDisk;
    use quorate_storage::{Disk, LogOptions, Record, RecordKind};

    use super::*;
    use crate::cluster::RosterEntry;
    use quorate_domain::id::{ClusterId, Lineage, NodeId};
    use quorate_domain::node::members::MemberRole;

    /// A founder that has voted for another and is killed before it receives that leader's first
    /// entry.
    #[tokio::test]
    async fn a_log_counts_as_begun_once_it_holds_an_entry() {
        let disk: Arc<dyn Disk> = Arc::new(SimulatedDisk::new());
        let own = NodeName::parse("n1").unwrap();
        Directory::open(Arc::clone(&disk), "n1".into()).unwrap();
        let (log, mut writer, _) =
            Log::open(Arc::clone(&disk), "n1/log".as_ref(), LogOptions::new(5, 6)).unwrap();
        let mut noted = Vec::new();
        for has_entry in [false, true] {
            let mut directory = Directory::open(Arc::clone(&disk), "n1".into()).unwrap();
            let nonce = directory.nonce();
            let role = MemberRole::Voter;
            let founder = RosterEntry { name: own.clone(), id: NodeId(7), nonce, role };
            let (cluster, lineage) = (ClusterId(5), Lineage(6));
            let roster = Roster { cluster, lineage, changed: 0, members: vec![founder] };
            let formed = BootstrapPhase::Formed { roster: roster.clone(), begun: false };
            directory.store_phase(formed, &own).unwrap();
            if has_entry {
                let payload = bytes::Bytes::new();
                let first = Record { kind: RecordKind::Blank, index: 0, term: 1, payload };
                log.append(vec![first], Box::new(Result::unwrap)).unwrap();
                writer.step(None);
            }
            let supervisor = Supervisor::new("test");
            let quorum = watch::Sender::new(Quorum::NotYet).subscribe();
            let notes = DirectoryUpdater {
                directory,
                own: own.clone(),
                log: log.clone(),
                quorum,
                roster: RosterView::new(roster),
                supervisor: supervisor.clone(),
            };
            let noting = notes.run(|_| {}, supervisor.stop_signal());
            let stopping = async {
                tokio::time::sleep(5 * POLL_INTERVAL).await;
                supervisor.signal_stop();
            };
            tokio::join!(noting, stopping);
            let after = Directory::open(Arc::clone(&disk), "n1".into()).unwrap();
            noted.push(matches!(after.phase(), BootstrapPhase::Formed { begun: true, .. }));
        }
        assert_eq!(noted, [false, true]);
    }
}
