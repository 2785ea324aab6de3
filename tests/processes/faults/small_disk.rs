//! A node with default settings on a disk of 64 MiB. `tests/manual/disks/small_disks.py` does the same with larger ones, and
//! with clusters.

use std::collections::VecDeque;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::client::{Client, Patience, Pending, Value};
use quorate::domain::topic::specification::TopicType;

use crate::faults::{SmallDisk, add};
use crate::harness::{is_full, say, wait};
use crate::lone_node::{LoneNode, Running, page_at};

const DISK_BYTES: usize = 64 << 20;
const VALUE_BYTES: usize = 60_000;
/// Their newest values take a few MiB.
const TOPICS: usize = 40;
/// Updates in flight.
const WINDOW: usize = 32;
/// Time limit of one of them.
const UPDATE_PATIENCE: Duration = Duration::from_secs(30);

/// Takes all that is free with a file.
fn fill(disk: &SmallDisk) -> PathBuf {
    let filler = disk.0.join("filler");
    let mut file = std::fs::File::options().create(true).append(true).open(&filler).unwrap();
    let filled = file.write_all(&vec![1; DISK_BYTES]).unwrap_err();
    assert_eq!(filled.kind(), std::io::ErrorKind::StorageFull);
    filler
}

/// The sizes of the files on the disk and the node's log, for the message of a failure.
fn report(disk: &SmallDisk, running: &Running) -> String {
    let sizes = Command::new("du").arg("-ak").arg(&disk.0).output().unwrap();
    format!("{}{}", String::from_utf8_lossy(&sizes.stdout), running.log())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_disk_takes_many_times_its_size_and_what_others_fill_is_no_end() {
    let dir = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(&dir.path().join("small"), "64m");
    let sections = "[replication]\ntopics = { exclude = [\"local\"] }\n";
    let node = LoneNode::with(dir.path(), &disk.0, sections);
    let running = node.start(&[]).serves();
    let client = running.client(Patience::default()).await;
    let mut topics = Vec::new();
    for number in 0..TOPICS {
        let branch = ["shared", "local"][number % 2];
        topics.push(add(&client, &format!("{branch}/{number}"), TopicType::Binary).await);
    }
    let is_ready = || running.page("/ready").starts_with("HTTP/1.1 200").then_some(());
    assert!(wait(UPDATE_PATIENCE, is_ready).is_some(), "{}", running.log());
    let (http, has_ended) = (running.door("http"), Arc::new(AtomicBool::new(false)));
    let watching = std::thread::spawn({
        let has_ended = Arc::clone(&has_ended);
        move || {
            let mut refused = Vec::new();
            while !has_ended.load(Ordering::Relaxed) {
                let ready = page_at(&http, "/ready");
                if !ready.starts_with("HTTP/1.1 200") {
                    refused.push(ready);
                }
                std::thread::sleep(Duration::from_millis(20));
            }
            refused
        }
    });
    let times = if is_full() { 10 } else { 3 };
    let mut waiting = VecDeque::new();
    // On a disk that stays full an update would wait for ever.
    let acknowledged = async |sent: Pending| {
        if let Err(error) = sent.within(UPDATE_PATIENCE).await {
            panic!("{error}\n{}\n{}", running.page("/ready"), running.log());
        }
    };
    for number in 0..times * DISK_BYTES / VALUE_BYTES {
        let value = vec![number as u8; VALUE_BYTES];
        let sent = client.update(&topics[number % TOPICS], Value::Binary(&value)).await.unwrap();
        waiting.push_back(sent);
        if waiting.len() > WINDOW {
            acknowledged(waiting.pop_front().unwrap()).await;
        }
    }
    for sent in waiting {
        acknowledged(sent).await;
    }
    has_ended.store(true, Ordering::Relaxed);
    let refused = watching.join().unwrap();
    assert!(refused.is_empty(), "{refused:?}\n{}", running.log());
    // Another file takes all that is free.
    std::fs::remove_file(fill(&disk)).unwrap();
    for topic in &topics[..2] {
        client.update(topic, Value::Binary(b"after")).await.unwrap().await.unwrap();
    }
    assert!(wait(Duration::from_secs(5), is_ready).is_some(), "{}", running.log());
    client.close().await;
    running.stop();
    node.start(&[]).serves().stop();
    say(&format!("{times} times 64 MiB were written to a disk of 64 MiB"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_stopped_purges_its_log_to_start_on_a_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(&dir.path().join("small"), "64m");
    let sections = "[log]\nsegment_bytes = \"4MiB\"\nsnapshot_bytes = \"4MiB\"\n";
    let node = LoneNode::with(dir.path(), &disk.0, sections);
    let running = node.start(&[]).serves();
    let client = running.client(Patience::default()).await;
    let topic = add(&client, "a", TopicType::Binary).await;
    for number in 0..400 {
        let value = vec![number as u8; VALUE_BYTES];
        client.update(&topic, Value::Binary(&value)).await.unwrap().await.unwrap();
    }
    // The node looks twice a second whether a snapshot is due.
    tokio::time::sleep(Duration::from_secs(2)).await;
    client.close().await;
    running.stop();
    fill(&disk);
    let running = node.start(&[]).serves();
    let client = running.client(Patience::default()).await;
    client.set("a", Value::Binary(b"after")).await.unwrap();
    client.close().await;
    // There was no space for it at the start.
    assert!(
        wait(Duration::from_secs(20), || node.dir.join("pid").exists().then_some(())).is_some()
    );
    running.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_killed_with_a_full_local_log_serves_replicated_topics() {
    let dir = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(&dir.path().join("small"), "32m");
    let sections = "[replication]\ntopics = { exclude = [\"local\"] }\n";
    let node = LoneNode::with(dir.path(), dir.path(), sections);
    std::fs::create_dir(&node.dir).unwrap();
    std::os::unix::fs::symlink(&disk.0, node.dir.join("local")).unwrap();
    let mut running = node.start(&[]).serves();
    let patience = Patience { request: Duration::from_secs(3), ..Patience::default() };
    let client = running.client(patience).await;
    add(&client, "local/a", TopicType::Binary).await;
    assert!(
        wait(Duration::from_secs(10), || disk.0.join("reserve").exists().then_some(())).is_some()
    );
    fill(&disk);
    for number in 0..DISK_BYTES / VALUE_BYTES {
        if client.set("local/a", Value::Binary(&[number as u8; VALUE_BYTES])).await.is_err() {
            break;
        }
    }
    for restart in 0..10 {
        running.signal("-KILL");
        running.ends();
        fill(&disk);
        running = node.start(&[]).serves();
        let client = running.client(Patience::default()).await;
        add(&client, "shared", TopicType::Binary).await;
        client.set("shared", Value::Binary(&[restart])).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_keeps_the_room_for_its_snapshot_when_others_take_all_that_it_frees() {
    let dir = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(&dir.path().join("small"), "64m");
    let node = LoneNode::with(dir.path(), &disk.0, "");
    let mut running = node.start(&[]).serves();
    let patience = || Patience { request: UPDATE_PATIENCE, ..Patience::default() };
    let write = async |client: &Client, running: &Running, numbers: std::ops::Range<usize>| {
        for number in numbers {
            let (topic, value) = (format!("t/{}", number % 20), vec![number as u8; VALUE_BYTES]);
            let set = client.set(topic.as_str(), Value::Binary(&value)).await;
            set.unwrap_or_else(|error| panic!("{number}: {error}\n{}", report(&disk, running)));
        }
    };
    let client = running.client(patience()).await;
    for number in 0..20 {
        add(&client, &format!("t/{number}"), TopicType::Binary).await;
    }
    for numbers in [0..20, 20..40] {
        write(&client, &running, numbers).await;
        let taken = client.take_snapshots(None).await;
        taken.unwrap_or_else(|error| panic!("{error}\n{}", report(&disk, &running)));
    }
    fill(&disk);
    let is_one_segment = || {
        let files = std::fs::read_dir(node.dir.join("log")).unwrap().flatten();
        files.filter(|file| file.path().extension().is_some_and(|end| end == "seg")).count() == 1
    };
    let is_purged = wait(UPDATE_PATIENCE, || is_one_segment().then_some(())).is_some();
    assert!(is_purged, "{}", report(&disk, &running));
    fill(&disk);
    // Three segments' worth, without the space for a second one.
    write(&client, &running, 40..140).await;
    running.signal("-KILL");
    running.ends();
    // The next start replaces this log. The test runner shows the output only after a failure.
    eprintln!("before the restart:\n{}", report(&disk, &running));
    let running = node.start(&[]).serves();
    write(&running.client(patience()).await, &running, 140..200).await;
}
