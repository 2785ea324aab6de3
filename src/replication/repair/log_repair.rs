//! Repair from peers, before this node takes part in consensus.
//!
//! A member whose log has a hole requests the missing entries from the others and accepts them only
//! if their chain links the entry before the hole to the one after it. Where they have purged them,
//! or too little is left around the hole, a snapshot that covers the whole log replaces it. Until
//! the log is complete the node answers no candidate and refuses every stream.
//!
//! Where the end of the log itself is lost, no chain tells which entries it held. Then only
//! committed entries may replace it: whatever this node acknowledged there is committed, or was
//! discarded by a leader that a quorum has confirmed since, and whose own log ends earlier.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_storage::record::chain_of;
use quorate_storage::snapshot::{Catalogue, Kept, Owner};
use quorate_storage::{
    Diagnosis, Disk, Hole, LogOptions, OpenError, Record, RepairEntries, RepairError, RepairPlan,
    Unrepairable, begin_after, layout, repair, survey,
};
use tokio::sync::mpsc;

use crate::cluster::{Lane, Peers};
use crate::consensus::snapshot_transfer::fetch_snapshot;
use crate::directory::data_dir::Directory;
use crate::error::StartError;
use crate::log_state::Retention;
use crate::log_state::storage::SpaceWait;
use crate::members::directory_check::Dismissal;
use crate::peer::IncomingStream;
use crate::repair::records::{FetchedEntries, answer_from_files, ask_for, fetch_log_bounds};
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::event;

/// Pause between two rounds over all peers.
pub(crate) const ROUND_PAUSE: Duration = Duration::from_millis(250);
/// How long a member may take to send its question.
const QUESTION_PATIENCE: Duration = Duration::from_secs(1);
/// Memory for the entries of one repair, bytes; a longer hole requires a snapshot.
const ENTRIES_BYTES_MAX: usize = 256 << 20;

/// What a repair needs.
#[derive(Debug, Clone)]
pub(crate) struct Repair {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    pub(crate) options: LogOptions,
    pub(crate) peers: Peers,
    pub(crate) supervisor: Supervisor,
}

/// Why a peer could not help.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Refused {
    /// It has purged the entries, or they are not sufficient: a snapshot may be.
    NeedsSnapshot,
    /// Not now: it does not answer, or has not committed the needed entries.
    NotNow,
    /// This node must not continue under its id.
    VoteUnproven,
    /// The node's own disk fails.
    Disk(OpenError),
}

impl Repair {
    /// The repair of a member from its peers; its work runs in the group `supervisor`.
    pub(crate) fn new(
        directory: &Directory,
        retention: &Retention,
        supervisor: &Supervisor,
        peers: Peers,
    ) -> Result<Self, StartError> {
        let options = directory.storage_options(retention)?.log_options();
        Ok(Self {
            disk: Arc::clone(&directory.disk),
            dir: directory.dir.clone(),
            options,
            peers,
            supervisor: supervisor.clone(),
        })
    }

    /// Fills holes until there is none, without a time limit. Meanwhile other members get entries from what is
    /// intact here, since theirs may be damaged elsewhere; all other streams are closed unanswered.
    /// `removal` is asked after each round without success: no peer helps a node that was removed from the cluster.
    pub(crate) async fn run(
        &self,
        streams: &mut mpsc::Receiver<IncomingStream>,
        removal: impl FnMut() -> Option<Dismissal>,
    ) -> Result<(), StartError> {
        tokio::select! {
            () = self.serve_intact(streams) => Err(StartError::Stopped),
            repaired = self.until_sound(removal) => repaired,
        }
    }

    /// Answers members that lack entries, as far as they are intact here, and closes all other streams. Returns
    /// when the mesh ends.
    pub(crate) async fn serve_intact(&self, streams: &mut mpsc::Receiver<IncomingStream>) {
        while let Some(mut stream) = streams.recv().await {
            let is_member = self.peers.roster().id(&stream.peer).is_some();
            if !is_member || Lane::from_number(stream.lane.0) != Some(Lane::Ask) {
                continue;
            }
            let asked = tokio::time::timeout(QUESTION_PATIENCE, stream.request()).await;
            let Ok(Ok(Some(question))) = asked else { continue };
            let (disk, dir) = (Arc::clone(&self.disk), layout::log_dir(&self.dir));
            let salvaging = move || answer_from_files(&disk, &dir, question);
            if let Ok(Some(answer)) = self.supervisor.blocking("log salvage", salvaging).await {
                // The member asks again if it has not received it.
                let _gone = stream.reply(answer).await;
            }
        }
    }

    async fn until_sound(
        &self,
        mut removal: impl FnMut() -> Option<Dismissal>,
    ) -> Result<(), StartError> {
        let mut logged: Option<Hole> = None;
        let mut space = SpaceWait::default();
        loop {
            // Where damage cannot be filled, a snapshot can still replace the log.
            let (plan, lost) = match self.survey().await? {
                Diagnosis::Sound => return Ok(()),
                Diagnosis::Repairable(plan) => {
                    let (hole, next_index) = (plan.hole.clone(), plan.next_index);
                    (Some(plan), Unrepairable { hole, next_index, is_open_ended: false })
                }
                Diagnosis::Unrepairable(beyond) => (None, beyond),
            };
            if logged.as_ref() != Some(&lost.hole) {
                log_hole(&lost.hole, plan.as_ref());
            }
            let round = self.round(plan.as_ref(), &lost).await;
            let is_repaired = match round {
                // The attempt may have changed the files, so the next one begins with a new survey.
                Err(error) if error.is_disk_full() => {
                    logged = Some(lost.hole);
                    space.pause(&error).await;
                    continue;
                }
                result => result?,
            };
            if is_repaired {
                space.end();
                continue;
            }
            if let Some(dismissal) = removal() {
                return Err(StartError::Dismissed { dir: self.dir.clone(), dismissal });
            }
            let hole = lost.hole;
            if logged.replace(hole.clone()).as_ref() != Some(&hole) {
                tracing::warn!(
                    event = event::REPAIR_WAITS,
                    segment = hole.segment,
                    offset = hole.offset,
                    index = hole.index,
                    "no connected peer can fill the hole yet"
                );
            }
            tokio::time::sleep(ROUND_PAUSE).await;
        }
    }

    async fn survey(&self) -> Result<Diagnosis, StartError> {
        let (disk, dir) = (Arc::clone(&self.disk), layout::log_dir(&self.dir));
        let options = self.options.clone();
        let surveyed = self.supervisor.blocking("log survey", move || survey(disk, &dir, &options));
        Ok(surveyed.await.map_err(|_| StartError::Stopped)??)
    }

    /// Asks each connected peer once; true when something was repaired.
    async fn round(
        &self,
        plan: Option<&RepairPlan>,
        lost: &Unrepairable,
    ) -> Result<bool, StartError> {
        let mut needs_snapshot = plan.is_none();
        let peers = self.peers.connected();
        if let Some(plan) = plan {
            // Lost marks need no peer.
            if plan.needed.is_empty()
                && let Some(chain_before) = plan.chain
            {
                let replacement = RepairEntries { chain_before, records: Vec::new() };
                match self.repair(plan, replacement).await {
                    Ok(()) => return Ok(true),
                    Err(Refused::Disk(error)) => return Err(own_disk(error)),
                    Err(Refused::VoteUnproven) => return Err(self.vote_unproven()),
                    Err(_) => needs_snapshot = true,
                }
            }
            for peer in &peers {
                match self.fill_from(plan, peer.0).await {
                    Ok(()) => return Ok(true),
                    Err(Refused::NeedsSnapshot) => needs_snapshot = true,
                    Err(Refused::NotNow) => {}
                    Err(Refused::VoteUnproven) => return Err(self.vote_unproven()),
                    Err(Refused::Disk(error)) => return Err(own_disk(error)),
                }
            }
        }
        if needs_snapshot && !peers.is_empty() {
            let catalogue = self.catalogue()?;
            for peer in &peers {
                match self.replace_from(&catalogue, lost, peer.0).await {
                    Ok(()) => return Ok(true),
                    Err(Refused::VoteUnproven) => return Err(self.vote_unproven()),
                    Err(Refused::Disk(error)) => return Err(own_disk(error)),
                    Err(_) => {}
                }
            }
        }
        Ok(false)
    }

    fn vote_unproven(&self) -> StartError {
        StartError::VoteUnproven { dir: self.dir.clone() }
    }

    /// Fills a hole with one peer's entries.
    async fn fill_from(&self, plan: &RepairPlan, peer: u64) -> Result<(), Refused> {
        let plan = match plan.chain {
            Some(_) => plan.clone(),
            None => self.with_committed_end(plan, peer).await?,
        };
        let end = plan.needed.end;
        let mut from = plan.needed.start;
        let mut step = 1;
        loop {
            let replacement = match plan.chain {
                Some(chain_before) if from == end => {
                    RepairEntries { chain_before, records: Vec::new() }
                }
                _ => self.entries(peer, from..end).await?,
            };
            let entries = replacement.records.len();
            match self.repair(&plan, replacement).await {
                // The damage includes a truncation: the peer's entries link to an earlier one.
                Err(Refused::NotNow) if from > plan.lowest() => {
                    from = from.saturating_sub(step).max(plan.lowest());
                    step *= 2;
                }
                Ok(()) => {
                    tracing::warn!(
                        event = event::LOG_REPAIRED,
                        segment = plan.hole.segment,
                        offset = plan.hole.offset,
                        from,
                        entries,
                        peer = self.name_of(peer),
                        "a hole in the log was filled"
                    );
                    return Ok(());
                }
                Err(Refused::NotNow) => return Err(Refused::NeedsSnapshot),
                Err(refused) => return Err(refused),
            }
        }
    }

    /// One peer's entries for damage in an open log.
    pub(crate) async fn entries_from(
        &self,
        plan: &RepairPlan,
        peer: u64,
    ) -> Option<(RepairPlan, RepairEntries)> {
        let plan = match plan.chain {
            Some(_) => plan.clone(),
            None => self.with_committed_end(plan, peer).await.ok()?,
        };
        let replacement = match plan.chain.filter(|_| plan.needed.is_empty()) {
            Some(chain_before) => RepairEntries { chain_before, records: Vec::new() },
            None => self.entries(peer, plan.needed.clone()).await.ok()?,
        };
        Some((plan, replacement))
    }

    /// The chain of the log's lost end, from a peer that knows it to be committed.
    async fn with_committed_end(
        &self,
        plan: &RepairPlan,
        peer: u64,
    ) -> Result<RepairPlan, Refused> {
        let log_bounds = fetch_log_bounds(&self.peers, peer).await.map_err(|_| Refused::NotNow)?;
        let plan = if log_bounds.leads { plan.ending_at(log_bounds.next) } else { plan.clone() };
        let end = plan.needed.end;
        if log_bounds.committed_next < end {
            return Err(Refused::NotNow);
        }
        let Some(last) = end.checked_sub(1) else { return Err(Refused::NeedsSnapshot) };
        let replacement = self.entries(peer, last..end).await?;
        let chain = replacement
            .records
            .iter()
            .fold(replacement.chain_before, |chain, record| chain_of(record, chain));
        Ok(plan.with_chain(chain))
    }

    /// All entries of a range, page by page.
    async fn entries(
        &self,
        peer: u64,
        range: std::ops::Range<u64>,
    ) -> Result<RepairEntries, Refused> {
        let mut whole: Option<RepairEntries> = None;
        let mut next = range.start;
        let mut bytes = 0;
        while next < range.end {
            let given = ask_for(&self.peers, peer, next..range.end).await;
            let (chain_before, records) = match given.map_err(|_| Refused::NotNow)? {
                FetchedEntries::Entries { chain_before, records } => (chain_before, records),
                // A leader whose log ends earlier has discarded what this node's held beyond it.
                FetchedEntries::Purged { .. } | FetchedEntries::Short { .. } => {
                    return Err(Refused::NeedsSnapshot);
                }
            };
            next += records.len() as u64;
            bytes += records.iter().map(Record::disk_bytes).sum::<usize>();
            if bytes > ENTRIES_BYTES_MAX {
                return Err(Refused::NeedsSnapshot);
            }
            match &mut whole {
                Some(replacement) => replacement.records.extend(records),
                None => whole = Some(RepairEntries { chain_before, records }),
            }
        }
        whole.ok_or(Refused::NotNow)
    }

    async fn repair(&self, plan: &RepairPlan, replacement: RepairEntries) -> Result<(), Refused> {
        let (disk, dir) = (Arc::clone(&self.disk), layout::log_dir(&self.dir));
        let plan = plan.clone();
        let repairing = move || repair(disk, &dir, &plan, &replacement);
        let repaired = self.supervisor.blocking("log repair", repairing).await;
        match repaired.map_err(|_| Refused::NotNow)? {
            Ok(_) => Ok(()),
            Err(RepairError::DoesNotFollow { .. }) => Err(Refused::NotNow),
            Err(RepairError::HardStateUnproven) => Err(Refused::VoteUnproven),
            Err(RepairError::Open(error)) => Err(Refused::Disk(error)),
            Err(error) => {
                tracing::warn!(event = event::REPAIR_WAITS, %error, "a peer's entries do not fill the hole");
                Err(Refused::NeedsSnapshot)
            }
        }
    }

    /// Replaces a lost log by one peer's snapshot.
    async fn replace_from(
        &self,
        catalogue: &Arc<Catalogue>,
        lost: &Unrepairable,
        peer: u64,
    ) -> Result<(), Refused> {
        let Unrepairable { next_index, is_open_ended, .. } = *lost;
        let log_bounds = fetch_log_bounds(&self.peers, peer).await.map_err(|_| Refused::NotNow)?;
        let end = if log_bounds.leads { next_index.min(log_bounds.next) } else { next_index };
        let Some(entry) = end.checked_sub(1).filter(|_| log_bounds.committed_next >= end) else {
            return Err(Refused::NotNow);
        };
        let kept = self.fetch(catalogue, peer, entry).await?;
        let (disk, dir) = (Arc::clone(&self.disk), layout::log_dir(&self.dir));
        let options = self.options.clone();
        let (index, term, chain) = (kept.id.index, kept.id.term, kept.head.chain);
        let beginning =
            move || begin_after(disk, &dir, &options, index, term, chain, is_open_ended);
        let begun = self.supervisor.blocking("log replace", beginning).await;
        match begun.map_err(|_| Refused::NotNow)? {
            Ok(quarantined) => {
                tracing::warn!(
                    event = event::LOG_REPLACED,
                    entry = index,
                    segments = quarantined.len(),
                    peer = self.name_of(peer),
                    "the log restarts after a peer's snapshot"
                );
                Ok(())
            }
            Err(RepairError::HardStateUnproven) => Err(Refused::VoteUnproven),
            Err(RepairError::Open(error)) => Err(Refused::Disk(error)),
            Err(_) => Err(Refused::NotNow),
        }
    }

    /// The folder of snapshots, for a node that has not opened it yet.
    fn catalogue(&self) -> Result<Arc<Catalogue>, StartError> {
        let (disk, dir) = (Arc::clone(&self.disk), layout::snapshot_dir(&self.dir));
        let LogOptions { cluster_id, lineage, .. } = self.options;
        let (catalogue, _) = Catalogue::open(disk, &dir, Some(Owner { cluster_id, lineage }))?;
        Ok(Arc::new(catalogue))
    }

    /// A peer's snapshot that ends at or after `entry`.
    pub(crate) async fn fetch(
        &self,
        catalogue: &Arc<Catalogue>,
        peer: u64,
        entry: u64,
    ) -> Result<Kept, Refused> {
        let fetching = async {
            let received = fetch_snapshot(&self.peers, catalogue, peer, entry).await?;
            received.accept(catalogue, &self.supervisor).await
        };
        fetching.await.map_err(|error| {
            tracing::debug!(%error, "a peer's snapshot was not received");
            Refused::NotNow
        })
    }

    /// Fetches a snapshot that ends at or after `entry` from any peer, without a time limit: this
    /// node has none left that its log continues from.
    pub(crate) async fn fetch_missing_snapshot(
        &self,
        catalogue: &Arc<Catalogue>,
        entry: u64,
        streams: &mut mpsc::Receiver<IncomingStream>,
    ) -> Result<(), StartError> {
        let fetching = async {
            let mut logged = false;
            loop {
                for peer in self.peers.connected() {
                    if let Ok(kept) = self.fetch(catalogue, peer.0, entry).await {
                        tracing::warn!(
                            event = event::SNAPSHOT_INSTALLED,
                            entry = kept.id.index,
                            peer = self.name_of(peer.0),
                            "a damaged snapshot was replaced by a peer's"
                        );
                        return Ok(());
                    }
                }
                if !std::mem::replace(&mut logged, true) {
                    tracing::warn!(
                        event = event::REPAIR_WAITS,
                        entry,
                        "no connected peer has a snapshot that the log continues from"
                    );
                }
                tokio::time::sleep(ROUND_PAUSE).await;
            }
        };
        tokio::select! {
            () = refuse(streams) => Err(StartError::Stopped),
            fetched = fetching => fetched,
        }
    }

    pub(crate) fn name_of(&self, peer: u64) -> String {
        let roster = self.peers.roster();
        let name = roster.name(quorate_domain::id::NodeId(peer));
        name.map_or_else(|| peer.to_string(), ToString::to_string)
    }
}

/// The node's own disk has failed: nothing is known to be damaged by that.
fn own_disk(error: OpenError) -> StartError {
    match error {
        OpenError::Disk(fault) => StartError::Disk(fault),
        other => StartError::Storage(other),
    }
}

/// Closes every stream; returns when the mesh ends.
pub(crate) async fn refuse(streams: &mut mpsc::Receiver<IncomingStream>) {
    while let Some(stream) = streams.recv().await {
        drop(stream);
    }
}

fn log_hole(hole: &Hole, plan: Option<&RepairPlan>) {
    tracing::error!(
        event = event::LOG_HOLE,
        segment = hole.segment,
        path = %hole.path.display(),
        offset = hole.offset,
        index = hole.index,
        damage = %hole.damage,
        needed = plan.map(|plan| format!("{}..{}", plan.needed.start, plan.needed.end)),
        "records that were once durable are damaged; the node takes part again when they are repaired"
    );
}
