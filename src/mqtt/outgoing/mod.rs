//! The messages for one client. Five sources take turns at one window, in this order:
//!
//! | source | messages | timer |
//! |---|---|---|
//! | `system.rs` | the figures below `$SYS` | the next round |
//! | `jobs.rs` | the jobs of work queues | none |
//! | `remainder.rs` | messages that another member of a group has left unacknowledged | the next search |
//! | `retained.rs` | the retained messages of a subscription | the end of a pause |
//! | `events.rs` | the session's events, while no retained messages are due | none |
//!
//! `resend.rs` puts the retained messages that an earlier connection has left unacknowledged at their places among the events.
//! `queue/` keeps the messages of all sessions beyond the end of the log.

pub(super) mod advances;
mod batch;
mod events;
mod jobs;
mod packets;
pub(super) mod queue;
pub(super) mod record;
mod remainder;
mod resend;
mod retained;
mod sender;
pub(super) mod subscriptions;
mod system;
mod window;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use self::batch::{Batch, Recipient};
pub(super) use self::events::Chunks;
use self::events::Events;
pub(crate) use self::jobs::Departure;
use self::jobs::Jobs;
use self::packets::Packets;
use self::remainder::Remainders;
pub(super) use self::retained::RETAINED_PER_TURN;
use self::retained::Retained;
use self::sender::Sender;
use self::subscriptions::Subscriptions;
use self::system::System;
use self::window::Window;
use super::codec::{Acknowledgement, FilterOptions, Qos, RetainHandling, id};
use super::handshake::Accepted;
use super::names;
use crate::MqttFront;
use crate::connection::output::Output;
use quorate_domain::command::{Command, ReceiptsAdvance, Subscribe, TakeJobs};
use quorate_domain::id::{Index, Position};
use quorate_domain::machine::Machine;
use quorate_domain::session::messaging::Messaging;
use quorate_domain::session::messaging::receipts::Receipts;
use quorate_gateway::context::GatewayContext;

/// The reason why no more is sent at present.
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

#[derive(Debug)]
pub(super) struct Outgoing {
    recipient: Recipient,
    pub(super) subscriptions: Subscriptions,
    sender: Sender,
    system: System,
    pub(super) jobs: Jobs,
    remainders: Remainders,
    retained: Retained,
    events: Events,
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
        let welcome = &accepted.opened.welcome;
        let asked = &accepted.connect.properties;
        let resumed_at = accepted.resumed_at.unwrap_or_default();
        let receive_maximum = asked.number(id::RECEIVE_MAXIMUM);
        let mut window = Window::of_connection(receive_maximum, lasting, welcome.epoch, resumed_at);
        window.lineage = welcome.lineage;
        let aliases_max = asked.number(id::TOPIC_ALIAS_MAXIMUM).unwrap_or(0);
        let packets = Packets::new(
            accepted.format.version,
            accepted.format.packet_bytes_max,
            aliases_max,
            accepted.opened.session.buffers().clone(),
        );
        let mut new = Self {
            recipient: Recipient {
                context: Arc::clone(context),
                front: Arc::clone(front),
                session: welcome.session,
            },
            subscriptions: Subscriptions::default(),
            sender: Sender { window, packets, sent: 0 },
            system: System::default(),
            jobs: Jobs::default(),
            remainders: Remainders::default(),
            retained: Retained::default(),
            events: Events::new(Arc::default()),
        };
        if let Some((messaging, session)) = lasting.zip(view.session(welcome.session)) {
            new.events = Events::new(Arc::new(context.interest_of(view, session)));
            new.restore(messaging);
            new.retained.resume(resumed_at);
        }
        new
    }

    fn restore(&mut self, messaging: &Messaging) {
        let mut all: Vec<_> = messaging.subscriptions().collect();
        all.sort_unstable_by_key(|(_, subscription)| subscription.renewed);
        for (filter, subscription) in all {
            if subscription.is_ended {
                self.subscriptions.restore_kept(filter, subscription);
                continue;
            }
            let mut options = subscriptions::restored(subscription.options.of_front);
            if subscription.options.is_worker() {
                self.jobs.join(filter, options.subscription_id);
                continue;
            }
            if !subscriptions::awaits_retained(messaging, subscription) {
                options.retain_handling = RetainHandling::Never;
            }
            self.subscriptions.insert(filter, subscription.since, options);
            self.subscribe(None, subscription.renewed, filter, options);
        }
    }

    /// Appends messages.
    pub(super) fn write(&mut self, output: &mut Output, now: Instant) -> Pause {
        let now_ms = self.recipient.context.clock.wall_ms();
        self.sender.window.put_ready(output);
        let Self { recipient, subscriptions, sender, system, jobs, remainders, retained, events } =
            self;
        let batch = &mut Batch { recipient, subscriptions, sender, output, now, now_ms };
        system.write(batch);
        jobs.write(batch);
        remainders.write(batch);
        loop {
            if !resend::write(Position::START, batch) {
                return Pause::Waits;
            }
            if let Some(pause) = retained.write(events.interest(), batch) {
                return pause;
            }
            if let Some(pause) = events.write(retained, batch) {
                return pause;
            }
        }
    }

    /// The time at which [`write`](Self::write) has work that no event causes.
    pub(super) fn write_due(&self) -> Option<Instant> {
        [self.system.due(), self.remainders.due(), self.retained.due()].into_iter().flatten().min()
    }

    /// Takes the next events, when all before have been sent.
    pub(super) fn push(&mut self, chunks: Chunks) {
        self.events.push(chunks);
    }

    /// Begins or replaces a subscription, as a request has done at the index `renewed`. A request of an earlier connection
    /// is `None`.
    pub(super) fn subscribe(
        &mut self,
        request: Option<u64>,
        renewed: Index,
        filter: &str,
        options: FilterOptions,
    ) {
        self.subscriptions.insert(filter, renewed, options);
        self.retained.subscribed(request, renewed, filter, options);
        self.system.subscribed(filter, &self.recipient);
        if names::is_shared(filter) && options.qos != Qos::AtMostOnce {
            // The receipts of a member say where its remainder begins.
            self.sender.window.keep_receipts();
            self.remainders.joined(self.recipient.context.clock.now());
        }
    }

    /// Whether the log has no receipt for the retained messages of a subscription with these options.
    pub(super) fn awaits_retained(&self, filter: &str, options: FilterOptions) -> bool {
        let options = FilterOptions { retain_handling: RetainHandling::Always, ..options };
        let view = self.recipient.context.replication.shared_view();
        let Some(messaging) = view.sessions().messaging(self.recipient.session) else {
            return false;
        };
        messaging
            .subscription(filter)
            .filter(|it| it.options == subscriptions::stored(options, false))
            .is_some_and(|it| subscriptions::awaits_retained(messaging, it))
    }

    /// Whether the session has to keep the options of a subscription for its earlier messages, when it gets these.
    pub(super) fn needs_former_options(&self, filter: &str, options: FilterOptions) -> bool {
        let differs = |former: FilterOptions| {
            let same = FilterOptions { retain_handling: options.retain_handling, ..former };
            subscriptions::stored(same, false) != subscriptions::stored(options, false)
        };
        self.sender.window.keeps_progress()
            && self.subscriptions.may_keep()
            && self.subscriptions.options(filter).is_some_and(differs)
    }

    /// Whether a subscription that ends now may have messages that another connection or member has to deliver.
    pub(super) fn has_unfinished(&self, filter: &str) -> bool {
        let window = &self.sender.window;
        // With QoS 0, it may have added its identifier or the flag Retain to the message of another subscription.
        let shapes_messages = |it: FilterOptions| {
            let adds = it.subscription_id.is_some() || it.retain_as_published;
            it.qos != Qos::AtMostOnce || adds && !names::is_shared(filter)
        };
        window.keeps_receipts()
            && self.subscriptions.options(filter).is_some_and(shapes_messages)
            && self.subscriptions.may_keep()
            && (window.has_unfinished() || names::is_shared(filter))
    }

    /// A command that frees what the session or a group has kept for messages that are acknowledged now. A subscription is
    /// kept until the receipts have reached its end, because another connection would read the earlier messages again.
    pub(super) fn take_finished(&mut self, leaves: bool) -> Option<Command> {
        let window = &self.sender.window;
        if let Some(settlement) = self.remainders.take_settlement(window, leaves) {
            return Some(Command::SettleRemainder(settlement));
        }
        let name = self.subscriptions.take_kept(window.recorded_until()?.index).next()?;
        Some(Command::Subscribe(Subscribe {
            name,
            wanted: None,
            keeps_ended: false,
            unprefixed_max: None,
            limits: None,
        }))
    }

    /// Begins the next remainder of the client's groups, if it is the member to deliver one.
    pub(super) fn find_remainder(&mut self) {
        self.remainders.find(&self.recipient, &self.subscriptions, &self.sender.window);
    }

    /// Waits for more messages of a remainder, or for jobs. Cancel-safe.
    pub(super) async fn await_sources(&mut self) {
        tokio::select! {
            biased;
            () = std::future::poll_fn(|context| self.jobs.poll_woken(context)) => {}
            () = self.remainders.read() => {}
        }
    }

    pub(super) fn job_commands(&mut self, takes_jobs: bool, now: Instant) -> Vec<TakeJobs> {
        self.jobs.commands(&self.recipient, &self.sender.window, takes_jobs, now)
    }

    pub(super) fn has_running_jobs(&self) -> bool {
        self.jobs.are_running(&self.recipient)
    }

    pub(super) fn jobs_taken(&mut self, queue: &str, index: Index) {
        self.jobs.answered(queue, index, &self.recipient);
    }

    pub(super) fn return_jobs(&mut self, departure: Departure) {
        self.jobs.give_back(&self.recipient, departure);
    }

    /// Takes the client's PUBACK, PUBREC or PUBCOMP; gives the PUBREL that follows at once.
    pub(super) fn acknowledged(&mut self, answer: Acknowledgement) -> Option<Acknowledgement> {
        self.jobs.acknowledged(answer);
        self.sender.window.acknowledged(answer)
    }

    /// Whether a state is kept in memory for retained messages.
    pub(super) fn holds_state(&self) -> bool {
        self.retained.is_walking()
    }

    /// The messages that were sent since the last call, and those in flight.
    pub(super) fn take_counts(&mut self) -> (u64, usize) {
        (std::mem::take(&mut self.sender.sent), self.sender.window.in_flight())
    }

    /// The time from the last record of receipts to the next; `None` if there is nothing to record.
    pub(super) fn record_pause(&self) -> Option<Duration> {
        let window = &self.sender.window;
        // This record frees a kept subscription.
        if self.subscriptions.first_kept_end().is_some_and(|end| window.can_record(end)) {
            return Some(Duration::ZERO);
        }
        window.record_pause(self.subscriptions.has_queue())
    }

    /// Has the acknowledgements so far, and the unacknowledged retained messages, recorded without a pause.
    pub(super) fn record_soon(&mut self) {
        self.sender.window.record_soon();
    }

    /// The receipts that are recorded now; `None` if the session needs none.
    pub(super) fn take_receipts(&mut self) -> Option<Receipts> {
        self.sender.window.take_receipts(self.retained.sent_until())
    }

    /// Has the receipts recorded together with those of other sessions. False: they need a command of this session.
    pub(super) fn advance_receipts(&mut self, epoch: u32) -> bool {
        let Recipient { front, session, .. } = &self.recipient;
        let Some(Receipts { position, sent, retained, .. }) =
            self.sender.window.take_plain_receipts(self.retained.sent_until())
        else {
            return false;
        };
        front.advances.add(ReceiptsAdvance { session: *session, epoch, position, sent, retained });
        true
    }

    /// Whether there are receipts to record when the connection ends.
    pub(super) fn has_receipts(&self) -> bool {
        self.subscriptions.has_queue()
            || self.record_pause().is_some()
            || self.sender.window.has_copies()
            || self.sender.window.has_unconfirmed_receipts()
    }

    /// The log has the receipts that were taken.
    pub(super) fn recorded(&mut self) {
        self.sender.window.recorded();
    }
}
