//! The node's data directory: its identity and its bootstrap phase.
//!
//! ```text
//! DIR/identity.*      cluster, node id, directory nonce, incarnation, phase: in two copies
//! DIR/peers.*         what is known of the other members, see `members::known`
//! DIR/committed.*     what is known to be committed, see `members::committed`
//! DIR/former          the member that this node was, see `directory::former_member`
//! DIR/switches        what is replicated, see `directory::switches`
//! DIR/quarantined     only while the state is known to be wrong, see `directory::marker`
//! DIR/lineage-over    only while the cluster is to begin a new lineage, see `directory::marker`
//! DIR/log/            segments
//! DIR/snapshots/      snapshots
//!
//! extra of the identity = phase · [ count u8 · earlier incarnation u64* · [ counts u8 ] ]
//! incarnation           = number of the start · random 24 bits
//! ```
//!
//! Each start draws an incarnation that no copy of the directory draws as well, and the directory
//! keeps the earlier ones. This is how the peers distinguish a later run of a directory from a run
//! of its copy, or of an older state of it. It keeps the runs that *count*, those that the peers
//! may remember: the one in which the cluster was formed, and each that has been part of a quorum.
//! Starting an outdated directory repeatedly therefore gains nothing.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_storage::identity::IdentityFile;
use quorate_storage::snapshot::Owner;
use quorate_storage::{Disk, Identity};

use crate::bootstrap::phase::BootstrapPhase;
use crate::error::StartError;
use crate::log_state::Retention;
use crate::log_state::storage::{StorageOptions, Vote};
use quorate_domain::id::NodeId;
use quorate_domain::node::members::MemberRole;
use quorate_domain::node::name::NodeName;
use quorate_protocol::peer_message::EARLIER_MAX;

/// Random bits at the end of an incarnation.
const RANDOM_BITS: u32 = 24;

/// Draws random bytes from the operating system.
pub(crate) fn random<const N: usize>() -> Result<[u8; N], StartError> {
    let mut bytes = [0; N];
    quorate_runtime::entropy::fill(&mut bytes)?;
    Ok(bytes)
}

/// A random number.
pub(crate) fn random_number() -> Result<u64, StartError> {
    random::<8>().map(u64::from_le_bytes)
}

/// The open directory.
#[derive(Debug)]
pub(crate) struct Directory {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    file: IdentityFile,
    identity: Identity,
    phase: BootstrapPhase,
    /// Incarnations before this one that count, oldest first.
    earlier: Vec<u64>,
    /// Whether this run counts.
    counts: bool,
}

impl Directory {
    /// Opens or creates the directory, and counts a start.
    pub(crate) fn open(disk: Arc<dyn Disk>, dir: PathBuf) -> Result<Self, StartError> {
        let (file, found) = IdentityFile::open(Arc::clone(&disk), &dir)?;
        let mut directory = if let Some(identity) = found {
            let mut extra = identity.extra.clone();
            let phase = BootstrapPhase::take(&mut extra)
                .map_err(|_| StartError::IdentityUnreadable { dir: dir.clone() })?;
            let (mut earlier, last_counts) = take_earlier(extra);
            if last_counts {
                earlier.push(identity.incarnation);
            }
            let surplus = earlier.len().saturating_sub(EARLIER_MAX);
            earlier.drain(..surplus);
            Self { disk, dir, file, identity, phase, earlier, counts: false }
        } else {
            let log = dir.join("log");
            // A folder that does not exist yet is empty as well.
            if disk.list(&log).is_ok_and(|files| !files.is_empty()) {
                return Err(StartError::IdentityMissing { dir });
            }
            let identity = Identity {
                cluster_id: 0,
                lineage: 0,
                node_id: 0,
                nonce: random_number()?,
                incarnation: 0,
                stateless_reset_key: random()?,
                extra: BootstrapPhase::Empty.encode(),
            };
            let (phase, earlier) = (BootstrapPhase::Empty, Vec::new());
            Self { disk, dir, file, identity, phase, earlier, counts: false }
        };
        let start = (directory.identity.incarnation >> RANDOM_BITS) + 1;
        directory.identity.incarnation =
            start << RANDOM_BITS | random_number()? >> (u64::BITS - RANDOM_BITS);
        directory.identity.extra = directory.extra();
        directory.file.save(&directory.identity)?;
        Ok(directory)
    }

    fn extra(&self) -> Bytes {
        let mut buffer = BytesMut::with_capacity(1_024);
        self.phase.put(&mut buffer);
        buffer.put_u8(self.earlier.len() as u8);
        for incarnation in &self.earlier {
            buffer.put_u64_le(*incarnation);
        }
        buffer.put_u8(u8::from(self.counts));
        buffer.freeze()
    }

    /// Stores a phase; durable when this returns. `own` is this node's name.
    pub(crate) fn store_phase(
        &mut self,
        phase: BootstrapPhase,
        own: &NodeName,
    ) -> Result<(), StartError> {
        if let BootstrapPhase::Formed { roster, .. } = &phase {
            let member = roster.member(own).ok_or_else(|| StartError::NotAMember {
                name: own.clone(),
                cluster: roster.cluster,
            })?;
            self.identity.cluster_id = roster.cluster.0;
            self.identity.lineage = roster.lineage.0;
            self.identity.node_id = member.id.0;
        }
        let forms = matches!(phase, BootstrapPhase::Formed { .. })
            && !matches!(self.phase, BootstrapPhase::Formed { .. });
        self.store(phase, self.counts || forms)
    }

    /// How the log and the snapshots of a member are opened.
    pub(crate) fn storage_options(
        &self,
        retention: &Retention,
    ) -> Result<StorageOptions, StartError> {
        let BootstrapPhase::Formed { roster, begun } = &self.phase else {
            return Err(StartError::Stopped);
        };
        Ok(StorageOptions {
            disk: Arc::clone(&self.disk),
            dir: self.dir.clone(),
            owner: Owner { cluster_id: roster.cluster.0, lineage: roster.lineage.0 },
            segment_bytes: retention.segment_bytes,
            has_begun: *begun,
        })
    }

    /// Whether another voter relies on this member's newest vote.
    pub(crate) fn vote(&self) -> Vote {
        let BootstrapPhase::Formed { roster, .. } = &self.phase else { return Vote::Counts };
        let own = NodeId(self.identity.node_id);
        let never_votes =
            roster.members.iter().any(|one| one.id == own && one.role == MemberRole::Replica);
        match never_votes || roster.voters().all(|voter| voter.id == own) {
            true => Vote::OfNoConsequence,
            false => Vote::Counts,
        }
    }

    /// Stores that this run has been part of a quorum; durable when this returns. Must happen
    /// before the peers are informed: a run that they remember and the directory does not would be
    /// refused at the next start.
    pub(crate) fn count(&mut self) -> Result<(), StartError> {
        self.store(self.phase.clone(), true)
    }

    fn store(&mut self, phase: BootstrapPhase, counts: bool) -> Result<(), StartError> {
        let before = (std::mem::replace(&mut self.phase, phase), self.counts);
        self.counts = counts;
        self.identity.extra = self.extra();
        if let Err(fault) = self.file.save(&self.identity) {
            (self.phase, self.counts) = before;
            return Err(fault.into());
        }
        Ok(())
    }

    /// Whether this run counts.
    pub(crate) fn counts(&self) -> bool {
        self.counts
    }

    pub(crate) fn phase(&self) -> &BootstrapPhase {
        &self.phase
    }

    /// Whether a formed cluster knows this directory as that node's.
    pub(crate) fn is_of(&self, name: &NodeName) -> bool {
        let BootstrapPhase::Formed { roster, .. } = &self.phase else { return false };
        roster.member(name).is_some_and(|member| member.nonce == self.nonce())
    }

    pub(crate) fn nonce(&self) -> u64 {
        self.identity.nonce
    }

    pub(crate) fn incarnation(&self) -> u64 {
        self.identity.incarnation
    }

    /// The incarnations before this one that count, oldest first, as far as they are kept.
    pub(crate) fn earlier(&self) -> &[u64] {
        &self.earlier
    }

    /// The stateless-reset keys of the peer port and of the client port.
    pub(crate) fn reset_keys(&self) -> ([u8; 32], [u8; 32]) {
        let (mut peer, mut client) = ([0; 32], [0; 32]);
        let (first, second) = self.identity.stateless_reset_key.split_at(32);
        peer.copy_from_slice(first);
        client.copy_from_slice(second);
        (peer, client)
    }
}

/// Reads what follows the phase: the earlier runs, and whether the last one counts. A directory of
/// an earlier version has nothing there, and all its runs count.
fn take_earlier(mut extra: Bytes) -> (Vec<u64>, bool) {
    if !extra.has_remaining() {
        return (Vec::new(), true);
    }
    let count = usize::from(extra.get_u8()).min(extra.remaining() / 8);
    let earlier = (0..count).map(|_| extra.get_u64_le()).collect();
    (earlier, !extra.has_remaining() || extra.get_u8() != 0)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use quorate_storage::disk::SimulatedDisk;

    use super::*;
    use crate::cluster::{Roster, RosterEntry};
    use crate::repair::accept_loss::members;
    use quorate_domain::id::{ClusterId, Lineage};
    use quorate_protocol::peer_message::Hello;

    #[test]
    fn identity_and_phase_survive_and_incarnations_rise() {
        let simulated = SimulatedDisk::new();
        let disk: Arc<dyn Disk> = Arc::new(simulated.clone());
        let name = NodeName::parse("n1").unwrap();
        let mut first = Directory::open(Arc::clone(&disk), "n1".into()).unwrap();
        let start = |directory: &Directory| directory.incarnation() >> RANDOM_BITS;
        assert_eq!((start(&first), first.phase()), (1, &BootstrapPhase::Empty));
        assert!(first.earlier().is_empty());
        let (nonce, role) = (first.nonce(), MemberRole::Voter);
        let founder = RosterEntry { id: NodeId(7), name: name.clone(), nonce, role };
        let (cluster, lineage) = (ClusterId(5), Lineage(6));
        let roster = Roster { cluster, lineage, changed: 0, members: vec![founder] };
        let formed = BootstrapPhase::Formed { roster, begun: false };
        first.store_phase(formed.clone(), &name).unwrap();
        let again = Directory::open(Arc::clone(&disk), "n1".into()).unwrap();
        assert_eq!((start(&again), again.phase()), (2, &formed));
        assert_eq!(again.earlier(), [first.incarnation()]);
        let before = simulated.operations();
        assert_eq!(members(&disk, Path::new("n1")), Some(1));
        assert_eq!(members(&disk, Path::new("n2")), None);
        assert_eq!(simulated.operations(), before, "reading changes nothing");
        assert_eq!(again.nonce(), first.nonce());
        assert_eq!(again.reset_keys(), first.reset_keys());
        assert_ne!(again.reset_keys().0, again.reset_keys().1);
        let other = NodeName::parse("n9").unwrap();
        assert!(matches!(first.store_phase(formed, &other), Err(StartError::NotAMember { .. })));
    }

    #[test]
    fn copies_draw_other_incarnations_and_know_only_what_was_before_them() {
        let disk = SimulatedDisk::new();
        let open = |disk: &SimulatedDisk| {
            let mut opened = Directory::open(Arc::new(disk.clone()), "n1".into()).unwrap();
            opened.count().unwrap();
            opened.incarnation()
        };
        let first = open(&disk);
        let copy = disk.fork();
        let (original, copied) = (open(&disk), open(&copy));
        assert_ne!(original, copied);
        let later = Directory::open(Arc::new(disk), "n1".into()).unwrap();
        assert_eq!(later.earlier(), [first, original]);
    }

    /// A directory that is refused and restarted by its supervisor, forever.
    #[test]
    fn an_outdated_directory_is_never_accepted_however_often_it_is_started() {
        let disk = SimulatedDisk::new();
        let open =
            |disk: &SimulatedDisk| Directory::open(Arc::new(disk.clone()), "n1".into()).unwrap();
        open(&disk).count().unwrap();
        let outdated = disk.fork();
        let mut newest = open(&disk);
        newest.count().unwrap();
        let hello = |directory: &Directory| Hello {
            earlier: directory.earlier().to_vec(),
            ..Hello::new(NodeName::parse("n1").unwrap(), directory.nonce(), directory.incarnation())
        };
        for start in 1..=EARLIER_MAX + 6 {
            let again = hello(&open(&outdated));
            assert!(!again.follows(newest.incarnation()), "start {start}");
        }
        // The true directory is accepted next, though starts in between failed.
        for _ in 0..3 {
            assert!(hello(&open(&disk)).follows(newest.incarnation()));
        }
    }

    #[test]
    fn a_directory_of_an_earlier_version_works_and_keeps_a_bounded_past() {
        let disk: Arc<dyn Disk> = Arc::new(SimulatedDisk::new());
        let (mut file, _) = IdentityFile::open(Arc::clone(&disk), "n1".as_ref()).unwrap();
        let identity = Identity {
            cluster_id: 0,
            lineage: 0,
            node_id: 0,
            nonce: 4,
            incarnation: 17,
            stateless_reset_key: [6; 64],
            extra: BootstrapPhase::Empty.encode(),
        };
        file.save(&identity).unwrap();
        let mut last = 17;
        for start in 1..=EARLIER_MAX + 3 {
            let mut opened = Directory::open(Arc::clone(&disk), "n1".into()).unwrap();
            opened.count().unwrap();
            assert!(opened.incarnation() > last);
            assert_eq!(opened.earlier().last(), Some(&last));
            assert_eq!(opened.earlier().len(), start.min(EARLIER_MAX));
            last = opened.incarnation();
        }
    }
}
