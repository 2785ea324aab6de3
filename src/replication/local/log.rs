//! One node's own log: opened and applied at the start, then written by one task.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::future::join_all;
use quorate_storage::Disk;
use quorate_storage::index::{Index as LogIndex, IndexLocation};
use quorate_storage::snapshot::SnapshotHead;
use tokio::sync::{RwLock, mpsc, oneshot};

use super::error::LocalLogError;
use super::reserve::Reserve;
use super::retention::Keeper;
use super::start::{LocalStart, random};
use super::writer::{SessionRights, Writer};
use crate::log_state::error::StorageError;
use crate::log_state::pending::{AdmissionState, Basis, Pending};
use crate::log_state::replay::damage_reports::{DamageHandler, DamageReports};
use crate::log_state::replay::indexing::{self, IndexSources};
use crate::log_state::replay::journal_reader::History;
use crate::log_state::snapshot_and_purge_plan::Upkeep;
use crate::log_state::state::{AppliedState, EntryId};
use crate::log_state::storage::{ReplicaStorage, continue_from, when_there_is_space};
use crate::log_state::{
    AppliedLog, Content, HistoryError, HistoryPage, HistoryRequest, Journal, JournalReader,
    LogHealth, Ordered, ProposeError, Refusal, RequestedSnapshot, Retention, SessionProposer,
};
use quorate_domain::command::{
    BootstrapCluster, CloseSession, Command, NodeStarted, OpenSession, SetCapacity,
};
use quorate_domain::effect::CloseReason;
use quorate_domain::id::{ClusterId, Index, LOCAL, Lineage, NodeId, Position, SessionId};
use quorate_domain::limits::PAGE_ITEMS_MAX;
use quorate_domain::machine::{Answered, Machine};
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::node::members::{Member, MemberRole};
use quorate_domain::outcome::Outcome;
use quorate_domain::topic::replicated::ReplicatedTopics;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;

/// The entry before the first one: all indices have the top bit set.
const BEFORE_FIRST: u64 = Index(LOCAL).entry();
/// Only one node ever writes.
pub(super) const TERM: u64 = 1;
/// The node's identifier in this log.
pub(super) const OWN: NodeId = NodeId(1);
/// Bytes of log that are read at once at the start.
const PAGE_BYTES: usize = 4 * 1024 * 1024;
/// No session has this version of its rights: they begin with 1.
const UNCHECKED: u32 = 0;
/// Of each session in this log: none moves.
const EPOCH: u32 = 1;
/// How long the log waits for its own commands.
const PATIENCE: Duration = Duration::from_secs(10);
/// The same where sessions wait for it.
const FORGET_PATIENCE: Duration = Duration::from_secs(1);
/// Between two attempts on a full disk.
const FULL_INTERVAL: Duration = Duration::from_millis(50);
const CAPACITY_INTERVAL: Duration = Duration::from_secs(1);

/// How a local log is opened.
#[derive(Debug, Clone)]
pub struct LocalLogSettings {
    /// The node's directory.
    pub dir: PathBuf,
    /// The node, as a member of its cluster.
    pub member: NodeId,
    /// The disk behind it.
    pub disk: Arc<dyn Disk>,
    /// Location of the log's index; it can be deleted at any time.
    pub index: IndexLocation,
    /// The topics that are not in this log.
    pub replicated: ReplicatedTopics,
    /// The newest feature level that this node can read.
    pub feature_level: FeatureLevel,
    /// Limits of the log on disk and of its events in memory.
    pub retention: Retention,
    /// Limit of unanswered commands.
    pub permits: usize,
}

/// The open local log; clones share it.
#[derive(Debug, Clone)]
pub struct LocalLog {
    log_state: AppliedLog,
    health: LogHealth,
    history: History,
    index: LogIndex,
    lineage: Lineage,
    replicated: Arc<ReplicatedTopics>,
    group: Supervisor,
    /// Written while sessions are forgotten: none is attached meanwhile.
    forgetting: Arc<RwLock<()>>,
}

impl LocalLog {
    /// Opens the log, or begins one, and applies what it contains. The log itself does not know the `rights` of sessions.
    ///
    /// # Errors
    /// [`LocalLogError`] names what is damaged.
    pub fn open(
        settings: LocalLogSettings,
        rights: SessionRights,
        supervisor: &Supervisor,
        clock: Clock,
    ) -> BoxFuture<'_, Result<Self, LocalLogError>> {
        // An async function is compiled in each crate that awaits it, and a boxed future only here.
        Box::pin(Self::open_unboxed(settings, rights, supervisor, clock))
    }

    async fn open_unboxed(
        settings: LocalLogSettings,
        rights: SessionRights,
        supervisor: &Supervisor,
        clock: Clock,
    ) -> Result<Self, LocalLogError> {
        let LocalLogSettings { disk, replicated, feature_level, retention, .. } = settings;
        let (dir, group) = (settings.dir.join("local"), supervisor.group("local log"));
        let mut reserve = Reserve::of(&disk, &dir, retention.segment_bytes);
        let count = || std::future::ready(LocalStart::count(&disk, &dir, settings.member));
        let start = reserve.spend_on(LocalLogError::is_disk_full, count).await?;
        let (lineage, has_begun) = (start.lineage, start.has_begun());
        let options = start.storage_options(&disk, &dir, retention.segment_bytes);
        let open = || ReplicaStorage::open(&options, &group);
        let storage = reserve.spend_on(StorageError::is_disk_full, open).await;
        let ReplicaStorage { log, catalogue, owner, cut, flushes, .. } =
            storage.map_err(|error| LocalLogError::storage(&dir, error))?;
        let fault = |source| LocalLogError::state(&dir, source);
        let health = LogHealth::new(log.clone(), flushes, clock);
        let mut log_state = AppliedLog {
            state: AppliedState::default(),
            journal: Journal::new(0, retention.journal_bytes),
            pending: Pending::for_local_log(random()?, settings.permits),
            catalogue: Arc::clone(&catalogue),
            log: log.clone(),
            owner,
            supervisor: group.clone(),
            index: None,
            feature_level,
        };
        restore(&log_state, has_begun).await.map_err(fault)?;
        log_state.open_outline(&disk, &dir, retention).await.map_err(fault)?;
        let (damage_reports, _reported) = DamageReports::new();
        let index = indexing::start(
            IndexSources {
                place: settings.index,
                log: log.clone(),
                catalogue: Arc::clone(&catalogue),
                journal: log_state.journal.clone(),
                owner,
                damage_reports: damage_reports.clone(),
            },
            &group,
        )?;
        log_state.index = Some(index.clone());
        apply_log(&log_state).await.map_err(fault)?;
        if cut {
            // No other node has more of it. On a full disk the next start finds the same.
            let _settled = log.clear_doubts();
        }
        reserve.reclaim();
        let upkeep = Upkeep {
            at_start: log.next_index(),
            log,
            health: health.clone(),
            catalogue,
            retention,
            clock,
            supervisor: group.clone(),
        };
        let history = history_of(&log_state, clock, damage_reports);
        let replicated = Arc::new(replicated);
        let writer = Writer {
            log_state: log_state.clone(),
            rights,
            replicated: Arc::clone(&replicated),
            clock,
        };
        group.spawn("local writer", writer.run(group.stop_signal()));
        let keeper =
            Keeper { log_state: log_state.clone(), history: history.clone(), upkeep, reserve };
        group.spawn("local snapshots", keeper.run(group.stop_signal()));
        let forgetting = Arc::default();
        let local =
            Self { log_state, health, history, index, lineage, replicated, group, forgetting };
        local.await_begin(start, retention.state_bytes).await?.map_err(fault)?;
        if let Some(planned) = retention.state_bytes {
            local.group.spawn_until_stop("local capacity", local.clone().follow_capacity(planned));
        }
        Ok(local)
    }

    /// Has a task record this start, and waits for its result unless the disk is full. Fails if the task was stopped.
    async fn await_begin(
        &self,
        start: LocalStart,
        state_bytes: Option<u64>,
    ) -> Result<io::Result<()>, LocalLogError> {
        let (local, (sender, begun)) = (self.clone(), oneshot::channel());
        self.group.spawn("local start", async move {
            // On a full disk the node's start has continued without the result.
            let _unheard = sender.send(local.begin(start, state_bytes).await);
        });
        tokio::select! {
            result = begun => result.map_err(|_| LocalLogError::Stopped),
            // Replicated topics are served without this log.
            () = self.is_full() => Ok(Ok(())),
        }
    }

    /// Returns when the log cannot be written for lack of space.
    async fn is_full(&self) {
        while self.health.lacks().is_none() {
            tokio::time::sleep(FULL_INTERVAL).await;
        }
    }

    /// Records this start; on a full disk, once there is space.
    async fn begin(&self, mut start: LocalStart, state_bytes: Option<u64>) -> io::Result<()> {
        while let Err(error) = self.begin_run(start.number(), state_bytes).await {
            let refusal = error.get_ref().and_then(|error| error.downcast_ref::<ProposeError>());
            let is_refused = refusal == Some(&ProposeError::Refused(Refusal::DiskFull));
            if !is_refused && self.health.lacks().is_none() {
                return Err(error);
            }
            tokio::time::sleep(FULL_INTERVAL).await;
        }
        let note = || std::future::ready(start.note_begun());
        when_there_is_space(LocalLogError::is_disk_full, note).await.map_err(io::Error::other)
    }

    /// Records the node and what it can read and hold, as a cluster of one.
    async fn begin_run(&self, start: u64, state_bytes: Option<u64>) -> io::Result<()> {
        if self.view().configuration().identity().is_none() {
            let own = Member { name: "local".to_owned(), nonce: 1, role: MemberRole::Voter };
            let bootstrap = BootstrapCluster {
                cluster: ClusterId(self.lineage.0),
                lineage: self.lineage,
                members: BTreeMap::from([(OWN, own)]),
                admin_password: String::new(),
                anonymous: false,
                feature_level: FeatureLevel::default(),
            };
            self.own_command(&Command::BootstrapCluster(bootstrap)).await?;
        }
        // Roles and permissions are in the cluster's log: the gateway checks commands for this one.
        let started =
            NodeStarted { node: OWN, incarnation: start, feature_level: FeatureLevel::LOCAL };
        self.own_command(&Command::NodeStarted(started)).await?;
        let recorded = self.view().configuration().capacities().of(OWN);
        match state_bytes.filter(|bytes| Some(*bytes) != recorded) {
            Some(state_bytes) => {
                self.own_command(&Command::SetCapacity(SetCapacity { node: OWN, state_bytes }))
                    .await
            }
            None => Ok(()),
        }
    }

    /// Keeps the capacity up to date while connections borrow the memory of the state.
    async fn follow_capacity(self, planned: u64) {
        loop {
            tokio::time::sleep(CAPACITY_INTERVAL).await;
            let view = self.view();
            let recorded = view.configuration().capacities().of(OWN);
            let budget = self.journal().outline().budget();
            if let Some(state_bytes) = budget.capacity_due(planned, view.state_bytes(), recorded) {
                let command = Command::SetCapacity(SetCapacity { node: OWN, state_bytes });
                let _tried_again = self.own_command(&command).await;
            }
        }
    }

    async fn own_command(&self, command: &Command) -> io::Result<()> {
        match self.log_state.propose(command, PATIENCE).await.map_err(io::Error::other)? {
            (Outcome::Rejected(reason), _) => Err(io::Error::other(reason)),
            _ => Ok(()),
        }
    }

    /// The history that its positions belong to.
    #[must_use]
    pub fn lineage(&self) -> Lineage {
        self.lineage
    }

    /// Whether it can be written.
    #[must_use]
    pub fn health(&self) -> &LogHealth {
        &self.health
    }

    /// The topics that are not in this log.
    #[must_use]
    pub fn replicated(&self) -> &Arc<ReplicatedTopics> {
        &self.replicated
    }

    /// The oldest entry that has not been purged; tests wait for it.
    #[doc(hidden)]
    #[must_use]
    pub fn first_entry(&self) -> u64 {
        self.log_state.log.first_index()
    }

    /// An O(1) clone of the newest applied state.
    #[must_use]
    pub fn view(&self) -> Machine {
        self.log_state.state.view()
    }

    /// The events that the applied entries caused.
    #[must_use]
    pub fn journal(&self) -> &Journal {
        &self.log_state.journal
    }

    /// A reader of the journal that continues from disk where the ring has dropped events.
    #[must_use]
    pub fn journal_reader(&self) -> JournalReader {
        self.history.reader()
    }

    /// Whether this log has reached `position`, and all events after it can be read.
    #[must_use]
    pub fn remembers(&self, position: Position) -> bool {
        let reached = Position::end_of_entry(self.journal().applied_now());
        position.index.is_local() && position <= reached && self.history.reaches(position)
    }

    /// Reads a page of the values that a topic has had.
    ///
    /// # Errors
    /// [`HistoryError`].
    pub async fn topic_history(
        &self,
        request: HistoryRequest,
    ) -> Result<HistoryPage, HistoryError> {
        self.history.of_topic(&self.index, request).await
    }

    /// Starts accepting the commands of a session that this node serves, without waiting for the disk. Requests are
    /// numbered from 1, apart from those for the replicated log; gives the last one that this log has applied.
    /// Answers arrive on the receiver.
    ///
    /// Each command is checked when it is written, until [`SessionProposer::set_role_version`] says by which version of the
    /// session's rights in the cluster's log ([`Machine::authority`]) its host checks them.
    ///
    /// A session that the log does not know is recorded before its first command. If that is not possible, its
    /// commands are refused, and it attaches again after that.
    pub async fn attach(
        &self,
        session: SessionId,
        principal: &str,
    ) -> (SessionProposer, mpsc::Receiver<Vec<Answered>>, u64) {
        let _not_forgotten = self.forgetting.read().await;
        if self.view().session(session).is_none() {
            let open = OpenSession {
                session,
                secret_hash: [0; 32],
                principal: principal.to_owned(),
                roles: Vec::new(),
                properties: BTreeMap::new(),
                reconnect_timeout_ms: 0,
                host: OWN,
                // It ends when the replicated one does, and not with this run.
                incarnation: u64::MAX,
                seen: 0,
            };
            // The writer takes it before the session's commands.
            let command = Command::OpenSession(open).encode();
            let _queued = self.log_state.pending.submit_for_cluster(command, Basis::State);
        }
        let view = self.view();
        let last = view.session(session).map_or(0, |known| known.answered().last());
        let (proposer, answers) = self.log_state.pending.attach(session, EPOCH, UNCHECKED);
        proposer.set_principal(principal);
        (proposer, answers, last)
    }

    /// Forgets sessions that have ended, or that other nodes serve. Those that are attached here stay.
    pub async fn forget(&self, sessions: &[SessionId]) {
        for page in sessions.chunks(PAGE_ITEMS_MAX) {
            // Sessions that attach wait for this.
            if self.health.trouble().is_some() {
                return;
            }
            let _none_is_attached = self.forgetting.write().await;
            let closing = page.iter().map(async |session| {
                if self.log_state.pending.is_attached(*session) {
                    return;
                }
                let close = CloseSession { session: *session, reason: CloseReason::ByClient };
                // It is tried again.
                let _done =
                    self.log_state.propose(&Command::CloseSession(close), FORGET_PATIENCE).await;
            });
            join_all(closing).await;
        }
    }

    /// Returns once there is a snapshot of what has been applied, without a time limit. Cancel-safe.
    pub async fn request_snapshot(&self) -> RequestedSnapshot {
        self.log_state.request_snapshot(&self.health).await
    }

    /// Stops gracefully: accepts nothing new, and flushes.
    pub async fn stop(&self, patience: Duration) {
        self.log_state.pending.set_admission_state(AdmissionState::Stopped);
        self.log_state.write_snapshot_if_shrunk().await;
        self.index.close();
        self.log_state.log.close();
        self.group.stop(patience).await;
    }
}

/// The reader of past events. Damage stays: no other node has this log to repair it from.
fn history_of(log_state: &AppliedLog, clock: Clock, damage_reports: DamageReports) -> History {
    History::new(
        log_state.journal.clone(),
        log_state.log.clone(),
        Arc::clone(&log_state.catalogue),
        log_state.supervisor.clone(),
        clock,
        DamageHandler::new(|_| Box::pin(std::future::ready(false))),
        damage_reports,
    )
}

/// Loads the newest snapshot; a new log begins with one that has no topics.
async fn restore(log_state: &AppliedLog, has_begun: bool) -> io::Result<()> {
    if log_state.catalogue.newest().is_none() {
        if has_begun {
            return Err(io::Error::other("the log has no snapshot to continue from"));
        }
        let machine = Machine::of_local_log(BEFORE_FIRST);
        let head = SnapshotHead {
            lineage: log_state.owner.lineage,
            cluster_id: log_state.owner.cluster_id,
            index: BEFORE_FIRST,
            term: TERM,
            chain: 0,
            state_hash: machine.hash(),
            meta: Bytes::new(),
        };
        let catalogue = Arc::clone(&log_state.catalogue);
        let write = move || catalogue.write(head, machine.to_records());
        let written = log_state.supervisor.blocking("snapshot", write).await;
        written.map_err(io::Error::other)?.map_err(io::Error::other)?;
    }
    let loading = log_state.clone();
    let loaded =
        log_state.supervisor.blocking("snapshot load", move || loading.load_newest()).await;
    let Some(head) = loaded.map_err(io::Error::other)?? else {
        return Err(io::Error::other("no snapshot is intact"));
    };
    if head.index == BEFORE_FIRST && log_state.log.last().is_none() {
        continue_from(&log_state.log, &head).await?;
    }
    let first = log_state.log.first_index();
    if first > head.index + 1 {
        let what = format!(
            "the log begins at entry {first}, and the newest snapshot ends at {}",
            head.index
        );
        return Err(io::Error::other(what));
    }
    Ok(())
}

/// Applies everything after the snapshot.
async fn apply_log(log_state: &AppliedLog) -> io::Result<()> {
    let applying = log_state.clone();
    let applied = log_state.supervisor.blocking("local log", move || {
        let mut next = applying.state.last().map_or(0, |last| last.index + 1);
        while next < applying.log.next_index() {
            let records = applying.log.read(next..applying.log.next_index(), PAGE_BYTES);
            for record in records.map_err(io::Error::other)? {
                next = record.index + 1;
                let id = EntryId { term: record.term, index: record.index };
                applying.apply(Ordered { id, content: Content::Commands(record.payload) })?;
            }
        }
        Ok(())
    });
    applied.await.map_err(io::Error::other)?
}
