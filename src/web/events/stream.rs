//! The session of one event stream, from its opening until its client is gone.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Mutex, OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::MissedTickBehavior;

use crate::client_stream::request_memory::RequestMemory;
use crate::credentials::ticket_calls::Redeemed;
use crate::credentials::ticket_users::TicketUser;
use crate::events::lists::{ListsMark, StreamLists};
use crate::events::record::RECORDS;
use crate::events::text::EventText;
use crate::events::writer::EventWriter;
use crate::events::{RETRY_MS, last_event};
use crate::problem::Problem;
use crate::{WebContext, http_hello, open_in_turn, open_session};
use quorate_domain::id::Position;
use quorate_domain::id::SessionId;
use quorate_domain::limits::Limit;
use quorate_domain::session::record::Session as Record;
use quorate_gateway::context::admission::ConnectionKind;
use quorate_gateway::context::memory_claim::MemoryClaim;
use quorate_gateway::session::network_permits::login_key;
use quorate_gateway::session::open::{ClientAddress, Opened};
use quorate_gateway::session::refusal::OpenRefused;
use quorate_gateway::session::registry::Ending;
use quorate_gateway::session::service::{
    Closing, End, RequestedCommand, Response, Session, SessionEvent,
};
use quorate_protocol::ErrorCode;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::handshake::{
    CONTINUES, Credentials, HEADERS, Hello, StartFrom, Verdict, WHOLE_COMMANDS, Welcome,
};
use quorate_protocol::server_message::{Acknowledged, Reply};
use quorate_runtime::supervisor::Task;
use quorate_runtime::telemetry::metrics;

/// Between two comments, which keep proxies from closing the connection.
const COMMENT_INTERVAL: Duration = Duration::from_secs(15);

/// The first event for a page that does not continue at its position: the log does not have that.
const RESTORED: &[u8] = b"id: 0:0\nevent: reset\ndata: {\"reason\":\"other_lineage\"}\n\n";
/// The same: it may read other topics since.
const READS_OTHERS: &[u8] = b"id: 0:0\nevent: reset\ndata: {\"reason\":\"selections_changed\"}\n\n";

/// What a client asks for.
pub(super) struct Asked {
    pub(super) memory: Option<Arc<RequestMemory>>,
    pub(super) client: ClientAddress,
    pub(super) credentials: Credentials,
    /// The user whose session it is, if the credentials are those of a backend.
    pub(super) user: Option<Box<TicketUser>>,
    /// By which the credentials came, if they did.
    pub(super) ticket: Option<Redeemed>,
    pub(super) selector: String,
    /// Events after this position; none: the current values first. With a lineage it is the `id` of an event, after
    /// which a page continues.
    pub(super) from: Option<StartFrom>,
    /// The membership lists that the page had at that event.
    pub(super) lists: ListsMark,
    /// Whether the event `end` follows each command.
    pub(super) batches: bool,
}

/// Whether the stream begins.
pub(super) type Begun = oneshot::Sender<Result<SessionId, Problem>>;

/// An open session, and the stream that it writes.
struct EventStream {
    context: Arc<WebContext>,
    session: Session,
    responses: Vec<Response>,
    /// Until the selection has been answered.
    begun: Option<Begun>,
    /// For the writer, which begins with the selection.
    text: Option<EventText>,
    writer: Option<Task>,
    parts: mpsc::Sender<Bytes>,
    /// See [`EventWriter::is_inside_event`].
    is_inside_event: Arc<Mutex<bool>>,
    _permit: OwnedSemaphorePermit,
}

/// Opens a session, selects what the client wants, and serves it until it is gone.
pub(super) async fn run(
    context: Arc<WebContext>,
    mut asked: Asked,
    begun: Begun,
    parts: mpsc::Sender<Bytes>,
) {
    let mut opened = Box::pin(open(&context, &asked, &parts)).await;
    let position = asked.from.filter(|from| from.lineage.is_some()).map(|from| from.position);
    let continued = match &opened {
        Ok(opened) => Ok(continues(&opened.welcome).then(|| opened.session.id())),
        Err(refusal) => Err(refusal.code),
    };
    let reset = match (position, continued) {
        // The cluster was restored to an older state.
        (Some(_), Err(ErrorCode::BeyondEnd)) => Some(RESTORED),
        (Some(position), Ok(Some(session))) => {
            // Only now: this node has applied the opening, and so every change before it.
            reads_others(&context, &asked, session, position).then_some(READS_OTHERS)
        }
        _ => None,
    };
    if let Some(reset) = reset {
        if let Ok(opened) = opened {
            let _nobody_reads_it = opened.session.end(End::Goodbye);
        }
        asked.from = None;
        // There is room for the first part.
        let _ = parts.try_send(Bytes::from_static(reset));
        opened = Box::pin(open(&context, &asked, &parts)).await;
    }
    let served = match opened {
        Ok(opened) => {
            let turns = context.gateway.turns(opened.session.buffers());
            turns.run(Box::pin(serve(&context, asked, opened, begun, parts))).await
        }
        Err(refusal) => {
            metrics::session_refused(refusal.code.number());
            Err((begun, refusal.into()))
        }
    };
    if let Err((begun, problem)) = served {
        // A client that is gone needs no reason.
        let _ = begun.send(Err(problem));
    }
}

/// Whether the stream has what follows the position that the client has named.
fn continues(welcome: &Welcome) -> bool {
    matches!(welcome.verdict, Verdict::Continuous { .. })
}

/// Whether a client may read other topics than at a position. The events after the position would not say which its page
/// lacks, or has no longer.
fn reads_others(
    context: &WebContext,
    asked: &Asked,
    session: SessionId,
    position: Position,
) -> bool {
    let view = context.gateway.replication.view();
    view.configuration().security().may_permit_otherwise_since(position.index.entry())
        || ListsMark::of(&view, session) != asked.lists
}

async fn open(
    context: &Arc<WebContext>,
    asked: &Asked,
    parts: &mpsc::Sender<Bytes>,
) -> Result<Opened, OpenRefused> {
    // A page has what its last stream sent. It starts over if other topics are at its paths until it selects them.
    let is_page = asked.from.is_some_and(|from| from.lineage.is_some());
    let hello = Hello {
        from: asked.from,
        features: Some(HEADERS | WHOLE_COMMANDS | if is_page { CONTINUES } else { 0 }),
        ..http_hello("web events", asked.credentials.clone(), COMMENT_INTERVAL)
    };
    let Some(user) = &asked.user else {
        return open_session(
            &context.gateway,
            asked.client.clone(),
            hello,
            RECORDS,
            ConnectionKind::EventStream,
            parts.closed(),
        )
        .await;
    };
    let opening = |front, deadline| user.open(context, &asked.client, &hello, front, deadline);
    open_in_turn(
        &context.gateway,
        &asked.client,
        (&hello, (login_key(&hello.credentials), &user.name)),
        RECORDS,
        ConnectionKind::EventStream,
        parts.closed(),
        opening,
    )
    .await
}

/// Serves an open session; an error if the stream has not begun.
async fn serve(
    context: &Arc<WebContext>,
    asked: Asked,
    Opened { session, mut inbox, welcome }: Opened,
    begun: Begun,
    parts: mpsc::Sender<Bytes>,
) -> Result<(), (Begun, Problem)> {
    let permit = match admit(context, &session, &asked).await {
        Ok(admitted) => admitted,
        Err(problem) => {
            let _nobody_reads_it = session.end(End::Goodbye);
            return Err((begun, problem));
        }
    };
    let request = welcome.last_request + 1;
    let continues = continues(&welcome);
    let mut stream = EventStream {
        context: Arc::clone(context),
        session,
        responses: Vec::new(),
        begun: Some(begun),
        text: Some(EventText::new(continues, request).with_batches(asked.batches)),
        writer: None,
        parts,
        is_inside_event: Arc::default(),
        _permit: permit,
    };
    stream.session.begin(&mut stream.responses);
    let first = context.gateway.clock.now() + COMMENT_INTERVAL;
    let mut comments = tokio::time::interval_at(first, COMMENT_INTERVAL);
    comments.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut handled = stream.select(request, asked.selector);
    let mut superseded = Box::pin(superseded(context, asked.ticket));
    let end = loop {
        if let Err(end) = handled.and_then(|()| stream.respond()) {
            break end;
        }
        let awaits_answers = !inbox.is_draining() || stream.session.awaits_answers();
        let gone = stream.parts.clone();
        handled = tokio::select! {
            event = inbox.next(awaits_answers, true) => stream.handle(event),
            () = gone.closed() => Err(End::Goodbye),
            () = finished(&mut stream.writer) => Err(End::Goodbye),
            _ = comments.tick() => {
                stream.comment();
                Ok(())
            }
            // The browser has opened the stream again.
            () = &mut superseded => Err(End::Goodbye),
        };
    };
    drop(inbox);
    // Only this keeps the browser of a backend's user from returning after an operator has closed its session.
    if let Some(ticket) = asked.ticket.filter(|_| asked.user.is_some())
        && matches!(&end, End::Ended(ending) if !ending.code.is_transient())
    {
        Box::pin(ticket.discard(context)).await;
    }
    stream.finish(end).await
}

/// Keeps the ticket of a stream valid; completes when a newer stream uses it.
async fn superseded(context: &WebContext, ticket: Option<Redeemed>) {
    match ticket {
        Some(ticket) => ticket.prolong(context).await,
        None => std::future::pending().await,
    }
}

/// Whether the principal of a session may have one more stream.
async fn admit(
    context: &WebContext,
    session: &Session,
    asked: &Asked,
) -> Result<OwnedSemaphorePermit, Problem> {
    let (gateway, now) = (&context.gateway, context.gateway.clock.now());
    let account = {
        let view = gateway.replication.view();
        let principal = view.session(session.id()).map(Record::principal).unwrap_or_default();
        context.pool.account(principal, &asked.client, now)
    };
    if let Some(memory) = &asked.memory {
        memory.charge(MemoryClaim::new(gateway, session.buffers().holder())).await?;
    }
    account
        .open_stream()
        .ok_or_else(|| Problem::by_limit(ErrorCode::TooManyRequests, Limit::EventStreams))
}

/// Completes when the writer has ended by itself.
async fn finished(writer: &mut Option<Task>) {
    match writer {
        Some(writer) => writer.finished().await,
        None => std::future::pending().await,
    }
}

impl EventStream {
    fn handle(&mut self, event: SessionEvent) -> Result<(), End> {
        self.session.handle(event, self.context.gateway.clock.now(), &mut self.responses)
    }

    fn select(&mut self, request: u64, selector: String) -> Result<(), End> {
        let select = ClientCommand::Select { scope: String::new(), selector, select: true };
        let command = RequestedCommand::Other(Box::new(select));
        self.handle(SessionEvent::Request { request, command })?;
        self.session.submit(&mut self.responses);
        Ok(())
    }

    /// Carries out what the session responds.
    fn respond(&mut self) -> Result<(), End> {
        for response in std::mem::take(&mut self.responses) {
            match response {
                // The roles have just changed, or others have ended the session: the selection may be made again.
                Response::Acknowledged {
                    result: Acknowledged::Refused(ErrorCode::StaleRoles | ErrorCode::NoSuchSession),
                    ..
                } => self.refuse(Problem::of(ErrorCode::NotReady))?,
                Response::Acknowledged { result: Acknowledged::Refused(code), .. } => {
                    self.refuse(Problem::of(code))?;
                }
                Response::Reply { reply, .. } => {
                    if let Reply::Refused { code, text } = *reply {
                        self.refuse(Problem::new(code.into(), text))?;
                    }
                }
                Response::Throttled { code, .. } => self.refuse(Problem::of(code))?,
                Response::Acknowledged { .. } => {
                    if let Some(begun) = self.begun.take() {
                        // A client that is gone is noticed at once.
                        let _ = begun.send(Ok(self.session.id()));
                    }
                }
                Response::Events(source) => {
                    // There is one log for this session.
                    let Some(text) = self.text.take() else { continue };
                    let (context, parts) = (Arc::clone(&self.context.gateway), self.parts.clone());
                    let writer = EventWriter {
                        context,
                        text,
                        lists: StreamLists::new(self.session.id()),
                        parts,
                        is_inside_event: Arc::clone(&self.is_inside_event),
                        buffers: self.session.buffers().clone(),
                    };
                    let run = self
                        .context
                        .gateway
                        .turns(&writer.buffers)
                        .run(Box::pin(writer.run(source)));
                    self.writer = Some(self.context.gateway.supervisor.spawn("event writer", run));
                }
                // The browser comes again, to another node if there is a balancer.
                Response::Suspended { code: code @ ErrorCode::Draining, retry_ms } => {
                    let already_recorded = false;
                    return Err(End::Ended(Ending { code, retry_ms, already_recorded }));
                }
                // It sends no reads, and other commands neither.
                _ => {}
            }
        }
        Ok(())
    }

    /// The selection was refused.
    fn refuse(&mut self, problem: Problem) -> Result<(), End> {
        match self.begun.take() {
            Some(begun) => {
                let _ = begun.send(Err(problem));
                Err(End::Goodbye)
            }
            None => Ok(()),
        }
    }

    /// Shows that the connection is alive.
    fn comment(&self) {
        // While something waits to be sent there is no need for it.
        if let Ok(is_inside_event) = self.is_inside_event.try_lock()
            && !*is_inside_event
        {
            let _ = self.parts.try_send(Bytes::from_static(b":\n\n"));
        }
    }

    /// Ends the session, and says why if the client may come again.
    async fn finish(mut self, end: End) -> Result<(), (Begun, Problem)> {
        if let Some(mut writer) = self.writer.take() {
            writer.abort();
            // It may be at work on another thread. An event after `parked` would have the page continue from it.
            writer.finished().await;
        }
        let is_over = matches!(end, End::Goodbye);
        let Some(Closing { code, retry_ms, text }) = self.session.end(end) else { return Ok(()) };
        if let Some(begun) = self.begun.take() {
            // That others have ended the session says nothing about the request: the browser comes again.
            let code = if code.is_transient() { code } else { ErrorCode::NotReady };
            return Err((begun, Problem::new(code, text)));
        }
        // A browser discards an unfinished event, and connects again.
        if !is_over && !*self.is_inside_event.lock().await {
            let parked = last_event("parked", code, &text, retry_ms.max(RETRY_MS));
            // One that does not read needs no reason.
            tokio::select! {
                _ = self.parts.send(parked) => {}
                () = self.context.gateway.shutdown.close_timeout() => {}
            }
        }
        Ok(())
    }
}
