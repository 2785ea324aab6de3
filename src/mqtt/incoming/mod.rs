//! The messages of one client as commands: aliases, topics that are added on the way, and packet identifiers in use.

mod planner;
pub(super) mod publish_rate;
mod quotas;
pub(super) mod refusal_log;
pub(super) mod will;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::planner::{Planned, Planner, Publisher, addition};
use self::refusal_log::{RefusalLog, RefusedClient};
use super::codec::{Publish, Qos, Reason, Version, Violation, id};
use super::commands::Action;
use super::reasons::Refusal;
use super::{message, names};
use crate::MqttFront;
use quorate_domain::command::{Command, ReleaseMessage};
use quorate_domain::id::SessionId;
use quorate_domain::limits::{PATH_BYTES_MAX, VALUE_BYTES_MAX};
use quorate_domain::machine::Machine;
use quorate_domain::session::messaging::Messaging;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::TopicType;
use quorate_gateway::context::GatewayContext;
use quorate_protocol::ErrorCode;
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

    pub(super) fn context(&self) -> &GatewayContext {
        &self.context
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

    pub(super) fn has_refused_filter(&self) -> bool {
        self.has_reported_filter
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

    pub(super) fn wall_ms(&self) -> u64 {
        self.context.clock.wall_ms()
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
        let planned = self.planner(view).message(message, now_ms, number, sender);
        self.actions_of(planned)
    }

    /// The commands of a will.
    pub(super) fn will(&mut self, will: &Publish, view: &Machine) -> Plan {
        // A session that outlasts its connection may have a subscription with No Local when its will is published.
        let sender = self.is_lasting.then_some(self.session);
        let planned = self.planner(view).will(will, sender);
        self.actions_of(planned)
    }

    fn planner<'a>(&'a self, view: &'a Machine) -> Planner<'a> {
        Planner {
            context: &self.context,
            view,
            publisher: Publisher::Session(self.session),
            adding: &self.adding,
            is_clearing: self.clearing > 0,
        }
    }

    fn actions_of(&mut self, planned: Result<Planned, Refusal>) -> Plan {
        match planned {
            Ok(Planned { addition: added, command }) => {
                let addition = added.map(|(path, topic_type)| {
                    self.adding.insert(path.clone(), topic_type);
                    (path.clone(), Action::of(addition(&self.context, path, topic_type)))
                });
                Plan { addition, action: Action::of(command) }
            }
            Err(refusal) => Plan { addition: None, action: Action::Decided(Err(refusal)) },
        }
    }
}

/// The path of a message that may be published.
fn path_for(message: &Publish) -> Result<TopicPath, Refusal> {
    if message.name.starts_with('$') && !names::is_bridge_state(&message.name) {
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
