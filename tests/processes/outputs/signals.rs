//! Signals end a command where the kernel does not: as process 1, and while it is blocked on a pipe.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::harness::{BINARY, Cluster, Owned, wait};

const PATIENCE: Duration = Duration::from_secs(60);

fn send(signal: &str, process: &str) {
    assert!(Command::new("kill").args([signal, process]).status().unwrap().success());
}

fn exit_code(process: &mut Owned) -> Option<i32> {
    wait(PATIENCE, || process.0.try_wait().unwrap()).expect("the command ends").code()
}

#[test]
fn process_1_ends_on_both_signals() {
    for (signal, code) in [("-INT", 130), ("-TERM", 143)] {
        let mut command = Command::new("unshare");
        command.args(["--pid", "--fork", "--kill-child", BINARY, "config", "check", "/dev/stdin"]);
        let mut parent = Owned(command.stdin(Stdio::piped()).spawn().unwrap());
        let children = format!("/proc/{0}/task/{0}/children", parent.0.id());
        let catches_signals = || {
            let child = fs::read_to_string(&children).ok()?.trim().to_owned();
            let status = fs::read_to_string(format!("/proc/{child}/status")).ok()?;
            let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"))?;
            let both = (1 << 1) | (1 << 14);
            (u64::from_str_radix(caught.trim(), 16).ok()? & both == both).then_some(child)
        };
        send(signal, &wait(PATIENCE, catches_signals).expect("the command has handlers"));
        assert_eq!(exit_code(&mut parent), Some(code));
    }
}

#[test]
fn a_watch_whose_output_is_not_read_ends_on_sigterm() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let set = |value: &str| {
        let set =
            cluster.command(&["topics", "set", "a", value, "--add", "json"]).output().unwrap();
        assert!(set.status.success(), "{set:?}");
    };
    set("1");
    let mut watch = cluster.command(&["topics", "watch", "a", "--json"]);
    let mut watch = Owned(watch.stdout(Stdio::piped()).spawn().unwrap());
    let mut output = BufReader::new(watch.0.stdout.take().unwrap());
    output.read_line(&mut String::new()).unwrap();
    // More than a pipe holds, so the command is blocked from the first letter on.
    set(&format!("\"{}\"", "Z".repeat(100_000)));
    output.read_until(b'Z', &mut Vec::new()).unwrap();
    send("-TERM", &watch.0.id().to_string());
    // Without a code, the signal has come before the command had a handler.
    assert!(matches!(exit_code(&mut watch), Some(143) | None));
}
