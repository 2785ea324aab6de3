//! One connection, from its welcome to its end.
//!
//! | part | waits for | wakes |
//! |---|---|---|
//! | writer | something to send, or the failure detector's next check | the node |
//! | reader | the control stream | callers, the writer |
//! | delivery | events, bulk streams, room in the backlog | local streams, callers of fetches |
//! | hedge | a silent or suspended node | the driver, with another connection |
//!
//! They are one task: when one part ends, all do, and the driver decides what follows. Each part is polled only after
//! its own wake-up.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use tokio::sync::watch;

use super::delivery::deliver;
use super::dial::{Dialer, Link};
use super::end::End;
use super::failure_detector::{FailureDetector, LastSeen, Thresholds, Verdict};
use super::hedge::{FailoverReason, hedge};
use crate::completion::Completions;
use crate::connection::state::ConnectionState;
use crate::error::SessionEnded;
use crate::outbox::Outbox;
use crate::outbox::pacing::{Alarm, Batching};
use crate::shared::Shared;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::conversation::Conversation;
use quorate_protocol::{ClientMessage, ErrorCode, ServerMessage};
use quorate_runtime::woken::WhenWoken;
use quorate_transport::{
    CloseCode, Closed, Connection, Frame, FrameReceiver, FrameSender, write_promptly,
};

/// Time limit of a goodbye; then the connection is closed.
const GOODBYE_PATIENCE: Duration = Duration::from_secs(2);
/// How long after the end of an event stream the node's last message is awaited.
const LAST_MESSAGE_PATIENCE: Duration = Duration::from_millis(500);
/// How long the client still waits for another node's welcome after the old connection has ended.
const WELCOME_PATIENCE: Duration = Duration::from_millis(500);
/// How long a node that was unusually quiet may take to answer. Each session adds up to 255 ms.
const QUIET_ANSWER: Duration = Duration::from_millis(500);
/// Minimum number of round trips before a node on a slow network is suspected.
const ROUND_TRIPS_MIN: u32 = 4;

/// Serves the session over this connection until it ends.
pub(crate) async fn run(shared: &Arc<Shared>, dialer: &Dialer, link: Link) -> End {
    let Link {
        address,
        connection,
        mut sender,
        mut receiver,
        mut conversation,
        welcome,
        socket: _open,
        welcome_delay,
    } = link;
    let last_seen = LastSeen::new(shared.clock.now());
    let (failover, failover_reason) = watch::channel(FailoverReason::None);
    let patience = shared.config.patience;
    let interval = Duration::from_millis(welcome.limits.beat_ms.into());
    let thresholds = Thresholds {
        unanswered: patience.unanswered,
        heartbeat: if interval.is_zero() { patience.heartbeat } else { interval },
        dead: patience.dead,
        welcome_delay,
        quiet_answer: QUIET_ANSWER + Duration::from_millis(welcome.session.0 % 256),
    };
    let batching = Batching::default();
    let reader = Reader {
        shared,
        last_seen: &last_seen,
        batching: &batching,
        failover: &failover,
        node: &welcome.node,
    };
    let mut stop = shared.stop.subscribe();
    let mut moving = pin!(hedge(shared, dialer, failover_reason, &address).fuse());
    let end = {
        let reading = pin!(reader.run(&mut receiver, &mut conversation));
        let writing = pin!(write(
            shared,
            &connection,
            &last_seen,
            &batching,
            thresholds,
            &failover,
            &mut sender
        ));
        let delivering = pin!(async {
            let end = deliver(shared, &last_seen, &connection).await;
            if matches!(end, End::Lost) {
                // A node that ends a session closes its event stream first, and then sends the reason.
                tokio::time::sleep(LAST_MESSAGE_PATIENCE).await;
            }
            end
        });
        let closing = pin!(connection.closed());
        let stopping = pin!(async {
            // The sender lives in `shared`.
            let _ = stop.wait_for(|stop| *stop).await;
            shared.outbox().close();
            shared.to_send.notify_one();
            tokio::time::sleep(GOODBYE_PATIENCE).await;
        });
        tokio::select! {
            end = WhenWoken::new(reading) => end,
            end = WhenWoken::new(writing) => end,
            end = WhenWoken::new(delivering) => end,
            end = WhenWoken::new(moving.as_mut()) => end,
            _ = WhenWoken::new(closing) => End::Lost,
            () = WhenWoken::new(stopping) => End::Over(SessionEnded::Closed),
        }
    };
    if shared.config.renew_session
        && matches!(end, End::Lost)
        && let Some(Closed::There { code: sent, .. }) = connection.close_reason()
    {
        // The node's last message may be unread, and after a resume these ends would look like an expiry.
        for code in [ErrorCode::ClosedByController, ErrorCode::Replaced] {
            if sent == CloseCode(code.number().into()) {
                return closed(code, String::new());
            }
        }
    }
    // A quarantined node may have sent wrong data: the next one sends everything anew. The node's last
    // message says so too, but it may not have been read.
    let quarantined = CloseCode(ErrorCode::Quarantined.number().into());
    if matches!(end, End::Lost)
        && matches!(connection.close_reason(), Some(Closed::There { code, .. }) if code == quarantined)
    {
        shared.outbox().selects.expect_reset();
    } else if matches!(end, End::Lost) && *failover.borrow() == FailoverReason::Leaving {
        connection.close(CloseCode(0), "");
        // Another node has been asked.
        return tokio::time::timeout(WELCOME_PATIENCE, moving).await.unwrap_or(End::Lost);
    }
    let code = match &end {
        End::Broken(code) => code.number(),
        End::Lost | End::Switched(_) | End::Over(_) => 0,
    };
    connection.close(CloseCode(code.into()), "");
    end
}

/// The reader of the control stream.
struct Reader<'a> {
    shared: &'a Shared,
    last_seen: &'a LastSeen,
    batching: &'a Batching,
    failover: &'a watch::Sender<FailoverReason>,
    node: &'a str,
}

impl Reader<'_> {
    async fn run(&self, receiver: &mut FrameReceiver, conversation: &mut Conversation) -> End {
        // This library's own messages always follow the protocol; only the node's are checked.
        let mut completions = Completions::default();
        loop {
            let Ok(Some(frame)) = receiver.next().await else { return End::Lost };
            self.last_seen.now(self.shared.clock.now());
            let (places, end) = self.take(frame, receiver, conversation, &mut completions);
            completions.deliver();
            if places > 0 {
                self.shared.window.give_back(places as usize);
                if self.shared.has_cleanups() {
                    self.shared.to_send.notify_one();
                }
            }
            if let Some(end) = end {
                return end;
            }
        }
    }

    /// Processes a frame and all that have arrived after it, under one lock.
    fn take(
        &self,
        frame: Frame,
        receiver: &mut FrameReceiver,
        conversation: &mut Conversation,
        completions: &mut Completions,
    ) -> (u32, Option<End>) {
        let mut outbox = self.shared.outbox();
        let (mut places, mut frames) = (0, 0);
        let mut next = Some(frame);
        while let Some(frame) = next {
            if conversation.node_sends(frame.kind).is_err() {
                return (places, Some(End::Broken(ErrorCode::UnexpectedMessage)));
            }
            let message = match ServerMessage::decode(frame.kind, frame.body) {
                Ok(message) => message,
                Err(error) => return (places, Some(End::Broken(error.code()))),
            };
            match self.handle(message, &mut outbox, completions) {
                Ok(given_back) => places += given_back,
                Err(end) => return (places, Some(end)),
            }
            frames += 1;
            next = match receiver.buffered() {
                Ok(next) => next,
                Err(_) => return (places, Some(End::Lost)),
            };
        }
        // One frame acknowledges any number of commands.
        self.batching.arrived(places.max(frames));
        (places, None)
    }

    fn handle(
        &self,
        message: ServerMessage,
        outbox: &mut Outbox,
        completions: &mut Completions,
    ) -> Result<u32, End> {
        match message {
            ServerMessage::Acknowledged(entries) => {
                return Ok(outbox.acknowledged(&entries, completions));
            }
            ServerMessage::Reply { request, index, reply } => {
                return Ok(outbox.replied(request, index, reply, completions));
            }
            ServerMessage::ReadReply { correlation, reply } => {
                outbox.read_replied(correlation, reply);
            }
            ServerMessage::Throttled { first, code, retry_ms } => {
                let retry = Duration::from_millis(retry_ms.into());
                outbox.throttled(first, code, retry, self.shared.clock.now());
                self.shared.counters.throttles.fetch_add(1, Ordering::Relaxed);
                self.shared.to_send.notify_one();
            }
            ServerMessage::Suspended { code, retry_ms } => {
                let node = self.node.into();
                self.shared.state.send_replace(ConnectionState::Suspended { node, code });
                let retry = Duration::from_millis(retry_ms.into());
                self.failover.send_replace(match code {
                    ErrorCode::Draining => FailoverReason::Leaving,
                    _ => FailoverReason::Suspended(retry),
                });
            }
            ServerMessage::Resumed => {
                let node = self.node.into();
                self.shared.state.send_replace(ConnectionState::Connected { node });
                self.failover.send_replace(FailoverReason::None);
                outbox.resumed();
                self.shared.to_send.notify_one();
            }
            ServerMessage::Heartbeat { .. } => self.last_seen.heartbeat(0),
            ServerMessage::IdleHeartbeat { next_ms, .. } => self.last_seen.heartbeat(next_ms),
            ServerMessage::Call { call, asked } => {
                let answer = self.shared.receivers().take(call, asked);
                if let Some(answer) = answer {
                    outbox.answer_call(call, answer);
                    self.shared.to_send.notify_one();
                }
            }
            ServerMessage::Close { code, text, .. } => {
                if code == ErrorCode::Quarantined {
                    outbox.selects.expect_reset();
                }
                if code == ErrorCode::TakenOver {
                    self.failover.send_if_modified(|failover| {
                        let is_moving = *failover != FailoverReason::None;
                        if is_moving {
                            *failover = FailoverReason::Leaving;
                        }
                        is_moving
                    });
                }
                return Err(closed(code, text));
            }
            // The conversation's state check rejects both.
            ServerMessage::Welcome(_) | ServerMessage::Refused(_) => {}
        }
        Ok(0)
    }
}

/// The effect of a node's close frame on the session.
fn closed(code: ErrorCode, text: String) -> End {
    match code {
        ErrorCode::None => End::Over(SessionEnded::Closed),
        // The session continues elsewhere: mostly after a move of this client that was given up.
        ErrorCode::TakenOver | ErrorCode::StaleEpoch => End::Lost,
        code if code.is_transient() => End::Lost,
        code => {
            // Most explanations are those of the code, which is printed in any case.
            let text = if text == code.to_string() { String::new() } else { text };
            End::Over(SessionEnded::ByCluster { code, text })
        }
    }
}

/// Sends what is queued and checks that the node answers.
async fn write(
    shared: &Shared,
    connection: &Connection,
    last_seen: &LastSeen,
    batching: &Batching,
    thresholds: Thresholds,
    failover: &watch::Sender<FailoverReason>,
    sender: &mut FrameSender,
) -> End {
    let slow = connection.rtt() * ROUND_TRIPS_MIN;
    let unanswered = thresholds.unanswered.max(slow);
    let quiet_answer = thresholds.quiet_answer.max(unanswered);
    let thresholds = Thresholds { unanswered, quiet_answer, ..thresholds };
    let mut watcher = FailureDetector::new(thresholds);
    watcher.answered(thresholds.welcome_delay, shared.clock.now());
    let mut alarm = Alarm::default();
    loop {
        shared.is_delivering().await;
        clean_up(shared);
        let now = shared.clock.now();
        let taken = shared.outbox().take(now);
        if let Some(frames) = taken {
            let sending = pin!(sender.send_frames(frames));
            tokio::select! {
                biased;
                sent = write_promptly(batching.take_lone(), sending) => if sent.is_err() {
                    return End::Lost;
                },
                () = stops_acknowledging(connection, thresholds.dead) => return End::Lost,
            }
            continue;
        }
        // A client that only answers requests must notice as well that its node is gone.
        let listening = shared.deliveries().is_listening() || !shared.receivers().is_empty();
        let (waiting_since, paused) = {
            let outbox = shared.outbox();
            // A missing heartbeat is the earlier sign.
            (outbox.waiting_since().filter(|due| !listening || *due <= now), outbox.paused_until())
        };
        watcher.set_idle_interval(last_seen.idle_interval());
        let (verdict, next) =
            watcher.check(now, last_seen.last(), waiting_since, listening, last_seen.quiet());
        let silent = verdict == Verdict::Suspect;
        failover.send_if_modified(|failover| match *failover {
            FailoverReason::None if silent => {
                std::mem::replace(failover, FailoverReason::Silent) != FailoverReason::Silent
            }
            FailoverReason::Silent if !silent => {
                std::mem::replace(failover, FailoverReason::None) != FailoverReason::None
            }
            _ => false,
        });
        match verdict {
            Verdict::Ping => {
                shared.outbox().ping();
                continue;
            }
            Verdict::Dead => return End::Lost,
            Verdict::Well | Verdict::Suspect => {}
        }
        if let Some(wake) = next.into_iter().chain(paused).min() {
            alarm.ring_by(wake);
        }
        tokio::select! {
            () = shared.to_send.notified() => batching.gather().await,
            () = last_seen.shortened() => {}
            () = alarm.rung() => {}
        }
    }
}

/// Completes when the node has sent no packet for the time `dead`. A write that waits for credit also holds back the pings.
async fn stops_acknowledging(connection: &Connection, dead: Duration) {
    const PROBES: u32 = 4;
    let (mut packets, mut unanswered) = (None, 0);
    while unanswered < PROBES {
        tokio::time::sleep(dead / (PROBES + 1)).await;
        let before = std::mem::replace(&mut packets, connection.probe_node());
        unanswered = if packets.is_some() && packets == before { unanswered + 1 } else { 0 };
    }
}

/// Sends the commands that clean up after dropped streams, as far as the window has room.
fn clean_up(shared: &Shared) {
    while shared.has_cleanups() {
        let Ok(place) = shared.window.places().try_acquire() else { return };
        let Some(command) = shared.take_cleanup() else { return };
        place.forget();
        let write = |buffer: &mut bytes::BytesMut, request| {
            ClientMessage::put_command(buffer, request, &command as &ClientCommand);
        };
        let begun = shared.deliveries().begun();
        let mut outbox = shared.outbox();
        match outbox.quietly(1, write) {
            Ok(request) => outbox.select_sent(request, 0, begun),
            Err(_) => {
                drop(outbox);
                shared.window.give_back(1);
                return;
            }
        }
    }
}
