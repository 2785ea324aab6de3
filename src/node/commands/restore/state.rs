//! `quorate state`: topics and their values at a point of a node's log or of a backup.

use std::path::{Path, PathBuf};

use serde_json::json;

use super::source::{self, PointArguments, Source, StoreArguments};
use crate::archive::reading::Point;
use crate::{OfflineError, offline};
use quorate_cli::failure::Failure;
use quorate_cli::output;
use quorate_cli::topics::fields::{exported_value, json_headers, value_in_line};
use quorate_domain::machine::Machine;
use quorate_domain::selector::Selector;
use quorate_domain::topic::json::export::{EventHead, Mark};
use quorate_domain::topic::record::Topic;
use quorate_domain::topic::series::events::{Series, SeriesEvent};
use quorate_runtime::supervisor::ExitCode;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "This command replays the log up to the requested point, and does not change any file. In a data directory, \
the newest entry may not be committed yet. `quorate backups removals`, `quorate log explain` and `quorate topics \
history` show which entries changed a topic.

To bring back a branch with its types, properties and time series:
  quorate state s3://backups/prod '?shop//' --at '10m ago' --json | quorate topics load -"
)]
pub struct Arguments {
    /// A node's data directory, a backup file, or a continuous backup (a directory or URL). Use - to read a backup file
    /// from standard input. You can read a data directory while its node is running.
    source: PathBuf,
    /// A topic selector.
    #[arg(default_value = "?.*//")]
    selector: String,
    #[command(flatten)]
    point: PointArguments,
    #[command(flatten)]
    store: StoreArguments,
    /// Print a JSON object for each topic and for each event of a time series, in the format that `quorate topics load` reads.
    #[arg(long)]
    json: bool,
}

pub fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let Arguments { source, selector: text, point, store, json } = arguments;
    let selector = Selector::parse(text).map_err(|error| Failure::usage(error.to_string()))?;
    let point = point.point();
    let state = match Source::of(source) {
        Source::DataDirectory => {
            store.refuse_cluster()?;
            of_node(source, point)?
        }
        Source::File if source != "-" && !source.exists() => {
            let text = format!(
                "{} does not exist; specify a node's data directory or a backup",
                source.display()
            );
            return Err(Failure::usage(text));
        }
        _ => source::read(source, store, point)?.machine,
    };
    let (mut is_empty, mut with_policy) = (true, None);
    for topic in state.topics().iter().filter(|topic| selector.matches(&topic.info().path)) {
        is_empty = false;
        if *json {
            if topic.info().specification.removal().is_some() {
                with_policy.get_or_insert(&topic.info().path);
            }
            print_json(topic, state.topics().is_written(topic.info()));
        } else {
            let value = value_in_line(topic.topic_type(), topic.value().map(|value| &**value));
            output::line(format!("{}  {value}", output::visible(topic.info().path.as_str())));
        }
    }
    let (place, time) = (place(point, state.applied()), output::time(state.wall_time_ms()));
    output::note(format!("{place}, {time}, state hash {:016x}", state.hash()));
    if is_empty {
        output::note(format!(
            "no topic matches {text} at that point; a whole branch is selected with '?BRANCH//'"
        ));
    }
    if let Some(path) = with_policy {
        output::note(format!(
            "warning: topics such as {path} have the property REMOVAL; after a load, a policy that is due or that \
             depends on \"this session\" removes topics again, so check these lines first"
        ));
    }
    Ok(ExitCode::DONE)
}

/// Where a replay to `point` has stopped, for people.
pub(super) fn place(point: Point, entry: u64) -> String {
    match point {
        Point::Before(_) => format!("before {point}"),
        _ => format!("after entry {entry}"),
    }
}

fn of_node(dir: &Path, point: Point) -> anyhow::Result<Machine> {
    let _progress = output::spinner("replaying the log".to_owned());
    let state = match point {
        Point::Newest => offline::state_after(dir, None),
        Point::Entry(entry) => offline::state_after(dir, Some(entry)),
        Point::Time(ms) => quorate_replication::state_at_time(&offline::disk(), dir, ms),
        Point::Before(index) => quorate_replication::state_before(&offline::disk(), dir, index),
    };
    state.map_err(|error| match error {
        OfflineError::NotANode { .. }
        | OfflineError::Clock(_)
        | OfflineError::NoSuchEntry { .. }
        | OfflineError::NoSuchTime { .. } => Failure::usage(error.to_string()),
        error => error.into(),
    })
}

/// `is_written` is false for a topic that a view or a remote server maintains, which `topics load` must skip.
fn print_json(topic: &Topic, is_written: bool) {
    let (path, topic_type) = (topic.info().path.as_str(), topic.topic_type());
    let events = topic.series().filter(|_| is_written).map_or_else(Vec::new, edited);
    let mark = match topic.info().specification.time_series() {
        _ if !is_written => Mark::Derived,
        Some(_) => Mark::Events(events.len() as u64),
        None => Mark::None,
    };
    let (value, version) = (topic.value().map(|value| &**value), topic.version().to_string());
    let head = json!({
        "topic": path, "type": topic_type.name(), "index": version, "version": value.map(|_| &version),
        "properties": topic.info().specification.properties(),
    })
    .to_string();
    output::line(output::visible_json(&format!(
        "{},{}{}{}}}",
        head.strip_suffix('}').unwrap_or(&head),
        exported_value(topic_type, value),
        json_headers(topic.headers()),
        mark.field()
    )));
    let mut times_ms: Vec<u64> = events.iter().map(|(original, _)| original.timestamp_ms).collect();
    quorate_protocol::json::limit_to_next_time(times_ms.iter_mut());
    for ((original, latest), time_ms) in events.into_iter().zip(times_ms) {
        let (sequence, time) = (original.sequence, &output::time(time_ms));
        let head =
            EventHead { path, topic_type, sequence, time, author: &latest.author, edits: None };
        let line = head.line("topic", &exported_value(topic_type, latest.value.as_deref()));
        output::line(output::visible_json(&line));
    }
}

/// Each original event with its latest edit, or with itself. An edit cannot be loaded as such: it would get the current
/// time, and no event with an earlier time could follow it.
fn edited(series: &Series) -> Vec<(&SeriesEvent, &SeriesEvent)> {
    let mut events: Vec<(&SeriesEvent, &SeriesEvent)> = Vec::new();
    for event in series.iter() {
        let Some(original) = event.original else {
            events.push((event, event));
            continue;
        };
        let place = events.binary_search_by_key(&original, |(event, _)| event.sequence);
        if let Some((_, latest)) = place.ok().and_then(|place| events.get_mut(place)) {
            *latest = event;
        }
    }
    events
}
