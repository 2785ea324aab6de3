//! Append an event to a time series, with a time of the caller's. Any other update of such a topic appends one too.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::publish::{Appending, append, check_is_written, check_writer, fitted, least_time_ms};
use crate::command::archive::{Packed, StoredCommand, ValueV1, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::{Access, Target};
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision, Effects};
use crate::id::SessionId;
use crate::outcome::Rejection;
use crate::security::authorizer::{Authorizer, Denied};
use crate::session::table::SessionTable;
use crate::topic::headers::Headers;
use crate::topic::path::TopicPath;
use crate::topic::record::Topic;
use crate::topic::tree::TopicTree;
use crate::topic::value::TypedValue;

/// Append an event to a time series. Answered with its sequence and time.
#[derive(Debug, Clone, PartialEq)]
pub struct AppendEvent {
    pub path: TopicPath,
    pub value: TypedValue,
    /// Its time, in milliseconds since 1970, not before that of the newest event unless that one is far ahead; none: now.
    pub timestamp_ms: Option<u64>,
}

#[derive(Archive, Serialize)]
struct AppendEventV1 {
    path: String,
    value: ValueV1,
    timestamp_ms: Option<u64>,
}

impl StoredCommand for AppendEvent {
    fn write(&self) -> Packed {
        let (path, value) = (self.path.to_string(), ValueV1::of(&self.value));
        pack(1, &AppendEventV1 { path, value, timestamp_ms: self.timestamp_ms })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedAppendEventV1 = access(bytes)?;
        Ok(Self {
            path: TopicPath::parse(&archive.path)?,
            value: archive.value.read(bytes)?,
            timestamp_ms: archive.timestamp_ms.as_ref().map(|ms| ms.to_native()),
        })
    }

    fn sample() -> Self {
        let (path, value) = (samples::path(), samples::value());
        Self { path, value, timestamp_ms: Some(0x0102_0304_0506) }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let timestamp_ms = choices.one_in(2).then(|| 1_000_000 + u64::from(choices.byte()) * 100);
        Self { path: choices.path(), value: choices.value(), timestamp_ms }
    }
}

impl CommandRules for AppendEvent {
    const SENDER: Sender = Sender::Session;

    fn target(&self) -> Target<'_> {
        Target::Path(&self.path, Access::Append(&self.value))
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.updates_at(&self.path)
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("append an event to {}", self.path)
    }
}

impl AppendEvent {
    pub(crate) fn apply(
        &self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let topic = time_series(topics, &self.path)?;
        check_writer(sessions.locks(), &self.path, context.origin.session, None)?;
        let value = fitted(&topic.info().specification, &self.value, context)?;
        if self.timestamp_ms.is_some_and(|time_ms| time_ms < least_time_ms(topic, context)) {
            return Err(Rejection::EventTooEarly);
        }
        let appending = Appending {
            author: sessions.principal(context.origin.session),
            timestamp_ms: self.timestamp_ms.unwrap_or(context.wall_time_ms),
            original: None,
            headers: &Headers::none(),
            through_stream: false,
        };
        let id = topic.info().id;
        append(topics, context, effects, id, &value, &appending)
    }
}

/// The time series at a path.
pub(super) fn time_series<'a>(
    topics: &'a TopicTree,
    path: &TopicPath,
) -> Result<&'a Topic, Rejection> {
    let topic = topics.at(path).ok_or(Rejection::NoSuchTopic)?;
    check_is_written(topic.info())?;
    match topic.info().specification.time_series() {
        Some(_) => Ok(topic),
        None => Err(Rejection::NotTimeSeries),
    }
}
