//! `quorate dev --origin`.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::harness::{BINARY, Owned, free_base_port};

const PAGE: &str = "http://localhost:5173";

fn dev(dir: &Path, port: u16, origins: &[&str]) -> Command {
    let mut command = Command::new(BINARY);
    command.args(["dev", "--nodes", "1", "--base-port", &port.to_string(), "--dir"]).arg(dir);
    for origin in origins {
        command.arg("--origin").arg(origin);
    }
    command.stdin(Stdio::null());
    command
}

/// The HTTP status with which the node answers a browser's preflight request for a page of this origin.
fn preflight(port: u16, origin: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let request = format!(
        "OPTIONS /v1/topics HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nOrigin: {origin}\r\n\
         Access-Control-Request-Method: GET\r\nConnection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).unwrap();
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).unwrap();
    line.split(' ').nth(1).unwrap().to_owned()
}

/// Runs the cluster with these origins, and returns the status that each page gets.
fn statuses(dir: &Path, port: u16, origins: &[&str], pages: &[&str]) -> Vec<String> {
    let mut running = Owned(dev(dir, port, origins).stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(running.0.stdout.take().unwrap()).lines();
    assert!(lines.by_ref().map_while(Result::ok).any(|line| line == "ready"));
    let found = pages.iter().map(|page| preflight(port + 3, page)).collect();
    Command::new("kill").arg(running.0.id().to_string()).status().unwrap();
    assert!(running.0.wait().unwrap().success());
    found
}

fn refusal(dir: &Path, port: u16, origin: &str) -> String {
    let output = dev(dir, port, &[origin]).output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{error}");
    error
}

#[test]
fn dev_allows_the_given_origins_for_one_run() {
    let folder = tempfile::tempdir().unwrap();
    let (dir, port) = (folder.path(), free_base_port());
    let pages = [PAGE, "https://app.example", "http://localhost:5174"];
    let origins = [PAGE, "https://app.example/"];
    assert_eq!(statuses(dir, port, &origins, &pages), ["204", "204", "403"]);
    assert_eq!(statuses(dir, port, &[], &[PAGE]), ["403"]);

    assert!(refusal(dir, port, "localhost:5173").contains("--origin"));
    let file = dir.join("n1/node.toml");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.replace("[web]\n", "[web]\norigins = []\n")).unwrap();
    assert!(refusal(dir, port, PAGE).contains("already sets web.origins"));
}
