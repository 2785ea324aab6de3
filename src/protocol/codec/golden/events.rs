//! Samples of what nodes send on event streams and bulk streams.

use bytes::Bytes;

use super::{headers, path, position, row, specification};
use crate::delivery::{
    BulkBegin, BulkMessage, BulkPurpose, Event, EventMessage, NewValue, NotifiedChange,
    UnsubscribeReason,
};
use crate::handshake::ResetReason;
use crate::read::Row;
use quorate_model::id::{Index, Lineage, TopicId};
use quorate_model::topic::headers::Headers;

pub(super) fn event_messages() -> Vec<(String, EventMessage)> {
    let topic = TopicId(7);
    let listed = |change| Event::Notified {
        listener: 4,
        change,
        topic,
        specification: specification(),
        path: path(),
    };
    let events = [
        ("subscribed", {
            Event::Subscribed { topic, specification: specification(), path: path() }
        }),
        ("value", Event::Value(NewValue::plain(topic, Some(Bytes::from_static(b"{}"))))),
        ("value-empty", Event::Value(NewValue::plain(topic, Some(Bytes::new())))),
        ("value-null", Event::Value(NewValue::plain(topic, None))),
        ("unsubscribed", Event::Unsubscribed { topic, reason: UnsubscribeReason::Removed }),
        ("notified-added", listed(NotifiedChange::Added)),
        ("notified-selected", listed(NotifiedChange::Selected)),
        ("notified-removed", listed(NotifiedChange::Removed)),
        ("notified-deselected", listed(NotifiedChange::Deselected)),
        ("reset", Event::Reset { reason: ResetReason::OtherLineage, lineage: Lineage(11) }),
        ("progress", Event::Progress),
        ("initial", Event::Initial { request: 259, bulk: 1 }),
        ("lagged", Event::Lagged { skipped: 12 }),
        ("initial-nothing", Event::Initial { request: 259, bulk: 0 }),
        (
            "value-delta",
            Event::Value(NewValue {
                base: Some(Index(5)),
                ..NewValue::plain(topic, Some(Bytes::from_static(b"\x01\x00\x01x")))
            }),
        ),
        (
            "value-transient-headers",
            Event::Value(NewValue {
                transient: true,
                headers: headers(),
                ..NewValue::plain(topic, Some(Bytes::from_static(b"{}")))
            }),
        ),
    ];
    let begin = EventMessage::Begin { lineage: Lineage(9), after: position() };
    std::iter::once(("events".to_owned(), begin))
        .chain(events.into_iter().enumerate().map(|(number, (name, event))| {
            let last = number % 2 == 0;
            (name.to_owned(), EventMessage::Event { position: position(), last, event })
        }))
        .collect()
}

pub(super) fn bulk_messages() -> Vec<(String, BulkMessage)> {
    let begin = |purpose| BulkMessage::Begin(BulkBegin { bulk: 1, purpose, position: position() });
    let item_with = |value, headers| BulkMessage::Item {
        version: Index(5),
        topic: TopicId(7),
        specification: specification(),
        path: path(),
        value,
        headers,
    };
    let item = |value| item_with(value, Headers::none());
    [
        ("bulk-initial", begin(BulkPurpose::Initial(259))),
        ("bulk-fetch", begin(BulkPurpose::Fetch(1))),
        ("item", item(Some(Bytes::from_static(b"{}")))),
        ("item-without", item(None)),
        ("item-headers", item_with(Some(Bytes::from_static(b"{}")), headers())),
        ("row", BulkMessage::Row(row())),
        ("row-headers", {
            let headers = Some(Bytes::copy_from_slice(headers().as_bytes()));
            BulkMessage::Row(Row { headers, ..row() })
        }),
        ("bulk-end", BulkMessage::End { count: 3, more: true }),
    ]
    .map(|(name, message)| (name.to_owned(), message))
    .into()
}
