//! Edit an event of a time series: the edit is an event too.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::append_event::time_series;
use super::publish::{Appending, append, check_writer, fitted};
use crate::command::archive::{Packed, StoredCommand, ValueV1, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::{Access, Target};
use crate::command::{CommandError, Sender};
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::id::SessionId;
use crate::outcome::Rejection;
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::identity::Identity;
use crate::security::permission::Safeguards;
use crate::security::rights::KnownRights;
use crate::session::table::SessionTable;
use crate::topic::headers::Headers;
use crate::topic::path::TopicPath;
use crate::topic::tree::TopicTree;
use crate::topic::value::TypedValue;

/// Edit an event of a time series. Answered with the sequence and time of the edit.
#[derive(Debug, Clone, PartialEq)]
pub struct EditEvent {
    pub path: TopicPath,
    /// The event, which is no edit and is still kept.
    pub original: u64,
    pub value: TypedValue,
}

#[derive(Archive, Serialize)]
struct EditEventV1 {
    path: String,
    original: u64,
    value: ValueV1,
}

impl StoredCommand for EditEvent {
    fn write(&self) -> Packed {
        let (path, value) = (self.path.to_string(), ValueV1::of(&self.value));
        pack(1, &EditEventV1 { path, original: self.original, value })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedEditEventV1 = access(bytes)?;
        Ok(Self {
            path: TopicPath::parse(&archive.path)?,
            original: archive.original.to_native(),
            value: archive.value.read(bytes)?,
        })
    }

    fn sample() -> Self {
        Self { path: samples::path(), original: 3, value: samples::value() }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let (path, original) = (choices.path(), u64::from(choices.below(4)));
        Self { path, original, value: choices.value() }
    }
}

impl CommandRules for EditEvent {
    const SENDER: Sender = Sender::Session;

    fn target(&self) -> Target<'_> {
        Target::Path(&self.path, Access::Edit(&self.value))
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.edits(&self.path, self.original)
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("edit event {} of {}", self.original, self.path)
    }
}

impl EditEvent {
    /// Without `rights` the sender may edit nothing.
    pub(crate) fn apply(
        &self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        rights: &mut KnownRights,
        configuration: &Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let Self { path, original, value } = self;
        let (topic, session) = (time_series(topics, path)?, context.origin.session);
        check_writer(sessions.locks(), path, session, None)?;
        let value = &*fitted(&topic.info().specification, value, context)?;
        let event = topic.series().and_then(|series| series.get(*original));
        if event.is_none_or(|event| event.original.is_some()) {
            return Err(Rejection::NoSuchEvent);
        }
        let author = sessions.principal(session);
        // Its host may not have known the event.
        let profile = sessions.get(session).ok_or(Rejection::PermissionDenied)?.profile();
        let rights = &*rights.of(configuration.security(), Identity::of(profile));
        let editor =
            Authorizer { rights, principal: author, topics, safeguards: Safeguards::all() };
        editor.edits(path, *original).map_err(|_| Rejection::PermissionDenied)?;
        let appending = Appending {
            author,
            timestamp_ms: context.wall_time_ms,
            original: Some(*original),
            headers: &Headers::none(),
            through_stream: false,
        };
        let id = topic.info().id;
        append(topics, context, effects, id, value, &appending)
    }
}
