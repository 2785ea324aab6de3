//! The reads with which an export gets all events of a time series, oldest first and one page at a time.

use crate::read::series::{TimeSeriesEvent, TimeSeriesPage, TimeSeriesRead};
use quorate_model::limits::SERIES_PAGE_EVENTS_MAX;
use quorate_model::topic::series::range::{SeriesAnchor, SeriesQuery, SeriesRange, SeriesSpan};

/// Yields each original event with its latest value. An edit cannot be imported as such: it would get the current time,
/// and no earlier event could follow it.
#[derive(Debug)]
pub struct SeriesExport {
    path: String,
    /// The events that the first read has found.
    count: Option<u64>,
    /// The newest original at the first read. The export ends there, even if a publisher is faster than it.
    last: u64,
    /// The sequence at which the next page begins; none after the last page.
    from: Option<u64>,
    /// The events to ask for. A page that is too large lacks its oldest events, so it is read again with fewer.
    span: u64,
    /// The current page. It is ready when it has no edits left.
    events: Vec<TimeSeriesEvent>,
    /// The last event of the previous page, whose time depends on the next event.
    held: Option<TimeSeriesEvent>,
    /// Whether the reader may see the originals of edited events, which have their times.
    reads_originals: bool,
}

fn original_of(event: &TimeSeriesEvent) -> u64 {
    event.original.unwrap_or(event.sequence)
}

/// Gives an event that was dated too far ahead the time of the next one, as queries by time do. An import needs rising times.
pub fn limit_to_next_time<'a>(times_ms: impl DoubleEndedIterator<Item = &'a mut u64>) {
    let mut next_ms = u64::MAX;
    for time_ms in times_ms.rev() {
        next_ms = next_ms.min(*time_ms);
        *time_ms = next_ms;
    }
}

impl SeriesExport {
    /// Begins the export of the series at this path.
    #[must_use]
    pub fn new(path: String) -> Self {
        let (span, events) = (SERIES_PAGE_EVENTS_MAX as u64, Vec::new());
        Self {
            path,
            count: None,
            last: 0,
            from: Some(0),
            span,
            events,
            held: None,
            reads_originals: true,
        }
    }

    /// The number of events when the export began. It is known after the first answer.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.count.unwrap_or_default()
    }

    /// Whether all events have been taken.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.from.is_none() && self.events.is_empty() && self.held.is_none()
    }

    /// The read whose answer is needed next. `None` means that [`Self::take`] is due.
    #[must_use]
    pub fn next_read(&self) -> Option<TimeSeriesRead> {
        let query = if let Some((first, last)) = self.edited() {
            let range =
                SeriesRange { from: SeriesAnchor::Sequence(first), to: SeriesSpan::Sequence(last) };
            SeriesQuery::Edits { of: SeriesRange::default(), range, all: false }
        } else if self.count.is_none() {
            SeriesQuery::default()
        } else {
            let from = SeriesAnchor::Sequence(self.from.filter(|_| self.events.is_empty())?);
            SeriesQuery::Values(SeriesRange { from, to: SeriesSpan::Next(self.span) })
        };
        Some(TimeSeriesRead { path: self.path.clone(), query, limit: None })
    }

    /// Takes the answer to [`Self::next_read`].
    pub fn answer(&mut self, page: TimeSeriesPage) {
        if let Some((_, last)) = self.edited() {
            return self.restore_times(&page.events, last);
        }
        let newest = page.events.last().map(original_of);
        if self.count.is_none() {
            (self.count, self.last) = (Some(page.selected), newest.unwrap_or_default());
        }
        if page.is_complete() {
            self.from = newest.filter(|newest| *newest < self.last).map(|newest| newest + 1);
            self.span = (self.span * 2).min(SERIES_PAGE_EVENTS_MAX as u64);
            self.events = page.events;
        } else {
            self.span = (page.events.len() as u64).max(1);
        }
    }

    /// Handles a read that was denied. Returns whether the export can continue, which it does with the edits themselves.
    /// An import refuses those, and names the missing permission.
    pub fn continues_without_permission(&mut self) -> bool {
        let was_for_originals = self.edited().is_some();
        self.reads_originals = false;
        was_for_originals
    }

    /// Takes the events that are ready.
    pub fn take(&mut self) -> Vec<TimeSeriesEvent> {
        let mut events: Vec<_> =
            self.held.take().into_iter().chain(self.events.drain(..)).collect();
        limit_to_next_time(events.iter_mut().map(|event| &mut event.timestamp_ms));
        self.held = self.from.and_then(|_| events.pop());
        events
    }

    /// The first and the last original whose time is still unknown.
    fn edited(&self) -> Option<(u64, u64)> {
        let mut originals = self.events.iter().filter_map(|event| event.original);
        let first = originals.next().filter(|_| self.reads_originals)?;
        Some((first, originals.next_back().unwrap_or(first)))
    }

    /// `originals` end with the event `last`, unless the series has dropped it since.
    fn restore_times(&mut self, originals: &[TimeSeriesEvent], last: u64) {
        for event in &mut self.events {
            let found = event.original.and_then(|sequence| {
                originals.get(originals.binary_search_by_key(&sequence, |it| it.sequence).ok()?)
            });
            if let Some(original) = found {
                (event.sequence, event.timestamp_ms) = (original.sequence, original.timestamp_ms);
                event.original = None;
            }
        }
        self.events.retain(|event| event.original != Some(last));
    }
}
