//! One client's connection, from the welcome to the last frame: frames in, events of the session; its
//! responses out, frames.

use std::pin::pin;
use std::sync::Arc;

use bytes::BytesMut;
use futures::future::poll_immediate;

use crate::context::GatewayContext;
use crate::delivery::write_buffer::take_output;
use crate::native::bulk_stream::send_rows;
use crate::native::encode::message_of;
use crate::native::event_writer;
use crate::native::handshake::OpenConnection;
use crate::session::inbox::wait_until;
use crate::session::request::reads::ReadJob;
use crate::session::service::{
    Closing, End, Pulse, RequestedCommand, Response, Session, SessionEvent,
};
use quorate_protocol::conversation::Conversation;
use quorate_protocol::server_message::AcknowledgementWriter;
use quorate_protocol::{ClientMessage, DecodeError, ErrorCode, ServerMessage, kind};
use quorate_runtime::supervisor::OwnedTask;
use quorate_runtime::telemetry::metrics;
use quorate_runtime::woken::WhenWoken;
use quorate_transport::{
    CloseCode, Connection, Frame, FrameReceiver, FrameSender, ReceiveError, write_promptly,
};

/// Frames that are handled before answers are.
const FRAMES_PER_TURN: usize = 256;
/// Reads and requests that are handled before the worker's other tasks run: half of the requests that a session can have in
/// flight. A handler then works on one half of a burst while the node works on the other, instead of waiting for all of it.
const READS_PER_TURN: usize = 32;
/// Responses for which a connection keeps memory.
const RESPONSES_KEPT: usize = 64;

/// The native side of one session.
struct NativeConnection {
    context: Arc<GatewayContext>,
    connection: Connection,
    session: Session,
    conversation: Conversation,
    responses: Vec<Response>,
    acknowledgements: AcknowledgementWriter,
    out: BytesMut,
    /// One for each log.
    event_writers: Vec<OwnedTask>,
    pulse: Pulse,
    /// The last turn has handled [`READS_PER_TURN`].
    should_yield: bool,
}

/// Serves an open session until its connection ends. A block and no async function, whose future
/// would keep each of its arguments twice: one of a session that lasts stays for as long.
pub(crate) fn run(
    context: Arc<GatewayContext>,
    connection: Connection,
    opened: Box<OpenConnection>,
) -> impl Future<Output = ()> + Send {
    let OpenConnection { session, mut inbox, mut sender, mut receiver } = *opened;
    sender.report_to(session.buffers());
    receiver.charge_to(session.buffers().clone(), &connection);
    if let Some(permit) = connection.permit() {
        permit.socket().charge_to(session.buffers());
    }
    let pulse = Pulse::new(session.heartbeat());
    let mut client = NativeConnection {
        context,
        connection: connection.clone(),
        session,
        conversation: Conversation::Live,
        responses: Vec::new(),
        acknowledgements: AcknowledgementWriter::default(),
        out: BytesMut::new(),
        event_writers: Vec::new(),
        pulse,
        should_yield: false,
    };
    async move {
        client.session.begin(&mut client.responses);
        connection.watch(client.session.is_watched());
        let second_stream = pin!(second_stream(&connection));
        let mut second_stream = WhenWoken::new(second_stream);
        let end = loop {
            inbox.start_requests(&mut client.responses);
            let is_lone = matches!(
                client.responses[..],
                [Response::Call { .. } | Response::ReadReply { .. }]
            );
            if let Err(end) = client.send_responses(&mut sender) {
                break end;
            }
            // The stream usually has room, and then the flush needs no turn of this loop.
            if sender.queued_bytes() > 0
                && matches!(
                    poll_immediate(write_promptly(is_lone, pin!(sender.flush()))).await,
                    Some(Err(_))
                )
            {
                break End::Lost;
            }
            // Frames that have arrived cost none of the task's budget, and a busy session has to yield to others.
            tokio::task::coop::consume_budget().await;
            let backlog = sender.queued_bytes();
            let held_until = client.session.held_until(client.context.clock.now());
            let has_room = backlog < client.session.buffers().backlog_bytes_max();
            let yields = std::mem::take(&mut client.should_yield);
            let reads = !yields && !inbox.is_draining() && has_room && held_until.is_none();
            let awaits_answers = !inbox.is_draining() || client.session.awaits_answers();
            let handled = tokio::select! {
                event = inbox.next(awaits_answers, has_room) => client.handle(event),
                frame = receiver.next(), if reads => client.take_frames(frame, &mut receiver),
                flushed = sender.flush(), if backlog > 0 => flushed.map_err(|_| End::Lost),
                () = &mut second_stream => Err(End::Violation(
                    ErrorCode::UnexpectedMessage,
                    "a second stream was opened".to_owned(),
                )),
                // A branch, because the inbox sends the requests only while it is polled.
                () = tokio::task::yield_now(), if yields => Ok(()),
                () = wait_until(held_until), if held_until.is_some() => Ok(()),
            };
            if let Err(end) = handled {
                break end;
            }
        };
        client.event_writers.clear();
        // Another connection of the session may be registered from here on; what the log is sent names
        // the epoch.
        drop(inbox);
        client.finish(end, &mut sender).await;
    }
}

impl NativeConnection {
    fn handle(&mut self, event: SessionEvent) -> Result<(), End> {
        let is_beat = matches!(event, SessionEvent::Heartbeat);
        if is_beat {
            self.pulse.check(&self.session, || self.connection.signs_of_life())?;
        }
        let was_watched = self.session.is_watched();
        self.session.handle(event, self.context.clock.now(), &mut self.responses)?;
        if is_beat || was_watched != self.session.is_watched() {
            self.connection.watch(self.session.is_watched());
        }
        Ok(())
    }

    /// Handles a frame and those that have come after it.
    fn take_frames(
        &mut self,
        first: Result<Option<Frame>, ReceiveError>,
        receiver: &mut FrameReceiver,
    ) -> Result<(), End> {
        let (mut next, mut reads) = (first, 0);
        let now = self.context.clock.now();
        for turn in 1.. {
            match next {
                Ok(Some(frame)) => {
                    let event = self.event(frame)?;
                    reads += usize::from(matches!(event, SessionEvent::Read { .. }));
                    self.session.handle(event, now, &mut self.responses)?;
                }
                Ok(None) => return Err(End::Lost),
                Err(ReceiveError::Frame(error)) => {
                    return Err(End::Violation(ErrorCode::FrameTooLong, error.to_string()));
                }
                Err(_) => return Err(End::Lost),
            }
            let held = || self.session.held_until(now).is_some();
            if turn == FRAMES_PER_TURN || reads == READS_PER_TURN || held() {
                break;
            }
            next = match receiver.buffered() {
                Ok(None) => break,
                other => other,
            };
        }
        self.should_yield = reads == READS_PER_TURN;
        self.session.submit(&mut self.responses);
        Ok(())
    }

    /// What a frame means to the session.
    fn event(&mut self, frame: Frame) -> Result<SessionEvent, End> {
        let unexpected =
            |error: &dyn ToString| End::Violation(ErrorCode::UnexpectedMessage, error.to_string());
        if !kind::is_of_client(frame.kind) {
            let error = DecodeError::UnknownKind { kind: frame.kind };
            return Err(End::Violation(error.code(), error.to_string()));
        }
        self.conversation.client_sends(frame.kind).map_err(|error| unexpected(&error))?;
        let message = ClientMessage::decode(frame.kind, frame.body)
            .map_err(|error| End::Violation(error.code(), error.to_string()))?;
        Ok(match message {
            ClientMessage::Update { request, record } => {
                SessionEvent::Request { request, command: RequestedCommand::Update(record) }
            }
            ClientMessage::Command { request, body } => {
                SessionEvent::Request { request, command: RequestedCommand::Encoded(body) }
            }
            ClientMessage::Read { correlation, read } => SessionEvent::Read { correlation, read },
            ClientMessage::AckedBelow { below } => SessionEvent::AnswersReceived { below },
            ClientMessage::Goodbye => SessionEvent::Goodbye,
            ClientMessage::CallAnswer { call, answer } => {
                SessionEvent::CallAnswered { call, answer }
            }
            // The conversation lets one of them through, and that was handled before.
            ClientMessage::Hello(_) | ClientMessage::SessionlessRead(_) => {
                return Err(unexpected(&"a second hello"));
            }
        })
    }

    /// Carries out what the session responds, and hands its frames to the control stream.
    fn send_responses(&mut self, sender: &mut FrameSender) -> Result<(), End> {
        let mut responses = std::mem::take(&mut self.responses);
        responses.drain(..).for_each(|response| self.respond(response));
        // What a burst of answers took is released.
        if responses.capacity() <= RESPONSES_KEPT {
            self.responses = responses;
        }
        self.acknowledgements.put(&mut self.out);
        if self.out.is_empty() {
            return Ok(());
        }
        // Full: the client sends requests and reads no answers, for megabytes.
        sender
            .queue_frames(take_output(&mut self.out, self.session.buffers()))
            .map_err(|error| End::Violation(ErrorCode::TooManyRequests, error.to_string()))
    }

    fn respond(&mut self, response: Response) {
        match response {
            Response::Acknowledged { request, index, result } => {
                self.acknowledgements.push(request, index, result);
                if self.acknowledgements.is_full() {
                    self.acknowledgements.put(&mut self.out);
                }
            }
            Response::Read(job) => self.spawn_read(job),
            Response::Events(source) => {
                let (context, connection) = (Arc::clone(&self.context), self.connection.clone());
                let run = event_writer::run(context, connection, source, self.session.id());
                let run = self.context.turns(self.session.buffers()).run(Box::pin(run));
                let task = self.context.supervisor.spawn("event writer", run);
                self.event_writers.push(task.abort_on_drop());
            }
            other => {
                if let Some(message) = message_of(other) {
                    self.put(&message);
                }
            }
        }
    }

    /// Answers a read, and sends its rows on a stream of their own if they are many.
    fn spawn_read(&self, job: Box<ReadJob>) {
        let (context, connection) = (Arc::clone(&self.context), self.connection.clone());
        let buffers = self.session.buffers().clone();
        self.context.supervisor.spawn("read", async move {
            let Some(rows) = Box::pin(job.answer()).await else { return };
            let sending = pin!(send_rows(&context, &connection, rows, &buffers));
            // A failure means that the connection ends, which its own task notices.
            tokio::select! {
                _ = context.turns(&buffers).run(sending) => {}
                () = context.replication.quarantined() => {}
            }
        });
    }

    /// Appends one message after what has been gathered.
    fn put(&mut self, message: &ServerMessage) {
        self.acknowledgements.put(&mut self.out);
        message.put(&mut self.out);
    }

    /// Informs the client and the log of the end.
    async fn finish(&mut self, end: End, sender: &mut FrameSender) {
        let Some(Closing { code, retry_ms, text }) = self.session.end(end) else {
            // Without a reason only the control stream has ended.
            let how = self.connection.close_reason().map_or("stream_ended", |end| end.label());
            metrics::connection_lost(how);
            self.connection.close(CloseCode(0), "lost");
            return;
        };
        let (number, context) = (code.number(), Arc::clone(&self.context));
        // Events that the session asked for last would begin after its end.
        self.responses.retain(|response| !matches!(response, Response::Events(_)));
        let last = async {
            self.send_responses(sender).map_err(drop)?;
            self.put(&ServerMessage::Close { code, retry_ms, text: text.clone() });
            self.send_responses(sender).map_err(drop)?;
            sender.finish().await.map_err(drop)?;
            // The client closes when it has read the last frame; closing here would drop it.
            self.connection.closed().await;
            Ok::<(), ()>(())
        };
        // A client that does not read is disconnected below all the same.
        tokio::select! {
            _ = last => {}
            () = context.shutdown.close_timeout() => {}
        }
        self.connection.close(CloseCode(u32::from(number)), &text);
    }
}

/// Waits for a stream that the client opens beside the control stream, where there is no other. When the
/// connection ends the control stream says so.
async fn second_stream(connection: &Connection) {
    let opened = tokio::select! {
        opened = connection.accept_bi() => opened.is_ok(),
        opened = connection.accept_uni() => opened.is_ok(),
    };
    if !opened {
        std::future::pending::<()>().await;
    }
}
