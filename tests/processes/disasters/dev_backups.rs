//! Backups and restores with `quorate dev`, as `docs/operate/backup.md` describes them.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::harness::{BINARY, Owned, free_base_port, take_turn, wait};

const PATIENCE: Duration = Duration::from_secs(60);

/// Runs a script that must exit with `code`, and returns both of its outputs.
fn run(dir: &Path, script: &str, code: i32) -> String {
    let script = format!(
        "set -eo pipefail; exec 2>&1; quorate() {{ timeout 60 '{BINARY}' \"$@\"; }}; {script}"
    );
    let mut bash = Command::new("bash");
    bash.args(["-c", &script]).env("QUORATE_PROFILE", "quorate-dev/client.toml");
    let output = bash.current_dir(dir).output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Starts the cluster, and returns the entry that its leader reports as backed up.
fn start(dir: &Path, port: u16) -> (Owned, u64) {
    run(dir, "rm -f quorate-dev/n?/node.log", 0);
    let mut dev = Command::new(BINARY);
    dev.args(["dev", "--backup", "backups", "--base-port", &port.to_string()]);
    let dev = Owned(
        dev.current_dir(dir).stdout(File::create(dir.join("dev.txt")).unwrap()).spawn().unwrap(),
    );
    let entry = wait(PATIENCE, || {
        fs::read_to_string(dir.join("dev.txt")).ok()?.find("\nready")?;
        let logs = run(dir, "cat quorate-dev/n?/node.log", 0);
        let line = logs.lines().find(|line| line.contains("Q-150"))?;
        line.split_once("entry=")?.1.split(' ').next()?.parse().ok()
    });
    (dev, entry.expect("the backup runs"))
}

fn stop(mut dev: Owned) {
    Command::new("kill").arg(dev.0.id().to_string()).status().unwrap();
    assert!(dev.0.wait().unwrap().success());
}

#[test]
fn a_dev_cluster_is_backed_up_and_restored() {
    let (_turn, folder) = (take_turn(), tempfile::tempdir().unwrap());
    let (dir, port) = (folder.path(), free_base_port());
    let (dev, _) = start(dir, port);
    let written = run(dir, "quorate topics set a hello --add string 2>/dev/null", 0);
    run(dir, "quorate backup - | gzip >b.gz; kill -9 $(cat quorate-dev/n?/pid)", 0);
    stop(dev);
    let (dev, entry) = start(dir, port);
    assert!(entry >= written.split_once('.').unwrap().0.parse().unwrap(), "{entry}, {written}");
    stop(dev);

    let follow_the_advice = || {
        let refusal = run(dir, "quorate state backups --at 2999-01-01", 2);
        let options = refusal.split('`').nth(1).unwrap();
        assert!(run(dir, &format!("quorate state backups {options}"), 0).contains("hello"));
    };
    follow_the_advice();
    run(
        dir,
        "mkdir before; mv quorate-dev/n? before; quorate restore backups quorate-dev/n1 --name n1",
        0,
    );
    let (dev, _) = start(dir, port);
    assert!(run(dir, "quorate topics get a", 0).contains("hello"));
    stop(dev);
    follow_the_advice();

    for (script, code, expected) in [
        ("quorate backups verify b.gz", 0, "intact: 1 topic after"),
        ("quorate state - <b.gz", 0, "hello"),
        ("quorate restore b.gz other --name n1", 0, "first node"),
        ("head -c -4 b.gz | quorate backups verify -", 73, "damaged: gzip"),
        ("head -c 200 b.gz | quorate backups verify -", 73, "damaged: gzip"),
        (r"printf '\x28\xb5\x2f\xfd' | quorate backups verify -", 1, "compressed with zstd"),
    ] {
        let printed = run(dir, script, code);
        assert!(printed.contains(expected), "{script}: {printed}");
    }
}

#[test]
fn dev_shows_why_a_backup_setting_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let (dir, dev) =
        (folder.path(), format!("quorate dev --nodes 1 --base-port {}", free_base_port()));
    std::os::unix::fs::symlink("quorate-dev/n1", dir.join("link")).unwrap();
    for store in ["quorate-dev/n1/backups", "link/backups", "link/../n1"] {
        let printed = run(dir, &format!("{dev} --backup {store}"), 1);
        assert!(printed.contains("inside the node's data directory"), "{printed}");
    }
    let mut file = File::options().append(true).open(dir.join("link/node.toml")).unwrap();
    writeln!(file, "backup.url = 'backups'").unwrap();
    let printed = run(dir, &dev, 1);
    assert!(
        printed.contains("above the first section") && !printed.contains("inside"),
        "{printed}"
    );
}
