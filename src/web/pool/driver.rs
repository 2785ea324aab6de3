//! Drives one session of the pool: opens it, numbers its commands, and answers the requests that wait.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::pool::Admitted;
use crate::pool::accounts::{Accounts, ValueRoom};
use crate::pool::commands::Commands;
use crate::problem::Problem;
use crate::{http_hello, open_session};
use quorate_domain::command::RequestKey;
use quorate_domain::id::Index;
use quorate_domain::session::record::Session as Record;
use quorate_gateway::context::admission::ConnectionKind;
use quorate_gateway::context::{GatewayContext, HEARTBEAT_MAX, READS_MAX};
use quorate_gateway::native::encode::NATIVE;
use quorate_gateway::session::inbox::{Inbox, wait_until};
use quorate_gateway::session::open::{ClientAddress, Opened};
use quorate_gateway::session::request::reads::{ReadJob, RowsOrder};
use quorate_gateway::session::service::{End, RequestedCommand, Response, Session, SessionEvent};
use quorate_protocol::ErrorCode;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::handshake::Credentials;
use quorate_protocol::read::series::TimeSeriesPage;
use quorate_protocol::read::{Answer as ReadAnswer, Read, ReadReply, Row};
use quorate_protocol::server_message::{Acknowledged, Reply};
use quorate_runtime::memory::Share;
use quorate_runtime::telemetry::metrics;

/// A session ends when it has had no request for so long.
const IDLE_TIME: Duration = Duration::from_secs(60);
/// The longest time for which requests are taken in a row. Megabytes of values can wait, and each has to be checked.
const TURN_TIME: Duration = Duration::from_millis(2);

/// What the task of a session begins with.
#[derive(Debug)]
pub(super) struct Start {
    pub(super) context: Arc<GatewayContext>,
    pub(super) client: ClientAddress,
    pub(super) credentials: Credentials,
    pub(super) accounts: Arc<Accounts>,
    /// Set when the credentials have been accepted.
    pub(super) admitted: Arc<OnceLock<Admitted>>,
    /// Closes when nobody can send the session a request any more.
    pub(super) wanted: watch::Receiver<()>,
}

/// Something that the session is to carry out.
#[derive(Debug)]
pub(super) enum Asked {
    /// Nothing. It is answered when the credentials have been accepted.
    Open(Answer<()>),
    Change(Order, Option<ValueRoom>, Answer<CommandAnswer>),
    /// A read of topics, or of the events of a time series.
    Fetch(Box<Read>, Answer<Page>),
}

/// What is to be changed.
#[derive(Debug, Clone)]
pub(crate) enum Order {
    Command(Box<ClientCommand>),
    /// By an [update record](quorate_protocol::record).
    Update(Bytes),
    Keyed(Box<(RequestKey, Self)>),
}

impl Order {
    pub(crate) fn with_key(self, key: Option<RequestKey>) -> Self {
        match key {
            Some(key) => Self::Keyed(Box::new((key, self))),
            None => self,
        }
    }

    /// The size of its value, if it sets one topic.
    pub(super) fn value_bytes(&self) -> Option<usize> {
        match self {
            Self::Update(record) => Some(record.len()),
            Self::Keyed(keyed) => keyed.1.value_bytes(),
            Self::Command(command) => match &**command {
                ClientCommand::SetTopic { value, .. }
                | ClientCommand::AppendEvent { value, .. } => {
                    Some(value.bytes.as_ref().map_or(0, Bytes::len))
                }
                _ => None,
            },
        }
    }
}

impl From<ClientCommand> for Order {
    fn from(command: ClientCommand) -> Self {
        Self::Command(Box::new(command))
    }
}

impl From<Order> for RequestedCommand {
    fn from(order: Order) -> Self {
        match order {
            Order::Command(command) => Self::Other(command),
            Order::Update(record) => Self::Update(record),
            Order::Keyed(keyed) => Self::Keyed(Box::new((keyed.0, keyed.1.into()))),
        }
    }
}

/// Where the answer goes.
pub(super) type Answer<T> = oneshot::Sender<Result<T, Failure>>;

/// Why there is no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Failure {
    /// It has certainly not been carried out, and another session may do that.
    NotSent,
    /// It was refused, or its outcome is not known.
    Refused(Problem),
}

/// The outcome of a command that was not refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CommandAnswer {
    /// Where it is in the log.
    pub(crate) index: Index,
    /// What the log says of it; none: nothing, or nothing was changed.
    pub(crate) reply: Option<Reply>,
    /// An earlier request with the same idempotency key has made the change.
    pub(crate) is_replayed: bool,
}

/// Topics that were read.
#[derive(Debug)]
pub(crate) struct Page {
    /// The state that was read includes every command up to here.
    pub(crate) index: Index,
    /// The topics, in path order.
    pub(crate) rows: Vec<Row>,
    /// The answer to a read of a time series, which has no rows.
    pub(crate) series: Option<TimeSeriesPage>,
    /// There are others after the last one.
    pub(crate) more: bool,
    /// The permit of many rows, to be kept until they have been sent.
    pub(crate) held: Option<Share>,
}

/// A command that waits for its answer.
#[derive(Debug)]
struct Waiting {
    order: Order,
    answer: Answer<CommandAnswer>,
    _room: Option<ValueRoom>,
}

/// One session of the pool.
struct Driver {
    context: Arc<GatewayContext>,
    session: Session,
    responses: Vec<Response>,
    commands: Commands<Waiting>,
    reads: BTreeMap<u64, Answer<Page>>,
    /// The reads whose reply is still on its way. A reply counts as a read of the session, even if its rows have overtaken it.
    unreplied: BTreeSet<u64>,
    next_read: u64,
    /// For rows that do not fit into a reply.
    rows: mpsc::Sender<RowsOrder>,
    used_at: Instant,
    /// The node is about to stop, and waits for its sessions to end.
    is_leaving: bool,
    /// The last requests have taken [`TURN_TIME`].
    should_yield: bool,
}

/// Opens a session and carries out what comes, until nothing has come for a while.
pub(super) async fn run(start: Start, mut requests: mpsc::Receiver<Asked>) {
    let Start { context, client, credentials, accounts, admitted, mut wanted } = start;
    let network = client.network;
    let hello = http_hello("web", credentials, HEARTBEAT_MAX);
    let failure = match Box::pin(open_session(
        &context,
        client,
        hello,
        NATIVE,
        ConnectionKind::PooledSession,
        async { _ = wanted.changed().await },
    ))
    .await
    {
        Ok(Opened { session, inbox, welcome }) => {
            let now = context.clock.now();
            let principal = {
                let view = context.replication.view();
                view.session(session.id()).map(Record::principal).unwrap_or_default().to_owned()
            };
            let account = accounts.of(&principal, network, now);
            let (_open, ends) = watch::channel(());
            let _first = admitted.set(Admitted {
                session: session.id(),
                account,
                buffers: session.buffers().clone(),
                ends,
            });
            let (rows, many_rows) = mpsc::channel(READS_MAX);
            metrics::sessions_hosted(context.registry.len());
            let driver = Driver {
                context: Arc::clone(&context),
                session,
                responses: Vec::new(),
                commands: Commands::after(welcome.last_request),
                reads: BTreeMap::new(),
                unreplied: BTreeSet::new(),
                next_read: 1,
                rows,
                used_at: now,
                is_leaving: false,
                should_yield: false,
            };
            let turns = context.turns(driver.session.buffers());
            turns.run(Box::pin(driver.serve(inbox, &mut requests, many_rows))).await;
            metrics::sessions_hosted(context.registry.len());
            Failure::NotSent
        }
        Err(refusal) => {
            metrics::session_refused(refusal.code.number());
            Failure::Refused(refusal.into())
        }
    };
    // Later requests find another session.
    requests.close();
    while let Some(asked) = requests.recv().await {
        asked.fail(failure.clone());
    }
}

impl Asked {
    fn fail(self, failure: Failure) {
        match self {
            Self::Open(answer) => give(answer, Err(failure)),
            Self::Change(.., answer) => give(answer, Err(failure)),
            Self::Fetch(_, answer) => give(answer, Err(failure)),
        }
    }
}

fn give<T>(answer: Answer<T>, outcome: Result<T, Failure>) {
    // A client that has disconnected needs no answer.
    let _ = answer.send(outcome);
}

/// A command whose answer will not come.
pub(super) fn outcome_unknown() -> Failure {
    let text = "the outcome is unknown: the request may have been carried out, or may still be";
    Failure::Refused(Problem { retry_ms: None, ..Problem::new(ErrorCode::Deadline, text) })
}

impl Driver {
    async fn serve(
        mut self,
        mut inbox: Inbox,
        requests: &mut mpsc::Receiver<Asked>,
        mut many_rows: mpsc::Receiver<RowsOrder>,
    ) {
        self.session.begin(&mut self.responses);
        let mut may_come = true;
        let end = loop {
            if let Err(end) = self.respond() {
                break end;
            }
            if std::mem::take(&mut self.should_yield) {
                tokio::task::yield_now().await;
            }
            let is_idle = self.commands.len() == 0 && self.reads.is_empty();
            if is_idle && (!may_come || self.is_leaving) {
                break End::Goodbye;
            }
            let may_expire = is_idle && !requests.is_closed();
            let idle_until = may_expire.then(|| self.used_at + IDLE_TIME);
            let held_until = self.session.held_until(self.context.clock.now());
            let paused_until = self.commands.paused_until();
            let takes = may_come && held_until.is_none() && !inbox.is_draining() && self.has_room();
            let awaits_answers = !inbox.is_draining() || self.session.awaits_answers();
            let handled = tokio::select! {
                event = inbox.next(awaits_answers, true) => self.handle(event),
                asked = requests.recv(), if takes => match asked {
                    Some(asked) => self.take(asked, requests),
                    None => {
                        may_come = false;
                        Ok(())
                    }
                },
                Some(order) = many_rows.recv() => {
                    self.read_many(order);
                    Ok(())
                }
                () = wait_until(paused_until), if paused_until.is_some() => self.resume(),
                () = wait_until(held_until), if held_until.is_some() => Ok(()),
                () = wait_until(idle_until), if idle_until.is_some() => {
                    // A request may have come at the same moment. It is carried out before the session ends.
                    requests.close();
                    Ok(())
                }
            };
            if let Err(end) = handled {
                break end;
            }
        };
        drop(inbox);
        let _nobody_reads_it = self.session.end(end);
        for waiting in self.commands.take_all() {
            give(waiting.answer, Err(outcome_unknown()));
        }
        for answer in std::mem::take(&mut self.reads).into_values() {
            give(answer, Err(Failure::NotSent));
        }
    }

    fn handle(&mut self, event: SessionEvent) -> Result<(), End> {
        self.session.handle(event, self.context.clock.now(), &mut self.responses)
    }

    /// Another request may be taken: as many commands and reads as a client may have unanswered.
    fn has_room(&self) -> bool {
        let in_flight_max = self.context.limits.configured.session_in_flight as usize;
        let overtaken = self.unreplied.iter().filter(|it| !self.reads.contains_key(it)).count();
        self.commands.len() < in_flight_max && self.reads.len() + overtaken < READS_MAX
    }

    /// Takes a request and those that have come after it.
    fn take(&mut self, first: Asked, requests: &mut mpsc::Receiver<Asked>) -> Result<(), End> {
        self.used_at = self.context.clock.now();
        let mut next = Some(first);
        while let Some(asked) = next {
            match asked {
                Asked::Open(answer) => give(answer, Ok(())),
                Asked::Change(order, room, answer) => {
                    let waiting = Waiting { order: order.clone(), answer, _room: room };
                    if let Some(request) = self.commands.push(waiting) {
                        let command = order.into();
                        self.handle(SessionEvent::Request { request, command })?;
                    }
                }
                Asked::Fetch(read, answer) => {
                    let correlation = self.next_read;
                    self.next_read += 1;
                    self.reads.insert(correlation, answer);
                    self.unreplied.insert(correlation);
                    let read = Ok(*read);
                    self.handle(SessionEvent::Read { correlation, read })?;
                }
            }
            self.should_yield = self.context.clock.since(self.used_at) >= TURN_TIME;
            let is_held = self.should_yield || self.session.held_until(self.used_at).is_some();
            next = if self.has_room() && !is_held { requests.try_recv().ok() } else { None };
        }
        self.session.submit(&mut self.responses);
        Ok(())
    }

    /// Sends the commands again that the node has not taken.
    fn resume(&mut self) -> Result<(), End> {
        let now = self.context.clock.now();
        for (request, waiting) in self.commands.resume() {
            let command = waiting.order.clone().into();
            let event = SessionEvent::Request { request, command };
            self.session.handle(event, now, &mut self.responses)?;
        }
        self.session.submit(&mut self.responses);
        Ok(())
    }

    /// Carries out what the session responds.
    fn respond(&mut self) -> Result<(), End> {
        if self.responses.is_empty() {
            return Ok(());
        }
        for response in std::mem::take(&mut self.responses) {
            match response {
                Response::Acknowledged { request, index, result } => {
                    let outcome = match result {
                        Acknowledged::Done | Acknowledged::Unchanged => {
                            Ok(CommandAnswer { index, reply: None, is_replayed: false })
                        }
                        // The command is void: its session has other roles now.
                        Acknowledged::Refused(ErrorCode::StaleRoles) => Err(Failure::NotSent),
                        Acknowledged::Refused(code) => Err(Failure::Refused(Problem::of(code))),
                    };
                    self.answer(request, outcome);
                }
                Response::Reply { request, index, reply } => {
                    let outcome = match *reply {
                        Reply::Refused { code, text } => {
                            Err(Failure::Refused(Problem::new(code.into(), text)))
                        }
                        Reply::StepRefused { code, text, step, .. } => {
                            let problem = Problem::new(code.into(), text);
                            Err(Failure::Refused(Problem { step: Some(step), ..problem }))
                        }
                        reply => {
                            Ok(CommandAnswer { index, reply: Some(reply), is_replayed: false })
                        }
                    };
                    self.answer(request, outcome);
                }
                Response::Throttled { first, code, retry_ms } => {
                    self.throttled(first, code, retry_ms);
                }
                Response::Read(job) => self.spawn_read(job),
                Response::ReadReply { correlation, reply } => self.read(correlation, *reply),
                Response::Suspended { code: ErrorCode::Draining, .. } => self.is_leaving = true,
                // Commands that come meanwhile are throttled. Nobody asks for events or calls.
                Response::Suspended { .. }
                | Response::Resumed
                | Response::Heartbeat { .. }
                | Response::IdleHeartbeat { .. }
                | Response::Call { .. }
                | Response::Request(_)
                | Response::Events(_) => {}
            }
        }
        self.handle(SessionEvent::AnswersReceived { below: self.commands.answered_below() })
    }

    fn answer(&mut self, request: u64, mut outcome: Result<CommandAnswer, Failure>) {
        if let Some(waiting) = self.commands.answered(request) {
            if let (Order::Keyed(keyed), Ok(answer)) = (&waiting.order, &mut outcome) {
                let view = self.context.replication.shared_view();
                answer.is_replayed = view
                    .keyed_answer(keyed.0)
                    .is_some_and(|first| first.sender != (self.session.id(), request));
            }
            give(waiting.answer, outcome);
        }
    }

    /// The node has not taken a command and those after it.
    fn throttled(&mut self, first: u64, code: ErrorCode, retry_ms: u32) {
        if code == ErrorCode::Overloaded {
            let wait = Duration::from_millis(retry_ms.into());
            self.commands.pause(first, self.context.clock.now() + wait);
            return;
        }
        let text = format!("nothing was changed: {code}");
        let problem = Problem { retry_ms: Some(retry_ms), ..Problem::new(code, text) };
        for waiting in self.commands.withdraw(first) {
            give(waiting.answer, Err(Failure::Refused(problem.clone())));
        }
    }

    fn spawn_read(&self, job: Box<ReadJob>) {
        let rows = self.rows.clone();
        self.context.supervisor.spawn("read", async move {
            if let Some(order) = Box::pin(job.answer()).await {
                // Without the session nobody waits for them.
                let _ = rows.send(order).await;
            }
        });
    }

    fn read(&mut self, correlation: u64, reply: ReadReply) {
        self.unreplied.remove(&correlation);
        let Some(outcome) = outcome_of(reply) else { return };
        if let Some(answer) = self.reads.remove(&correlation) {
            give(answer, outcome);
        }
    }

    fn read_many(&mut self, mut order: RowsOrder) {
        let (index, rows) = (Index::new(order.entry, u16::MAX), std::mem::take(&mut order.rows));
        if let Some(answer) = self.reads.remove(&order.correlation) {
            let (more, held) = (order.more, order.into_node_permit());
            give(answer, Ok(Page { index, rows, series: None, more, held }));
        }
    }
}

/// The outcome of a read; none: its rows are on their way.
fn outcome_of(reply: ReadReply) -> Option<Result<Page, Failure>> {
    Some(match reply.answer {
        ReadAnswer::Bulk { .. } => return None,
        ReadAnswer::Rows { rows, more } => {
            Ok(Page { index: reply.index, rows, series: None, more, held: None })
        }
        ReadAnswer::TimeSeries(page) => Ok(Page {
            index: reply.index,
            rows: Vec::new(),
            series: Some(page),
            more: false,
            held: None,
        }),
        // Others have ended the session, which says nothing about the request.
        ReadAnswer::Refused { code, .. } if code == ErrorCode::NoSuchSession.number() => {
            Err(Failure::NotSent)
        }
        ReadAnswer::Refused { code, text, retry_ms } => {
            let problem = Problem::new(code.into(), text);
            Err(Failure::Refused(Problem { retry_ms, ..problem }))
        }
        _ => Err(Failure::Refused(Problem::of(ErrorCode::Internal))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_whose_session_was_ended_by_others_is_for_another_session() {
        let refused = |code: ErrorCode| {
            let (code, text) = (code.number(), String::new());
            let answer = ReadAnswer::Refused { code, text, retry_ms: None };
            let reply = ReadReply { index: Index::default(), age_ms: 0, stale: false, answer };
            outcome_of(reply).unwrap().unwrap_err()
        };
        assert_eq!(refused(ErrorCode::NoSuchSession), Failure::NotSent);
        assert!(matches!(refused(ErrorCode::InvalidSelector), Failure::Refused(_)));
    }
}
