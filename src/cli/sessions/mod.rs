//! `quorate sessions`: shows, changes and ends the sessions of the cluster.

mod control;
mod explain;
mod lease;
mod list;
pub mod locks;
pub mod requests;
pub mod trees;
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
    after_help = "To see sessions you need a role such as OPERATOR or CLIENT_CONTROL; to change or end them,
CLIENT_CONTROL. The principal admin may do both. Sessions belong to the cluster, so any node answers.

A filter compares properties of sessions: $SessionId, $Principal, $Roles, $ServerName (the node),
$Client and those that applications add. Write it in single quotes, which keep the shell from
replacing the names:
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
    /// List sessions: whose they are, which node serves them, and whether a client is connected.
    List {
        /// Only those that this filter matches.
        #[arg(long, default_value = "all", value_parser = filter)]
        filter: String,
        /// Only those that wait for their client.
        #[arg(long)]
        disconnected: bool,
        /// A JSON object for each.
        #[arg(long)]
        json: bool,
    },
    /// Show one session with its roles and properties.
    Show {
        /// Its identifier.
        session: SessionId,
        /// One JSON object.
        #[arg(long)]
        json: bool,
    },
    /// Show what has happened to one session: where it was, when it moved, and how long it had no connection.
    Explain {
        /// Its identifier.
        session: SessionId,
        /// Start after this position of the log, such as 78.3, instead of the session's opening.
        #[arg(long, value_name = "POSITION")]
        from: Option<Position>,
        /// A JSON object for each change.
        #[arg(long)]
        json: bool,
    },
    /// End sessions. Their clients are disconnected and cannot resume them.
    Close {
        #[command(flatten)]
        wanted: Wanted,
    },
    /// Change the properties and roles of sessions, at once and on whichever node serves them.
    Set(control::SetArguments),
    /// Select topics for sessions: their clients receive these as if they had subscribed to them.
    Select(control::SelectArguments),
    /// Deselect topics for sessions.
    Deselect(control::SelectArguments),
    /// Follow what happens to sessions: opened, disconnected, reconnected, moved to another node, changed, closed.
    Watch {
        /// Only those that this filter matches.
        #[arg(long, default_value = "all", value_parser = filter)]
        filter: String,
        /// Start after this position of the log, such as 78.3, instead of listing the present sessions.
        #[arg(long, value_name = "POSITION")]
        from: Option<Position>,
        /// End after so many lines.
        #[arg(long)]
        count: Option<u64>,
        /// A JSON object for each.
        #[arg(long)]
        json: bool,
    },
}

/// Which sessions to control.
#[derive(Debug, clap::Args)]
struct Wanted {
    /// Their identifiers.
    sessions: Vec<SessionId>,
    /// Every session that this filter matches, except this command's own.
    #[arg(long, conflicts_with = "sessions", value_parser = filter)]
    filter: Option<String>,
}

/// Checks a filter before it is sent.
fn filter(text: &str) -> Result<String, String> {
    let filter = SessionFilter::parse(text).map_err(|error| match text.contains('$') {
        true => error.to_string(),
        false => format!("{error} (in double quotes the shell replaces names that begin with $)"),
    })?;
    let is_unknown = |key: &&str| key.starts_with('$') && !FIXED.contains(key);
    match filter.keys().into_iter().find(is_unknown) {
        Some(key) => Err(format!(
            "there is no property {key}; those of the cluster are {}",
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
