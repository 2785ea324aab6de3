//! Edit an event of a time series: the edit is an event too.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::append_event::time_series;
use super::publish::{Appending, append, check_value, check_writer};
use crate::command::archive::{Packed, StoredCommand, ValueV1, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::{Access, Target};
use crate::command::{CommandError, Sender};
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::id::SessionId;
use crate::node::feature_level::FeatureLevel;
use crate::outcome::Rejection;
use crate::security::authorizer::{Authorizer, Denied};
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
    const LEVEL: FeatureLevel = FeatureLevel::VIEWS;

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
        check_value(&topic.info().specification, value)?;
        let event = topic.series().and_then(|series| series.get(*original));
        if event.is_none_or(|event| event.original.is_some()) {
            return Err(Rejection::NoSuchEvent);
        }
        let author = sessions.principal(session);
        // Its host may not have known the event.
        let roles = sessions.get(session).ok_or(Rejection::PermissionDenied)?.roles();
        let rights = &*rights.of(configuration.security(), roles);
        let editor = Authorizer { rights, principal: author, topics };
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixture::{Fixture, ONE, opening, path, string, update, with};
    use crate::command::{ChangeSecurity, Command, OpenSession};
    use crate::effect::Effect;
    use crate::id::Origin;
    use crate::outcome::Outcome;
    use crate::topic::specification::TopicType;

    const EDITOR: SessionId = SessionId(7);

    fn edit(original: u64, value: &str) -> Command {
        Command::EditEvent(EditEvent { path: path("s"), original, value: string(value) })
    }

    fn fixture() -> Fixture {
        let mut fixture = Fixture::newest();
        let roles = vec!["TOPIC_CONTROL".to_owned()];
        fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(EDITOR) }));
        fixture.add("s", with(TopicType::String, &[("TIME_SERIES", "true")]));
        fixture
    }

    #[test]
    fn the_value_is_that_of_the_newest_original_with_its_latest_edit() {
        let mut fixture = fixture();
        let topic = fixture.machine.topic_at(&path("s")).unwrap().info().id;
        fixture.send(ONE, update(topic, "A"));
        fixture.send(ONE, update(topic, "B"));
        let version = fixture.machine.topic(topic).unwrap().version();
        // The edit; the topic's value after it, and whether it was published as such.
        for (number, (original, value, expected, is_transient)) in
            [(0, "X", "B", true), (1, "Y", "Y", false), (0, "Z", "Y", true), (1, "Y", "Y", false)]
                .into_iter()
                .enumerate()
        {
            let (outcome, effects) = fixture.send(EDITOR, edit(original, value));
            let sequence = 2 + number as u64;
            assert!(matches!(outcome, Outcome::Event { sequence: it, .. } if it == sequence));
            let [Effect::Value { value: sent, headers, transient, .. }] = &effects[..] else {
                panic!("{effects:?}")
            };
            assert_eq!((sent.as_deref(), *transient), (Some(value.as_bytes()), is_transient));
            assert_eq!(headers.get("$original"), Some(&*original.to_string()));
            assert_eq!(fixture.text(topic).as_deref(), Some(expected));
            let is_first = number == 0;
            assert_eq!(fixture.machine.topic(topic).unwrap().version() == version, is_first);
        }
        // An edit cannot be edited, nor what is not there.
        for original in [2, 6, u64::MAX] {
            let outcome = fixture.send(EDITOR, edit(original, "x")).0;
            assert_eq!(outcome, Outcome::Rejected(Rejection::NoSuchEvent));
        }
        // Edits drop the oldest events as appends do.
        for _ in 0..5 {
            fixture.send(EDITOR, edit(1, "E"));
        }
        assert_eq!(fixture.send(EDITOR, edit(0, "x")).0, Outcome::Rejected(Rejection::NoSuchEvent));
        assert_eq!(fixture.text(topic).as_deref(), Some("E"));
    }

    #[test]
    fn who_may_edit_only_own_events() {
        let mut fixture = fixture();
        let own = SessionId(8);
        let roles = vec!["OWN".to_owned()];
        fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(own) }));
        let topic = fixture.machine.topic_at(&path("s")).unwrap().info().id;
        fixture.send(own, update(topic, "A"));
        fixture.send(ONE, update(topic, "B"));
        let change = ChangeSecurity {
            expected: 0,
            replaces: false,
            script: "set \"OWN\" default path permissions [EDIT_OWN_TIME_SERIES_EVENTS]".to_owned(),
            ..ChangeSecurity::sample()
        };
        assert_eq!(fixture.cluster(Command::ChangeSecurity(change)).0, Outcome::Done);
        let mut send = |session, original| {
            // As a host that knows the newest rules.
            let known = fixture.machine.session(session).unwrap();
            let role_version = fixture.machine.authority(known);
            let origin = Origin { role_version, ..fixture.origin(session) };
            match fixture.propose(origin, edit(original, "x").encode()).0.outcome {
                Outcome::Event { .. } => Ok(()),
                Outcome::Rejected(reason) => Err(reason),
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(send(own, 0), Ok(()));
        assert_eq!(send(own, 1), Err(Rejection::PermissionDenied), "it is another's");
        assert_eq!(send(ONE, 1), Err(Rejection::PermissionDenied), "its roles allow no edits");
        assert_eq!(send(EDITOR, 0), Ok(()));
    }
}
