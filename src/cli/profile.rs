//! Which cluster to connect to: `--profile FILE`, `QUORATE_PROFILE`, and the client made from the
//! profile.

use std::future::Future;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::watch;

use quorate_client::{
    Client, ClientConfig, ConnectFailed, ConnectionState, ErrorCode, Patience, Search,
    SessionlessReadError, SessionlessReader,
};
use quorate_runtime::supervisor::ExitCode;

use super::failure::Failure;
use super::runtime::with_waiting_notes;

/// The default profile: in the directory that `quorate dev` makes.
const PROFILE_DEFAULT: &str = "quorate-dev/client.toml";
/// How often the cluster is asked again for a node that it has not named, and after what pause. The other nodes learn the
/// address of a node only shortly after it has begun to serve.
const NODE_SEARCHES: usize = 2;
const NODE_SEARCH_PAUSE: Duration = Duration::from_secs(1);
/// The time limit of a call. It is shorter than the library's, because a person is waiting.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, clap::Args)]
pub struct ProfileArguments {
    /// The client profile, a file with the addresses, the CA and the credentials.
    #[arg(long, global = true, env = "QUORATE_PROFILE", default_value = PROFILE_DEFAULT)]
    profile: PathBuf,
    /// How many seconds to wait if the whole cluster is unavailable. If this command is killed, the cluster keeps the
    /// command's session and locks for this long.
    #[arg(long, global = true, default_value = "60", value_name = "SECONDS", value_parser = crate::runtime::seconds)]
    reconnect_timeout: Duration,
}

impl ProfileArguments {
    /// The profile of a cluster that this program started.
    pub(super) fn of(profile: PathBuf) -> Self {
        Self { profile, reconnect_timeout: Duration::from_secs(60) }
    }

    /// The profile's file.
    pub(super) fn file(&self) -> &Path {
        &self.profile
    }

    /// The client configuration of this profile.
    ///
    /// # Errors
    /// When the profile or a file that it names cannot be read; exit code 2.
    pub(super) fn configuration(&self) -> anyhow::Result<ClientConfig> {
        if !self.profile.exists() {
            return Err(Failure::usage(format!(
                "no client profile at {}; specify one with --profile FILE or QUORATE_PROFILE, or start a \
                 cluster with `quorate dev`, which writes DIR/client.toml",
                self.profile.display()
            )));
        }
        if self.profile.is_dir() {
            return Err(Failure::usage(format!(
                "{} is a directory; specify the client profile in it, such as {}",
                self.profile.display(),
                self.profile.join("client.toml").display()
            )));
        }
        self.read().map_err(|error| {
            Failure::usage(format!("profile {}: {error:#}", self.profile.display()))
        })
    }

    /// How long to wait during an outage of the whole cluster.
    pub(super) fn patience(&self) -> Duration {
        self.reconnect_timeout.max(Duration::from_secs(1))
    }

    fn read(&self) -> anyhow::Result<ClientConfig> {
        let config = ClientConfig::from_profile(&self.profile)?;
        // The same patience for an outage that began before the program started.
        let (connect, reconnect) = (self.patience(), self.reconnect_timeout);
        let request = REQUEST_TIMEOUT;
        let patience = Patience { connect, reconnect, request, ..Patience::default() };
        // A command reports the end of its session, and so of its locks and its position, by its exit code.
        Ok(config.patience(patience).renew_session(false))
    }

    /// Connects; `node` is tried first, after it any other.
    ///
    /// # Errors
    /// Exit code 2 for the profile, 3 for the connection, 4 when it took too long.
    pub(super) async fn connect(&self, node: Option<&str>) -> anyhow::Result<Client> {
        self.connect_with(self.configuration()?, node).await
    }

    /// Works on a session, and closes it however the work ends.
    ///
    /// # Errors
    /// As [`Self::connect`], and those of the work.
    pub(super) async fn in_session<T>(
        &self,
        work: impl AsyncFnOnce(&Client) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let client = self.connect(None).await?;
        let done = work(&client).await;
        client.close().await;
        done
    }

    /// As [`Self::connect`], with a configuration made from this profile.
    pub(super) async fn connect_with(
        &self,
        config: ClientConfig,
        node: Option<&str>,
    ) -> anyhow::Result<Client> {
        let addresses = config.addresses.join(", ");
        let (search, found) = watch::channel(Search::default());
        let config = config.search(search);
        let waits_for = || searched_for(&found.borrow(), &addresses);
        let connected = with_waiting_notes(waits_for, connect(config, node)).await;
        connected.with_context(|| format!("profile {}", self.profile.display()))
    }

    /// Reads without a session. The address of `node` is not known without one, so addresses are
    /// tried in the profile's order. One read may take as long as a request.
    ///
    /// # Errors
    /// Exit code 2 for the profile, 3 for the connection.
    pub(super) fn onlooker(&self) -> anyhow::Result<SessionlessReader> {
        let mut config = self.configuration()?;
        config.patience.connect = config.patience.connect.min(config.patience.request);
        let onlooker = SessionlessReader::new(config).map_err(failed);
        onlooker.with_context(|| format!("profile {}", self.profile.display()))
    }
}

/// Waits for an operation of the cluster; prints that it waits if it takes a while.
pub(super) async fn watched<F: Future>(client: &Client, future: F) -> F::Output {
    with_waiting_notes(|| waits_for(client), future).await
}

/// As [`watched`], but no longer than `patience`.
///
/// # Errors
/// Exit code 4, with what it waited for.
pub(super) async fn attended<F: Future>(
    client: &Client,
    patience: Duration,
    future: F,
) -> anyhow::Result<F::Output> {
    tokio::time::timeout(patience, watched(client, future)).await.map_err(|_| {
        let (seconds, wanted) = (patience.as_secs(), waits_for(client));
        Failure::with(ExitCode::TIMED_OUT, format!("gave up after {seconds} s: {wanted}"))
    })
}

/// The node that a search waits for, as text. The client asks every address even if one has refused the password, and the
/// silence of the others must not hide that refusal.
fn searched_for(search: &Search, addresses: &str) -> String {
    let mut failures = search.failures.iter();
    if let Some(refusal) = failures.find(|one| one.code() == Some(ErrorCode::BadCredentials)) {
        return format!("the other nodes, after {refusal}");
    }
    let found = search.to_string();
    if found.is_empty() { format!("a node at {addresses}") } else { format!("a node: {found}") }
}

#[warn(clippy::wildcard_enum_match_arm)]
fn waits_for(client: &Client) -> String {
    let state = client.states().borrow().clone();
    match state {
        ConnectionState::Connected { node } => match client.obstacle(None) {
            Some(code) => format!("{node}, which is not accepting commands: {code}"),
            None => format!("the answer of {node}"),
        },
        ConnectionState::Suspended { node, code } => {
            format!("{node}, which is not accepting commands: {code}")
        }
        ConnectionState::Reconnecting => "a node to resume the session on".to_owned(),
        ConnectionState::Ended(_) => "the end of the session".to_owned(),
        _ => "a node".to_owned(),
    }
}

/// Why a sessionless read failed, with its exit code.
pub(super) fn unseen(error: SessionlessReadError) -> anyhow::Error {
    match error {
        SessionlessReadError::Connect(error) => failed(error),
        SessionlessReadError::Request(error) => error.into(),
    }
}

/// Connects; `node` is tried first, after it any other.
///
/// # Errors
/// Exit code 3 for the connection, 4 when it took too long.
pub(super) async fn connect(
    mut config: ClientConfig,
    node: Option<&str>,
) -> anyhow::Result<Client> {
    let mut client = Client::connect(config.clone()).await.map_err(failed)?;
    for _ in 0..NODE_SEARCHES {
        let is_known = |name: &str| {
            name == &*client.node() || client.nodes().iter().any(|known| known.name == name)
        };
        if node.is_none_or(is_known) {
            break;
        }
        client.close().await;
        tokio::time::sleep(NODE_SEARCH_PAUSE).await;
        client = Client::connect(config.clone()).await.map_err(failed)?;
    }
    let Some(name) = node.filter(|name| *name != &*client.node()) else { return Ok(client) };
    let nodes = client.nodes();
    let Some(wanted) = nodes.iter().find(|known| known.name == name) else {
        let names: Vec<&str> = nodes.iter().map(|known| known.name.as_str()).collect();
        return Err(Failure::usage(format!(
            "--node {name}: the cluster has no node of that name, only {}",
            names.join(", ")
        )));
    };
    client.close().await;
    let others = config.addresses.iter().filter(|address| **address != wanted.address);
    config.addresses = std::iter::once(&wanted.address).chain(others).cloned().collect();
    Client::connect(config).await.map_err(failed).context("the node asked for was reached before")
}

fn failed(error: ConnectFailed) -> anyhow::Error {
    let code = match error {
        ConnectFailed::TimedOut { .. } => ExitCode::TIMED_OUT,
        _ => ExitCode::CONNECTION,
    };
    // Mostly the profile has the certificate authority of another cluster, or of a former one.
    let fix = match matches!(error, ConnectFailed::Unreachable { .. }) {
        true => {
            "; check that the profile's `addresses`, `ca` and `certificate` belong to this cluster"
        }
        false => "",
    };
    Failure::with(code, format!("{error}{fix}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_client::{AttemptFailed, Failures};

    #[test]
    fn a_directory_is_no_profile() {
        let dir = tempfile::tempdir().unwrap();
        let refused = ProfileArguments::of(dir.path().to_owned()).configuration().unwrap_err();
        assert!(refused.to_string().ends_with("/client.toml"), "{refused}");
    }

    #[test]
    fn a_wrong_password_is_named_instead_of_the_nodes_that_have_not_answered_yet() {
        let mut search = Search::default();
        assert_eq!(searched_for(&search, "n1:1, n2:1"), "a node at n1:1, n2:1");
        search.asked.push("n2:1".to_owned());
        assert_eq!(searched_for(&search, "n1:1, n2:1"), "a node: no answer yet from n2:1");
        search.failures = Failures::from_iter([AttemptFailed::Refused {
            address: "n1:1".to_owned(),
            code: ErrorCode::BadCredentials,
            text: String::new(),
            retry_ms: None,
            origin: None,
        }]);
        let text = searched_for(&search, "n1:1, n2:1");
        assert!(text.contains("password is wrong") && !text.contains("no answer"), "{text}");
    }

    #[test]
    fn nodes_that_are_not_trusted_lead_to_the_authority_in_the_profile() {
        let failures = Failures::default;
        let untrusted = failed(ConnectFailed::Unreachable { failures: failures() });
        assert!(untrusted.to_string().contains("`ca`"), "{untrusted}");
        let late = failed(ConnectFailed::TimedOut { failures: failures() });
        assert!(!late.to_string().contains("`ca`"), "{late}");
    }
}
