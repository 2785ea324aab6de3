//! Publish a message: set a topic by its path, or pass a transient value on where there is none.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::publish::{check_writer, pass};
use super::set_by_path::SetByPath;
use crate::domain::command::archive::{OptionsV1, Packed, StoredCommand, ValueV1, access, pack};
use crate::domain::command::rules::CommandRules;
use crate::domain::command::samples::{self, Choices};
use crate::domain::command::target::Target;
use crate::domain::command::{CommandError, Sender};
use crate::domain::context::{Context, Decision, Effects};
use crate::domain::id::SessionId;
use crate::domain::node::feature_level::FeatureLevel;
use crate::domain::outcome::Outcome;
use crate::domain::security::authorizer::{Authorizer, Denied};
use crate::domain::session::table::SessionTable;
use crate::domain::topic::path::TopicPath;
use crate::domain::topic::tree::TopicTree;
use crate::domain::topic::update_options::UpdateOptions;

/// Publish a message.
#[derive(Debug, Clone, PartialEq)]
pub struct PublishMessage {
    pub update: SetByPath,
    pub options: UpdateOptions,
    /// The client's number of a message that is published once, however often it is sent before its release.
    pub number: Option<u16>,
    /// It is the will of the session, which it deletes. Nothing is published if the leader has done that before.
    pub is_will: bool,
}

#[derive(Archive, Serialize)]
struct PublishMessageV1 {
    path: String,
    value: ValueV1,
    options: OptionsV1,
    number: Option<u16>,
    is_will: bool,
}

impl StoredCommand for PublishMessage {
    fn write(&self) -> Packed {
        let Self { update: SetByPath { path, value }, options, number, is_will } = self;
        let (value, options) = (ValueV1::of(value), OptionsV1::of(options));
        pack(
            1,
            &PublishMessageV1 {
                path: path.as_str().to_owned(),
                value,
                options,
                number: *number,
                is_will: *is_will,
            },
        )
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let ArchivedPublishMessageV1 { path, value, options, number, is_will } = access(bytes)?;
        Ok(Self {
            update: SetByPath { path: TopicPath::parse(path)?, value: value.read(bytes)? },
            options: options.read()?,
            number: number.as_ref().map(|number| number.to_native()),
            is_will: *is_will,
        })
    }

    fn sample() -> Self {
        let update = SetByPath { path: samples::path(), value: samples::value() };
        Self { update, options: samples::options(), number: Some(7), is_will: false }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let update = SetByPath { path: choices.path(), value: choices.value() };
        let number = choices.below(4).checked_sub(1).map(u16::from);
        Self { update, options: choices.options(), number, is_will: choices.one_in(4) }
    }
}

impl CommandRules for PublishMessage {
    const SENDER: Sender = Sender::Session;
    const LEVEL: FeatureLevel = FeatureLevel::CORRECTIONS;

    fn target(&self) -> Target<'_> {
        self.update.target()
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        self.update.authorize(session)
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("publish a message to {}", self.update.path)
    }
}

impl PublishMessage {
    pub(in crate::domain) fn apply(
        &self,
        topics: &mut TopicTree,
        sessions: &mut SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let (Self { update, options, number, is_will }, session) = (self, context.origin.session);
        let is_known =
            |number| sessions.messaging(session).is_some_and(|it| it.is_unreleased(number));
        if number.is_some_and(is_known) || *is_will && sessions.wills().get(session).is_none() {
            return Ok(Outcome::Unchanged);
        }
        let after =
            |number| sessions.messaging_after(session, |it| it.set_unreleased(number, true));
        let after = number.map(after).transpose()?;
        if options.transient && topics.at(&update.path).is_none() {
            check_writer(sessions.locks(), &update.path, session, None)?;
            pass(topics, context, effects, &update.path, &update.value, &options.headers)?;
        } else {
            update.apply(topics, sessions, context, effects, options)?;
        }
        if let Some(after) = after {
            sessions.set_messaging(session, after, None);
        }
        if *is_will {
            // Deleting frees memory, so there is always room for it.
            let _deleted = sessions.set_will(session, None);
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::apply::fixture::{Fixture, ONE, TWO, path, string};
    use crate::domain::command::{Command, ReleaseMessage};
    use crate::domain::effect::Effect;
    use crate::domain::outcome::Rejection;

    fn message(transient: bool, number: Option<u16>) -> Command {
        let update = SetByPath { path: path("t"), value: string("x") };
        let options = UpdateOptions { transient, ..samples::options() };
        Command::PublishMessage(PublishMessage { update, options, number, is_will: false })
    }

    #[test]
    fn a_transient_message_needs_no_topic_and_leaves_none() {
        let mut fixture = Fixture::newest();
        let (_, effects) = fixture.send(ONE, message(true, None));
        assert!(matches!(
            effects[..],
            [Effect::TopicAdded(_), Effect::Value { transient: true, .. }, Effect::TopicRemoved(_)]
        ));
        assert_eq!(fixture.paths(), [""; 0]);
    }

    #[test]
    fn a_will_is_published_only_while_its_session_has_it() {
        let mut fixture = Fixture::newest();
        fixture.send(ONE, Command::SetWill(StoredCommand::sample()));
        let Command::PublishMessage(message) = message(true, None) else { panic!() };
        let will = Command::PublishMessage(PublishMessage { is_will: true, ..message });
        assert_eq!(
            [will.clone(), will].map(|it| fixture.send(ONE, it).0),
            [Outcome::Done, Outcome::Unchanged]
        );
    }

    #[test]
    fn a_number_is_published_once_until_it_is_released() {
        let mut fixture = Fixture::newest();
        // A refused message does not use its number.
        let refused = fixture.send(ONE, message(false, Some(1))).0;
        assert_eq!(refused, Outcome::Rejected(Rejection::NoSuchTopic));
        let release = Command::ReleaseMessage(ReleaseMessage { number: 1 });
        let first = || message(true, Some(1));
        let commands =
            [(ONE, first()), (ONE, first()), (TWO, first()), (ONE, release), (ONE, first())];
        let published = commands.map(|(session, it)| !fixture.send(session, it).1.is_empty());
        assert_eq!(published, [true, false, true, false, true]);
    }
}
