//! The frame of every scenario: the arguments that they share, the start of the cluster, and the report at the end.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::nodes::scratch;
use crate::output;
use crate::runtime::Threads;
use quorate_runtime::config::parse_duration;
use quorate_runtime::polling::POLL_MAX;
use quorate_runtime::supervisor::ExitCode;

use super::Testbed;
use crate::bench::report::{Column, Report};

/// The arguments of all scenarios.
#[derive(Debug, Clone, clap::Args)]
pub(in crate::bench) struct TestbedArguments {
    /// Where to create the temporary cluster, which determines the disk that is measured. The default is the system's
    /// temporary directory.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// How long the nodes of the temporary cluster and the Rust clients poll before they sleep, such as 200us. 0 turns
    /// polling off. Without this option, the nodes use their default polling time (node.poll), and the clients do not poll.
    #[arg(long, value_name = "DURATION", value_parser = poll_time)]
    poll: Option<Duration>,
    /// Print a JSON object as the last line of each scenario.
    #[arg(long)]
    json: bool,
}

fn poll_time(text: &str) -> Result<Duration, &'static str> {
    let time = match text.strip_suffix("us") {
        Some(number) => number.parse().ok().map(Duration::from_micros),
        None if text == "0" => Some(Duration::ZERO),
        None => parse_duration(text),
    };
    time.filter(|time| *time <= POLL_MAX)
        .ok_or("expected a duration of at most 1ms, such as 200us, or 0 for no polling")
}

/// The cluster for a scenario that does not restart nodes.
#[derive(Debug, Clone, clap::Args)]
pub(in crate::bench) struct ProfileChoice {
    /// Use the running cluster of this client profile instead of a temporary cluster. Server-side measurements are then
    /// null. The benchmark removes its topics at the end.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["nodes", "dir"])]
    profile: Option<PathBuf>,
}

/// The cluster and the report of one scenario.
pub(in crate::bench) struct Setup<'a> {
    name: &'static str,
    columns: &'static [Column],
    arguments: &'a TestbedArguments,
    nodes: u16,
    profile: Option<&'a Path>,
    /// `limits.connections` of a scratch cluster's nodes, in place of the default.
    connections: Option<u32>,
    has_web_tls: bool,
    threads: Threads,
}

impl TestbedArguments {
    /// A scenario on a scratch cluster of so many nodes, with the clients on two threads.
    pub(in crate::bench) fn setup(
        &self,
        name: &'static str,
        columns: &'static [Column],
        nodes: u16,
    ) -> Setup<'_> {
        Setup {
            name,
            columns,
            arguments: self,
            nodes,
            profile: None,
            connections: None,
            has_web_tls: false,
            threads: Threads::Two,
        }
    }
}

impl<'a> Setup<'a> {
    /// The same on the cluster of a profile, if one was chosen.
    pub(in crate::bench) fn or_profile(self, choice: &'a ProfileChoice) -> Self {
        self.or_profile_at(choice.profile.as_deref())
    }

    /// The same on the cluster of the profile in this file, if there is one.
    pub(in crate::bench) fn or_profile_at(self, profile: Option<&'a Path>) -> Self {
        Self { profile, ..self }
    }

    /// The same with nodes that serve so many connections.
    pub(in crate::bench) fn with_connections(self, count: u32) -> Self {
        Self { connections: Some(count), ..self }
    }

    /// The same with or without TLS on the web ports.
    pub(in crate::bench) fn with_web_tls(self, has_web_tls: bool) -> Self {
        Self { has_web_tls, ..self }
    }

    /// The same with the clients on one thread, which is faster for a few sessions.
    pub(in crate::bench) fn on_one_thread(self) -> Self {
        Self { threads: Threads::One, ..self }
    }

    /// Runs the scenario as [`scratch::run`] does, and prints its report.
    ///
    /// # Errors
    /// When the cluster cannot be started, and the scenario's own; exit code 1 after Ctrl-C.
    pub(in crate::bench) fn run(
        self,
        scenario: impl AsyncFnOnce(&mut Testbed, &mut Report) -> anyhow::Result<()>,
    ) -> anyhow::Result<ExitCode> {
        let Self { name, columns, arguments, nodes, profile, connections, has_web_tls, threads } =
            self;
        if cfg!(debug_assertions) {
            output::note("this is a debug build, so its measurements are not representative");
        }
        scratch::run("bench", arguments.dir.as_deref(), threads, |dir| async move {
            let mut testbed =
                Testbed::start(profile, &dir, nodes, connections, has_web_tls, arguments.poll)
                    .await?;
            let mut report = Report::new(name, columns, arguments.json);
            scenario(&mut testbed, &mut report).await?;
            report.finish();
            anyhow::Ok(ExitCode::DONE)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_polling_has_a_unit_unless_it_is_zero() {
        assert_eq!(poll_time("200us"), Ok(Duration::from_micros(200)));
        assert_eq!(poll_time("0"), Ok(Duration::ZERO));
        assert_eq!(poll_time("1ms"), Ok(POLL_MAX));
        assert!(poll_time("200").is_err() && poll_time("2ms").is_err());
    }
}
