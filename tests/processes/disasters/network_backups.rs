//! `quorate backup` on a running cluster: from a profile and from a directory, to files and to pipes.

use std::io::Read as _;
use std::process::{Output, Stdio};

use quorate::replication::BackupState;

use crate::harness::Cluster;

fn run(cluster: &Cluster, arguments: &[&str]) -> Output {
    let output = cluster.command(arguments).current_dir(&cluster.dir).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    output
}

#[test]
fn every_form_of_backup_has_the_last_write_or_fails() {
    let scratch = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(scratch.path(), &[]);
    let forms: [&[&str]; 6] = [
        &["backup", "--node", "n1", "one"],
        &["backup", "--node", "n2", "-"],
        &["backup", "--node", "n3", "--json", "/dev/stdout"],
        &["backup", "n1", "--json", "new/two"],
        &["backup", "n2", "-"],
        &["backup", "n3", "/dev/stdout"],
    ];
    for (topics, form) in (1..).zip(forms) {
        run(&cluster, &["topics", "set", &format!("t{topics}"), "1", "--add", "int64"]);
        let output = run(&cluster, form);
        let bytes = match *form.last().unwrap() {
            "-" | "/dev/stdout" => output.stdout,
            file => std::fs::read(cluster.dir.join(file)).unwrap(),
        };
        assert_eq!(
            BackupState::read(&mut &bytes[..]).unwrap().describe().topics,
            topics,
            "{form:?}"
        );
    }
    let audit = run(&cluster, &["audit", "--act", "backup", "--json"]);
    assert_eq!(String::from_utf8(audit.stdout).unwrap().lines().count(), 3);

    for (file, code) in [("one", 2), ("n1", 2), ("file:///backups", 2), ("/dev/full", 1)] {
        let output = cluster.command(&["backup", file]).current_dir(&cluster.dir).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{file}");
    }

    // The state has to be larger than all buffers on its way.
    let value = "x".repeat(200_000);
    let line = |number| format!("{{\"topic\":\"large/{number}\",\"value\":\"{value}\"}}\n");
    std::fs::write(cluster.dir.join("large.ndjson"), (0..20).map(line).collect::<String>())
        .unwrap();
    run(&cluster, &["topics", "load", "large.ndjson"]);
    let mut command = cluster.command(&["backup", "--node", "n2", "-"]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0; 8]).unwrap();
    cluster.stop("n2");
    let output = child.wait_with_output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(1) && error.contains("the backup is incomplete"),
        "{error}"
    );
}
