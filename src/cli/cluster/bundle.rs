//! `quorate bundle`: what the nodes report of themselves, in one archive for a report of a problem.

use std::io;
use std::path::PathBuf;

use anyhow::Context as _;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Map, Value, json};

use crate::failure::Failure;
use crate::profile::{ProfileArguments, unseen};
use crate::{output, runtime};
use quorate_client::{MetricsQuestion, NodeDetail, NodeMetrics, SessionlessReadError};
use quorate_domain::node::name::NodeName;
use quorate_runtime::clock::{Clock, wall_time_text};
use quorate_runtime::config::new_files;
use quorate_runtime::supervisor::ExitCode;
use quorate_runtime::telemetry::{event, exposition};

/// The fields of these events may quote what a client sent: a value, or a password in place of a name.
const QUOTING_EVENTS: [&str; 4] = [
    event::AUTHENTICATION_FAILED,
    event::CLIENT_REFUSED,
    event::MQTT_REFUSED,
    event::REMOTE_VALUE_REFUSED,
];
/// Below these levels libraries log what they send and receive.
const LEVELS: [&str; 3] = ["INFO", "WARN", "ERROR"];

#[derive(Debug, clap::Args)]
#[command(
    after_help = "This command works without a quorum. If some parts cannot be collected, it writes the rest and exits with code 1."
)]
pub struct Arguments {
    #[command(flatten)]
    profile: ProfileArguments,
    /// The archive to create. It must not exist yet.
    #[arg(default_value = "quorate-bundle.tar.gz")]
    file: PathBuf,
    /// Print one JSON object with the `file` and the parts that are `missing`.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Default)]
struct Bundle {
    /// Paths and texts.
    files: Vec<(String, String)>,
    /// Files that are not there, each with the reason.
    missing: Vec<String>,
    /// Files that did not fit into an answer as a whole.
    cut: Vec<String>,
}

pub fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let file = arguments.file.display().to_string();
    if arguments.file.exists() {
        return Err(Failure::usage(format!(
            "{file} exists; remove it, or choose a different file"
        )));
    }
    let bundle = runtime::block_on(Bundle::collect(&arguments.profile))??;
    new_files::write([(&*arguments.file, &*bundle.archive()?, 0o600)])?;
    for part in &bundle.missing {
        output::note(format!("missing: {part}"));
    }
    output::json_or_line(arguments.json, &json!({ "file": file, "missing": bundle.missing }), file);
    Ok(if bundle.missing.is_empty() { ExitCode::DONE } else { ExitCode::FAILED })
}

impl Bundle {
    async fn collect(profile: &ProfileArguments) -> anyhow::Result<Self> {
        let reader = profile.onlooker()?;
        let waits_for = || "a node that shows the cluster's status".to_owned();
        let status = runtime::with_waiting_notes(waits_for, reader.cluster_status()).await;
        let status = status.map_err(unseen).context("no node returned the cluster's status")?;
        let status = ("status.json".to_owned(), indented(&String::from_utf8_lossy(&status)));
        let mut bundle = Self { files: vec![status], ..Self::default() };
        bundle.add("settings.json", reader.node_details(NodeDetail::Settings).await, indented);
        bundle.add("metrics.txt", reader.metrics(MetricsQuestion::default()).await, |page| {
            // Their labels are properties of sessions and paths of topics.
            exposition::select(page, |name| !name.starts_with("quorate_collector_"), usize::MAX).0
        });
        bundle.add("history.csv", reader.metric_history().await, str::to_owned);
        bundle.add("log.txt", reader.node_details(NodeDetail::LogLines(u32::MAX)).await, |log| {
            log.lines().filter_map(redacted).map(|line| line + "\n").collect()
        });
        Ok(bundle)
    }

    /// Adds a file of this name for each node.
    fn add(
        &mut self,
        name: &str,
        nodes: Result<Vec<NodeMetrics>, SessionlessReadError>,
        content: fn(&str) -> String,
    ) {
        let nodes = nodes.inspect_err(|error| self.missing.push(format!("*/{name}: {error}")));
        for NodeMetrics { node, text, is_cut, missing } in nodes.unwrap_or_default() {
            let path = format!("{node}/{name}");
            self.cut.extend(is_cut.then(|| path.clone()));
            match (NodeName::parse(&node), missing) {
                (Err(error), _) => self.missing.push(error.to_string()),
                (_, Some(missing)) => self.missing.push(format!("{path}: {}", missing.text)),
                (_, None) => self.files.push((path, content(&text))),
            }
        }
    }

    fn archive(&self) -> io::Result<Vec<u8>> {
        let now_ms = Clock::system().wall_ms();
        let about = json!({
            "version": env!("CARGO_PKG_VERSION"),
            "time": wall_time_text(now_ms),
            "missing": self.missing,
            "cut": self.cut,
        });
        let about = ("bundle.json".to_owned(), format!("{about:#}\n"));
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
        for (name, text) in std::iter::once(&about).chain(&self.files) {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o600);
            header.set_mtime(now_ms / 1000);
            archive.append_data(&mut header, format!("quorate-bundle/{name}"), text.as_bytes())?;
        }
        archive.into_inner()?.finish()
    }
}

fn indented(json: &str) -> String {
    serde_json::from_str::<Value>(json).map_or_else(|_| json.to_owned(), |it| format!("{it:#}\n"))
}

/// What a bundle has of a log line, in either format.
fn redacted(line: &str) -> Option<String> {
    let Ok(mut fields) = serde_json::from_str::<Map<String, Value>>(line) else {
        line.split_whitespace().nth(1).filter(|level| LEVELS.contains(level))?;
        let shortened = QUOTING_EVENTS.iter().find_map(|code| {
            let field = format!(" event=\"{code}\"");
            line.split_once(&field).map(|(before, _)| format!("{before}{field}"))
        });
        return Some(shortened.unwrap_or_else(|| line.to_owned()));
    };
    fields.get("level")?.as_str().filter(|level| LEVELS.contains(level))?;
    let code = fields.get("event").and_then(Value::as_str);
    if code.is_some_and(|code| QUOTING_EVENTS.contains(&code)) {
        fields.retain(|key, _| ["timestamp", "level", "message", "event"].contains(&key.as_str()));
    }
    Some(Value::Object(fields).to_string())
}
