//! One client's connection, from its accepted CONNECT to its end. Its loop does all work that needs no waiting, and waits for
//! the socket, the session, its events or a timer.

pub(crate) mod arrivals;
mod ending;
pub(crate) mod flapping;
pub(crate) mod grouping;
pub(crate) mod output;
mod phase;
mod responses;
pub(crate) mod running_jobs;
mod settling;
mod timers;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::sync::watch;
use tokio::time::Instant;

use self::phase::{Input, Phase};
use self::settling::Settling;
use self::timers::{Conditions, Timers};
use super::codec::{ClientPacket, Qos, Reason};
use super::conversation::{Conversation, Exit};
use super::handshake::{Accepted, PACKET_BYTES_MAX};
use super::incoming::publish_rate;
use super::outgoing::{Chunks, Pause};
use super::socket::{Progress, Socket};
use crate::MqttFront;
use quorate_gateway::context::{GatewayContext, Turns};
use quorate_gateway::session::inbox::{Inbox, wait_until};
use quorate_gateway::session::service::{End, Response, Session};
use quorate_protocol::ErrorCode;
use quorate_runtime::telemetry::metrics::{self, PacketCounts};

/// Packets that are handled before other tasks take their turn.
const PACKETS_PER_TURN: usize = 256;

pub(super) struct Connection {
    context: Arc<GatewayContext>,
    front: Arc<MqttFront>,
    socket: Socket,
    session: Session,
    conversation: Conversation,
    responses: Vec<Response>,
    /// None before the first subscription.
    events: Option<BoxStream<'static, Chunks>>,
    phase: Phase,
    timers: Timers,
    /// Another connection may have asked this one to settle.
    is_notified: bool,
    settling: Option<Box<Settling>>,
    is_asked_to_move: bool,
    /// Held while the client has jobs, for which a stopping node waits.
    stopping: Option<watch::Receiver<bool>>,
    /// Messages in flight, as the metrics count them.
    in_flight: usize,
}

impl Connection {
    pub(super) fn new(
        context: &Arc<GatewayContext>,
        front: &Arc<MqttFront>,
        mut socket: Socket,
        accepted: Accepted,
    ) -> (Self, Inbox) {
        let conversation = Conversation::new(context, front, &accepted);
        let Accepted { opened, keep_alive_s, .. } = accepted;
        let now = context.clock.now();
        socket.gate.charge_to(opened.session.buffers().clone());
        let mut timers = Timers::new(keep_alive_s, now);
        timers.limit(publish_rate::waits_until(front, &opened.session, now));
        let connection = Self {
            context: Arc::clone(context),
            front: Arc::clone(front),
            socket,
            session: opened.session,
            conversation,
            responses: Vec::new(),
            events: None,
            phase: Phase::START,
            timers,
            is_notified: false,
            settling: None,
            is_asked_to_move: false,
            stopping: None,
            in_flight: 0,
        };
        (connection, opened.inbox)
    }

    pub(super) fn turns(&self) -> Turns {
        self.context.turns(self.session.buffers())
    }

    /// Serves the client, whose limits count for `network`, until its connection ends.
    pub(super) async fn run(&mut self, mut inbox: Box<Inbox>, network: Option<IpAddr>) {
        self.session.begin(&mut self.responses);
        let (exit, end) = loop {
            // A socket that is always ready would keep the worker for many turns.
            if self.socket.take_turn_end() {
                tokio::task::yield_now().await;
            }
            if let Err(end) = self.work() {
                break self.ended(end);
            }
            if self.conversation.commands.is_empty()
                && let Some(exit) = self.phase.take_exit()
            {
                break (exit, None);
            }
            if self.settling.is_none()
                && std::mem::take(&mut self.is_notified)
                && let Some(request) = inbox.take_settle_request()
            {
                Box::pin(self.begin_settling(request)).await;
                continue;
            }
            let now = self.context.clock.now();
            let input = self.input(now);
            let pause = self.pause();
            let has_work = input == Some(Input::Buffered) || pause == Some(Pause::Yields);
            let awaits_answers = !inbox.is_draining() || self.session.awaits_answers();
            let wake = self.wake(now);
            tokio::select! {
                event = inbox.next(awaits_answers, true) => {
                    if inbox.is_draining() {
                        self.leave(Exit::by_node(Reason::SHUTTING_DOWN, ErrorCode::Draining));
                    }
                    if let Err(end) = self.handle(event) {
                        break self.ended(end);
                    }
                }
                progress = self.socket.next(input == Some(Input::Exhausted)) => {
                    self.progressed(progress);
                }
                chunks = next_records(&mut self.events), if pause == Some(Pause::NeedsEvents) => {
                    self.conversation.outgoing.push(chunks);
                }
                () = self.conversation.outgoing.await_sources() => {}
                () = tokio::task::yield_now(), if has_work => {}
                () = wait_until(wake) => if let Some(exit) = self.check_deadlines() {
                    break (exit, None);
                },
            }
        };
        // The commands for the log name the epoch.
        drop(inbox);
        self.settling = None;
        Box::pin(self.finish(exit, end, network)).await;
    }

    /// Whether the connection does not leave, and waits neither for the result of CONNECT, SUBSCRIBE or UNSUBSCRIBE nor for the
    /// record before a takeover.
    fn is_open(&self) -> bool {
        self.phase.is_serving() && !self.conversation.is_changing() && !self.is_held_for_takeover()
    }

    /// Whether the node holds the client back.
    fn holds(&self, now: Instant) -> bool {
        !self.is_open()
            || self.conversation.commands.is_full()
            || self.timers.is_limited()
            || self.session.held_until(now).is_some()
    }

    /// The state of the input; `None` while no packet is read.
    fn input(&self, now: Instant) -> Option<Input> {
        let backlog_max = self.session.buffers().backlog_bytes_max();
        self.phase.input(self.socket.output.len(), backlog_max).filter(|_| !self.holds(now))
    }

    /// The reason why the last batch of messages ended; `None` while no further one may be appended.
    fn pause(&self) -> Option<Pause> {
        self.phase.pause().filter(|_| self.is_open())
    }

    fn record_pause(&self) -> Option<Duration> {
        self.conversation.outgoing.record_pause().filter(|_| self.is_open())
    }

    fn conditions(&self, now: Instant) -> Conditions {
        let holds_state = self.conversation.outgoing.holds_state();
        Conditions {
            is_held: self.holds(now) || self.socket.gate.is_waiting(),
            retained_timeout: holds_state.then_some(self.context.limits.bulk_timeout),
            record_pause: self.record_pause(),
            settles_since: self.settling.as_ref().map(|it| it.since),
        }
    }

    /// The time at which the connection has work that no event causes.
    fn wake(&self, now: Instant) -> Option<Instant> {
        let write = self.pause().and_then(|_| self.conversation.outgoing.write_due());
        let timer = self.timers.next(self.conditions(now));
        [timer, self.session.held_until(now), write].into_iter().flatten().min()
    }

    fn progressed(&mut self, progress: Progress) {
        self.phase.progressed(progress);
        if progress == Progress::Read {
            self.timers.active(self.context.clock.now());
        }
    }

    /// Does all that needs no waiting.
    fn work(&mut self) -> Result<(), End> {
        let now = self.context.clock.now();
        if self.holds(now) || self.socket.gate.is_waiting() {
            self.timers.active(now);
        }
        self.timers.end_pauses(now);
        self.respond()?;
        // Collected messages are sent before a new packet can begin the next group.
        if self.may_submit() {
            self.submit()?;
        }
        if let Err(exit) = self.take_packets(now) {
            self.leave(exit);
        }
        self.submit()?;
        self.settle(now);
        if !self.conversation.outgoing.holds_state() {
            self.timers.delivered(now);
        }
        if self.pause().is_some() {
            self.deliver(now);
            self.conversation.free_finished(false);
        }
        if let Some(pause) = self.record_pause().filter(|it| self.timers.take_record(*it, now)) {
            self.conversation.record_after(pause);
        }
        self.exchange_jobs(now);
        self.count();
        // Answers may have led to further commands.
        while self.may_submit() {
            self.submit()?;
        }
        Ok(())
    }

    fn take_packets(&mut self, now: Instant) -> Result<(), Exit> {
        if self.input(now) != Some(Input::Buffered) {
            return Ok(());
        }
        let view = self.context.replication.shared_view();
        let now_ms = self.context.clock.wall_ms();
        let mut counted = PacketCounts::default();
        for _ in 0..PACKETS_PER_TURN {
            let Some((first, body)) = self.socket.packet(PACKET_BYTES_MAX)? else {
                self.phase.exhausted();
                return if self.socket.has_ended() { Err(Exit::LOST) } else { Ok(()) };
            };
            counted.add(first >> 4);
            self.socket.gate.received(body.len());
            let packet = self.conversation.format.decode(first, body)?;
            if let ClientPacket::Publish(message) = &packet {
                if message.qos == Qos::AtMostOnce {
                    self.timers.collect(self.front.grouping.end_of_group(now, now_ms));
                }
                let limited_until = publish_rate::record(&self.front, &self.session, now);
                self.timers.limit(limited_until);
                self.session.keep_leases(limited_until, now);
                self.session.count_message(now);
                self.session.activity().messages_received.add(1);
            }
            self.conversation.take(packet, &view, now_ms, &mut self.socket.output)?;
            if self.input(now).is_none() {
                break;
            }
        }
        Ok(())
    }

    fn deliver(&mut self, now: Instant) {
        let output = &mut self.socket.output;
        let before = output.len();
        let pause = self.conversation.outgoing.write(output, now);
        let bytes = output.len() - before;
        self.phase.appended(bytes, pause);
        if bytes > 0 || pause == Pause::Yields {
            self.timers.delivered(now);
        }
        if pause == Pause::HasGap {
            // Its receipts stay before the gap: the node of its next connection may have the messages.
            let text = "the client is too far behind: the log no longer has its messages";
            self.leave(Exit::by_node(Reason::QUOTA_EXCEEDED, text));
        }
    }

    fn count(&mut self) {
        let (sent, in_flight) = self.conversation.outgoing.take_counts();
        let before = std::mem::replace(&mut self.in_flight, in_flight);
        let activity = self.session.activity();
        activity.messages_sent.add(sent);
        activity.in_flight.set(in_flight as u64);
        metrics::mqtt_delivery(sent, in_flight as f64 - before as f64);
    }
}

async fn next_records(events: &mut Option<BoxStream<'static, Chunks>>) -> Chunks {
    match events {
        Some(events) => events.next().await.expect("the stream does not end"),
        None => std::future::pending().await,
    }
}
