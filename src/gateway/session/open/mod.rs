//! Opens a session, or moves one to this connection: credentials or secret in, a [`Session`] and its
//! [`Inbox`] out.

mod attach;
pub mod by_client_id;
pub mod handover;
mod login_turn;
pub mod precondition;
mod properties;
mod rebalance;

pub use rebalance::open_movable;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, poll_immediate};
use tokio::time::Instant;

use self::attach::attach;
use self::properties::properties;
use crate::certificates::ClientCertificate;
use crate::context::GatewayContext;
use crate::context::admission::{ConnectionKind, ConnectionSlot};
use crate::delivery::item::Encoding;
use crate::delivery::subscriber::StartMode;
use crate::session::credentials::authenticate::{Authenticated, authenticate_proposing};
use crate::session::credentials::secret::{self, Secret};
use crate::session::detach;
use crate::session::inbox::Inbox;
use crate::session::local_log;
use crate::session::refusal::{self, OpenRefused};
use crate::session::resume::{start_in_the_past, start_resumed, wait_for};
use crate::session::service::Session;
use quorate_domain::command::{Command, MoveSession, OpenSession};
use quorate_domain::effect::CloseReason;
use quorate_domain::id::{Lineage, SessionId};
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::session::profile::{CLIENT_ADDRESS, CLIENT_ID, granted};
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::{Credentials, Hello, LOCAL_LOGS, Resume, Verdict, Welcome};
use quorate_runtime::clock::milliseconds;

/// Where a client connects from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientAddress {
    /// Its address, for log lines.
    pub remote: SocketAddr,
    /// Its network, for limits; none for an address that many clients share.
    pub network: Option<IpAddr>,
    /// The certificate that it has shown, if the node asks for one.
    pub certificate: Option<ClientCertificate>,
}

impl ClientAddress {
    /// The principal for which the cluster's CA has signed its certificate, and when it did so.
    pub(crate) fn certified_principal(&self) -> Option<(&str, u64)> {
        match self.certificate.as_ref()? {
            ClientCertificate::Principal { name, issued_ms } => Some((name, *issued_ms)),
            ClientCertificate::Device(_) => None,
        }
    }
}

/// The properties of a front that its sessions depend on.
#[derive(Debug, Clone, Copy)]
pub struct Front {
    /// How its sessions count towards the limits on connections.
    pub kind: ConnectionKind,
    /// How its events are encoded.
    pub encoding: Encoding,
    /// The largest message that the front reads, in bytes.
    pub message_bytes_max: usize,
}

/// An open session.
#[derive(Debug)]
pub struct Opened {
    /// The session. [`Session::begin`] comes first.
    pub session: Session,
    pub inbox: Inbox,
    /// The first message to its client.
    pub welcome: Welcome,
}

/// A session that the log has given to this node.
struct Claimed {
    session: SessionId,
    epoch: u32,
    secret: Secret,
    start: StartMode,
    verdict: Verdict,
    /// As it was before the verdict.
    lineage: Lineage,
    /// The changes by others that its start includes.
    selected_by_others: u32,
    slot: ConnectionSlot,
}

/// Opens or moves the session that `hello` asks for.
///
/// # Errors
/// [`OpenRefused`] says why, and when to try again.
pub async fn open(
    context: &Arc<GatewayContext>,
    client: ClientAddress,
    hello: &Hello,
    front: Front,
    deadline: Instant,
) -> Result<Opened, OpenRefused> {
    open_unless(context, client, hello, front, deadline, Box::pin(std::future::pending())).await
}

/// As [`open`]. `left` completes when the client has gone, so that the check of its password can be skipped.
async fn open_unless(
    context: &Arc<GatewayContext>,
    client: ClientAddress,
    hello: &Hello,
    front: Front,
    deadline: Instant,
    left: BoxFuture<'_, ()>,
) -> Result<Opened, OpenRefused> {
    check_node(context)?;
    let login = context.replication.waiting_clients().login();
    // The steps are boxed, so that the futures of the fronts stay small.
    let claimed = match &hello.resume {
        Some(resume) => Box::pin(take_over(context, resume, hello, front, deadline, left)).await,
        None => {
            let admitted = Box::pin(admit(context, &client, hello, left)).await?;
            let slot = admitted.take_slot(context, front, hello.properties.get(CLIENT_ID))?;
            let timeout_max = context.limits.configured.session_reconnect_timeout_max;
            Box::pin(open_new(context, &client, hello, admitted, slot, timeout_max, deadline)).await
        }
    };
    let claimed = claimed?;
    login.admitted();
    Box::pin(connect(context, &client, hello, front, claimed)).await
}

/// Opens a new session for a client that its front has authenticated. The credentials in `hello` do not count.
///
/// # Errors
/// As [`open`].
pub async fn open_as(
    context: &Arc<GatewayContext>,
    client: &ClientAddress,
    hello: &Hello,
    who: Authenticated,
    front: Front,
    deadline: Instant,
) -> Result<Opened, OpenRefused> {
    check_node(context)?;
    let admitted = Admitted::of(who);
    let slot = admitted.take_slot(context, front, hello.properties.get(CLIENT_ID))?;
    let timeout_max = context.limits.configured.session_reconnect_timeout_max;
    let claimed =
        Box::pin(open_new(context, client, hello, admitted, slot, timeout_max, deadline)).await?;
    connect(context, client, hello, front, claimed).await
}

/// Attaches a claimed session to the local log, if its client wants that, and to this connection.
async fn connect(
    context: &Arc<GatewayContext>,
    client: &ClientAddress,
    hello: &Hello,
    front: Front,
    claimed: Claimed,
) -> Result<Opened, OpenRefused> {
    let local = match hello.features.unwrap_or_default() & LOCAL_LOGS {
        0 => None,
        _ => {
            // Events from the past begin with the session's own first selection, and so do those of the local log: until then
            // it does not follow changes of its rights.
            let awaits_selection = matches!(claimed.start, StartMode::Past(_));
            let resume = hello.resume.as_ref().filter(|_| !awaits_selection);
            local_log::attach(context, claimed.session, resume).await
        }
    };
    attach(context, client, hello, front, local, claimed)
}

/// Whether this node takes sessions.
fn check_node(context: &GatewayContext) -> Result<(), OpenRefused> {
    let state = *context.replication.state().borrow();
    if let Some(code) = refusal::state(state) {
        return Err(OpenRefused::new(code, refusal::state_text(&context.replication, state)));
    }
    Ok(())
}

/// A client whose credentials have been checked.
struct Admitted {
    principal: String,
    roles: Vec<String>,
    /// The properties that its credentials or its front give it.
    given: BTreeMap<String, String>,
    /// See [`Authenticated::seen`].
    seen: u64,
}

impl Admitted {
    fn take_slot(
        &self,
        context: &GatewayContext,
        front: Front,
        client_id: Option<&String>,
    ) -> Result<ConnectionSlot, OpenRefused> {
        let view = context.replication.shared_view();
        let former = client_id.and_then(|id| view.sessions().of_client(id, &self.principal));
        let replaces = former.is_some_and(|former| context.registry.has(former.id()));
        context.take_slot(&self.principal, &self.roles, front.kind, replaces)
    }

    fn of(Authenticated { principal, roles, properties, seen }: Authenticated) -> Self {
        Self { principal, roles, given: granted(properties), seen }
    }
}

async fn admit(
    context: &Arc<GatewayContext>,
    client: &ClientAddress,
    hello: &Hello,
    left: BoxFuture<'_, ()>,
) -> Result<Admitted, OpenRefused> {
    let may_skip = || {
        let Credentials::Password { principal, .. } = &hello.credentials else { return false };
        context.credentials.passwords.may_skip(context.stored_password(principal).as_deref())
    };
    // Any other client keeps its place among the handshakes, which limits the rate of its guesses.
    let left = async {
        left.await;
        if !may_skip() {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        biased;
        who = authenticate_proposing(context, client, &hello.credentials, &hello.properties) => {
            Ok(Admitted::of(who?))
        }
        () = left => Err(client_left()),
    }
}

fn client_left() -> OpenRefused {
    OpenRefused::new(ErrorCode::NotConnected, "the client closed the connection")
}

async fn open_new(
    context: &Arc<GatewayContext>,
    client: &ClientAddress,
    hello: &Hello,
    Admitted { principal, roles, given, seen }: Admitted,
    slot: ConnectionSlot,
    timeout_max: Duration,
    deadline: Instant,
) -> Result<Claimed, OpenRefused> {
    let mut properties = properties(context, hello, &principal)?;
    properties.extend(given);
    properties.insert(CLIENT_ADDRESS.to_owned(), client.remote.ip().to_string());
    let entropy = |error| OpenRefused::new(ErrorCode::Internal, error);
    let secret = Secret::draw().map_err(entropy)?;
    let session = secret::draw_session_id().map_err(entropy)?;
    let member = context.replication.member();
    let open = OpenSession {
        session,
        secret_hash: secret.hash(),
        roles,
        properties,
        principal,
        reconnect_timeout_ms: hello
            .reconnect_timeout_ms
            .unwrap_or_else(|| milliseconds(context.limits.configured.session_reconnect_timeout))
            .min(milliseconds(timeout_max)),
        host: member.id,
        incarnation: member.incarnation,
        seen,
    };
    let is_identified = open.properties.contains_key(CLIENT_ID);
    let records_loss = open.properties.contains_key(by_client_id::MISSED);
    let epoch = propose(context, &Command::OpenSession(open), deadline).await?;
    let lineage = context.replication.lineage();
    let starting = async {
        if is_identified {
            await_former_wills(context, deadline).await?;
        }
        let Some(from) = hello.from else { return Ok((StartMode::Fresh, Verdict::Fresh)) };
        start_in_the_past(context, from, hello, deadline).await
    };
    let started = starting.await;
    // The client does not learn of the session, and so could not resume it. Its next attempt has to learn of a loss.
    let (start, verdict) = started.inspect_err(|_| match records_loss {
        true => detach::detach(context, session, epoch),
        false => detach::close(context, session, CloseReason::ByClient),
    })?;
    Ok(Claimed { session, epoch, secret, start, verdict, lineage, selected_by_others: 0, slot })
}

/// Waits until the wills of all sessions that have ended so far are published. One of them may be of the client that is
/// opening a session, and must not follow what that client writes next; a will does not record its client identifier.
async fn await_former_wills(
    context: &Arc<GatewayContext>,
    deadline: Instant,
) -> Result<(), OpenRefused> {
    // A clone takes constant time, and so does each check while one of the former wills is still first in line.
    let former = context.replication.shared_view().sessions().wills().clone();
    let was_due = |id: SessionId| former.get(id).is_some_and(|will| will.due_ms == Some(0));
    loop {
        let (is_waiting, applied) = {
            let view = context.replication.shared_view();
            let mut due = view.sessions().wills().due(0);
            (due.any(|(id, _)| was_due(id) && view.session(id).is_none()), view.applied())
        };
        if !is_waiting {
            return Ok(());
        }
        wait_for(context, applied + 1, deadline).await?;
    }
}

async fn take_over(
    context: &Arc<GatewayContext>,
    resume: &Resume,
    hello: &Hello,
    front: Front,
    deadline: Instant,
    left: BoxFuture<'_, ()>,
) -> Result<Claimed, OpenRefused> {
    let member = context.replication.member();
    if let Some(seen) = resume.seen
        && resume.lineage == context.replication.lineage()
    {
        wait_for(context, seen.entry(), deadline).await?;
    }
    let next = Secret::draw().map_err(|error| OpenRefused::new(ErrorCode::Internal, error))?;
    let secret_hash = Secret::shown(resume.secret).hash();
    let from_epoch = epoch_to_claim(context, resume.session, &secret_hash, deadline).await?;
    check_host(context, resume.session)?;
    let slot = {
        let view = context.replication.shared_view();
        let ended = || OpenRefused::new(ErrorCode::NoSuchSession, Rejection::NoSuchSession);
        let record = view.session(resume.session).ok_or_else(ended)?;
        let replaces = context.registry.has(resume.session);
        context.take_slot(record.principal(), record.roles(), front.kind, replaces)?
    };
    // A client that has given up here may be connected to another node by now.
    if poll_immediate(left).await.is_some() {
        return Err(client_left());
    }
    let command = Command::MoveSession(MoveSession {
        session: resume.session,
        secret_hash,
        next_secret_hash: next.hash(),
        from_epoch: Some(from_epoch),
        host: member.id,
        incarnation: member.incarnation,
    });
    let epoch = propose(context, &command, deadline).await?;
    let lineage = context.replication.lineage();
    let started = start_resumed(context, resume, hello, deadline).await;
    let (start, verdict) =
        started.inspect_err(|_| detach::detach(context, resume.session, epoch))?;
    let (session, selected_by_others) = (resume.session, resume.selected_by_others.unwrap_or(0));
    Ok(Claimed { session, epoch, secret: next, start, verdict, lineage, selected_by_others, slot })
}

/// The epoch of a session that this secret opens. A claim that cannot succeed is refused here: it
/// writes nothing to the log.
async fn epoch_to_claim(
    context: &Arc<GatewayContext>,
    session: SessionId,
    secret_hash: &[u8; 32],
    deadline: Instant,
) -> Result<u32, OpenRefused> {
    let find = || {
        let view = context.replication.shared_view();
        let session = view.session(session).ok_or(Rejection::NoSuchSession)?;
        if session.admits(secret_hash) { Ok(session.epoch()) } else { Err(Rejection::WrongSecret) }
    };
    if let Ok(epoch) = find() {
        return Ok(epoch);
    }
    // The session, or its secret, may be newer than the state here.
    catch_up(context, deadline).await?;
    find().map_err(|reason| OpenRefused::new(refusal::code(reason), reason))
}

/// Waits until this node has applied all that is committed.
async fn catch_up(context: &GatewayContext, deadline: Instant) -> Result<(), OpenRefused> {
    let patience = deadline.saturating_duration_since(context.clock.now());
    context.replication.read_index(patience).await.map(drop).map_err(|error| {
        let (code, retry_ms) = refusal::read_error(error);
        OpenRefused::passing(code, error, retry_ms)
    })
}

/// Refuses a session that another node or run has served, if sessions are not replicated.
fn check_host(context: &Arc<GatewayContext>, id: SessionId) -> Result<(), OpenRefused> {
    let (replication, view) = (&context.replication, context.replication.shared_view());
    let Some(session) = view.session(id).filter(|_| !replication.switches().sessions) else {
        return Ok(());
    };
    let (host, incarnation) = (session.host(), session.incarnation());
    let own = replication.member();
    if (host, incarnation) == (own.id, own.incarnation) {
        return Ok(());
    }
    if replication.is_up(host, incarnation) {
        let text = "sessions are not replicated: this one continues on its node only";
        return Err(OpenRefused::new(ErrorCode::NotReady, text));
    }
    detach::close(context, id, CloseReason::Expired);
    let text = "sessions are not replicated: this one has ended with its node";
    Err(OpenRefused::new(ErrorCode::NoSuchSession, text))
}

/// Proposes an opening or a move; gives the epoch.
async fn propose(
    context: &Arc<GatewayContext>,
    command: &Command,
    deadline: Instant,
) -> Result<u32, OpenRefused> {
    match outcome_of(context, command, deadline).await? {
        Outcome::Session { epoch } => Ok(epoch),
        Outcome::Rejected(reason @ (Rejection::StaleEpoch | Rejection::SessionExists)) => {
            // The command was overtaken by the session's own changes, or by its end; a new one may succeed.
            Err(OpenRefused::passing(ErrorCode::NotReady, reason, 0))
        }
        Outcome::Rejected(Rejection::ConfigurationConflict) => {
            // What was true of the principal when its credentials were checked may no longer be.
            let text = "the principal was changed meanwhile";
            Err(OpenRefused::passing(ErrorCode::NotReady, text, 0))
        }
        Outcome::Rejected(reason) if reason == Rejection::StateLimit => {
            // Clients retry after this code, and so return by themselves when the cluster has room again.
            refusal::count(reason);
            Err(OpenRefused::new(ErrorCode::TooManySessions, reason))
        }
        Outcome::Rejected(reason) => {
            refusal::count(reason);
            Err(OpenRefused::new(refusal::code(reason), reason))
        }
        other => {
            let text = format!("the command had an unexpected outcome: {other:?}");
            Err(OpenRefused::new(ErrorCode::Internal, text))
        }
    }
}

async fn outcome_of(
    context: &GatewayContext,
    command: &Command,
    deadline: Instant,
) -> Result<Outcome, OpenRefused> {
    let patience = deadline.saturating_duration_since(context.clock.now());
    let proposed = context.replication.propose(command, patience).await;
    proposed.map(|(outcome, _)| outcome).map_err(|error| {
        let (code, retry_ms) = refusal::propose_error(error);
        OpenRefused::passing(code, error, retry_ms)
    })
}

pub(super) fn has_feature(hello: &Hello, feature: u32) -> bool {
    hello.features.unwrap_or_default() & feature != 0
}
