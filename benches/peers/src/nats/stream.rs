//! Starts a JetStream cluster, and creates its streams and consumers.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use serde_json::{Value, json};

use super::connection::Connection;
use super::server::{Program, Servers};

/// How long a new cluster may take to create a stream and elect its leader.
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait for an answer that a cluster without a leader may never send.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// The stream of a new cluster occasionally gets no leader, which should not end a comparison of many rounds.
const STARTS_MAX: u32 = 2;
/// The error code of JetStream for too few servers.
const NO_PEERS: u32 = 10_005;
/// Subject for the answers during set-up.
pub(super) const INBOX: &str = "_INBOX.setup";

/// Starts a cluster of three, and prepares it through a connection that has subscribed to [`INBOX`].
///
/// # Errors
/// When a server does not start, or `prepare` fails or does not end in time.
pub(super) async fn start<T>(
    program: &Program,
    dir: &Path,
    prepare: impl AsyncFn(&mut Connection) -> anyhow::Result<T>,
) -> anyhow::Result<(Servers, T)> {
    let mut starts = 0;
    loop {
        starts += 1;
        let mut servers = Servers::cluster(program, dir)?;
        let mut setup = servers.connect(1, None).await?;
        setup.subscribe(INBOX).await?;
        match tokio::time::timeout(SETUP_TIMEOUT, prepare(&mut setup)).await {
            Ok(prepared) => return Ok((servers, prepared?)),
            Err(_) if starts < STARTS_MAX => {
                eprintln!("the stream has no leader; starting NATS again")
            }
            Err(error) => return Err(error).context("the stream has no leader in time"),
        }
        servers.stop().await?;
    }
}

/// Creates an object of the kind `STREAM` or `CONSUMER`, and returns the number of its leader's node.
///
/// # Errors
/// When the definition is refused, or the connection ends.
pub(super) async fn create(
    connection: &mut Connection,
    kind: &str,
    name: &str,
    definition: &Value,
) -> anyhow::Result<usize> {
    let service = format!("$JS.API.{kind}.CREATE.{name}");
    loop {
        match ask(connection, &service, definition).await? {
            Some(answer) if answer.get("error").is_none() => break,
            Some(answer)
                if answer.pointer("/error/code") == Some(&400.into()) && !is_early(&answer) =>
            {
                bail!("{name} is refused (the comparison needs NATS 2.14): {answer}")
            }
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
    let service = format!("$JS.API.{kind}.INFO.{name}");
    loop {
        let info = ask(connection, &service, &json!({})).await?;
        // A late answer to an earlier request can describe another object.
        let info = info.filter(|info| is_about(info, kind));
        if let Some(leader) = info.as_ref().and_then(settled_leader) {
            return leader;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns `None` in place of an answer that a cluster without a leader does not send.
async fn ask(
    connection: &mut Connection,
    service: &str,
    question: &Value,
) -> anyhow::Result<Option<Value>> {
    match tokio::time::timeout(ANSWER_TIMEOUT, connection.ask(service, question, INBOX)).await {
        Ok(Err(error)) if error.to_string().ends_with("does not answer") => Ok(None),
        Ok(answer) => answer.map(Some),
        Err(_) => Ok(None),
    }
}

fn is_about(answer: &Value, kind: &str) -> bool {
    let name = answer.get("type").and_then(Value::as_str);
    name.is_some_and(|name| name.to_ascii_uppercase().contains(&format!(".{kind}_")))
}

/// Whether a refusal only says that not all servers have joined yet.
fn is_early(answer: &Value) -> bool {
    answer.pointer("/error/err_code") == Some(&NO_PEERS.into())
}

/// The number in the name of the leader's node, once both followers are up to date.
fn settled_leader(info: &Value) -> Option<anyhow::Result<usize>> {
    let leader = info.pointer("/cluster/leader")?.as_str()?;
    let followers = info.pointer("/cluster/replicas")?.as_array()?;
    let current = followers.iter().filter(|one| one.get("current") == Some(&Value::Bool(true)));
    let number = leader.strip_prefix('n').and_then(|number| number.parse().ok());
    (current.count() == 2).then(|| number.with_context(|| format!("who is {leader}?")))
}
