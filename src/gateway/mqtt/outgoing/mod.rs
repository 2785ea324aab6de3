//! A session's events as messages for its client, and the retained messages of new subscriptions among them.

mod ledger;
mod packets;
pub(super) mod record;
mod retained;
pub(super) mod subscriptions;
mod system;
mod window;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::time::Instant;

use self::ledger::Ledger;
use self::packets::{Addressed, Packets};
use self::record::{Message, NEVER, Record, ValueRecord};
use self::retained::{Beginning, Retained};
use self::subscriptions::Subscriptions;
use self::window::{Source, Ticket, Window, Withheld};
use super::codec::{Acknowledgement, FilterOptions, Qos, RetainHandling, id};
use super::handshake::Accepted;
use super::names;
use crate::domain::id::{Index, Position, SessionId};
use crate::domain::machine::Machine;
use crate::domain::session::messaging::Messaging;
use crate::domain::session::messaging::receipts::Receipts;
use crate::domain::topic::path::TopicPath;
use crate::gateway::context::GatewayContext;
use crate::gateway::delivery::interest::Interest;
use crate::gateway::delivery::write_buffer::BATCH_BYTES_SOFT;

/// Chunks of whole records, and the interest by which they were chosen.
#[derive(Debug)]
pub(super) struct Events {
    pub(super) records: Vec<Bytes>,
    pub(super) interest: Arc<Interest>,
}

/// Why no more is sent at present.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pause {
    /// All events have been sent.
    NeedsEvents,
    /// The window or the output is full, or messages wait for the log.
    Waits,
    /// Other tasks take their turn.
    Yields,
    /// The log no longer has events that the client has not received.
    HasGap,
}

/// Makes packets of messages, as the window allows.
#[derive(Debug)]
struct Sender {
    window: Window,
    packets: Packets,
    /// Messages since they were last counted in the metrics.
    sent: u64,
}

/// The subscriptions that wait for their retained messages.
#[derive(Debug, Default)]
struct Beginnings {
    waiting: VecDeque<Beginning>,
    current: Option<Box<Retained>>,
    /// The newest command that has made or renewed a subscription.
    newest: Index,
}

#[derive(Debug)]
pub(super) struct Outgoing {
    context: Arc<GatewayContext>,
    session: SessionId,
    pub(super) subscriptions: Subscriptions,
    sender: Sender,
    records: VecDeque<Bytes>,
    beginnings: Beginnings,
    /// That by which the records were chosen.
    interest: Arc<Interest>,
    /// When the figures of the node are sent next, if a subscription asks for them; true: for a new one.
    system_due: Option<(Instant, bool)>,
}

impl Outgoing {
    /// `lasting`: what the session has recorded in `view`, if it may outlast a connection.
    pub(super) fn new(
        context: &Arc<GatewayContext>,
        accepted: &Accepted,
        lasting: Option<&Messaging>,
        view: &Machine,
    ) -> Self {
        let (welcome, asked) = (&accepted.opened.welcome, &accepted.connect.properties);
        let resumed_at = accepted.resumed_at.unwrap_or_default();
        let ledger = lasting.map(|it| {
            Ledger::new(
                it.receipts(),
                welcome.epoch,
                it.queued_after().unwrap_or(resumed_at),
                resumed_at,
            )
        });
        let aliases_max = asked.number(id::TOPIC_ALIAS_MAXIMUM).unwrap_or(0);
        let mut new = Self {
            context: Arc::clone(context),
            session: welcome.session,
            subscriptions: Subscriptions::default(),
            sender: Sender {
                window: Window::new(asked.number(id::RECEIVE_MAXIMUM), ledger),
                packets: Packets::new(
                    accepted.format.version,
                    accepted.format.packet_bytes_max,
                    aliases_max,
                ),
                sent: 0,
            },
            records: VecDeque::new(),
            beginnings: Beginnings::default(),
            interest: Arc::default(),
            system_due: None,
        };
        if let Some((messaging, session)) = lasting.zip(view.session(welcome.session)) {
            new.interest = Arc::new(context.interest_of(view, session));
            new.restore(messaging);
        }
        new
    }

    fn restore(&mut self, messaging: &Messaging) {
        let mut all: Vec<_> = messaging.subscriptions().collect();
        all.sort_unstable_by_key(|(_, subscription)| subscription.renewed);
        for (filter, subscription) in all {
            let (mut options, renewed) =
                (subscriptions::restored(subscription.options), subscription.renewed);
            if renewed <= messaging.receipts().retained || options.qos == Qos::AtMostOnce {
                options.retain_handling = RetainHandling::Never;
            }
            self.subscriptions.insert(filter, subscription.since, options);
            self.subscribe((None, renewed), filter, options);
        }
    }

    /// Takes the next events, when all before have been sent.
    pub(super) fn push(&mut self, Events { records, interest }: Events) {
        (self.records, self.interest) = (records.into(), interest);
    }

    /// Begins or replaces a subscription, as the request has done at the index `renewed`.
    pub(super) fn subscribe(
        &mut self,
        (request, renewed): (Option<u64>, Index),
        filter: &str,
        options: FilterOptions,
    ) {
        self.subscriptions.insert(filter, renewed, options);
        self.beginnings.newest = renewed;
        if options.retain_handling == RetainHandling::Always {
            let filter = filter.to_owned();
            self.beginnings.waiting.push_back(Beginning { request, renewed, filter, options });
        }
        if filter.starts_with(system::ROOT) {
            self.system_due = Some((self.context.clock.now(), true));
        }
    }

    /// Takes the client's PUBACK, PUBREC or PUBCOMP; gives the PUBREL that follows at once.
    pub(super) fn acknowledged(&mut self, answer: Acknowledgement) -> Option<Acknowledgement> {
        self.sender.window.acknowledged(answer)
    }

    /// Whether a state is kept in memory for retained messages.
    pub(super) fn holds_state(&self) -> bool {
        self.beginnings.current.is_some()
    }

    pub(super) fn system_due(&self) -> Option<Instant> {
        self.system_due.map(|(at, _)| at)
    }

    /// The messages that were sent since the last call, and those in flight.
    pub(super) fn take_counts(&mut self) -> (u64, usize) {
        (std::mem::take(&mut self.sender.sent), self.sender.window.in_flight())
    }

    /// How long after the last record of receipts the next one is due; `None` if there is nothing to record.
    pub(super) fn record_pause(&self) -> Option<Duration> {
        self.sender.window.ledger.as_ref()?.pause(self.subscriptions.has_queue())
    }

    /// The receipts that are recorded now; `None` if the session needs none.
    pub(super) fn take_receipts(&mut self) -> Option<Receipts> {
        let Beginnings { waiting, current, newest } = &self.beginnings;
        let first = current.as_ref().map(|walk| &walk.subscription).or_else(|| waiting.front());
        let retained = first.map_or(*newest, |first| Index(first.renewed.0.saturating_sub(1)));
        self.sender.window.take_receipts(retained)
    }

    /// Whether there are receipts to record when the connection ends.
    pub(super) fn has_receipts(&self) -> bool {
        self.subscriptions.has_queue() || self.record_pause().is_some()
    }

    /// The log has the receipts that were taken.
    pub(super) fn recorded(&mut self) {
        self.sender.window.ledger.iter_mut().for_each(|ledger| ledger.recorded());
    }

    /// Appends messages.
    pub(super) fn write(&mut self, output: &mut BytesMut, now: Instant) -> Pause {
        let now_ms = self.context.clock.wall_ms();
        self.sender.window.ledger.iter_mut().for_each(|ledger| ledger.put_ready(output));
        if let Some((_, is_new)) = self.system_due.take_if(|(at, _)| *at <= now) {
            self.write_system(output, now, is_new);
        }
        loop {
            if self.beginnings.current.is_none() {
                let handled = self.sender.window.ledger.as_ref().map(|ledger| ledger.handled);
                self.begin(None, handled.unwrap_or_default());
            }
            if let Some(retained) = &mut self.beginnings.current {
                if !self.sender.takes_any(output) {
                    return Pause::Waits;
                }
                if !retained.write(&mut self.sender, output, now_ms) {
                    self.beginnings.current = None;
                    self.sender.window.ledger.iter_mut().for_each(|ledger| ledger.settled());
                }
                return Pause::Yields;
            }
            let Some(mut chunk) = self.records.pop_front() else {
                self.sender.window.handled(Position::START);
                return Pause::NeedsEvents;
            };
            let mut rest = &chunk[..];
            let pause = self.write_records(&mut rest, output, now_ms);
            chunk.advance(chunk.len() - rest.len());
            if !chunk.is_empty() {
                self.records.push_front(chunk);
            }
            if let Some(pause) = pause {
                return pause;
            }
        }
    }

    /// Takes records while the window has room and no retained messages are due.
    fn write_records(
        &mut self,
        records: &mut &[u8],
        output: &mut BytesMut,
        now_ms: u64,
    ) -> Option<Pause> {
        while self.beginnings.current.is_none() {
            let mut rest = *records;
            let position = match Record::take(&mut rest) {
                None if records.is_empty() => break,
                None | Some(Record::Reset) => return Some(Pause::HasGap),
                Some(Record::Progress(position)) => position,
                Some(Record::Selected(position, request)) => {
                    self.subscriptions.reached(request);
                    self.begin(Some(request), position);
                    position
                }
                Some(Record::Value(position, value)) => {
                    if !self.sender.takes_more(output)
                        || !self.write_value(position, &value, output, now_ms)
                    {
                        return Some(Pause::Waits);
                    }
                    position
                }
            };
            self.sender.window.handled(position);
            *records = rest;
        }
        None
    }

    /// False: it waits for an acknowledgement.
    fn write_value(
        &mut self,
        position: Position,
        value: &ValueRecord<'_>,
        output: &mut BytesMut,
        now_ms: u64,
    ) -> bool {
        let seen = self.interest.has_tree().then(|| {
            TopicPath::parse(value.path).ok().and_then(|path| self.interest.subscribed_path(&path))
        });
        let path =
            seen.as_ref().map_or(Some(value.path), |seen| seen.as_ref().map(TopicPath::as_str));
        let Some(name) = path.and_then(names::name_of) else { return true };
        let (is_own, is_dealt_to) =
            (value.sender == self.session, |since| value.is_dealt_to(since));
        let Some(wanted) = self.subscriptions.wanted(&name, position.index, is_own, is_dealt_to)
        else {
            return true;
        };
        let addressed = Addressed {
            name: &name,
            retain: wanted.retain_as_published && !value.transient,
            subscription_ids: wanted.subscription_ids,
            message: Message { qos: value.message.qos.min(wanted.qos), ..value.message },
        };
        self.sender.send(output, addressed, Source::Event(position), now_ms)
    }

    /// Begins the retained messages that a request has asked for, if they are the next. The events have reached `position`.
    fn begin(&mut self, request: Option<u64>, position: Position) {
        let Some(first) = self.beginnings.waiting.pop_front_if(|first| first.request == request)
        else {
            return;
        };
        let (view, until) = (self.context.replication.view(), position.index.max(first.renewed));
        self.beginnings.current =
            Some(Box::new(Retained::new(first, &self.interest, view, until.entry())));
    }

    /// They have QoS 0, and count as retained for a new subscription.
    fn write_system(&mut self, output: &mut BytesMut, now: Instant, retain: bool) {
        let asked = || self.subscriptions.beginning_with(system::ROOT);
        self.system_due = asked().next().map(|_| (now + system::INTERVAL, false));
        for (name, payload) in system::figures(&self.context, self.session) {
            let matching: Vec<_> =
                asked().filter(|(filter, _)| names::matches(filter, &name)).collect();
            if !matching.is_empty() {
                let subscription_ids =
                    matching.iter().filter_map(|(_, it)| it.subscription_id).collect();
                let (qos, payload) = (Qos::AtMostOnce, payload.as_bytes());
                let message = Message { qos, expires_ms: NEVER, properties: &[], payload };
                let addressed = Addressed { name: &name, retain, subscription_ids, message };
                // Its alias must not overtake a message that waits for the log.
                if self.sender.takes_more(output) {
                    self.sender.put(output, addressed, Ticket::AT_MOST_ONCE, 0);
                }
            }
        }
    }
}

impl Sender {
    fn takes_more(&self, output: &BytesMut) -> bool {
        let is_held = self.window.ledger.as_ref().is_some_and(|it| it.holds_back(BATCH_BYTES_SOFT));
        !self.window.is_full() && output.len() < BATCH_BYTES_SOFT && !is_held
    }

    /// Whether a retained message of any QoS would be taken.
    fn takes_any(&mut self, output: &BytesMut) -> bool {
        self.takes_more(output) && self.window.has_room_for_exchange()
    }

    /// False: it waits for an acknowledgement.
    fn send(
        &mut self,
        output: &mut BytesMut,
        addressed: Addressed<'_>,
        source: Source,
        now_ms: u64,
    ) -> bool {
        let Message { qos, expires_ms, .. } = addressed.message;
        match self.window.ticket(qos, source, expires_ms < now_ms) {
            Ok(ticket) => {
                if self.put(output, addressed, ticket, now_ms) {
                    self.window.sent(ticket, source);
                }
            }
            Err(Withheld::Dropped) => {}
            Err(Withheld::Waits) => return false,
        }
        true
    }

    fn put(
        &mut self,
        output: &mut BytesMut,
        addressed: Addressed<'_>,
        ticket: Ticket,
        now_ms: u64,
    ) -> bool {
        let is_new_exchange = ticket.qos == Qos::ExactlyOnce && !ticket.is_repeated;
        let held = self.window.ledger.as_mut().and_then(|ledger| ledger.buffer(is_new_exchange));
        let fits = self.packets.put(held.unwrap_or(output), addressed, ticket, now_ms);
        self.sent += u64::from(fits);
        fits
    }
}
