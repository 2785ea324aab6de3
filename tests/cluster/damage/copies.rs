//! Directories that are copies, older states or another node's: refused with 78, named on both
//! sides, and no acknowledged write is lost.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate::domain::id::TopicId;
use quorate::replication::NodeState;
use quorate::supervisor::ExitCode;

use crate::test_cluster::{PATIENCE, TestCluster, Writer, number, until, update};

/// Time limit of a refusal.
const REFUSED_WITHIN: Duration = Duration::from_secs(15);

/// Copies a node's folder as it is now.
pub(super) fn copy(from: &Path, to: PathBuf) -> PathBuf {
    std::fs::create_dir_all(&to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), target);
        } else {
            // A file may be removed during the copy, as with any copy of a live folder.
            let _gone = std::fs::copy(entry.path(), target);
        }
    }
    to
}

/// A cluster of three, a topic, and the last acknowledged number.
struct Trial {
    cluster: TestCluster,
    writer: Writer,
    topic: TopicId,
    acknowledged: u64,
    copies: usize,
}

impl Trial {
    async fn new() -> Self {
        let mut cluster = TestCluster::new(3, &["n1", "n2", "n3"]);
        cluster.start_all().await;
        let mut writer = Writer::open(cluster.node("n1"), 7).await;
        let topic = writer.add_topic("t").await;
        Self { cluster, writer, topic, acknowledged: 0, copies: 0 }
    }

    async fn write(&mut self) {
        self.acknowledged += 1;
        self.writer.ask(&update(self.topic, self.acknowledged)).await;
    }

    fn copy_of(&mut self, node: &str) -> PathBuf {
        self.copies += 1;
        let to = self.cluster.dir_of(&format!("copy-{}", self.copies));
        copy(&self.cluster.dir_of(node), to)
    }

    /// Makes n2 the leader, or any other node.
    async fn let_lead(&self, is_n2: bool) {
        let moving = async {
            while (self.cluster.leader().await == "n2") != is_n2 {
                // To this one: two others could pass it to and fro.
                let n2 = self.cluster.node("n2");
                let _moved = n2.hand_over(is_n2.then_some(n2.member().id), PATIENCE).await;
            }
        };
        tokio::time::timeout(PATIENCE, moving).await.expect("leadership moves");
    }

    /// Starts n2 from `dir`; it must exit in time with 78 and a message that contains `named`.
    async fn is_refused(&self, dir: PathBuf, named: &[&str]) {
        let refusal = async {
            match self.cluster.try_start_elsewhere("n2", dir).await {
                Err(error) => (error.exit_code(), error.to_string()),
                Ok(started) => {
                    let exit = started.supervisor.exit_requested().await;
                    started.node.stop(Duration::from_millis(100)).await;
                    (exit.code, exit.reason)
                }
            }
        };
        let refusal = tokio::time::timeout(REFUSED_WITHIN, refusal).await;
        let (code, words) = refusal.unwrap_or_else(|_| panic!("{named:?}: not refused in time"));
        assert_eq!(code, ExitCode::WRONG_CLUSTER, "{words}");
        assert!(named.iter().all(|name| words.contains(name)), "{named:?} in: {words}");
    }

    /// n2 is unaffected: ready, leading if it led; and writes continue.
    async fn n2_is_untouched(&mut self, leads: bool) {
        self.write().await;
        let n2 = &self.cluster.up["n2"];
        assert_eq!(n2.supervisor.exit(), None);
        assert_eq!(*n2.node.state().borrow(), NodeState::Ready);
        assert_eq!(n2.node.is_leader(), leads);
    }

    /// All nodes agree, and hold what was acknowledged.
    async fn nothing_is_lost(&mut self) {
        self.write().await;
        self.cluster.settle().await;
        for node in self.cluster.up.values() {
            assert_eq!(number(&node.node, "t"), Some(self.acknowledged));
        }
    }
}

/// Every kind of wrong directory for n2, while n2 runs and while it does not.
async fn every_wrong_directory_is_refused(n2_leads: bool) {
    let mut trial = Trial::new().await;
    // From an earlier run of n2, and from before most writes.
    let older = trial.copy_of("n2");
    trial.cluster.stop("n2").await;
    trial.write().await;
    trial.cluster.start(&["n2"]).await;

    // n2 runs.
    trial.let_lead(n2_leads).await;
    let copied = trial.copy_of("n2");
    // It is also an older state if n2 has acknowledged more since: n2's peers say which they know.
    trial.is_refused(copied, &["n2", "directory is a copy"]).await;
    trial.n2_is_untouched(n2_leads).await;
    let again = copy(&older, trial.cluster.dir_of("older"));
    trial.is_refused(again, &["n2", "directory is a copy"]).await;
    trial.n2_is_untouched(n2_leads).await;
    let anothers = trial.copy_of("n3");
    trial.is_refused(anothers.clone(), &["n3", "n2"]).await;
    trial.n2_is_untouched(n2_leads).await;

    // n2 is down.
    trial.cluster.stop("n2").await;
    trial.write().await;
    trial.is_refused(older, &["n2", "older state"]).await;
    trial.is_refused(anothers, &["n3", "n2"]).await;
    trial.write().await;
    // Its directory is moved to another machine: the copy is n2 from now on, and what it has
    // acknowledged counts. The original starts too late.
    let moved = trial.copy_of("n2");
    let started = trial.cluster.try_start_elsewhere("n2", moved.clone()).await.unwrap();
    tokio::time::timeout(PATIENCE, started.node.started()).await.unwrap();
    until("the copy is ready", || *started.node.state().borrow() == NodeState::Ready).await;
    trial.write().await;
    trial.is_refused(trial.cluster.dir_of("n2"), &["n2", "directory is a copy"]).await;
    started.node.stop(Duration::from_millis(200)).await;
    assert_eq!(started.supervisor.exit(), None);
    trial.write().await;
    trial.is_refused(trial.cluster.dir_of("n2"), &["n2", "older state"]).await;
    let running = trial.cluster.try_start("n2", moved).await.unwrap();
    trial.cluster.up.insert("n2".to_owned(), running);
    trial.nothing_is_lost().await;
    trial.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_directory_of_the_leader_is_refused() {
    Box::pin(every_wrong_directory_is_refused(true)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_directory_of_a_follower_is_refused() {
    Box::pin(every_wrong_directory_is_refused(false)).await;
}

/// A state of n2 from its current run, restored after n2 has acknowledged more: like a volume
/// snapshot of a running node. It is refused whoever leads or has been restarted since.
async fn an_older_state_of_the_same_run_is_refused(n2_leads: bool) {
    let mut trial = Trial::new().await;
    trial.let_lead(n2_leads).await;
    trial.write().await;
    trial.cluster.settle().await;
    // The durable mark is flushed once writing pauses.
    tokio::time::sleep(Duration::from_millis(500)).await;
    let older = trial.copy_of("n2");
    let again = |trial: &Trial, name: &str| copy(&older, trial.cluster.dir_of(name));
    let words = ["n2", "older state"];
    trial.write().await;
    trial.cluster.settle().await;
    // The others commit an entry that n2 applies before it has acknowledged it.
    let log = trial.cluster.node("n2").log().clone();
    until("n2 has flushed", || log.durable() == Some(log.next_index() - 1)).await;
    drop(log);
    trial.cluster.stop("n2").await;
    trial.is_refused(again(&trial, "same-leader"), &words).await;

    // Another member leads.
    let leader = trial.cluster.leader().await;
    trial.cluster.node(&leader).transfer_leadership(PATIENCE).await;
    trial.is_refused(again(&trial, "next-leader"), &words).await;

    // The leader is down: with the copy, the remaining member would be a quorum.
    let leader = trial.cluster.leader().await;
    trial.cluster.stop(&leader).await;
    trial.is_refused(again(&trial, "no-leader"), &words).await;

    // All members have been restarted.
    trial.cluster.start(&[&leader]).await;
    let other = trial.cluster.up.keys().find(|name| **name != leader).unwrap().clone();
    trial.cluster.stop(&other).await;
    trial.cluster.start(&[&other]).await;
    trial.is_refused(again(&trial, "restarted"), &words).await;

    trial.cluster.start(&["n2"]).await;
    trial.writer = Writer::open(trial.cluster.node("n1"), 8).await;
    trial.nothing_is_lost().await;
    trial.cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_was_made_in_the_same_run_lacks_what_the_node_acknowledged() {
    Box::pin(an_older_state_of_the_same_run_is_refused(false)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_was_made_while_the_node_led_lacks_what_it_acknowledged() {
    Box::pin(an_older_state_of_the_same_run_is_refused(true)).await;
}
