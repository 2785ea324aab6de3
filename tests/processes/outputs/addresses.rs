//! A node whose listen address is not there yet, or whose port is taken.

use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::harness::{BINARY, Owned, wait};
use crate::lone_node::LoneNode;

const PATIENCE: Duration = Duration::from_secs(60);

/// Writes a node.toml in which the first `old` is replaced by `new`.
fn configure(dir: &Path, old: &str, new: &str) -> LoneNode {
    let lone = LoneNode::with(dir, dir, "");
    let file = dir.join("node.toml");
    fs::write(&file, fs::read_to_string(&file).unwrap().replacen(old, new, 1)).unwrap();
    lone
}

#[test]
fn a_node_waits_for_an_address_that_comes_late() {
    let dir = tempfile::tempdir().unwrap();
    let lone = configure(dir.path(), "[peer]\nlisten = \"127.0.0.1", "[peer]\nlisten = \"[::1]");
    let (log, notices) = (dir.path().join("node.log"), dir.path().join("notices"));
    let systemd = UnixDatagram::bind(&notices).unwrap();
    systemd.set_read_timeout(Some(PATIENCE)).unwrap();
    // In a private network, whose loopback interface lacks the address.
    let script = "ip link set lo up && ip address del ::1/128 dev lo && exec \"$0\" \"$@\"";
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-c", script, BINARY, "run", "--config", "node.toml"]);
    command.current_dir(dir.path()).env("NOTIFY_SOCKET", &notices);
    let node =
        Owned(command.stdout(Stdio::null()).stderr(File::create(&log).unwrap()).spawn().unwrap());
    let notified = |text: &str| {
        let mut notice = [0; 1_024];
        loop {
            let length = systemd.recv(&mut notice).unwrap();
            if String::from_utf8_lossy(&notice[..length]).contains(text) {
                return;
            }
        }
    };
    notified("peer.listen: this machine does not have the address ::1");
    let is_logged = || fs::read_to_string(&log).unwrap().contains("Q-314").then_some(());
    assert!(wait(PATIENCE, is_logged).is_some());
    let mut add = Command::new("nsenter");
    add.args(["--net", "--target", &node.0.id().to_string()]);
    assert!(add.args("ip address add ::1/128 dev lo".split(' ')).status().unwrap().success());
    notified("READY=1");
    assert!(lone.dir.join("ports.json").exists());
}

#[test]
fn a_port_in_use_ends_the_node_with_a_code_after_which_systemd_restarts_it() {
    let dir = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let listen = format!("[http]\nlisten = \"{}", taken.local_addr().unwrap());
    configure(dir.path(), "[http]\nlisten = \"127.0.0.1:0", &listen);
    let notices = dir.path().join("notices");
    let _systemd = UnixDatagram::bind(&notices).unwrap();
    for (socket, code) in [(None, 2), (Some(&notices), 1)] {
        let mut command = Command::new(BINARY);
        command.args(["run", "--config", "node.toml"]).current_dir(dir.path());
        command.env_remove("NOTIFY_SOCKET").envs(socket.map(|path| ("NOTIFY_SOCKET", path)));
        let output = command.output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("http.listen cannot be used"));
    }
}
