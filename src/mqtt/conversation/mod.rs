//! What the packets of one client mean, and what the answers of its session mean for it. No socket and no waiting.

pub(super) mod bridge_state;
mod filter_checks;
mod filter_limits;
mod filters;
mod lifetime;
mod workers;

use std::sync::Arc;

use bytes::BytesMut;

use self::filters::{FilterAnswers, FilterPurpose};
use self::lifetime::Lifetime;
use super::codec::{
    Acknowledgement, ClientPacket, Publish, Qos, Reason, ServerPacket, Step, Version, Violation,
};
use super::commands::{Action, Commands};
use super::format::Format;
use super::handshake::Accepted;
use super::incoming::{Incoming, Plan};
use super::message::clears;
use super::outgoing::Outgoing;
use super::reasons::{self, Refusal};
use crate::MqttFront;
use quorate_domain::id::Index;
use quorate_domain::machine::Machine;
use quorate_domain::session::messaging::Messaging;
use quorate_domain::topic::path::TopicPath;
use quorate_gateway::context::GatewayContext;
use quorate_protocol::ErrorCode;
use quorate_runtime::clock::milliseconds;

/// How a connection ends once its commands have been answered.
#[derive(Debug)]
pub(super) struct Exit {
    pub(super) cause: Cause,
    /// For a DISCONNECT.
    pub(super) reason: Option<(Reason, String)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// The only one after which the will is not published.
    Goodbye,
    Lost,
    /// The client has broken the rules.
    Violation,
}

impl Exit {
    const GOODBYE: Self = Self { cause: Cause::Goodbye, reason: None };
    /// Without a packet.
    pub(super) const LOST: Self = Self { cause: Cause::Lost, reason: None };

    /// The node ends the connection.
    pub(super) fn by_node(reason: Reason, text: impl ToString) -> Self {
        Self { cause: Cause::Lost, reason: Some((reason, text.to_string())) }
    }
}

impl From<Violation> for Exit {
    fn from(Violation { reason, text }: Violation) -> Self {
        Self { cause: Cause::Violation, reason: Some((reason, text.to_owned())) }
    }
}

/// What follows the result of an action.
#[derive(Debug)]
pub(super) enum Purpose {
    Nothing,
    /// This CONNACK, unless the will is refused.
    Connect(Box<ServerPacket>),
    /// Nothing yet: CONNACK follows.
    Will,
    /// Nothing yet: a message to this new topic follows, or CONNACK.
    Addition(TopicPath),
    /// Adds the topic of the will.
    WillTopic(TopicPath),
    /// PUBACK or PUBREC, if any.
    Message {
        qos: Qos,
        packet_id: u16,
        /// It is empty and retained.
        clears: bool,
    },
    /// PUBREC for a further copy of a message, unless the first was refused.
    Repeated(u16),
    /// This packet, in its turn.
    Answer(Acknowledgement),
    Filter(Box<FilterPurpose>),
    /// The end of a shared subscription that its group has refused, or that is replaced.
    Left(String),
    /// The packets that have waited for these receipts.
    Receipts,
    /// The search for the next remainder.
    Settled,
    /// The delivery of the jobs that were leased from this queue.
    Jobs(String),
}

#[derive(Debug)]
pub(super) struct Conversation {
    pub(super) format: Format,
    pub(super) commands: Commands<Purpose>,
    pub(super) outgoing: Outgoing,
    incoming: Incoming,
    lifetime: Lifetime,
    /// CONNECT, SUBSCRIBE or UNSUBSCRIBE is unanswered. No packet is read and no message sent meanwhile, so that later
    /// packets meet its result.
    is_changing: bool,
    /// CONNACK has accepted the client.
    pub(super) is_accepted: bool,
    filters: FilterAnswers,
    /// A filter of which the client may read nothing has been logged.
    has_reported_unreadable: bool,
    /// Why the will or the addition before the next result was refused.
    refusal: Option<Refusal>,
}

impl Conversation {
    pub(super) fn new(
        context: &Arc<GatewayContext>,
        front: &Arc<MqttFront>,
        accepted: &Accepted,
    ) -> Self {
        let (view, welcome) = (context.replication.shared_view(), &accepted.opened.welcome);
        let nothing = Messaging::default();
        let lasting = (welcome.limits.reconnect_timeout_ms > 0)
            .then(|| view.sessions().messaging(welcome.session).unwrap_or(&nothing));
        let timeout_ms_max = milliseconds(context.limits.mqtt.session_expiry_max);
        let mut new = Self {
            format: accepted.format,
            commands: Commands::after(welcome.last_request),
            outgoing: Outgoing::new(context, front, accepted, lasting, &view),
            incoming: Incoming::new(context, front, welcome.session, lasting, accepted.refusal_log),
            lifetime: Lifetime::of(accepted, timeout_ms_max),
            is_changing: true,
            is_accepted: false,
            filters: FilterAnswers::default(),
            has_reported_unreadable: false,
            refusal: None,
        };
        new.greet(accepted, &view);
        new
    }

    pub(super) fn is_changing(&self) -> bool {
        self.is_changing
    }

    /// Whether the unsent commands are a few messages with QoS 0, whose client waits for no answer.
    pub(super) fn may_wait(&self) -> bool {
        let is_unawaited =
            |it: &Purpose| matches!(it, Purpose::Message { qos: Qos::AtMostOnce, .. });
        self.commands.may_wait(is_unawaited)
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
                let (action, reason) = match self.incoming.release(packet_id) {
                    true => (self.incoming.record_release(packet_id), Reason::SUCCESS),
                    false => (Action::Decided(Ok(())), Reason::PACKET_ID_NOT_FOUND),
                };
                let answer = Acknowledgement { step: Step::Completed, packet_id, reason };
                self.commands.push(action, Purpose::Answer(answer));
            }
            ClientPacket::Acknowledgement(answer) => {
                if let Some(release) = self.outgoing.acknowledged(answer) {
                    self.format.put(output, &ServerPacket::Acknowledgement(release), "");
                }
            }
            ClientPacket::Subscribe { packet_id, filters } => self.subscribe(packet_id, filters)?,
            ClientPacket::Unsubscribe { packet_id, filters } => {
                self.unsubscribe(packet_id, filters)
            }
            ClientPacket::Ping => self.format.put(output, &ServerPacket::Pong, ""),
            ClientPacket::Disconnect { reason, properties } => {
                return Err(self.disconnect(reason, &properties));
            }
        }
        Ok(())
    }

    fn in_turn(&mut self, purpose: Purpose) {
        self.commands.push(Action::Decided(Ok(())), purpose);
    }

    fn add_topic(
        &mut self,
        addition: Option<(TopicPath, Action)>,
        purpose: fn(TopicPath) -> Purpose,
    ) {
        if let Some((path, addition)) = addition {
            self.commands.push(addition, purpose(path));
        }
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
        if bridge_state::is_dropped(self.incoming.context(), self.incoming.session(), &message.name)
        {
            self.in_turn(Purpose::Message { qos, packet_id, clears: false });
            return Ok(());
        }
        let is_own = self.outgoing.subscriptions.has_no_local(&message.name);
        let Plan { addition, action } = self.incoming.publish(&message, view, now_ms, is_own);
        self.add_topic(addition, Purpose::Addition);
        self.commands.push(action, Purpose::Message { qos, packet_id, clears: clears(&message) });
        Ok(())
    }

    /// Takes the answer to a command, which is at `index` in the log.
    ///
    /// # Errors
    /// [`Exit`]: the client is refused.
    pub(super) fn take_answer(
        &mut self,
        request: u64,
        index: Index,
        result: Result<(), Refusal>,
        output: &mut BytesMut,
    ) -> Result<(), Exit> {
        let before = self.answer_decided(output);
        let Some(purpose) = self.commands.answered(request) else { return before };
        let concluded = self.conclude(purpose, request, index, result, output);
        before.and(concluded)
    }

    /// Concludes the oldest actions that need no answer of the session.
    ///
    /// # Errors
    /// [`Exit`]: the client is refused.
    pub(super) fn answer_decided(&mut self, output: &mut BytesMut) -> Result<(), Exit> {
        let mut first = Ok(());
        while let Some((purpose, result)) = self.commands.decided() {
            let concluded = self.conclude(purpose, 0, Index::default(), result, output);
            first = first.and(concluded);
        }
        first
    }

    fn conclude(
        &mut self,
        purpose: Purpose,
        request: u64,
        index: Index,
        result: Result<(), Refusal>,
        output: &mut BytesMut,
    ) -> Result<(), Exit> {
        match (purpose, result) {
            (Purpose::Connect(answer), result) => return self.connected(&answer, result, output),
            // A full cluster or branch keeps no device out. Its will is delivered without a topic, and so is not retained.
            (
                Purpose::WillTopic(path),
                Err(Refusal { code: ErrorCode::StateLimit | ErrorCode::QuotaExceeded, text }),
            ) => {
                self.incoming.added(&path);
                self.incoming.log_refusal(&format!("the will of CONNECT is not retained: {text}"));
            }
            (Purpose::Addition(path) | Purpose::WillTopic(path), result) => {
                self.incoming.added(&path);
                let refusal = result.err().map(|it| it.of_limit_at(path.as_str()));
                self.refusal = self.refusal.take().or(refusal);
            }
            (Purpose::Will, result) => self.refusal = result.err(),
            (Purpose::Message { qos, packet_id, clears }, result) => {
                if clears {
                    self.incoming.cleared();
                }
                return self.published(qos, packet_id, result, output);
            }
            (Purpose::Repeated(packet_id), _) if self.incoming.is_unreleased(packet_id) => {
                return self.published(Qos::ExactlyOnce, packet_id, Ok(()), output);
            }
            (Purpose::Nothing | Purpose::Repeated(_), _) => {}
            (Purpose::Answer(answer), Ok(())) => {
                self.format.put(output, &ServerPacket::Acknowledgement(answer), "");
            }
            (Purpose::Filter(purpose), result) => {
                self.conclude_filter(*purpose, request, index, result, output)
            }
            (Purpose::Left(filter), _) => _ = self.outgoing.subscriptions.remove(&filter, request),
            (Purpose::Jobs(queue), _) => self.outgoing.jobs_taken(&queue, index),
            (Purpose::Receipts, Ok(())) => self.outgoing.recorded(),
            (Purpose::Settled, Ok(())) => self.outgoing.find_remainder(),
            (
                Purpose::Receipts | Purpose::Settled | Purpose::Answer(_),
                Err(Refusal { code, text }),
            ) => {
                return Err(Exit::by_node(reasons::of_end(code), text));
            }
        }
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
        // Only a denial is hidden. After any other refusal, such as a full cluster, the sender must keep its message.
        let may_hide = self.format.hides_refusals
            && refusal
                .as_ref()
                .is_some_and(|it| reasons::of_publish(it.code) == Reason::NOT_AUTHORIZED);
        let refusal = refusal.map(|refusal| {
            self.incoming.report_message(&refusal.text);
            self.format.explain(refusal, reasons::of_publish)
        });
        let step = match qos {
            Qos::AtMostOnce => return Ok(()),
            Qos::AtLeastOnce => Step::Acknowledged,
            Qos::ExactlyOnce => Step::Received,
        };
        if refusal.is_some() && step == Step::Received {
            self.incoming.release(packet_id);
        }
        // It can only acknowledge, which would say that the message is on disk.
        if refusal.is_some() && self.format.version == Version::Three && !may_hide {
            return Err(Exit::LOST);
        }
        let (reason, text) = refusal.unwrap_or((Reason::SUCCESS, String::new()));
        let answer = Acknowledgement { step, packet_id, reason };
        self.format.put(output, &ServerPacket::Acknowledgement(answer), &text);
        Ok(())
    }
}
