//! Reads: answered from an immutable state, outside of the session's task.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::context::{GatewayContext, READ_TIMEOUT, REQUEST_TIMEOUT_MAX};
use crate::delivery::subscriber::Subscriber;
use crate::metrics::{definitions, members};
use crate::remotes;
use crate::session::calls::requests;
use crate::session::credentials::authenticate::Authenticated;
use crate::session::network_permits::NetworkPermit;
use crate::session::open::ClientAddress;
use crate::session::refusal;
use crate::session::request::cluster::{membership, status_json};
use crate::session::request::fetch::{INLINE_ROWS_BYTES_MAX, rows_bytes};
use crate::session::request::history::page_bytes;
use crate::session::request::{
    authentication, authorize, fetch, history, locks, security, series, sessions, views,
};
use quorate_domain::command::{Command, SetAnonymous, SetPassword};
use quorate_domain::id::{Index, SessionId};
use quorate_domain::machine::Machine;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::Outcome;
use quorate_domain::security::authorizer::Denied;
use quorate_domain::security::permission::GlobalPermission;
use quorate_domain::security::rights::Rights;
use quorate_domain::session::trees::SessionTree;
use quorate_domain::topic::path::TopicPath;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::{
    Answer, INLINE_ROWS_MAX, Level, Limit, NewPassword, Query, Read, ReadReply, Row,
};
use quorate_replication::NodeState;
use quorate_replication::replica::ProposeError;
use quorate_runtime::telemetry::metrics;

/// The client that a read is answered for.
#[derive(Debug, Clone)]
pub struct Reader {
    pub session: SessionId,
    pub rights: Arc<Rights>,
    /// Its principal; empty is anonymous.
    pub principal: Arc<str>,
    /// Where it was opened from, as text; empty if that is not known.
    pub address: Arc<str>,
    /// Where its client is.
    pub client: Arc<ClientAddress>,
    /// Index of its newest answered command: the state that is read is at least as new.
    pub answered: Index,
    /// Permits for fetches.
    pub fetches: Arc<Semaphore>,
    /// The identity of a client that reads topics without a session.
    pub sessionless: Option<Arc<Authenticated>>,
    /// The newest entry that the node had applied before it checked the credentials, if they came with the read.
    pub seen: Option<u64>,
}

/// A read of a session that is to be answered in a separate task.
#[derive(Debug)]
pub struct ReadJob {
    pub(crate) context: Arc<GatewayContext>,
    pub(crate) subscriber: Arc<Subscriber>,
    pub(crate) reader: Reader,
    pub(crate) correlation: u64,
    pub(crate) read: Read,
    pub(crate) permit: Arc<OwnedSemaphorePermit>,
    pub(crate) done: mpsc::Sender<Box<ReadDone>>,
}

/// The answer of a read, and the permits that it holds until the connection takes it, which it does while
/// little else waits to be sent.
#[derive(Debug)]
pub struct ReadDone {
    pub(crate) correlation: u64,
    pub(crate) reply: ReadReply,
    _permits: (Arc<OwnedSemaphorePermit>, Option<OwnedSemaphorePermit>, Option<NetworkPermit>),
}

/// Rows of a fetch that are too many for a reply: they are sent on a stream of their own. Holds the
/// permits of the fetch.
#[derive(Debug)]
pub struct RowsOrder {
    /// Of the read.
    pub correlation: u64,
    /// Number of the stream, as the reply says it.
    pub bulk: u64,
    /// The newest entry of the state that was read.
    pub entry: u64,
    pub rows: Vec<Row>,
    /// The result was cut by a limit.
    pub more: bool,
    _permits: (Arc<OwnedSemaphorePermit>, Option<OwnedSemaphorePermit>, Option<NetworkPermit>),
}

impl RowsOrder {
    /// The node's permit alone, for a front whose session reads for many clients: one that takes its rows slowly must
    /// not keep the permits of the session from the others.
    pub fn into_node_permit(self) -> Option<NetworkPermit> {
        let Self { _permits: (_, _, node_permit), .. } = self;
        node_permit
    }
}

impl ReadJob {
    /// Answers the read: the reply comes to the session as an event. Gives the rows that are still to be
    /// sent.
    pub fn answer(self) -> impl Future<Output = Option<RowsOrder>> + Send {
        self.answer_with(INLINE_ROWS_BYTES_MAX)
    }

    /// The same for a front that has one stream only: all rows are in the reply, as many as fit.
    pub async fn answer_in_reply(mut self) {
        self.read = in_one_reply(&self.read);
        let _none_are_left = Box::pin(self.answer_with(usize::MAX)).await;
    }

    async fn answer_with(self, inline_bytes_max: usize) -> Option<RowsOrder> {
        let Self { context, subscriber, reader, correlation, read, permit, done } = self;
        let mut stop = context.supervisor.stop_signal();
        let is_request = matches!(read.query, Query::Request(_));
        let abandoned = async {
            done.closed().await;
            // A request is abandoned with its session: its handler would work in vain.
            if !is_request {
                stop.stopped().await;
            }
        };
        let found = tokio::select! {
            found = answer(&context, &reader, &read) => found,
            // A node that stops does not wait for what no session awaits.
            () = abandoned => return None,
        };
        let Found { mut reply, entry, permit: fetch_permit, node_permit } = found;
        if let Answer::Refused { code, .. } = &reply.answer {
            metrics::request_refused(*code);
        }
        let (rows, fetch_permit, node_permit) = match &mut reply.answer {
            Answer::Rows { rows, more } if rows_bytes(rows) > inline_bytes_max => {
                let (rows, more, bulk) = (std::mem::take(rows), *more, subscriber.next_bulk());
                reply.answer = Answer::Bulk { bulk };
                let permits = (Arc::clone(&permit), fetch_permit, node_permit);
                let rows = RowsOrder { correlation, bulk, entry, rows, more, _permits: permits };
                (Some(rows), None, None)
            }
            _ => (None, fetch_permit, node_permit),
        };
        // The channel has room for as many reads as have permits; when it is closed the session is over.
        let _ = done.try_send(Box::new(ReadDone {
            correlation,
            reply,
            _permits: (permit, fetch_permit, node_permit),
        }));
        rows
    }
}

/// Bytes of rows that are sent in one reply, where there is no other way; more are fetched page by page.
const REPLY_ROWS_BYTES_MAX: u32 = 512 * 1024;

/// The same read, its rows few enough for one reply.
#[must_use]
pub(crate) fn in_one_reply(read: &Read) -> Read {
    let mut read = read.clone();
    if let Query::Fetch(fetch) = &mut read.query {
        let rows_max = INLINE_ROWS_MAX as u32;
        fetch.bytes_max = Some(fetch.bytes_max.unwrap_or(u32::MAX).min(REPLY_ROWS_BYTES_MAX));
        fetch.limit = Some(match fetch.limit {
            None => Limit::First(rows_max),
            Some(Limit::First(count)) => Limit::First(count.min(rows_max)),
            Some(Limit::Last(count)) => Limit::Last(count.min(rows_max)),
        });
    }
    read
}

/// The result of a read, and the permits of its rows.
#[derive(Debug)]
pub struct Found {
    /// The reply, whose answer is replaced when rows are many.
    pub reply: ReadReply,
    /// The state's newest entry.
    pub(crate) entry: u64,
    /// Permit of the session, held until the rows of a fetch have been sent.
    pub(crate) permit: Option<OwnedSemaphorePermit>,
    /// Permit of the node for many rows, or a large page of a history.
    pub(crate) node_permit: Option<NetworkPermit>,
}

/// Answers a read. Never fails: a refusal is an answer.
pub async fn answer(context: &Arc<GatewayContext>, reader: &Reader, read: &Read) -> Found {
    let longest = match &read.query {
        Query::Request(_) => REQUEST_TIMEOUT_MAX,
        _ => READ_TIMEOUT,
    };
    let patience =
        read.deadline_ms.map_or(READ_TIMEOUT, |ms| Duration::from_millis(ms.into()).min(longest));
    let deadline = context.clock.now() + patience;
    let viewed = async {
        let permit = match &read.query {
            // It is never closed.
            Query::Fetch(_)
            | Query::History(_)
            | Query::TimeSeries(_)
            | Query::Metrics(_)
            | Query::MetricHistory
            | Query::NodeDetails(_) => Arc::clone(&reader.fetches).acquire_owned().await.ok(),
            _ => None,
        };
        view_for(context, reader, read, patience).await.map(|view| (view, permit))
    };
    let mut permit = None;
    let outcome = match tokio::time::timeout_at(deadline, viewed).await {
        Ok(Ok((view, taken))) => {
            permit = taken;
            let entry = view.applied();
            let left = deadline.saturating_duration_since(context.clock.now());
            let evaluated = evaluate(context, reader, &read.query, view, left);
            let answer = match &read.query {
                // It may wait for other histories, or for the repair of a damaged log.
                Query::History(_) | Query::SessionEvents(_) => {
                    let late = |_| Err(refused(ErrorCode::Deadline, "not read in time", None));
                    tokio::time::timeout_at(deadline, evaluated).await.unwrap_or_else(late)
                }
                _ => evaluated.await,
            };
            check_quarantine(context, &read.query).and(answer).map(|answer| (entry, answer))
        }
        Ok(Err(refusal)) => Err(refusal),
        Err(_) => Err(refused(ErrorCode::Deadline, "the read could not begin in time", None)),
    };
    let stale = !context.replication.quorum().borrow().is_quorate();
    let (entry, answer) = match outcome {
        Ok((entry, answer)) => (entry, answer),
        Err(refusal) => (context.replication.journal().applied_now(), refusal),
    };
    let (answer, node_permit) = with_node_permit(context, reader, answer);
    let age_ms = context.age_ms();
    let index = Index::new(entry, u16::MAX);
    Found { reply: ReadReply { index, age_ms, stale, answer }, entry, permit, node_permit }
}

/// Refuses a read of topics or events if the node's state was found to be wrong while the read was evaluated.
fn check_quarantine(context: &GatewayContext, query: &Query) -> Result<(), Answer> {
    let reads_state = matches!(
        query,
        Query::Fetch(_) | Query::History(_) | Query::TimeSeries(_) | Query::SessionEvents(_)
    );
    if reads_state && *context.replication.state().borrow() == NodeState::Quarantined {
        let text = "the node's state is wrong and is being replaced";
        return Err(refused(ErrorCode::Quarantined, text, Some(refusal::RETRY_MS)));
    }
    Ok(())
}

/// Takes a permit of the node for rows that are sent on a bulk stream, and for a large page of a history;
/// a refusal if there is none.
fn with_node_permit(
    context: &GatewayContext,
    reader: &Reader,
    answer: Answer,
) -> (Answer, Option<NetworkPermit>) {
    match &answer {
        Answer::Rows { rows, .. } if rows_bytes(rows) > INLINE_ROWS_BYTES_MAX => {}
        Answer::History(page) if page_bytes(page) > INLINE_ROWS_BYTES_MAX => {}
        Answer::Response(value)
            if value.bytes.as_ref().is_some_and(|bytes| bytes.len() > INLINE_ROWS_BYTES_MAX) => {}
        Answer::TimeSeries(page) if series::page_bytes(page) > INLINE_ROWS_BYTES_MAX => {}
        Answer::Metrics { nodes }
            if nodes.iter().map(|node| node.text.len()).sum::<usize>() > INLINE_ROWS_BYTES_MAX => {}
        _ => return (answer, None),
    }
    // A request that was answered must not be sent again.
    let retry_ms = (!matches!(answer, Answer::Response(_))).then_some(refusal::RETRY_MS);
    match context.permits.unsent_rows.take(reader.client.network) {
        Some(permit) => (answer, Some(permit)),
        None => {
            let text = "too many fetched rows wait to be read, of this address or of all clients";
            (refused(ErrorCode::TooManyRequests, text, retry_ms), None)
        }
    }
}

/// Waits until the state is new enough for the read, and returns it.
async fn view_for(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    read: &Read,
    patience: Duration,
) -> Result<Machine, Answer> {
    let replication = &context.replication;
    let quorate = replication.quorum().borrow().is_quorate();
    if !quorate && read.level != Level::Stale {
        let text = "the node does not see a quorum; a stale read is answered";
        let retry_ms = Some(refusal::SUSPENDED_RETRY_MS);
        return Err(refused(ErrorCode::Inquorate, text, retry_ms));
    }
    if read.level == Level::Linearizable {
        replication.read_index(patience).await.map_err(|error| {
            let (code, retry_ms) = refusal::read_error(error);
            refused(code, &error.to_string(), Some(retry_ms))
        })?;
    }
    // This node has applied all of its local log, and nothing of another's.
    let at_least = read.at_least.filter(|index| !index.is_local());
    let at_least = at_least.unwrap_or_default().max(reader.answered);
    if !replication.applied(at_least.entry(), patience).await {
        let text = format!("this node has not applied entry {} in time", at_least.entry());
        return Err(refused(ErrorCode::Deadline, &text, Some(refusal::RETRY_MS)));
    }
    Ok(replication.view())
}

async fn evaluate(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    query: &Query,
    view: Machine,
    patience: Duration,
) -> Result<Answer, Answer> {
    let rights = authorize::rights_for(&context.rights, &view, reader, query)?;
    let reader = &Reader { rights, ..reader.clone() };
    let has_scripts = view.configuration().feature_level() >= FeatureLevel::SECURITY;
    // The rights are checked again after a wait: they may have been revoked during it.
    let still_permitted = || {
        let view = context.replication.view();
        authorize::rights_for(&context.rights, &view, reader, query).map(drop)
    };
    match query {
        Query::Sessions(page) => sessions::page(context, page, view).await,
        Query::Lock(wait) => {
            drop(view);
            Ok(locks::wait(context, reader.session, wait, patience).await)
        }
        Query::Locks(after) => Ok(locks::page(&view, after.as_deref())),
        Query::SessionEvents(page) => {
            // The state would keep all that changes meanwhile in memory.
            drop(view);
            let events = sessions::events(context, page, patience).await?;
            still_permitted()?;
            Ok(events)
        }
        Query::Ping => Ok(Answer::Pong),
        Query::SessionInfo => session_info(reader, &view),
        Query::ClusterStatus => {
            let status = context.replication.status(patience).await;
            Ok(Answer::ClusterStatus { json: Bytes::from(status_json(&status)) })
        }
        Query::SetAnonymous(allowed) if has_scripts => {
            Box::pin(security::set_anonymous(context, reader, *allowed, patience)).await
        }
        Query::SetAnonymous(allowed) => {
            let command = Command::SetAnonymous(SetAnonymous { allowed: *allowed });
            configured(configure(context, reader, &command, patience).await?)
        }
        Query::SetPassword(NewPassword { principal, password }) => {
            let (principal, hash) = (principal.clone(), security::hash(context, password).await?);
            if has_scripts {
                return Box::pin(security::set_password(
                    context, reader, &principal, hash, patience,
                ))
                .await;
            }
            let command = Command::SetPassword(SetPassword { principal, password: Some(hash) });
            configured(configure(context, reader, &command, patience).await?)
        }
        Query::ChangeSecurity(change) => {
            Box::pin(security::change(context, reader, change, patience)).await
        }
        Query::SecurityRules(page) => security::rules(reader, &view, *page),
        Query::SecurityRevisions => Ok(security::revisions(reader, &view)),
        Query::Decide(question) => security::decide(&view, question),
        Query::Audit(page) => {
            drop(view);
            let records = security::audit(context, page, patience).await;
            still_permitted()?;
            Ok(records)
        }
        Query::NextCredentials(wait) => {
            drop(view);
            let credentials = authentication::next(context, reader.session, wait, patience).await;
            still_permitted()?;
            Ok(credentials)
        }
        Query::DecideCredentials(decision) => {
            authentication::decide(context, reader.session, decision)
        }
        Query::Reauthenticate(credentials) => {
            drop(view);
            Box::pin(authentication::reauthenticate(context, reader, credentials, patience)).await
        }
        Query::Views(after) => Ok(views::page(&view, after.as_deref())),
        Query::ExplainTopic(path) => {
            Box::pin(views::explain(context, reader, view, path, patience)).await
        }
        Query::TryView(trial) => {
            Box::pin(views::attempt(context, reader, view, trial, patience)).await
        }
        Query::Collectors => Ok(definitions::list(&view)),
        Query::Metrics(question) => {
            drop(view);
            Box::pin(members::metrics(context, reader.session, question, patience)).await
        }
        Query::MetricHistory => {
            drop(view);
            Box::pin(members::metric_history(context, reader.session, patience)).await
        }
        Query::NodeDetails(detail) => {
            drop(view);
            Box::pin(members::details(context, reader.session, *detail, patience)).await
        }
        Query::Remotes(after) => Ok(remotes::page(context, &view, after.as_deref())),
        Query::AddToken(asked) => {
            Box::pin(security::add_token(context, reader, asked, patience)).await
        }
        Query::Request(asked) => {
            drop(view);
            Box::pin(requests::send(context, reader, asked, patience)).await
        }
        Query::Recipients(query) => requests::recipients(context, query, view).await,
        Query::Handlers(after) => Ok(sessions::handlers(&view, after.as_ref())),
        Query::RemoveMember(name) => {
            Box::pin(membership::remove(context, reader, name, view, patience)).await
        }
        Query::TransferLeadership(to) => {
            Box::pin(membership::transfer(context, reader, to.as_deref(), view, patience)).await
        }
        Query::DrainMember(name) => {
            Box::pin(membership::drain(context, reader, name, view, patience)).await
        }
        Query::History(read) => {
            let path = topic_path(context, reader, &view, &read.path)?;
            history::check_edits(&reader.rights, read, &path, &view)?;
            history::page(context, read, &path, &view).await
        }
        Query::TimeSeries(read) => {
            let path = topic_path(context, reader, &view, &read.path)?;
            series::page(context, read, &path, &view).await
        }
        Query::Fetch(read) => {
            let tree = tree_of(context, reader, &view)?;
            let rows = fetch::rows(context, &reader.rights, tree, read, &view).await;
            rows.map_err(|invalid| refused(invalid.code, &invalid.text, None))
        }
        Query::BranchMappings(after) => {
            Ok(sessions::branch_mappings(&view, &reader.rights, after.as_deref()))
        }
    }
}

/// The tree in which the reader sees topics; `None` for the topic tree.
fn tree_of(
    context: &GatewayContext,
    reader: &Reader,
    view: &Machine,
) -> Result<Option<Arc<SessionTree>>, Answer> {
    if let Some(client) = &reader.sessionless {
        return Ok(view.configuration().trees().of(&**client));
    }
    // Without the session's properties the node cannot tell which topics the tree hides.
    let session = view.session(reader.session).ok_or_else(has_ended)?;
    Ok(context.registry.tree_of(view, session))
}

/// The path of the topic that the reader sees at a path.
fn topic_path(
    context: &GatewayContext,
    reader: &Reader,
    view: &Machine,
    path: &str,
) -> Result<TopicPath, Answer> {
    let path = TopicPath::parse(path)
        .map_err(|error| refused(ErrorCode::InvalidPath, &error.to_string(), None))?;
    let Some(tree) = tree_of(context, reader, view)? else { return Ok(path) };
    tree.topic_path(&path).ok_or_else(|| {
        refused(ErrorCode::NoSuchTopic, &format!("there is no topic at {path}"), None)
    })
}

/// Whether the reader has a permission by the newest rules that the node knows: the work before may have taken a while.
///
/// # Errors
/// The refusal.
pub(super) fn check_again(
    context: &GatewayContext,
    reader: &Reader,
    permission: GlobalPermission,
) -> Result<(), Answer> {
    let view = context.replication.view();
    let security = view.configuration().security();
    if reader.seen.is_some_and(|seen| security.has_changed_since(seen, &reader.principal)) {
        // Its password may have been revoked after it was checked.
        let text = "the principal was changed meanwhile";
        return Err(refused(ErrorCode::NotReady, text, Some(0)));
    }
    if authorize::rights_of(&context.rights, &view, reader)?.may_globally(permission) {
        return Ok(());
    }
    Err(refused(ErrorCode::PermissionDenied, &Denied::Global(permission).to_string(), None))
}

/// The session for which the cluster is to change its configuration: it may lose the right to before that is applied.
/// `None` if there is no session, or not every member can read a command that names it.
pub(super) fn asked_by(view: &Machine, reader: &Reader) -> Option<SessionId> {
    let is_read = view.configuration().feature_level() >= FeatureLevel::VIEWS;
    (is_read && reader.session != SessionId::CLUSTER).then_some(reader.session)
}

/// Changes the configuration of the cluster, if the reader still may do that.
pub(super) async fn configure(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    command: &Command,
    patience: Duration,
) -> Result<(Outcome, Index), Answer> {
    let permission = match command {
        Command::SetMemberRole(_) => GlobalPermission::ControlServer,
        _ => GlobalPermission::ModifySecurity,
    };
    check_again(context, reader, permission)?;
    let cluster = context.replication.view().configuration().feature_level();
    if command.feature_level() > cluster {
        let text = "every node of the cluster has to be upgraded before";
        return Err(refused(ErrorCode::FeatureLevel, text, None));
    }
    context.replication.propose(command, patience).await.map_err(not_proposed)
}

pub(super) fn configured((outcome, _): (Outcome, Index)) -> Result<Answer, Answer> {
    match outcome {
        Outcome::Rejected(reason) => Err(refused(refusal::code(reason), &reason.to_string(), None)),
        _ => Ok(Answer::Configured),
    }
}

fn session_info(reader: &Reader, view: &Machine) -> Result<Answer, Answer> {
    let session = view.session(reader.session).ok_or_else(has_ended)?;
    Ok(Answer::Session(sessions::own(view, session)))
}

pub(super) fn has_ended() -> Answer {
    refused(ErrorCode::NoSuchSession, "the session has ended", None)
}

pub(super) fn not_proposed(error: ProposeError) -> Answer {
    let (code, retry_ms) = refusal::propose_error(error);
    refused(code, &error.to_string(), Some(retry_ms))
}

/// A refusal as an answer.
#[must_use]
pub(crate) fn refused(code: ErrorCode, text: &str, retry_ms: Option<u32>) -> Answer {
    Answer::Refused { code: code.number(), text: text.to_owned(), retry_ms }
}
