//! A single node whose disk has lost entries that no peer has: it refuses to start, reports what
//! and where, and continues without them only after an explicit command, in a new lineage.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate::replication::{AcceptLossError, StartError, accept_loss, clear_doubts};
use quorate::supervisor::ExitCode;
use quorate_storage::disk::{Disk, DiskOperation, FaultKind, FaultyDisk};

use super::{disk, flip, in_an_entry, open_log_with_tail, segments, snapshots, tear};
use crate::test_cluster::{PATIENCE, TestCluster, Writer, number, until, update};

/// Every file below a folder, with its content.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(dir).unwrap().flatten() {
        let path = entry.path();
        if path.is_dir() {
            files.extend(self::files(&path));
        } else {
            files.insert(path.clone(), std::fs::read(&path).unwrap());
        }
    }
    files
}

/// A single node with this many updates, and a snapshot where requested.
async fn single_with(updates: u64, snapshot_at: Option<u64>) -> TestCluster {
    let mut cluster = TestCluster::new(1, &["n1", "n2"]);
    cluster.seeds.insert("n1".to_owned(), vec!["n1".to_owned()]);
    cluster.retention.segment_bytes = 4 << 10;
    cluster.index_on_disk = true;
    cluster.start(&["n1"]).await;
    let node = cluster.node("n1").clone();
    let mut writer = Writer::open(&node, 7).await;
    let topic = writer.add_topic("kept").await;
    for value in 1..=updates {
        writer.ask(&update(topic, value)).await;
        if Some(value) == snapshot_at {
            node.take_snapshot().await;
            let dir = cluster.dir_of("n1");
            until("the snapshot is written", || !snapshots(&dir).is_empty()).await;
        }
    }
    drop((node, writer));
    cluster.stop_all().await;
    cluster
}

async fn refused(cluster: &TestCluster) -> StartError {
    match cluster.try_start("n1", cluster.dir_of("n1")).await {
        Ok(_) => panic!("a single node with a hole has started"),
        Err(error) => error,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_with_a_hole_names_it_and_continues_only_on_command() {
    let mut cluster = Box::pin(single_with(300, None)).await;
    let dir = cluster.dir_of("n1");
    let damaged = segments(&dir)[2].clone();
    flip(&damaged, in_an_entry);
    let error = refused(&cluster).await;
    assert_eq!(error.exit_code(), ExitCode::DAMAGED, "{error}");
    let text = error.to_string();
    for named in ["segment 3", "offset", "entry is", "quorate log repair --accept-loss"] {
        assert!(text.contains(named), "{named}: {text}");
    }
    assert!(text.contains(&dir.display().to_string()), "{text}");

    // A dry run says what would be lost and writes nothing.
    let before = files(&dir);
    let tried = accept_loss(&disk(), &dir, true).unwrap().unwrap();
    assert_eq!(files(&dir), before);
    assert_eq!(tried.loss.parts.len(), 1);
    assert!(refused(&cluster).await.to_string().contains("segment 3"));

    let accepted = accept_loss(&disk(), &dir, false).unwrap().unwrap();
    assert_eq!(accepted.loss.parts, tried.loss.parts);
    assert_eq!(accepted.loss.kept, tried.loss.kept);
    let lost = accepted.loss.parts[0].lost.clone();
    assert_eq!(lost.start, accepted.loss.kept.end);
    assert!(lost.end > lost.start + 20, "{lost:?}");
    // Every byte that existed is still in some file.
    let kept: Vec<Vec<u8>> =
        accepted.loss.quarantined.iter().map(|path| std::fs::read(path).unwrap()).collect();
    assert!(kept.contains(&before[&damaged]), "the damaged segment as it was");
    for later in segments_of(&before).into_iter().filter(|path| *path > damaged) {
        assert!(kept.contains(&before[&later]), "{}", later.display());
    }
    assert!(accept_loss(&disk(), &dir, false).unwrap().is_none(), "nothing is left to do");

    cluster.start(&["n1"]).await;
    let node = cluster.node("n1").clone();
    assert_eq!(node.member().lineage, accepted.lineage);
    assert!(node.view().applied() > lost.end + 1_000_000, "no position is used again");
    let value = number(&node, "kept").unwrap();
    assert!(value > 0 && value < 300, "{value}");
    // It serves and keeps what it acknowledges now.
    let mut writer = Writer::open(&node, 8).await;
    let topic = writer.add_topic("after").await;
    writer.ask(&update(topic, 1)).await;
    drop((node, writer));
    cluster.stop_all().await;
    cluster.start(&["n1"]).await;
    assert_eq!(number(cluster.node("n1"), "after"), Some(1));
    assert_eq!(number(cluster.node("n1"), "kept"), Some(value));
    cluster.stop_all().await;
}

/// Each call that changes the disk fails once. The node is then either repaired or can be repaired.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_acceptance_keeps_the_remaining_data_and_raises_the_numbers() {
    use DiskOperation::{Remove, Rename, Sync, SyncDir, Truncate, Write};
    let mut cluster = Box::pin(single_with(120, Some(10))).await;
    let dir = cluster.dir_of("n1");
    flip(&segments(&dir)[2], in_an_entry);
    let damaged = files(&dir);
    let mut values = Vec::new();
    for operation in [Write, Sync, SyncDir, Rename, Remove, Truncate] {
        for nth in 1.. {
            std::fs::remove_dir_all(&dir).unwrap();
            for (path, content) in &damaged {
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, content).unwrap();
            }
            let faulty = FaultyDisk::new(disk());
            faulty.fail(
                operation,
                nth,
                if operation == Write { FaultKind::Full } else { FaultKind::Io },
            );
            let first = accept_loss(&(Arc::new(faulty.clone()) as Arc<dyn Disk>), &dir, false);
            let case = format!("{operation} {nth}: {first:?}");
            // A service manager may try to start the node in between.
            if let Ok(running) = cluster.try_start("n1", dir.clone()).await {
                tokio::time::timeout(PATIENCE, running.node.started()).await.expect(&case);
                cluster.up.insert("n1".to_owned(), running);
            } else {
                assert!(first.is_err(), "{case}");
                accept_loss(&disk(), &dir, false).expect(&case);
                cluster.start(&["n1"]).await;
            }
            assert!(cluster.node("n1").view().applied() > 1_000_000, "{case}");
            values.push(number(cluster.node("n1"), "kept").expect(&case));
            assert!(values[0] > 10 && values.last() == values.first(), "{case}: {values:?}");
            cluster.stop_all().await;
            if faulty.calls(operation) < nth {
                break;
            }
        }
    }
    assert!(values.len() > 20, "{values:?}");
}

fn segments_of(files: &BTreeMap<PathBuf, Vec<u8>>) -> Vec<PathBuf> {
    let is_segment = |path: &&PathBuf| path.extension().is_some_and(|suffix| suffix == "seg");
    files.keys().filter(is_segment).cloned().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_snapshot_covers_costs_history_and_no_state() {
    let mut cluster = Box::pin(single_with(300, Some(200))).await;
    let dir = cluster.dir_of("n1");
    flip(&segments(&dir)[1], in_an_entry);
    assert!(matches!(refused(&cluster).await, StartError::Hole { .. }));
    let accepted = accept_loss(&disk(), &dir, false).unwrap().unwrap();
    assert!(accepted.snapshot.is_some());
    assert!(accepted.loss.parts.iter().all(|part| part.lost.is_empty()), "{accepted:?}");
    cluster.start(&["n1"]).await;
    assert_eq!(number(cluster.node("n1"), "kept"), Some(300));
    assert_eq!(cluster.node("n1").member().lineage, accepted.lineage);
    cluster.stop_all().await;
    // Once more, from the snapshot of the new lineage.
    cluster.start(&["n1"]).await;
    assert_eq!(number(cluster.node("n1"), "kept"), Some(300));
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_a_cluster_is_not_asked_to_lose_anything() {
    let mut cluster = TestCluster::three().await;
    cluster.stop_all().await;
    let dir = cluster.dir_of("n1");
    assert!(accept_loss(&disk(), &dir, false).unwrap().is_none(), "its log is not damaged");
    std::fs::remove_file(&segments(&dir)[0]).unwrap();
    let refused = accept_loss(&disk(), &dir, false);
    assert!(matches!(refused, Err(AcceptLossError::HasPeers { members: 3, .. })), "{refused:?}");
    let empty = tempfile::tempdir().unwrap();
    let refused = accept_loss(&disk(), empty.path(), false);
    assert!(matches!(refused, Err(AcceptLossError::NotAMember { .. })), "{refused:?}");
    assert_eq!(std::fs::read_dir(empty.path()).unwrap().count(), 0);
}

/// An ordinary power cut and one flipped bit: the newest vote of the only voter may be lost, and nobody relies on it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_voter_starts_whatever_its_vote_says() {
    let damage = |dir: &Path| {
        tear(&dir.join("log"));
        for slot in [30, 4096 + 30] {
            flip(&dir.join("log/hard-state"), |_| slot);
        }
    };
    let mut cluster = Box::pin(single_with(30, None)).await;
    cluster.joining.insert("n2".to_owned(), true);
    let dir = cluster.dir_of("n1");
    damage(&dir);
    cluster.start(&["n1"]).await;
    cluster.start(&["n2"]).await;
    cluster.settle().await;
    let term = cluster.node("n1").consensus_status().term;
    cluster.stop("n1").await;
    damage(&dir);
    cluster.start(&["n1"]).await;
    // Its replica may know terms that it has lost.
    assert!(cluster.node("n1").consensus_status().term > term + 500);
    let mut writer = Writer::open(cluster.node("n1"), 8).await;
    let topic = writer.add_topic("after").await;
    writer.ask(&update(topic, 1)).await;
    cluster.settle().await;
    assert_eq!(number(cluster.node("n2"), "kept"), Some(30));
    cluster.stop_all().await;
    // Without a start, a command does the same.
    damage(&dir);
    let before = files(&dir);
    assert!(clear_doubts(&disk(), &dir, true).unwrap());
    assert_eq!(files(&dir), before, "a dry run");
    assert!(clear_doubts(&disk(), &dir, false).unwrap());
    assert!(!clear_doubts(&disk(), &dir, false).unwrap());
    assert_eq!(open_log_with_tail(&dir).1, quorate_storage::Tail::Proven);
    cluster.start(&["n1"]).await;
    assert_eq!(number(cluster.node("n1"), "after"), Some(1));
    cluster.stop_all().await;
}
