//! Waits until a node that runs on this machine says that the cluster keeps its quorum without it.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;

use quorate_cli::nodes::local_cluster::{page_of, page_within};
use quorate_cli::output;
use quorate_replication::NodeState;
use quorate_runtime::clock::Clock;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time limit for `/safe-to-stop`, which waits for answers of voters that may be far away.
const ANSWER_PATIENCE: Duration = Duration::from_secs(5);
/// Between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// How long a node has no quorum before the wait ends. During an election it may see none for a moment.
const INQUORATE_PATIENCE: Duration = Duration::from_secs(3);

/// How the wait has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Waited {
    Safe,
    /// The quorum needs every voter.
    NeverSafe,
    /// The node has no quorum that its stop could end.
    Inquorate,
    TimedOut,
    /// The node does not run any more.
    Stopped,
}

/// Polls `/safe-to-stop` at `http` for at most `patience`, and prints the progress and the result.
pub(super) async fn wait(
    http: SocketAddr,
    patience: Duration,
    is_running: impl Fn() -> bool,
) -> Waited {
    let clock = Clock::system();
    let (began, mut progress_at) = (clock.now(), Duration::ZERO);
    let mut quorate_at = began;
    while is_running() {
        let page = page_within(http, "/safe-to-stop", ANSWER_PATIENCE).await.unwrap_or_default();
        if page.split(' ').nth(1) == Some("200") {
            output::note("it is safe to stop the node");
            return Waited::Safe;
        }
        let (waited, answer) = (clock.since(began), page.lines().last().unwrap_or("nothing"));
        let (seconds, is_progress_due) = (waited.as_secs(), waited >= progress_at);
        if is_progress_due && needs_every_voter(http).await {
            output::note("warning: the quorum needs every voter, so waiting cannot help");
            return Waited::NeverSafe;
        }
        if !is_inquorate(http).await {
            quorate_at = clock.now();
        } else if clock.since(quorate_at) >= INQUORATE_PATIENCE {
            output::note("warning: the node has no quorum, so its stop interrupts no writes");
            return Waited::Inquorate;
        }
        if waited >= patience {
            output::note(format!(
                "warning: continuing after {seconds} s although /safe-to-stop says {answer}"
            ));
            return Waited::TimedOut;
        }
        if is_progress_due {
            progress_at = waited + PROGRESS_INTERVAL;
            let limit = patience.as_secs();
            output::note(format!("waiting, {seconds} of {limit} s: /safe-to-stop says {answer}"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Waited::Stopped
}

/// Whether the node has lost its quorum; false if it does not answer.
pub(super) async fn is_inquorate(http: SocketAddr) -> bool {
    let inquorate = NodeState::Inquorate.as_str();
    match status_of(http).await.get("state") {
        Some(state) => state.as_str() == Some(inquorate),
        // `/status` is late while it waits for a peer that does not answer.
        None => {
            let ready = page_of(http, "/ready").await.unwrap_or_default();
            ready.contains(&format!("no: {inquorate}"))
        }
    }
}

/// Whether the cluster has one or two voters, or a `cluster.quorum` of all; false if the node does not answer.
async fn needs_every_voter(http: SocketAddr) -> bool {
    let status = status_of(http).await;
    let number = |name: &str| status.get("quorum")?.get(name)?.as_u64();
    number("voters").zip(number("needed")).is_some_and(|(voters, needed)| voters <= needed)
}

/// The node's `/status`; null if it does not answer.
pub(super) async fn status_of(http: SocketAddr) -> Value {
    let page = page_of(http, "/status").await.unwrap_or_default();
    let body = page.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    serde_json::from_str(body).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    const LONG: Duration = Duration::from_secs(600);

    /// Waits for a node with a quorum of 2 that says no so many times.
    async fn waited(voters: u64, mut refusals: usize, patience: Duration, polls: u32) -> Waited {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let http = listener.local_addr().unwrap();
        let node = async {
            loop {
                let mut stream = BufReader::new(listener.accept().await.unwrap().0);
                let mut request = String::new();
                while stream.read_line(&mut request).await.unwrap_or(0) > 2 {}
                let answer = if request.starts_with("GET /status") {
                    format!("200 OK\r\n\r\n{{\"quorum\":{{\"voters\":{voters},\"needed\":2}}}}")
                } else if refusals == 0 || request.starts_with("GET /ready") {
                    "200 OK\r\n\r\nyes\n".to_owned()
                } else {
                    refusals -= 1;
                    "503 Service Unavailable\r\n\r\nno: n2 is behind\n".to_owned()
                };
                let _gone = stream.write_all(format!("HTTP/1.0 {answer}").as_bytes()).await;
            }
        };
        let polled = Cell::new(0);
        let is_running = || polled.replace(polled.get() + 1) < polls;
        tokio::select! {
            waited = wait(http, patience, is_running) => waited,
            never = node => never,
        }
    }

    async fn is_inquorate_with(status: &str, ready: &str) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let http = listener.local_addr().unwrap();
        let node = async {
            loop {
                let mut stream = BufReader::new(listener.accept().await.unwrap().0);
                let mut request = String::new();
                while stream.read_line(&mut request).await.unwrap_or(0) > 2 {}
                let body = if request.starts_with("GET /status") { status } else { ready };
                let answer = format!("HTTP/1.0 200 OK\r\n\r\n{body}");
                let _gone = stream.write_all(answer.as_bytes()).await;
            }
        };
        tokio::select! {
            found = is_inquorate(http) => found,
            never = node => never,
        }
    }

    #[tokio::test]
    async fn a_lost_quorum_is_read_from_the_status_if_that_has_the_state() {
        assert!(is_inquorate_with(r#"{"state":"inquorate"}"#, "no: in other words").await);
        assert!(!is_inquorate_with(r#"{"state":"ready"}"#, "yes").await);
        assert!(is_inquorate_with("{}", "no: inquorate").await);
        assert!(!is_inquorate_with("{}", "yes").await);
    }

    #[tokio::test]
    async fn the_wait_ends_when_it_is_safe_or_pointless_or_over() {
        assert_eq!(waited(3, 2, LONG, u32::MAX).await, Waited::Safe);
        assert_eq!(waited(2, usize::MAX, LONG, u32::MAX).await, Waited::NeverSafe);
        assert_eq!(waited(3, usize::MAX, POLL_INTERVAL, u32::MAX).await, Waited::TimedOut);
        assert_eq!(waited(3, usize::MAX, LONG, 2).await, Waited::Stopped);
    }
}
