//! Programs that are killed, hang or pause, and others that wait for them.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::harness::{BINARY, Owned, wait};
use crate::lone_node::{LoneNode, Running};

const PATIENCE: Duration = Duration::from_secs(60);

/// A node, and a profile for its administrator.
struct Cluster {
    _node: Running,
    profile: PathBuf,
}

impl Cluster {
    fn start(dir: &Path) -> Self {
        let node = LoneNode::new(dir, dir).start(&[]).serves();
        let profile = dir.join("client.toml");
        let text = format!(
            "addresses = [\"{}\"]\nca = \"n1/tls/ca.pem\"\nprincipal = \"admin\"\n\
             password_file = \"password\"\n",
            node.door("client")
        );
        fs::write(&profile, text).unwrap();
        Self { _node: node, profile }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(BINARY);
        command.args(arguments).env("QUORATE_PROFILE", &self.profile).stdin(Stdio::null());
        command
    }

    /// Starts a command whose standard input and output are the test's.
    fn start_command(&self, arguments: &[&str]) -> Owned {
        let mut command = self.command(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        Owned(command.spawn().unwrap())
    }

    /// What a command prints; nothing if it fails.
    fn answer(&self, arguments: &[&str]) -> String {
        let output = self.command(arguments).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    /// Waits until a command prints so many lines that contain a text.
    fn until(&self, arguments: &[&str], text: &str, count: usize) {
        let mut last = String::new();
        let seen = wait(PATIENCE, || {
            last = self.answer(arguments);
            (last.lines().filter(|line| line.contains(text)).count() == count).then_some(())
        });
        assert!(seen.is_some(), "not {count} times {text:?}:\n{last}");
    }
}

/// It may be left as a zombie where nobody waits for the children of killed processes.
fn is_running(process: &Path) -> bool {
    fs::read_to_string(process.join("stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

fn code(child: &mut Child) -> Option<i32> {
    wait(PATIENCE, || child.try_wait().unwrap()).and_then(|status| status.code())
}

#[test]
fn a_killed_handler_gets_no_requests_after_some_seconds_and_a_killed_waiter_no_lock() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path());
    let serve = || cluster.start_command(&["request", "serve", "up", "--", "tr", "a-z", "A-Z"]);
    let (mut dead, _other) = (serve(), serve());
    let handlers = ["request", "handlers", "--json"];
    cluster.until(&handlers, "\"connected\":true", 2);
    dead.0.kill().unwrap();
    let killed = Instant::now();

    let mut holder = cluster.start_command(&["locks", "run", "l", "--", "cat"]);
    let locks = ["locks", "list", "--json"];
    cluster.until(&locks, "\"waiting\":0", 1);
    let waits = || cluster.start_command(&["locks", "run", "l", "--", "true"]);
    let mut dead_waiter = waits();
    cluster.until(&locks, "\"waiting\":1", 1);
    let mut waiter = waits();
    cluster.until(&locks, "\"waiting\":2", 1);
    dead_waiter.0.kill().unwrap();

    cluster.until(&handlers, "\"connected\":false", 1);
    assert!(killed.elapsed() < Duration::from_secs(30), "{:?}", killed.elapsed());
    for number in 0..4 {
        let answer = cluster.answer(&["request", "send", "up", &format!("hello {number}")]);
        assert_eq!(answer, format!("HELLO {number}\n"));
    }
    // The dead handler and the dead waiter. Their sessions last for a minute.
    cluster.until(&["sessions", "list"], "disconnected", 2);
    drop(holder.0.stdin.take());
    let released = Instant::now();
    assert_eq!(code(&mut waiter.0), Some(0));
    assert!(released.elapsed() < Duration::from_secs(20), "{:?}", released.elapsed());
    assert_eq!(code(&mut holder.0), Some(0));
}

#[test]
fn a_program_under_a_lock_ends_with_the_lock_and_with_the_command() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path());
    // It says which process it is, and does not listen to SIGTERM.
    let stubborn = "trap '' TERM; echo $$; while :; do sleep 0.1; done";
    let run = || {
        let mut command = cluster.start_command(&["locks", "run", "l", "--", "sh", "-c", stubborn]);
        let mut line = String::new();
        BufReader::new(command.0.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let process = Path::new("/proc").join(line.trim());
        assert!(is_running(&process), "{line:?}");
        (command, process)
    };
    let (mut command, process) = run();
    let closed = cluster.answer(&["sessions", "close", "--filter", "$Client matches 'quorate.*'"]);
    assert!(closed.starts_with('1'), "{closed}");
    assert_eq!(code(&mut command.0), Some(128 + 9));
    assert!(!is_running(&process));

    let (mut command, process) = run();
    command.0.kill().unwrap();
    assert!(wait(PATIENCE, || (!is_running(&process)).then_some(())).is_some());
}

#[test]
fn the_children_of_a_program_end_with_its_lock() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path());
    for (end, signal) in [("wait", Some(Signal::TERM)), ("wait", Some(Signal::KILL)), ("", None)] {
        // After a second, the watchdog knows the program.
        let script = format!("sleep 100 & sleep 1; echo $!; {end}");
        let mut command = cluster.start_command(&[
            "locks",
            "--reconnect-timeout",
            "6",
            "run",
            "l",
            "--",
            "sh",
            "-c",
            &script,
        ]);
        let mut line = String::new();
        BufReader::new(command.0.stdout.take().unwrap()).read_line(&mut line).unwrap();
        if let Some(signal) = signal {
            kill_process(Pid::from_child(&command.0), signal).unwrap();
        }
        cluster.answer(&["locks", "run", "l", "--", "true"]);
        let child = Path::new("/proc").join(line.trim());
        assert!(!line.is_empty() && !is_running(&child), "{signal:?}");
    }
}

#[test]
fn the_children_of_a_handler_end_after_its_timeout_and_with_the_command() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path());
    for (name, flag, signal) in [
        ("slow", "--timeout=3", None),
        ("interrupted", "--timeout=300", Some(Signal::INT)),
        ("last", "--count=1", Some(Signal::INT)),
    ] {
        let file = dir.path().join(name);
        let script = format!("sleep 100 & echo $! > '{}'; wait", file.display());
        let mut command =
            cluster.start_command(&["request", "serve", name, flag, "--", "sh", "-c", &script]);
        cluster.until(&["request", "handlers"], name, 1);
        let _sender = cluster.start_command(&["request", "send", name, "hello", "--timeout=60"]);
        let line =
            wait(PATIENCE, || fs::read_to_string(&file).ok().filter(|it| it.ends_with('\n')));
        let child = Path::new("/proc").join(line.unwrap().trim());
        if let Some(signal) = signal {
            assert!(is_running(&child), "{name}");
            kill_process(Pid::from_child(&command.0), signal).unwrap();
            assert_eq!(code(&mut command.0), Some(0), "{name}");
        }
        assert!(wait(PATIENCE, || (!is_running(&child)).then_some(())).is_some(), "{name}");
    }
}

#[test]
fn a_command_that_revokes_its_own_token_closes_the_other_sessions_of_its_principal() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path());
    fs::write(dir.path().join("token"), cluster.answer(&["security", "add-token", "admin"]))
        .unwrap();
    let (profile, text) =
        (dir.path().join("token.toml"), fs::read_to_string(&cluster.profile).unwrap());
    let text = text.split("principal").next().unwrap().to_owned() + "token_file = \"token\"\n";
    fs::write(&profile, text).unwrap();
    let _other = cluster.start_command(&["request", "serve", "up", "--", "cat"]);
    cluster.until(&["request", "handlers"], "requests", 1);
    let revoke = || {
        cluster
            .command(&["security", "revoke", "admin"])
            .env("QUORATE_PROFILE", &profile)
            .output()
            .unwrap()
    };
    let revoked = revoke();
    assert!(revoked.status.success(), "{revoked:?}");
    assert!(!cluster.answer(&["request", "handlers"]).contains("requests"));
    assert_eq!(revoke().status.code(), Some(3));
}

#[test]
fn the_program_of_a_suspended_command_has_ended_before_another_one_begins() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path());
    let run = ["locks", "--reconnect-timeout", "6", "run", "l", "--", "sh", "-c"];
    let mut command = cluster.start_command(&[&run[..], &["echo $$; exec sleep 100"]].concat());
    let mut line = String::new();
    BufReader::new(command.0.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let process = Path::new("/proc").join(line.trim());
    // The lease is renewed: the program outlives the first one.
    std::thread::sleep(Duration::from_secs(7));
    assert!(is_running(&process), "{line:?}");
    let holder = Pid::from_child(&command.0);
    kill_process(holder, Signal::STOP).unwrap();
    let look = format!("cat {}", process.join("stat").display());
    let seen_by_next = cluster.answer(&[&run[..], &[&look]].concat());
    assert!(seen_by_next.contains(") Z "), "{seen_by_next}");
    kill_process(holder, Signal::CONT).unwrap();
    assert_eq!(code(&mut command.0), Some(128 + 9));
}

#[test]
fn a_command_that_resumes_late_in_its_lease_releases_the_lock() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path());
    let run = ["locks", "--reconnect-timeout", "20", "run", "l", "--", "sh", "-c"];
    let mut command = cluster.start_command(&[&run[..], &["echo; exec sleep 100"]].concat());
    BufReader::new(command.0.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
    let holder = Pid::from_child(&command.0);
    kill_process(holder, Signal::STOP).unwrap();
    // Longer than its connection lasts, and than the 11.3 s after which the program gets SIGTERM.
    std::thread::sleep(Duration::from_secs(12));
    kill_process(holder, Signal::CONT).unwrap();
    assert!(code(&mut command.0).is_some_and(|code| code > 128));
    let resumed = Instant::now();
    cluster.until(&["locks", "list", "--json"], "\"lock\"", 0);
    assert!(resumed.elapsed() < Duration::from_secs(15), "{:?}", resumed.elapsed());
}

#[test]
fn a_pause_of_the_producer_is_no_latency() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path());
    let mut load = cluster.start_command(&["topics", "load", "--json", "-"]);
    let mut input = load.0.stdin.take().unwrap();
    for value in 0..2 {
        writeln!(input, "{{\"topic\":\"a\",\"value\":{value}}}").unwrap();
        cluster.until(&["topics", "get", "a"], &value.to_string(), 1);
        // The pause is what is tested.
        std::thread::sleep(Duration::from_secs(3));
    }
    drop(input);
    let mut report = String::new();
    BufReader::new(load.0.stdout.take().unwrap()).read_line(&mut report).unwrap();
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!(report["acknowledged"], 2, "{report}");
    assert!(report["ack_ms"]["max"].as_f64().unwrap() < 2_000.0, "{report}");
}
