//! Keeps a repeated import from appending the events of a time series twice.

use crate::pool::Requester;
use crate::problem::Problem;
use quorate_domain::topic::json::export::SeriesEnd;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::series::query::SeriesLimit;
use quorate_domain::topic::series::range::{SeriesAnchor, SeriesQuery, SeriesRange, SeriesSpan};
use quorate_protocol::ErrorCode;

/// The time series of the last lines. An export has the events of a series in a row.
#[derive(Debug, Default)]
pub(super) struct LastSeries(Option<(TopicPath, SeriesEnd)>);

impl LastSeries {
    pub(super) fn is_at(&self, path: &TopicPath) -> bool {
        self.0.as_ref().is_some_and(|(last, _)| last == path)
    }

    /// Notes where the series ends before the request appends to it.
    pub(super) fn begin(&mut self, requester: &Requester, path: &TopicPath) {
        let view = requester.context().gateway.replication.shared_view();
        let end = || {
            requester.type_at(path)?;
            let series = view.topic_at(path)?.series()?;
            let time_ms = series.newest()?.timestamp_ms;
            let range = SeriesRange { from: SeriesAnchor::Time(time_ms), to: SeriesSpan::End };
            let latest =
                series.select(&SeriesQuery::Values(range), SeriesLimit { events: 1, bytes: 0 });
            Some(SeriesEnd { time_ms, events: latest.selected as u64 })
        };
        self.0 = Some((path.clone(), end().unwrap_or_default()));
    }

    /// Refuses an event that is not after that end.
    pub(super) fn check(&mut self, time_ms: u64) -> Result<(), Problem> {
        if self.0.as_mut().is_some_and(|(_, end)| end.covers(time_ms)) {
            return Err(Problem::new(
                ErrorCode::EventTooEarly,
                "the series already has this event or a later one",
            ));
        }
        Ok(())
    }
}
