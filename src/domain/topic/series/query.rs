//! Selects events of a time series.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::events::{Series, SeriesEvent};
use super::range::{SeriesAnchor, SeriesQuery, SeriesRange, SeriesSpan};

/// How much of a result is returned: its latest events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SeriesLimit {
    /// At most so many events.
    pub events: usize,
    /// At most so many bytes, as [`SeriesEvent::bytes`] estimates them, but one event in any case.
    pub bytes: usize,
}

/// The result of a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SelectedEvents {
    /// The events, or the latest of them.
    pub events: Vec<Arc<SeriesEvent>>,
    /// How many the query selects.
    pub selected: usize,
}

/// All events of a series in their order, or its originals. A place in it is found without visiting the others.
struct Line<'a> {
    series: &'a Series,
    /// The sequence of the oldest event of the series.
    oldest: u64,
    /// How many edits are left out: all or none.
    left_out: usize,
    /// Time by which each event is found, if that is not its own. These never fall: an event that is ahead of a later one
    /// is found by the time of that one.
    times_ms: Option<Vec<u64>>,
}

/// A place in a line: the first event at or after it, and the first one after it.
#[derive(Debug, Clone, Copy)]
struct Place {
    first: usize,
    behind: usize,
}

impl Series {
    /// Evaluates a query. One of values visits the events that it returns and the edits after them, one of edits its
    /// whole range. In a series whose times fall somewhere, each query visits all events.
    #[must_use]
    pub fn select(&self, query: &SeriesQuery, limit: SeriesLimit) -> SelectedEvents {
        match query {
            SeriesQuery::Values(range) => self.values(range, limit),
            SeriesQuery::Edits { of, range, all } => {
                let events = self.with_edits(of, range, *all);
                SelectedEvents { events: limited(&events, limit), selected: events.len() }
            }
        }
    }

    /// The originals of a range, each replaced by its latest edit.
    fn values(&self, range: &SeriesRange, limit: SeriesLimit) -> SelectedEvents {
        let originals = Line::of_originals(self);
        let places = originals.places(range);
        let first = places.start.max(places.end.saturating_sub(limit.events));
        let mut events: Vec<_> = originals.part(first..places.end).collect();
        let oldest = events.first().map_or(u64::MAX, |event| event.sequence);
        let later = self.edits().iter().rev().take_while(|edit| **edit > oldest);
        let latest = latest_edits(later.filter_map(|edit| self.get(*edit)));
        for event in &mut events {
            *event = latest.get(&event.sequence).copied().unwrap_or(*event);
        }
        SelectedEvents { events: limited(&events, limit), selected: places.len() }
    }

    /// The events of `range` that are originals of the range `of`, or their edits: all or the latest.
    fn with_edits(
        &self,
        of: &SeriesRange,
        range: &SeriesRange,
        has_all: bool,
    ) -> Vec<&Arc<SeriesEvent>> {
        let all = Line::of(self, 0);
        let mut events: Vec<_> = all.part(all.places(range)).collect();
        // An edit may have been kept longer than its original.
        if *of != SeriesRange::default() {
            let originals = Line::of_originals(self);
            let places = originals.places(of);
            let ends = places.clone().next().zip(places.last());
            let viewed =
                ends.map(|(first, last)| originals.sequence(first)..=originals.sequence(last));
            events.retain(|it| {
                let original = it.original.unwrap_or(it.sequence);
                viewed.as_ref().is_some_and(|viewed| viewed.contains(&original))
            });
        }
        if !has_all {
            let latest = latest_edits(events.iter().rev().copied());
            let is_latest = |original, sequence| {
                latest.get(&original).is_some_and(|edit| edit.sequence == sequence)
            };
            events.retain(|it| it.original.is_none_or(|of| is_latest(of, it.sequence)));
        }
        events
    }
}

/// The latest edit of each original event that has one among these, the newest of which comes first.
fn latest_edits<'a>(
    events: impl Iterator<Item = &'a Arc<SeriesEvent>>,
) -> BTreeMap<u64, &'a Arc<SeriesEvent>> {
    let mut latest = BTreeMap::new();
    for (original, edit) in events.filter_map(|event| Some((event.original?, event))) {
        latest.entry(original).or_insert(edit);
    }
    latest
}

fn limited(events: &[&Arc<SeriesEvent>], limit: SeriesLimit) -> Vec<Arc<SeriesEvent>> {
    let mut bytes = 0;
    let latest = events.iter().rev().take(limit.events).enumerate().take_while(|(place, event)| {
        bytes += event.bytes();
        *place == 0 || bytes <= limit.bytes
    });
    let rest = events.len() - latest.count();
    events.iter().skip(rest).map(|event| Arc::clone(event)).collect()
}

/// The first of `length` places that is not before the one searched for.
fn partition_point(length: usize, is_before: impl Fn(usize) -> bool) -> usize {
    let (mut low, mut high) = (0, length);
    while low < high {
        let middle = low.midpoint(high);
        (low, high) = if is_before(middle) { (middle + 1, high) } else { (low, middle) };
    }
    low
}

impl<'a> Line<'a> {
    fn of_originals(series: &'a Series) -> Self {
        Self::of(series, series.edits().len())
    }

    fn of(series: &'a Series, left_out: usize) -> Self {
        let times_ms = (!series.is_in_time_order()).then(|| {
            let events = series.iter().filter(|event| left_out == 0 || event.original.is_none());
            let mut times_ms: Vec<u64> = events.map(|event| event.timestamp_ms).collect();
            let mut least = u64::MAX;
            for time_ms in times_ms.iter_mut().rev() {
                least = least.min(*time_ms);
                *time_ms = least;
            }
            times_ms
        });
        let oldest = series.iter().next().map_or(0, |event| event.sequence);
        Self { series, oldest, left_out, times_ms }
    }

    fn len(&self) -> usize {
        self.series.len() - self.left_out
    }

    /// The sequence of the event at a place.
    fn sequence(&self, place: usize) -> u64 {
        let without_edits = self.oldest + place as u64;
        let edits_before = partition_point(self.left_out, |before| {
            let edit = self.series.edits().get(before);
            edit.is_some_and(|edit| *edit <= without_edits + before as u64)
        });
        without_edits + edits_before as u64
    }

    /// The time by which the event at a place is found.
    fn time_ms(&self, place: usize) -> Option<u64> {
        match &self.times_ms {
            Some(times_ms) => times_ms.get(place).copied(),
            None => Some(self.series.get(self.sequence(place))?.timestamp_ms),
        }
    }

    fn newest_ms(&self) -> Option<u64> {
        self.time_ms(self.len().checked_sub(1)?)
    }

    /// The events at these places.
    fn part(&self, places: Range<usize>) -> impl Iterator<Item = &'a Arc<SeriesEvent>> {
        let (series, has_edits) = (self.series, self.left_out == 0);
        let events =
            (self.sequence(places.start)..).map_while(move |sequence| series.get(sequence));
        events.filter(move |event| has_edits || event.original.is_none()).take(places.len())
    }

    fn places(&self, range: &SeriesRange) -> Range<usize> {
        let (from, length) = (self.anchor(range.from), self.len());
        let to = match range.to {
            SeriesSpan::End => Place { first: length, behind: length },
            SeriesSpan::Start => Place { first: 0, behind: length.min(1) },
            SeriesSpan::Sequence(sequence) => self.at_sequence(sequence),
            SeriesSpan::Time(time_ms) => self.at_time(time_ms),
            SeriesSpan::UntilLast(count) => self.before_end(count.saturating_add(1)),
            SeriesSpan::UntilLastMs(ms) => self.before_newest(ms),
            SeriesSpan::Next(count) => {
                return from.first..from.first.saturating_add(whole(count)).min(length);
            }
            SeriesSpan::Previous(count) => {
                return from.behind.saturating_sub(whole(count))..from.behind;
            }
            SeriesSpan::NextMs(ms) => {
                let begin_ms = self.time_of(range.from, from.first);
                let end = begin_ms.map_or(0, |it| self.at_time(it.saturating_add(ms)).behind);
                return from.first..end.max(from.first);
            }
            SeriesSpan::PreviousMs(ms) => {
                let newest = from.behind.checked_sub(1);
                let end_ms = newest.and_then(|newest| self.time_of(range.from, newest));
                let first = end_ms.map_or(length, |it| self.at_time(it.saturating_sub(ms)).first);
                return first.min(from.behind)..from.behind;
            }
        };
        match from.first < to.behind {
            true => from.first..to.behind,
            // The end is before the anchor.
            false => to.first..from.behind.max(to.first),
        }
    }

    fn anchor(&self, anchor: SeriesAnchor) -> Place {
        match anchor {
            SeriesAnchor::Start => Place { first: 0, behind: 0 },
            SeriesAnchor::Sequence(sequence) => self.at_sequence(sequence),
            SeriesAnchor::Time(time_ms) => self.at_time(time_ms),
            SeriesAnchor::Last(count) => self.before_end(count),
            SeriesAnchor::LastMs(ms) => self.before_newest(ms),
        }
    }

    /// The time from which a duration is measured: that of the anchor, or of the event there.
    fn time_of(&self, anchor: SeriesAnchor, place: usize) -> Option<u64> {
        match anchor {
            SeriesAnchor::Time(time_ms) => Some(time_ms),
            SeriesAnchor::LastMs(ms) => Some(self.newest_ms()?.saturating_sub(ms)),
            _ => self.time_ms(place),
        }
    }

    fn at_sequence(&self, sequence: u64) -> Place {
        Place {
            first: partition_point(self.len(), |place| self.sequence(place) < sequence),
            behind: partition_point(self.len(), |place| self.sequence(place) <= sequence),
        }
    }

    fn at_time(&self, time_ms: u64) -> Place {
        Place {
            first: partition_point(self.len(), |place| self.time_ms(place) < Some(time_ms)),
            behind: partition_point(self.len(), |place| self.time_ms(place) <= Some(time_ms)),
        }
    }

    /// The first one of so many last events.
    fn before_end(&self, count: u64) -> Place {
        let length = self.len();
        match length.checked_sub(whole(count)) {
            Some(first) => Place { first, behind: length.min(first + 1) },
            None => Place { first: 0, behind: 0 },
        }
    }

    fn before_newest(&self, ms: u64) -> Place {
        let time_ms = self.newest_ms().and_then(|newest_ms| newest_ms.checked_sub(ms));
        time_ms.map_or(Place { first: 0, behind: 0 }, |time_ms| self.at_time(time_ms))
    }
}

fn whole(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::id::TopicId;
    use crate::topic::record::DigestedValue;
    use crate::topic::series::events::NewEvent;
    use crate::topic::series::retained_range::RetainedRange;

    /// Of the last twelve events, each with its step in time and whether it edits the newest original.
    fn series(events: &[(i64, bool)]) -> Series {
        let retained = RetainedRange::parse("limit 12").unwrap();
        let (mut series, mut timestamp_ms) = (Series::default(), 1_000_u64);
        for (step, edits) in events {
            timestamp_ms = timestamp_ms.saturating_add_signed(*step);
            let original = series.newest_original().filter(|_| *edits);
            let digested = &DigestedValue::of(None);
            let new = NewEvent {
                timestamp_ms,
                accepted_ms: 0,
                author: "",
                original,
                value: None,
                digested,
            };
            series.append(TopicId(1), &retained, new);
        }
        series.check(TopicId(1), &retained).unwrap();
        series
    }

    proptest! {
        #[test]
        fn a_line_has_the_events_and_times_of_a_walk_over_all(
            events in prop::collection::vec((-1_i64..12, any::<bool>()), 0..30),
        ) {
            let series = series(&events);
            for (line, has_edits) in [(Line::of(&series, 0), true), (Line::of_originals(&series), false)] {
                let walked: Vec<_> = series.iter().filter(|it| has_edits || it.original.is_none()).collect();
                prop_assert_eq!(line.len(), walked.len());
                for place in 0..=walked.len() {
                    let rest = &walked[place..];
                    prop_assert_eq!(&line.part(place..walked.len()).collect::<Vec<_>>(), rest);
                    prop_assert_eq!(line.time_ms(place), rest.iter().map(|it| it.timestamp_ms).min());
                }
            }
        }
    }
}
