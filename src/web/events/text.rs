//! The records of one event stream as server-sent events. Pure.
//!
//! ```text
//! event: value      {"path","value","version"}, perhaps "transient"
//! event: added      {"path","type"}: the topic has no value, or its value follows
//! event: removed    {"path","reason"}
//! event: initial    {}: everything that is selected has been sent
//! event: reset      {"reason"}: nothing that was sent before is valid
//! event: lagged     {"skipped"}
//! event: end        {}: a command or the initial values are complete; only with `batches=true`
//! ```
//!
//! An `id` says that everything up to a position has been sent. So only the last event of a command has one. Until
//! `initial` it is [`NOWHERE`]: a browser that loses the connection earlier begins anew. With batches, `end`
//! has the `id` instead, so that a stream never continues between a command and its `end`.

use std::fmt::Write as _;

use bytes::{BufMut, BytesMut};

use crate::events::NOWHERE;
use crate::events::lists::ListsMark;
use crate::events::record::{Place, Record};
use quorate_domain::id::{Lineage, Position};
use quorate_protocol::json::put_text;

/// One stream, as far as it has been written. It keeps nothing for each topic, so publishers cannot make it grow.
#[derive(Debug)]
pub(super) struct EventText {
    lineage: Lineage,
    pub(super) lists: ListsMark,
    /// The client has received everything up to where the stream begins.
    continues: bool,
    /// So it knows the first topics.
    knows_initial: bool,
    /// The number of the selection, until its initial values are announced.
    selection: Option<u64>,
    initial: Initial,
    /// A break of the connection could not be continued after what is sent from here on.
    without_ids: bool,
    batch: Batch,
}

/// Whether the client waits for the event `end`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Batch {
    /// The client has not asked for batches.
    Unwanted,
    /// No event of a command has been sent since the last `end`.
    Ended,
    /// The events of a command have been sent up to this position.
    Open(Position),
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

impl EventText {
    /// A stream that begins with initial values, or continues after a position. `selection`: the request that
    /// selects its topics.
    #[must_use]
    pub(super) fn new(continues: bool, selection: u64) -> Self {
        Self {
            lineage: Lineage::default(),
            lists: ListsMark::default(),
            continues,
            knows_initial: continues,
            selection: Some(selection),
            initial: Initial::Due(Position::START),
            without_ids: false,
            batch: Batch::Unwanted,
        }
    }

    /// Chooses whether the event `end` follows each command.
    #[must_use]
    pub(super) fn with_batches(self, is_wanted: bool) -> Self {
        Self { batch: if is_wanted { Batch::Ended } else { Batch::Unwanted }, ..self }
    }

    /// Appends the events of a record, if the client needs any.
    pub(super) fn put(&mut self, out: &mut BytesMut, record: Record<'_>) {
        let (Record::Added { place, .. }
        | Record::Value { place, .. }
        | Record::Removed { place, .. }) = record
        else {
            return self.put_record(out, record);
        };
        // The last event of the previous command may not have been selected.
        if let Batch::Open(previous) = self.batch
            && previous.index < place.position.index
        {
            self.end_batch(out, previous);
        }
        let before = out.len();
        self.put_record(out, record);
        if self.batch != Batch::Unwanted && out.len() > before {
            self.batch = Batch::Open(place.position);
        }
        if let (Batch::Open(_), Some(end)) = (self.batch, place.id()) {
            self.end_batch(out, end);
        }
    }

    fn put_record(&mut self, out: &mut BytesMut, record: Record<'_>) {
        match record {
            Record::Begin { lineage } => {
                self.lineage = lineage;
                if !self.continues {
                    out.put_slice(NOWHERE.as_bytes());
                    out.put_u8(b'\n');
                }
            }
            Record::Added { place, path, json } => {
                self.put_event(out, "added", Some(path), json, self.id_of(place));
            }
            Record::Value { place, path, json } => {
                self.put_event(out, "value", Some(path), json, self.id_of(place));
            }
            Record::Removed { place, path, is_too_slow, json } => {
                // The client would have to receive the topic again from its current value.
                self.without_ids |= is_too_slow;
                self.put_event(out, "removed", Some(path), json, self.id_of(place));
            }
            Record::Reset { position, lineage, json } => {
                self.reset(position, lineage);
                out.put_slice(NOWHERE.as_bytes());
                self.put_event(out, "reset", None, json, None);
            }
            Record::Initial { position, request, bulk } => {
                self.announce_initial(out, request, bulk, position);
            }
            Record::Progress { position } if matches!(self.batch, Batch::Open(_)) => {
                self.end_batch(out, position);
            }
            // Without data no event comes of it: the browser only remembers the position.
            Record::Progress { position } => self.put_id(out, Some(position)),
            Record::Lagged { json } => self.put_event(out, "lagged", None, json, None),
            Record::Current { has_value, path, json } => {
                if !self.knows_initial {
                    let name = if has_value { "value" } else { "added" };
                    self.put_event(out, name, Some(path), json, None);
                }
            }
            Record::CurrentEnd => self.end_initial(out),
        }
    }

    /// Forgets everything that was sent; initial values as of this position follow.
    fn reset(&mut self, position: Position, lineage: Lineage) {
        self.lineage = lineage;
        self.continues = false;
        self.knows_initial = false;
        self.initial = Initial::Due(position);
        self.without_ids = false;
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
        if std::mem::take(&mut self.knows_initial) {
            return;
        }
        let has_batches = self.batch != Batch::Unwanted;
        self.put_event(out, "initial", None, b"{}", (!has_batches).then_some(position));
        if has_batches {
            self.end_batch(out, position);
        }
    }

    /// Appends the event `end`, unless initial values are still missing.
    fn end_batch(&mut self, out: &mut BytesMut, position: Position) {
        if matches!(self.initial, Initial::Complete) {
            self.batch = Batch::Ended;
            self.put_event(out, "end", None, b"{}", Some(position));
        }
    }

    /// The `id` of a command's event.
    fn id_of(&self, place: Place) -> Option<Position> {
        place.id().filter(|_| self.batch == Batch::Unwanted)
    }

    /// Appends an event. With a `path`, `json` is the rest of the object that begins with the path.
    fn put_event(
        &self,
        out: &mut BytesMut,
        name: &str,
        path: Option<&str>,
        json: &[u8],
        id: Option<Position>,
    ) {
        for part in ["event: ", name, "\ndata: "] {
            out.put_slice(part.as_bytes());
        }
        if let Some(path) = path {
            out.put_slice(b"{\"path\":");
            put_text(out, path);
        }
        out.put_slice(json);
        out.put_u8(b'\n');
        self.put_id(out, id);
    }

    /// Ends an event, with its position if the stream can be continued there.
    fn put_id(&self, out: &mut BytesMut, id: Option<Position>) {
        let has_id = matches!(self.initial, Initial::Complete) && !self.without_ids;
        if let Some(id) = id.filter(|_| has_id) {
            // A buffer in memory takes everything.
            let _infallible = writeln!(out, "id: {}:{id}{}", self.lineage.0, self.lists);
        }
        out.put_u8(b'\n');
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::events::record::RECORDS;
    use quorate_domain::id::{Index, TopicId};
    use quorate_domain::topic::headers::Headers;
    use quorate_domain::topic::info::TopicInfo;
    use quorate_domain::topic::path::TopicPath;
    use quorate_domain::topic::specification::{Specification, TopicType};
    use quorate_gateway::delivery::item::{Item, wire_specification};
    use quorate_protocol::delivery::UnsubscribeReason;
    use quorate_protocol::handshake::ResetReason;

    const TOPIC: TopicId = TopicId(17);

    fn gold() -> TopicInfo {
        TopicInfo {
            id: TOPIC,
            path: TopicPath::parse("prices/gold").unwrap(),
            specification: Arc::new(Specification::plain(TopicType::Json)),
            added: Index(0),
            derivation: 0,
            owner_needs_permission: false,
        }
    }

    fn at(entry: u64) -> Position {
        Position { index: Index::new(entry, 3), ordinal: 0 }
    }

    fn encoded(item: Item<'_>) -> BytesMut {
        let mut records = BytesMut::new();
        RECORDS.put(&mut records, &item);
        records
    }

    fn written(text: &mut EventText, item: Item<'_>) -> String {
        let mut out = BytesMut::new();
        text.put(&mut out, Record::take(&mut &encoded(item)[..]).unwrap());
        String::from_utf8(out.to_vec()).unwrap()
    }

    fn initial(text: &mut EventText, value: Option<&[u8]>) -> String {
        let topic = &gold();
        let specification = &wire_specification(&topic.specification);
        let headers = &Headers::none();
        let item = Item::Current { version: at(78).index, topic, specification, value, headers };
        written(text, item) + &written(text, Item::CurrentEnd { count: 1 })
    }

    fn begin() -> Item<'static> {
        Item::Begin { lineage: Lineage(9), after: at(1) }
    }

    fn begun(continues: bool) -> EventText {
        let mut text = EventText::new(continues, 1);
        written(&mut text, begin());
        text
    }

    #[test]
    fn a_page_that_has_only_a_part_does_not_continue() {
        assert_eq!(written(&mut EventText::new(false, 1), begin()), "id: 0:0\n\n");
        assert_eq!(written(&mut EventText::new(true, 1), begin()), "");
    }

    #[test]
    fn a_new_stream_begins_with_what_there_is() {
        let mut text = begun(false);
        let announced = Item::Initial { position: at(80), request: 1, bulk: 1 };
        assert_eq!(written(&mut text, announced), "");
        // The end of another request that was announced with it.
        let second = Item::Initial { position: at(80), request: 2, bulk: 0 };
        assert_eq!(written(&mut text, second), "");
        assert_eq!(
            initial(&mut text, Some(b"{\n}")),
            "event: value\ndata: {\"path\":\"prices/gold\",\"value\":{ },\"version\":\"78.3\"}\n\n\
             event: initial\ndata: {}\nid: 9:80.3\n\n"
        );
        let headers = &Headers::none();
        let value = |last| Item::Value {
            position: at(81),
            last,
            single: false,
            topic: TOPIC,
            path: "prices/gold",
            topic_type: TopicType::Json,
            value: Some(b"1"),
            headers,
            transient: false,
            dealt: &[],
            base: None,
        };
        let shown =
            "event: value\ndata: {\"path\":\"prices/gold\",\"value\":1,\"version\":\"81.3\"}\n";
        assert_eq!(written(&mut text, value(false)), format!("{shown}\n"));
        let with_id = format!("{shown}id: 9:81.3\n\n");
        assert_eq!(written(&mut text, value(true)), with_id);
        assert_eq!(written(&mut text, Item::Progress { position: at(82) }), "id: 9:82.3\n\n");
    }

    #[test]
    fn a_continued_stream_does_not_repeat_what_there_is() {
        let mut text = begun(true);
        written(&mut text, Item::Initial { position: at(78), request: 1, bulk: 1 });
        assert_eq!(initial(&mut text, None), "");
        let reason = UnsubscribeReason::Removed;
        let topic = TopicId(18);
        let removed = Item::Unsubscribed { position: at(80), last: true, topic, path: "a", reason };
        assert_eq!(
            written(&mut text, removed),
            "event: removed\ndata: {\"path\":\"a\",\"reason\":\"removed\"}\nid: 9:80.3\n\n"
        );
    }

    #[test]
    fn a_reset_begins_anew() {
        let mut text = begun(false);
        let reset =
            |position| Item::Reset { position, reason: ResetReason::Purged, lineage: Lineage(10) };
        assert_eq!(
            written(&mut text, reset(at(90))),
            "id: 0:0\nevent: reset\ndata: {\"reason\":\"purged\"}\n\n"
        );
        // Nothing is selected yet.
        let none = written(&mut text, Item::Initial { position: at(90), request: 0, bulk: 0 });
        assert_eq!(none, "");
        written(&mut text, Item::Initial { position: at(90), request: 1, bulk: 2 });
        let shown = initial(&mut text, None);
        assert!(
            shown.starts_with(
                "event: added\ndata: {\"path\":\"prices/gold\",\"type\":\"json\"}\n\n"
            )
        );
        assert!(shown.ends_with("id: 10:90.3\n\n"), "{shown}");
        // Nothing is selected any more.
        written(&mut text, reset(at(95)));
        let none = written(&mut text, Item::Initial { position: at(95), request: 0, bulk: 0 });
        assert_eq!(none, "event: initial\ndata: {}\nid: 10:95.3\n\n");
    }

    #[test]
    fn a_topic_that_was_too_fast_is_not_lost_at_a_break() {
        let mut text = begun(false);
        written(&mut text, Item::Initial { position: at(78), request: 1, bulk: 1 });
        initial(&mut text, None);
        let reason = UnsubscribeReason::BackPressure;
        let removed =
            Item::Unsubscribed { position: at(79), last: true, topic: TOPIC, path: "a", reason };
        let shown = written(&mut text, removed);
        assert!(shown.contains("back_pressure") && !shown.contains("id:"), "{shown}");
        assert_eq!(written(&mut text, Item::Progress { position: at(80) }), "\n");
    }
}
