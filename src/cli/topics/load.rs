//! `quorate topics load`: updates from a file, each acknowledged.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::ValueEnum;
use indicatif::ProgressBar;
use tokio::time::Instant;

use crate::failure::Failure;
use crate::feed::encoding::EncodingArgument;
use crate::feed::feeder::{FeedOptions, Feeder};
use crate::feed::updates::Updates;
use crate::feed::{DecimalMark, Findings, ReadOptions, TableOptions, Template, TypedColumn};
use crate::profile::ProfileArguments;
use crate::{output, runtime};
use quorate_client::{Client, ConnectionState};
use quorate_domain::topic::specification::{Specification, TopicType};
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::{ExitCode, Supervisor};

/// As a shell sees a command that Ctrl-C has ended.
const INTERRUPTED: ExitCode = ExitCode(130);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Each line of FILE is {\"topic\": …, \"value\": …}. Missing topics are added with the type json. \
Values are stored byte for byte. At the end, warnings list the fields and lines that were ignored.

The command also reads the output of `topics list --json --values`, `topics history --json`, `topics watch \
--json`, `topics series --json`, `state --json` and GET /v1/topics, including types, properties and headers. \
FILE can also be a JSON array. To load a CSV or TSV table, use --topic:

  quorate topics load prices.csv --topic 'shop/{city}/{article}'"
)]
pub(super) struct Load {
    /// A file of JSON lines or a table, plain or gzip. Use - for standard input.
    file: PathBuf,
    #[command(flatten)]
    encoding: EncodingArgument,
    /// Updates per second. By default, load as fast as the cluster accepts them.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// The maximum number of updates in flight.
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=1024))]
    window: u32,
    /// Whether slow subscribers may skip values of the topics that this command adds.
    #[arg(long, value_enum, default_value_t = Conflation::Off)]
    conflation: Conflation,
    /// Skip the lines of topics that exist already, instead of overwriting their values. An existing time series gets the
    /// events that precede its own.
    #[arg(long, conflicts_with = "removals")]
    keep_existing: bool,
    #[command(flatten)]
    lines: LineArguments,
    #[command(flatten)]
    table: TableArguments,
    /// Ignore this field of the lines. In a table, leave this column out of the values. Can be repeated.
    #[arg(long, value_name = "NAME")]
    ignore_field: Vec<String>,
    /// The node to connect to. Topics that are excluded from replication are stored only on this node. The command
    /// fails if it cannot use this node.
    #[arg(long)]
    node: Option<String>,
    /// Print the statistics and warnings as a JSON object on the last line.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
struct LineArguments {
    /// Use the fields `type`, `properties` and `headers` of each line. Files exported from Quorate do not need this
    /// option.
    #[arg(long, conflicts_with = "topic")]
    typed: bool,
    /// Apply the removals in the output of `topics watch --json`. By default, they are only reported.
    #[arg(long, conflicts_with = "topic")]
    removals: bool,
    /// Also load the topics that have an OWNER, or a removal policy that removes other topics. These properties get your
    /// rights, whoever wrote them, so check them first. By default, such topics are refused.
    #[arg(long, conflicts_with = "topic")]
    trust_policies: bool,
}

#[derive(Debug, clap::Args)]
struct TableArguments {
    /// Read a table. Each row becomes a JSON object, and this template gives its topic path. Each column name in braces is
    /// replaced with the row's value in that column.
    #[arg(long, value_name = "TEMPLATE", value_parser = Template::parse)]
    topic: Option<Template>,
    /// Keep all table cells as strings, including numbers and empty cells, unless --column gives their type.
    #[arg(long, requires = "topic")]
    text: bool,
    /// The table's decimal separator: 1234.5 or 1234,5.
    #[arg(long, value_enum, value_name = "MARK", requires = "topic")]
    decimal: Option<DecimalMark>,
    /// The type of a table column: number, string or boolean. A cell that does not fit stops the load. Can be repeated.
    #[arg(long, value_name = "NAME=TYPE", requires = "topic", value_parser = TypedColumn::parse)]
    column: Vec<TypedColumn>,
    /// Treat quotes in the table as ordinary characters, so that every line is one row.
    #[arg(long, requires = "topic")]
    no_quotes: bool,
    /// Accept quoted cells whose lines look like separate rows.
    #[arg(long, requires = "topic", conflicts_with = "no_quotes")]
    multiline: bool,
    /// In topic paths, replace each slash in a cell with this text. Use / to keep the slashes.
    #[arg(long, value_name = "TEXT", requires = "topic")]
    slash: Option<String>,
}

impl TableArguments {
    fn options(self) -> Option<TableOptions> {
        let Self { topic, text: is_text, decimal, column: columns, no_quotes, multiline, slash } =
            self;
        let template = topic?.with_slash(slash);
        Some(TableOptions {
            template,
            columns,
            has_quotes: !no_quotes,
            is_multiline: multiline,
            is_text,
            decimal,
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Conflation {
    /// Every value reaches every subscriber.
    Off,
    /// A slow subscriber skips to the latest values.
    Conflate,
}

pub(super) async fn run(profile: &ProfileArguments, load: Load) -> anyhow::Result<ExitCode> {
    let specification = specification(load.conflation)?;
    let acknowledged = ProgressBar::hidden();
    let progress = output::progress_in_file(size(&load.file), &acknowledged, "updates");
    let findings = Findings::default();
    let is_table = load.table.topic.is_some();
    let options = ReadOptions {
        encoding: load.encoding.encoding,
        table: load.table.options(),
        is_typed: load.lines.typed,
        removes: load.lines.removals,
        ignored: load.ignore_field,
        findings: findings.clone(),
    };
    let (file, shown) = (load.file.clone(), progress.clone());
    let supervisor = Supervisor::new("load");
    let opening = supervisor.blocking("open", move || Updates::open(&file, options, &shown));
    let waits_for = || {
        match is_table {
        true => "the end of the table, which decides the column types; --text with --column loads rows as they arrive".to_owned(),
        false => "input".to_owned(),
    }
    };
    let updates = runtime::with_waiting_notes(waits_for, opening).await?;
    let updates = updates.map_err(|error| Failure::usage(error.to_string()))?;
    let client = profile.connect(load.node.as_deref()).await?;
    let options = FeedOptions {
        rate: load.rate,
        window: load.window,
        specification,
        patience: profile.patience(),
        keeps_existing: load.keep_existing,
        trusts_policies: load.lines.trust_policies,
        findings: findings.clone(),
    };
    let mut feeder = Feeder::new(client.clone(), options, acknowledged);
    let outcome = tokio::select! {
        biased;
        error = other_node(&client, load.node.as_deref()) => Err(error),
        outcome = feeder.run(updates) => outcome.map(|()| ExitCode::DONE),
        // What has been sent is counted, so that the figures are true.
        () = runtime::stop_signal() => feeder.settle().await.map(|()| INTERRUPTED),
    };
    progress.finish_and_clear();
    let now = Clock::system().now();
    let gap = feeder.gap().filter(|_| outcome.is_err());
    let (warnings, metadata) = (findings.warnings(), findings.metadata());
    let mut report = feeder.tally().report(now);
    if let Some(fields) = report.as_object_mut() {
        fields.insert("sent".into(), feeder.sent().into());
        fields.insert("topics".into(), feeder.topics().into());
        fields.insert("reconnects".into(), client.statistics().reconnects.into());
        fields.insert("removed".into(), feeder.removed().into());
        fields.insert("not_imported".into(), metadata.clone().into());
        fields
            .insert("warnings".into(), warnings.iter().map(|warning| warning.to_json()).collect());
        if let Some(gap) = gap {
            fields.insert("incomplete_from_line".into(), gap.line.into());
            fields.insert("loaded_after".into(), gap.loaded_after.into());
        }
    }
    client.close().await;
    if load.json {
        output::json(&report);
    } else if outcome.is_ok() || feeder.tally().count() > 0 {
        output::line(summary(&feeder, &metadata, now));
    }
    for warning in warnings {
        output::note(format!("warning: {warning}"));
    }
    if let Some(gap) = gap {
        output::note(gap.to_string());
    }
    if matches!(outcome, Ok(INTERRUPTED)) {
        output::note("interrupted; to load the rest, run the same command again");
    }
    outcome
}

fn summary(feeder: &Feeder, metadata: &[&str], now: Instant) -> String {
    let tally = feeder.tally();
    let mut summary = format!(
        "sent {}, acknowledged {} in {:.1} s; topics: {}; acknowledgement p50 {:.1} ms, p99 {:.1} ms",
        feeder.sent(),
        tally.count(),
        tally.seconds(now),
        feeder.topics(),
        tally.latency_ms(0.5),
        tally.latency_ms(0.99),
    );
    if feeder.removed() > 0 {
        summary += &format!("; removed: {}", feeder.removed());
    }
    if !metadata.is_empty() {
        summary +=
            &format!("; not imported, because the cluster assigns them: {}", metadata.join(", "));
    }
    summary
}

/// Returns as soon as the session is not connected to the required node: any other node has different local topics.
async fn other_node(client: &Client, required: Option<&str>) -> anyhow::Error {
    let Some(required) = required else { return std::future::pending().await };
    let mut states = client.states();
    let is_there = |state: &ConnectionState| match state {
        ConnectionState::Connected { node } | ConnectionState::Suspended { node, .. } => {
            &**node == required
        }
        _ => false,
    };
    let _has_ended = states.wait_for(|state| !is_there(state)).await.is_err();
    let text = format!("--node {required} is not available; load the file again when it is ready");
    Failure::with(ExitCode::TIMED_OUT, text)
}

fn specification(conflation: Conflation) -> anyhow::Result<Specification> {
    let value = match conflation {
        Conflation::Off => "off",
        Conflation::Conflate => "conflate",
    };
    Specification::new(TopicType::Json, [("CONFLATION", value)])
        .context("the loader's own specification")
}

/// The size of a file, for the progress bar. A pipe has none.
fn size(file: &Path) -> Option<u64> {
    let metadata = std::fs::metadata(file).ok()?;
    metadata.is_file().then_some(metadata.len())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn loaded_topics_are_never_skipped_by_default() {
        let specification = specification(Conflation::Off).unwrap();
        assert_eq!(json!(specification.properties()), json!({"CONFLATION": "off"}));
    }
}
