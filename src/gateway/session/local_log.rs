//! A session's part in the node's local log: its commands there, and the events of topics that are not replicated.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;

use crate::context::GatewayContext;
use crate::delivery::subscriber::{StartMode, Subscriber};
use crate::log::Log;
use crate::session::credentials::rights_cache::RightsCache;
use crate::session::request_window::RequestWindow;
use quorate_domain::command::Command;
use quorate_domain::command::authorize::{authorize, authorize_removal};
use quorate_domain::command::disclosure::authorize_indirect;
use quorate_domain::id::SessionId;
use quorate_domain::machine::Answered;
use quorate_domain::security::disclosure::Asker;
use quorate_protocol::handshake::{LocalBranches, LocalPosition, ResetReason, Resume};
use quorate_replication::Replication;
use quorate_replication::local::{LocalLog, SessionRights};
use quorate_replication::log_state::{NumberedCommand, SessionProposer};
use quorate_runtime::supervisor::{StopSignal, offload};

/// Between two searches for sessions that are no longer served here; one that is found twice is forgotten.
const PERIOD: Duration = Duration::from_secs(15);

/// The commands of one session for one log.
#[derive(Debug)]
pub(crate) struct SessionCommands {
    pub(super) proposer: SessionProposer,
    pub(super) requests: RequestWindow,
    /// Commands that have come and are proposed together.
    pub(super) batch: Vec<NumberedCommand>,
}

impl SessionCommands {
    /// Of a session whose requests up to `last` have been applied.
    pub(super) fn new(proposer: SessionProposer, last: u64) -> Self {
        Self { proposer, requests: RequestWindow::new(last), batch: Vec::new() }
    }
}

/// One connection's commands for the local log, and its subscriptions there.
#[derive(Debug)]
pub(crate) struct LocalPart {
    pub(super) commands: SessionCommands,
    pub(super) subscriber: Arc<Subscriber>,
    pub(super) events_have_begun: bool,
}

/// A session that has been attached to the local log.
#[derive(Debug)]
pub(super) struct AttachedLocally {
    pub(super) part: Box<LocalPart>,
    pub(super) answers: mpsc::Receiver<Vec<Answered>>,
    pub(super) branches: LocalBranches,
}

/// The rights of sessions by the newest roles and rules that the node knows from the cluster's log.
#[must_use]
pub fn session_rights(replication: &Replication) -> SessionRights {
    let (newest, replication) = (replication.clone(), replication.clone());
    let rights = RightsCache::default();
    SessionRights {
        newest: Box::new(move || newest.view()),
        may_send: Box::new(move |session, command, local| {
            let topics = local.topics();
            let view = replication.shared_view();
            view.session(session).is_some_and(|record| {
                let (rights, principal) = (rights.of(&view, record), record.principal());
                let permitted = match command {
                    Command::RemoveTopics(remove) => {
                        authorize_removal(remove, &rights, principal, topics, local.command_work())
                    }
                    other => {
                        let asker = Asker { rights: &rights, principal };
                        authorize(other, &rights, principal, topics)
                            .and_then(|()| authorize_indirect(other, asker, view.sessions()))
                    }
                };
                permitted.is_ok()
            })
        }),
    }
}

/// Attaches a session to the node's local log, if there is one. That does not wait for the log's disk.
pub(super) async fn attach(
    context: &Arc<GatewayContext>,
    session: SessionId,
    resume: Option<&Resume>,
) -> Option<AttachedLocally> {
    let local = context.local()?;
    let principal = {
        let view = context.replication.shared_view();
        view.session(session).map(|session| session.principal().to_owned()).unwrap_or_default()
    };
    let (proposer, answers, last_request) = local.attach(session, &principal).await;
    let start = resume.map_or(StartMode::Fresh, |resume| start(context, local, resume));
    let subscriber = Arc::new(Subscriber::new(context, Log::Node, session, start));
    let commands = SessionCommands::new(proposer, last_request);
    let part = Box::new(LocalPart { commands, subscriber, events_have_begun: false });
    let branches = LocalBranches::new(local.lineage(), last_request, local.replicated());
    Some(AttachedLocally { part, answers, branches })
}

/// Where the events of a resumed session begin: where it was on this node, or anew, since other nodes have other values.
fn start(context: &GatewayContext, local: &LocalLog, resume: &Resume) -> StartMode {
    let view = context.replication.shared_view();
    let session = view.session(resume.session);
    let by_others = session.map_or(0, |session| view.changes_by_others(session));
    // Its selections have not changed since the client's position.
    let is_finished =
        !resume.initial_missing && by_others == resume.selected_by_others.unwrap_or(0);
    let known = resume.local.filter(|known| is_finished && known.lineage == local.lineage());
    match known {
        Some(LocalPosition { position, .. }) if local.remembers(position) => {
            let of = |session| context.interest_of(&view, session);
            let interest = session.map(of).unwrap_or_default();
            StartMode::Continuous(position, Arc::new(interest))
        }
        _ => StartMode::Reset(ResetReason::Asked),
    }
}

/// Removes sessions from the local log that have ended, or that other nodes serve; until `stop`.
pub(crate) async fn forget_ended(
    context: Arc<GatewayContext>,
    local: LocalLog,
    mut stop: StopSignal,
) {
    let mut before = BTreeSet::new();
    loop {
        tokio::select! {
            () = stop.stopped() => return,
            () = tokio::time::sleep(PERIOD) => {}
        }
        // The search visits every session of the log, on the replication thread.
        let now = offload(|| served_elsewhere(&context, &local));
        let ended: Vec<SessionId> = now.intersection(&before).copied().collect();
        local.forget(&ended).await;
        before = now;
    }
}

fn served_elsewhere(context: &GatewayContext, local: &LocalLog) -> BTreeSet<SessionId> {
    let (own, view) = (context.replication.member().id, context.replication.shared_view());
    let is_mine = |id| view.session(id).is_some_and(|session| session.host() == own);
    let known = local.view();
    let known = known.sessions().iter().map(|session| session.id());
    known.filter(|id| !is_mine(*id) && !context.registry.has(*id)).collect()
}
