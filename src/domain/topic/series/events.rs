//! The events that a time series keeps.

use std::sync::Arc;

use bytes::Bytes;
use imbl::Vector;

use super::retained_range::RetainedRange;
use crate::hash::{ItemKind, ItemSum, digest, item};
use crate::id::TopicId;
use crate::limits::{PRINCIPAL_BYTES_MAX, SERIES_BYTES_MAX, VALUE_BYTES_MAX};
use crate::topic::record::DigestedValue;
use crate::topic::value::{TypedValue, own};

/// Estimated memory of an event beside its value and author.
const EVENT_BYTES: usize = 160;
/// Newest events among which one that binds is looked for. If there is none, the series is about the future.
const LOOKED_BACK: usize = 1_000;
/// No series gets as far.
const SEQUENCE_END: u64 = 1 << 62;

/// One event of a time series.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeriesEvent {
    /// Its number in the series: zero, one, and so on.
    pub sequence: u64,
    /// Milliseconds since 1970; less than that of the event before only if that one was far ahead of the cluster's clock.
    pub timestamp_ms: u64,
    /// The log time at which it was accepted; never less than that of the event before.
    pub accepted_ms: u64,
    /// The principal that has appended it; empty is anonymous, or the will of a session that has ended.
    pub author: Arc<str>,
    /// The event that it edits; none: it is an original.
    pub original: Option<u64>,
    /// Its value; none is null.
    pub value: Option<Bytes>,
    /// Its item of the state hash.
    item: u64,
}

/// The newest events of a time series. A clone is O(1).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Series {
    /// Without a gap between their sequences.
    events: Vector<Arc<SeriesEvent>>,
    /// Estimated memory.
    bytes: usize,
    /// The newest original, while it is kept.
    newest_original: Option<u64>,
    /// The sequences of the edits, rising.
    edits: Vector<u64>,
    /// The newest event whose time is less than that of the event before, while both are kept.
    newest_fall: Option<u64>,
    sum: ItemSum,
}

/// An event that is to be appended.
#[derive(Debug)]
pub(crate) struct NewEvent<'a> {
    /// At least [`Series::least_time_ms`].
    pub(crate) timestamp_ms: u64,
    /// The log time at which it is accepted.
    pub(crate) accepted_ms: u64,
    pub(crate) author: &'a str,
    pub(crate) original: Option<u64>,
    pub(crate) value: Option<Bytes>,
    /// The digest of the value.
    pub(crate) digested: &'a DigestedValue<'a>,
}

impl SeriesEvent {
    /// Estimated memory, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        EVENT_BYTES + self.author.len() + self.value.as_ref().map_or(0, Bytes::len)
    }

    /// An event with its item of the state hash.
    fn new(topic: TopicId, sequence: u64, author: Arc<str>, new: NewEvent<'_>) -> Self {
        let NewEvent { timestamp_ms, accepted_ms, original, value, digested, .. } = new;
        let words = [
            topic.0,
            sequence,
            timestamp_ms,
            accepted_ms,
            original.map_or(0, |original| original + 1),
            digest(author.as_bytes()),
            u64::from(value.is_some()),
            digested.digest(),
        ];
        let item = item(ItemKind::SeriesEvent, words);
        Self { sequence, timestamp_ms, accepted_ms, author, original, value, item }
    }
}

impl Series {
    /// How many events there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.events.len()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Estimated memory of the events, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The events, in the order of their sequences.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<SeriesEvent>> {
        self.events.iter()
    }

    /// The event of a sequence, if it is kept.
    #[must_use]
    pub fn get(&self, sequence: u64) -> Option<&Arc<SeriesEvent>> {
        let place = sequence.checked_sub(self.events.front()?.sequence)?;
        self.events.get(usize::try_from(place).ok()?)
    }

    /// The newest event.
    #[must_use]
    pub fn newest(&self) -> Option<&Arc<SeriesEvent>> {
        self.events.last()
    }

    /// The time that the next event has at least. Events with a time after `bound_ms` do not count.
    pub(crate) fn least_time_ms(&self, bound_ms: u64) -> u64 {
        let mut newest = self.events.iter().rev().take(LOOKED_BACK).map(|event| event.timestamp_ms);
        newest.find(|time_ms| *time_ms <= bound_ms).unwrap_or(0)
    }

    /// The newest event that is no edit, while it is kept.
    #[must_use]
    pub fn newest_original(&self) -> Option<u64> {
        self.newest_original
    }

    /// The sequences of the edits, rising.
    pub(super) fn edits(&self) -> &Vector<u64> {
        &self.edits
    }

    /// Whether no event has a time that is less than that of the event before.
    pub(super) fn is_in_time_order(&self) -> bool {
        self.newest_fall.is_none()
    }

    /// The sum of the events' items of the state hash.
    pub(crate) fn sum(&self) -> u64 {
        self.sum.value()
    }

    /// Appends an event, and drops those that are beyond the retained range then.
    pub(crate) fn append(
        &mut self,
        topic: TopicId,
        retained: &RetainedRange,
        new: NewEvent<'_>,
    ) -> Arc<SeriesEvent> {
        let newest = self.newest();
        let sequence = newest.map_or(0, |newest| newest.sequence + 1);
        // Most series have one author.
        let author = match newest {
            Some(newest) if *newest.author == *new.author => Arc::clone(&newest.author),
            _ => Arc::from(new.author),
        };
        let event = Arc::new(SeriesEvent::new(topic, sequence, author, new));
        self.push(Arc::clone(&event));
        while self.is_over(retained) || self.is_old(retained) {
            self.drop_oldest();
        }
        event
    }

    /// This series, which begins with the sequence 0, behind the newest of the `older` events that it has room for.
    pub(crate) fn with_older(
        &self,
        topic: TopicId,
        retained: &RetainedRange,
        author: &str,
        older: &[(u64, TypedValue)],
    ) -> Self {
        let mut bytes = self.bytes;
        let fitting = older
            .iter()
            .rev()
            .take(retained.limit().saturating_sub(self.len()))
            .take_while(|(_, value)| {
                bytes += EVENT_BYTES + author.len() + value.bytes.as_ref().map_or(0, Bytes::len);
                bytes <= SERIES_BYTES_MAX
            });
        let count = fitting.count();
        let first_ms = self.events.front().map_or(0, |first| first.accepted_ms);
        let author = Arc::<str>::from(author);
        let added = older.iter().skip(older.len() - count);
        let added = added
            .map(|(time, value)| (*time, first_ms, &author, None, value.bytes.as_deref().map(own)));
        let kept = self.iter().map(|it| {
            let original = it.original.map(|original| original + count as u64);
            (it.timestamp_ms, it.accepted_ms, &it.author, original, it.value.clone())
        });
        let mut longer = Self::default();
        for (sequence, (timestamp_ms, accepted_ms, author, original, value)) in
            (0..).zip(added.chain(kept))
        {
            let digested = &DigestedValue::of(value.as_ref());
            let new = NewEvent {
                timestamp_ms,
                accepted_ms,
                author,
                original,
                value: value.clone(),
                digested,
            };
            longer.push(Arc::new(SeriesEvent::new(topic, sequence, Arc::clone(author), new)));
        }
        longer
    }

    /// Adds an event of a snapshot; false if it cannot follow the others.
    pub(crate) fn restore(
        &mut self,
        topic: TopicId,
        retained: &RetainedRange,
        sequence: u64,
        new: NewEvent<'_>,
    ) -> bool {
        let follows = self.newest().is_none_or(|newest| {
            newest.sequence + 1 == sequence && newest.accepted_ms <= new.accepted_ms
        });
        let is_legal = follows
            && sequence < SEQUENCE_END
            && new.author.len() <= PRINCIPAL_BYTES_MAX
            && new.original.is_none_or(|original| original < sequence)
            && new.value.as_ref().is_none_or(|value| value.len() <= VALUE_BYTES_MAX);
        if is_legal {
            let author = match self.newest() {
                Some(newest) if *newest.author == *new.author => Arc::clone(&newest.author),
                _ => Arc::from(new.author),
            };
            self.push(Arc::new(SeriesEvent::new(topic, sequence, author, new)));
        }
        is_legal && !self.is_over(retained)
    }

    fn push(&mut self, event: Arc<SeriesEvent>) {
        self.bytes += event.bytes();
        self.sum.add(event.item);
        match event.original {
            None => self.newest_original = Some(event.sequence),
            Some(_) => self.edits.push_back(event.sequence),
        }
        if self.newest().is_some_and(|newest| newest.timestamp_ms > event.timestamp_ms) {
            self.newest_fall = Some(event.sequence);
        }
        self.events.push_back(event);
    }

    /// Whether there are too many events, or too many bytes; never for a single event.
    fn is_over(&self, retained: &RetainedRange) -> bool {
        self.len() > 1 && (self.len() > retained.limit() || self.bytes > SERIES_BYTES_MAX)
    }

    /// Whether the oldest event is too old; never the only one.
    fn is_old(&self, retained: &RetainedRange) -> bool {
        let (Some(oldest), Some(newest)) = (self.events.front(), self.newest()) else {
            return false;
        };
        // By both clocks: an event whose time is far ahead does not make the others old, and does not stay for ever.
        let by_time_ms = newest.timestamp_ms.checked_sub(oldest.timestamp_ms);
        let age_ms = by_time_ms.unwrap_or(u64::MAX).min(newest.accepted_ms - oldest.accepted_ms);
        retained.last_ms().is_some_and(|last_ms| age_ms > last_ms)
    }

    fn drop_oldest(&mut self) {
        let Some(oldest) = self.events.pop_front() else { return };
        self.bytes -= oldest.bytes();
        self.sum.remove(oldest.item);
        if self.newest_original == Some(oldest.sequence) {
            self.newest_original = None;
        }
        if oldest.original.is_some() {
            self.edits.pop_front();
        }
        self.newest_fall = self.newest_fall.filter(|fall| *fall > oldest.sequence + 1);
    }

    /// Checks the invariants; gives the first that is broken.
    pub(crate) fn check(
        &self,
        topic: TopicId,
        retained: &RetainedRange,
    ) -> Result<(), &'static str> {
        let mut again = Self::default();
        for event in self.iter() {
            let SeriesEvent {
                sequence, timestamp_ms, accepted_ms, author, original, value, ..
            } = &**event;
            let digested = &DigestedValue::of(value.as_ref());
            let (timestamp_ms, accepted_ms) = (*timestamp_ms, *accepted_ms);
            let (original, value) = (*original, value.clone());
            let new = NewEvent { timestamp_ms, accepted_ms, author, original, value, digested };
            if !again.restore(topic, retained, *sequence, new) {
                return Err("an event of a time series cannot follow the one before");
            }
        }
        if again != *self {
            return Err("what is known of the events of a time series is stale");
        }
        Ok(())
    }
}
