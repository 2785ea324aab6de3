//! `quorate topics append|edit|series`: the events of a time series.

use anyhow::Context as _;
use serde_json::json;

use crate::output;
use crate::profile::{ProfileArguments, watched};
use quorate_client::{
    AppendedEvent, Client, ReadLevel, SeriesAnchor, SeriesQuery, SeriesRange, SeriesSpan,
    TimeSeriesEvent, TimeSeriesRead, Value,
};
use quorate_domain::topic::json::export::EventHead;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::series::retained_range::duration_ms;
use quorate_domain::topic::specification::TopicType;
use quorate_runtime::supervisor::ExitCode;

use super::fields::{exported_value, value_in_line};
use super::history::wall_time;
use super::manage::{find, known_type, parse_path, parse_value};

#[derive(Debug, clap::Args)]
pub(super) struct Append {
    /// The topic path.
    path: String,
    #[command(flatten)]
    value: NewValue,
    /// The event's time, such as 2026-12-31T18:00:00Z. It must not be earlier than the latest event. The default is
    /// now.
    #[arg(long, value_name = "TIME", value_parser = wall_time)]
    at: Option<u64>,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct Edit {
    /// The topic path.
    path: String,
    /// The number of the event, as `quorate topics series` prints it.
    event: u64,
    #[command(flatten)]
    value: NewValue,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
struct NewValue {
    /// The value: JSON, a number, a string, or base64 for binary.
    #[arg(required_unless_present = "null", allow_negative_numbers = true)]
    value: Option<String>,
    /// Use null as the value.
    #[arg(long, conflicts_with = "value")]
    null: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct Series {
    /// The topic path.
    path: String,
    /// Start at this event number, or at a time such as 2026-12-31T18:00:00Z.
    #[arg(long, value_name = "EVENT|TIME", value_parser = place)]
    from: Option<Place>,
    /// Stop at this event number or time.
    #[arg(long, value_name = "EVENT|TIME", value_parser = place)]
    to: Option<Place>,
    /// Print only the last events. Give a number of events, or a duration such as 10m, which is measured back from the
    /// latest event.
    #[arg(long, value_name = "COUNT|DURATION", value_parser = last, conflicts_with = "from")]
    last: Option<SeriesAnchor>,
    /// Print the events as they were appended, together with their edits. WHICH chooses the edits to print.
    #[arg(long, value_name = "WHICH", num_args = 0..=1, require_equals = true, default_missing_value = "all")]
    edits: Option<Edits>,
    /// Print at most this many events, keeping the latest.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    limit: u32,
    /// Print one JSON object per event.
    #[arg(long)]
    json: bool,
    /// The node to try first. If it fails, another node is used.
    #[arg(long)]
    node: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Edits {
    /// Every edit. Requires the permission QUERY_OBSOLETE_TIME_SERIES_EVENTS.
    All,
    /// The latest edit of each event.
    Latest,
}

/// An event or a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Event(u64),
    Time(u64),
}

pub(super) async fn append(profile: &ProfileArguments, append: Append) -> anyhow::Result<ExitCode> {
    let path = parse_path(&append.path)?;
    let appending = async |client: &Client| {
        let bytes = append.value.bytes_for(client, &path).await?;
        let appended = client.append_event(&path, bytes.as_value()?, append.at);
        watched(client, appended).await.with_context(|| format!("cannot append to {path}"))
    };
    print_event(&path, profile.in_session(appending).await?, append.json);
    Ok(ExitCode::DONE)
}

pub(super) async fn edit(profile: &ProfileArguments, edit: Edit) -> anyhow::Result<ExitCode> {
    let path = parse_path(&edit.path)?;
    let editing = async |client: &Client| {
        let bytes = edit.value.bytes_for(client, &path).await?;
        let edited = client.edit_event(&path, edit.event, bytes.as_value()?);
        let what = || format!("cannot edit event {} of {path}", edit.event);
        watched(client, edited).await.with_context(what)
    };
    print_event(&path, profile.in_session(editing).await?, edit.json);
    Ok(ExitCode::DONE)
}

fn print_event(path: &TopicPath, event: AppendedEvent, as_json: bool) {
    let (time, position) = (output::time(event.timestamp_ms), event.index.to_string());
    if as_json {
        output::json(&json!({
            "topic": path.as_str(), "position": position, "event": event.sequence, "time": time,
        }));
    } else {
        output::line(format!("{position} event {} at {time}", event.sequence));
    }
}

/// The bytes of a value of a topic.
struct TypedBytes {
    topic_type: TopicType,
    bytes: Option<bytes::Bytes>,
}

impl NewValue {
    async fn bytes_for(&self, client: &Client, path: &TopicPath) -> anyhow::Result<TypedBytes> {
        let topic = find(client, path).await?.with_context(|| {
            format!(
                "no topic at {path}; add it first: quorate topics add {path} TYPE --property TIME_SERIES=true \
                 --property 'TIME_SERIES_RETAINED_RANGE=limit 1000'"
            )
        })?;
        let topic_type = known_type(&topic)?;
        let parse = |text: &String| parse_value(path, topic_type, text);
        let bytes = self.value.as_ref().map(parse).transpose()?;
        Ok(TypedBytes { topic_type, bytes })
    }
}

impl TypedBytes {
    fn as_value(&self) -> anyhow::Result<Value<'_>> {
        let value = Value::of_type(self.topic_type, self.bytes.as_deref());
        value.with_context(|| format!("a {} topic cannot have the null value", self.topic_type))
    }
}

pub(super) async fn list(profile: &ProfileArguments, series: Series) -> anyhow::Result<ExitCode> {
    let path = parse_path(&series.path)?;
    let read =
        TimeSeriesRead { path: path.to_string(), query: series.query(), limit: Some(series.limit) };
    let client = profile.connect(series.node.as_deref()).await?;
    let page = watched(&client, client.read_time_series(read, ReadLevel::Linearizable)).await;
    client.close().await;
    let page = page.with_context(|| format!("cannot read the events of {path}"))?;
    let topic_type = TopicType::from_code(page.topic_type)
        .with_context(|| format!("{path} has a type that this version does not support"))?;
    for event in &page.events {
        output::line(match series.json {
            true => json_line(&path, topic_type, event),
            false => text_line(topic_type, event),
        });
    }
    if let Some(first) = page.events.first().filter(|_| !page.is_complete()) {
        let earlier = page.selected.saturating_sub(page.events.len() as u64);
        // Values are in the order of their originals.
        let first = first.original.filter(|_| series.edits.is_none()).unwrap_or(first.sequence);
        let last = first.saturating_sub(1);
        output::note(format!("{earlier} earlier events: --to {last} shows the last of them"));
    }
    Ok(ExitCode::DONE)
}

impl Series {
    fn query(&self) -> SeriesQuery {
        let from = match self.from {
            Some(Place::Event(sequence)) => SeriesAnchor::Sequence(sequence),
            Some(Place::Time(ms)) => SeriesAnchor::Time(ms),
            None => self.last.unwrap_or_default(),
        };
        let to = match self.to {
            Some(Place::Event(sequence)) => SeriesSpan::Sequence(sequence),
            Some(Place::Time(ms)) => SeriesSpan::Time(ms),
            None => SeriesSpan::End,
        };
        let range = SeriesRange { from, to };
        match self.edits {
            None => SeriesQuery::Values(range),
            Some(which) => {
                let (of, all) = (SeriesRange::default(), which == Edits::All);
                SeriesQuery::Edits { of, range, all }
            }
        }
    }
}

fn text_line(topic_type: TopicType, event: &TimeSeriesEvent) -> String {
    let TimeSeriesEvent { sequence, timestamp_ms, author, original, value } = event;
    let time = output::time(*timestamp_ms);
    let text = value_in_line(topic_type, value.as_deref());
    let author = if author.is_empty() { "-" } else { author };
    let edit = original.map_or(String::new(), |original| format!("  (edits {original})"));
    format!("{sequence}  {time}  {}  {text}{edit}", output::visible(author))
}

pub(super) fn json_line(
    path: &TopicPath,
    topic_type: TopicType,
    event: &TimeSeriesEvent,
) -> String {
    let head = EventHead {
        path: path.as_str(),
        topic_type,
        sequence: event.sequence,
        time: &output::time(event.timestamp_ms),
        author: &event.author,
        edits: event.original,
    };
    let line = head.line("topic", &exported_value(topic_type, event.value.as_deref()));
    output::visible_json(&line).into_owned()
}

fn place(text: &str) -> Result<Place, String> {
    match text.parse() {
        Ok(sequence) => Ok(Place::Event(sequence)),
        Err(_) => wall_time(text).map(Place::Time).map_err(|_| {
            format!(
                "{text:?} is neither the number of an event nor a time such as 2026-12-31T18:00:00Z"
            )
        }),
    }
}

fn last(text: &str) -> Result<SeriesAnchor, String> {
    let count = text.parse().ok().map(SeriesAnchor::Last);
    let anchor = count.or_else(|| duration_ms(text).map(SeriesAnchor::LastMs));
    anchor.ok_or_else(|| format!("{text:?} is neither a number nor a duration such as 10m"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_and_durations() {
        assert_eq!(place("78"), Ok(Place::Event(78)));
        assert_eq!(place("1970-01-01T00:00:01.5Z"), Ok(Place::Time(1_500)));
        assert_eq!(last("10"), Ok(SeriesAnchor::Last(10)));
        assert_eq!(last("10m"), Ok(SeriesAnchor::LastMs(600_000)));
        assert!(place("-1").is_err() && place("10m").is_err() && last("m").is_err());
    }
}
