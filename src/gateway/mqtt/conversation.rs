//! What the packets of one client mean, and what the answers of its session mean for it. No socket and no waiting.

use std::collections::BTreeMap;

use bytes::BytesMut;

use super::codec::{
    Acknowledgement, ClientPacket, FilterOptions, Properties, Publish, Qos, Reason, ServerPacket,
    Step, Version, Violation, id,
};
use super::commands::{Action, Commands};
use super::incoming::{Incoming, Plan};
use super::names;
use super::outgoing::{Outgoing, subscriptions};
use super::reasons::{self, Refusal};
use crate::domain::id::Index;
use crate::domain::machine::Machine;
use crate::domain::topic::path::TopicPath;
use crate::gateway::session::service::End;
use crate::protocol::ErrorCode;
use crate::telemetry::event;

/// Characters of an explanation that a client is sent.
const EXPLANATION_LETTERS_MAX: usize = 1_024;

/// How a connection ends once its commands have been answered.
#[derive(Debug)]
pub(super) struct Exit {
    pub(super) end: End,
    /// For a DISCONNECT.
    pub(super) reason: Option<(Reason, String)>,
}

impl Exit {
    /// Without a packet; the will is published.
    pub(super) const LOST: Self = Self { end: End::Lost, reason: None };

    /// The node ends the connection; the will is published.
    pub(super) fn by_node(reason: Reason, text: impl ToString) -> Self {
        Self { end: End::Lost, reason: Some((reason, text.to_string())) }
    }
}

impl From<Violation> for Exit {
    fn from(Violation { reason, text }: Violation) -> Self {
        let end = End::Violation(ErrorCode::Malformed, text.to_owned());
        Self { end, reason: Some((reason, text.to_owned())) }
    }
}

/// What follows the result of an action.
#[derive(Debug)]
pub(super) enum Purpose {
    /// CONNACK with these properties.
    Connect(Box<Properties>),
    /// Nothing yet: a message or a will to this new topic follows.
    Addition(TopicPath),
    /// PUBACK or PUBREC, if any. `is_own`: a subscription with No Local matches the message.
    Message { qos: Qos, packet_id: u16, is_own: bool },
    /// PUBREC for a further copy of a message, unless the first was refused.
    Repeated(u16),
    /// This packet, in its turn.
    Answer(Acknowledgement),
    /// One reason of SUBACK.
    Subscribe(Box<(String, u64, FilterOptions)>),
    /// One reason of UNSUBACK.
    Unsubscribe(String),
    /// This reason of either.
    Reason(Reason),
    /// SUBACK or UNSUBACK with the reasons so far.
    Filters { packet_id: u16, is_subscribe: bool },
}

/// What the CONNECT of a client says of the packets that it takes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Format {
    pub(super) version: Version,
    pub(super) packet_bytes_max: usize,
    /// Other packets than CONNACK and DISCONNECT may explain a failure.
    pub(super) wants_problems: bool,
}

impl Format {
    pub(super) fn put(self, output: &mut BytesMut, packet: &ServerPacket, explanation: &str) {
        let is_explained = self.wants_problems
            || matches!(packet, ServerPacket::Connected(..) | ServerPacket::Disconnect(_));
        let letters = explanation.chars().filter(|letter| is_explained && !letter.is_control());
        let explanation: String = letters.take(EXPLANATION_LETTERS_MAX).collect();
        packet.put(output, self.version, &explanation, self.packet_bytes_max);
    }
}

#[derive(Debug)]
pub(super) struct Conversation {
    pub(super) format: Format,
    pub(super) commands: Commands<Purpose>,
    pub(super) outgoing: Outgoing,
    incoming: Incoming,
    /// CONNECT, SUBSCRIBE or UNSUBSCRIBE is unanswered. No packet is read and no message sent meanwhile, so that later
    /// packets meet its result.
    is_changing: bool,
    /// CONNACK has accepted the client.
    pub(super) is_accepted: bool,
    /// Of the filters of the unanswered packet so far.
    reasons: Vec<Reason>,
    /// Why the addition before the next result, or the last of those filters, was refused.
    refusal: Option<Refusal>,
    /// The newest command that has been answered.
    answered: Index,
    /// The principal, until a refusal has been logged.
    unreported: Option<Box<str>>,
}

impl Conversation {
    /// `accepted` are the properties of the CONNACK, which is sent when the will has been recorded.
    pub(super) fn new(
        format: Format,
        incoming: Incoming,
        outgoing: Outgoing,
        will: Option<&Publish>,
        accepted: Properties,
        view: &Machine,
    ) -> Self {
        let session = view.session(incoming.session());
        let mut new = Self {
            unreported: session.map(|session| session.principal().into()),
            format,
            commands: Commands::new(),
            outgoing,
            incoming,
            is_changing: true,
            is_accepted: false,
            reasons: Vec::new(),
            refusal: None,
            answered: Index::default(),
        };
        let nothing = Plan { addition: None, action: Action::Decided(Ok(())) };
        let plan = will.map_or(nothing, |will| new.incoming.will(will, view));
        new.carry_out(plan, Purpose::Connect(Box::new(accepted)));
        new
    }

    pub(super) fn is_changing(&self) -> bool {
        self.is_changing
    }

    /// The newest answered command, while there are unanswered ones.
    pub(super) fn answered_until(&self) -> Option<Index> {
        (!self.commands.is_empty()).then_some(self.answered)
    }

    /// Takes the next packet of the client.
    ///
    /// # Errors
    /// [`Exit`]: it is the last.
    pub(super) fn take(
        &mut self,
        packet: ClientPacket,
        view: &Machine,
        now_ms: u64,
        output: &mut BytesMut,
    ) -> Result<(), Exit> {
        match packet {
            ClientPacket::Connect(_) => {
                return Err(Violation::of_protocol("a second CONNECT").into());
            }
            ClientPacket::Publish(message) => self.publish(message, view, now_ms)?,
            ClientPacket::Acknowledgement(Acknowledgement {
                step: Step::Released,
                packet_id,
                ..
            }) => {
                let is_known = self.incoming.release(packet_id);
                let reason = if is_known { Reason::SUCCESS } else { Reason::PACKET_ID_NOT_FOUND };
                let answer = Acknowledgement { step: Step::Completed, packet_id, reason };
                self.in_turn(Purpose::Answer(answer));
            }
            ClientPacket::Acknowledgement(answer) => {
                if let Some(release) = self.outgoing.window.acknowledged(answer) {
                    self.format.put(output, &ServerPacket::Acknowledgement(release), "");
                }
            }
            ClientPacket::Subscribe { packet_id, filters } => self.subscribe(packet_id, filters),
            ClientPacket::Unsubscribe { packet_id, filters } => {
                self.unsubscribe(packet_id, filters)
            }
            ClientPacket::Ping => self.format.put(output, &ServerPacket::Pong, ""),
            ClientPacket::Disconnect { properties, .. }
                if properties.number(id::SESSION_EXPIRY).is_some_and(|time| time > 0) =>
            {
                return Err(Violation::of_protocol("the session ends with its connection").into());
            }
            ClientPacket::Disconnect { reason: Reason::SUCCESS, .. } => {
                return Err(Exit { end: End::Goodbye, reason: None });
            }
            ClientPacket::Disconnect { .. } => return Err(Exit::LOST),
        }
        Ok(())
    }

    fn in_turn(&mut self, purpose: Purpose) {
        self.commands.push(Action::Decided(Ok(())), purpose);
    }

    fn carry_out(&mut self, Plan { addition, action }: Plan, purpose: Purpose) {
        if let Some((path, addition)) = addition {
            self.commands.push(addition, Purpose::Addition(path));
        }
        self.commands.push(action, purpose);
    }

    fn publish(
        &mut self,
        mut message: Publish,
        view: &Machine,
        now_ms: u64,
    ) -> Result<(), Violation> {
        let Publish { qos, packet_id, .. } = message;
        if !self.incoming.admit(&mut message, self.format.version)? {
            self.in_turn(Purpose::Repeated(packet_id));
            return Ok(());
        }
        let is_own = self.outgoing.subscriptions.has_no_local(&message.name);
        let plan = self.incoming.publish(&message, view, now_ms);
        self.carry_out(plan, Purpose::Message { qos, packet_id, is_own });
        Ok(())
    }

    fn subscribe(&mut self, packet_id: u16, filters: Vec<(String, FilterOptions)>) {
        // A packet may name a new filter twice.
        let mut scopes = BTreeMap::new();
        for (filter, options) in filters {
            if filter.starts_with(names::SHARED) {
                self.in_turn(Purpose::Reason(Reason::NO_SHARED_SUBSCRIPTIONS));
                continue;
            }
            let Some(selector) = names::selector_of(&filter) else {
                self.in_turn(Purpose::Reason(Reason::INVALID_FILTER));
                continue;
            };
            let known = &mut self.outgoing.subscriptions;
            let scope = *scopes
                .entry(filter.clone())
                .or_insert_with(|| known.scope_of(&filter).unwrap_or_else(|| known.new_scope()));
            let select = Action::of(subscriptions::select(scope, Some(&selector)));
            self.commands.push(select, Purpose::Subscribe(Box::new((filter, scope, options))));
        }
        self.is_changing = true;
        self.in_turn(Purpose::Filters { packet_id, is_subscribe: true });
    }

    fn unsubscribe(&mut self, packet_id: u16, filters: Vec<String>) {
        for filter in filters {
            let action = match self.outgoing.subscriptions.scope_of(&filter) {
                Some(scope) => Action::of(subscriptions::select(scope, None)),
                None => Action::Decided(Ok(())),
            };
            self.commands.push(action, Purpose::Unsubscribe(filter));
        }
        self.is_changing = true;
        self.in_turn(Purpose::Filters { packet_id, is_subscribe: false });
    }

    /// Takes the answer to a command, which is at `index` in the log.
    ///
    /// # Errors
    /// [`Exit`]: the client is refused.
    pub(super) fn take_answer(
        &mut self,
        (request, index): (u64, Index),
        result: Result<(), Refusal>,
        output: &mut BytesMut,
    ) -> Result<(), Exit> {
        let before = self.answer_decided(output);
        self.answered = self.answered.max(index);
        let Some(purpose) = self.commands.answered(request) else { return before };
        let concluded = self.conclude(purpose, (request, index), result, output);
        before.and(concluded)
    }

    /// Concludes the oldest actions that need no answer of the session.
    ///
    /// # Errors
    /// [`Exit`]: the client is refused.
    pub(super) fn answer_decided(&mut self, output: &mut BytesMut) -> Result<(), Exit> {
        let mut first = Ok(());
        while let Some((purpose, result)) = self.commands.decided() {
            let concluded = self.conclude(purpose, (0, Index::default()), result, output);
            first = first.and(concluded);
        }
        first
    }

    fn conclude(
        &mut self,
        purpose: Purpose,
        (request, index): (u64, Index),
        result: Result<(), Refusal>,
        output: &mut BytesMut,
    ) -> Result<(), Exit> {
        match (purpose, result) {
            (Purpose::Connect(properties), result) => {
                return self.connected(*properties, result, output);
            }
            (Purpose::Addition(path), result) => {
                self.incoming.added(&path);
                // Another client has added it first: the type of the value decides.
                self.refusal = result.err().filter(|it| it.code != ErrorCode::ExistsMismatch);
            }
            (Purpose::Message { qos, packet_id, is_own }, result) => {
                if is_own && result.is_ok() {
                    self.outgoing.published(index);
                }
                return self.published(qos, packet_id, result, output);
            }
            (Purpose::Repeated(packet_id), _) if self.incoming.is_unreleased(packet_id) => {
                return self.published(Qos::ExactlyOnce, packet_id, Ok(()), output);
            }
            (Purpose::Repeated(_), _) => {}
            (Purpose::Answer(answer), _) => {
                self.format.put(output, &ServerPacket::Acknowledgement(answer), "");
            }
            (Purpose::Subscribe(subscription), Ok(())) => {
                let (filter, scope, options) = *subscription;
                self.outgoing.subscribe(request, filter, scope, options);
                self.reasons.push(Reason(options.qos as u8));
            }
            (Purpose::Unsubscribe(filter), Ok(())) => {
                let existed = self.outgoing.subscriptions.remove(&filter);
                self.reasons.push(if existed { Reason::SUCCESS } else { Reason::NO_SUBSCRIPTION });
            }
            (Purpose::Subscribe(_) | Purpose::Unsubscribe(_), Err(refusal)) => {
                self.reasons.push(reasons::of_filter(refusal.code));
                self.refusal = Some(refusal);
            }
            (Purpose::Reason(reason), _) => self.reasons.push(reason),
            (Purpose::Filters { packet_id, is_subscribe }, _) => {
                let reasons = std::mem::take(&mut self.reasons);
                let packet = match is_subscribe {
                    true => ServerPacket::Subscribed { packet_id, reasons },
                    false => ServerPacket::Unsubscribed { packet_id, reasons },
                };
                let text = self.refusal.take().map(|refusal| refusal.text).unwrap_or_default();
                self.format.put(output, &packet, &text);
                self.is_changing = false;
            }
        }
        Ok(())
    }

    /// Logs the first refusal of a connection: most devices cannot show its reason.
    fn report(&mut self, text: &str) {
        if let Some(principal) = self.unreported.take() {
            tracing::warn!(
                event = event::MQTT_REFUSED,
                session = %self.incoming.session(),
                principal = &*principal,
                text,
                "a message or a will was refused"
            );
        }
    }

    fn connected(
        &mut self,
        properties: Properties,
        result: Result<(), Refusal>,
        output: &mut BytesMut,
    ) -> Result<(), Exit> {
        // The cluster takes a will whose topic is missing, and would never publish it.
        if let Some(Refusal { code, text }) = self.refusal.take().or_else(|| result.err()) {
            self.report(&text);
            let packet = ServerPacket::Connected(reasons::of_connect(code), Properties::default());
            self.format.put(output, &packet, &text);
            return Err(Exit { end: End::Goodbye, reason: None });
        }
        self.format.put(output, &ServerPacket::Connected(Reason::SUCCESS, properties), "");
        (self.is_accepted, self.is_changing) = (true, false);
        Ok(())
    }

    fn published(
        &mut self,
        qos: Qos,
        packet_id: u16,
        result: Result<(), Refusal>,
        output: &mut BytesMut,
    ) -> Result<(), Exit> {
        let of_addition = self.refusal.take();
        let refusal = result.err().map(|refusal| of_addition.unwrap_or(refusal));
        if let Some(refusal) = &refusal {
            self.report(&refusal.text);
        }
        let step = match qos {
            Qos::AtMostOnce => return Ok(()),
            Qos::AtLeastOnce => {
                self.incoming.acknowledged();
                Step::Acknowledged
            }
            Qos::ExactlyOnce => Step::Received,
        };
        if refusal.is_some() && step == Step::Received {
            self.incoming.release(packet_id);
        }
        let (reason, text) = match refusal {
            None => (Reason::SUCCESS, String::new()),
            // It can only acknowledge, which would say that the message is on disk.
            Some(_) if self.format.version == Version::Three => return Err(Exit::LOST),
            Some(Refusal { code, text }) => (reasons::of_publish(code), text),
        };
        let answer = Acknowledgement { step, packet_id, reason };
        self.format.put(output, &ServerPacket::Acknowledgement(answer), &text);
        Ok(())
    }
}
