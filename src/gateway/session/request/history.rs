//! A read of the values that a topic has had.

use std::sync::Arc;

use bytes::Bytes;

use crate::context::GatewayContext;
use crate::session::refusal;
use crate::session::request::reads::refused;
use quorate_domain::machine::Machine;
use quorate_domain::security::disclosure::may_read_edited;
use quorate_domain::security::rights::Rights;
use quorate_domain::topic::path::TopicPath;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::{
    Answer, HISTORY_VALUES_MAX, History, HistoryStart, PastUpdate, UpdatePage,
};
use quorate_replication::local::LocalLog;
use quorate_replication::log_state::{HistoryError, HistoryFrom, HistoryRequest, PastValue};

/// The history of a time series includes values that were edited later, and needs the permission to read those.
///
/// # Errors
/// The refusal.
pub(super) fn check_edits(
    rights: &Rights,
    history: &History,
    path: &TopicPath,
    view: &Machine,
) -> Result<(), Answer> {
    if view.topic_at(path).is_none_or(|topic| topic.info().specification.time_series().is_none()) {
        return Ok(());
    }
    may_read_edited(rights, &history.path)
        .map_err(|denied| refused(ErrorCode::PermissionDenied, &denied.to_string(), None))
}

/// Reads one page of the topic at `path`, which the caller may know by another path.
///
/// # Errors
/// The refusal.
pub(super) async fn page(
    context: &Arc<GatewayContext>,
    history: &History,
    path: &TopicPath,
    view: Machine,
) -> Result<Answer, Answer> {
    let local = context.local().filter(|log| !log.replicated().contains(path));
    // The state is released before the page waits for its turn.
    let (topic, last_entry) = {
        let view = local.map_or(view, LocalLog::view);
        (view.topic_at(path).map(|topic| Arc::clone(topic.info())), view.applied())
    };
    let topic = topic.ok_or_else(|| {
        refused(ErrorCode::NoSuchTopic, &format!("there is no topic at {}", history.path), None)
    })?;
    let limit = match history.limit {
        Some(0) => {
            return Err(refused(ErrorCode::InvalidFetch, "the limit must be at least 1", None));
        }
        Some(limit) => usize::try_from(limit).unwrap_or(usize::MAX).min(HISTORY_VALUES_MAX),
        None => HISTORY_VALUES_MAX,
    };
    let request = HistoryRequest {
        topic: Arc::clone(&topic),
        last_entry,
        from: history.from.map(|from| match from {
            HistoryStart::Command(index) => HistoryFrom::Command(index),
            HistoryStart::WallTime(wall_ms) => HistoryFrom::WallTime(wall_ms),
        }),
        newest_first: history.newest_first,
        limit,
    };
    let page = match local {
        Some(log) => log.topic_history(request).await,
        None => context.replication.topic_history(request).await,
    };
    let page = page.map_err(|error| {
        let text = error.to_string();
        match error {
            HistoryError::Purged { .. } => refused(ErrorCode::HistoryPurged, &text, None),
            HistoryError::NotReady => refused(ErrorCode::NotReady, &text, Some(refusal::RETRY_MS)),
            HistoryError::Read(_) => refused(ErrorCode::Internal, &text, Some(refusal::RETRY_MS)),
        }
    })?;
    let values = page.values.into_iter().map(past_update).collect();
    let mut answer = UpdatePage::new(topic.id, topic.specification.topic_type().code(), values);
    answer.next = page.next;
    answer.purged_before = page.purged_before;
    Ok(Answer::History(answer))
}

fn past_update(value: PastValue) -> PastUpdate {
    let PastValue { index, wall_time_ms, value, headers } = value;
    let headers = (!headers.is_empty()).then(|| Bytes::copy_from_slice(headers.as_bytes()));
    PastUpdate::new(index, wall_time_ms, value, headers)
}

/// Bytes of a page in a message, roughly.
pub(super) fn page_bytes(page: &UpdatePage) -> usize {
    let bytes = |part: &Option<Bytes>| part.as_ref().map_or(0, Bytes::len);
    page.values.iter().map(|update| 32 + bytes(&update.value) + bytes(&update.headers)).sum()
}
