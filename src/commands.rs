//! The table of subcommands, and the shell completions and man pages that are generated from it.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use anyhow::Context as _;
use clap::{CommandFactory as _, Parser, Subcommand};
use quorate_cli::signals::{self, Unnoticed};
use quorate_cli::{
    bench, certificate, cluster, failure, nodes, output, runtime, security, sessions, topics,
};
use quorate_node::commands::{backup, configuration, control, log, restore, run};
use quorate_runtime::supervisor::ExitCode;

/// Flights and meteorological readings of New York's airports in January 2013 (CC0).
const FLIGHTS: &[u8] = include_bytes!("../tests/data/flights-2013-01.ndjson.gz");

/// The build of a release names its commit.
static VERSION: LazyLock<String> = LazyLock::new(|| match option_env!("QUORATE_COMMIT") {
    Some(commit) => format!("{} ({commit})", env!("CARGO_PKG_VERSION")),
    None => env!("CARGO_PKG_VERSION").to_owned(),
});

/// A clustered, real-time pub/sub server with retained values and history.
#[derive(Debug, Parser)]
#[command(name = "quorate", version = VERSION.as_str(), propagate_version = true, max_term_width = 100)]
#[command(after_help = "Examples:
  quorate demo                                 a failover demo on a temporary cluster
  quorate dev --dir data                       three nodes on loopback until Ctrl-C
  quorate topics --profile data/client.toml watch '?.*//'
  quorate cluster --profile data/client.toml status

Exit codes:
    0  success
    1  failure
    2  invalid command line, configuration or client profile
    3  credentials or certificates were refused, or the session ended
    4  no node was reachable, or the request timed out
  130  interrupted by Ctrl-C

`quorate help run` lists the exit codes of a node.")]
struct Arguments {
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Run one node.
    Run(run::Arguments),
    /// Run a local development cluster on loopback, with generated certificates.
    Dev(nodes::dev::Arguments),
    /// Stream real updates through a temporary cluster, kill the leader, and verify that nothing is lost.
    Demo(nodes::demo::Arguments),
    /// Stop and restart the nodes of a temporary cluster under load, and verify that no acknowledged update is lost.
    Chaos(nodes::chaos::Arguments),
    /// Drain a local node, reload its certificates, or reset a lost password.
    Node(control::Arguments),
    /// Add, set, read, watch, load and remove topics.
    Topics(topics::Arguments),
    /// Manage topic views, which derive topics from other topics.
    Views(topics::views::Arguments),
    /// Manage work queues, and run a program for each job.
    Queues(topics::queues::Arguments),
    /// List, watch, change and close client sessions.
    Sessions(sessions::Arguments),
    /// Manage branch mappings, which show different sessions different topics at the same path.
    SessionTrees(sessions::trees::Arguments),
    /// List locks, or run a program while holding a lock.
    Locks(sessions::locks::Arguments),
    /// Send requests to other clients, reply to requests, and list the handlers.
    Request(sessions::requests::Arguments),
    /// Show the cluster's status, remove or replace members, and transfer leadership.
    Cluster(cluster::Arguments),
    /// Show the metrics of all nodes side by side.
    Metrics(cluster::metrics::Arguments),
    /// Write a support archive with the status, settings, metrics and log lines of all nodes, without secrets or topic
    /// values.
    Bundle(cluster::bundle::Arguments),
    /// Manage metric collectors, which count sessions and topics in groups.
    Collectors(cluster::collectors::Arguments),
    /// Copy topics from other clusters, and show the progress.
    Remotes(cluster::remotes::Arguments),
    /// Change passwords, and allow or forbid anonymous clients.
    Admin(security::admin::Arguments),
    /// Show and change principals, roles and permissions, and create tokens.
    Security(security::Arguments),
    /// Show or follow the audit trail of security events.
    Audit(security::audit::Arguments),
    /// Inspect, verify, compare or repair a node's log.
    Log(log::Arguments),
    /// Print topics and their values as of a time or a log entry, from a data directory or a backup.
    State(restore::state::Arguments),
    /// Back up the cluster's state to a file.
    Backup(backup::Arguments),
    /// List and verify continuous backups, and find removals in them.
    Backups(restore::backups::Arguments),
    /// Create the first node of a new cluster from a backup, optionally as of a point in time.
    Restore(restore::Arguments),
    /// Run benchmarks of throughput, latency, CPU time, memory and disk writes.
    Bench(bench::Arguments),
    /// Create and list CA, node and client certificates.
    Cert(certificate::Arguments),
    /// Print, check or import a node's settings, and manage versions of the security rules.
    Config(configuration::Arguments),
    /// Print shell completions.
    Completions {
        /// The shell to print completions for.
        shell: clap_complete::Shell,
    },
    /// Write a man page for each command.
    Man {
        /// The output directory, such as ~/.local/share/man/man1. It is created if necessary.
        dir: PathBuf,
    },
}

/// The definitions of all commands and their options, from which `docs/reference/cli.md` is generated.
#[must_use]
pub fn command() -> clap::Command {
    Arguments::command()
}

/// Parses the command line, runs the subcommand and gives the process's exit code.
#[must_use]
pub fn main() -> std::process::ExitCode {
    let arguments = match Arguments::try_parse() {
        Ok(arguments) => arguments,
        Err(error) => {
            // Requested help goes to standard output, errors to standard error.
            let code = if error.use_stderr() { ExitCode::USAGE } else { ExitCode::DONE };
            let printed = match error.print() {
                // A closed pipe is not an error, as in `quorate … | head`.
                Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => ExitCode::FAILED,
                _ => code,
            };
            return printed.0.into();
        }
    };
    runtime::raise_descriptors();
    signals::prepare(unnoticed_signal(&arguments.command));
    let result = match arguments.command {
        Subcommands::Run(arguments) => run::run(arguments),
        Subcommands::Dev(arguments) => nodes::dev::run(arguments),
        Subcommands::Demo(arguments) => nodes::demo::run(arguments, FLIGHTS),
        Subcommands::Chaos(arguments) => nodes::chaos::run(arguments),
        Subcommands::Node(arguments) => control::run(&arguments),
        Subcommands::Topics(arguments) => topics::run(arguments),
        Subcommands::Views(arguments) => topics::views::run(arguments),
        Subcommands::Queues(arguments) => topics::queues::run(arguments),
        Subcommands::Sessions(arguments) => sessions::run(arguments),
        Subcommands::SessionTrees(arguments) => sessions::trees::run(arguments),
        Subcommands::Locks(arguments) => sessions::locks::run(arguments),
        Subcommands::Request(arguments) => sessions::requests::run(arguments),
        Subcommands::Cluster(arguments) => cluster::run(arguments),
        Subcommands::Metrics(arguments) => cluster::metrics::run(arguments),
        Subcommands::Bundle(arguments) => cluster::bundle::run(&arguments),
        Subcommands::Collectors(arguments) => cluster::collectors::run(arguments),
        Subcommands::Remotes(arguments) => cluster::remotes::run(arguments),
        Subcommands::Admin(arguments) => security::admin::run(arguments),
        Subcommands::Security(arguments) => security::run(arguments),
        Subcommands::Audit(arguments) => security::audit::run(arguments),
        Subcommands::Log(arguments) => log::run(arguments),
        Subcommands::State(arguments) => restore::state::run(&arguments),
        Subcommands::Backup(arguments) => backup::run(&arguments),
        Subcommands::Backups(arguments) => restore::backups::run(&arguments),
        Subcommands::Restore(arguments) => restore::run(&arguments),
        Subcommands::Bench(arguments) => bench::run(&arguments),
        Subcommands::Cert(arguments) => certificate::run(arguments),
        Subcommands::Config(arguments) => configuration::run(arguments),
        Subcommands::Completions { shell } => Ok(print_completions(shell)),
        Subcommands::Man { dir } => write_man_pages(&dir),
    };
    match result {
        Ok(code) => code.0.into(),
        Err(error) => {
            output::error(&error);
            // Every command that reads a data directory or a backup can meet the data of a newer version.
            let is_outdated = quorate_replication::log_state::Outdated::is_in(&*error);
            let code = if is_outdated { ExitCode::WRONG_CLUSTER } else { failure::code_of(&error) };
            code.0.into()
        }
    }
}

/// Commands that run a node or child processes are never cut short.
fn unnoticed_signal(command: &Subcommands) -> Unnoticed {
    use Subcommands::{Bench, Chaos, Demo, Dev, Locks, Run};
    let has_processes =
        matches!(command, Run(_) | Dev(_) | Demo(_) | Chaos(_) | Bench(_) | Locks(_))
            || matches!(command, Subcommands::Queues(queues) if queues.runs_programs());
    if has_processes { Unnoticed::Wait } else { Unnoticed::Exit }
}

fn print_completions(shell: clap_complete::Shell) -> ExitCode {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "quorate", &mut script);
    output::bytes(&script);
    ExitCode::DONE
}

fn write_man_pages(dir: &Path) -> anyhow::Result<ExitCode> {
    std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(Arguments::command(), dir))
        .with_context(|| {
            format!("cannot write the man pages to {}; specify a writable directory", dir.display())
        })?;
    Ok(ExitCode::DONE)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Names that clash, and the like, end the program only when their subcommand is used.
    #[test]
    fn every_subcommand_can_be_used() {
        Arguments::command().debug_assert();
    }
}
