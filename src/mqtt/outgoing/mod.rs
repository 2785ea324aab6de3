//! A session's events as messages for its client, and the retained messages of new subscriptions among them.

mod packets;
pub(super) mod record;
mod remainder;
mod resumed;
mod retained;
mod sender;
pub(super) mod subscriptions;
mod system;
mod window;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::time::Instant;

use self::packets::{Addressed, Packets};
use self::record::{Message, NEVER, Record, ValueRecord};
use self::remainder::Redelivery;
use self::resumed::ResumedBeginnings;
pub(super) use self::retained::RETAINED_PER_TURN;
use self::retained::{Beginning, Retained};
use self::sender::Sender;
use self::subscriptions::{Subscriptions, Wanted};
use self::window::ledger::Ledger;
use self::window::{Source, Ticket, Window};
use super::codec::{Acknowledgement, FilterOptions, Qos, RetainHandling, id};
use super::handshake::Accepted;
use super::names;
use crate::MqttFront;
use quorate_domain::command::{Command, Subscribe};
use quorate_domain::id::{Index, Position, SessionId};
use quorate_domain::machine::Machine;
use quorate_domain::session::messaging::receipts::Receipts;
use quorate_domain::session::messaging::{Messaging, given_name};
use quorate_domain::topic::path::TopicPath;
use quorate_gateway::context::GatewayContext;
use quorate_gateway::delivery::interest::Interest;
use quorate_runtime::telemetry::metrics;

/// How often a member of a group looks for the remainders of others.
const REMAINDER_INTERVAL: Duration = Duration::from_secs(1);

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

/// The subscriptions that wait for their retained messages.
#[derive(Debug, Default)]
struct Beginnings {
    waiting: VecDeque<Beginning>,
    current: Option<Box<Retained>>,
    /// Kept until the events have passed the start of this connection.
    resumed: Option<Box<ResumedBeginnings>>,
    /// The newest command that has made or renewed a subscription.
    newest: Index,
}

impl Beginnings {
    /// The first command of this connection whose retained messages have not begun. A subscription from there on gets no
    /// events yet, as their values would come again as retained messages.
    fn first_unreached(&self) -> Option<Index> {
        self.waiting.iter().find(|it| it.request.is_some()).map(|it| it.renewed)
    }
}

#[derive(Debug)]
pub(super) struct Outgoing {
    context: Arc<GatewayContext>,
    front: Arc<MqttFront>,
    session: SessionId,
    pub(super) subscriptions: Subscriptions,
    sender: Sender,
    records: VecDeque<Bytes>,
    /// The copies of the first record below this number have been sent.
    next_copy: u16,
    redelivery: Option<Box<Redelivery>>,
    /// When the client's groups are next searched for a remainder.
    remainder_due: Option<Instant>,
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
        front: &Arc<MqttFront>,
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
            front: Arc::clone(front),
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
            next_copy: 0,
            redelivery: None,
            remainder_due: None,
            beginnings: Beginnings::default(),
            interest: Arc::default(),
            system_due: None,
        };
        if let Some((messaging, session)) = lasting.zip(view.session(welcome.session)) {
            new.interest = Arc::new(context.interest_of(view, session));
            new.restore(messaging);
            new.beginnings.resumed =
                ResumedBeginnings::new(new.session, &new.beginnings.waiting, resumed_at);
        }
        new
    }

    fn restore(&mut self, messaging: &Messaging) {
        let mut all: Vec<_> = messaging.subscriptions().collect();
        all.sort_unstable_by_key(|(_, subscription)| subscription.renewed);
        for (filter, subscription) in all {
            let (mut options, renewed) =
                (subscriptions::restored(subscription.options.of_front), subscription.renewed);
            if !subscriptions::awaits_retained(messaging, subscription) {
                options.retain_handling = RetainHandling::Never;
            }
            let filter = given_name(filter);
            self.subscriptions.insert(filter, subscription.since, options);
            match subscription.is_ended {
                true => _ = self.subscriptions.keep(filter, renewed),
                false => self.subscribe((None, renewed), filter, options),
            }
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
        if names::is_shared(filter) && options.qos != Qos::AtMostOnce {
            // Its receipts say where its remainder begins.
            let new = || Ledger::new(&Receipts::default(), 1, Position::START, Position::START);
            self.sender.window.ledger.get_or_insert_with(|| Box::new(new()));
            self.remainder_due = Some(self.context.clock.now() + REMAINDER_INTERVAL);
        }
    }

    /// Whether the log has no receipt for the retained messages of a subscription with these options.
    pub(super) fn awaits_retained(&self, filter: &str, options: FilterOptions) -> bool {
        let options = FilterOptions { retain_handling: RetainHandling::Always, ..options };
        let view = self.context.replication.view();
        let Some(messaging) = view.sessions().messaging(self.session) else { return false };
        messaging
            .subscription(filter)
            .filter(|it| it.options == subscriptions::stored(options, false))
            .is_some_and(|it| subscriptions::awaits_retained(messaging, it))
    }

    /// Whether a subscription that ends now may have messages that another connection or member has to deliver.
    pub(super) fn has_unfinished(&self, filter: &str) -> bool {
        let window = &self.sender.window;
        let Some(ledger) = &window.ledger else { return false };
        let has_begun = window.in_flight() > 0 || ledger.handled < ledger.repeats_until;
        self.subscriptions.options(filter).is_some_and(|it| it.qos != Qos::AtMostOnce)
            && self.subscriptions.may_keep()
            && (has_begun || names::is_shared(filter))
    }

    /// A command that frees what the session or a group has kept for messages that are acknowledged now.
    pub(super) fn take_finished(&mut self, leaves: bool) -> Option<Command> {
        let window = &self.sender.window;
        if let Some(settlement) =
            self.redelivery.as_ref().and_then(|it| it.settlement(window, leaves))
        {
            // The state has it until the command is answered.
            (self.redelivery, self.remainder_due) = (None, None);
            return Some(Command::SettleRemainder(settlement));
        }
        let acknowledged = self.subscriptions.has_kept().then(|| window.acknowledged_until())??;
        let name = self.subscriptions.take_kept(acknowledged.index).next()?;
        Some(Command::Subscribe(Subscribe {
            name,
            wanted: None,
            keeps_ended: false,
            unprefixed_max: None,
        }))
    }

    /// Begins the next remainder of the client's groups, if it is the member to deliver one.
    pub(super) fn find_remainder(&mut self) {
        let (context, view) = (&self.context, self.context.replication.view());
        self.remainder_due =
            self.subscriptions.has_shared().then(|| context.clock.now() + REMAINDER_INTERVAL);
        // Messages in flight of one that it has given up would count for the next.
        if self.redelivery.is_none() && self.sender.window.remainder_bound().is_none() {
            let found = view.sessions().remainder_for(self.session);
            self.redelivery = found
                .map(|it| Box::new(Redelivery::new(context, self.session, it, view.applied())));
        }
    }

    /// Waits for more messages of a remainder. Cancel-safe.
    pub(super) async fn read_remainder(&mut self) {
        match &mut self.redelivery {
            Some(redelivery) => redelivery.read().await,
            None => std::future::pending().await,
        }
    }

    fn write_remainder(&mut self, output: &mut BytesMut, now: Instant, now_ms: u64) {
        if self.remainder_due.is_some_and(|due| due <= now) {
            self.find_remainder();
        }
        let Some(redelivery) = &mut self.redelivery else { return };
        match self.subscriptions.options(&redelivery.remainder.name) {
            Some(own) if own.qos != Qos::AtMostOnce => {
                redelivery.write(own, &mut self.sender, output, now_ms);
            }
            _ => self.redelivery = None,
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

    /// When [`write`](Self::write) has work that no event causes.
    pub(super) fn write_due(&self) -> Option<Instant> {
        let retained = self.beginnings.current.as_ref().and_then(|it| it.paused_until);
        [self.system_due.map(|(at, _)| at), self.remainder_due, retained]
            .into_iter()
            .flatten()
            .min()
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
        let Beginnings { waiting, current, newest, .. } = &self.beginnings;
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
        self.write_remainder(output, now, now_ms);
        loop {
            if self.beginnings.current.is_none() {
                let handled = self.sender.window.ledger.as_ref().map(|ledger| ledger.handled);
                self.begin(None, handled.unwrap_or_default());
            }
            if let Some(pause) = self.write_retained(output, now, now_ms) {
                return pause;
            }
            let Some(mut chunk) = self.records.pop_front() else {
                self.records = VecDeque::new();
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

    /// Appends a page of retained messages; `None` if no subscription waits for any.
    fn write_retained(
        &mut self,
        output: &mut BytesMut,
        now: Instant,
        now_ms: u64,
    ) -> Option<Pause> {
        let retained = self.beginnings.current.as_mut()?;
        retained.paused_until.take_if(|until| *until <= now);
        if retained.paused_until.is_some() || !self.sender.takes_any(output) {
            return Some(Pause::Waits);
        }
        let view = self.context.replication.view();
        let session = view.session(self.session);
        if let Some(session) = session {
            retained.follow(&self.context.interest_of(&view, session));
        }
        let Beginning { filter, renewed, .. } = &retained.subscription;
        if self.subscriptions.lasts_since(filter, *renewed)
            && retained.write(&mut self.sender, output, now_ms)
        {
            retained.count_turn(&self.front, session.map_or("", |it| it.principal()), now);
        } else {
            self.beginnings.current = None;
            self.sender.window.ledger.iter_mut().for_each(|ledger| ledger.settled());
        }
        Some(Pause::Yields)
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
                    if !self.write_value(position, &value, output, now_ms) {
                        return Some(Pause::Waits);
                    }
                    position
                }
            };
            self.sender.window.handled(position);
            (*records, self.next_copy) = (rest, 0);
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
        let Some(path) = path else { return true };
        let Some(name) = names::name_of(path) else {
            metrics::mqtt_topic_hidden();
            return true;
        };
        self.beginnings.resumed.take_if(|resumed| resumed.until < position);
        if let Some(resumed) = &self.beginnings.resumed
            && let Some((addressed, source)) =
                resumed.message(&self.context, &self.subscriptions, &name, position.index, value)
        {
            return self.sender.takes_more(output)
                && self.sender.send(output, addressed, source, now_ms);
        }
        let ledger = self.sender.window.ledger.as_ref();
        let may_be_repeated = ledger.is_some_and(|it| position <= it.repeats_until);
        let is_own = value.sender == self.session;
        let mut send = |(copy, wanted): (u16, Wanted)| {
            if copy < self.next_copy {
                return true;
            }
            self.next_copy = copy;
            let (addressed, source) = (wanted.address(&name, value), Source::Event(position, copy));
            self.sender.takes_more(output) && self.sender.send(output, addressed, source, now_ms)
        };
        let made_before = self.beginnings.first_unreached().unwrap_or(position.index);
        let own = self.subscriptions.wanted(
            &name,
            (position.index, made_before),
            is_own,
            may_be_repeated,
        );
        own.is_none_or(|wanted| send((0, wanted)))
            && (!value.is_dealt() || self.subscriptions.dealt(&name, value).into_iter().all(send))
    }

    /// Begins the retained messages that a request has asked for, if they are the next. The events have reached `position`.
    fn begin(&mut self, request: Option<u64>, position: Position) {
        let Some(first) = self.beginnings.waiting.pop_front_if(|first| first.request == request)
        else {
            return;
        };
        self.beginnings.waiting.shrink_to(2 * self.beginnings.waiting.len());
        let (view, until) = (self.context.replication.view(), position.index.max(first.renewed));
        self.beginnings.current = Some(Box::new(Retained::new(first, &self.interest, view, until)));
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
