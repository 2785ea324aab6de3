//! `quorate topics add|set|get|list|remove`: one request and its answer.

use anyhow::Context as _;
use bytes::Bytes;
use serde_json::{Map, Value, json};

use crate::failure::Failure;
use crate::output;
use crate::profile::{ProfileArguments, unseen, watched};
use crate::runtime::with_waiting_notes;
use quorate_client::{
    Answered, Client, ConstraintNode, Detail, ErrorCode, Fetch, FetchLimit, Fetched, FetchedTopic,
    Freshness, PathBound, ReadLevel, RequestError, SeriesExport, SessionlessReader, SetTopic,
};
use quorate_domain::id::Position;
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::json::export::Mark;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::{Specification, TopicType, print_owner};
use quorate_domain::topic::update_options::UpdateOptions;
use quorate_domain::topic::value;
use quorate_domain::views::JsonPatch;
use quorate_runtime::supervisor::ExitCode;

use super::fields::{exported_value, json_headers, printed_type, value_in_line};
use super::{mismatch, series, wildcards};

#[derive(Debug, clap::Args)]
pub(super) struct Add {
    /// The topic path, such as a/b/c.
    path: String,
    /// The topic type: string, json, binary, int64 or double.
    #[arg(value_name = "TYPE")]
    topic_type: TopicType,
    /// A topic property, such as CONFLATION=off. Can be repeated.
    #[arg(long = "property", value_name = "KEY=VALUE", value_parser = property)]
    properties: Vec<(String, String)>,
    /// A principal that may update and remove the topic, regardless of its roles.
    #[arg(long, value_name = "PRINCIPAL")]
    owner: Option<String>,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
}

#[expect(clippy::struct_excessive_bools, reason = "each is a switch of the command line")]
#[derive(Debug, clap::Args)]
pub(super) struct Set {
    /// The topic path.
    path: String,
    /// The value: JSON, a number, a string, or base64 for binary.
    #[arg(required_unless_present = "null", allow_negative_numbers = true)]
    value: Option<String>,
    /// Send the value of a binary topic as UTF-8 text instead of decoding it from base64.
    #[arg(long, conflicts_with = "null")]
    text: bool,
    /// Replace the text of a binary topic with bytes that are not text. The value is in base64.
    #[arg(long, conflicts_with_all = ["null", "text"])]
    base64: bool,
    /// Set the value to null.
    #[arg(long, conflicts_with = "value")]
    null: bool,
    /// Add the topic with this type if it is missing.
    #[arg(long, value_name = "TYPE")]
    add: Option<TopicType>,
    /// A property of the topic that --add creates, such as CONFLATION=off. Can be repeated. An existing topic must have the
    /// same properties.
    #[arg(long = "property", value_name = "KEY=VALUE", value_parser = property, requires = "add")]
    properties: Vec<(String, String)>,
    /// Publish the value even if it equals the current value.
    #[arg(long, conflicts_with = "locked")]
    always: bool,
    /// Send the value to subscribers. The topic keeps its current value, and only the log keeps this one.
    #[arg(long, conflicts_with = "locked")]
    transient: bool,
    /// A header to send with the value, such as content-type=text/csv. Can be repeated.
    #[arg(long = "header", value_name = "KEY=VALUE", value_parser = property, conflicts_with = "locked")]
    headers: Vec<(String, String)>,
    /// When this command runs under `quorate locks run`, set the value only if the lock is still held.
    #[arg(long)]
    locked: bool,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct PatchTopic {
    /// The topic path.
    path: String,
    /// The operations, such as [{"op":"replace","path":"/bid","value":5}].
    patch: String,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct Get {
    /// The topic path.
    path: String,
    /// Print one JSON object with topic, id, type, properties, version and value.
    #[arg(long)]
    json: bool,
    /// Print binary values that are valid UTF-8 as text instead of base64.
    #[arg(long, conflicts_with = "json")]
    text: bool,
    /// The read consistency, which decides how up to date the result must be.
    #[arg(long, value_enum, default_value_t = Reading::Linearizable, value_name = "LEVEL")]
    read: Reading,
    /// Wait until the result includes the write at this position, such as 78.3.
    #[arg(long, value_name = "POSITION")]
    at_least: Option<Position>,
    /// The node to try first. If it fails, another node is used.
    #[arg(long)]
    node: Option<String>,
}

#[derive(Debug, clap::Args)]
#[command(after_help = super::SELECTORS)]
pub(super) struct List {
    /// A topic selector.
    #[arg(default_value = "?.*//")]
    selector: String,
    /// Include the values.
    #[arg(long)]
    values: bool,
    /// Print binary values that are valid UTF-8 as text instead of base64. This implies --values.
    #[arg(long, conflicts_with = "json")]
    text: bool,
    /// Print one JSON object per item. With --values, this is an export for `topics load`, which also has a line for each
    /// event of a time series.
    #[arg(long)]
    json: bool,
    /// The read consistency, which decides how up to date the result must be.
    #[arg(long, value_enum, default_value_t = Reading::Local, value_name = "LEVEL")]
    read: Reading,
    /// Wait until the result includes the write at this position, such as 78.3.
    #[arg(long, value_name = "POSITION")]
    at_least: Option<Position>,
    /// The node to try first. If it fails, another node is used.
    #[arg(long)]
    node: Option<String>,
}

/// How recent an answer must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Reading {
    /// Read the node's own copy of the data, which may lack the latest writes.
    Local,
    /// Include every write that was acknowledged before the read.
    Linearizable,
    /// Read the node's own copy even without a quorum, and report how old it may be. This opens no session.
    Stale,
}

impl Reading {
    fn level(self) -> ReadLevel {
        match self {
            Self::Local => ReadLevel::Local,
            Self::Linearizable => ReadLevel::Linearizable,
            Self::Stale => ReadLevel::Stale,
        }
    }
}

/// Where topics are read: in a session, or without one from any node that answers.
enum Source {
    Session(Box<Client>, Reading),
    Look(Box<SessionlessReader>),
}

impl Source {
    async fn open(
        profile: &ProfileArguments,
        node: Option<&str>,
        reading: Reading,
        at_least: Option<Position>,
    ) -> anyhow::Result<Self> {
        if reading != Reading::Stale {
            let client = profile.connect(node).await?;
            if let Some(Position { index, .. }) = at_least
                && let Err(error) = watched(&client, client.catch_up(index)).await
            {
                client.close().await;
                return Err(error)
                    .with_context(|| format!("the node has not reached position {index}"));
            }
            return Ok(Self::Session(Box::new(client), reading));
        }
        if at_least.is_some() {
            return Err(Failure::usage(
                "--at-least needs a session, which --read stale does not open",
            ));
        }
        if node.is_some() {
            return Err(Failure::usage("--node needs a session, which --read stale does not open"));
        }
        Ok(Self::Look(Box::new(profile.onlooker()?)))
    }

    async fn fetch(&self, fetch: Fetch) -> anyhow::Result<Fetched> {
        match self {
            Self::Session(client, reading) => {
                Ok(watched(client, client.fetch(fetch, reading.level())).await?)
            }
            Self::Look(onlooker) => {
                let waits_for = || "a node that shows its topics".to_owned();
                with_waiting_notes(waits_for, onlooker.fetch(fetch)).await.map_err(unseen)
            }
        }
    }

    async fn close(self) {
        if let Self::Session(client, _) = self {
            client.close().await;
        }
    }
}

/// Warns that the values may be stale.
fn mark(freshness: Freshness) {
    if freshness.stale {
        let age = freshness.age.as_secs_f64();
        output::note(format!("stale: the node sees no quorum, for {age:.1} s"));
    }
}

#[derive(Debug, clap::Args)]
#[command(after_help = super::SELECTORS)]
pub(super) struct Remove {
    /// A topic selector.
    selector: String,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
}

pub(super) async fn add(profile: &ProfileArguments, add: Add) -> anyhow::Result<ExitCode> {
    let path = parse_path(&add.path)?;
    let owner = add.owner.map(|owner| ("OWNER".to_owned(), print_owner(&owner)));
    let specification = Specification::new(add.topic_type, add.properties.into_iter().chain(owner))
        .map_err(|error| Failure::usage(error.to_string()))?;
    let adding = async |client: &Client| {
        let added = watched(client, client.add_topic(&path, &specification)).await;
        let Err(error) = added else { return Ok(added?) };
        let is_other = error.code() == Some(ErrorCode::ExistsMismatch);
        let there = if is_other { client.get(path.clone()).await.ok().flatten() } else { None };
        let what = there.map_or(String::new(), |topic| {
            let pairs = topic.properties.iter().map(|(key, value)| format!(" {key}={value}"));
            let topic_type = topic.topic_type.map_or("other", TopicType::name);
            format!(", which is {topic_type}{}", pairs.collect::<String>())
        });
        Err(anyhow::Error::new(error).context(format!("cannot add {path}{what}")))
    };
    let added = profile.in_session(adding).await?;
    if add.json {
        output::json(&json!({
            "topic": path.as_str(), "id": added.topic.to_string(), "created": added.created,
            "position": added.index.to_string(),
        }));
    } else {
        output::line(if added.created { "created" } else { "exists" });
    }
    Ok(ExitCode::DONE)
}

pub(super) async fn set(profile: &ProfileArguments, set: Set) -> anyhow::Result<ExitCode> {
    let path = parse_path(&set.path)?;
    let constraint = if set.locked { vec![lock_of_environment()?] } else { Vec::new() };
    let (is_transient, as_json) = (set.transient, set.json);
    let setting = async |client: &Client| set_value(client, &path, set, &constraint).await;
    let answered = profile.in_session(setting).await?;
    print_answer(&path, &answered, if is_transient { "sent" } else { "set" }, as_json);
    Ok(ExitCode::DONE)
}

async fn set_value(
    client: &Client,
    path: &TopicPath,
    set: Set,
    constraint: &[ConstraintNode],
) -> anyhow::Result<Answered> {
    let properties = set.properties;
    let specification = set.add.map(|topic_type| Specification::new(topic_type, properties));
    let specification =
        specification.transpose().map_err(|error| Failure::usage(error.to_string()))?;
    let found = find(client, path).await?;
    let topic_type = match (set.add, &found) {
        (_, Some(topic)) => known_type(topic)?,
        (Some(topic_type), None) => topic_type,
        (None, None) => {
            anyhow::bail!("no topic at {path} that you may read; add it first, or use --add TYPE")
        }
    };
    let bytes = set.value.as_ref().map(|text| value_to_set(path, topic_type, text, set.text));
    let bytes = bytes.transpose()?;
    let former = found.as_ref().and_then(|topic| topic.value.as_deref());
    let is_doubtful = topic_type == TopicType::Binary && !set.text && !set.base64;
    if is_doubtful && replaces_text(former, bytes.as_deref()) {
        return Err(Failure::usage(format!(
            "{path} holds text, but the value would be read as base64; add --text to send it as text, or --base64 to send bytes"
        )));
    }
    let value = quorate_client::Value::of_type(topic_type, bytes.as_deref())
        .with_context(|| format!("a {topic_type} topic cannot have the null value"))?;
    let specification = specification.as_ref();
    let headers = Headers::new(set.headers).map_err(|error| Failure::usage(error.to_string()))?;
    let options = UpdateOptions { always: set.always, transient: set.transient, headers };
    let setting = async {
        if options == UpdateOptions::default() {
            client.set_topic(SetTopic { path, specification, constraint, value }).await
        } else {
            // No command both adds a topic and has these options.
            if let Some(specification) = specification {
                client.add_topic(path, specification).await?;
            }
            client.set_existing_with(path, value, options).await
        }
    };
    let answered = watched(client, setting).await;
    let is_unlocked = |error: &RequestError| error.code() == Some(ErrorCode::UnsatisfiedConstraint);
    if set.locked && answered.as_ref().is_err_and(is_unlocked) {
        let name = std::env::var("QUORATE_LOCK").unwrap_or_default();
        anyhow::bail!("cannot set {path}: the lock {name} is no longer held (306)");
    }
    if let (Err(error), Some(topic), Some(wanted)) = (&answered, &found, specification)
        && (error.code() == Some(ErrorCode::ExistsMismatch)
            || error.code() == Some(ErrorCode::IncompatibleValue)
                && wanted.topic_type() != topic_type)
    {
        anyhow::bail!("cannot set {path}: {error}{}", mismatch::explained(topic, wanted));
    }
    answered.with_context(|| format!("cannot set {path}"))
}

/// `is_text`: a binary value is not in base64.
fn value_to_set(
    path: &TopicPath,
    topic_type: TopicType,
    text: &str,
    is_text: bool,
) -> anyhow::Result<Bytes> {
    if topic_type != TopicType::Binary {
        return parse_value(path, topic_type, text);
    }
    if is_text {
        return Ok(Bytes::copy_from_slice(text.as_bytes()));
    }
    parse_value(path, topic_type, text)
        .map_err(|error| Failure::usage(format!("{error}; to send it as text, add --text")))
}

/// Whether readable text is replaced by other bytes. Many words and numbers are valid base64 by chance.
fn replaces_text(former: Option<&[u8]>, next: Option<&[u8]>) -> bool {
    let is_text = |bytes: &[u8]| {
        let is_readable = |letter: char| !letter.is_control() || letter.is_whitespace();
        std::str::from_utf8(bytes).is_ok_and(|text| text.chars().all(is_readable))
    };
    former.is_some_and(|it| !it.is_empty() && is_text(it)) && next.is_some_and(|it| !is_text(it))
}

fn print_answer(path: &TopicPath, answered: &Answered, done: &str, as_json: bool) {
    let changed = answered.detail != Detail::Unchanged;
    if as_json {
        let position = answered.index.to_string();
        output::json(&json!({"topic": path.as_str(), "position": position, "changed": changed}));
    } else {
        output::line(format!("{} {}", answered.index, if changed { done } else { "unchanged" }));
    }
}

pub(super) async fn patch(
    profile: &ProfileArguments,
    patch: PatchTopic,
) -> anyhow::Result<ExitCode> {
    let path = parse_path(&patch.path)?;
    let operations = JsonPatch::parse(patch.patch.as_bytes())
        .map_err(|mistake| Failure::usage(format!("the patch is invalid: {mistake}")))?;
    let patching = async |client: &Client| {
        let answered = watched(client, client.patch(&path, &patch.patch, &[])).await;
        match answered.as_ref().err().and_then(RequestError::code) {
            Some(ErrorCode::Undecodable | ErrorCode::FeatureLevel) => {
                patch_here(client, &path, &operations).await
            }
            _ => answered.map_err(Into::into),
        }
        .with_context(|| format!("cannot patch {path}"))
    };
    let answered = profile.in_session(patching).await?;
    print_answer(&path, &answered, "set", patch.json);
    Ok(ExitCode::DONE)
}

/// Reads, patches and replaces a value, because a cluster below feature level 9 has no command for that.
async fn patch_here(
    client: &Client,
    path: &TopicPath,
    patch: &JsonPatch,
) -> anyhow::Result<Answered> {
    let topic = find(client, path).await?.context("there is no such topic that you may read")?;
    let topic_type = known_type(&topic)?;
    anyhow::ensure!(topic_type == TopicType::Json, "its type is {topic_type}, not json");
    let patched = patch
        .apply(topic.value.as_deref())
        .map_err(|failure| anyhow::anyhow!(patch.explain(failure).unwrap_or_default()))?;
    let constraint = &[ConstraintNode::Version { version: topic.version.unwrap_or_default() }];
    let value = quorate_client::Value::Json(&patched);
    let set = SetTopic { path, specification: None, constraint, value };
    watched(client, client.set_topic(set)).await.map_err(|error| match error.code() {
        Some(ErrorCode::UnsatisfiedConstraint) => anyhow::Error::from(error)
            .context("another client changed the value meanwhile; repeat the command"),
        _ => error.into(),
    })
}

/// The lock under which `quorate locks run` started this command.
fn lock_of_environment() -> anyhow::Result<ConstraintNode> {
    let variable = |name| std::env::var(name).ok();
    let name = variable("QUORATE_LOCK");
    let sequence = variable("QUORATE_LOCK_SEQUENCE").and_then(|text| text.parse::<Position>().ok());
    let constraint =
        |(name, sequence): (_, Position)| ConstraintNode::Locked { name, sequence: sequence.index };
    name.zip(sequence).map(constraint).ok_or_else(|| {
        Failure::usage("--locked works only in commands started by `quorate locks run`")
    })
}

pub(super) async fn get(profile: &ProfileArguments, get: Get) -> anyhow::Result<ExitCode> {
    let path = parse_path(&get.path)?;
    let source = Source::open(profile, get.node.as_deref(), get.read, get.at_least).await?;
    let page = source.fetch(one(&path)).await;
    source.close().await;
    let page = page.context("cannot read the topic")?;
    let freshness = page.freshness;
    let topic = page.topics.into_iter().next();
    let Some(topic) = topic else { anyhow::bail!("no topic at {path}") };
    if get.json {
        let mark = if topic.is_derived { Mark::Derived } else { Mark::None };
        output::line(row(&topic, Some(mark), freshness)?);
    } else {
        mark(freshness);
        let bytes = topic.value.as_deref();
        let text = value::to_text(printed_type(known_type(&topic)?, bytes, get.text), bytes);
        output::line(output::visible_lines(&text));
    }
    Ok(ExitCode::DONE)
}

pub(super) async fn list(profile: &ProfileArguments, list: List) -> anyhow::Result<ExitCode> {
    wildcards::check(&list.selector)?;
    let list = List { values: list.values || list.text, ..list };
    let source = Source::open(profile, list.node.as_deref(), list.read, list.at_least).await?;
    let listed = print_pages(&source, &list).await;
    source.close().await;
    listed.map(|()| ExitCode::DONE)
}

async fn print_pages(source: &Source, list: &List) -> anyhow::Result<()> {
    let mut from = None;
    let mut marked = list.json;
    loop {
        let fetch = Fetch {
            selector: list.selector.clone(),
            from: from.take(),
            values: list.values.then_some(0),
            properties: list.json,
            ..Fetch::default()
        };
        let page = source.fetch(fetch).await.context("cannot list topics")?;
        if !std::mem::replace(&mut marked, true) {
            mark(page.freshness);
        }
        for topic in &page.topics {
            if list.json && list.values {
                let exported = export(source, topic, page.freshness).await;
                exported.with_context(|| format!("cannot export {}", topic.path))?;
                continue;
            }
            output::line(if list.json {
                row(topic, None, page.freshness)?
            } else if list.values {
                let bytes = topic.value.as_deref();
                let text = value_in_line(printed_type(known_type(topic)?, bytes, list.text), bytes);
                format!("{}\t{text}", output::visible(topic.path.as_str()))
            } else {
                output::visible(topic.path.as_str()).into_owned()
            });
        }
        match page.topics.last() {
            Some(last) if page.more => {
                from = Some(PathBound { path: last.path.to_string(), inclusive: false });
            }
            _ => return Ok(()),
        }
    }
}

/// Prints the line of a topic, and those of its events.
async fn export(source: &Source, topic: &FetchedTopic, freshness: Freshness) -> anyhow::Result<()> {
    let print = |mark| row(topic, Some(mark), freshness).map(output::line);
    let client = match source {
        _ if topic.is_derived => return print(Mark::Derived),
        _ if !topic.properties.contains_key("TIME_SERIES") => return print(Mark::None),
        Source::Look(_) => return print(Mark::EventsOmitted),
        Source::Session(client, _) => client,
    };
    let (topic_type, mut is_first) = (known_type(topic)?, true);
    let mut export = SeriesExport::new(topic.path.to_string());
    while !export.is_done() {
        while let Some(read) = export.next_read() {
            match watched(client, client.read_time_series(read, ReadLevel::Local)).await {
                Ok(page) => export.answer(page),
                Err(error) => match error.code() {
                    Some(ErrorCode::PermissionDenied) if export.continues_without_permission() => {}
                    // The series was removed after it had been listed.
                    Some(ErrorCode::NoSuchTopic) => return Ok(()),
                    _ => return Err(error.into()),
                },
            }
        }
        if std::mem::take(&mut is_first) {
            print(Mark::Events(export.count()))?;
        }
        for event in export.take() {
            output::line(series::json_line(&topic.path, topic_type, &event));
        }
    }
    Ok(())
}

pub(super) async fn remove(profile: &ProfileArguments, remove: Remove) -> anyhow::Result<ExitCode> {
    wildcards::check(&remove.selector)?;
    let removing = async |client: &Client| {
        let removed = watched(client, client.remove(&remove.selector)).await;
        let removed = removed.with_context(|| format!("cannot remove {}", remove.selector))?;
        if removed > 0 {
            return Ok((removed, None));
        }
        let fetch = Fetch {
            selector: remove.selector.clone(),
            limit: Some(FetchLimit::First(1)),
            ..Fetch::default()
        };
        let page = watched(client, client.fetch(fetch, ReadLevel::Linearizable)).await?;
        Ok::<_, anyhow::Error>((removed, page.topics.into_iter().next().map(|topic| topic.path)))
    };
    let (removed, left) = profile.in_session(removing).await?;
    if remove.json {
        output::json(&json!({ "removed": removed }));
    } else {
        output::line(format!("removed {removed}"));
    }
    if removed == 0 {
        let selector = &remove.selector;
        output::note(match left {
            Some(path) => format!(
                "{path} was not removed: it is derived by a topic view (`quorate views explain {path}`), it \
                 is copied from a remote server (`quorate remotes list`), a branch mapping shows it there \
                 (`quorate session-trees list`), or you may not remove it"
            ),
            None => format!("nothing matches {selector}: see `quorate topics remove --help`"),
        });
    }
    Ok(ExitCode::DONE)
}

/// The topic at a path with its value, if there is one.
pub(super) async fn find(
    client: &Client,
    path: &TopicPath,
) -> anyhow::Result<Option<FetchedTopic>> {
    let fetched = watched(client, client.fetch(one(path), ReadLevel::Linearizable)).await;
    let page = fetched.context("cannot read the topic")?;
    Ok(page.topics.into_iter().next())
}

/// One topic with all its fields.
fn one(path: &TopicPath) -> Fetch {
    let selector = format!(">{path}");
    Fetch { selector, values: Some(0), properties: true, ..Fetch::default() }
}

/// A topic as one line of JSON; if it was read without a quorum, that is marked, with its age. Only a line with a `mark`
/// has the value.
fn row(topic: &FetchedTopic, mark: Option<Mark>, freshness: Freshness) -> anyhow::Result<String> {
    let topic_type = known_type(topic)?;
    let mut fields = Map::new();
    fields.insert("topic".into(), topic.path.as_str().into());
    fields.insert("id".into(), topic.topic.to_string().into());
    fields.insert("type".into(), topic_type.name().into());
    fields.insert("properties".into(), json!(topic.properties));
    let version = topic.version.map_or(Value::Null, |version| version.to_string().into());
    fields.insert("version".into(), version);
    if freshness.stale {
        fields.insert("stale".into(), true.into());
        let age_ms = u64::try_from(freshness.age.as_millis()).unwrap_or(u64::MAX);
        fields.insert("age_ms".into(), age_ms.into());
    }
    let text = Value::Object(fields).to_string();
    let Some(mark) = mark else { return Ok(output::visible_json(&text).into_owned()) };
    let head = text.strip_suffix('}').unwrap_or(&text);
    let (value, headers) = (topic.value.as_deref(), json_headers(&topic.headers));
    let line = format!("{head},{}{headers}{}}}", exported_value(topic_type, value), mark.field());
    Ok(output::visible_json(&line).into_owned())
}

pub(super) fn known_type(topic: &FetchedTopic) -> anyhow::Result<TopicType> {
    topic
        .topic_type
        .with_context(|| format!("{} has a type that this version does not support", topic.path))
}

pub(super) fn parse_path(text: &str) -> anyhow::Result<TopicPath> {
    TopicPath::parse(text).map_err(|error| Failure::usage(error.to_string()))
}

/// The bytes of a value that is given as text.
pub(super) fn parse_value(
    path: &TopicPath,
    topic_type: TopicType,
    text: &str,
) -> anyhow::Result<Bytes> {
    value::from_text(topic_type, text).map_err(|error| {
        // The shell takes the quotes of "hello".
        let is_bare = topic_type == TopicType::Json && !text.starts_with(['{', '[', '"']);
        let fix = if is_bare {
            "; a JSON string needs both kinds of quotes, as in '\"hello\"'"
        } else {
            ""
        };
        Failure::usage(format!("{path} has the type {topic_type}: {error}{fix}"))
    })
}

fn property(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
    pair.ok_or_else(|| format!("{text:?} is not KEY=VALUE"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_for_a_binary_topic_needs_its_option_and_draws_a_hint_without_it() {
        let path = TopicPath::parse("a/b").unwrap();
        let value = |text, is_text| value_to_set(&path, TopicType::Binary, text, is_text);
        assert_eq!(value("1234", true).unwrap()[..], b"1234"[..]);
        let decoded = value("1234", false).unwrap();
        assert_eq!(decoded[..], [0xd7, 0x6d, 0xf8]);
        assert!(value("22", false).unwrap_err().to_string().ends_with("add --text"));
        let replaces = |former: &[u8], next: &[u8]| replaces_text(Some(former), Some(next));
        assert!(replaces(b"21.5", &decoded));
        assert!(!replaces(b"21.5", b"22") && !replaces(&[0, 1], &decoded));
    }

    #[test]
    fn a_value_that_does_not_fit_is_refused_with_the_topic_and_its_type() {
        let path = TopicPath::parse("a/b").unwrap();
        let refused =
            |topic_type, text| parse_value(&path, topic_type, text).unwrap_err().to_string();
        let bare = refused(TopicType::Json, "hello");
        assert!(bare.starts_with("a/b has the type json: "), "{bare}");
        assert!(bare.ends_with("as in '\"hello\"'"), "{bare}");
        assert!(!refused(TopicType::Json, "{bid:5}").contains("hello"));
        assert!(refused(TopicType::Int64, "x").starts_with("a/b has the type int64: \"x\""));
    }
}
