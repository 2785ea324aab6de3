//! Opens or resumes the session of a client that keeps neither a secret nor a position: it shows its credentials and its
//! identifier with each connection, and the session has its receipts.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::Instant;

use super::precondition::{self, Precondition};
use super::{
    Admitted, Claimed, ClientAddress, Front, Opened, admit, attach, catch_up, check_host,
    check_node, client_left, handover, open_new, outcome_of, propose,
};
use crate::context::GatewayContext;
use crate::context::admission::ConnectionSlot;
use crate::delivery::journal_cursor::queued::{is_about_to_begin, is_queued};
use crate::delivery::subscriber::StartMode;
use crate::session::credentials::secret::Secret;
use crate::session::refusal::OpenRefused;
use crate::session::resume::wait_for;
use quorate_domain::command::{CloseSession, Command, MoveSession, Reauthenticate, ResumeSession};
use quorate_domain::effect::CloseReason;
use quorate_domain::id::{Position, SessionId};
use quorate_domain::session::messaging::Messaging;
use quorate_domain::session::profile::{CLIENT_ADDRESS, CLIENT_ID};
use quorate_domain::session::record::{Host, Session};
use quorate_domain::session::table::SessionTable;
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::{Hello, Verdict};

/// The fixed property that names the protocol of such a client. It resumes no session of another one.
const PROTOCOL: &str = "$Protocol";
/// The fixed property of a session that replaces one which its client wanted to resume. It is not resumed before the client
/// has used it: the answer that the former one is gone may have been lost, and the client would not subscribe again.
pub(super) const MISSED: &str = "$MissedMessages";
/// Before the identifiers of anonymous clients, so that these do not take those that principals use.
const ANONYMOUS: &str = "anonymous:";
/// The limit on the sessions of different principals with one client identifier that a waiting login remembers.
const HOLDERS_MAX: usize = 16;
/// How often a login that has waited for long looks whether its client is still there.
const ABANDONED_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// What such a client asks for.
#[derive(Debug, Clone, Copy)]
pub struct Identity<'a> {
    pub protocol: &'static str,
    /// `None`: nobody takes the session over.
    pub client_id: Option<&'a str>,
    /// False: a former session ends.
    pub resumes: bool,
    /// Set when the client has closed this connection.
    pub departure: &'a OnceLock<Departure>,
    pub arrival: &'a Arrival,
}

/// What was known at the earliest time at which a login can have arrived.
#[derive(Debug)]
pub struct Arrival {
    /// From this time on, a client that has left is not served.
    pub abandoned_at: Instant,
    /// The connections that had the client identifier, as session and epoch.
    holders: Vec<(SessionId, u32)>,
}

impl Arrival {
    #[must_use]
    pub fn new(sessions: &SessionTable, client_id: &str, abandoned_at: Instant) -> Self {
        let anonymous = sessions.of_client(&format!("{ANONYMOUS}{client_id}"), "");
        let holders = sessions.with_client(client_id).chain(anonymous).take(HOLDERS_MAX);
        Self { abandoned_at, holders: holders.map(|it| (it.id(), it.epoch())).collect() }
    }

    /// Whether the connection of a session is known to have begun later.
    fn precedes(&self, session: &Session) -> bool {
        self.holders.len() < HOLDERS_MAX && !self.holders.contains(&(session.id(), session.epoch()))
    }
}

/// How a client has closed its connection before the answer to its login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Departure {
    /// It has given up.
    WithoutMessage,
    /// It has given up, or is a script that publishes without waiting. Long input counts as this, because it hides the end.
    AfterMessage,
}

impl Identity<'_> {
    /// Whether the client has certainly given up.
    #[must_use]
    pub fn has_left(self) -> bool {
        self.departure.get() == Some(&Departure::WithoutMessage)
    }

    /// Whether the client may have given up after a message, and have opened the connection of this session instead.
    fn may_have_retried(self, context: &GatewayContext, session: &Session) -> bool {
        self.departure.get() == Some(&Departure::AfterMessage)
            && context.clock.now() >= self.arrival.abandoned_at
            && self.arrival.precedes(session)
    }

    /// Awaits the `turn` of a login, unless the client gives up. Its retries would otherwise fill the queue of its address.
    ///
    /// # Errors
    /// The error of `turn`, or [`ErrorCode::NotConnected`].
    pub async fn unless_abandoned<T>(
        self,
        turn: impl Future<Output = Result<T, OpenRefused>> + Unpin,
    ) -> Result<T, OpenRefused> {
        tokio::select! {
            biased;
            taken = turn => taken,
            () = self.abandoned() => Err(client_left()),
        }
    }

    /// Completes when the client has given up.
    async fn abandoned(self) {
        tokio::time::sleep_until(self.arrival.abandoned_at).await;
        while !self.has_left() {
            tokio::time::sleep(ABANDONED_POLL_INTERVAL).await;
        }
    }
}

/// The session of a client, and what became of the former one.
#[derive(Debug)]
pub struct Identified {
    pub opened: Opened,
    /// For a session that is resumed with all its messages: the position at which this connection has begun.
    pub resumed_at: Option<Position>,
    /// Another connection had the identifier.
    pub took_over: bool,
}

/// The will of a former session that its client lets end here is published before this returns.
///
/// # Errors
/// [`OpenRefused`]; after [`ErrorCode::ClientIdBusy`] another attempt may succeed.
pub async fn open(
    context: &Arc<GatewayContext>,
    client: &ClientAddress,
    hello: &Hello,
    identity: Identity<'_>,
    check: Precondition<'_>,
    front: Front,
    deadline: Instant,
) -> Result<Identified, OpenRefused> {
    check_node(context)?;
    let since = context.clock.now();
    let mut admitted =
        Box::pin(admit(context, client, hello, Box::pin(identity.abandoned()))).await?;
    // After a restart, the passwords of many devices wait for their checks. A device whose turn came late is still served.
    let deadline = deadline + context.clock.since(since);
    let prefix = if admitted.principal.is_empty() { ANONYMOUS } else { "" };
    let client_id = identity.client_id.map(|id| format!("{prefix}{id}"));
    precondition::check(context, &admitted, client_id.as_deref(), check, deadline).await?;
    let former = match &client_id {
        Some(id) => former_session(context, id, &admitted.principal, identity, deadline).await?,
        None => None,
    };
    let slot = admitted.take_slot(context, front, client_id.as_ref())?;
    let took_over = former.as_ref().is_some_and(|former| former.detached_at_ms().is_none());
    if let Some(former) = &former {
        let resumes = identity.resumes && is_resumable(context, former, deadline).await?;
        if took_over && identity.has_left() {
            return Err(client_left());
        }
        if resumes {
            let (claimed, at) = resume(context, client, former, admitted, slot, deadline).await?;
            let opened = attach(context, client, hello, front, None, claimed)?;
            return Ok(Identified { opened, resumed_at: Some(at), took_over });
        }
        if identity.resumes && former.reconnect_timeout_ms() > 0 {
            admitted.given.insert(MISSED.to_owned(), "true".to_owned());
        } else if has_will(context, former.id()) {
            // Its replacement would delete the will.
            let close = CloseSession { session: former.id(), reason: CloseReason::Replaced };
            let _has_ended_anyway =
                outcome_of(context, &Command::CloseSession(close), deadline).await?;
        }
    }
    admitted.given.insert(PROTOCOL.to_owned(), identity.protocol.to_owned());
    admitted.given.extend(client_id.map(|id| (CLIENT_ID.to_owned(), id)));
    let timeout_max = context.limits.mqtt.session_expiry_max;
    let claimed = open_new(context, client, hello, admitted, slot, timeout_max, deadline).await?;
    let opened = attach(context, client, hello, front, None, claimed)?;
    Ok(Identified { opened, resumed_at: None, took_over })
}

fn has_will(context: &GatewayContext, session: SessionId) -> bool {
    context.replication.shared_view().sessions().wills().get(session).is_some()
}

/// The session of this identifier, principal and protocol, once its connection has ended or settled.
async fn former_session(
    context: &Arc<GatewayContext>,
    client_id: &str,
    principal: &str,
    identity: Identity<'_>,
    deadline: Instant,
) -> Result<Option<Session>, OpenRefused> {
    let find = || {
        let view = context.replication.shared_view();
        let former = view.sessions().of_client(client_id, principal)?;
        let protocol = former.properties().get(PROTOCOL);
        (protocol == Some(identity.protocol)).then(|| former.clone())
    };
    // The log refuses to move a session that has a newer connection, but would replace it and delete its will.
    if find().is_some_and(|it| !identity.resumes || it.reconnect_timeout_ms() == 0) {
        catch_up(context, deadline).await?;
    }
    let Some(former) = find() else { return Ok(None) };
    if identity.resumes
        || has_will(context, former.id())
        || identity.may_have_retried(context, &former)
    {
        let answered = Box::pin(handover::await_former(context, &former, deadline)).await?;
        // The connection of another run of a script has ended by now, whereas a device stays connected.
        let stays = |it: Session| {
            (it.id(), it.epoch(), it.detached_at_ms()) == (former.id(), former.epoch(), None)
        };
        if answered && identity.may_have_retried(context, &former) && find().is_some_and(stays) {
            return Err(client_left());
        }
    }
    Ok(find())
}

/// Whether a session outlasts its connection, and this node can get the messages that wait for it.
async fn is_resumable(
    context: &Arc<GatewayContext>,
    former: &Session,
    deadline: Instant,
) -> Result<bool, OpenRefused> {
    if former.reconnect_timeout_ms() == 0 || check_host(context, former.id()).is_err() {
        return Ok(false);
    }
    if has_messages(context, former).await == Some(true) {
        return Ok(true);
    }
    // Its receipts may be newer than the state here.
    catch_up(context, deadline).await?;
    loop {
        let applied = context.replication.shared_view().applied();
        if let Some(has_messages) = has_messages(context, former).await {
            return Ok(has_messages);
        }
        wait_for(context, applied + 1, deadline).await?;
    }
}

/// Whether this node can get the messages that wait for a session; `None` while that depends on where the queue will begin.
async fn has_messages(context: &GatewayContext, session: &Session) -> Option<bool> {
    let (after, is_undecided) = {
        let view = context.replication.shared_view();
        let Some(messaging) = view.sessions().messaging(session.id()) else {
            return Some(!session.properties().contains_key(MISSED));
        };
        let Some(after) = messaging.queued_after() else { return Some(true) };
        if !is_about_to_begin(&view) && is_queued(&view, after) {
            return Some(true);
        }
        (after, is_about_to_begin(&view))
    };
    let is_remembered = context.replication.cluster_remembers(after).await;
    (is_remembered || !is_undecided).then_some(is_remembered)
}

/// Moves the session here, and gives it the roles of the credentials that were shown now.
async fn resume(
    context: &Arc<GatewayContext>,
    client: &ClientAddress,
    former: &Session,
    Admitted { principal, roles, given: mut properties, seen }: Admitted,
    slot: ConnectionSlot,
    deadline: Instant,
) -> Result<(Claimed, Position), OpenRefused> {
    let changed = || OpenRefused::new(ErrorCode::ClientIdBusy, "the session has changed meanwhile");
    let secret = Secret::draw().map_err(|error| OpenRefused::new(ErrorCode::Internal, error))?;
    let (session, member) = (former.id(), context.replication.member());
    let host = Host { node: member.id, incarnation: member.incarnation };
    let claim = MoveSession::without_secret(former, secret.hash(), host);
    properties.insert(CLIENT_ADDRESS.to_owned(), client.remote.ip().to_string());
    let roles = roles.into_iter().collect();
    let shown =
        Reauthenticate { session, epoch: former.epoch(), principal, roles, properties, seen };
    let retried = |refusal: OpenRefused| match refusal.code {
        ErrorCode::NotReady | ErrorCode::NoSuchSession | ErrorCode::WrongSecret => changed(),
        _ => refusal,
    };
    let resume = Command::ResumeSession(ResumeSession { claim, shown });
    let epoch = propose(context, &resume, deadline).await.map_err(retried)?;
    let view = context.replication.shared_view();
    let record = view.session(session).ok_or_else(changed)?;
    let here = Position::end_of_entry(view.applied());
    let position = view.sessions().messaging(session).and_then(Messaging::queued_after);
    let position = position.unwrap_or(here);
    let claimed = Claimed {
        session,
        epoch,
        secret,
        start: StartMode::Continuous(position, Arc::new(context.interest_of(&view, record))),
        verdict: Verdict::Continuous { position },
        lineage: context.replication.lineage(),
        selected_by_others: view.changes_by_others(record),
        slot,
    };
    Ok((claimed, here))
}
