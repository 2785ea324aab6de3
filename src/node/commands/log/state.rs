//! `quorate state`: topics and their values after an entry of the log.

use std::path::PathBuf;

use serde_json::json;

use crate::OfflineError;
use quorate_cli::failure::Failure;
use quorate_cli::output;
use quorate_cli::topics::fields::{json_headers, json_value, value_in_line};
use quorate_domain::selector::Selector;
use quorate_runtime::supervisor::ExitCode;

use super::whole_text;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "This command replays the log up to the entry, and does not change any file. `quorate log explain` and \
`quorate topics history` show which entries changed a topic."
)]
pub struct Arguments {
    /// The node's data directory. The node may be running.
    dir: PathBuf,
    /// A topic selector.
    #[arg(default_value = "?.*//")]
    selector: String,
    /// An entry number, or a position such as 78.3, in which case the whole entry is included. The default is the
    /// latest entry, which may not be committed yet.
    #[arg(long, value_name = "POSITION", value_parser = entry)]
    at: Option<u64>,
    /// Print a JSON object for each topic.
    #[arg(long)]
    json: bool,
}

fn entry(text: &str) -> Result<u64, String> {
    let entry = text.split('.').next().unwrap_or(text);
    entry.parse().map_err(|_| "a position is an entry such as 78, or 78.3".to_owned())
}

pub fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let selector = Selector::parse(&arguments.selector);
    let selector = selector.map_err(|error| Failure::usage(error.to_string()))?;
    let state = crate::state_after(&arguments.dir, arguments.at).map_err(|error| match error {
        OfflineError::NotANode { .. } | OfflineError::NoSuchEntry { .. } => {
            Failure::usage(error.to_string())
        }
        error => Failure::with(ExitCode::FAILED, whole_text(&error)),
    })?;
    for topic in state.topics().iter().filter(|topic| selector.matches(&topic.info().path)) {
        let (path, topic_type) = (topic.info().path.as_str(), topic.topic_type());
        let value = topic.value().map(|value| &**value);
        output::line(if arguments.json {
            let version = value.map(|_| topic.version().to_string());
            let head = json!({
                "topic": path, "type": topic_type.name(), "index": topic.version().to_string(),
                "version": version, "properties": topic.info().specification.properties(),
            })
            .to_string();
            let head = head.strip_suffix('}').unwrap_or(&head);
            let headers = json_headers(topic.headers());
            let line = format!("{head},{}{headers}}}", json_value(topic_type, value));
            output::visible_json(&line).into_owned()
        } else {
            format!("{}  {}", output::visible(path), value_in_line(topic_type, value))
        });
    }
    output::note(format!(
        "after entry {}, {}",
        state.applied(),
        output::time(state.wall_time_ms())
    ));
    Ok(ExitCode::DONE)
}
