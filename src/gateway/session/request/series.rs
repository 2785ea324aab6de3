//! A read of the events of a time series.

use std::sync::Arc;

use crate::context::GatewayContext;
use crate::session::request::reads::refused;
use quorate_domain::limits::{SERIES_PAGE_BYTES_MAX, SERIES_PAGE_EVENTS_MAX};
use quorate_domain::machine::Machine;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::series::events::{Series, SeriesEvent};
use quorate_domain::topic::series::query::{SelectedEvents, SeriesLimit};
use quorate_protocol::ErrorCode;
use quorate_protocol::read::Answer;
use quorate_protocol::read::series::{TimeSeriesEvent, TimeSeriesPage, TimeSeriesRead};

/// A query of a series with no more events is evaluated in its task; another one in a separate thread.
const INLINE_EVENTS_MAX: usize = 2_000;

/// Reads one page of the topic at `at`, which the caller may know by another path.
///
/// # Errors
/// The refusal.
pub(super) async fn page(
    context: &Arc<GatewayContext>,
    principal: &Arc<str>,
    read: &TimeSeriesRead,
    at: &TopicPath,
    view: &Machine,
) -> Result<Answer, Answer> {
    let path = &read.path;
    // No topic of a local log is a time series.
    let is_local = context.local().is_some_and(|log| !log.replicated().contains(at));
    let topic = view.topic_at(at).filter(|_| !is_local).ok_or_else(|| {
        refused(ErrorCode::NoSuchTopic, &format!("there is no time series at {path}"), None)
    })?;
    if topic.info().specification.time_series().is_none() {
        let text = format!("{path} is not a time series");
        return Err(refused(ErrorCode::NotTimeSeries, &text, None));
    }
    let events = read.limit.map_or(SERIES_PAGE_EVENTS_MAX, |limit| {
        usize::try_from(limit).unwrap_or(usize::MAX).min(SERIES_PAGE_EVENTS_MAX)
    });
    let limit = SeriesLimit { events, bytes: SERIES_PAGE_BYTES_MAX };
    let (series, query) = (topic.series().cloned().unwrap_or_default(), read.query);
    let evaluate = move |series: &Series| series.select(&query, limit);
    let selected = if series.len() <= INLINE_EVENTS_MAX {
        evaluate(&series)
    } else {
        let stopped = || refused(ErrorCode::Overloaded, "reads are stopped", None);
        let turn = super::fetch::turn(context, &context.permits.fetches, principal, view).await;
        let _turn = turn.map_err(|refusal| refused(refusal.code, &refusal.text, None))?;
        let evaluated = context.supervisor.blocking("time series", move || evaluate(&series));
        evaluated.await.map_err(|_| stopped())?
    };
    let SelectedEvents { events, selected } = selected;
    Ok(Answer::TimeSeries(TimeSeriesPage {
        topic_type: topic.topic_type().code(),
        events: events.iter().map(|event| wire_event(event)).collect(),
        selected: selected as u64,
    }))
}

fn wire_event(event: &SeriesEvent) -> TimeSeriesEvent {
    TimeSeriesEvent {
        sequence: event.sequence,
        timestamp_ms: event.timestamp_ms,
        author: event.author.to_string(),
        original: event.original,
        value: event.value.clone(),
    }
}

/// Bytes of a page in a message, roughly.
pub(super) fn page_bytes(page: &TimeSeriesPage) -> usize {
    let value_bytes = |event: &TimeSeriesEvent| event.value.as_ref().map_or(0, bytes::Bytes::len);
    page.events.iter().map(|event| 64 + event.author.len() + value_bytes(event)).sum()
}
