//! `quorate remotes`: other clusters whose topics are copied into this one.

use clap::Subcommand;
use serde_json::{Value, json};

use crate::output::{self, Listing};
use crate::profile::ProfileArguments;
use crate::runtime;
use quorate_client::{Client, ListedRemote, Position, RemoteLinkState, RemoteServer};
use quorate_runtime::supervisor::ExitCode;

const LISTING: Listing<ListedRemote> = Listing {
    heads: &["remote", "state", "since", "node", "position", "topics", "branch", "last error"],
    object: as_json,
    row,
};

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:
  quorate remotes put paris --address paris.example:7400 --select '?prices//' --principal link

Every node that can become the leader needs two files under `remotes` in its data directory:
paris.pem, which contains the other cluster's CA certificate, and paris.password,
which contains the password for logging in to that cluster.
See docs/guides/remotes.md.")]
pub struct Arguments {
    #[command(flatten)]
    profile: ProfileArguments,
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Start copying topics from another cluster.
    Put(Put),
    /// List the remote servers with their progress and link state.
    List {
        /// Print one JSON object per item.
        #[arg(long)]
        json: bool,
    },
    /// Remove a remote server and the topics that were copied from it.
    Remove {
        /// The remote server's name.
        name: String,
    },
}

#[derive(Debug, clap::Args)]
struct Put {
    /// The remote server's name. An existing remote server with this name is replaced and keeps its branch.
    name: String,
    /// A node of the other cluster, as HOST:PORT. Can be repeated.
    #[arg(long, required = true)]
    address: Vec<String>,
    /// A selector for the topics to copy.
    #[arg(long, value_name = "SELECTOR")]
    select: String,
    /// The local path below which the topics appear. The default is remote/NAME.
    #[arg(long, value_name = "PATH")]
    branch: Option<String>,
    /// The principal to log in as on the other cluster. By default, the link is anonymous.
    #[arg(long, default_value = "")]
    principal: String,
    /// The base name of the password and CA files, if it differs from the remote server's name.
    #[arg(long, value_name = "NAME")]
    credentials: Option<String>,
}

pub fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let Arguments { profile, command } = arguments;
    runtime::block_on(profile.in_session(async |client| match command {
        Subcommands::Put(put) => {
            let Put { name, address, select, branch, principal, credentials } = put;
            crate::topics::wildcards::check(&select)?;
            let remote = RemoteServer {
                addresses: address,
                selector: select,
                branch: branch.unwrap_or_else(|| format!("remote/{name}")),
                principal,
                credentials: credentials.unwrap_or_else(|| name.clone()),
                name,
            };
            Ok(output::put(client.put_remote(remote).await?))
        }
        Subcommands::List { json } => list(&profile, client, json).await,
        Subcommands::Remove { name } => output::removed(client.remove_remote(&name).await?, || {
            format!("there is no remote server {name}: see `quorate remotes list`")
        }),
    }))?
}

async fn list(profile: &ProfileArguments, client: &Client, json: bool) -> anyhow::Result<ExitCode> {
    let mut remotes = client.remotes().await?;
    // Only the node that runs the links knows what they do.
    let runs_links = remotes.iter().find_map(|remote| remote.node.clone());
    if let Some(node) = runs_links.filter(|node| **node != *client.node()) {
        let other = profile.connect(Some(&node)).await?;
        let listed = other.remotes().await;
        other.close().await;
        remotes = listed?;
    }
    Ok(LISTING.print(&remotes, json))
}

fn row(listed: &ListedRemote) -> Vec<String> {
    let position = listed.position.map_or_else(|| "-".to_owned(), position_text);
    let since = listed.link.as_ref().map_or_else(|| "-".to_owned(), |it| output::time(it.since_ms));
    let node = listed.node.as_deref().unwrap_or("-");
    let error = listed.link.as_ref().map_or("", |link| link.error.as_str());
    let topics = listed.topics.to_string();
    let remote = &listed.remote;
    let texts: [&str; 8] =
        [&remote.name, state(listed), &since, node, &position, &topics, &remote.branch, error];
    texts.map(|text| output::visible(text).into_owned()).into()
}

/// A position for people: the end of an entry is written as the entry alone.
fn position_text(position: Position) -> String {
    let entry = position.index.entry();
    match position == Position::end_of_entry(entry) {
        true => entry.to_string(),
        false => position.to_string(),
    }
}

fn state(listed: &ListedRemote) -> &'static str {
    match listed.link.as_ref().map(|link| link.state) {
        Some(RemoteLinkState::Idle) => "idle",
        Some(RemoteLinkState::Connected) => "connected",
        Some(RemoteLinkState::Retrying) => "retrying",
        Some(RemoteLinkState::Failed) => "failed",
        // Another node has just begun to run it.
        None => "unknown",
    }
}

fn as_json(listed: &ListedRemote) -> Value {
    let ListedRemote { remote, position, lineage, topics, resets, link, node } = listed;
    json!({
        "name": remote.name,
        "addresses": remote.addresses,
        "selector": remote.selector,
        "branch": remote.branch,
        "principal": remote.principal,
        "credentials": remote.credentials,
        "state": link.as_ref().map(|_| state(listed)),
        "since_ms": link.as_ref().map(|link| link.since_ms),
        "error": link.as_ref().map(|link| &link.error).filter(|error| !error.is_empty()),
        "node": node,
        "position": position.map(|position| position.to_string()),
        "lineage": lineage.map(|lineage| lineage.to_string()),
        "topics": topics,
        "resets": resets,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_an_entry_is_written_as_the_entry() {
        assert_eq!(position_text(Position::end_of_entry(401)), "401");
        assert_eq!(position_text("401.3".parse().unwrap()), "401.3");
    }
}
