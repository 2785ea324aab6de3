//! What all writers of a value share: the checks, and the publishing.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;

use crate::constraint::{Constraint, TopicView};
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::{SessionId, TopicId};
use crate::limits;
use crate::outcome::{Outcome, Rejection};
use crate::session::locks::LockTable;
use crate::session::table::SessionTable;
use crate::topic::headers::Headers;
use crate::topic::info::TopicInfo;
use crate::topic::path::TopicPath;
use crate::topic::record::{DigestedValue, Topic};
use crate::topic::series::events::{NewEvent, SeriesEvent};
use crate::topic::specification::Specification;
use crate::topic::tree::TopicTree;
use crate::topic::update_options::UpdateOptions;
use crate::topic::value::{TypedValue, own};

/// Whether a topic of this specification may be set to this value. The host has checked the bytes
/// against the claimed type; here the claimed type is compared with the topic's.
pub(super) fn check_value(
    specification: &Specification,
    value: &TypedValue,
) -> Result<(), Rejection> {
    if value.bytes.as_ref().is_some_and(|bytes| bytes.len() > limits::VALUE_BYTES_MAX) {
        return Err(Rejection::ValueTooLarge);
    }
    let null_is_legal = value.bytes.is_some() || specification.topic_type().allows_null();
    if value.value_type != specification.topic_type() || !null_is_legal {
        return Err(Rejection::IncompatibleValue);
    }
    Ok(())
}

/// As [`check_value`], but a value of another type is converted if it fits.
#[inline]
pub(super) fn fitted<'a>(
    specification: &Specification,
    value: &'a TypedValue,
    context: &Context,
) -> Result<Cow<'a, TypedValue>, Rejection> {
    let topic_type = specification.topic_type();
    let value = match value.value_type != topic_type && context.converts {
        true => value.converted(topic_type).map_or(Cow::Borrowed(value), Cow::Owned),
        false => Cow::Borrowed(value),
    };
    check_value(specification, &value).map(|()| value)
}

/// Whether clients write the topic: one that a view has made follows its source.
pub(super) fn check_is_written(topic: &TopicInfo) -> Result<(), Rejection> {
    if topic.is_reference() { Err(Rejection::ReferenceTopic) } else { Ok(()) }
}

/// Whether the headers leave room for those of an event, if the topic is a time series.
pub(super) fn check_headers(
    specification: &Specification,
    headers: &Headers,
) -> Result<(), Rejection> {
    let bytes_max = limits::HEADERS_BYTES_MAX - limits::SERIES_HEADERS_BYTES_MAX;
    match headers.as_bytes().len() > bytes_max && specification.time_series().is_some() {
        true => Err(Rejection::ValueTooLarge),
        false => Ok(()),
    }
}

/// Whether the caller may write the topic at a path: another session may be its exclusive writer. An update under
/// the constraint that this writer's lock is still held comes on its behalf.
pub(super) fn check_writer(
    locks: &LockTable,
    path: &TopicPath,
    caller: SessionId,
    constraint: Option<&Constraint>,
) -> Result<(), Rejection> {
    let Some((name, lock)) = locks.writer_of(path.as_str()) else { return Ok(()) };
    let is_on_behalf =
        || constraint.is_some_and(|constraint| constraint.requires_lock(name, lock.sequence));
    match lock.holder.session == caller || is_on_behalf() {
        true => Ok(()),
        false => Err(Rejection::ExclusiveWriter),
    }
}

/// Whether a constraint holds for the topic at a path; none is: there is no topic.
pub(super) fn check_constraint(
    constraint: &Constraint,
    topic: Option<&Topic>,
    locks: &LockTable,
    context: &Context,
) -> Result<(), Rejection> {
    let view = topic.map(|topic| TopicView {
        topic_type: topic.info().specification.topic_type(),
        value: topic.value().map(Bytes::as_ref),
    });
    let is_held =
        |name: &str, sequence| locks.get(name).is_some_and(|lock| lock.sequence == sequence);
    match constraint.holds_converting(context.converts, view, topic.map(Topic::version), &is_held) {
        true => Ok(()),
        false => Err(Rejection::UnsatisfiedConstraint),
    }
}

/// Sets a checked value. False: it equals the topic's value, so there is no event.
///
/// Any published value that did not come through the topic's newest stream ends that stream, also
/// when the stream's own session wrote it.
pub(super) fn publish(
    topics: &mut TopicTree,
    sessions: &SessionTable,
    context: &Context,
    effects: &mut Effects<'_>,
    id: TopicId,
    value: &TypedValue,
    through_stream: bool,
) -> bool {
    let update = Publication { id, value, through_stream, options: &UpdateOptions::default() };
    publish_with(topics, sessions, context, effects, update)
}

/// A checked value for a topic.
#[derive(Debug)]
pub(super) struct Publication<'a> {
    pub(super) id: TopicId,
    pub(super) value: &'a TypedValue,
    /// Through the topic's newest update stream.
    pub(super) through_stream: bool,
    pub(super) options: &'a UpdateOptions,
}

/// As [`publish`], with options.
pub(super) fn publish_with(
    topics: &mut TopicTree,
    sessions: &SessionTable,
    context: &Context,
    effects: &mut Effects<'_>,
    Publication { id, value, through_stream, options }: Publication<'_>,
) -> bool {
    let Some(topic) = topics.get(id) else { return false };
    let info = topic.info().clone();
    let is_time_series = info.specification.time_series().is_some();
    if is_time_series && !options.transient {
        let appending = Appending {
            author: sessions.principal(context.origin.session),
            timestamp_ms: context.wall_time_ms,
            original: None,
            headers: &options.headers,
            through_stream,
        };
        return append(topics, context, effects, id, value, &appending).is_ok();
    }
    let retained = !info.specification.dont_retain_value();
    let digested = DigestedValue::of(value.bytes.as_ref());
    let UpdateOptions { always, transient, headers } = options;
    let is_equal = topic.has_value(&digested) && topic.headers() == headers;
    let is_repeated = retained && !always && !transient && is_equal;
    if (is_repeated || *transient) && context.rules.every_write_restarts_timer {
        topics.removals_mut().restart(id, context.log_time_ms);
    }
    if is_repeated {
        return false;
    }
    let value = value.bytes.as_deref().map(own);
    if !transient {
        let kept = if retained { value.clone() } else { None };
        topics.publish(id, kept, &digested, headers, context.index, through_stream);
    }
    let headers = match is_time_series {
        true => event_headers(headers, None),
        false => headers.clone(),
    };
    effects.push(Effect::Value { topic: info, value, headers, transient: *transient, dealt: None });
    true
}

/// Publishes a value at a path without a topic: one of the value's type is there for this command only.
pub(super) fn pass(
    topics: &mut TopicTree,
    context: &Context,
    effects: &mut Effects<'_>,
    path: &TopicPath,
    value: &TypedValue,
    options: &UpdateOptions,
) -> Result<(), Rejection> {
    let specification = Specification::plain(value.value_type);
    check_value(&specification, value)?;
    let topic = topics.add(path.clone(), specification, context.index);
    topics.remove(topic.id);
    effects.push(Effect::TopicAdded(topic.clone()));
    announce_last(effects, topic, value, options);
    Ok(())
}

/// The events of a topic that has been removed with its last value.
pub(super) fn announce_last(
    effects: &mut Effects<'_>,
    topic: Arc<TopicInfo>,
    value: &TypedValue,
    options: &UpdateOptions,
) {
    let (value, headers) = (value.bytes.as_deref().map(own), options.headers.clone());
    effects.push(Effect::Value {
        topic: topic.clone(),
        value,
        headers,
        transient: options.transient,
        dealt: None,
    });
    effects.push(Effect::TopicRemoved(topic));
}

/// How an event is appended to a time series.
#[derive(Debug)]
pub(super) struct Appending<'a> {
    /// The caller's principal.
    pub(super) author: &'a str,
    /// Raised to the time that the next event has at least.
    pub(super) timestamp_ms: u64,
    /// The event that it edits.
    pub(super) original: Option<u64>,
    /// What its publisher sends with it.
    pub(super) headers: &'a Headers,
    /// Through the topic's newest update stream.
    pub(super) through_stream: bool,
}

/// Appends a checked value to a time series as an event, and publishes it. The edit of an event before the newest
/// original is transient: the topic keeps its value.
pub(super) fn append(
    topics: &mut TopicTree,
    context: &Context,
    effects: &mut Effects<'_>,
    id: TopicId,
    value: &TypedValue,
    appending: &Appending<'_>,
) -> Decision {
    let &Appending { author, timestamp_ms, original, headers, through_stream } = appending;
    let topic = topics.get(id).ok_or(Rejection::NoSuchTopic)?;
    let (info, series) = (topic.info().clone(), topic.series());
    let is_newest =
        original.is_none() || original == series.and_then(|series| series.newest_original());
    let digested = &DigestedValue::of(value.bytes.as_ref());
    let value = value.bytes.as_deref().map(own);
    let accepted_ms = context.log_time_ms;
    let timestamp_ms = timestamp_ms.max(least_time_ms(topic, context));
    let value_kept = value.clone();
    let event =
        NewEvent { timestamp_ms, accepted_ms, author, original, value: value_kept, digested };
    let event = topics.append_event(id, event).ok_or(Rejection::NotTimeSeries)?;
    let headers = event_headers(headers, Some(&event));
    if is_newest {
        topics.publish(id, value.clone(), digested, &headers, context.index, through_stream);
    }
    effects.push(Effect::Value { topic: info, value, headers, transient: !is_newest, dealt: None });
    Ok(Outcome::Event { sequence: event.sequence, timestamp_ms: event.timestamp_ms })
}

/// The time that the next event of a time series has at least.
pub(super) fn least_time_ms(topic: &Topic, context: &Context) -> u64 {
    let bound_ms = context.wall_time_ms.saturating_add(context.rules.series_ahead_ms_max());
    topic.series().map_or(0, |series| series.least_time_ms(bound_ms))
}

/// The headers of an event, and those of its publisher with other names. None is an event for a transient value.
pub(super) fn event_headers(publisher: &Headers, event: Option<&SeriesEvent>) -> Headers {
    const NAMES: [&str; 4] = ["$sequence", "$timestamp", "$author", "$original"];
    let own = event.map(|event| {
        let texts = [
            Some(event.sequence.to_string()),
            Some(event.timestamp_ms.to_string()),
            Some(event.author.to_string()),
            event.original.map(|original| original.to_string()),
        ];
        NAMES.into_iter().zip(texts).filter_map(|(name, text)| Some((name, text?)))
    });
    let others = publisher.iter().filter(|(name, _)| !NAMES.contains(name));
    let others = others.map(|(name, text)| (name, text.to_owned()));
    let pairs: Vec<_> = own.into_iter().flatten().chain(others).collect();
    // Their length was checked, and all names differ.
    Headers::new(pairs).unwrap_or_default()
}
