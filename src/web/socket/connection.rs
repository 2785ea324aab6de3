//! One client's connection, from the welcome to the last line: lines in, events of the session; its responses
//! out, lines.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;

use crate::socket::event_writer::{self, Piece};
use crate::socket::handshake::Greeting;
use crate::socket::line_socket::{LineSocket, Lines, SocketEvent};
use crate::socket::unseen::Unseen;
use quorate_gateway::context::GatewayContext;
use quorate_gateway::delivery::write_buffer::take_output;
use quorate_gateway::native::encode::message_of;
use quorate_gateway::session::inbox::wait_until;
use quorate_gateway::session::open::Opened;
use quorate_gateway::session::service::{
    Closing, End, Pulse, RequestedCommand, Response, Session, SessionEvent,
};
use quorate_protocol::handshake::RAW_VALUES;
use quorate_protocol::json::{self, ClientLine};
use quorate_protocol::server_message::Acknowledgement;
use quorate_protocol::{DecodeError, ErrorCode, ServerMessage};
use quorate_runtime::memory::BufferAccount;
use quorate_runtime::supervisor::OwnedTask;
use quorate_runtime::telemetry::metrics;

/// Lines that are handled before answers are.
const LINES_PER_TURN: usize = 256;
/// Responses for which a connection keeps memory.
const RESPONSES_KEPT: usize = 64;

/// Answers that wait for the socket.
#[derive(Debug, Default)]
struct Answers {
    lines: BytesMut,
    /// They become one line for each run of requests.
    acknowledged: Vec<Acknowledgement>,
}

impl Answers {
    fn put(&mut self, message: &ServerMessage) {
        self.put_acknowledged();
        json::put_message(&mut self.lines, message);
    }

    fn put_acknowledged(&mut self) {
        if !self.acknowledged.is_empty() {
            let acknowledged = std::mem::take(&mut self.acknowledged);
            json::put_message(&mut self.lines, &ServerMessage::Acknowledged(acknowledged));
        }
    }

    fn take(&mut self, account: &BufferAccount) -> Bytes {
        self.put_acknowledged();
        take_output(&mut self.lines, account)
    }
}

/// The session's events, on their way from the task that gathers them.
struct Events {
    pieces: mpsc::Receiver<Piece>,
    _writer: OwnedTask,
}

/// The socket's side of one session.
struct SocketConnection {
    context: Arc<GatewayContext>,
    session: Session,
    socket: LineSocket,
    /// Of the client's last message.
    lines: Lines,
    responses: Vec<Response>,
    answers: Answers,
    /// None before the first selection.
    events: Option<Events>,
    unseen: Unseen,
    pulse: Pulse,
    takes_json_text: bool,
    takes_raw_values: bool,
}

/// Serves an open session until its connection ends. A block and no async
/// function, whose future would keep each of its arguments twice: one of a session that lasts stays for as long.
pub(super) fn run(
    context: Arc<GatewayContext>,
    opened: Opened,
    socket: LineSocket,
    Greeting { lines, takes_json_text, takes_raw_values }: Greeting,
) -> impl Future<Output = ()> + Send {
    let Opened { session, mut inbox, welcome } = opened;
    let mut client = SocketConnection {
        context,
        pulse: Pulse::new(session.heartbeat()),
        session,
        socket,
        lines,
        responses: Vec::new(),
        answers: Answers::default(),
        events: None,
        unseen: Unseen::default(),
        takes_json_text,
        takes_raw_values,
    };
    json::put_welcome(&mut client.answers.lines, &welcome, takes_raw_values.then_some(RAW_VALUES));
    async move {
        client.session.begin(&mut client.responses);
        let mut pings = tokio::time::interval(client.socket.ping_interval());
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut is_watched, mut has_beaten) = (false, false);
        let end = loop {
            inbox.start_requests(&mut client.responses);
            if std::mem::take(&mut has_beaten) || is_watched != client.session.is_watched() {
                is_watched = client.session.is_watched();
                if let Err(end) = client.socket.watch(is_watched) {
                    break end;
                }
            }
            if let Err(end) = client.send_answers() {
                break end;
            }
            let has_room =
                client.answers.lines.len() < client.session.buffers().backlog_bytes_max();
            let held_until = client.session.held_until(client.context.clock.now());
            let reads = !inbox.is_draining() && has_room && held_until.is_none();
            let has_lines = !client.lines.is_empty();
            let takes_events = client.socket.takes_events() && client.unseen.has_room();
            let awaits_answers = !inbox.is_draining() || client.session.awaits_answers();
            let handled = tokio::select! {
                event = inbox.next(awaits_answers, has_room) => {
                    has_beaten = matches!(event, SessionEvent::Heartbeat);
                    let is_held = inbox.is_draining() || held_until.is_some() || has_room && has_lines;
                    let signs = || client.socket.signs_of_life(!has_room).filter(|_| !is_held);
                    let felt = if has_beaten { client.pulse.check(&client.session, signs) } else { Ok(()) };
                    felt.and_then(|()| client.handle(event))
                }
                () = std::future::ready(()), if reads && has_lines => client.take_lines(),
                event = client.socket.next(reads && !has_lines) => client.take(event),
                piece = next_piece(&mut client.events), if takes_events => client.send_events(piece),
                () = wait_until(held_until), if held_until.is_some() => Ok(()),
                _ = pings.tick() => client.socket.ping(reads && !has_lines),
            };
            if let Err(end) = handled {
                break end;
            }
        };
        client.events = None;
        // Another connection of the session may be registered from here on; what the log is sent names
        // the epoch.
        drop(inbox);
        let context = Arc::clone(&client.context);
        Box::pin(client.finish(end)).await;
        metrics::sessions_hosted(context.registry.len());
    }
}

/// The next events, if there may be any. None: their task has given up.
async fn next_piece(events: &mut Option<Events>) -> Option<Piece> {
    match events {
        Some(events) => events.pieces.recv().await,
        None => std::future::pending().await,
    }
}

impl SocketConnection {
    fn handle(&mut self, event: SessionEvent) -> Result<(), End> {
        self.session.handle(event, self.context.clock.now(), &mut self.responses)
    }

    fn take(&mut self, event: SocketEvent) -> Result<(), End> {
        match event {
            SocketEvent::Message(lines) => {
                self.lines = lines;
                self.take_lines()
            }
            SocketEvent::Progress => Ok(()),
            SocketEvent::Closed => Err(End::Lost),
            SocketEvent::Violation(text) => Err(End::Violation(ErrorCode::Malformed, text)),
        }
    }

    /// Handles lines that have come.
    fn take_lines(&mut self) -> Result<(), End> {
        for _ in 0..LINES_PER_TURN {
            let Some(line) = self.lines.next() else { break };
            if let Some(event) = self.event(&line)? {
                self.handle(event)?;
            }
            if self.session.held_until(self.context.clock.now()).is_some() {
                break;
            }
        }
        self.session.submit(&mut self.responses);
        Ok(())
    }

    /// What a line means to the session, if it is for the session.
    fn event(&mut self, line: &[u8]) -> Result<Option<SessionEvent>, End> {
        let line = json::decode(line)
            .map_err(|error| End::Violation(ErrorCode::Malformed, error.to_string()))?;
        Ok(Some(match line {
            ClientLine::Command { request, command } => {
                let command = match command {
                    Ok(command) => RequestedCommand::Other(command),
                    Err(error) => RequestedCommand::Undecodable(DecodeError::Json(error)),
                };
                SessionEvent::Request { request, command }
            }
            ClientLine::Read { correlation, read } => {
                SessionEvent::Read { correlation, read: read.map_err(DecodeError::Json) }
            }
            ClientLine::AckedBelow(below) => SessionEvent::AnswersReceived { below },
            ClientLine::Seen(position) => {
                self.unseen.seen(position);
                return Ok(None);
            }
            ClientLine::Goodbye => SessionEvent::Goodbye,
            ClientLine::CallAnswer { call, answer } => SessionEvent::CallAnswered { call, answer },
            ClientLine::Hello(_) => {
                let text = "a second hello".to_owned();
                return Err(End::Violation(ErrorCode::UnexpectedMessage, text));
            }
        }))
    }

    fn send_events(&mut self, piece: Option<Piece>) -> Result<(), End> {
        match piece {
            Some(Piece::Events(lines)) => {
                self.unseen.sent(&lines);
                self.socket.send_events(lines)
            }
            Some(Piece::Values(lines)) => self.socket.send_events(lines),
            // The client does not read what it has asked for.
            None => Err(End::Lost),
        }
    }

    /// Carries out what the session responds, and sends the answers if the socket takes them.
    fn send_answers(&mut self) -> Result<(), End> {
        let mut responses = std::mem::take(&mut self.responses);
        responses.drain(..).for_each(|response| self.respond(response));
        // What a burst of answers took is released.
        if responses.capacity() <= RESPONSES_KEPT {
            self.responses = responses;
        }
        let is_empty = self.answers.lines.is_empty() && self.answers.acknowledged.is_empty();
        if is_empty || !self.socket.takes_answers() {
            return Ok(());
        }
        self.socket.send_answers(self.answers.take(self.session.buffers()))
    }

    fn respond(&mut self, response: Response) {
        match response {
            Response::Acknowledged { request, index, result } => {
                let outcome = Acknowledgement::One { request, index, result };
                self.answers.acknowledged.push(outcome);
            }
            Response::Read(job) => {
                self.context.supervisor.spawn("read", job.answer_in_reply());
            }
            Response::Events(source) => {
                let (sender, pieces) = mpsc::channel(1);
                let run = event_writer::run(Arc::clone(&self.context), source, sender);
                let run = self.context.turns(self.session.buffers()).run(Box::pin(run));
                let task = self.context.supervisor.spawn("event writer", run);
                self.events = Some(Events { pieces, _writer: task.abort_on_drop() });
            }
            other => {
                if let Some(mut message) = message_of(other) {
                    if self.takes_json_text {
                        json::spell_json_as_text(&mut message);
                    }
                    if self.takes_raw_values {
                        json::spell_binary_as_raw(&mut message);
                    }
                    self.answers.put(&message);
                }
            }
        }
    }

    /// Informs the client and the log of the end.
    async fn finish(mut self, end: End) {
        if matches!(end, End::Violation(..)) {
            let connection = self.socket.connection();
            connection.refuse();
            self.context.dismiss(Some(&connection.permit()));
        }
        let Some(Closing { code, retry_ms, text }) = self.session.end(end) else {
            metrics::connection_lost("stream_ended");
            return;
        };
        // Events that the session asked for last would begin after its end.
        let responses = std::mem::take(&mut self.responses).into_iter();
        for response in responses.filter(|response| !matches!(response, Response::Events(_))) {
            self.respond(response);
        }
        self.answers.put(&ServerMessage::Close { code, retry_ms, text });
        // A client that does not read is disconnected all the same.
        tokio::select! {
            () = self.socket.finish(self.answers.take(self.session.buffers()), code) => {}
            () = self.context.shutdown.close_timeout() => {}
        }
    }
}
