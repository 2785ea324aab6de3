//! Put older events before the events of a time series, as when a removal is undone after the publisher has continued.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::append_event::time_series;
use super::publish::check_writer;
use super::publish::{event_headers, fitted};
use crate::command::archive::{Packed, StoredCommand, ValueV1, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::{Access, Target};
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision};
use crate::id::SessionId;
use crate::limits::PAGE_ITEMS_MAX;
use crate::outcome::Outcome;
use crate::outcome::Rejection;
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::permission::PathPermission;
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;
use crate::topic::tree::TopicTree;
use crate::topic::value::TypedValue;

/// Put events before the first event of a time series, as far as its retained range has room. The existing events get higher
/// sequence numbers. The answer is the new number of the former first event, which equals the number of added events.
#[derive(Debug, Clone, PartialEq)]
pub struct PrependEvents {
    pub path: TopicPath,
    /// Each value with its time, oldest first; at most [`PAGE_ITEMS_MAX`].
    pub events: Vec<(u64, TypedValue)>,
}

#[derive(Archive, Serialize)]
struct PrependEventsV1 {
    path: String,
    events: Vec<EventV1>,
}

#[derive(Archive, Serialize)]
struct EventV1 {
    timestamp_ms: u64,
    value: ValueV1,
}

impl StoredCommand for PrependEvents {
    fn write(&self) -> Packed {
        let events = self
            .events
            .iter()
            .map(|(time, value)| EventV1 { timestamp_ms: *time, value: ValueV1::of(value) });
        pack(1, &PrependEventsV1 { path: self.path.to_string(), events: events.collect() })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedPrependEventsV1 = access(bytes)?;
        let events = archive
            .events
            .iter()
            .map(|it| Ok((it.timestamp_ms.to_native(), it.value.read(bytes)?)));
        Ok(Self {
            path: TopicPath::parse(&archive.path)?,
            events: events.collect::<Result<_, CommandError>>()?,
        })
    }

    fn sample() -> Self {
        Self { path: samples::path(), events: vec![(5, samples::value())] }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { path: choices.path(), events: vec![(choices.byte().into(), choices.value())] }
    }
}

impl CommandRules for PrependEvents {
    const SENDER: Sender = Sender::Session;

    fn target(&self) -> Target<'_> {
        Target::Path(&self.path, Access::Prepend)
    }

    /// It needs the permissions with which the session could remove the series and write it again.
    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        [PathPermission::ModifyTopic, PathPermission::UpdateTopic, PathPermission::ReadTopic]
            .into_iter()
            .try_for_each(|permission| session.may(permission, self.path.as_str()))
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("add {} older events to {}", self.events.len(), self.path)
    }
}

impl PrependEvents {
    pub(crate) fn apply(
        &self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        context: &Context,
    ) -> Decision {
        if self.events.len() > PAGE_ITEMS_MAX {
            return Err(Rejection::TooMany);
        }
        let topic = time_series(topics, &self.path)?;
        let info = topic.info();
        check_writer(sessions.locks(), &self.path, context.origin.session, None)?;
        let mut events = Vec::with_capacity(self.events.len());
        for (time_ms, value) in &self.events {
            events.push((*time_ms, fitted(&info.specification, value, context)?.into_owned()));
        }
        let Some((series, retained)) = topic.series().zip(info.specification.time_series()) else {
            return Ok(Outcome::Unchanged);
        };
        // A series that has dropped its first event would get a gap.
        let Some(timestamp_ms) = series.get(0).map(|first| first.timestamp_ms) else {
            return Ok(Outcome::Unchanged);
        };
        if !self.events.iter().map(|(time, _)| *time).chain([timestamp_ms]).is_sorted() {
            return Err(Rejection::EventTooEarly);
        }
        let author = sessions.principal(context.origin.session);
        let longer = series.with_older(info.id, &retained, author, &events);
        let added = (longer.len() - series.len()) as u64;
        let shown = topic.headers().iter().find(|(name, _)| *name == "$sequence");
        let shown = shown
            .and_then(|(_, number)| longer.get(number.parse::<u64>().ok()?.checked_add(added)?));
        let headers = event_headers(topic.headers(), shown.map(AsRef::as_ref));
        topics.replace_series(info.id, longer, &headers);
        Ok(Outcome::Event { sequence: added, timestamp_ms })
    }
}
