//! The messages of one client as commands: aliases, topics that are added on the way, and packet identifiers in use.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::codec::{Publish, Qos, Reason, Version, Violation, id};
use super::commands::Action;
use super::reasons::Refusal;
use super::{message, names};
use crate::domain::command::authorize::authorize;
use crate::domain::command::{AnyUpdate, Command, SetByPath, UpdateWith};
use crate::domain::id::SessionId;
use crate::domain::limits::{PATH_BYTES_MAX, VALUE_BYTES_MAX};
use crate::domain::machine::Machine;
use crate::domain::topic::path::TopicPath;
use crate::domain::topic::specification::TopicType;
use crate::domain::topic::update_options::UpdateOptions;
use crate::domain::topic::value::TypedValue;
use crate::gateway::context::GatewayContext;
use crate::protocol::ErrorCode;
use crate::protocol::command::{ClientCommand, WireWill};
use crate::protocol::topic::{WireSpecification, WireValue};

/// Messages with QoS 1 or 2 that a client of version 5 may have unacknowledged.
pub(super) const RECEIVE_MAXIMUM: u16 = 64;
/// Topic aliases that a client may use.
pub(super) const ALIASES_MAX: u16 = 16;

/// What is sent for a message or a will.
#[derive(Debug)]
pub(super) struct Plan {
    /// Adds its topic first.
    pub(super) addition: Option<(TopicPath, Action)>,
    pub(super) action: Action,
}

#[derive(Debug)]
pub(super) struct Incoming {
    context: Arc<GatewayContext>,
    session: SessionId,
    aliases: BTreeMap<u32, String>,
    /// Topics whose addition is unanswered, and their types.
    adding: BTreeMap<TopicPath, TopicType>,
    /// Messages with QoS 1 that are not acknowledged.
    unacknowledged: usize,
    /// Messages with QoS 2 that the client has not released.
    unreleased: BTreeSet<u16>,
}

impl Incoming {
    pub(super) fn new(context: &Arc<GatewayContext>, session: SessionId) -> Self {
        Self {
            context: Arc::clone(context),
            session,
            aliases: BTreeMap::new(),
            adding: BTreeMap::new(),
            unacknowledged: 0,
            unreleased: BTreeSet::new(),
        }
    }

    pub(super) fn session(&self) -> SessionId {
        self.session
    }

    /// Gives a message the name of its alias, and counts it. False: it has been received before \[MQTT-4.3.3-10\].
    pub(super) fn admit(
        &mut self,
        message: &mut Publish,
        version: Version,
    ) -> Result<bool, Violation> {
        if let Some(alias) = message.properties.number(id::TOPIC_ALIAS) {
            if !(1..=ALIASES_MAX.into()).contains(&alias) {
                return Err(Violation::new(Reason::INVALID_ALIAS, "an alias is not from 1 to 16"));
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
            return Err(Violation::of_protocol("a message has no name, or an unknown alias"));
        }
        match message.qos {
            Qos::AtMostOnce => return Ok(true),
            Qos::AtLeastOnce => self.unacknowledged += 1,
            Qos::ExactlyOnce if self.unreleased.insert(message.packet_id) => {}
            Qos::ExactlyOnce => return Ok(false),
        }
        let in_flight = self.unacknowledged + self.unreleased.len();
        if version == Version::Five && in_flight > RECEIVE_MAXIMUM.into() {
            let text = "more than 64 messages are unacknowledged";
            return Err(Violation::new(Reason::RECEIVE_MAXIMUM_EXCEEDED, text));
        }
        Ok(true)
    }

    /// A message with QoS 1 has been acknowledged.
    pub(super) fn acknowledged(&mut self) {
        self.unacknowledged = self.unacknowledged.saturating_sub(1);
    }

    pub(super) fn is_unreleased(&self, packet_id: u16) -> bool {
        self.unreleased.contains(&packet_id)
    }

    /// Frees the identifier of a message with QoS 2; false if it is not in use.
    pub(super) fn release(&mut self, packet_id: u16) -> bool {
        self.unreleased.remove(&packet_id)
    }

    /// The addition of a topic has been answered: the state has its result.
    pub(super) fn added(&mut self, path: &TopicPath) {
        self.adding.remove(path);
    }

    /// The commands of a message.
    pub(super) fn publish(&mut self, message: &Publish, view: &Machine, now_ms: u64) -> Plan {
        self.plan(message, view, |path, value| {
            let headers = message::headers_of(message, value.value_type, now_ms)
                .map_err(|error| Refusal::new(ErrorCode::ValueTooLarge, error))?;
            let options = UpdateOptions { always: true, transient: !message.retain, headers };
            let update = AnyUpdate::ByPath(SetByPath { path: path.clone(), value });
            Ok(Action::Update(Command::UpdateWith(UpdateWith { update, options }).encode()))
        })
    }

    /// The commands of a will. It has no delay, since the session ends with its connection.
    pub(super) fn will(&mut self, will: &Publish, view: &Machine) -> Plan {
        self.plan(will, view, |path, TypedValue { value_type, bytes }| {
            if !will.retain {
                let text = "a will has to be retained: it becomes the value of its topic";
                return Err(Refusal::new(ErrorCode::InvalidSpecification, text));
            }
            let value = WireValue { value_type: value_type.code(), bytes };
            let will = Some(WireWill { path: path.to_string(), value, delay_ms: 0 });
            Ok(Action::of(ClientCommand::SetWill { will }))
        })
    }

    fn plan(
        &mut self,
        message: &Publish,
        view: &Machine,
        action: impl FnOnce(&TopicPath, TypedValue) -> Result<Action, Refusal>,
    ) -> Plan {
        let planned = path_for(message).and_then(|path| {
            let known = view.topic_at(&path).map(|topic| topic.topic_type());
            let known = known.or_else(|| self.adding.get(&path).copied());
            let topic_type = known.unwrap_or_else(|| message::type_for(message));
            let value = message::value_of(topic_type, &message.payload);
            if known.is_none() || value.is_none() {
                self.check_permission(&path, view)?;
            }
            let value = value.ok_or_else(|| {
                let text = format!("the payload is no value of the type {topic_type} of {path}");
                Refusal::new(ErrorCode::IncompatibleValue, text)
            })?;
            let action = action(&path, value)?;
            let addition = known.is_none().then(|| self.add(path, topic_type));
            Ok(Plan { addition, action })
        });
        planned.unwrap_or_else(|refusal| Plan {
            addition: None,
            action: Action::Decided(Err(refusal)),
        })
    }

    /// A client that may not update a topic learns neither its type nor that it is missing.
    fn check_permission(&self, path: &TopicPath, view: &Machine) -> Result<(), Refusal> {
        let denied =
            |text: &dyn ToString| Refusal::new(ErrorCode::PermissionDenied, text.to_string());
        let session =
            view.session(self.session).ok_or_else(|| denied(&ErrorCode::NoSuchSession))?;
        let value = TypedValue { value_type: TopicType::String, bytes: None };
        let update = Command::SetByPath(SetByPath { path: path.clone(), value });
        let rights = self.context.rights.of(view, session);
        authorize(&update, &rights, session.principal(), view.topics()).map_err(|it| denied(&it))
    }

    fn add(&mut self, path: TopicPath, topic_type: TopicType) -> (TopicPath, Action) {
        self.adding.insert(path.clone(), topic_type);
        let specification =
            WireSpecification { topic_type: topic_type.code(), properties: BTreeMap::new() };
        let add = ClientCommand::AddTopic { path: path.to_string(), specification };
        (path, Action::of(add))
    }
}

/// The path of a message that may be published.
fn path_for(message: &Publish) -> Result<TopicPath, Refusal> {
    if message.name.starts_with('$') {
        let text = "names that begin with $ are reserved";
        return Err(Refusal::new(ErrorCode::PermissionDenied, text));
    }
    if message.payload.len() > VALUE_BYTES_MAX {
        let text = format!("a payload has at most {VALUE_BYTES_MAX} bytes");
        return Err(Refusal::new(ErrorCode::ValueTooLarge, text));
    }
    names::path_of(&message.name).filter(|_| !message.name.is_empty()).ok_or_else(|| {
        let text = format!("a topic name has 1 to {PATH_BYTES_MAX} bytes");
        Refusal::new(ErrorCode::InvalidPath, text)
    })
}
