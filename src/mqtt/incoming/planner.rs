//! The command of a message or a will, and the topic that has to be added for it. It changes nothing.

use std::collections::BTreeMap;

use super::path_for;
use super::quotas::check_room;
use crate::codec::{Publish, id};
use crate::message;
use crate::reasons::Refusal;
use quorate_domain::command::authorize::authorize;
use quorate_domain::command::{
    AddMessageTopic, Command, PublishMessage, SetByPath, SetWill, TopicAction,
};
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::security::permission::PathPermission;
use quorate_domain::security::rights::Rights;
use quorate_domain::session::wills::Will;
use quorate_domain::topic::message::{KEEPS_TOPIC, with_header};
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::record::Topic;
use quorate_domain::topic::specification::TopicType;
use quorate_domain::topic::update_options::UpdateOptions;
use quorate_domain::topic::value::TypedValue;
use quorate_domain::work_queue::{due_ms, is_cancellation};
use quorate_gateway::context::GatewayContext;
use quorate_protocol::ErrorCode;
use quorate_runtime::config::settings::MissingTopic;

/// Whose message it is.
#[derive(Debug, Clone, Copy)]
pub(super) enum Publisher<'a> {
    Session(SessionId),
    /// A client that has no session yet.
    Candidate {
        principal: &'a str,
        rights: &'a Rights,
    },
}

#[derive(Debug)]
pub(super) struct Planner<'a> {
    pub(super) context: &'a GatewayContext,
    pub(super) view: &'a Machine,
    pub(super) publisher: Publisher<'a>,
    /// Topics whose addition is unanswered, and their types.
    pub(super) adding: &'a BTreeMap<TopicPath, TopicType>,
    /// An empty retained message is unanswered, and may remove a topic.
    pub(super) is_clearing: bool,
}

#[derive(Debug)]
pub(super) struct Planned {
    /// The topic that is added for the command.
    pub(super) addition: Option<(TopicPath, TopicType)>,
    pub(super) command: Command,
}

impl Planner<'_> {
    /// `number` and `sender`: see [`PublishMessage::number`] and [`message::headers_of`].
    pub(super) fn message(
        &self,
        message: &Publish,
        now_ms: u64,
        number: Option<u16>,
        sender: Option<SessionId>,
    ) -> Result<Planned, Refusal> {
        self.plan(message, path_for(message)?, |path, value, topic| {
            let options = options_of(message, &value, topic, Some(now_ms), sender)?;
            let update = SetByPath { path, value };
            let is_will = false;
            Ok(Command::PublishMessage(PublishMessage { update, options, number, is_will, topic }))
        })
    }

    /// Refuses all that the log would refuse in this state, except for a lack of memory.
    pub(super) fn will(
        &self,
        will: &Publish,
        sender: Option<SessionId>,
    ) -> Result<Planned, Refusal> {
        let (path, topics) = (path_for(will)?, self.view.topics());
        self.check_permission(&path)?;
        if topics.remotes().holds(&path)
            || topics.at(&path).is_some_and(|it| it.info().is_reference())
        {
            let text = format!("{path} is written by a topic view or a remote server");
            return Err(Refusal::new(ErrorCode::ReferenceTopic, text));
        }
        if !self.context.replication.switches().topics.contains(&path) {
            return Err(Refusal::new(ErrorCode::OtherLog, "a will requires a replicated topic"));
        }
        let delay_ms = u64::from(will.properties.number(id::WILL_DELAY).unwrap_or(0)) * 1_000;
        let planned = self.plan(will, path, |path, value, topic| {
            // The handshake has accepted the properties without a sender.
            let options = options_of(will, &value, topic, None, sender)
                .or_else(|_| options_of(will, &value, topic, None, None))?;
            let cancels = is_cancellation(&options.headers)
                && self.view.configuration().feature_level() >= FeatureLevel::SAFE_DEFAULTS;
            if !cancels && self.view.queues().selecting(&path).next().is_some() {
                due_ms(&options.headers, self.context.clock.wall_ms())
                    .map_err(|_| Refusal::new(ErrorCode::InvalidDelay, ErrorCode::InvalidDelay))?;
            }
            let removes_topic = topic == TopicAction::Remove;
            let will = Will { path, value, delay_ms, options, removes_topic };
            Ok(Command::SetWill(SetWill { will: Some(will) }))
        })?;
        if let Some((path, topic_type)) = &planned.addition {
            self.authorize(&addition(self.context, path.clone(), *topic_type))?;
            self.as_publisher(|principal, _| check_room(self.context, self.view, principal, path))?;
        }
        Ok(planned)
    }

    /// By default only a retained message adds a topic: others may have names that are never used again.
    fn plan(
        &self,
        message: &Publish,
        path: TopicPath,
        command: impl FnOnce(TopicPath, TypedValue, TopicAction) -> Result<Command, Refusal>,
    ) -> Result<Planned, Refusal> {
        let topic = self.topic_action(message, &path);
        let known = self.view.topic_at(&path).map(Topic::topic_type);
        let known = known.or_else(|| self.adding.get(&path).copied());
        let topic_type = self.type_of(message, known);
        let mut value = message::value_of(topic_type, &message.payload);
        if value.is_none() && self.takes_any_payload(&path, topic_type) {
            // The state machine wraps it, for the type that the topic has by then.
            value = message::value_of(message::type_for(message), &message.payload);
        }
        let missing = match known {
            Some(_) => MissingTopic::Pass,
            None if topic == TopicAction::Remove => MissingTopic::Pass,
            None if message.retain => MissingTopic::Create,
            None => self.context.limits.mqtt.missing_topic,
        };
        if missing != MissingTopic::Pass || value.is_none() {
            self.check_permission(&path)?;
        }
        if missing == MissingTopic::Refuse {
            let text = format!("there is no topic {path}, and mqtt.missing_topic is refuse");
            return Err(Refusal::new(ErrorCode::InvalidPath, text));
        }
        let value = value.ok_or_else(|| {
            let text = format!("the payload is not a valid {topic_type} value for {path}");
            Refusal::new(ErrorCode::IncompatibleValue, text)
        })?;
        let command = command(path.clone(), value, topic)?;
        // A message may remove the topic of a will until the log has that will.
        let may_vanish = matches!(topic, TopicAction::Add { .. }) && self.replaces_will(&command);
        // The message adds its topic too. A separate addition would stay if a full queue refuses the message.
        let may_be_refused =
            matches!((&command, topic), (Command::PublishMessage(_), TopicAction::Add { .. }))
                && self.view.queues().selecting(&path).next().is_some();
        let adds = missing == MissingTopic::Create && !may_be_refused || may_vanish;
        let addition = adds.then_some((path, topic_type));
        Ok(Planned { addition, command })
    }

    /// Whether a command sets a will, other than the delayed will that the session keeps from its former connection.
    fn replaces_will(&self, command: &Command) -> bool {
        let Command::SetWill(SetWill { will: Some(will) }) = command else { return false };
        let Publisher::Session(session) = self.publisher else { return true };
        let former = self.view.sessions().wills().get(session);
        will.delay_ms == 0 || former.is_none_or(|former| *former.will != *will)
    }

    /// The type of a message whose topic has this one now.
    fn type_of(&self, message: &Publish, known: Option<TopicType>) -> TopicType {
        let configured = self.context.limits.mqtt.topic_type;
        // It may add the topic again. If that stays, the state machine converts the value, unless it is empty or a number.
        let may_change = self.is_clearing && configured.is_none() && !message.payload.is_empty();
        let known = known.filter(|known| !may_change || known.is_number());
        known.or(configured).unwrap_or_else(|| message::type_for(message))
    }

    /// Whether the type of a topic was only inferred from its first message. A type that somebody has chosen is enforced.
    fn takes_any_payload(&self, path: &TopicPath, topic_type: TopicType) -> bool {
        let topics = self.view.topics();
        let is_of_message =
            |topic: &Topic| topics.of_messages().principal_of(topic.info().id).is_some();
        self.context.limits.mqtt.topic_type != Some(topic_type)
            && !topic_type.is_number()
            && topics.at(path).is_none_or(is_of_message)
    }

    /// A client that may not update a topic learns neither its type nor that it is missing.
    fn check_permission(&self, path: &TopicPath) -> Result<(), Refusal> {
        let value = TypedValue { value_type: TopicType::String, bytes: None };
        self.authorize(&Command::SetByPath(SetByPath { path: path.clone(), value }))
    }

    fn authorize(&self, command: &Command) -> Result<(), Refusal> {
        self.as_publisher(|principal, rights| {
            authorize(command, rights, principal, self.view.topics())
                .map_err(|denied| Refusal::new(ErrorCode::PermissionDenied, denied))
        })
    }

    /// What a message does to its topic. An empty one clears the retained message \[MQTT-3.3.1-6\].
    fn topic_action(&self, message: &Publish, path: &TopicPath) -> TopicAction {
        let may_modify = || {
            self.as_publisher(
                |_, rights| Ok(rights.may(PathPermission::ModifyTopic, path.as_str())),
            )
        };
        match message.retain && may_modify() == Ok(true) {
            false => TopicAction::Keep,
            true if message.payload.is_empty() => TopicAction::Remove,
            true => TopicAction::Add { topics_max: self.context.limits.mqtt.topics_max },
        }
    }

    /// Asks a question about the principal and the rights of the publisher.
    fn as_publisher<T>(
        &self,
        ask: impl FnOnce(&str, &Rights) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        match self.publisher {
            Publisher::Candidate { principal, rights } => ask(principal, rights),
            Publisher::Session(id) => {
                let ended = || Refusal::new(ErrorCode::PermissionDenied, ErrorCode::NoSuchSession);
                let session = self.view.session(id).ok_or_else(ended)?;
                let rights = self.context.credentials.rights.of(self.view, session);
                ask(session.principal(), &rights)
            }
        }
    }
}

/// The command that adds the topic of a message.
pub(super) fn addition(
    context: &GatewayContext,
    path: TopicPath,
    topic_type: TopicType,
) -> Command {
    Command::AddMessageTopic(AddMessageTopic::new(path, topic_type, context.limits.mqtt.topics_max))
}

fn options_of(
    message: &Publish,
    value: &TypedValue,
    topic: TopicAction,
    now_ms: Option<u64>,
    sender: Option<SessionId>,
) -> Result<UpdateOptions, Refusal> {
    let mut headers = message::headers_of(message, value.value_type, now_ms, sender)
        .map_err(|error| Refusal::new(ErrorCode::ValueTooLarge, error))?;
    if message.retain
        && topic == TopicAction::Keep
        && message.properties.number(id::MESSAGE_EXPIRY).is_some()
    {
        headers = with_header(&headers, KEEPS_TOPIC, "1").ok_or_else(|| {
            Refusal::new(ErrorCode::ValueTooLarge, "the properties are too large")
        })?;
    }
    Ok(UpdateOptions { always: true, transient: !message.retain, headers })
}
