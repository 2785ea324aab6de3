//! Asks the members for their metrics, settings, log lines or slow sessions: each answers for itself.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use serde_json::json;

use super::lags;
use crate::context::GatewayContext;
use crate::diagnosis::search::SearchText;
use crate::diagnosis::{activity, writers};
use crate::session::request::cluster::upgrade_check;
use crate::session::request::reads::refused;
use quorate_domain::id::{NodeId, SessionId};
use quorate_domain::selector::whole_value;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::Answer;
use quorate_protocol::read::metrics::{
    MetricsCall, MetricsQuestion, MissingMetrics, NodeDetail, NodeMetrics,
};
use quorate_replication::{CallPurpose, PeerFault};
use quorate_runtime::clock::milliseconds;
use quorate_runtime::telemetry::{exposition, history, recent_lines};

/// The expression for the names of the metrics.
const FILTER_BYTES_MAX: usize = 1024;
/// Texts of all members in one answer, in bytes. Each has an equal share.
const ANSWER_BYTES_MAX: usize = 768 * 1024;
/// How long a member has for its answer, if the client waits that long.
const MEMBER_PATIENCE: Duration = Duration::from_secs(2);

/// One entry for each member that was asked for, by name. A member that does not answer in time has an entry that says so.
///
/// # Errors
/// A refusal: there is no such member, or the filter is not legal.
pub(crate) async fn metrics(
    context: &Arc<GatewayContext>,
    session: SessionId,
    question: &MetricsQuestion,
    patience: Duration,
) -> Result<Answer, Answer> {
    let MetricsQuestion { node, filter } = question;
    let illegal = |text: String| Err(refused(ErrorCode::InvalidMetricFilter, &text, None));
    if filter.as_ref().is_some_and(|filter| filter.len() > FILTER_BYTES_MAX) {
        return illegal(format!("a filter of metrics has at most {FILTER_BYTES_MAX} bytes"));
    }
    if let Some(Err(problem)) = filter.as_deref().map(whole_value) {
        return illegal(problem.to_string());
    }
    let call = MetricsCall { filter: filter.clone(), ..MetricsCall::default() };
    ask_members(context, session, node.as_deref(), call, patience).await
}

/// The same with a detail of every member in place of its metrics.
pub(crate) async fn details(
    context: &Arc<GatewayContext>,
    session: SessionId,
    detail: NodeDetail,
    patience: Duration,
) -> Result<Answer, Answer> {
    let call = MetricsCall { detail: Some(detail), ..MetricsCall::default() };
    ask_members(context, session, None, call, patience).await
}

/// The same with the history of every member's metrics.
pub(crate) async fn metric_history(
    context: &Arc<GatewayContext>,
    session: SessionId,
    patience: Duration,
) -> Result<Answer, Answer> {
    let call = MetricsCall { history: Some(true), ..MetricsCall::default() };
    ask_members(context, session, None, call, patience).await
}

/// The same with the sessions of every member that are behind.
pub(crate) async fn session_lags(
    context: &Arc<GatewayContext>,
    session: SessionId,
    patience: Duration,
) -> Result<Answer, Answer> {
    let call = MetricsCall { lags: Some(true), ..MetricsCall::default() };
    ask_members(context, session, None, call, patience).await
}

/// What every member knows of the connections of the session `of`.
pub(crate) async fn session_activity(
    context: &Arc<GatewayContext>,
    session: SessionId,
    of: SessionId,
    patience: Duration,
) -> Result<Answer, Answer> {
    let call = MetricsCall { activity: Some(of), ..MetricsCall::default() };
    ask_members(context, session, None, call, patience).await
}

/// The disconnections at every member that match a search text.
pub(crate) async fn disconnections(
    context: &Arc<GatewayContext>,
    session: SessionId,
    text: &str,
    patience: Duration,
) -> Result<Answer, Answer> {
    SearchText::parse(text)?;
    let call = MetricsCall { disconnections: Some(text.to_owned()), ..MetricsCall::default() };
    ask_members(context, session, None, call, patience).await
}

/// The [abilities](upgrade_check::abilities) of every member, as JSON.
pub(crate) async fn abilities(
    context: &Arc<GatewayContext>,
    session: SessionId,
    patience: Duration,
) -> Vec<NodeMetrics> {
    let call = MetricsCall { abilities: Some(true), ..MetricsCall::default() };
    answers_of(context, session, None, call, patience).await
}

/// The [largest writers](writers::measure) of every member.
pub(crate) async fn writers(
    context: &Arc<GatewayContext>,
    session: SessionId,
    patience: Duration,
) -> Vec<NodeMetrics> {
    let call = MetricsCall { writers: Some(true), ..MetricsCall::default() };
    answers_of(context, session, None, call, patience).await
}

/// Asks the member of this name, or all.
async fn ask_members(
    context: &Arc<GatewayContext>,
    session: SessionId,
    node: Option<&str>,
    call: MetricsCall,
    patience: Duration,
) -> Result<Answer, Answer> {
    let nodes = answers_of(context, session, node, call, patience).await;
    if let (Some(node), true) = (node, nodes.is_empty()) {
        return Err(refused(ErrorCode::NoSuchMember, &format!("no member {node}"), None));
    }
    Ok(Answer::Metrics { nodes })
}

async fn answers_of(
    context: &Arc<GatewayContext>,
    session: SessionId,
    node: Option<&str>,
    call: MetricsCall,
    patience: Duration,
) -> Vec<NodeMetrics> {
    let mut members: Vec<(String, NodeId)> = {
        let view = context.replication.view();
        let members = view.configuration().members().iter();
        let members = members.map(|(id, member)| (member.name.clone(), id));
        members.filter(|(name, _)| node.is_none_or(|node| node == name)).collect()
    };
    members.sort_unstable();
    let patience = MEMBER_PATIENCE.min(patience * 3 / 4);
    let call = MetricsCall {
        bytes_max: (ANSWER_BYTES_MAX / members.len().max(1)) as u32,
        // Its answer takes time too.
        wait_ms: u32::try_from(milliseconds(patience / 2)).unwrap_or(u32::MAX),
        ..call
    };
    let answers =
        members.into_iter().map(|(name, node)| ask(context, session, name, node, &call, patience));
    join_all(answers).await
}

async fn ask(
    context: &GatewayContext,
    session: SessionId,
    name: String,
    node: NodeId,
    call: &MetricsCall,
    patience: Duration,
) -> NodeMetrics {
    if node == context.replication.member().id {
        return own(context, call).await;
    }
    let calls = context.replication.calls();
    let purpose = if call.detail.is_some() { CallPurpose::Details } else { CallPurpose::Metrics };
    let asked = async {
        let _place = calls.place(node, purpose, session.0).await;
        calls.call(node, purpose, &call.encode(), patience).await
    };
    let answer = tokio::time::timeout(patience, asked).await;
    let reason = match answer.unwrap_or(Err(PeerFault::Deadline)) {
        Ok(answer) => match NodeMetrics::decode(&answer) {
            Ok(metrics) => return metrics,
            Err(error) => error.to_string(),
        },
        Err(fault) => fault.to_string(),
    };
    without_metrics(name, reason)
}

fn without_metrics(node: String, reason: String) -> NodeMetrics {
    let missing = MissingMetrics { code: ErrorCode::MemberUnreachable.number(), text: reason };
    NodeMetrics { node, missing: Some(missing), ..NodeMetrics::default() }
}

/// Lets the other members read the metrics, the settings and the log lines of this node.
pub(crate) fn serve_members(context: &Arc<GatewayContext>) {
    for purpose in [CallPurpose::Metrics, CallPurpose::Details] {
        // The context holds what holds this.
        let gateway = Arc::downgrade(context);
        context.replication.calls().handle(purpose, move |question: Bytes| {
            let gateway = gateway.clone();
            async move {
                let call = MetricsCall::decode(&question).ok()?;
                Some(own(&*gateway.upgrade()?, &call).await.encode())
            }
        });
    }
}

/// What this node says of itself.
async fn own(context: &GatewayContext, call: &MetricsCall) -> NodeMetrics {
    let bytes_max = (call.bytes_max as usize).min(ANSWER_BYTES_MAX);
    if let Some(session) = call.activity {
        return own_activity(context, session);
    }
    if let Some(text) = call.disconnections.as_deref().and_then(|it| SearchText::parse(it).ok()) {
        return own_disconnections(context, text, bytes_max).await;
    }
    let (text, is_cut) = match call.detail {
        None if call.history == Some(true) => history::table(context.clock.now(), bytes_max),
        None if call.abilities == Some(true) => (upgrade_check::abilities(context), false),
        None if call.writers == Some(true) => {
            (writers::measure(context, Duration::from_millis(call.wait_ms.into())).await, false)
        }
        None if call.lags == Some(true) => return own_lags(context, bytes_max).await,
        None => return own_metrics(context, call, bytes_max).await,
        Some(NodeDetail::Settings) => {
            let settings =
                context.monitoring.settings.get().filter(|settings| settings.len() <= bytes_max);
            (settings.cloned().unwrap_or_default(), settings.is_none())
        }
        Some(NodeDetail::LogLines(last_ms)) => {
            // Log lines are stamped by the machine's clock.
            let now_ms = u64::try_from(context.clock.machine_us() / 1_000).unwrap_or(0);
            let since = now_ms.saturating_sub(last_ms.into());
            recent_lines::since(since, bytes_max)
        }
    };
    let node = context.replication.member().name.to_string();
    NodeMetrics { node, text, is_cut, missing: None }
}

fn own_activity(context: &GatewayContext, session: SessionId) -> NodeMetrics {
    let view = context.replication.view();
    let names = view.session(session).and_then(|it| Some((it.principal(), it.client()?)));
    let report = json!({
        "connection": activity::report(context, session),
        "disconnection": context.registry.disconnections.last_of(session, names),
    });
    let node = context.replication.member().name.to_string();
    NodeMetrics { node, text: report.to_string(), ..NodeMetrics::default() }
}

async fn own_disconnections(
    context: &GatewayContext,
    text: SearchText,
    bytes_max: usize,
) -> NodeMetrics {
    let node = context.replication.member().name.to_string();
    let _turn = context.permits.fetches.acquire_for_operator().await;
    let registry = Arc::clone(&context.registry);
    let search = move || registry.disconnections.search(&text, bytes_max);
    match context.supervisor.blocking("disconnections", search).await {
        Ok((text, is_cut)) => NodeMetrics { node, text, is_cut, missing: None },
        Err(lost) => without_metrics(node, lost.to_string()),
    }
}

async fn own_lags(context: &GatewayContext, bytes_max: usize) -> NodeMetrics {
    let node = context.replication.member().name.to_string();
    // It is never closed.
    let _turn = context.permits.fetches.acquire_for_operator().await;
    let (replication, registry) = (context.replication.clone(), Arc::clone(&context.registry));
    let measure = move || lags::table(&replication, &registry.outboxes(), bytes_max);
    match context.supervisor.blocking("lags", measure).await {
        Ok((text, is_cut)) => NodeMetrics { node, text, is_cut, missing: None },
        Err(lost) => without_metrics(node, lost.to_string()),
    }
}

async fn own_metrics(
    context: &GatewayContext,
    call: &MetricsCall,
    bytes_max: usize,
) -> NodeMetrics {
    let patience = Duration::from_millis(call.wait_ms.into()).min(MEMBER_PATIENCE);
    context.monitoring.figures.refresh(patience).await;
    let (figures, filter) = (context.monitoring.figures.clone(), call.filter.clone());
    let select = move || {
        // The caller has checked the filter; one that this version cannot read selects nothing.
        let filter = filter.as_deref().map(whole_value);
        let is_wanted = |name: &str| match &filter {
            None => true,
            Some(Ok((names, _))) => names.is_match(name),
            Some(Err(_)) => false,
        };
        exposition::select(&figures.all(), is_wanted, bytes_max)
    };
    let node = context.replication.member().name.to_string();
    // It is never closed.
    let _turn = context.permits.fetches.acquire_for_operator().await;
    match context.supervisor.blocking("metrics", select).await {
        Ok((text, is_cut)) => NodeMetrics { node, text, is_cut, missing: None },
        Err(lost) => without_metrics(node, lost.to_string()),
    }
}
