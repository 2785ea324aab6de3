//! A node that uploads while a client writes.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_storage::RecordKind;
use quorate_storage::disk::RealDisk;
use quorate_storage::snapshot::SnapshotReader;
use tokio::runtime::{Builder, Runtime};

use super::open;
use crate::archive::error::UploadError;
use crate::archive::listing::History;
use crate::archive::name::ObjectName;
use crate::archive::reading::{Point, Reader};
use crate::archive::uploading::service::Context;
use crate::archive::uploading::uploader::Uploader;
use crate::{Environment, Node};
use quorate_cli::output::ProgressBar;
use quorate_client::{Authority, Client, ClientConfig, Value};
use quorate_domain::command::entry::Payload;
use quorate_domain::node::name::NodeName;
use quorate_domain::topic::specification::{Specification, TopicType};
use quorate_runtime::clock::Clock;
use quorate_runtime::config::{NodeSettings, RunFlags};
use quorate_runtime::supervisor::ExitCode;
use quorate_transport::certificate::{make_ca, make_node};

const PATIENCE: Duration = Duration::from_secs(30);
const PASSWORD: &str = "a password for the tests";

struct Running {
    node: Node,
    /// For tests that run an uploader step by step.
    context: Context,
    ca: PathBuf,
    runtime: Runtime,
}

impl Running {
    /// `backup` is the section of that name.
    fn start(dir: &Path, backup: &str) -> Self {
        Self::start_as(dir, "peer.listen = '127.0.0.1:0'", backup)
    }

    fn start_as(dir: &Path, member: &str, backup: &str) -> Self {
        fs::write(dir.join("password"), PASSWORD).unwrap();
        let ports = ["client", "http", "web"]
            .map(|port| format!("{port}.listen = '127.0.0.1:0'\n"))
            .concat();
        let text = format!(
            "dir = 'data'\n{ports}{member}\nlog.segment_bytes = '4MiB'\n\
             security.admin_password_file = 'password'\n[backup]\n{backup}"
        );
        let settings =
            NodeSettings::parse(&text, &dir.join("node.toml"), &RunFlags::default()).unwrap();
        let (environment, backup) = (Environment::system(&settings, None), settings.backup.clone());
        let ca = settings.tls.clone().map_or_else(|| dir.join("data/tls/ca.pem"), |files| files.ca);
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let node = soon(&runtime, Node::start(settings, environment)).unwrap();
        let context = Context::new(backup, node.replication().clone(), Clock::system());
        Self { node, context, ca, runtime }
    }

    /// Sets topics below `branch`, and returns an entry that includes them.
    fn write(&self, branch: &str, topics: u8, bytes: usize) -> u64 {
        let authority = Authority::load(&self.ca).unwrap();
        let address = self.node.listen_addresses().client.to_string();
        let config = ClientConfig::new([address], authority).password("admin", PASSWORD);
        soon(&self.runtime, async {
            let client = Box::pin(Client::connect(config)).await.unwrap();
            for number in 0..topics {
                let path = format!("{branch}/{number}");
                client
                    .add_topic(path.as_str(), &Specification::plain(TopicType::Binary))
                    .await
                    .unwrap();
                let mut value = vec![0; bytes];
                quorate_runtime::entropy::fill(&mut value).unwrap();
                client.set(path.as_str(), Value::Binary(&value)).await.unwrap();
            }
            let entry = self.context.applied();
            client.close().await;
            entry
        })
    }

    fn stop(self) {
        self.stop_with(ExitCode::DONE);
    }

    fn stop_with(self, code: ExitCode) {
        let exit = soon(&self.runtime, self.node.run_until_stopped(std::future::ready(())));
        assert_eq!(exit.code, code, "{exit}");
    }
}

fn soon<T>(runtime: &Runtime, future: impl Future<Output = T>) -> T {
    let future = Box::pin(future);
    runtime
        .block_on(async { tokio::time::timeout(PATIENCE, future).await })
        .expect("it happens in time")
}

fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Clock::system().now();
    while !holds() {
        assert!(Clock::system().since(began) < PATIENCE, "{what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn history(store: &Path) -> Option<History> {
    store.is_dir().then(|| open(store).list().unwrap().pop())?
}

fn await_entry(store: &Path, entry: u64) {
    let newest = || Some(history(store)?.periods().pop()?.last);
    until("the entry is uploaded", || newest() >= Some(entry));
}

/// Replays the last period, checks its chain and all state hashes, and returns the number of topics.
fn restored_topics(dir: &Path) -> usize {
    let (store, history) = (open(dir), history(dir).unwrap());
    let first = history.periods().pop().unwrap().first;
    let name = history.snapshots.iter().find(|object| object.name.last == first).unwrap().name;
    let reader = Reader { store: &store, progress: ProgressBar::hidden() };
    let (state, _) = reader.state_at(&history, Point::Entry(name.last)).unwrap();
    let (mut chain, mut machine) = (state.head.chain, state.machine);
    for entry in
        history.entries_after(first).flat_map(|object| store.read_entries(&object.name).unwrap())
    {
        let index = entry.record.index;
        // The objects of two leaders may overlap.
        if index <= machine.applied() {
            continue;
        } else if entry.record.kind == RecordKind::Commands {
            machine.apply(index, &Payload::decode(entry.record.payload).unwrap());
        } else {
            machine.pass(index);
        }
        assert_eq!(
            (entry.previous_chain, entry.state_hash),
            (chain, Some(machine.hash())),
            "{index}"
        );
        chain = entry.chain;
    }
    machine.topics().len()
}

#[test]
fn a_stop_uploads_the_rest_and_the_next_run_continues_the_period() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("new/store");
    for (branch, topics) in [("a", 3), ("b", 6)] {
        let node = Running::start(dir.path(), "url = 'new/store'\ninterval = '5m'");
        await_entry(&store, 0);
        node.write(branch, 3, 10);
        node.stop();
        assert_eq!(restored_topics(&store), topics);
    }
    let history = history(&store).unwrap();
    assert_eq!((history.snapshots.len(), history.gaps().len()), (1, 0));
    let file = store.join(history.entries[0].name.to_string());
    let modes =
        file.ancestors().take(3).map(|path| path.metadata().unwrap().permissions().mode() & 0o777);
    assert_eq!(modes.collect::<Vec<_>>(), [0o600, 0o700, 0o700]);
}

#[test]
fn an_absent_store_is_filled_later_old_objects_expire_and_lost_ones_are_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("store");
    fs::write(&store, "not a directory").unwrap();
    let node = Running::start(
        dir.path(),
        "url = 'store'\ninterval = '100ms'\nsnapshot_interval = '1s'\nretain = '1s'",
    );
    let written = node.write("a", 2, 10);
    fs::remove_file(&store).unwrap();
    await_entry(&store, written);
    let written = node.write("b", 2, 10);
    until("only a new snapshot is left", || {
        history(&store).is_some_and(|found| {
            found.entries.is_empty() && found.snapshots[0].name.last >= written
        })
    });
    fs::rename(&store, dir.path().join("moved")).unwrap();
    await_entry(&store, written);
    // Nobody has confirmed that the new folder replaces the cluster's store.
    node.stop_with(ExitCode::FAILED);
    assert_eq!(restored_topics(&store), 4);
}

#[test]
fn large_uploads_are_split_and_purged_entries_leave_a_gap() {
    let (dir, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (node, store) = (Running::start(dir.path(), ""), open(target.path()));
    let mut uploader = Uploader::resume(&node.context, &store).unwrap();
    node.write("a", 20, 500_000);
    uploader.upload_entries().unwrap();
    assert!(history(target.path()).unwrap().entries.iter().all(|object| object.bytes < 9 << 20));
    assert_eq!(restored_topics(target.path()), 20);

    let (stored, _) = node.context.progress();
    let written = node.write("b", 1, 10);
    node.context.replication.log().purge(written - 1).unwrap();
    assert!(matches!(uploader.upload_entries(), Err(UploadError::Log(_))));
    Uploader::resume(&node.context, &store).unwrap();
    let history = history(target.path()).unwrap();
    let snapshot = history.snapshots[1];
    assert!(snapshot.name.begins_period && snapshot.bytes > 8 << 20);
    let gaps: Vec<_> = history.gaps().iter().map(|gap| (gap.first, gap.last)).collect();
    assert_eq!(gaps, [(stored + 1, snapshot.name.last - 1)]);
    assert_eq!(restored_topics(target.path()), 21);
    node.stop();
}

#[test]
fn the_last_upload_of_a_former_leader_may_overlap_with_the_next_upload() {
    let (dir, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (node, store) = (Running::start(dir.path(), ""), open(target.path()));
    let uploaders = [(); 2].map(|()| Uploader::resume(&node.context, &store).unwrap());
    for (mut uploader, branch) in uploaders.into_iter().zip(["a", "b"]) {
        node.write(branch, 2, 10);
        uploader.upload_entries().unwrap();
    }
    let history = history(target.path()).unwrap();
    assert!(history.entries.windows(2).any(|pair| pair[1].name.first <= pair[0].name.last));
    let reader = Reader { store: &store, progress: ProgressBar::hidden() };
    assert!(reader.verify(&history, 0).unwrap().problems.is_empty());
    assert_eq!(restored_topics(target.path()), 4);
    node.stop();
}

#[test]
fn an_interrupted_snapshot_after_a_gap_is_not_damage() {
    let (dir, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (node, store) = (Running::start(dir.path(), ""), open(target.path()));
    Uploader::resume(&node.context, &store).unwrap();
    let (id, log) = (history(target.path()).unwrap().id, node.context.replication.log());
    let entry = node.write("a", 2, 10);
    log.purge(entry - 1).unwrap();
    let unfinished = ObjectName::snapshot(id, entry, 0, log.chain_at(entry).unwrap());
    let mut uploader = Uploader::after(&node.context, &store, unfinished, None);
    for branch in ["b", "c"] {
        node.write(branch, 1, 10);
        uploader.upload_entries().unwrap();
    }
    Uploader::resume(&node.context, &store).unwrap();
    let mut history = store.history(id).unwrap();
    let reader = Reader { store: &store, progress: ProgressBar::hidden() };
    let problems = reader.verify(&history, 0).unwrap().problems;
    assert!(problems.is_empty(), "{problems:?}");
    history.entries.retain(|object| object.name.first != entry + 1);
    assert_eq!(reader.verify(&history, 0).unwrap().problems.len(), 1);
    node.stop();
}

#[test]
fn objects_expire_while_the_store_refuses_uploads() {
    let (dir, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (mut node, store) = (Running::start(dir.path(), ""), open(target.path()));
    node.context.backup.retain = Duration::ZERO;
    Uploader::resume(&node.context, &store).unwrap();
    let id = history(target.path()).unwrap().id;
    store.put(&ObjectName::snapshot(id, 0, 0, 0), "expired".into()).unwrap();
    node.write("a", 1, 10);
    until("a folder takes the name of the next object", || {
        if Uploader::resume(&node.context, &store).is_err() {
            return true;
        }
        let file =
            target.path().join(store.history(id).unwrap().entries.pop().unwrap().name.to_string());
        fs::remove_file(&file).and_then(|()| fs::create_dir(&file)).unwrap();
        false
    });
    assert_eq!(store.history(id).unwrap().snapshots.len(), 1);
    node.stop();
}

#[test]
fn only_waiting_entries_cause_a_lag_and_another_log_is_not_continued() {
    let (dir, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (node, store) = (Running::start(dir.path(), ""), open(target.path()));
    let mut uploader = Uploader::resume(&node.context, &store).unwrap();
    let written = node.write("a", 1, 10);
    assert!(!node.context.progress().1.is_zero());
    until("an idle node has no lag", || {
        uploader.upload_entries().unwrap();
        node.context.progress() == (node.context.applied(), Duration::ZERO)
    });
    let id = history(target.path()).unwrap().id;
    for entry in [node.write("b", 1, 10), written + 1_000] {
        store.put(&ObjectName::snapshot(id, entry, 0, 0), "of a copy".into()).unwrap();
        let resumed = Uploader::resume(&node.context, &store);
        assert!(matches!(resumed, Err(UploadError::OtherHistory { .. })));
    }
    node.stop();
}

#[test]
fn a_new_leader_continues_the_period_and_a_quarantined_node_uploads_nothing() {
    let (root, ca) = (tempfile::tempdir().unwrap(), make_ca("test").unwrap());
    let ports = [(); 3].map(|()| quorate_test_support::ports::ReservedPort::take());
    let seeds = ports.each_ref().map(|port| port.address().to_string());
    let start = |number: usize, peer: &str, backup: &str| {
        let name = NodeName::parse(&format!("n{number}")).unwrap();
        let dir = root.path().join(name.as_str());
        if fs::create_dir(&dir).is_ok() {
            ca.store(&dir.join("ca.pem"), &dir.join("ca.key")).unwrap();
            let own = make_node(&ca, &name, &["127.0.0.1".to_owned()]).unwrap();
            own.store(&dir.join("own.pem"), &dir.join("own.key")).unwrap();
        }
        let member = format!(
            "name = '{name}'\npeer.listen = '{peer}'\nclient.start_when = []\ncluster = {{ seeds = {seeds:?}, expect = 3 }}\n\
             tls = {{ ca = 'ca.pem', certificate = 'own.pem', key = 'own.key' }}"
        );
        Running::start_as(&dir, &member, backup)
    };
    let nodes = std::thread::scope(|scope| {
        let found =
            |number: usize| start(number, &seeds[number], "url = '../store'\ninterval = '100ms'");
        [0, 1, 2]
            .map(|number| scope.spawn(move || found(number)))
            .map(|thread| thread.join().unwrap())
    });
    let store = root.path().join("store");
    for (node, branch) in nodes.iter().zip(["a", "b", "c"]) {
        let replication = &node.context.replication;
        until("the node leads", || {
            replication.is_leader()
                || soon(
                    &node.runtime,
                    replication.hand_over(Some(replication.member().id), PATIENCE / 10),
                )
                .is_ok()
        });
        await_entry(&store, node.write(branch, 2, 10));
    }
    assert_eq!(history(&store).unwrap().periods().len(), 1);
    assert_eq!(restored_topics(&store), 6);

    // With a snapshot, the node has a state although it restarts alone.
    let data = root.path().join("n0/data");
    soon(&nodes[0].runtime, nodes[0].context.replication.take_snapshot());
    until("the snapshot is written", || {
        let mut files = fs::read_dir(data.join("snapshots")).unwrap();
        files.any(|file| SnapshotReader::open(&RealDisk, &file.unwrap().path()).is_ok())
    });
    nodes.into_iter().rev().for_each(Running::stop);
    fs::write(data.join("quarantined"), "").unwrap();
    let node = start(0, "127.0.0.1:0", "");
    assert!(node.context.replication.is_quarantined());
    let empty = open(root.path());
    assert!(matches!(Uploader::resume(&node.context, &empty), Err(UploadError::Interrupted)));
    assert_eq!(empty.list().unwrap(), []);
    node.stop();
}

#[cfg(feature = "s3")]
#[test]
fn a_store_that_never_answers_delays_neither_start_nor_writes_and_fails_the_stop() {
    let dir = tempfile::tempdir().unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    silent.set_nonblocking(true).unwrap();
    let address = silent.local_addr().unwrap();
    let credentials = format!(
        "aws_access_key_id = id\naws_secret_access_key = secret\nendpoint_url = http://{address}"
    );
    fs::write(dir.path().join("aws"), credentials).unwrap();
    let node = Running::start(dir.path(), "url = 's3://bucket'\ncredentials_file = 'aws'");
    let mut connection = None;
    until("the node connects", || {
        connection = silent.accept().ok();
        connection.is_some()
    });
    node.write("a", 10, 10);
    node.stop_with(ExitCode::FAILED);
}
