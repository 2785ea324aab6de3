//! Items of an event stream as server-sent events. Pure.
//!
//! ```text
//! event: value      {"path","value","version"}, perhaps "transient"
//! event: added      {"path","type"}: the topic has no value, or its value follows
//! event: removed    {"path","reason"}
//! event: initial    {}: everything that is selected has been sent
//! event: reset      {"reason"}: nothing that was sent before is valid
//! event: lagged     {"skipped"}
//! ```
//!
//! An `id` says that everything up to a position has been sent. So only the last event of a command has one. Until
//! `initial` it is [`NOWHERE`]: a browser that loses the connection earlier begins anew.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::Serialize;

use crate::caller::TopicRoom;
use crate::events::NOWHERE;
use quorate_domain::id::{Index, Lineage, Position, TopicId};
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::TopicType;
use quorate_protocol::delivery::{BulkMessage, Event, EventMessage, NewValue, UnsubscribeReason};
use quorate_protocol::frame::{LENGTH_BYTES, PAYLOAD_BYTES_MAX, kind_and_body, payload_bytes};
use quorate_protocol::json::{put, put_text, put_value};
use quorate_runtime::entropy::HashMap;

/// Topics that one stream knows: the node remembers the path of each.
pub(super) const TOPICS_MAX: usize = 20_000;

/// The client has selected more topics than the node remembers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TooManyTopics {
    /// Than [`TOPICS_MAX`].
    OfStream,
    /// With the other streams of its principal.
    OfPrincipal,
}

/// One stream, as far as it has been written.
#[derive(Debug)]
pub(super) struct EventText {
    lineage: Lineage,
    topics: HashMap<TopicId, Topic>,
    room: TopicRoom,
    /// The client has received everything up to where the stream begins.
    continues: bool,
    /// So it knows the first topics.
    knows_initial: bool,
    /// The number of the selection, until its initial values are announced.
    selection: Option<u64>,
    initial: Initial,
    /// A break of the connection could not be continued after what is sent from here on.
    without_ids: bool,
}

/// Where the stream is with initial values.
#[derive(Debug, Clone, Copy)]
enum Initial {
    /// All have been sent.
    Complete,
    /// They follow, as of this position.
    Due(Position),
    /// They are being sent.
    Sent(Position),
}

#[derive(Debug)]
struct Topic {
    path: TopicPath,
    topic_type: u8,
}

/// The payload of a frame, and its kind.
pub(super) type Frame = (u8, Bytes);

/// Takes the next frame off the front of whole ones.
pub(super) fn take_frame(frames: &mut Bytes) -> Option<Frame> {
    let prefix = *frames.first_chunk::<LENGTH_BYTES>()?;
    let length = payload_bytes(prefix, PAYLOAD_BYTES_MAX).ok()?;
    frames.advance(LENGTH_BYTES);
    let payload = (length <= frames.len()).then(|| frames.split_to(length))?;
    kind_and_body(payload).ok()
}

impl EventText {
    /// A stream that begins with initial values, or continues after a position. `selection`: the request that
    /// selects its topics.
    #[must_use]
    pub(super) fn new(continues: bool, selection: u64, room: TopicRoom) -> Self {
        Self {
            lineage: Lineage::default(),
            topics: HashMap::default(),
            room,
            continues,
            knows_initial: continues,
            selection: Some(selection),
            initial: Initial::Due(Position::START),
            without_ids: false,
        }
    }

    /// The topic whose end a message says, if it was not announced: it was removed while the client was
    /// disconnected. To be [introduced](Self::introduce) before the message is written.
    #[must_use]
    pub(super) fn unknown(&self, message: &EventMessage) -> Option<(Position, TopicId)> {
        match message {
            EventMessage::Event { position, event: Event::Unsubscribed { topic, .. }, .. }
                if self.continues && !self.topics.contains_key(topic) =>
            {
                Some((*position, *topic))
            }
            _ => None,
        }
    }

    /// Remembers a topic; `false` if it was known.
    ///
    /// # Errors
    /// [`TooManyTopics`].
    pub(super) fn introduce(
        &mut self,
        topic: TopicId,
        path: TopicPath,
        topic_type: u8,
    ) -> Result<bool, TooManyTopics> {
        let count = self.topics.len() + 1;
        if count > TOPICS_MAX && !self.topics.contains_key(&topic) {
            return Err(TooManyTopics::OfStream);
        }
        if !self.room.has_room_for(count.min(TOPICS_MAX)) {
            return Err(TooManyTopics::OfPrincipal);
        }
        Ok(self.topics.insert(topic, Topic { path, topic_type }).is_none())
    }

    /// Appends a message of the event stream.
    ///
    /// # Errors
    /// [`TooManyTopics`].
    pub(super) fn put(
        &mut self,
        out: &mut BytesMut,
        message: EventMessage,
    ) -> Result<(), TooManyTopics> {
        let (position, last, event) = match message {
            EventMessage::Begin { lineage, .. } => {
                self.lineage = lineage;
                if !self.continues {
                    out.put_slice(format!("{NOWHERE}\n").as_bytes());
                }
                return Ok(());
            }
            EventMessage::Event { position, last, event } => (position, last, event),
        };
        let id = last.then_some(position);
        match event {
            Event::Subscribed { topic, specification, path } => {
                let text = added(&path, specification.topic_type);
                if self.introduce(topic, path, specification.topic_type)? {
                    self.put_event(out, "added", &text, id);
                }
            }
            Event::Value(NewValue { topic, value, transient, .. }) => {
                if let Some(Topic { path, topic_type }) = self.topics.get(&topic) {
                    let mut text = value_of(path, *topic_type, value.as_deref(), position.index);
                    if transient {
                        text.put_slice(b",\"transient\":true");
                    }
                    text.put_u8(b'}');
                    self.put_event(out, "value", &text, id);
                }
            }
            Event::Unsubscribed { topic, reason } => {
                if let Some(Topic { path, .. }) = self.topics.remove(&topic) {
                    // The client would have to receive the topic again from its current value.
                    self.without_ids |= reason == UnsubscribeReason::BackPressure;
                    self.put_event(out, "removed", &removed(&path, reason), id);
                }
            }
            Event::Reset { reason, lineage } => {
                (self.lineage, self.continues, self.without_ids) = (lineage, false, false);
                (self.knows_initial, self.initial) = (false, Initial::Due(position));
                self.topics.clear();
                out.put_slice(NOWHERE.as_bytes());
                self.put_event(out, "reset", &object("reason", &reason), None);
            }
            Event::Initial { request, bulk } => self.announce_initial(out, request, bulk, position),
            Event::Lagged { skipped } => {
                self.put_event(out, "lagged", &object("skipped", &skipped), None);
            }
            // Without data no event comes of it: the browser only remembers the position.
            Event::Progress => self.put_id(out, Some(position)),
            Event::Notified { .. } => {}
        }
        Ok(())
    }

    /// Appends an initial value, or the end of all.
    ///
    /// # Errors
    /// [`TooManyTopics`].
    pub(super) fn put_initial(
        &mut self,
        out: &mut BytesMut,
        message: BulkMessage,
    ) -> Result<(), TooManyTopics> {
        match message {
            BulkMessage::Item { version, topic, specification, path, value, .. } => {
                let topic_type = specification.topic_type;
                let (name, text) = match &value {
                    Some(value) => {
                        let mut text = value_of(&path, topic_type, Some(&value[..]), version);
                        text.put_u8(b'}');
                        ("value", text)
                    }
                    None => ("added", added(&path, topic_type)),
                };
                self.introduce(topic, path, topic_type)?;
                if !self.knows_initial {
                    self.put_event(out, name, &text, None);
                }
            }
            BulkMessage::End { .. } => self.end_initial(out),
            BulkMessage::Begin(_) | BulkMessage::Row(_) => {}
        }
        Ok(())
    }

    /// The initial values of a request follow on the stream `bulk`; zero if there are none.
    fn announce_initial(
        &mut self,
        out: &mut BytesMut,
        request: u64,
        bulk: u64,
        position: Position,
    ) {
        self.selection = self.selection.filter(|selection| *selection != request);
        // Without values it is the end of another request, whose values are being sent, or of all.
        let is_end = bulk == 0 && !matches!(self.initial, Initial::Sent(_));
        if bulk != 0 || is_end {
            self.initial = Initial::Sent(position);
        }
        if is_end {
            self.end_initial(out);
        }
    }

    /// The initial values are complete.
    fn end_initial(&mut self, out: &mut BytesMut) {
        let (Initial::Due(position) | Initial::Sent(position)) = self.initial else { return };
        if self.selection.is_some() {
            // A stream that begins with a reset: these are the values of nothing.
            self.initial = Initial::Due(position);
            return;
        }
        self.initial = Initial::Complete;
        if !std::mem::take(&mut self.knows_initial) {
            self.put_event(out, "initial", b"{}", Some(position));
        }
    }

    fn put_event(&self, out: &mut BytesMut, name: &str, data: &[u8], id: Option<Position>) {
        out.put_slice(format!("event: {name}\ndata: ").as_bytes());
        out.put_slice(data);
        out.put_u8(b'\n');
        self.put_id(out, id);
    }

    /// Ends an event, with its position if the stream can be continued there.
    fn put_id(&self, out: &mut BytesMut, id: Option<Position>) {
        let has_id = matches!(self.initial, Initial::Complete) && !self.without_ids;
        if let Some(id) = id.filter(|_| has_id) {
            out.put_slice(format!("id: {}:{id}\n", self.lineage.0).as_bytes());
        }
        out.put_u8(b'\n');
    }
}

/// A topic that has just been added.
fn added(path: &TopicPath, topic_type: u8) -> BytesMut {
    let mut text = BytesMut::from(&b"{\"path\":"[..]);
    put_text(&mut text, path.as_str());
    let name = TopicType::from_code(topic_type).map_or("unknown", TopicType::name);
    text.put_slice(format!(",\"type\":\"{name}\"}}").as_bytes());
    text
}

fn removed(path: &TopicPath, reason: UnsubscribeReason) -> BytesMut {
    let mut text = BytesMut::from(&b"{\"path\":"[..]);
    put_text(&mut text, path.as_str());
    text.put_slice(b",\"reason\":");
    put(&mut text, &reason);
    text.put_u8(b'}');
    text
}

/// A value without the end of its object.
fn value_of(path: &TopicPath, topic_type: u8, value: Option<&[u8]>, version: Index) -> BytesMut {
    let mut text = BytesMut::with_capacity(64 + path.as_str().len() + value.map_or(0, <[u8]>::len));
    text.put_slice(b"{\"path\":");
    put_text(&mut text, path.as_str());
    text.put_slice(b",\"value\":");
    put_value(&mut text, topic_type, value);
    text.put_slice(format!(",\"version\":\"{version}\"").as_bytes());
    text
}

fn object(name: &str, value: &impl Serialize) -> BytesMut {
    let mut text = BytesMut::from(format!("{{\"{name}\":").as_bytes());
    put(&mut text, value);
    text.put_u8(b'}');
    text
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::caller::Callers;
    use crate::caller::tests::account;
    use quorate_domain::topic::headers::Headers;
    use quorate_protocol::handshake::ResetReason;
    use quorate_protocol::topic::WireSpecification;

    const TOPIC: TopicId = TopicId(17);

    fn room() -> TopicRoom {
        account(&Callers::new()).topic_room()
    }

    fn path() -> TopicPath {
        TopicPath::parse("prices/gold").unwrap()
    }

    fn json() -> WireSpecification {
        WireSpecification { topic_type: TopicType::Json.code(), properties: BTreeMap::new() }
    }

    fn at(entry: u64) -> Position {
        Position { index: Index::new(entry, 3), ordinal: 0 }
    }

    fn written(text: &mut EventText, position: Position, last: bool, event: Event) -> String {
        let mut frames = BytesMut::new();
        EventMessage::Event { position, last, event }.put(&mut frames);
        let (kind, body) = take_frame(&mut frames.freeze()).unwrap();
        let mut out = BytesMut::new();
        text.put(&mut out, EventMessage::decode(kind, body).unwrap()).unwrap();
        String::from_utf8(out.to_vec()).unwrap()
    }

    fn initial(text: &mut EventText, value: Option<&'static [u8]>) -> String {
        let (value, headers) = (value.map(Bytes::from_static), Headers::none());
        let (version, specification, path) = (at(78).index, json(), path());
        let item = BulkMessage::Item { version, topic: TOPIC, specification, path, value, headers };
        let mut out = BytesMut::new();
        text.put_initial(&mut out, item).unwrap();
        text.put_initial(&mut out, BulkMessage::End { count: 1, more: false }).unwrap();
        String::from_utf8(out.to_vec()).unwrap()
    }

    fn begun(continues: bool) -> EventText {
        let mut text = EventText::new(continues, 1, room());
        let begin = EventMessage::Begin { lineage: Lineage(9), after: at(1) };
        text.put(&mut BytesMut::new(), begin).unwrap();
        text
    }

    #[test]
    fn a_page_that_has_only_a_part_does_not_continue() {
        let mut out = BytesMut::new();
        let begin = || EventMessage::Begin { lineage: Lineage(9), after: at(1) };
        EventText::new(false, 1, room()).put(&mut out, begin()).unwrap();
        assert_eq!(out, "id: 0:0\n\n");
        EventText::new(true, 1, room()).put(&mut out, begin()).unwrap();
        assert_eq!(out.len(), 9);
    }

    #[test]
    fn a_new_stream_begins_with_what_there_is() {
        let mut text = begun(false);
        let announced = Event::Initial { request: 1, bulk: 1 };
        assert_eq!(written(&mut text, at(80), false, announced), "");
        // The end of another request that was announced with it.
        let second = Event::Initial { request: 2, bulk: 0 };
        assert_eq!(written(&mut text, at(80), false, second), "");
        assert_eq!(
            initial(&mut text, Some(b"{\n}")),
            "event: value\ndata: {\"path\":\"prices/gold\",\"value\":{ },\"version\":\"78.3\"}\n\n\
             event: initial\ndata: {}\nid: 9:80.3\n\n"
        );
        let value = || Event::Value(NewValue::plain(TOPIC, Some(Bytes::from_static(b"1"))));
        let shown =
            "event: value\ndata: {\"path\":\"prices/gold\",\"value\":1,\"version\":\"81.3\"}\n";
        assert_eq!(written(&mut text, at(81), false, value()), format!("{shown}\n"));
        let with_id = format!("{shown}id: 9:81.3\n\n");
        assert_eq!(written(&mut text, at(81), true, value()), with_id);
        assert_eq!(written(&mut text, at(82), true, Event::Progress), "id: 9:82.3\n\n");
    }

    #[test]
    fn a_continued_stream_does_not_repeat_what_there_is() {
        let mut text = begun(true);
        written(&mut text, at(78), false, Event::Initial { request: 1, bulk: 1 });
        assert_eq!(initial(&mut text, None), "");
        let again = Event::Subscribed { topic: TOPIC, specification: json(), path: path() };
        assert_eq!(written(&mut text, at(79), false, again), "");
        // One that was removed meanwhile has to be found.
        let reason = UnsubscribeReason::Removed;
        let removed = |topic| Event::Unsubscribed { topic, reason };
        let (position, topic) = (at(80), TopicId(18));
        let message = EventMessage::Event { position, last: true, event: removed(topic) };
        assert_eq!(text.unknown(&message), Some((position, topic)));
        text.introduce(topic, TopicPath::parse("a").unwrap(), 1).unwrap();
        assert_eq!(text.unknown(&message), None);
        assert_eq!(
            written(&mut text, position, true, removed(topic)),
            "event: removed\ndata: {\"path\":\"a\",\"reason\":\"removed\"}\nid: 9:80.3\n\n"
        );
    }

    #[test]
    fn a_reset_begins_anew() {
        let mut text = begun(false);
        let reset = Event::Reset { reason: ResetReason::Purged, lineage: Lineage(10) };
        assert_eq!(
            written(&mut text, at(90), false, reset),
            "id: 0:0\nevent: reset\ndata: {\"reason\":\"purged\"}\n\n"
        );
        // Nothing is selected yet.
        let none = written(&mut text, at(90), false, Event::Initial { request: 0, bulk: 0 });
        assert_eq!(none, "");
        written(&mut text, at(90), false, Event::Initial { request: 1, bulk: 2 });
        let shown = initial(&mut text, None);
        assert!(
            shown.starts_with(
                "event: added\ndata: {\"path\":\"prices/gold\",\"type\":\"json\"}\n\n"
            )
        );
        assert!(shown.ends_with("id: 10:90.3\n\n"), "{shown}");
        // Nothing is selected any more.
        let reset = Event::Reset { reason: ResetReason::Purged, lineage: Lineage(10) };
        written(&mut text, at(95), false, reset);
        let none = written(&mut text, at(95), false, Event::Initial { request: 0, bulk: 0 });
        assert_eq!(none, "event: initial\ndata: {}\nid: 10:95.3\n\n");
    }

    #[test]
    fn a_topic_that_was_too_fast_is_not_lost_at_a_break() {
        let mut text = begun(false);
        written(&mut text, at(78), false, Event::Initial { request: 1, bulk: 1 });
        initial(&mut text, None);
        let (topic, reason) = (TOPIC, UnsubscribeReason::BackPressure);
        let shown = written(&mut text, at(79), true, Event::Unsubscribed { topic, reason });
        assert!(shown.contains("back_pressure") && !shown.contains("id:"), "{shown}");
        assert_eq!(written(&mut text, at(80), true, Event::Progress), "\n");
    }

    #[test]
    fn the_number_of_topics_is_limited() {
        let mut text = begun(false);
        for number in 0..TOPICS_MAX as u64 {
            text.introduce(TopicId(number), path(), 1).unwrap();
        }
        assert_eq!(text.introduce(TopicId(0), path(), 1), Ok(false));
        assert_eq!(text.introduce(TopicId(u64::MAX), path(), 1), Err(TooManyTopics::OfStream));
    }
}
