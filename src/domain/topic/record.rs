//! One topic as the machine holds it.

use std::sync::Arc;

use bytes::Bytes;

use crate::hash::{ItemKind, digest, item};
use crate::id::{Index, SessionId, StreamId};
use crate::topic::headers::Headers;
use crate::topic::info::TopicInfo;
use crate::topic::path::TopicPath;
use crate::topic::series::events::{NewEvent, Series, SeriesEvent};
use crate::topic::specification::TopicType;

/// Estimated memory of a topic beside its path and value: its slot, its entry in the path order, and the allocator's share.
const TOPIC_BYTES: usize = 256;
/// Estimated memory of the headers of a value beside their texts.
const HEADERS_BYTES: usize = 64;
/// Estimated memory of a time series beside its events.
const SERIES_BYTES: usize = 1024;

/// A topic: what never changes while it lives, and what does.
///
/// There may be a million of them, so this is small: fields that few topics need are behind a
/// pointer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    pub(super) info: Arc<TopicInfo>,
    value: Option<Bytes>,
    /// Digest of the value, so that neither a comparison nor the state hash reads the bytes of a
    /// value that is being replaced; zero without one.
    value_digest: u64,
    pub(super) version: Index,
    rare: Option<Arc<Rare>>,
}

/// What few topics have.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Rare {
    stream: Option<StreamHold>,
    headers: Headers,
    /// Of a time series, from its first event on.
    series: Option<Series>,
}

/// An open update stream: who may write through it.
///
/// It counts only for the session and epoch that opened it, so a session's move or end makes it void
/// without a visit to its topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamHold {
    /// The stream.
    pub id: StreamId,
    /// The session that opened it.
    pub session: SessionId,
    /// The session's epoch then.
    pub epoch: u32,
}

/// A new value and its digest.
#[derive(Debug)]
pub(crate) struct DigestedValue<'a> {
    bytes: Option<&'a Bytes>,
    digest: u64,
}

impl<'a> DigestedValue<'a> {
    /// Reads the value once.
    pub(crate) fn of(bytes: Option<&'a Bytes>) -> Self {
        Self { bytes, digest: bytes.map_or(0, |bytes| digest(bytes)) }
    }

    /// Zero without a value.
    pub(super) fn digest(&self) -> u64 {
        self.digest
    }
}

impl Topic {
    /// A topic with what it has from the start.
    pub(super) fn new(
        info: Arc<TopicInfo>,
        value: Option<Bytes>,
        version: Index,
        stream: Option<StreamHold>,
        headers: Headers,
    ) -> Self {
        let value_digest = DigestedValue::of(value.as_ref()).digest;
        let mut topic = Self { info, value, value_digest, version, rare: None };
        topic.set_stream(stream);
        topic.set_headers(&headers);
        topic
    }

    /// Changes what few topics have, in place unless a clone has it too.
    fn change_rare<R>(&mut self, change: impl FnOnce(&mut Rare) -> R) -> R {
        let rare = Arc::make_mut(self.rare.get_or_insert_default());
        let changed = change(rare);
        if *rare == Rare::default() {
            self.rare = None;
        }
        changed
    }

    /// Opens an update stream in place of any other, or ends the open one.
    pub(super) fn set_stream(&mut self, stream: Option<StreamHold>) {
        if stream.is_some() || self.stream().is_some() {
            self.change_rare(|rare| rare.stream = stream);
        }
    }

    /// Replaces the headers.
    pub(super) fn set_headers(&mut self, headers: &Headers) {
        if headers != self.headers() {
            self.change_rare(|rare| rare.headers = headers.clone());
        }
    }

    /// Appends an event; none if the topic is no time series.
    pub(super) fn append_event(&mut self, new: NewEvent<'_>) -> Option<Arc<SeriesEvent>> {
        let (id, retained) = (self.info.id, self.info.specification.time_series()?);
        Some(
            self.change_rare(|rare| rare.series.get_or_insert_default().append(id, &retained, new)),
        )
    }

    pub(super) fn set_series(&mut self, series: Series) {
        self.change_rare(|rare| rare.series = Some(series));
    }

    /// Adds an event of a snapshot; false if the topic cannot have it.
    pub(super) fn restore_event(&mut self, sequence: u64, new: NewEvent<'_>) -> bool {
        let Some(retained) = self.info.specification.time_series() else { return false };
        let id = self.info.id;
        self.change_rare(|rare| {
            rare.series.get_or_insert_default().restore(id, &retained, sequence, new)
        })
    }

    /// Checks the invariants of the topic's events; gives the first that is broken.
    pub(super) fn check_series(&self) -> Result<(), &'static str> {
        let Some(series) = self.series() else { return Ok(()) };
        let retained = self.info.specification.time_series();
        let retained = retained.ok_or("a topic has events and is no time series")?;
        series.check(self.info.id, &retained)
    }

    /// Whether the topic's value equals another, byte for byte.
    pub(crate) fn has_value(&self, other: &DigestedValue<'_>) -> bool {
        self.value_digest == other.digest && self.value.as_ref() == other.bytes
    }

    /// Keeps `value`, whose digest is that of `digested`.
    pub(super) fn keep(&mut self, value: Option<Bytes>, digested: &DigestedValue<'_>) {
        self.value_digest = if value.is_some() { digested.digest } else { 0 };
        self.value = value;
    }

    /// What never changes while the topic lives.
    #[must_use]
    pub fn info(&self) -> &Arc<TopicInfo> {
        &self.info
    }

    /// Its type.
    #[must_use]
    pub fn topic_type(&self) -> TopicType {
        self.info.specification.topic_type()
    }

    /// The last value; none is the null value, no value yet, or a topic that does not retain it.
    #[must_use]
    pub fn value(&self) -> Option<&Bytes> {
        self.value.as_ref()
    }

    /// The command that last published a value; the one that added the topic before the first.
    #[must_use]
    pub fn version(&self) -> Index {
        self.version
    }

    /// The newest update stream, if no other writer has come since.
    #[must_use]
    pub fn stream(&self) -> Option<&StreamHold> {
        self.rare.as_ref()?.stream.as_ref()
    }

    /// What was sent with the last value.
    #[must_use]
    pub fn headers(&self) -> &Headers {
        static NONE: Headers = Headers::none();
        self.rare.as_ref().map_or(&NONE, |rare| &rare.headers)
    }

    /// The events of a time series; none before the first.
    #[must_use]
    pub fn series(&self) -> Option<&Series> {
        self.rare.as_ref()?.series.as_ref()
    }

    /// Estimated memory, in bytes, without the specification, which topics share. Outcomes of commands depend on it, so
    /// another estimate needs a new feature level.
    #[must_use]
    pub fn bytes(&self) -> usize {
        Self::bytes_at(&self.info.path) + self.content_bytes()
    }

    /// Estimated memory of a topic without a value.
    pub(crate) fn bytes_at(path: &TopicPath) -> usize {
        TOPIC_BYTES + path.as_str().len()
    }

    /// Estimated memory of a value with its headers.
    pub(crate) fn value_bytes(value: Option<&Bytes>, headers: &Headers) -> usize {
        let headers = if headers.is_empty() { 0 } else { HEADERS_BYTES + headers.as_bytes().len() };
        value.map_or(0, Bytes::len) + headers
    }

    /// Estimated memory of what changes.
    pub(super) fn content_bytes(&self) -> usize {
        let series = self.series().map_or(0, |series| SERIES_BYTES + series.bytes());
        Self::value_bytes(self.value(), self.headers()) + series
    }

    /// The items of the state hash.
    pub(super) fn items(&self) -> [u64; 2] {
        [identity_item(&self.info), self.content_item()]
    }

    /// The item of what changes.
    pub(super) fn content_item(&self) -> u64 {
        let stream = self.stream();
        let words = [
            self.info.id.0,
            self.version.0,
            u64::from(self.value.is_some()),
            self.value_digest,
            stream.map_or(0, |hold| hold.id.0),
            stream.map_or(0, |hold| hold.session.0),
            stream.map_or(0, |hold| u64::from(hold.epoch)),
        ];
        let content = item(ItemKind::Content, words);
        let content = content.wrapping_add(self.series().map_or(0, Series::sum));
        match self.headers() {
            headers if headers.is_empty() => content,
            headers => {
                let words = [self.info.id.0, digest(headers.as_bytes())];
                content.wrapping_add(item(ItemKind::Headers, words))
            }
        }
    }
}

/// The item of what never changes.
fn identity_item(info: &TopicInfo) -> u64 {
    let words = [
        info.id.0,
        info.added.0,
        digest(info.path.as_str().as_bytes()),
        digest(&super::tree::specifications::canonical(&info.specification)),
    ];
    let identity = item(ItemKind::Topic, words);
    match info.derivation {
        0 if info.owner_needs_permission => {
            identity.wrapping_add(item(ItemKind::OwnerNeedsPermission, [info.id.0]))
        }
        0 => identity,
        derivation => {
            let words = [info.id.0, u64::from(derivation)];
            identity.wrapping_add(item(ItemKind::Reference, words))
        }
    }
}
