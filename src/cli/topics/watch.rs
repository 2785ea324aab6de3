//! `quorate topics watch`: events as they happen, one a line.

use anyhow::Context as _;
use futures::future::Either;
use serde_json::{Value, json};
use tokio::sync::watch::Receiver;

use crate::failure::Failure;
use crate::profile::{ProfileArguments, watched};
use crate::{output, runtime};
use quorate_client::{
    Batches, ConnectionState, Event, EventStream, ResetReason, StartFrom, UnsubscribeReason,
};
use quorate_domain::id::{Lineage, Position};
use quorate_domain::topic::specification::TopicType;
use quorate_runtime::supervisor::ExitCode;

use super::fields::{json_headers, json_value, printed_type, value_in_line};

#[expect(clippy::struct_excessive_bools, reason = "each is a switch of the command line")]
#[derive(Debug, clap::Args)]
#[command(
    after_help = "With --json, each line is {\"position\", \"index\", \"ordinal\", \"topic\", \"kind\", \"value\"}; kind is \
one of value, added, removed, subscribed, unsubscribed, reset. Values have
the \"type\" of their topic, and may have \"headers\" and \"transient\": true.
With --topics, the output also lists the topics that existed before the watch began.
Their lines have \"kind\": \"added\" and \"reason\": \"selected\"."
)]
pub(super) struct Watch {
    /// A topic selector. It also matches topics that are added later.
    selector: String,
    /// The node to try first. If it fails, another node is used.
    #[arg(long)]
    node: Option<String>,
    /// Replay past events instead of starting with the current values. Pass `start` for all events in the log, or a
    /// position such as 78.3 for the events after it. A position can also name its lineage, as `LINEAGE:POSITION`.
    ///
    /// To resume an earlier watch, use the position that it printed with its last value. Do not use the position of a
    /// `subscribed` event, which only says when the subscription was made. You can also use a position from
    /// `topics set` or `topics history`. If the topic was added at that position, the replay includes the topic's first
    /// value. With --batches, a replay from a position inside a transaction begins with the whole transaction.
    #[arg(long, value_name = "POSITION", value_parser = start_from)]
    from: Option<StartFrom>,
    /// Print the addition and removal of topics instead of their values.
    #[arg(long, conflicts_with = "from")]
    topics: bool,
    /// Print only whole transactions. An `end` line follows the initial values. After that, an `end` line follows each
    /// transaction or single change.
    #[arg(long)]
    batches: bool,
    /// Exit after this many events. With --batches, count the `end` lines instead.
    #[arg(long)]
    count: Option<u64>,
    /// Print one JSON object per event.
    #[arg(long)]
    json: bool,
    /// Print binary values that are valid UTF-8 as text instead of base64.
    #[arg(long, conflicts_with = "json")]
    text: bool,
}

pub(super) async fn run(profile: &ProfileArguments, watch: Watch) -> anyhow::Result<ExitCode> {
    super::wildcards::check(&watch.selector)?;
    let mut config = profile.configuration()?;
    if let Some(from) = watch.from {
        config = config.from(from);
    }
    let client = profile.connect_with(config, watch.node.as_deref()).await?;
    let events = if watch.topics {
        watched(&client, client.listen(&watch.selector)).await
    } else {
        watched(&client, client.subscribe(&watch.selector)).await
    };
    let mut events = match events.with_context(|| format!("cannot watch {}", watch.selector)) {
        Ok(events) => events,
        Err(error) => {
            client.close().await;
            return Err(error);
        }
    };
    // Scripts can wait for this line before they make a change that must be seen.
    output::note(format!("watching {} on {}", watch.selector, client.node()));
    // Dropping a stream sends a deselection, which is not needed if the session is closed first.
    let mut batches = None;
    let printing = match watch.batches {
        true => Either::Left(print_batches(batches.insert(events.batches()), &watch)),
        false => Either::Right(print(&mut events, &watch)),
    };
    let ended = tokio::select! {
        () = runtime::stop_signal() => None,
        ended = printing => ended,
        () = tell_moves(client.states()) => None,
    };
    client.close().await;
    match ended {
        Some(reason) => Err(Failure::with(ExitCode::CONNECTION, reason)),
        None => Ok(ExitCode::DONE),
    }
}

/// Prints to standard error when the session waits for the cluster, and which node it continues on.
/// Never completes.
async fn tell_moves(mut states: Receiver<ConnectionState>) {
    states.mark_unchanged();
    while states.changed().await.is_ok() {
        let state = states.borrow_and_update().clone();
        if let Some(text) = state_text(&state) {
            output::note(text);
        }
    }
    std::future::pending().await
}

/// A change of the connection as text; its end is reported by the exit code.
#[warn(clippy::wildcard_enum_match_arm)]
fn state_text(state: &ConnectionState) -> Option<String> {
    Some(match state {
        ConnectionState::Connected { node } => format!("{node} serves this session"),
        ConnectionState::Suspended { node, code } => {
            format!("{node} is not accepting commands: {code}; waiting for it, or for another node")
        }
        ConnectionState::Reconnecting => "the node is gone; trying the others".to_owned(),
        ConnectionState::Ended(_) => return None,
        _ => return None,
    })
}

/// Prints events until the requested number; returns why the session ended, if it did before.
async fn print(events: &mut EventStream, watch: &Watch) -> Option<String> {
    let mut left = watch.count.unwrap_or(u64::MAX);
    let mut batch = String::new();
    while left > 0 {
        let Some(event) = events.next().await else {
            let reason = events.ended().map(|ended| ended.to_string());
            return Some(reason.unwrap_or_else(|| "the session has ended".to_owned()));
        };
        let mut next = Some(event);
        let mut skipped_values: u64 = 0;
        // Events that arrived together are printed in one write.
        while let Some(event) = next.take() {
            if let Event::Lagged { skipped, .. } = &event {
                skipped_values = skipped_values.saturating_add(*skipped);
            }
            let line = if watch.json { json_line(&event) } else { text_line(&event, watch.text) };
            if let Some(line) = line {
                batch.push_str(&line);
                batch.push('\n');
                left -= 1;
            }
            if left > 0 && batch.len() < 64 * 1024 {
                next = events.try_next();
            }
        }
        if !batch.is_empty() {
            output::lines(&batch);
            batch.clear();
        }
        // Not on standard output, whose readers rely on the known kinds of lines.
        if skipped_values > 0 {
            output::note(skipped_text(skipped_values));
        }
    }
    None
}

/// Prints whole batches until the requested number; returns why the session ended, if it did before.
async fn print_batches(batches: &mut Batches, watch: &Watch) -> Option<String> {
    let mut left = watch.count.unwrap_or(u64::MAX);
    while left > 0 {
        let Some(batch) = batches.next().await else {
            let reason = batches.ended().map(|ended| ended.to_string());
            return Some(reason.unwrap_or_else(|| "the session has ended".to_owned()));
        };
        let (mut lines, mut end) = (Vec::new(), None);
        for event in &batch {
            if let Event::Lagged { skipped, .. } = event {
                output::note(skipped_text(*skipped));
            }
            let line = if watch.json { json_line(event) } else { text_line(event, watch.text) };
            if line.is_some() || matches!(event, Event::Current { .. }) {
                end = Some(event.position());
            }
            lines.extend(line);
        }
        let Some(end) = end else { continue };
        lines.push(match watch.json {
            true => format!("{},\"value\":null}}", json_head(end, None, "end")),
            false => format!("{end}  end"),
        });
        output::lines(&(lines.join("\n") + "\n"));
        left -= 1;
    }
    None
}

/// The notice of values that conflation has left out.
fn skipped_text(count: u64) -> String {
    let values = if count == 1 { "value" } else { "values" };
    format!("warning: skipped {count} {values}, because topics change faster than this watch reads")
}

/// The word for an event, or none for those that are not printed.
#[warn(clippy::wildcard_enum_match_arm)]
fn kind(event: &Event) -> Option<&'static str> {
    Some(match event {
        Event::Subscribed { .. } => "subscribed",
        Event::Value { .. } => "value",
        Event::Unsubscribed { .. } => "unsubscribed",
        // Readers of the output rely on these words; `reason` distinguishes events that share a
        // word.
        Event::Added { .. } | Event::Selected { .. } => "added",
        Event::Removed { .. } | Event::Deselected { .. } => "removed",
        Event::Reset { .. } => "reset",
        Event::Current { .. }
        | Event::Lagged { .. }
        | Event::Progress { .. }
        | Event::Moved { .. } => return None,
        _ => return None,
    })
}

/// The further fields of an event of its kind.
fn reason(event: &Event) -> Option<&'static str> {
    Some(match event {
        Event::Unsubscribed { reason, .. } => match reason {
            UnsubscribeReason::Requested => "requested",
            UnsubscribeReason::Control => "control",
            UnsubscribeReason::Removed => "removed",
            UnsubscribeReason::Authorization => "authorization",
            UnsubscribeReason::BackPressure => "back-pressure",
            UnsubscribeReason::BranchMappings => "branch-mappings",
            _ => "unknown",
        },
        Event::Reset { reason, .. } => match reason {
            ResetReason::Asked => "asked",
            ResetReason::Purged => "purged",
            ResetReason::OtherLineage => "other-lineage",
            ResetReason::SnapshotInstalled => "snapshot-installed",
            ResetReason::NotIndexed => "not-indexed",
            ResetReason::SelectionsChanged => "selections-changed",
        },
        Event::Selected { .. } => "selected",
        Event::Deselected { .. } => "deselected",
        _ => return None,
    })
}

/// The fields that every line has, as a JSON object without its closing brace.
fn json_head(position: Position, topic: Option<&str>, kind: &str) -> String {
    let mut head = json!({
        "position": position.to_string(),
        "index": position.index.0.to_string(),
        "ordinal": position.ordinal,
        "topic": topic,
        "kind": kind,
    })
    .to_string();
    head.pop();
    head
}

fn json_line(event: &Event) -> Option<String> {
    let topic = event.topic().map(|topic| topic.path.as_str());
    let head = json_head(event.position(), topic, kind(event)?);
    let rest = match event {
        Event::Value { topic, value, headers, transient, .. } => {
            let topic_type = topic.topic_type.unwrap_or(TopicType::Binary);
            let transient = if *transient { ",\"transient\":true" } else { "" };
            let value = json_value(topic_type, value.as_deref());
            let name = Value::from(topic.topic_type.map(TopicType::name));
            format!("\"type\":{name},{value}{}{transient}", json_headers(headers))
        }
        Event::Reset { lineage, .. } => format!("\"value\":null,\"lineage\":\"{lineage}\""),
        Event::Subscribed { topic, .. }
        | Event::Added { topic, .. }
        | Event::Selected { topic, .. } => format!(
            "\"value\":null,\"type\":{}",
            Value::from(topic.topic_type.map(TopicType::name))
        ),
        _ => "\"value\":null".to_owned(),
    };
    let reason = reason(event).map(|reason| format!(",\"reason\":\"{reason}\""));
    let line = format!("{head},{rest}{}}}", reason.unwrap_or_default());
    Some(output::visible_json(&line).into_owned())
}

fn text_line(event: &Event, as_text: bool) -> Option<String> {
    let (position, kind) = (event.position(), kind(event)?);
    let path = output::visible(event.topic().map_or("", |topic| topic.path.as_str()));
    Some(match event {
        Event::Value { topic, value, headers, transient, .. } => {
            let topic_type = topic.topic_type.unwrap_or(TopicType::Binary);
            let bytes = value.as_deref();
            let text = value_in_line(printed_type(topic_type, bytes, as_text), bytes);
            let mut line = format!("{position}  {path}  {text}");
            for (name, text) in headers.iter() {
                line += &format!("  {}={}", output::visible(name), output::visible(text));
            }
            if *transient { line + "  (transient)" } else { line }
        }
        Event::Reset { lineage, .. } => {
            let reason = reason(event).unwrap_or_default();
            // Topics outside of replication have positions of their node.
            let which = if position.index.is_local() { " of this node's topics" } else { "" };
            format!("{position}  {kind}{which} {reason}, lineage {lineage}")
        }
        _ => match reason(event) {
            Some(reason) => format!("{position}  {path}  {kind} {reason}"),
            None => format!("{position}  {path}  {kind}"),
        },
    })
}

fn start_from(text: &str) -> Result<StartFrom, String> {
    if text == "start" {
        return Ok(StartFrom { lineage: None, position: Position::START });
    }
    const REFUSED: &str = "specify `start` or the position of an event, such as 78.3, not a time";
    let (lineage, position) = match text.split_once(':') {
        Some((lineage, position)) => {
            let lineage: Lineage = lineage.parse().map_err(|_| REFUSED)?;
            (Some(lineage), position)
        }
        None => (None, text),
    };
    let position = position.parse().map_err(|_| REFUSED)?;
    Ok(StartFrom { lineage, position })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_named_by_six_words_and_a_reason() {
        let position = Position::START;
        let topic = std::sync::Arc::new(quorate_client::Topic::new(
            quorate_domain::id::TopicId(1),
            quorate_domain::topic::path::TopicPath::parse("a/b").unwrap(),
            Some(TopicType::Json),
            Default::default(),
        ));
        let selected = json_line(&Event::Selected { position, topic: topic.clone() }).unwrap();
        let selected: Value = serde_json::from_str(&selected).unwrap();
        assert_eq!((&selected["kind"], &selected["reason"]), (&json!("added"), &json!("selected")));
        let reason = UnsubscribeReason::BackPressure;
        let gone = json_line(&Event::Unsubscribed { position, topic, reason }).unwrap();
        let gone: Value = serde_json::from_str(&gone).unwrap();
        assert_eq!(gone["reason"], "back-pressure");
        let lineage = Lineage(7);
        let reset = Event::Reset { position, reason: ResetReason::OtherLineage, lineage };
        let reset: Value = serde_json::from_str(&json_line(&reset).unwrap()).unwrap();
        assert_eq!(reset["reason"], "other-lineage");
        assert_eq!(reset["lineage"], "0000000000000007");
    }

    #[test]
    fn starts_are_parsed() {
        assert_eq!(start_from("start").unwrap().position, Position::START);
        let from = start_from("00ab000000000001:78.3.2").unwrap();
        assert_eq!(from.lineage, Some(Lineage(0x00ab_0000_0000_0001)));
        assert_eq!(from.position.to_string(), "78.3.2");
        assert!(start_from("x:1.2").is_err());
        assert!(start_from("2026-12-25T19:00").unwrap_err().ends_with("not a time"));
        assert!(start_from("1.2.3.4").is_err());
    }
}
