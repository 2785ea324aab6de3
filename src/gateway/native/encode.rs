//! The native protocol's encodings: responses as messages, items as frames of the event stream and of bulk streams.

use bytes::BytesMut;

use crate::delivery::item::{Encoding, Item, Slot, wire_specification};
use crate::session::service::Response;
use quorate_domain::id::Position;
use quorate_domain::topic::headers::Headers;
use quorate_protocol::delivery::{self, BulkMessage, Event, EventMessage};
use quorate_protocol::{ServerMessage, handshake};

/// Items as frames of the native protocol.
pub const NATIVE: Encoding = Encoding::new(Slot::Native, put::<false>);
/// The same for clients that take deltas.
const WITH_DELTAS: Encoding = NATIVE.with_deltas(&DELTAS);
static DELTAS: Encoding = Encoding::new(Slot::NativeDeltas, put_as_delta::<false>);
/// The same for clients that read the flag *single*.
const MARKED: Encoding = Encoding::new(Slot::NativeMarked, put::<true>);
const MARKED_WITH_DELTAS: Encoding = MARKED.with_deltas(&MARKED_DELTAS);
static MARKED_DELTAS: Encoding = Encoding::new(Slot::NativeMarkedDeltas, put_as_delta::<true>);
/// The same for clients of the first version.
const WITHOUT_HEADERS: Encoding = Encoding::new(Slot::NativeWithoutHeaders, put_without_headers);

/// The message for a response; `None` for acknowledgements, which a connection gathers, and for tasks.
pub fn message_of(response: Response) -> Option<ServerMessage> {
    Some(match response {
        Response::Reply { request, index, reply } => {
            ServerMessage::Reply { request, index, reply: *reply }
        }
        Response::ReadReply { correlation, reply } => {
            ServerMessage::ReadReply { correlation, reply: *reply }
        }
        Response::Call { call, asked } => ServerMessage::Call { call, asked: *asked },
        Response::Throttled { first, code, retry_ms } => {
            ServerMessage::Throttled { first, code, retry_ms }
        }
        Response::Suspended { code, retry_ms } => ServerMessage::Suspended { code, retry_ms },
        Response::Resumed => ServerMessage::Resumed,
        Response::Heartbeat { applied } => ServerMessage::Heartbeat { applied },
        Response::IdleHeartbeat { applied, next_ms } => {
            ServerMessage::IdleHeartbeat { applied, next_ms }
        }
        Response::Acknowledged { .. }
        | Response::Read(_)
        | Response::Request(_)
        | Response::Events(_) => return None,
    })
}

/// The encoding for a client that can read these features, see [`handshake`].
pub(crate) fn encoding_for(features: u32) -> Encoding {
    let has = |feature: u32| features & feature != 0;
    match (has(handshake::SINGLE_MARKS), has(handshake::DELTAS)) {
        _ if !has(handshake::HEADERS) => WITHOUT_HEADERS,
        (false, false) => NATIVE,
        (false, true) => WITH_DELTAS,
        (true, false) => MARKED,
        (true, true) => MARKED_WITH_DELTAS,
    }
}

fn put_as_delta<const MARKS: bool>(buffer: &mut BytesMut, item: &Item<'_>) {
    if let Item::Value {
        position,
        last,
        single,
        topic,
        value: Some(value),
        headers,
        base: Some(base),
        ..
    } = *item
        && delivery::put_delta(
            buffer,
            position,
            (last, MARKS && single),
            topic,
            base,
            (value, headers),
        )
    {
        return;
    }
    put::<MARKS>(buffer, item);
}

fn put_without_headers(buffer: &mut BytesMut, item: &Item<'_>) {
    let none = Headers::none();
    match *item {
        Item::Value { transient: true, .. } => {}
        Item::Value { position, last, topic, value, .. } => {
            delivery::put_value(buffer, position, (last, false), topic, value, (&none, false));
        }
        Item::Current { version, topic, specification, value, .. } => {
            let value = (value, &none);
            delivery::put_item(buffer, version, topic.id, specification, &topic.path, value);
        }
        _ => put::<false>(buffer, item),
    }
}

fn put<const MARKS: bool>(buffer: &mut BytesMut, item: &Item<'_>) {
    match *item {
        Item::Begin { lineage, after } => EventMessage::Begin { lineage, after }.put(buffer),
        Item::Value { position, last, single, topic, value, headers, transient, .. } => {
            let marks = (last, MARKS && single);
            delivery::put_value(buffer, position, marks, topic, value, (headers, transient));
        }
        Item::Subscribed { position, last, topic } => {
            let specification = wire_specification(&topic.specification);
            let (topic, path) = (topic.id, topic.path.clone());
            let event = Event::Subscribed { topic, specification, path };
            put_event(buffer, position, last, event);
        }
        Item::Unsubscribed { position, last, topic, reason, .. } => {
            put_event(buffer, position, last, Event::Unsubscribed { topic, reason });
        }
        Item::Notified { position, listener, change, topic } => {
            let specification = wire_specification(&topic.specification);
            let (topic, path) = (topic.id, topic.path.clone());
            let event = Event::Notified { listener, change, topic, specification, path };
            put_event(buffer, position, false, event);
        }
        Item::Reset { position, reason, lineage } => {
            put_event(buffer, position, false, Event::Reset { reason, lineage });
        }
        Item::Initial { position, request, bulk } => {
            put_event(buffer, position, false, Event::Initial { request, bulk });
        }
        Item::Progress { position } => put_event(buffer, position, false, Event::Progress),
        Item::Lagged { position, skipped } => {
            put_event(buffer, position, false, Event::Lagged { skipped });
        }
        Item::Current { version, topic, specification, value, headers } => {
            let value = (value, headers);
            delivery::put_item(buffer, version, topic.id, specification, &topic.path, value);
        }
        Item::CurrentEnd { count } => BulkMessage::End { count, more: false }.put(buffer),
    }
}

fn put_event(buffer: &mut BytesMut, position: Position, last: bool, event: Event) {
    EventMessage::Event { position, last, event }.put(buffer);
}
