//! Every reader of a snapshot that a newer version has written exits with code 78, and reports no damage.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use bytes::Bytes;
use quorate::domain::node::feature_level::FeatureLevel;
use quorate_storage::disk::RealDisk;
use quorate_storage::snapshot::{Catalogue, SnapshotReader, encode};

use crate::harness::BINARY;
use crate::lone_node::LoneNode;

/// Runs the program, and returns its exit code and both of its outputs.
fn quorate(dir: &Path, arguments: &str) -> (Option<i32>, String) {
    let output = Command::new(BINARY).args(arguments.split(' ')).current_dir(dir).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code(), text)
}

fn assert_needs_newer_version((code, text): (Option<i32>, String)) {
    assert_eq!(code, Some(78), "{text}");
    assert!(text.contains("use a newer version"), "{text}");
    assert!(!["damage", "quarantine", "move this"].iter().any(|it| text.contains(it)), "{text}");
}

/// The records of a later level: version 10, a head that ends with the level, and an item that this version does not know.
fn newer_records() -> std::vec::IntoIter<Bytes> {
    let mut record = vec![10, 1, 42, 0, 0, 0];
    record.extend([0; 41]);
    record.extend([FeatureLevel::NEWEST.0 + 1, 200, 0, 0, 0, 0]);
    vec![Bytes::from(record)].into_iter()
}

/// Replaces the records of a backup file.
fn make_newer(file: &Path) {
    let mut plain = Vec::new();
    if std::io::copy(&mut flate2::read::GzDecoder::new(fs::File::open(file).unwrap()), &mut plain)
        .is_ok()
    {
        fs::write(file, plain).unwrap();
    }
    let reader = SnapshotReader::open(&RealDisk, file).unwrap();
    let parts = Vec::from_iter(encode(reader.head(), newer_records()).map(Result::unwrap));
    fs::write(file, parts.concat()).unwrap();
}

/// Replaces the newest snapshot of a log. The name of its file depends on its content.
fn make_newest_snapshot_newer(log: &Path) {
    let dir = log.join("snapshots");
    let open = || Catalogue::open(Arc::new(RealDisk), &dir, None).unwrap().0;
    let newest = open().newest().unwrap();
    fs::remove_file(dir.join(newest.id.file_name())).unwrap();
    open().write(newest.head, newer_records()).unwrap();
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::from_iter(fs::read_dir(dir).unwrap().map(|it| it.unwrap().path()));
    found.sort();
    found
}

#[test]
fn a_newer_snapshot_is_not_damage_in_a_directory_or_a_backup_file() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path();
    let lone = LoneNode::with(dir, dir, "");
    lone.start(&[]).serves().stop();
    assert_eq!(quorate(dir, "backup n1 file").0, Some(0));
    // A restored directory begins with a snapshot.
    fs::remove_dir_all(&lone.dir).unwrap();
    assert_eq!(quorate(dir, "restore file n1 --name n1").0, Some(0));
    lone.start(&[]).serves().stop();

    make_newest_snapshot_newer(&lone.dir);
    let before = files(&lone.dir.join("snapshots"));
    make_newer(&dir.join("file"));
    for command in [
        "run --config node.toml",
        "state n1",
        "log explain n1 --topic a",
        "backup n1 other",
        "state file",
        "restore file n2 --name n2",
        "backups verify file",
    ] {
        assert_needs_newer_version(quorate(dir, command));
    }
    assert_eq!(quorate(dir, "log verify n1").0, Some(0));
    assert_eq!(files(&lone.dir.join("snapshots")), before);
}

#[test]
fn a_newer_snapshot_is_not_damage_in_a_local_log() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path();
    let lone = LoneNode::with(dir, dir, "[replication]\ntopics = { exclude = [\"traces\"] }\n");
    lone.start(&[]).serves().stop();
    let local = lone.dir.join("local");
    make_newest_snapshot_newer(&local);
    let before = files(&local.join("snapshots"));
    assert_needs_newer_version(quorate(dir, "run --config node.toml"));
    assert_eq!(files(&local.join("snapshots")), before);
}

#[test]
fn a_newer_snapshot_is_not_damage_in_a_store() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path();
    let store = dir.join("store");
    fs::create_dir(&store).unwrap();
    let node =
        LoneNode::with(dir, dir, &format!("[backup]\nurl = {store:?}\n")).start(&[]).serves();
    let snapshots = || {
        let objects = files(&store).into_iter().filter(|it| it.is_dir()).flat_map(|it| files(&it));
        Vec::from_iter(objects.filter(|file| file.extension().is_some_and(|it| it == "backup")))
    };
    let patience = std::time::Duration::from_secs(60);
    assert!(crate::harness::wait(patience, || snapshots().pop()).is_some(), "{}", node.log());
    node.stop();
    snapshots().iter().for_each(|file| make_newer(file));
    for command in ["restore store n2 --name n2", "state store", "backups verify store"] {
        assert_needs_newer_version(quorate(dir, command));
    }
}
