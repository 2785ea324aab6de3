//! The Raft library's storage test suite over the real log and the real state store, on a real
//! folder and on the simulated disk.
//!
//! The suite writes what no cluster ever writes: logs that begin anywhere, purges of entries that
//! never existed, snapshots of entries that no log holds. The adapters here add what our log
//! requires, and hide it from the suite; everything else goes directly to the stores.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures::Stream;
use openraft::entry::RaftEntry;
use openraft::storage::{
    EntryResponder, IOFlushed, LogState, RaftLogReader, RaftLogStorage, RaftSnapshotBuilder,
    RaftStateMachine,
};
use openraft::testing::log::{StoreBuilder, Suite};
use parking_lot::Mutex;
use quorate_storage::disk::{RealDisk, SimulatedDisk};
use quorate_storage::snapshot::{Catalogue, Owner, RANGE_BYTES_MAX, SnapshotId};
use quorate_storage::{Disk, Log, LogOptions};

use crate::consensus::log_store::LogStore;
use crate::consensus::raft_types::{
    Commands, Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, Types, Vote, log_id, parts,
};
use crate::consensus::state_store::StateStore;
use crate::log_state::pending::Pending;
use crate::log_state::replay::replayer::{ReplayError, Replayer};
use crate::log_state::snapshots::SnapshotFile;
use crate::log_state::state::AppliedState;
use crate::log_state::storage::open::WriterDriver;
use crate::log_state::{AppliedLog, Journal};
use quorate_domain::command::entry::{Payload, Proposal};
use quorate_domain::command::{AddTopic, Command, OpenSession, RemoveTopics};
use quorate_domain::id::{NodeId, Origin, SessionId};
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::{Specification, TopicType};
use quorate_runtime::supervisor::{StopSignal, Supervisor};

/// Creates stores, each in a separate folder.
struct Builder {
    disk: Arc<dyn Disk>,
    dir: std::path::PathBuf,
    made: AtomicU64,
    /// The catalogues of all stores: a snapshot that one has built is installed on another.
    catalogues: Arc<Mutex<Vec<Arc<Catalogue>>>>,
}

/// Closes a store's log when its test is over.
struct Guard(Log);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl StoreBuilder<Types, SuiteLog, SuiteState, Guard> for Builder {
    async fn build(&self) -> Result<(Guard, SuiteLog, SuiteState), openraft::StorageError<Types>> {
        let dir = self.dir.join(self.made.fetch_add(1, Ordering::Relaxed).to_string());
        let options = LogOptions { segment_bytes: 64 << 10, ..LogOptions::new(1, 2) };
        let disk = Arc::clone(&self.disk);
        let (log, writer, _) = Log::open(disk, &dir.join("log"), options).unwrap();
        let owner = Owner { cluster_id: 1, lineage: 2 };
        let disk = Arc::clone(&self.disk);
        let opened = Catalogue::open(disk, &dir.join("snapshots"), Some(owner)).unwrap();
        let catalogue = Arc::new(opened.0);
        self.catalogues.lock().push(Arc::clone(&catalogue));
        let supervisor = Supervisor::new("suite");
        let mut driver = WriterDriver::new(writer, Default::default(), supervisor.clone());
        let work = move |stop: &StopSignal, waiting| driver.step(stop, waiting);
        supervisor.spawn_steps("log writer", work).unwrap();
        let store = StateStore::new(AppliedLog {
            state: AppliedState::default(),
            journal: Journal::new(0, 1 << 20),
            pending: Pending::new(0, 16),
            catalogue: Arc::clone(&catalogue),
            log: log.clone(),
            owner,
            supervisor: supervisor.clone(),
            index: None,
            feature_level: FeatureLevel::NEWEST,
        });
        let inner = LogStore::new(log.clone(), catalogue, supervisor);
        let suite_log = SuiteLog { inner, log: log.clone(), floor: Arc::default() };
        let catalogues = Arc::clone(&self.catalogues);
        let state = SuiteState { store, log: suite_log.clone(), catalogues };
        Ok((Guard(log), suite_log, state))
    }
}

/// The log store, for a suite whose logs begin anywhere.
#[derive(Debug, Clone)]
struct SuiteLog {
    inner: LogStore,
    log: Log,
    /// Entries below were added as filling and are hidden.
    floor: Arc<AtomicU64>,
}

impl SuiteLog {
    /// Fills the log with blank entries up to `next`, exclusive.
    async fn fill(&mut self, next: u64, term: u64) -> io::Result<()> {
        let from = self.log.next_index();
        if from >= next {
            return Ok(());
        }
        self.floor.fetch_max(next, Ordering::Relaxed);
        let blanks: Vec<Entry> =
            (from..next).map(|index| Entry::new_blank(log_id(term, index))).collect();
        self.inner.append(blanks, IOFlushed::noop()).await
    }

    fn shown(&self, range: &impl RangeBounds<u64>) -> Range<u64> {
        let start = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => *index + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => *index + 1,
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        start.max(self.floor.load(Ordering::Relaxed))..end
    }
}

impl RaftLogReader<Types> for SuiteLog {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>, io::Error> {
        let shown = self.shown(&range);
        self.inner.try_get_log_entries(shown).await
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        self.inner.limited_get_log_entries(start, end).await
    }

    async fn entries_stream<R>(
        &mut self,
        range: R,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + Send
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        let shown = self.shown(&range);
        self.inner.entries_stream(shown).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        self.inner.read_vote().await
    }
}

impl RaftLogStorage<Types> for SuiteLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        self.inner.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.inner.save_vote(vote).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        if let Some(first) = entries.first() {
            self.fill(first.index(), first.term()).await?;
        }
        self.inner.append(entries, callback).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        self.inner.truncate_after(last).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        let (term, index) = parts(&upto);
        if index < self.log.next_index() {
            return self.inner.purge(upto).await;
        }
        // This never happens without a snapshot that ends there.
        let (done, durable) = tokio::sync::oneshot::channel();
        let completion = Box::new(move |result| {
            let _gone = done.send(result);
        });
        self.log.reset_to(index, term, 0, completion).map_err(io::Error::other)?;
        durable.await.map_err(io::Error::other)?.map_err(io::Error::other)
    }
}

/// The state store, for a suite that applies what no log holds.
#[derive(Debug, Clone)]
struct SuiteState {
    store: StateStore,
    log: SuiteLog,
    catalogues: Arc<Mutex<Vec<Arc<Catalogue>>>>,
}

impl RaftStateMachine<Types> for SuiteState {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        self.store.applied_state().await
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + Send,
    {
        self.store.apply(entries).await
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        self.fetch(&snapshot);
        self.store.install_snapshot(meta, snapshot).await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<SnapshotFile>>, io::Error> {
        match self.snapshot_of_purged().await? {
            Some(snapshot) => Ok(Some(snapshot)),
            None => self.store.get_current_snapshot().await,
        }
    }
}

impl SuiteState {
    /// A snapshot without a file, if the suite has purged past the state. A real one needs the log's chain at its entry.
    async fn snapshot_of_purged(&mut self) -> io::Result<Option<Snapshot<SnapshotFile>>> {
        let (last_log_id, last_membership) = self.store.applied_state().await?;
        let is_purged = |last: &LogId| last.index() + 1 < self.log.log.first_index();
        Ok(last_log_id.filter(is_purged).map(|last| {
            let (term, index) = parts(&last);
            let id = SnapshotId { index, term, content_hash: 0 };
            let meta = SnapshotMeta { last_log_id, last_membership };
            Snapshot { meta, snapshot: SnapshotFile { id, file_bytes: 0 } }
        }))
    }

    /// Replaces the transfer between nodes: copies the file into this store's catalogue.
    fn fetch(&self, snapshot: &SnapshotFile) {
        let catalogues = self.catalogues.lock();
        let holds = |one: &&Arc<Catalogue>| one.list().iter().any(|kept| kept.id == snapshot.id);
        let source = catalogues.iter().find(holds).unwrap();
        let mut receiver =
            self.store.log_state.catalogue.receive(snapshot.id, snapshot.file_bytes).unwrap();
        while !receiver.is_complete() {
            let offset = receiver.status().received;
            let range = source.read_range(snapshot.id, offset, RANGE_BYTES_MAX).unwrap();
            receiver.write(offset, &range).unwrap();
        }
        self.store.log_state.catalogue.accept(receiver).unwrap();
    }
}

impl RaftSnapshotBuilder<Types> for SuiteState {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<Snapshot<SnapshotFile>, io::Error> {
        let Some(last) = self.store.log_state.state.last() else {
            // The suite purges before anything is applied; the library then wants a snapshot.
            let id = SnapshotId { index: 0, term: 0, content_hash: 0 };
            let meta = SnapshotMeta::default();
            return Ok(Snapshot { meta, snapshot: SnapshotFile { id, file_bytes: 0 } });
        };
        if let Some(snapshot) = self.snapshot_of_purged().await? {
            return Ok(snapshot);
        }
        self.log.fill(last.index + 1, last.term).await?;
        self.store.build_snapshot().await
    }
}

/// The suite is one function with the futures of all its tests. Without optimisation, they fill the 2 MiB of a test's stack.
const SUITE_STACK_BYTES: usize = 16 << 20;

fn suite_on(disk: Arc<dyn Disk>, dir: &Path) {
    let builder =
        Builder { disk, dir: dir.to_owned(), made: AtomicU64::new(0), catalogues: Arc::default() };
    let runtime = tokio::runtime::Handle::current();
    let run = move || {
        let suite = Suite::<Types, SuiteLog, SuiteState, Builder, Guard>::test_all(builder);
        runtime.block_on(suite).unwrap();
    };
    std::thread::Builder::new().stack_size(SUITE_STACK_BYTES).spawn(run).unwrap().join().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_librarys_suite_on_a_real_folder() {
    let dir = tempfile::tempdir().unwrap();
    suite_on(Arc::new(RealDisk), dir.path());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_librarys_suite_on_the_simulated_disk() {
    suite_on(Arc::new(SimulatedDisk::new()), Path::new("suite"));
}

/// A leader's snapshot ends past the end of a log that holds uncommitted entries of an earlier
/// leader. Once its state is visible, no reader gets such an entry by its index.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_past_uncommitted_entries_replaces_them() {
    let (disk, dir) = (Arc::new(SimulatedDisk::new()), "leap".into());
    let builder = Builder { disk, dir, made: AtomicU64::new(0), catalogues: Arc::default() };
    let (_source_guard, mut source_log, mut source) = builder.build().await.unwrap();
    let (_guard, mut log, mut state) = builder.build().await.unwrap();
    let blanks = |term, range: Range<u64>| -> Vec<Entry> {
        range.map(|index| Entry::new_blank(log_id(term, index))).collect()
    };
    let applied = |entries: Vec<Entry>| {
        futures::stream::iter(entries.into_iter().map(|entry| Ok((entry, None))))
    };
    for (log, state) in [(&mut source_log, &mut source), (&mut log, &mut state)] {
        log.inner.append(blanks(1, 0..26), IOFlushed::noop()).await.unwrap();
        state.apply(applied(blanks(1, 0..26))).await.unwrap();
    }
    log.inner.append(blanks(1, 26..31), IOFlushed::noop()).await.unwrap();
    source_log.inner.append(blanks(2, 26..41), IOFlushed::noop()).await.unwrap();
    source.apply(applied(blanks(2, 26..41))).await.unwrap();

    let snapshot = source.build_snapshot().await.unwrap();
    state.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    assert_eq!(state.store.log_state.journal.applied_now(), 40);
    assert_eq!(log.log.first_index()..log.log.next_index(), 41..41);
    assert_eq!(log.log.chain_at(40).unwrap(), source_log.log.chain_at(40).unwrap());
    let replayer = Replayer::at(&log.log, &state.store.log_state.catalogue, 28);
    assert!(matches!(replayer, Err(ReplayError::StartsAt { entry: 41 })), "{replayer:?}");
    // What the library requests afterwards changes nothing.
    log.inner.purge(log_id(2, 40)).await.unwrap();
    assert_eq!(log.log.first_index()..log.log.next_index(), 41..41);
}

/// The library collects what it gets from the log before it applies any of it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_this_nodes_own_proposals_are_read_before_they_are_applied() {
    use futures::TryStreamExt;

    use crate::consensus::raft_types::{Leader, Vote};

    let (disk, dir) = (Arc::new(SimulatedDisk::new()), "placeholders".into());
    let builder = Builder { disk, dir, made: AtomicU64::new(0), catalogues: Arc::default() };
    let (_guard, log, state) = builder.build().await.unwrap();
    let mut log = log.inner.with_placeholders(7);
    let mut state = state.store.with_log(log.clone());
    for (term, voted_for, range) in [(1, 8, 0..300), (2, 9, 300..301), (3, 7, 301..303)] {
        let vote = Vote { leader_id: Leader { term, voted_for }, committed: true };
        log.save_vote(&vote).await.unwrap();
        let entry = |index| {
            let session = SessionId(index + 1);
            let open = Command::OpenSession(OpenSession::plain(session, NodeId(1), 1));
            let proposals = vec![Proposal { origin: Origin::default(), command: open.encode() }];
            let payload = Payload { proposals, ..Payload::default() };
            Entry::new_normal(log_id(term, index), Commands(payload.encode()))
        };
        log.append(range.map(entry).collect::<Vec<_>>(), IOFlushed::noop()).await.unwrap();
    }
    let entries: Vec<Entry> = log.entries_stream(1..303).await.try_collect().await.unwrap();
    let unread: Vec<_> = entries.iter().map(Entry::unread).collect();
    assert_eq!(unread, [Some(1..300), Some(300..301), None, None]);
    let entries = entries.into_iter().map(|entry| Ok((entry, None)));
    state.apply(futures::stream::iter(entries)).await.unwrap();
    assert_eq!(state.log_state.journal.applied_now(), 302);
    assert_eq!(state.log_state.state.view().sessions_hosted_by(NodeId(1)).count(), 302);
}

/// A few commands may have thousands of events.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_tasks_run_between_entries_with_many_events() {
    let (disk, dir) = (Arc::new(SimulatedDisk::new()), "events".into());
    let builder = Builder { disk, dir, made: AtomicU64::new(0), catalogues: Arc::default() };
    let (_guard, _log, mut state) = builder.build().await.unwrap();
    let session = SessionId(1);
    let open = Command::OpenSession(OpenSession::plain(session, NodeId(1), 1));
    let add = |number: u64| {
        let path = TopicPath::parse(&format!("t/{number}")).unwrap();
        Command::AddTopic(AddTopic { path, specification: Specification::plain(TopicType::String) })
    };
    let remove = || Command::RemoveTopics(RemoveTopics { selector: "?t//".to_owned(), from: None });
    let entry = |index, commands: Vec<(u64, Command)>| {
        let proposal = |(request, command): (u64, Command)| {
            let by_session =
                Origin { session, epoch: 1, role_version: 1, request, answered_below: 0 };
            let origin = if request == 0 { Origin::default() } else { by_session };
            Proposal { origin, command: command.encode() }
        };
        let proposals = commands.into_iter().map(proposal).collect();
        let payload = Payload { proposals, ..Payload::default() };
        Entry::new_normal(log_id(1, index), Commands(payload.encode()))
    };
    let applied = |entries: Vec<Entry>| {
        futures::stream::iter(entries.into_iter().map(|entry| Ok((entry, None))))
    };
    let topics = (1..=2_000).map(|request| (request, add(request))).collect();
    state.apply(applied(vec![entry(1, vec![(0, open)]), entry(2, topics)])).await.unwrap();
    assert_eq!(state.store.log_state.state.view().topics().len(), 2_000);
    {
        let removals = vec![entry(3, vec![(2_001, remove())]), entry(4, vec![(2_002, remove())])];
        let mut removal = std::pin::pin!(state.apply(applied(removals)));
        let polled = std::future::poll_fn(|context| Poll::Ready(removal.as_mut().poll(context)));
        assert!(polled.await.is_pending(), "the thread yields");
        removal.await.unwrap();
    }
    assert!(state.store.log_state.state.view().topics().is_empty());
}

/// A waker that blocks its caller until another task has run, and reports whether one did.
struct Blocker(tokio::sync::mpsc::Sender<bool>);

impl Wake for Blocker {
    fn wake(self: Arc<Self>) {
        let (ran, waiting) = std::sync::mpsc::sync_channel(1);
        Supervisor::new("test").spawn("heartbeat", async move { ran.send(()).unwrap() });
        self.0.try_send(waiting.recv_timeout(Duration::from_secs(30)).is_ok()).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_single_slow_command_does_not_stop_the_other_tasks_of_the_thread() {
    let (disk, dir) = (Arc::new(SimulatedDisk::new()), "slow".into());
    let builder = Builder { disk, dir, made: AtomicU64::new(0), catalogues: Arc::default() };
    let (_guard, _log, state) = builder.build().await.unwrap();
    // Applying an entry wakes the readers of the journal, so this reader makes it slow.
    let (report, mut reports) = tokio::sync::mpsc::channel(1);
    let waker = Waker::from(Arc::new(Blocker(report)));
    let mut applied = state.store.log_state.journal.applied();
    let mut changed = std::pin::pin!(applied.changed());
    assert!(changed.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());

    let open = Command::OpenSession(OpenSession::plain(SessionId(1), NodeId(1), 1));
    let proposals = vec![Proposal { origin: Origin::default(), command: open.encode() }];
    let payload = Payload { proposals, ..Payload::default() };
    let entry = Entry::new_normal(log_id(1, 1), Commands(payload.encode()));
    let mut store = state.store.clone();
    let mut applying = Supervisor::new("test").spawn("apply", async move {
        store.apply(futures::stream::iter([Ok((entry, None))])).await.unwrap();
    });
    assert_eq!(reports.recv().await, Some(true));
    applying.finished().await;
}
