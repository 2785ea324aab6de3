//! The dispatch of a query to the function that answers it.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;

use super::rules::QueryRules;
use super::{Reader, branches, console_login, has_ended, topics};
use crate::context::GatewayContext;
use crate::diagnosis::{explanation, remotes};
use crate::metrics::{definitions, members};
use crate::queues;
use crate::session::calls::requests;
use crate::session::credentials::external::explanation::explain_token;
use crate::session::request::cluster::backup_record;
use crate::session::request::cluster::usage;
use crate::session::request::cluster::{
    backups, membership, snapshots, status_json, upgrade_check,
};
use crate::session::request::{authentication, authorize, locks, security, sessions, views};
use quorate_domain::command::RecordBackup;
use quorate_domain::machine::Machine;
use quorate_domain::security::permission::{GlobalPermission, PathPermission};
use quorate_domain::security::rights::Rights;
use quorate_protocol::read::{Answer, NewPassword, Query};

/// Answers a query from a state, if the reader has the permissions for it.
pub(super) async fn evaluate(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    query: &Query,
    view: Machine,
    patience: Duration,
) -> Result<Answer, Answer> {
    let rights = authorize::rights_for(&context.credentials.rights, &view, reader, query)?;
    let reader = &Reader { rights, ..reader.clone() };
    let answer = dispatch(context, reader, query, view, patience).await?;
    if QueryRules::of(query).checks_rights_again {
        authorize::rights_for(
            &context.credentials.rights,
            &context.replication.view(),
            reader,
            query,
        )?;
    }
    Ok(answer)
}

/// The evaluation of a query. The state is released on return unless the evaluation takes it, since a state that is
/// held during a wait keeps all that changes meanwhile in memory.
fn dispatch<'a>(
    context: &'a Arc<GatewayContext>,
    reader: &'a Reader,
    query: &'a Query,
    view: Machine,
    left: Duration,
) -> BoxFuture<'a, Result<Answer, Answer>> {
    let session = reader.session;
    let now = |answer: Result<Answer, Answer>| ready(answer).boxed();
    match query {
        Query::Ping => now(Ok(Answer::Pong)),
        Query::Fetch(read) => topics::fetch(context, reader, read, view).boxed(),
        Query::History(read) => topics::history(context, reader, read, view).boxed(),
        Query::TimeSeries(read) => topics::time_series(context, reader, read, view).boxed(),

        Query::SessionInfo => now(session_info(reader, &view)),
        Query::OwnPermissions => now(Ok(own_permissions(&reader.rights))),
        Query::LogOut => console_login::log_out_session(context, session, view).boxed(),
        Query::Sessions(page) => sessions::page(context, page, None, view).boxed(),
        Query::FindSessions(search) => {
            sessions::page(context, &search.page, Some(&search.text), view).boxed()
        }
        Query::ExplainSession(question) => {
            explanation::explain(context, reader, question, view).boxed()
        }
        Query::SessionActivity(of) => {
            members::session_activity(context, session, *of, left).boxed()
        }
        Query::Disconnections(text) => {
            members::disconnections(context, session, text, left).boxed()
        }
        Query::SessionEvents(page) => sessions::events(context, page, left).boxed(),
        Query::BranchMappings(after) => {
            now(Ok(sessions::branch_mappings(&view, &reader.rights, after.as_deref())))
        }
        Query::Lock(wait) => locks::wait(context, session, wait, left).map(Ok).boxed(),
        Query::Locks(after) => now(Ok(locks::page(&view, after.as_deref()))),
        Query::Handlers(after) => now(Ok(sessions::handlers(&view, after.as_ref()))),
        Query::Recipients(query) => {
            requests::recipients(context, &reader.principal, query, view).boxed()
        }
        Query::Request(asked) => now(Err(requests::refuse_sessionless(asked))),

        Query::SetAnonymous(allow) => {
            security::set_anonymous(context, reader, *allow, left).boxed()
        }
        Query::SetPassword(new) => set_password(context, reader, new, left).boxed(),
        Query::ChangeSecurity(change) => security::change(context, reader, change, left).boxed(),
        Query::AddToken(asked) => security::add_token(context, reader, asked, left).boxed(),
        Query::RevokeLogins(asked) => {
            super::revocation::change(context, reader, asked, left).boxed()
        }
        Query::ExplainToken(token) => explain_token(context, token).map(Ok).boxed(),
        Query::Revocations(after) => now(Ok(super::revocation::page(&view, after.as_deref()))),
        Query::SecurityRules(page) => now(security::rules(reader, &view, *page)),
        Query::SecurityRevisions => now(Ok(security::revisions(reader, &view))),
        Query::Decide(question) => now(security::decide(&view, question)),
        Query::Audit(page) => security::audit(context, page, left).map(Ok).boxed(),
        Query::NextCredentials(wait) => {
            authentication::next(context, session, wait, left).map(Ok).boxed()
        }
        Query::DecideCredentials(made) => now(authentication::decide(context, session, made)),
        Query::Reauthenticate(credentials) => {
            authentication::reauthenticate(context, reader, credentials, left).boxed()
        }

        Query::Views(after) => now(Ok(views::page(&view, after.as_deref()))),
        Query::ExplainTopic(path) => views::explain(context, reader, view, path, left).boxed(),
        Query::TryView(trial) => views::attempt(context, reader, view, trial, left).boxed(),
        Query::Remotes(after) => now(Ok(remotes::page(context, &view, after.as_deref()))),

        Query::Queues => {
            now(Ok(Answer::Queues(queues::reads::list(&view, context.clock.wall_ms()))))
        }
        Query::AwaitJobs(wait) => queues::reads::wait(context, session, wait, left).boxed(),
        Query::Jobs(read) => now(queues::reads::jobs(context, &view, session, read)),
        Query::ListJobs(listing) => now(queues::reads::list_jobs(context, &view, session, listing)),
        Query::Collectors => now(Ok(definitions::list(&view))),
        Query::Metrics(question) => members::metrics(context, session, question, left).boxed(),
        Query::MetricHistory => members::metric_history(context, session, left).boxed(),
        Query::SessionLags => members::session_lags(context, session, left).boxed(),
        Query::Branches(below) => branches::sizes(context, reader, below.as_deref(), view).boxed(),
        Query::NodeDetails(detail) => members::details(context, session, *detail, left).boxed(),

        Query::ClusterStatus => cluster_status(context, left).map(Ok).boxed(),
        Query::RemoveMember(name) => membership::remove(context, reader, name, view, left).boxed(),
        Query::DrainMember(name) => membership::drain(context, reader, name, view, left).boxed(),
        Query::TakeSnapshots(node) => {
            snapshots::take(context, session, node.as_deref(), left).boxed()
        }
        Query::UpgradeCheck(level) => upgrade_check::check(context, session, *level, left).boxed(),
        Query::Usage => usage::largest(context, session, view, left).boxed(),
        Query::UploadSnapshot => {
            backup_record::change(context, reader, RecordBackup::WantSnapshot, left).boxed()
        }
        Query::ForgetBackup => {
            backup_record::change(context, reader, RecordBackup::Forget, left).boxed()
        }
        Query::BeginBackup => backups::begin(context, reader, left).boxed(),
        Query::BackupPart(at) => backups::part(context, session, *at).boxed(),
        Query::TransferLeadership(to) => {
            membership::transfer(context, reader, to.as_deref(), view, left).boxed()
        }
    }
}

fn session_info(reader: &Reader, view: &Machine) -> Result<Answer, Answer> {
    let session = view.session(reader.session).ok_or_else(has_ended)?;
    Ok(Answer::Session(sessions::own(view, session)))
}

fn own_permissions(rights: &Rights) -> Answer {
    let global = rights.global().iter().map(GlobalPermission::name);
    let on_paths = PathPermission::ALL.iter().copied().filter(|it| rights.may_anywhere(*it));
    let names: serde_json::Value = global.chain(on_paths.map(PathPermission::name)).collect();
    Answer::OwnPermissions { json: Bytes::from(names.to_string()) }
}

async fn cluster_status(context: &GatewayContext, patience: Duration) -> Answer {
    let status = context.replication.status(patience).await;
    Answer::ClusterStatus { json: Bytes::from(status_json(&status)) }
}

async fn set_password(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    new: &NewPassword,
    patience: Duration,
) -> Result<Answer, Answer> {
    let hash = security::hash(context, &new.password).await?;
    security::set_password(context, reader, &new.principal, hash, patience).await
}
