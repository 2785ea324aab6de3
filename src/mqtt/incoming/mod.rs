//! The messages of one client as commands: aliases, topics that are added on the way, and packet identifiers in use.

pub(super) mod publish_rate;
mod quotas;
pub(super) mod refusal_log;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::quotas::Quotas;
use self::refusal_log::{RefusalLog, RefusedClient};
use super::codec::{Publish, Qos, Reason, Version, Violation, id};
use super::commands::Action;
use super::reasons::Refusal;
use super::{message, names};
use crate::MqttFront;
use quorate_domain::command::authorize::authorize;
use quorate_domain::command::{
    AddMessageTopic, Command, PublishMessage, ReleaseMessage, SetByPath, SetWill, TopicAction,
};
use quorate_domain::id::SessionId;
use quorate_domain::limits::{PATH_BYTES_MAX, VALUE_BYTES_MAX};
use quorate_domain::machine::Machine;
use quorate_domain::security::permission::PathPermission;
use quorate_domain::session::messaging::Messaging;
use quorate_domain::session::wills::Will;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::TopicType;
use quorate_domain::topic::update_options::UpdateOptions;
use quorate_domain::topic::value::TypedValue;
use quorate_gateway::context::GatewayContext;
use quorate_protocol::ErrorCode;
use quorate_runtime::config::settings::MissingTopic;
use quorate_runtime::simulated_host::{PlantedFault, is_planted};

/// Topic aliases that a client may use.
pub(super) const ALIASES_MAX: u16 = 16;

/// What is sent for a message or a will.
#[derive(Debug)]
pub(super) struct Plan {
    /// Adds its topic.
    pub(super) addition: Option<(TopicPath, Action)>,
    pub(super) action: Action,
}

#[derive(Debug)]
pub(super) struct Incoming {
    context: Arc<GatewayContext>,
    front: Arc<MqttFront>,
    session: SessionId,
    aliases: BTreeMap<u32, String>,
    /// Topics whose addition is unanswered, and their types.
    adding: BTreeMap<TopicPath, TopicType>,
    /// Empty retained messages that are unanswered. Each may remove a topic.
    clearing: usize,
    /// Messages with QoS 2 that the client has not released.
    unreleased: BTreeSet<u16>,
    /// The same of earlier connections. They do not count towards the Receive Maximum.
    unreleased_before: BTreeSet<u16>,
    /// The session records them.
    is_lasting: bool,
    refusal_log: RefusalLog,
    /// The refusal of a message has been logged.
    has_reported_message: bool,
    /// That of a filter has.
    has_reported_filter: bool,
}

impl Incoming {
    /// `lasting`: what the session has recorded, if it may outlast a connection.
    pub(super) fn new(
        context: &Arc<GatewayContext>,
        front: &Arc<MqttFront>,
        session: SessionId,
        lasting: Option<&Messaging>,
        refusal_log: RefusalLog,
    ) -> Self {
        Self {
            context: Arc::clone(context),
            front: Arc::clone(front),
            session,
            aliases: BTreeMap::new(),
            adding: BTreeMap::new(),
            clearing: 0,
            unreleased: BTreeSet::new(),
            unreleased_before: lasting.into_iter().flat_map(Messaging::unreleased).collect(),
            is_lasting: lasting.is_some(),
            refusal_log,
            has_reported_message: false,
            has_reported_filter: false,
        }
    }

    pub(super) fn session(&self) -> SessionId {
        self.session
    }

    pub(super) fn quotas(&self) -> Quotas<'_> {
        Quotas { context: &self.context, session: self.session }
    }

    pub(super) fn receive_maximum(&self) -> u32 {
        self.context.limits.mqtt.receive_maximum
    }

    /// Logs the first refused message of a connection: most devices cannot show the reason.
    pub(super) fn report_message(&mut self, text: &str) {
        if !std::mem::replace(&mut self.has_reported_message, true) {
            self.log_refusal(text);
        }
    }

    /// Logs its first refused filter.
    pub(super) fn report_filter(&mut self, text: &str) {
        if !std::mem::replace(&mut self.has_reported_filter, true) {
            self.log_refusal(text);
        }
    }

    pub(super) fn log_refusal(&self, text: &str) {
        self.refusal_log.write(
            &self.context,
            &self.front,
            RefusedClient::Session(self.session),
            text,
        );
    }

    /// Gives a message the name of its alias, and counts it. False: it has been received before \[MQTT-4.3.3-10\].
    pub(super) fn admit(
        &mut self,
        message: &mut Publish,
        version: Version,
    ) -> Result<bool, Violation> {
        if let Some(alias) = message.properties.number(id::TOPIC_ALIAS) {
            if !(1..=ALIASES_MAX.into()).contains(&alias) {
                return Err(Violation::new(
                    Reason::INVALID_ALIAS,
                    "a topic alias must be from 1 to 16",
                ));
            }
            if message.name.is_empty() {
                message.name = self.aliases.get(&alias).cloned().unwrap_or_default();
            } else {
                // A longer name is refused all the same.
                let kept = message.name.chars().take(PATH_BYTES_MAX + 1).collect();
                self.aliases.insert(alias, kept);
            }
        }
        if message.name.is_empty() {
            return Err(Violation::of_protocol(
                "a message has no topic name, or an unknown topic alias",
            ));
        }
        match message.qos {
            // The bridge of Mosquitto ignores the Receive Maximum. The limit of unanswered commands holds it back.
            Qos::AtMostOnce | Qos::AtLeastOnce => return Ok(true),
            Qos::ExactlyOnce if self.unreleased_before.contains(&message.packet_id) => {
                return Ok(false);
            }
            Qos::ExactlyOnce if self.unreleased.insert(message.packet_id) => {}
            Qos::ExactlyOnce => return Ok(false),
        }
        if version == Version::Five && self.unreleased.len() > self.receive_maximum() as usize {
            let text = "more messages with QoS 2 are unreleased than mqtt.receive_maximum allows";
            return Err(Violation::new(Reason::RECEIVE_MAXIMUM_EXCEEDED, text));
        }
        Ok(true)
    }

    /// An empty retained message has been answered.
    pub(super) fn cleared(&mut self) {
        self.clearing = self.clearing.saturating_sub(1);
    }

    pub(super) fn is_unreleased(&self, packet_id: u16) -> bool {
        self.unreleased.contains(&packet_id) || self.unreleased_before.contains(&packet_id)
    }

    /// Frees the identifier of a message with QoS 2; false if it is not in use.
    pub(super) fn release(&mut self, packet_id: u16) -> bool {
        self.unreleased.remove(&packet_id) || self.unreleased_before.remove(&packet_id)
    }

    /// What has to be in the log before a release is completed: the next message with this identifier is another one.
    pub(super) fn record_release(&self, number: u16) -> Action {
        match self.is_lasting {
            true => Action::of(Command::ReleaseMessage(ReleaseMessage { number })),
            false => Action::Decided(Ok(())),
        }
    }

    /// The addition of a topic has been answered: the state has its result.
    pub(super) fn added(&mut self, path: &TopicPath) {
        self.adding.remove(path);
    }

    /// The commands of a message. `is_own`: a subscription of the client with No Local matches it.
    pub(super) fn publish(
        &mut self,
        message: &Publish,
        view: &Machine,
        now_ms: u64,
        is_own: bool,
    ) -> Plan {
        self.clearing += usize::from(message::clears(message));
        let sender = is_own.then_some(self.session);
        let number = (self.is_lasting
            && message.qos == Qos::ExactlyOnce
            && !is_planted(PlantedFault::ForgetsReceived))
        .then_some(message.packet_id);
        self.plan(message, view, |path, value, topic| {
            let options = options_of(message, &value, Some(now_ms), sender)?;
            let update = SetByPath { path, value };
            Ok(Command::PublishMessage(PublishMessage {
                update,
                options,
                number,
                is_will: false,
                topic,
            }))
        })
    }

    /// The commands of a will.
    pub(super) fn will(&mut self, will: &Publish, view: &Machine) -> Plan {
        let delay_ms = u64::from(will.properties.number(id::WILL_DELAY).unwrap_or(0)) * 1_000;
        let permitted = path_for(will).and_then(|path| self.check_permission(&path, view));
        self.plan(will, view, |path, value, topic| {
            permitted?;
            if view.topic_at(&path).is_some_and(|it| !view.topics().is_written(it.info())) {
                let text = format!("{path} is written by a topic view or a remote server");
                return Err(Refusal::new(ErrorCode::ReferenceTopic, text));
            }
            let options = options_of(will, &value, None, None)?;
            let will = Will {
                path,
                value,
                delay_ms,
                options,
                removes_topic: topic == TopicAction::Remove,
            };
            Ok(Command::SetWill(SetWill { will: Some(will) }))
        })
    }

    /// By default only a retained message adds a topic: others may have names that are never used again.
    fn plan(
        &mut self,
        message: &Publish,
        view: &Machine,
        command: impl FnOnce(TopicPath, TypedValue, TopicAction) -> Result<Command, Refusal>,
    ) -> Plan {
        let planned = path_for(message).and_then(|path| {
            let (mqtt, topic) =
                (&self.context.limits.mqtt, self.topic_action(message, &path, view));
            let known = view.topic_at(&path).map(|topic| topic.topic_type());
            let known = known.or_else(|| self.adding.get(&path).copied());
            let topic_type = self.type_of(message, known);
            let value = message::value_of(topic_type, &message.payload);
            let missing = match known {
                Some(_) => MissingTopic::Pass,
                None if topic == TopicAction::Remove => MissingTopic::Pass,
                None if message.retain => MissingTopic::Create,
                None => mqtt.missing_topic,
            };
            if missing != MissingTopic::Pass || value.is_none() {
                self.check_permission(&path, view)?;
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
            let may_vanish =
                matches!((&command, topic), (Command::SetWill(_), TopicAction::Add { .. }));
            if may_vanish {
                self.quotas().check_room(&path, view)?;
            }
            let addition =
                (missing == MissingTopic::Create || may_vanish).then(|| self.add(path, topic_type));
            Ok(Plan { addition, action: Action::of(command) })
        });
        planned.unwrap_or_else(|refusal| Plan {
            addition: None,
            action: Action::Decided(Err(refusal)),
        })
    }

    /// The type of a message whose topic has this one now.
    fn type_of(&self, message: &Publish, known: Option<TopicType>) -> TopicType {
        let configured = self.context.limits.mqtt.topic_type;
        // It may add the topic again. If that stays, the state machine converts the value, unless it is empty or a number.
        let may_change = self.clearing > 0 && configured.is_none() && !message.payload.is_empty();
        let known = known.filter(|known| !may_change || known.is_number());
        known.or(configured).unwrap_or_else(|| message::type_for(message))
    }

    /// A client that may not update a topic learns neither its type nor that it is missing.
    fn check_permission(&self, path: &TopicPath, view: &Machine) -> Result<(), Refusal> {
        let denied =
            |text: &dyn ToString| Refusal::new(ErrorCode::PermissionDenied, text.to_string());
        let session =
            view.session(self.session).ok_or_else(|| denied(&ErrorCode::NoSuchSession))?;
        let value = TypedValue { value_type: TopicType::String, bytes: None };
        let update = Command::SetByPath(SetByPath { path: path.clone(), value });
        let rights = self.context.credentials.rights.of(view, session);
        authorize(&update, &rights, session.principal(), view.topics()).map_err(|it| denied(&it))
    }

    /// What a message does to its topic. An empty one clears the retained message \[MQTT-3.3.1-6\].
    fn topic_action(&self, message: &Publish, path: &TopicPath, view: &Machine) -> TopicAction {
        let may_modify = |session| {
            self.context
                .credentials
                .rights
                .of(view, session)
                .may(PathPermission::ModifyTopic, path.as_str())
        };
        match message.retain && view.session(self.session).is_some_and(may_modify) {
            false => TopicAction::Keep,
            true if message.payload.is_empty() => TopicAction::Remove,
            true => TopicAction::Add { topics_max: self.context.limits.mqtt.topics_max },
        }
    }

    fn add(&mut self, path: TopicPath, topic_type: TopicType) -> (TopicPath, Action) {
        self.adding.insert(path.clone(), topic_type);
        let add =
            AddMessageTopic::new(path.clone(), topic_type, self.context.limits.mqtt.topics_max);
        (path, Action::of(Command::AddMessageTopic(add)))
    }
}

fn options_of(
    message: &Publish,
    value: &TypedValue,
    now_ms: Option<u64>,
    sender: Option<SessionId>,
) -> Result<UpdateOptions, Refusal> {
    let headers = message::headers_of(message, value.value_type, now_ms, sender)
        .map_err(|error| Refusal::new(ErrorCode::ValueTooLarge, error))?;
    Ok(UpdateOptions { always: true, transient: !message.retain, headers })
}

/// The path of a message that may be published.
fn path_for(message: &Publish) -> Result<TopicPath, Refusal> {
    if message.name.starts_with('$') {
        let text = "names that begin with $ are reserved";
        return Err(Refusal::new(ErrorCode::PermissionDenied, text));
    }
    if message.payload.len() > VALUE_BYTES_MAX {
        let text = format!("a payload can have at most {VALUE_BYTES_MAX} bytes");
        return Err(Refusal::new(ErrorCode::ValueTooLarge, text));
    }
    names::path_of(&message.name)
        .filter(|_| !message.name.is_empty())
        .ok_or_else(|| Refusal::new(ErrorCode::InvalidPath, names::length_rule()))
}
