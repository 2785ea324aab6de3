//! Explains a session from the replicated state, whether its client is connected or not.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value, json};

use super::subscriptions::Inspection;
use crate::context::GatewayContext;
use crate::session::refusal::RETRY_MS;
use crate::session::request::fetch::turn;
use crate::session::request::reads::{Reader, refused};
use quorate_domain::machine::Machine;
use quorate_domain::security::rights::Rights;
use quorate_domain::session::record::Session;
use quorate_domain::topic::path::TopicPath;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::{Answer, SessionQuestion};

/// The fields of the answer are described in `docs/reference/protocol.md#12-queries-that-explain-a-session`.
pub(crate) async fn explain(
    context: &Arc<GatewayContext>,
    reader: &Reader,
    question: &SessionQuestion,
    view: Machine,
) -> Result<Answer, Answer> {
    let topic = question.topic.as_deref().map(TopicPath::parse).transpose();
    let topic = topic.map_err(|error| refused(ErrorCode::InvalidPath, &error.to_string(), None))?;
    let _turn = turn(context, &context.permits.expensive_fetches, &reader.principal, &view)
        .await
        .map_err(|invalid| refused(invalid.code, &invalid.text, Some(RETRY_MS)))?;
    let id = question.session;
    let viewer = Arc::clone(&reader.rights);
    let shared = Arc::clone(context);
    // The thread takes locks that workers need, so it must not have a low priority.
    let explained = context.supervisor.blocking("explain session", move || {
        let report = view.session(id).map(|it| report(&shared, &view, it, &viewer, topic.as_ref()));
        Bytes::from(report.unwrap_or(Value::Null).to_string())
    });
    let stopped = |_| refused(ErrorCode::Draining, "the node stops", Some(RETRY_MS));
    let json = explained.await.map_err(stopped)?;
    Ok(Answer::SessionExplained { json })
}

fn report(
    context: &GatewayContext,
    view: &Machine,
    session: &Session,
    viewer: &Rights,
    topic: Option<&TopicPath>,
) -> Value {
    let wall_ms =
        |log_ms: u64| view.wall_time_ms().saturating_add(log_ms).saturating_sub(view.log_time_ms());
    let inspection = Inspection::new(context, view, session, viewer);
    let (subscriptions, subscription_count) = inspection.list();
    json!({
        "disconnected_at_ms": session.detached_at_ms().map(wall_ms),
        "expires_at_ms": session.expires_at_ms().map(wall_ms),
        "subscriptions": subscriptions,
        "subscription_count": subscription_count,
        "queue": queue(context, view, session),
        "topic": topic.map(|path| inspection.check(path)),
    })
}

/// `None` for a session that has no queue.
fn queue(context: &GatewayContext, view: &Machine, session: &Session) -> Option<Value> {
    let messaging = view.sessions().messaging(session.id())?;
    let after = messaging.queued_after()?;
    let length = context.stream_front.get()?.queue_length(context, view, session, after);
    Some(json!({
        "messages": length.messages,
        "is_cut": length.is_cut,
        "messages_max": context.limits.mqtt.queued_messages_max,
        "has_overflowed": messaging.overflows_until() > Some(after.index.entry()),
    }))
}
