//! Publish a message: set a topic by its path, or pass a transient value on where there is none.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::add_message_topic::AddMessageTopic;
use super::publish::{announce_last, check_value, check_writer, pass};
use super::set_by_path::SetByPath;
use crate::command::archive::{OptionsV1, Packed, StoredCommand, ValueV1, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::SessionId;
use crate::outcome::{Outcome, Rejection};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::permission::PathPermission;
use crate::session::table::SessionTable;
use crate::session::wills::Will;
use crate::topic::message::{CLEARED, expiring_from, with_header, wrapped};
use crate::topic::path::TopicPath;
use crate::topic::specification::{Specification, TopicType};
use crate::topic::tree::TopicTree;
use crate::topic::update_options::UpdateOptions;
use crate::topic::value::{self, TypedValue};
use crate::views::ViewTable;

/// Publish a message.
#[derive(Debug, Clone, PartialEq)]
pub struct PublishMessage {
    pub update: SetByPath,
    pub options: UpdateOptions,
    /// The client's number of a message that is published once, however often it is sent before its release.
    pub number: Option<u16>,
    /// It is the will of the session, which it deletes. Nothing is published if the leader has done that before.
    pub is_will: bool,
    pub topic: TopicAction,
}

/// What a message does to the existence of its topic. Adding and removing need `MODIFY_TOPIC`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicAction {
    /// Nothing.
    Keep,
    /// Nothing, but the value is converted if it fits the topic's type. In all other cases it is a payload of MQTT, whose
    /// bytes must reach the subscribers unchanged.
    Convert,
    /// Adds it if it is missing: another message may have removed it since the host looked.
    Add {
        /// See [`AddMessageTopic::new`].
        topics_max: u32,
    },
    /// Removes it if a message has added it and no will or view needs it.
    Remove,
}

#[derive(Archive, Serialize)]
struct PublishMessageV1 {
    path: String,
    value: ValueV1,
    options: OptionsV1,
    number: Option<u16>,
    is_will: bool,
}

#[derive(Archive, Serialize)]
struct PublishMessageV2 {
    message: PublishMessageV1,
    /// `None`: it removes its topic.
    topics_max: Option<u32>,
}

/// The version of the archive for [`TopicAction::Convert`], which has the fields of version 1.
pub(crate) const CONVERTING_VERSION: u16 = 3;

impl StoredCommand for PublishMessage {
    const VERSION: u16 = CONVERTING_VERSION;

    fn write(&self) -> Packed {
        let Self { update: SetByPath { path, value }, options, number, is_will, topic } = self;
        let (path, value, options) =
            (path.as_str().to_owned(), ValueV1::of(value), OptionsV1::of(options));
        let message = PublishMessageV1 { path, value, options, number: *number, is_will: *is_will };
        let topics_max = match *topic {
            TopicAction::Keep => return pack(1, &message),
            TopicAction::Convert => return pack(CONVERTING_VERSION, &message),
            TopicAction::Add { topics_max } => Some(topics_max),
            TopicAction::Remove => None,
        };
        pack(2, &PublishMessageV2 { message, topics_max })
    }

    fn read(version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let (message, topic) = match version {
            1 => (access(bytes)?, TopicAction::Keep),
            CONVERTING_VERSION => (access(bytes)?, TopicAction::Convert),
            _ => {
                let ArchivedPublishMessageV2 { message, topics_max } = access(bytes)?;
                let add = topics_max
                    .as_ref()
                    .map(|most| TopicAction::Add { topics_max: most.to_native() });
                (message, add.unwrap_or(TopicAction::Remove))
            }
        };
        let ArchivedPublishMessageV1 { path, value, options, number, is_will } = message;
        Ok(Self {
            update: SetByPath { path: TopicPath::parse(path)?, value: value.read(bytes)? },
            options: options.read()?,
            number: number.as_ref().map(|number| number.to_native()),
            is_will: *is_will,
            topic,
        })
    }

    fn sample() -> Self {
        let update = SetByPath { path: samples::path(), value: samples::value() };
        Self {
            update,
            options: samples::options(),
            number: Some(7),
            is_will: false,
            topic: TopicAction::Keep,
        }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let update = SetByPath { path: choices.path(), value: choices.value() };
        let number = choices.below(4).checked_sub(1).map(u16::from);
        let topic = match choices.below(5) {
            0 => TopicAction::Keep,
            1 => TopicAction::Remove,
            most => TopicAction::Add { topics_max: most.into() },
        };
        Self { update, options: choices.options(), number, is_will: choices.one_in(4), topic }
    }
}

impl CommandRules for PublishMessage {
    const SENDER: Sender = Sender::Session;
    const IS_UPDATE: bool = true;

    fn target(&self) -> Target<'_> {
        self.update.target()
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        self.update.authorize(session)?;
        match self.topic {
            TopicAction::Keep | TopicAction::Convert => Ok(()),
            // That permission was checked when the will was set.
            TopicAction::Remove if self.is_will => Ok(()),
            _ => session.may(PathPermission::ModifyTopic, self.update.path.as_str()),
        }
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("publish a message to {}", self.update.path)
    }
}

impl PublishMessage {
    /// The message that publishes a will. With a wall time, the will's expiry interval starts then.
    #[must_use]
    pub fn of_will(will: &Will, wall_time_ms: Option<u64>) -> Self {
        let mut options = will.options.clone();
        if let Some(headers) = wall_time_ms.and_then(|it| expiring_from(&options.headers, it)) {
            options.headers = headers;
        }
        Self {
            update: SetByPath { path: will.path.clone(), value: will.value.clone() },
            options,
            number: None,
            is_will: true,
            topic: if will.removes_topic { TopicAction::Remove } else { TopicAction::Keep },
        }
    }

    /// The value and the options with which the message is published in this state. Readers of the log rely on
    /// [`may_be_adapted`](crate::topic::message::may_be_adapted) to recognize every change but that of the type.
    pub(super) fn adapted(
        &self,
        topics: &TopicTree,
        sessions: &SessionTable,
        context: &Context,
    ) -> (SetByPath, UpdateOptions) {
        let (mut update, mut options) = (self.update.clone(), self.options.clone());
        let topic = topics.at(&update.path);
        let converts = self.topic == TopicAction::Convert;
        if let Some(value) = topic.and_then(|it| retyped(it.topic_type(), &update.value, converts))
        {
            update.value = value;
        }
        if !context.rules.payloads_are_adapted {
            return (update, options);
        }
        let headers = &mut options.headers;
        let Some(topic) = topic else { return (update, options) };
        let is_of_message = topics.of_messages().principal_of(topic.info().id).is_some();
        // Nobody would learn of the refusal of a will, which was valid when it was set.
        if (is_of_message || self.is_will)
            && let Some(fitting) = wrapped(topic.topic_type(), &update.value, headers)
        {
            (update.value, *headers) = fitting;
        }
        if is_of_message
            && self.topic == TopicAction::Remove
            && sessions.wills().need_topic(&update.path)
            && let Some(marked) = with_header(headers, CLEARED, "1")
        {
            *headers = marked;
        }
        (update, options)
    }

    pub(crate) fn apply(
        &self,
        topics: &mut TopicTree,
        sessions: &mut SessionTable,
        views: &ViewTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let (Self { update, options, number, is_will, topic }, session) =
            (self, context.origin.session);
        let is_known =
            |number| sessions.messaging(session).is_some_and(|it| it.is_unreleased(number));
        if number.is_some_and(is_known) || *is_will && sessions.wills().get(session).is_none() {
            return Ok(Outcome::Unchanged);
        }
        let after =
            |number| sessions.messaging_after(session, |it| it.set_unreleased(number, true));
        let after = number.map(after).transpose()?;
        let topic_type = topics.at(&update.path).map(|topic| topic.topic_type());
        let is_ordinary = topic_type.is_none_or(|it| it == update.value.value_type)
            && *topic != TopicAction::Remove;
        let adapted = (!is_ordinary).then(|| self.adapted(topics, sessions, context));
        let (update, options) = match &adapted {
            Some((update, options)) => (update, options),
            None => (update, options),
        };
        let SetByPath { path, value } = update;
        if *topic == TopicAction::Remove && is_removable(topics, sessions, views, path, context)
            || (options.transient || *is_will) && topic_type.is_none()
        {
            check_writer(sessions.locks(), path, session, None)?;
            publish_last(topics, context, effects, path, value, options)?;
        } else {
            if let TopicAction::Add { topics_max } = *topic
                && topic_type.is_none()
            {
                // A refused message adds nothing.
                check_writer(sessions.locks(), path, session, None)?;
                check_value(&Specification::plain(value.value_type), value)?;
                AddMessageTopic::new(path.clone(), value.value_type, topics_max)
                    .apply(topics, sessions, context, effects)?;
            }
            // The value has been adapted, and readers of the log expect no further change.
            let context = &Context { converts: false, ..*context };
            update.apply(topics, sessions, context, effects, options)?;
        }
        if let Some(after) = after {
            sessions.set_messaging(session, after, None);
        }
        if *is_will {
            // Deleting frees memory, so there is always room for it.
            let _deleted = sessions.set_will(session, None);
        } else if context.rules.messages_overtake_wills {
            sessions.overtake_wills(session, path);
        }
        Ok(Outcome::Done)
    }
}

/// A payload as a value of its topic, if that has another type than its host has expected. With `converts`, a value that
/// fits the type is converted instead.
pub(super) fn retyped(
    value_type: TopicType,
    value: &TypedValue,
    converts: bool,
) -> Option<TypedValue> {
    if converts && let Some(converted) = value.converted(value_type) {
        return Some(converted);
    }
    let has_same_bytes =
        value_type != value.value_type && !value_type.is_number() && !value.value_type.is_number();
    (has_same_bytes && value::check(value_type, value.bytes.as_deref()).is_ok())
        .then(|| TypedValue { value_type, ..value.clone() })
}

/// Whether a message may leave its path without a topic. Views do not pass on the last value of a removed one.
pub(super) fn is_removable(
    topics: &TopicTree,
    sessions: &SessionTable,
    views: &ViewTable,
    path: &TopicPath,
    context: &Context,
) -> bool {
    topics.at(path).is_none_or(|topic| {
        topics.of_messages().principal_of(topic.info().id).is_some()
            && !sessions.wills().need_topic(path)
            && !views.may_select(path, context.work())
    })
}

/// Publishes a value after which its path has no topic.
pub(super) fn publish_last(
    topics: &mut TopicTree,
    context: &Context,
    effects: &mut Effects<'_>,
    path: &TopicPath,
    value: &TypedValue,
    options: &UpdateOptions,
) -> Result<(), Rejection> {
    check_value(&Specification::plain(value.value_type), value)?;
    if let Some(id) = topics.at(path).map(|topic| topic.info().id)
        && let Some(topic) = topics.remove(id)
    {
        if topic.specification.topic_type() == value.value_type {
            announce_last(effects, topic, value, options);
            return Ok(());
        }
        effects.push(Effect::TopicRemoved(topic));
    }
    pass(topics, context, effects, path, value, options)
}
