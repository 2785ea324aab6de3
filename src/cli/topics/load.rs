//! `quorate topics load`: updates from a file, each acknowledged.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::ValueEnum;
use indicatif::ProgressBar;

use crate::failure::Failure;
use crate::feed::feeder::{FeedOptions, Feeder};
use crate::feed::updates::Updates;
use crate::feed::{DecimalMark, TableOptions, Template};
use crate::profile::ProfileArguments;
use crate::{output, runtime};
use quorate_domain::topic::specification::{Specification, TopicType};
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::ExitCode;

/// As a shell sees a command that Ctrl-C has ended.
const INTERRUPTED: ExitCode = ExitCode(130);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Each line of FILE is {\"topic\": …, \"value\": …}; other fields are ignored. Missing topics are added with \
the type json. Values are stored byte for byte.

The command also reads the output of `topics list --json --values`, `topics history --json`, `topics watch \
--json`, `state --json` and GET /v1/topics, including types, properties and headers. It accepts a JSON array \
too, and with --topic a CSV or TSV table:

  quorate topics load prices.csv --topic 'shop/{city}/{article}'"
)]
pub(super) struct Load {
    /// A file of JSON lines or a table, plain or gzip. Use - for standard input.
    file: PathBuf,
    /// Updates per second. By default, load as fast as the cluster accepts them.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// The maximum number of updates in flight.
    #[arg(long, default_value_t = 512, value_parser = clap::value_parser!(u32).range(1..=1024))]
    window: u32,
    /// Whether slow subscribers may skip values of the topics that this command adds.
    #[arg(long, value_enum, default_value_t = Conflation::Off)]
    conflation: Conflation,
    /// Read a table. Each row becomes a JSON object, and its topic path is this template with the columns in braces
    /// filled in.
    #[arg(long, value_name = "TEMPLATE", value_parser = Template::parse)]
    topic: Option<Template>,
    /// Keep all table cells as strings, including numbers and empty cells.
    #[arg(long, requires = "topic", conflicts_with = "decimal")]
    text: bool,
    /// The table's decimal separator: 1234.5 or 1234,5.
    #[arg(long, value_enum, value_name = "MARK", requires = "topic")]
    decimal: Option<DecimalMark>,
    /// Print the statistics as a JSON object on the last line.
    #[arg(long)]
    json: bool,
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
    let (is_text, decimal) = (load.text, load.decimal);
    let table = load.topic.map(|template| TableOptions { template, is_text, decimal });
    let updates = Updates::open(&load.file, table, &progress);
    let updates = updates.map_err(|error| Failure::usage(error.to_string()))?;
    let client = profile.connect(None).await?;
    let options = FeedOptions {
        rate: load.rate,
        window: load.window,
        specification,
        patience: profile.patience(),
    };
    let mut feeder = Feeder::new(client.clone(), options, acknowledged);
    let outcome = tokio::select! {
        outcome = feeder.run(updates) => outcome.map(|()| ExitCode::DONE),
        // What has been sent is counted, so that the figures are true.
        () = runtime::stop_signal() => feeder.settle().await.map(|()| INTERRUPTED),
    };
    progress.finish_and_clear();
    let now = Clock::system().now();
    let gap = feeder.gap().filter(|_| outcome.is_err());
    let mut report = feeder.tally().report(now);
    if let Some(fields) = report.as_object_mut() {
        fields.insert("sent".into(), feeder.sent().into());
        fields.insert("topics".into(), feeder.topics().into());
        fields.insert("reconnects".into(), client.statistics().reconnects.into());
        if let Some(gap) = gap {
            fields.insert("incomplete_from_line".into(), gap.line.into());
            fields.insert("loaded_after".into(), gap.loaded_after.into());
        }
    }
    client.close().await;
    if load.json {
        output::json(&report);
    } else {
        let tally = feeder.tally();
        output::line(format!(
            "sent {}, acknowledged {} in {:.1} s; topics: {}; acknowledgement p50 {:.1} ms, p99 {:.1} ms",
            feeder.sent(),
            tally.count(),
            tally.seconds(now),
            feeder.topics(),
            tally.latency_ms(0.5),
            tally.latency_ms(0.99),
        ));
    }
    if let Some(gap) = gap {
        output::note(gap.to_string());
    }
    if matches!(outcome, Ok(INTERRUPTED)) {
        output::note("interrupted; to load the rest, run the same command again");
    }
    outcome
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
