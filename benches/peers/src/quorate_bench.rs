//! Quorate, measured with its `quorate bench`.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Map, Value};
use tokio::process::Command;

use crate::figures::Figures;
use crate::scenario::queue::{self, QueueLoad};
use crate::scenario::{Load, REQUEST_BYTES, TOPICS};

/// Characters of a failed run's messages that are shown.
const MESSAGE_CHARS_MAX: usize = 2_000;
/// How long nodes and clients poll before they sleep, in the scenario with polling.
const POLL: &str = "200us";
/// The most requests in flight that a program without `bench requests --poll` accepts.
const EARLIER_WINDOW_MAX: u32 = 60;

/// A Quorate program.
#[derive(Debug)]
pub(crate) struct Quorate {
    pub(crate) program: PathBuf,
    /// Whether `bench requests` has `--poll`, and accepts 64 requests in flight.
    pub(crate) can_poll: bool,
    /// Whether it has `bench queue`.
    pub(crate) has_queues: bool,
    /// Whether `bench fanout` has `--standard`.
    pub(crate) has_tree: bool,
}

impl Quorate {
    /// The program at this path.
    ///
    /// # Errors
    /// When it cannot be started, or has no `bench requests`.
    pub(crate) fn at(program: &Path) -> anyhow::Result<Self> {
        let path = program.display();
        let help =
            std::process::Command::new(program).args(["bench", "requests", "--help"]).output();
        let help = help.with_context(|| format!("cannot start {path}"))?;
        ensure!(help.status.success(), "{path} has no subcommand `bench requests`");
        let can_poll = String::from_utf8_lossy(&help.stdout).contains("--poll");
        let help = std::process::Command::new(program).args(["bench", "queue", "--help"]).output();
        let has_queues = help.is_ok_and(|help| help.status.success());
        let help = std::process::Command::new(program).args(["bench", "fanout", "--help"]).output();
        let has_tree =
            help.is_ok_and(|help| String::from_utf8_lossy(&help.stdout).contains("--standard"));
        Ok(Self { program: program.to_owned(), can_poll, has_queues, has_tree })
    }

    /// Whether this program has the benchmark for a load.
    pub(crate) fn can_run(&self, load: Load) -> bool {
        match load {
            Load::Queue(_) => self.has_queues,
            Load::Tree => self.has_tree,
            Load::Publish { .. } | Load::Fanout { .. } | Load::Requests { .. } => true,
        }
    }

    /// The nearest load that this program can run.
    pub(crate) fn equivalent(&self, load: Load) -> Load {
        match load {
            Load::Publish { window, value_bytes, .. } => {
                Load::Publish { window, value_bytes, is_batched: false }
            }
            Load::Requests { is_remote, window, .. } if !self.can_poll => Load::Requests {
                is_remote,
                window: window.min(EARLIER_WINDOW_MAX),
                is_polling: false,
            },
            Load::Requests { .. } | Load::Fanout { .. } | Load::Tree | Load::Queue(_) => load,
        }
    }

    /// How this program's runs differ from the names of the scenarios.
    pub(crate) fn limitation(&self) -> Option<String> {
        (!self.can_poll).then(|| {
            format!("does not poll, and has at most {EARLIER_WINDOW_MAX} requests in flight")
        })
    }

    /// Runs one scenario on a cluster below `scratch`; returns the figures of each phase and the settings.
    ///
    /// # Errors
    /// When the program fails or prints no figures.
    pub(crate) async fn run(
        &self,
        load: &Load,
        scratch: &Path,
        time: Duration,
    ) -> anyhow::Result<(Vec<Figures>, Map<String, Value>)> {
        // Its nodes end with it: each watches a pipe from it.
        let output = Command::new(&self.program)
            .arg("bench")
            .args(arguments(load))
            .args(extent(load, time))
            .args(["--json", "--dir"])
            .arg(scratch)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output()
            .await
            .with_context(|| format!("cannot start {}", self.program.display()))?;
        let messages = String::from_utf8_lossy(&output.stderr);
        let last = messages.chars().count().saturating_sub(MESSAGE_CHARS_MAX);
        let messages: String = messages.chars().skip(last).collect();
        ensure!(output.status.success(), "{}: {messages}", output.status);
        let output = String::from_utf8_lossy(&output.stdout);
        let (last, settings) = figures_of(&output).context(messages)?;
        if let Load::Queue(QueueLoad::Phases { .. }) = load {
            let (first, _) = figures_of(output.lines().next().unwrap_or_default())?;
            return Ok((vec![first, last], settings));
        }
        Ok((vec![last], settings))
    }
}

/// The argument that determines how long a load is measured.
fn extent(load: &Load, time: Duration) -> [String; 2] {
    match load {
        Load::Queue(QueueLoad::Phases { .. }) => {
            ["--jobs".to_owned(), queue::jobs_for(time).to_string()]
        }
        _ => ["--seconds".to_owned(), time.as_secs().to_string()],
    }
}

/// The arguments of `quorate bench` for a load.
pub(crate) fn arguments(load: &Load) -> Vec<String> {
    let mut arguments = Vec::new();
    let mut set =
        |name: &str, value: u32| arguments.extend([format!("--{name}"), value.to_string()]);
    match *load {
        Load::Publish { window, value_bytes, .. } => {
            set("window", window);
            set("value-bytes", value_bytes);
            set("topics", TOPICS);
            set("nodes", 3);
            arguments.insert(0, "publish".to_owned());
        }
        Load::Fanout { subscribers, rate } => {
            set("subscribers", subscribers);
            set("nodes", 1);
            if let Some(rate) = rate {
                set("rate", rate);
            }
            arguments.insert(0, "fanout".to_owned());
        }
        Load::Tree => arguments.extend(["fanout", "--standard"].map(str::to_owned)),
        Load::Requests { is_remote, window, is_polling } => {
            set("window", window);
            set("value-bytes", REQUEST_BYTES);
            set("nodes", 3);
            let handler = if is_remote { "remote" } else { "local" };
            arguments.extend(["--handler", handler].map(str::to_owned));
            if is_polling {
                arguments.extend(["--poll", POLL].map(str::to_owned));
            }
            arguments.insert(0, "requests".to_owned());
        }
        Load::Queue(load) => {
            set("window", queue::WINDOW);
            set("paths", queue::PATHS);
            set("nodes", 3);
            match load {
                QueueLoad::Phases { is_ordered } => {
                    set("workers", queue::WORKERS);
                    arguments.extend(is_ordered.then(|| "--ordered".to_owned()));
                }
                QueueLoad::Backlog { waiting } => {
                    set("workers", queue::WORKERS);
                    set("waiting", waiting);
                }
                QueueLoad::Idle { workers } => {
                    set("idle-workers", workers);
                    set("rate", queue::IDLE_RATE);
                }
            }
            arguments.insert(0, "queue".to_owned());
        }
    }
    arguments
}

/// The figures and settings in the last line of the program's output.
///
/// # Errors
/// When it is not a line as `quorate bench --json` prints it.
pub(crate) fn figures_of(output: &str) -> anyhow::Result<(Figures, Map<String, Value>)> {
    let line = output.lines().last().context("there is no output")?;
    let line: Value = serde_json::from_str(line).context("the last line is not JSON")?;
    let number = |pointer: &str| {
        let found = line.pointer(pointer).and_then(Value::as_f64);
        found.with_context(|| format!("there is no {pointer} in {line}"))
    };
    if line.pointer("/figures/stayed_on_followers") == Some(&Value::Bool(false)) {
        eprintln!("warning: not all clients of Quorate stayed on followers");
    }
    let figures = Figures {
        rate_per_s: number("/rate_per_s")?,
        p50_ms: number("/latency_ms/p50")?,
        p99_ms: number("/latency_ms/p99")?,
        server_cpu_s_per_million: number("/server_cpu_s_per_million")?,
        client_cpu_s_per_million: number("/client_cpu_s_per_million")?,
    };
    let settings = line.get("settings").and_then(Value::as_object).cloned();
    Ok((figures, settings.context("there are no settings")?))
}
