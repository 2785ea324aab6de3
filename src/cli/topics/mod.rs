//! `quorate topics`: add, set, patch, transact, get, list, history, append, edit, series, remove, watch, missing, load.

pub mod fields;
mod history;
mod load;
mod manage;
mod mismatch;
mod missing;
pub mod queues;
mod series;
mod transact;
pub mod views;
mod watch;
pub(crate) mod wildcards;

use clap::Subcommand;

use quorate_runtime::supervisor::ExitCode;

use super::profile::ProfileArguments;
use super::runtime;

/// Help text of every command that takes a selector.
const SELECTORS: &str = "Selectors:
  a/b     the topic a/b               ?a/.*/c      a/X/c, where X is one path segment
  ?a//    a and everything below it   ?a/          everything below a
  ?.*//   everything                  *a.*c        a regular expression over the whole path
                                      #>a////?b//  several at once";

#[derive(Debug, clap::Args)]
#[command(after_help = SELECTORS)]
pub struct Arguments {
    #[command(flatten)]
    profile: ProfileArguments,
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Add a topic. This also succeeds if the topic exists with the same type and properties.
    Add(manage::Add),
    /// Set a topic's value.
    Set(manage::Set),
    /// Apply a JSON Patch (RFC 6902) atomically to a topic's JSON value.
    Patch(manage::PatchTopic),
    /// Check, set and remove several topics in one atomic transaction.
    Transact(transact::Transact),
    /// Print a topic's value. Binary values are printed as base64, and control characters are escaped on a terminal.
    Get(manage::Get),
    /// List the topics that match a selector.
    List(manage::List),
    /// Print a topic's past values with their positions and times.
    History(history::History),
    /// Append an event to a time series, and print its number and time.
    Append(series::Append),
    /// Edit an event of a time series.
    Edit(series::Edit),
    /// Print the events of a time series, each with its number, time and author.
    Series(series::Series),
    /// Remove the topics that match a selector.
    Remove(manage::Remove),
    /// Subscribe to the topics that match a selector, and print each event as it happens.
    Watch(watch::Watch),
    /// Report each new subscription that matches no topic, so that you can add the topics.
    Missing(missing::Missing),
    /// Stream updates from a file of JSON lines or from a table, and wait for every acknowledgement.
    Load(load::Load),
}

pub fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let Arguments { profile, command } = arguments;
    runtime::block_on(async {
        match command {
            Subcommands::Add(add) => manage::add(&profile, add).await,
            Subcommands::Set(set) => manage::set(&profile, set).await,
            Subcommands::Patch(patch) => manage::patch(&profile, patch).await,
            Subcommands::Transact(transact) => transact::run(&profile, transact).await,
            Subcommands::Get(get) => manage::get(&profile, get).await,
            Subcommands::List(list) => manage::list(&profile, list).await,
            Subcommands::History(history) => history::run(&profile, history).await,
            Subcommands::Append(append) => series::append(&profile, append).await,
            Subcommands::Edit(edit) => series::edit(&profile, edit).await,
            Subcommands::Series(series) => series::list(&profile, series).await,
            Subcommands::Remove(remove) => manage::remove(&profile, remove).await,
            Subcommands::Watch(watch) => watch::run(&profile, watch).await,
            Subcommands::Missing(missing) => missing::run(&profile, missing).await,
            Subcommands::Load(load) => load::run(&profile, load).await,
        }
    })?
}
