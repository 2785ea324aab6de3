//! `quorate topics history`: the values that a topic has had.

use std::collections::BTreeMap;

use anyhow::Context as _;
use serde_json::json;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::output;
use crate::profile::{ProfileArguments, watched};
use quorate_client::{Client, HistoryStart, PastUpdate, ReadLevel, UpdatePage};
use quorate_domain::id::Position;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::TopicType;
use quorate_runtime::supervisor::ExitCode;

use super::fields::{json_headers, json_value, printed_type, value_in_line};
use super::manage::parse_path;

#[derive(Debug, clap::Args)]
pub(super) struct History {
    /// The topic path.
    path: String,
    /// Start at a position such as 78.3, or at a time such as 2026-12-31T18:00:00Z. The start is inclusive.
    #[arg(long, value_name = "POSITION|TIME", value_parser = start)]
    from: Option<HistoryStart>,
    /// The maximum number of values to print.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Print the oldest value first instead of the newest.
    #[arg(long)]
    oldest_first: bool,
    /// Print one JSON object per value.
    #[arg(long)]
    json: bool,
    /// Print binary values that are valid UTF-8 as text instead of base64.
    #[arg(long, conflicts_with = "json")]
    text: bool,
    /// The node to try first. If it fails, another node is used.
    #[arg(long)]
    node: Option<String>,
}

pub(super) async fn run(profile: &ProfileArguments, history: History) -> anyhow::Result<ExitCode> {
    let path = parse_path(&history.path)?;
    let client = profile.connect(history.node.as_deref()).await?;
    let printed = print_pages(&client, &path, &history).await;
    client.close().await;
    printed.map(|()| ExitCode::DONE)
}

async fn print_pages(client: &Client, path: &TopicPath, history: &History) -> anyhow::Result<()> {
    let (mut from, mut left) = (history.from, history.limit);
    let mut topic = None;
    // So that the lines can be loaded elsewhere.
    let properties = match history.json {
        true => client.get(path.clone()).await?.map(|topic| topic.properties),
        false => None,
    };
    loop {
        let query = quorate_client::History {
            path: path.to_string(),
            from,
            newest_first: !history.oldest_first,
            limit: Some(left),
        };
        let page = watched(client, client.history_with_headers(query, ReadLevel::Linearizable))
            .await
            .with_context(|| format!("cannot read the history of {path}"))?;
        if *topic.get_or_insert(page.topic) != page.topic {
            anyhow::bail!(
                "{path} was removed and added again, so the rest of its history is unavailable"
            );
        }
        for value in &page.values {
            output::line(match history.json {
                true => json_line(&page, value, path.as_str(), properties.as_ref())?,
                false => text_line(&page, value, path.as_str(), history.text)?,
            });
        }
        left = left.saturating_sub(u32::try_from(page.values.len()).unwrap_or(u32::MAX));
        match page.next {
            Some(next) if left > 0 => from = Some(HistoryStart::Command(next)),
            Some(_) => {
                let limit = history.limit;
                output::note(format!(
                    "{path} may have more than these {limit} values: raise --limit"
                ));
                break;
            }
            None => {
                if let Some(first) = page.purged_before {
                    output::note(format!("values before {first} have been purged from this node"));
                }
                break;
            }
        }
    }
    if left == history.limit && history.from.is_none() {
        output::note(format!(
            "the log has no values of {path}. A topic that is derived by a view has no history; `quorate \
             views explain` shows its source, which does"
        ));
    }
    Ok(())
}

fn known_type(page: &UpdatePage, path: &str) -> anyhow::Result<TopicType> {
    TopicType::from_code(page.topic_type)
        .with_context(|| format!("{path} has a type that this version does not support"))
}

fn text_line(
    page: &UpdatePage,
    historic: &PastUpdate,
    path: &str,
    as_text: bool,
) -> anyhow::Result<String> {
    let bytes = historic.value.as_deref();
    let text = value_in_line(printed_type(known_type(page, path)?, bytes, as_text), bytes);
    let (position, time) = (historic.index, output::time(historic.wall_time_ms));
    Ok(format!("{position}  {time}  {text}"))
}

fn json_line(
    page: &UpdatePage,
    historic: &PastUpdate,
    path: &str,
    properties: Option<&BTreeMap<String, String>>,
) -> anyhow::Result<String> {
    let topic_type = known_type(page, path)?;
    let head = json!({
        "topic": path, "id": page.topic.to_string(), "type": topic_type.name(), "properties": properties,
        "position": historic.index.to_string(), "time": output::time(historic.wall_time_ms),
    })
    .to_string();
    let head = head.strip_suffix('}').unwrap_or(&head);
    let value = json_value(topic_type, historic.value.as_deref());
    let line = format!("{head},{value}{}}}", json_headers(&historic.headers()));
    Ok(output::visible_json(&line).into_owned())
}

fn start(text: &str) -> Result<HistoryStart, String> {
    if let Ok(position) = text.parse::<Position>() {
        return Ok(HistoryStart::Command(position.index));
    }
    let what = "neither a position such as 78.3 nor a time such as 2026-12-31T18:00:00Z";
    wall_time(text).map(HistoryStart::WallTime).map_err(|_| format!("{text:?} is {what}"))
}

/// A time, in milliseconds since 1970.
pub(super) fn wall_time(text: &str) -> Result<u64, String> {
    let time = OffsetDateTime::parse(text, &Rfc3339).ok();
    time.and_then(|time| u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok()).ok_or_else(
        || format!("{text:?} is not a time in 1970 or later, such as 2026-12-31T18:00:00Z"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::id::Index;

    #[test]
    fn a_history_begins_at_a_position_or_a_time() {
        assert_eq!(start("78.3"), Ok(HistoryStart::Command(Index::new(78, 3))));
        assert_eq!(start("78"), Ok(HistoryStart::Command(Index::new(78, 0))));
        assert_eq!(start("1970-01-01T00:00:01.5Z"), Ok(HistoryStart::WallTime(1_500)));
        assert_eq!(start("1970-01-01T01:00:00+01:00"), Ok(HistoryStart::WallTime(0)));
        for text in ["", "yesterday", "1969-01-01T00:00:00Z", "2026-13-01T00:00:00Z"] {
            assert!(start(text).is_err(), "{text}");
        }
    }
}
