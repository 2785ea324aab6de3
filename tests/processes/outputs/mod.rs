//! Outputs that are broken, full or never read: only what is written to them is lost.

mod addresses;
mod diffusion;
mod fanout;
mod imports;
mod mosquitto;
mod origins;
mod signals;
mod topics;
mod transactions;
mod variables;

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate::client::{Client, ClientConfig, Patience};
use quorate::transport::tls::Authority;

use crate::harness::{BINARY, Owned, free_base_port, wait};
use crate::lone_node::{LoneNode, Running};

/// Makes the node log: each refused password is a line.
async fn is_refused(node: &Running, dir: &std::path::Path) {
    let authority = Authority::load(&dir.join("n1/tls/ca.pem")).unwrap();
    let config = ClientConfig::new([node.door("client")], authority)
        .password("admin", "wrong")
        .patience(Patience { connect: Duration::from_secs(20), ..Patience::default() });
    assert!(Client::connect(config).await.is_err());
}

/// The node still serves a client after it had to log, and exits with 0.
async fn serves_and_stops(mut node: Running, dir: &std::path::Path) {
    for _ in 0..3 {
        is_refused(&node, dir).await;
    }
    // Passwords are checked at a low priority.
    let long = Duration::from_secs(60);
    let client =
        node.client(Patience { connect: long, attempt: long, ..Patience::default() }).await;
    client.close().await;
    node.assert_running();
    assert!(node.page("/ready").starts_with("HTTP/1.1 200"));
    node.stop();
}

#[tokio::test]
async fn a_log_whose_reader_ends_is_lost_and_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let lone = LoneNode::new(dir.path(), dir.path());
    let mut node = lone.start_into(&[], Stdio::null(), Stdio::piped());
    let mut first = String::new();
    BufReader::new(node.stderr()).read_line(&mut first).unwrap();
    assert!(!first.is_empty());
    serves_and_stops(node.serves(), dir.path()).await;
}

#[tokio::test]
async fn outputs_on_a_full_disk_do_no_harm() {
    let dir = tempfile::tempdir().unwrap();
    let lone = LoneNode::new(dir.path(), dir.path());
    let full = || File::options().write(true).open("/dev/full").unwrap();
    let node = lone.start_into(&[], full(), full());
    serves_and_stops(node.serves(), dir.path()).await;
}

#[tokio::test]
async fn a_log_that_is_not_read_delays_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let lone = LoneNode::new(dir.path(), dir.path());
    // A pipe that is full from the start.
    let (unread, mut pipe) = std::io::pipe().unwrap();
    let filler = pipe.try_clone().unwrap();
    std::thread::spawn(move || {
        use std::io::Write as _;
        let mut filler = filler;
        // Ends with the pipe.
        while filler.write_all(&[b'.'; 4096]).is_ok() {}
    });
    let _held = &mut pipe;
    let node = lone.start_into(&[], Stdio::null(), pipe.try_clone().unwrap());
    serves_and_stops(node.serves(), dir.path()).await;
    drop(unread);
}

#[test]
fn dev_continues_when_its_output_is_not_read() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_base_port().to_string();
    let mut dev = Owned(
        Command::new(BINARY)
            .args(["dev", "--nodes", "1", "--base-port", &port, "--dir"])
            .arg(dir.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap(),
    );
    drop((dev.0.stdout.take(), dev.0.stderr.take()));
    let pid = || std::fs::read_to_string(dir.path().join("n1/pid")).ok();
    let ports = dir.path().join("n1/ports.json");
    assert!(wait(Duration::from_secs(60), || ports.exists().then_some(())).is_some());
    let before = pid().unwrap();
    assert!(Command::new("kill").args(["-9", before.trim()]).status().unwrap().success());
    let again = wait(Duration::from_secs(60), || pid().filter(|pid| *pid != before));
    assert!(again.is_some(), "{:?}", dev.0.try_wait());
    Command::new("kill").arg(dev.0.id().to_string()).status().unwrap();
    assert!(dev.0.wait().unwrap().success());
}
