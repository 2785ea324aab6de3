//! `quorate sessions`: shows, changes and ends the sessions of the cluster.

pub(crate) mod control;
mod explain;
mod findings;
mod lease;
mod list;
pub mod locks;
mod process_group;
pub mod requests;
pub mod trees;
mod usage;
mod watch;
mod watchdog;

use clap::Subcommand;

use quorate_client::{Position, SessionId};
use quorate_domain::session::filter::SessionFilter;
use quorate_domain::session::profile::FIXED;
use quorate_runtime::supervisor::ExitCode;

use super::profile::ProfileArguments;
use super::{failure, output, runtime};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Viewing sessions requires a role such as OPERATOR or CLIENT_CONTROL. Changing or closing them
requires CLIENT_CONTROL. The principal admin can do both. Any node can answer for all sessions.

A filter compares session properties: $SessionId, $Principal, $Roles, $ServerName (the node),
$Client and any that applications add. Put the filter in single quotes, so that the shell does not
expand the names:
  quorate sessions list --filter '$Principal is \"ann\" and $Client matches \"quorate.*\"'
  quorate sessions list --filter '$ServerName in [\"n1\", \"n2\"] and not hasRoles \"ADMINISTRATOR\"'
  quorate sessions set --filter '$Principal is \"ann\"' --property Team=blue
  quorate sessions select '?news//' --filter 'Team is \"blue\"'
  quorate sessions close --filter 'has Team and (Team ne \"blue\" or $Principal is \"\")'"
)]
pub struct Arguments {
    #[command(flatten)]
    profile: ProfileArguments,
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// List sessions with their principals, their nodes, and whether a client is connected.
    List {
        /// List only the sessions that match this filter.
        #[arg(long, default_value = "all", value_parser = filter)]
        filter: String,
        /// List only the sessions that are waiting for their client to reconnect.
        #[arg(long)]
        disconnected: bool,
        /// Print one JSON object per item.
        #[arg(long)]
        json: bool,
    },
    /// Show one session with its roles, properties and selections, and why its client may receive nothing.
    Show {
        /// The session ID.
        session: SessionId,
        /// Print one JSON object.
        #[arg(long)]
        json: bool,
    },
    /// Show a session's history: which nodes served it, when it moved, and how long it was disconnected.
    Explain {
        /// The session ID.
        session: SessionId,
        /// Start after this log position, such as 78.3, instead of when the session was opened.
        #[arg(long, value_name = "POSITION")]
        from: Option<Position>,
        /// Print one JSON object per change.
        #[arg(long)]
        json: bool,
    },
    /// Show the five principals that use the most of each shared resource, and who writes most.
    Usage {
        /// Print one JSON object per item.
        #[arg(long)]
        json: bool,
    },
    /// Close sessions. Their clients are disconnected and cannot resume them.
    Close {
        #[command(flatten)]
        wanted: Wanted,
    },
    /// Change the properties and roles of sessions. The change takes effect immediately on every node.
    Set(control::SetArguments),
    /// Subscribe sessions to topics on behalf of their clients.
    Select(control::SelectArguments),
    /// Unsubscribe sessions from topics.
    Deselect(control::SelectArguments),
    /// Print session events as they happen: opened, disconnected, reconnected, moved to another node, changed and
    /// closed.
    Watch {
        /// List only the sessions that match this filter.
        #[arg(long, default_value = "all", value_parser = filter)]
        filter: String,
        /// Start after this log position, such as 78.3, instead of listing the current sessions.
        #[arg(long, value_name = "POSITION")]
        from: Option<Position>,
        /// Exit after this many lines.
        #[arg(long)]
        count: Option<u64>,
        /// Print one JSON object per item.
        #[arg(long)]
        json: bool,
    },
}

/// Which sessions to control.
#[derive(Debug, clap::Args)]
struct Wanted {
    /// The session IDs.
    sessions: Vec<SessionId>,
    /// Apply to every session that matches this filter, except this command's own session.
    #[arg(long, conflicts_with = "sessions", value_parser = filter)]
    filter: Option<String>,
}

/// Checks a filter before it is sent.
fn filter(text: &str) -> Result<String, String> {
    let filter = SessionFilter::parse(text).map_err(|error| match text.contains('$') {
        true => error.to_string(),
        false => {
            format!("{error} (inside double quotes, the shell expands names that begin with $)")
        }
    })?;
    let is_unknown = |key: &&str| key.starts_with('$') && !FIXED.contains(key);
    match filter.keys().into_iter().find(is_unknown) {
        Some(key) => Err(format!(
            "there is no property {key}; the built-in properties are {}",
            FIXED.join(", ")
        )),
        None => Ok(text.to_owned()),
    }
}

pub fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let Arguments { profile, command } = arguments;
    runtime::block_on(async {
        let client = profile.connect(None).await?;
        let done = match command {
            Subcommands::List { filter, disconnected, json } => {
                list::list(&client, filter, disconnected, json).await
            }
            Subcommands::Show { session, json } => list::show(&client, session, json).await,
            Subcommands::Explain { session, from, json } => {
                explain::explain(&client, session, from, json).await
            }
            Subcommands::Usage { json } => usage::show(&client, json).await,
            Subcommands::Close { wanted } => control::close(&client, &wanted).await,
            Subcommands::Set(arguments) => control::set(&client, &arguments).await,
            Subcommands::Select(arguments) => control::select(&client, arguments, true).await,
            Subcommands::Deselect(arguments) => control::select(&client, arguments, false).await,
            Subcommands::Watch { filter, from, count, json } => {
                tokio::select! {
                    done = watch::watch(&client, &filter, from, count, json) => done,
                    () = runtime::stop_signal() => Ok(ExitCode::DONE),
                }
            }
        };
        client.close().await;
        done
    })?
}
