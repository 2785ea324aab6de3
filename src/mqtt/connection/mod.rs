//! One client's connection, from its accepted CONNECT to its end: the socket, the session, its events and the timers.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::time::Instant;

use super::codec::{ClientPacket, Reason, ServerPacket};
use super::conversation::{Cause, Conversation, Exit};
use super::handshake::{Accepted, PACKET_BYTES_MAX};
use super::incoming::publish_rate;
use super::outgoing::{Chunks, Pause};
use super::reasons::{self, Refusal};
use super::server_reference::last_packet;
use super::socket::{Progress, Socket};
use crate::MqttFront;
use quorate_gateway::context::GatewayContext;
use quorate_gateway::delivery::event_source::{Delivery, EventSource};
use quorate_gateway::session::inbox::{Inbox, wait_until};
use quorate_gateway::session::service::{End, Response, Session, SessionEvent};
use quorate_protocol::ErrorCode;
use quorate_protocol::server_message::{Acknowledged, Reply};
use quorate_runtime::telemetry::metrics::{self, PacketCounts};
use quorate_transport::ConnectionPermit;

/// Bytes of answers that a client has not read, from which on no more of its packets are.
const BACKLOG_BYTES_MAX: usize = 256 * 1024;
/// Packets that are handled before other tasks take their turn.
const PACKETS_PER_TURN: usize = 256;
/// How long a client is held while its node takes no commands. Then it is disconnected, so that it tries another node.
const STALL_MAX: Duration = Duration::from_secs(10);

/// What a connection waits for at the latest.
#[derive(Debug)]
struct Timers {
    /// One and a half times the client's Keep Alive \[MQTT-3.1.2-22\].
    silence_max: Option<Duration>,
    /// When bytes of the client came last, or the node held it back.
    active_at: Instant,
    /// Shed commands are sent again then.
    paused_until: Option<Instant>,
    /// Packets are read again then, after a message over the rate of the principal.
    limited_until: Option<Instant>,
    /// Since when the node takes no commands, and why.
    stalled: Option<(Instant, ErrorCode)>,
    /// When the client last took messages, or had none to take.
    delivered_at: Instant,
    /// When the receipts of the client were last recorded.
    recorded_at: Instant,
}

pub(super) struct Connection {
    context: Arc<GatewayContext>,
    front: Arc<MqttFront>,
    socket: Socket,
    session: Session,
    conversation: Conversation,
    responses: Vec<Response>,
    /// None before the first subscription.
    events: Option<BoxStream<'static, Chunks>>,
    pause: Pause,
    /// The socket has no whole packet.
    lacks_input: bool,
    /// Bytes of the output that are no answers.
    message_bytes: usize,
    /// Messages in flight, as the metrics count them.
    in_flight: usize,
    timers: Timers,
    /// Set when no more packets are read.
    exit: Option<Exit>,
}

impl Connection {
    pub(super) fn new(
        context: &Arc<GatewayContext>,
        front: &Arc<MqttFront>,
        socket: Socket,
        accepted: Accepted,
    ) -> (Self, Inbox) {
        let conversation = Conversation::new(context, front, &accepted);
        let Accepted { opened, keep_alive_s, .. } = accepted;
        let silence_max = Duration::from_millis(u64::from(keep_alive_s) * 1_500);
        let now = context.clock.now();
        let connection = Self {
            context: Arc::clone(context),
            front: Arc::clone(front),
            socket,
            session: opened.session,
            conversation,
            responses: Vec::new(),
            events: None,
            pause: Pause::NeedsEvents,
            lacks_input: false,
            message_bytes: 0,
            in_flight: 0,
            timers: Timers {
                silence_max: Some(silence_max).filter(|time| !time.is_zero()),
                active_at: now,
                paused_until: None,
                limited_until: None,
                stalled: None,
                delivered_at: now,
                recorded_at: now,
            },
            exit: None,
        };
        (connection, opened.inbox)
    }

    /// Serves the client until its connection ends.
    pub(super) async fn run(&mut self, mut inbox: Box<Inbox>, permit: &ConnectionPermit) {
        let since = self.context.clock.now();
        self.session.begin(&mut self.responses);
        let (exit, end) = loop {
            // A socket that is always ready would keep the worker for many turns.
            if self.socket.take_turn_end() {
                tokio::task::yield_now().await;
            }
            if let Err(end) = self.work() {
                break self.ended(end);
            }
            if let Some(exit) = self.exit.take_if(|_| self.conversation.commands.is_empty()) {
                break (exit, None);
            }
            let now = self.context.clock.now();
            let (reads, is_draining) = (self.reads(now), inbox.is_draining());
            let takes_events = self.pause == Pause::NeedsEvents && self.delivers();
            let has_work =
                reads && !self.lacks_input || self.pause == Pause::Yields && self.delivers();
            let (awaits_answers, wake) =
                (!is_draining || self.session.awaits_answers(), self.wake(now));
            tokio::select! {
                event = inbox.next(awaits_answers, true) => {
                    if inbox.is_draining() {
                        self.leave(Exit::by_node(Reason::SHUTTING_DOWN, ErrorCode::Draining));
                    }
                    if let Err(end) = self.handle(event) {
                        break self.ended(end);
                    }
                }
                progress = self.socket.next(reads && self.lacks_input) => self.progressed(progress),
                records = next_records(&mut self.events), if takes_events => {
                    self.conversation.outgoing.push(records);
                }
                () = self.conversation.outgoing.read_remainder() => {}
                () = tokio::task::yield_now(), if has_work => {}
                () = wait_until(wake) => if let Some(exit) = self.check_timers() {
                    break (exit, None);
                },
            }
        };
        // What the log is sent names the epoch.
        drop(inbox);
        match (exit.cause, permit.network()) {
            (Cause::Violation, _) => permit.penalize(),
            (Cause::Lost, Some(address)) if self.conversation.has_will() => {
                self.context.flapping.lost(address, since, self.context.clock.now());
            }
            _ => {}
        }
        Box::pin(self.finish(exit, end, permit.network())).await;
    }

    /// The exit of a session that has ended. A client that has said goodbye before keeps its will unpublished.
    fn ended(&mut self, end: End) -> (Exit, Option<End>) {
        let is_closing = |exit: &Exit| matches!(self.conversation.end_of(exit), End::Goodbye);
        self.exit.take().filter(is_closing).map_or((Exit::LOST, Some(end)), |exit| (exit, None))
    }

    fn handle(&mut self, event: SessionEvent) -> Result<(), End> {
        self.session.handle(event, self.context.clock.now(), &mut self.responses)
    }

    /// The first cause counts.
    fn leave(&mut self, exit: Exit) {
        if self.exit.is_none() {
            self.conversation.take_leave(&exit);
            self.exit = Some(exit);
        }
    }

    /// The node holds the client back, which is no silence of the client.
    fn holds(&self, now: Instant) -> bool {
        self.exit.is_some()
            || self.conversation.is_changing()
            || self.conversation.commands.is_full()
            || self.timers.limited_until.is_some()
            || self.session.held_until(now).is_some()
    }

    fn reads(&self, now: Instant) -> bool {
        !self.holds(now) && self.socket.output.len() < self.message_bytes + BACKLOG_BYTES_MAX
    }

    /// More messages may be appended: the former ones have been written.
    fn delivers(&self) -> bool {
        self.exit.is_none() && !self.conversation.is_changing() && self.message_bytes == 0
    }

    fn progressed(&mut self, progress: Progress) {
        let now = self.context.clock.now();
        match progress {
            Progress::Read => (self.lacks_input, self.timers.active_at) = (false, now),
            Progress::Written => self.message_bytes = 0,
        }
    }

    /// Does all that needs no waiting.
    fn work(&mut self) -> Result<(), End> {
        let now = self.context.clock.now();
        if self.holds(now) {
            self.timers.active_at = now;
        }
        self.timers.limited_until.take_if(|until| *until <= now);
        self.respond()?;
        if let Err(exit) = self.take_packets(now) {
            self.leave(exit);
        }
        self.submit(now)?;
        if !self.conversation.outgoing.holds_state() {
            self.timers.delivered_at = now;
        }
        if self.delivers() {
            self.deliver(now);
            self.conversation.free_finished(false);
        }
        if self.record_due().is_some_and(|due| due <= now) {
            self.conversation.record_receipts(false);
            self.timers.recorded_at = now;
        }
        self.count();
        // Answers may have led to further commands.
        while self.conversation.commands.has_unsent() && self.timers.paused_until.is_none() {
            self.submit(now)?;
        }
        Ok(())
    }

    fn submit(&mut self, now: Instant) -> Result<(), End> {
        self.timers.paused_until.take_if(|until| *until <= now);
        if self.timers.paused_until.is_none() && self.conversation.commands.has_unsent() {
            for request in self.conversation.commands.take_unsent() {
                self.handle(request)?;
            }
            self.session.submit(&mut self.responses);
        }
        self.respond()
    }

    /// When the receipts of the client are recorded next.
    fn record_due(&self) -> Option<Instant> {
        let is_free = self.exit.is_none() && !self.conversation.is_changing();
        let pause = self.conversation.outgoing.record_pause().filter(|_| is_free)?;
        Some(self.timers.recorded_at + pause)
    }

    fn count(&mut self) {
        let (sent, in_flight) = self.conversation.outgoing.take_counts();
        let before = std::mem::replace(&mut self.in_flight, in_flight);
        metrics::mqtt_delivery(sent, in_flight as f64 - before as f64);
    }

    fn deliver(&mut self, now: Instant) {
        let output = &mut self.socket.output;
        let before = output.len();
        self.pause = self.conversation.outgoing.write(output, now);
        self.message_bytes = output.len() - before;
        if self.message_bytes > 0 || self.pause == Pause::Yields {
            self.timers.delivered_at = now;
        }
        if self.pause == Pause::HasGap {
            // Its receipts stay before the gap: the node of its next connection may have the messages.
            let text = "the client is too far behind: the log no longer has its messages";
            self.leave(Exit::by_node(Reason::QUOTA_EXCEEDED, text));
        }
    }

    fn take_packets(&mut self, now: Instant) -> Result<(), Exit> {
        if self.lacks_input || !self.reads(now) {
            return Ok(());
        }
        let (view, now_ms) = (self.context.replication.view(), self.context.clock.wall_ms());
        let mut counted = PacketCounts::default();
        for _ in 0..PACKETS_PER_TURN {
            let Some((first, body)) = self.socket.packet(PACKET_BYTES_MAX)? else {
                self.lacks_input = true;
                return if self.socket.has_ended() { Err(Exit::LOST) } else { Ok(()) };
            };
            counted.add(first >> 4);
            let packet = ClientPacket::decode(self.conversation.format.version, first, body)?;
            if matches!(packet, ClientPacket::Publish(_)) {
                self.timers.limited_until =
                    publish_rate::record(&self.front, self.session.principal(), now);
            }
            self.conversation.take(packet, &view, now_ms, &mut self.socket.output)?;
            if !self.reads(now) {
                break;
            }
        }
        Ok(())
    }

    /// Carries out what the session has responded.
    fn respond(&mut self) -> Result<(), End> {
        let (now, mut answered) = (self.context.clock.now(), None);
        for response in std::mem::take(&mut self.responses) {
            let (request, index, result) = match response {
                Response::Acknowledged { request, index, result } => {
                    (request, index, plain(result))
                }
                Response::Reply { request, index, reply } => (request, index, detailed(*reply)),
                other => {
                    self.take_news(other, now);
                    continue;
                }
            };
            (answered, self.timers.stalled) = (Some(request), None);
            let output = &mut self.socket.output;
            if let Err(exit) = self.conversation.take_answer((request, index), result, output) {
                self.leave(exit);
            }
        }
        if let Err(exit) = self.conversation.answer_decided(&mut self.socket.output) {
            self.leave(exit);
        }
        answered
            .map_or(Ok(()), |last| self.handle(SessionEvent::AnswersReceived { below: last + 1 }))
    }

    fn take_news(&mut self, response: Response, now: Instant) {
        match response {
            Response::Throttled { first, code, retry_ms } => {
                self.conversation.commands.shed(first);
                self.timers.paused_until =
                    Some(now + Duration::from_millis(retry_ms.max(1).into()));
                self.timers.stalled.get_or_insert((now, code));
            }
            Response::Suspended { code, .. } => {
                self.timers.stalled.get_or_insert((now, code));
                if code == ErrorCode::Draining {
                    self.leave(Exit::by_node(Reason::SHUTTING_DOWN, code));
                }
            }
            Response::Resumed => self.timers.stalled = None,
            Response::Events(source) => self.events = Some(records_of(source)),
            // It sends no reads, and takes no calls.
            _ => {}
        }
    }

    /// The ends of the client's silence, of the node's stall, and of the wait for a client to take retained messages.
    fn deadlines(&self, now: Instant) -> [Option<Instant>; 3] {
        let Timers { silence_max, active_at, stalled, delivered_at, .. } = self.timers;
        let holds_state = self.conversation.outgoing.holds_state();
        [
            silence_max.filter(|_| !self.holds(now)).map(|time| active_at + time),
            stalled.map(|(since, _)| since + STALL_MAX),
            holds_state.then_some(delivered_at + self.context.limits.bulk_timeout),
        ]
    }

    fn wake(&self, now: Instant) -> Option<Instant> {
        let write = self.conversation.outgoing.write_due().filter(|_| self.delivers());
        let pauses = [
            self.timers.paused_until,
            self.timers.limited_until,
            self.session.held_until(now),
            self.record_due(),
            write,
        ];
        self.deadlines(now).into_iter().chain(pauses).flatten().min()
    }

    fn check_timers(&mut self) -> Option<Exit> {
        let now = self.context.clock.now();
        let [silent, stalled, unread] =
            self.deadlines(now).map(|at| at.is_some_and(|at| at <= now));
        if let Some((_, code)) = self.timers.stalled.filter(|_| stalled) {
            return Some(
                self.exit.take().unwrap_or_else(|| Exit::by_node(reasons::of_end(code), code)),
            );
        }
        if unread {
            return Some(Exit::by_node(Reason::QUOTA_EXCEEDED, "retained messages were not taken"));
        }
        if silent {
            self.leave(Exit::by_node(Reason::KEEP_ALIVE_TIMEOUT, "no packet came in time"));
        }
        None
    }

    /// Informs the log and the client of the end.
    async fn finish(&mut self, exit: Exit, end: Option<End>, address: Option<IpAddr>) {
        self.events = None;
        metrics::mqtt_delivery(0, -(self.in_flight as f64));
        let closing = self.session.end(end.unwrap_or_else(|| self.conversation.end_of(&exit)));
        let Exit { cause, reason } = exit;
        if closing.is_none() && cause != Cause::Goodbye {
            metrics::connection_lost("stream_ended");
        }
        let closing = closing.filter(|_| cause != Cause::Goodbye);
        let reason = reason.or_else(|| closing.map(|it| (reasons::of_end(it.code), it.text)));
        let (context, violator) = (&self.context, address.filter(|_| cause == Cause::Violation));
        let wait = violator.and_then(|it| context.flapping.violated(it, context.clock.now()));
        if let Some((pause, _)) = wait {
            // That time runs already, and the client needs most of it.
            let most = self.conversation.time_to_resume(&context.replication.view()) / 10;
            self.socket.linger(context.pause(pause.min(most))).await;
        }
        if let Some((reason, text)) = reason {
            let packet = match self.conversation.is_accepted {
                is_accepted if reason == Reason::SHUTTING_DOWN => {
                    last_packet(&self.context, &self.front, self.socket.port, is_accepted)
                }
                true => ServerPacket::Disconnect(reason),
                false => ServerPacket::Refused(Reason::UNAVAILABLE),
            };
            self.conversation.format.put(&mut self.socket.output, &packet, &text);
        }
        // A client that does not read is disconnected all the same.
        tokio::select! {
            () = self.socket.finish() => {}
            () = self.context.close_timeout() => {}
        }
    }
}

fn plain(result: Acknowledged) -> Result<(), Refusal> {
    match result {
        Acknowledged::Refused(code) => Err(Refusal::new(code, code)),
        Acknowledged::Done | Acknowledged::Unchanged => Ok(()),
    }
}

fn detailed(reply: Reply) -> Result<(), Refusal> {
    match reply {
        Reply::Refused { code, text } => Err(Refusal { code: code.into(), text }),
        _ => Ok(()),
    }
}

/// The events of a source as a stream, whose wait is cancel-safe.
fn records_of(source: Box<EventSource>) -> BoxStream<'static, Chunks> {
    let next = |mut source: Box<EventSource>| async move {
        loop {
            if let Delivery::Events(records) = source.next().await {
                return Some((Chunks { records, interest: source.interest() }, source));
            }
        }
    };
    futures::stream::unfold(source, next).boxed()
}

async fn next_records(events: &mut Option<BoxStream<'static, Chunks>>) -> Chunks {
    match events {
        Some(events) => events.next().await.expect("the stream does not end"),
        None => std::future::pending().await,
    }
}
