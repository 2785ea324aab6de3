//! Event delivery, driven by frames as a node sends them.

use std::collections::BTreeMap;

use super::event_queue::CHUNK_EVENTS_MAX;
use super::*;
use quorate_model::selector::Selector;
use quorate_model::topic::path::TopicPath;
use quorate_protocol::delivery::{
    BulkBegin, BulkPurpose, Event as Wire, NewValue, UnsubscribeReason,
};
use quorate_protocol::topic::WireSpecification;

const LINEAGE: Lineage = Lineage(9);

fn at(entry: u64) -> Position {
    Position { index: Index::new(entry, 0), ordinal: 0 }
}

fn starting(from: Option<Position>) -> SubscriptionState {
    SubscriptionState::new(true, LINEAGE, from, Arc::new(Backlog::of_chunks(16)))
}

fn begun() -> SubscriptionState {
    let mut deliveries = starting(None);
    deliveries.event(EventMessage::Begin { lineage: LINEAGE, after: at(1) }).unwrap();
    deliveries
}

fn path(text: &str) -> TopicPath {
    TopicPath::parse(text).unwrap()
}

fn json() -> WireSpecification {
    WireSpecification { topic_type: 2, properties: BTreeMap::new() }
}

fn subscribed(topic: u64, text: &str) -> Wire {
    Wire::Subscribed { topic: TopicId(topic), specification: json(), path: path(text) }
}

fn value(topic: u64, text: &'static str) -> Wire {
    Wire::Value(NewValue::plain(TopicId(topic), Some(Bytes::from_static(text.as_bytes()))))
}

fn item(entry: u64, topic: u64, text: &str, value: &'static str) -> BulkMessage {
    BulkMessage::Item {
        version: Index::new(entry, 0),
        topic: TopicId(topic),
        specification: json(),
        path: path(text),
        value: Some(Bytes::from_static(value.as_bytes())),
        headers: Headers::none(),
    }
}

#[test]
fn a_transient_value_is_delivered_and_not_remembered() {
    let mut deliveries = begun();
    let (_, mut first) = stream(&mut deliveries, ">a");
    event(&mut deliveries, 2, subscribed(1, "a"));
    event(&mut deliveries, 3, value(1, "kept"));
    let Wire::Value(passing) = value(1, "passing") else { panic!() };
    event(&mut deliveries, 4, Wire::Value(NewValue { transient: true, ..passing }));
    assert_eq!(received(&mut deliveries, &mut first), "+a a=kept@3 a=passing@4");
    // Another subscription of the same session begins with the topic's value.
    let (_, mut second) = stream(&mut deliveries, ">a");
    assert_eq!(received(&mut deliveries, &mut second), "+a a:kept@3");
}

const END: BulkMessage = BulkMessage::End { count: 0, more: false };

fn event(deliveries: &mut SubscriptionState, entry: u64, event: Wire) -> Taken {
    let message = EventMessage::Event { position: at(entry), last: true, event };
    deliveries.event(message).unwrap()
}

fn stream(deliveries: &mut SubscriptionState, selector: &str) -> (u64, Reader) {
    deliveries.subscribe(&StreamKind::Topics(Arc::new(Selector::parse(selector).unwrap())))
}

/// The events that a stream has received, abbreviated.
fn received(deliveries: &mut SubscriptionState, receiver: &mut Reader) -> String {
    deliveries.flush(0);
    let mut events = Vec::new();
    while receiver.try_refill().is_some() {
        let chunk: Vec<Event> = receiver.chunk.by_ref().collect();
        assert!(chunk.len() <= CHUNK_EVENTS_MAX);
        events.extend(chunk);
    }
    abbreviated(events)
}

fn abbreviated(events: Vec<Event>) -> String {
    let short = |event: Event| match event {
        Event::Subscribed { topic, .. } => format!("+{}", topic.path),
        Event::Unsubscribed { topic, .. } => format!("-{}", topic.path),
        Event::Value { topic, value, position, initial, .. } => {
            let text = String::from_utf8(value.unwrap_or_default().to_vec()).unwrap();
            let sign = if initial { ":" } else { "=" };
            format!("{}{sign}{text}@{}", topic.path, position.index.entry())
        }
        Event::Reset { .. } => "reset".to_owned(),
        Event::Moved { node, .. } => format!("moved to {node}"),
        Event::Current { .. } => "current".to_owned(),
        Event::Lagged { skipped, .. } => format!("lagged {skipped}"),
        other => format!("{other:?}"),
    };
    events.into_iter().map(short).collect::<Vec<_>>().join(" ")
}

#[test]
fn events_go_to_the_streams_that_match() {
    let mut deliveries = begun();
    let (_, mut all) = stream(&mut deliveries, "?.*//");
    let (one, mut only) = stream(&mut deliveries, ">a");
    event(&mut deliveries, 2, subscribed(1, "a"));
    event(&mut deliveries, 3, value(1, "x"));
    event(&mut deliveries, 4, subscribed(2, "b"));
    event(&mut deliveries, 5, value(2, "y"));
    assert_eq!(received(&mut deliveries, &mut all), "+a a=x@3 +b b=y@5");
    assert_eq!(received(&mut deliveries, &mut only), "+a a=x@3");
    assert!(deliveries.unsubscribe(one).is_some() && deliveries.unsubscribe(one).is_none());
    let reason = UnsubscribeReason::Removed;
    event(&mut deliveries, 6, Wire::Unsubscribed { topic: TopicId(1), reason });
    assert_eq!(received(&mut deliveries, &mut all), "-a");
}

#[test]
fn a_later_stream_starts_with_what_is_known() {
    let mut deliveries = begun();
    event(&mut deliveries, 2, subscribed(2, "b"));
    event(&mut deliveries, 2, value(2, "y"));
    event(&mut deliveries, 3, subscribed(1, "a"));
    let (_, mut late) = stream(&mut deliveries, "?.*//");
    event(&mut deliveries, 4, value(2, "z"));
    assert_eq!(received(&mut deliveries, &mut late), "+a +b b:y@2 b=z@4");
}

#[test]
fn a_value_waits_for_its_topic_on_an_announced_bulk_stream() {
    let mut deliveries = begun();
    let (_, mut all) = stream(&mut deliveries, "?.*//");
    event(&mut deliveries, 2, Wire::Initial { request: 7, bulk: 1 });
    let Taken::Later(early) = event(&mut deliveries, 3, value(1, "new")) else {
        panic!("taken without its topic")
    };
    assert_eq!(deliveries.resume_position(None), (LINEAGE, Some(at(2))));
    assert_eq!(deliveries.bulk(1, at(2), item(2, 2, "b", "b")), Ok(Taken::Done));
    let Taken::Later(early) = deliveries.event(early).unwrap() else {
        panic!("taken without its topic")
    };
    assert_eq!(deliveries.bulk(1, at(2), item(1, 1, "a", "old")), Ok(Taken::Done));
    assert_eq!(deliveries.event(early), Ok(Taken::Done));
    assert_eq!(deliveries.bulk(1, at(2), END), Ok(Taken::Complete(vec![7])));
    assert_eq!(received(&mut deliveries, &mut all), "+b b:b@2 +a a:old@1 a=new@3");
    assert_eq!(deliveries.resume_position(None), (LINEAGE, Some(at(3))));
}

#[test]
fn a_topic_that_a_bulk_stream_introduced_first_is_introduced_once() {
    let mut deliveries = begun();
    let (_, mut all) = stream(&mut deliveries, "?.*//");
    // A resume with missing initial values delivers the current state; the events before it follow.
    event(&mut deliveries, 2, Wire::Initial { request: 0, bulk: 1 });
    deliveries.bulk(1, at(9), item(4, 1, "a", "four")).unwrap();
    assert_eq!(deliveries.bulk(1, at(9), END), Ok(Taken::Complete(vec![0])));
    event(&mut deliveries, 3, subscribed(1, "a"));
    event(&mut deliveries, 4, value(1, "four"));
    event(&mut deliveries, 5, value(1, "five"));
    assert_eq!(received(&mut deliveries, &mut all), "+a a:four@4 a=five@5");
    assert_eq!(deliveries.resume_position(None), (LINEAGE, Some(at(5))));
}

#[test]
fn a_topic_that_ends_before_its_bulk_stream_has_come_does_not_come_to_life() {
    let mut deliveries = begun();
    let (_, mut all) = stream(&mut deliveries, "?.*//");
    event(&mut deliveries, 2, Wire::Initial { request: 7, bulk: 1 });
    let gone = |topic| {
        let reason = UnsubscribeReason::Removed;
        Wire::Unsubscribed { topic: TopicId(topic), reason }
    };
    let Taken::Later(early) = event(&mut deliveries, 3, gone(1)) else {
        panic!("taken without its topic")
    };
    assert_eq!(deliveries.bulk(1, at(2), item(1, 1, "a", "old")), Ok(Taken::Done));
    assert_eq!(deliveries.event(early), Ok(Taken::Done));
    assert_eq!(deliveries.bulk(1, at(2), END), Ok(Taken::Complete(vec![7])));
    // A topic that no bulk stream has introduced was never subscribed.
    assert_eq!(event(&mut deliveries, 4, gone(2)), Taken::Done);
    assert_eq!(received(&mut deliveries, &mut all), "+a a:old@1 -a");
}

#[test]
fn a_topic_that_ended_does_not_come_back_by_a_bulk_stream_of_before() {
    let mut deliveries = begun();
    let (_, mut all) = stream(&mut deliveries, "?.*//");
    event(&mut deliveries, 2, subscribed(1, "a"));
    event(&mut deliveries, 3, Wire::Initial { request: 7, bulk: 1 });
    let reason = UnsubscribeReason::Requested;
    event(&mut deliveries, 4, Wire::Unsubscribed { topic: TopicId(1), reason });
    assert_eq!(deliveries.bulk(1, at(3), item(2, 1, "a", "old")), Ok(Taken::Done));
    // A later bulk stream may introduce it again.
    event(&mut deliveries, 5, Wire::Initial { request: 8, bulk: 2 });
    assert_eq!(deliveries.bulk(2, at(5), item(5, 1, "a", "new")), Ok(Taken::Done));
    assert_eq!(deliveries.bulk(1, at(3), END), Ok(Taken::Complete(vec![7])));
    assert_eq!(deliveries.bulk(2, at(5), END), Ok(Taken::Complete(vec![8])));
    assert!(deliveries.log.ended.is_empty());
    assert_eq!(received(&mut deliveries, &mut all), "+a -a +a a:new@5");
}

#[test]
fn what_a_resume_has_not_introduced_yet_is_no_news() {
    let mut deliveries = begun();
    let (_, mut all) = stream(&mut deliveries, "?.*//");
    event(&mut deliveries, 2, subscribed(1, "a"));
    deliveries.reconnected(&"n2".into(), true, None);
    deliveries.event(EventMessage::Begin { lineage: LINEAGE, after: at(2) }).unwrap();
    event(&mut deliveries, 3, value(2, "not known yet"));
    event(&mut deliveries, 4, value(1, "x"));
    event(&mut deliveries, 5, Wire::Initial { request: 0, bulk: 1 });
    deliveries.bulk(1, at(5), item(3, 2, "b", "y")).unwrap();
    assert_eq!(deliveries.bulk(1, at(5), END), Ok(Taken::Complete(vec![0])));
    assert_eq!(received(&mut deliveries, &mut all), "+a moved to n2 a=x@4 +b b:y@3");
    let unknown = EventMessage::Event { position: at(6), last: true, event: value(3, "z") };
    assert_eq!(deliveries.event(unknown), Err(Violation::UnknownTopic));
}

#[test]
fn a_reset_before_the_first_event_is_not_delivered() {
    let mut deliveries = starting(None);
    let (_, mut all) = stream(&mut deliveries, "?.*//");
    deliveries.reconnected(&"n2".into(), false, None);
    deliveries.event(EventMessage::Begin { lineage: LINEAGE, after: at(5) }).unwrap();
    let reset = Wire::Reset { reason: ResetReason::Asked, lineage: LINEAGE };
    assert_eq!(event(&mut deliveries, 5, reset.clone()), Taken::Reset(at(5)));
    event(&mut deliveries, 6, reset);
    assert_eq!(received(&mut deliveries, &mut all), "moved to n2 reset");
}

#[test]
fn a_replay_is_resumed_as_one_until_its_end() {
    let mut deliveries = starting(Some(at(2)));
    assert!(deliveries.is_replaying());
    deliveries.event(EventMessage::Begin { lineage: LINEAGE, after: at(2) }).unwrap();
    event(&mut deliveries, 2, Wire::Initial { request: 1, bulk: 1 });
    assert_eq!(deliveries.bulk(1, at(9), END), Ok(Taken::Complete(vec![1])));
    event(&mut deliveries, 8, Wire::Progress);
    assert!(deliveries.is_replaying());
    event(&mut deliveries, 9, Wire::Progress);
    assert!(!deliveries.is_replaying());
}

/// None of them is the last of its command if the events of a view follow each, and the session does not select these.
#[test]
fn a_replay_is_over_with_the_first_event_after_it() {
    let take = |deliveries: &mut SubscriptionState, entries: &[u64]| {
        for entry in entries {
            let (position, event) = (at(*entry), value(1, "y"));
            deliveries.event(EventMessage::Event { position, last: false, event }).unwrap();
        }
    };
    let resumed = |before: &[u64], after: &[u64]| {
        let mut deliveries = starting(Some(at(2)));
        deliveries.event(EventMessage::Begin { lineage: LINEAGE, after: at(2) }).unwrap();
        event(&mut deliveries, 2, Wire::Initial { request: 1, bulk: 1 });
        deliveries.bulk(1, at(9), item(2, 1, "a", "x")).unwrap();
        take(&mut deliveries, before);
        deliveries.bulk(1, at(9), END).unwrap();
        take(&mut deliveries, after);
        (deliveries.is_replaying(), deliveries.resume_position(None).1)
    };
    assert_eq!(resumed(&[], &[8, 9]), (true, Some(at(2))));
    assert_eq!(resumed(&[], &[9, 10]), (false, Some(at(9))));
    assert_eq!(resumed(&[9, 10], &[]), (false, Some(at(9))));
}

#[test]
fn what_is_in_the_initial_value_is_not_delivered_again() {
    let mut deliveries = begun();
    let (_, mut all) = stream(&mut deliveries, "?.*//");
    event(&mut deliveries, 3, Wire::Initial { request: 7, bulk: 1 });
    assert!(deliveries.is_announced(1) && !deliveries.is_announced(2));
    deliveries.bulk(1, at(2), item(5, 1, "a", "five")).unwrap();
    assert_eq!(deliveries.bulk(1, at(2), END), Ok(Taken::Complete(vec![7])));
    event(&mut deliveries, 4, value(1, "four"));
    event(&mut deliveries, 5, value(1, "five"));
    event(&mut deliveries, 6, value(1, "six"));
    // An item of a known topic is older than its events.
    event(&mut deliveries, 7, Wire::Initial { request: 8, bulk: 2 });
    deliveries.bulk(2, at(2), item(5, 1, "a", "five")).unwrap();
    assert_eq!(received(&mut deliveries, &mut all), "+a a:five@5 a=six@6");
}

/// As by a topic view with a delay, when several changes of a source are due.
#[test]
fn every_value_of_a_command_that_sets_a_topic_twice_is_delivered() {
    let mut deliveries = begun();
    let (_, mut all) = stream(&mut deliveries, "?.*//");
    event(&mut deliveries, 2, subscribed(1, "a"));
    let set = |deliveries: &mut SubscriptionState, topic| {
        for (ordinal, text) in [(0, "x"), (1, "y")] {
            let (position, event) = (Position { ordinal, ..at(3) }, value(topic, text));
            deliveries.event(EventMessage::Event { position, last: ordinal == 1, event }).unwrap();
        }
    };
    set(&mut deliveries, 1);
    assert_eq!(received(&mut deliveries, &mut all), "+a a=x@3 a=y@3");
    // The initial value of another topic is the last one of its command.
    let mut deliveries = begun();
    let (_, mut all) = stream(&mut deliveries, "?.*//");
    event(&mut deliveries, 2, Wire::Initial { request: 7, bulk: 1 });
    deliveries.bulk(1, at(3), item(3, 2, "b", "y")).unwrap();
    set(&mut deliveries, 2);
    assert_eq!(received(&mut deliveries, &mut all), "+b b:y@3");
}

#[test]
fn a_resume_repeats_nothing_and_misses_nothing() {
    let mut deliveries = begun();
    let (_, mut all) = stream(&mut deliveries, "?.*//");
    event(&mut deliveries, 2, subscribed(1, "a"));
    // The first of two events of entry 3; the connection breaks before the second.
    let first = |event| EventMessage::Event { position: at(3), last: false, event };
    deliveries.event(first(value(1, "x"))).unwrap();
    assert_eq!(deliveries.resume_position(None), (LINEAGE, Some(at(2))));
    deliveries.reconnected(&"n2".into(), false, None);
    deliveries.event(EventMessage::Begin { lineage: LINEAGE, after: at(2) }).unwrap();
    deliveries.event(first(value(1, "x"))).unwrap();
    let second = Position { ordinal: 1, ..at(3) };
    let added = EventMessage::Event { position: second, last: true, event: subscribed(2, "b") };
    deliveries.event(added).unwrap();
    event(&mut deliveries, 4, value(2, "y"));
    assert_eq!(received(&mut deliveries, &mut all), "+a a=x@3 moved to n2 +b b=y@4");
    assert_eq!(deliveries.resume_position(None), (LINEAGE, Some(at(4))));
}

#[test]
fn a_reset_starts_over_even_at_lower_positions() {
    let mut deliveries = begun();
    let (number, mut all) = stream(&mut deliveries, "?.*//");
    event(&mut deliveries, 8, subscribed(1, "a"));
    event(&mut deliveries, 9, value(1, "x"));
    deliveries.reconnected(&"n2".into(), false, None);
    deliveries.event(EventMessage::Begin { lineage: LINEAGE, after: at(5) }).unwrap();
    let reset = Wire::Reset { reason: ResetReason::OtherLineage, lineage: Lineage(10) };
    assert_eq!(event(&mut deliveries, 5, reset), Taken::Reset(at(5)));
    event(&mut deliveries, 5, Wire::Initial { request: 0, bulk: 1 });
    deliveries.bulk(1, at(2), item(4, 1, "a", "w")).unwrap();
    assert_eq!(deliveries.bulk(1, at(2), END), Ok(Taken::Complete(vec![0])));
    deliveries.mark_current(&[number], true, false);
    event(&mut deliveries, 6, value(1, "v"));
    assert_eq!(
        received(&mut deliveries, &mut all),
        "+a a=x@9 moved to n2 reset +a a:w@4 current a=v@6"
    );
    assert_eq!(deliveries.resume_position(None), (Lineage(10), Some(at(6))));
}

#[test]
fn a_refused_start_is_the_first_event_of_every_stream() {
    let mut deliveries = starting(Some(at(700)));
    deliveries.refuse_start(at(3), ResetReason::OtherLineage);
    // Not the position of another lineage under this one.
    assert_eq!(deliveries.resume_position(None), (LINEAGE, None));
    deliveries.event(EventMessage::Begin { lineage: LINEAGE, after: at(3) }).unwrap();
    let (_, mut all) = stream(&mut deliveries, "?.*//");
    event(&mut deliveries, 4, subscribed(1, "a"));
    let (_, mut later) = stream(&mut deliveries, ">a");
    assert_eq!(received(&mut deliveries, &mut all), "reset +a");
    assert_eq!(received(&mut deliveries, &mut later), "reset +a");
}

#[test]
fn progress_moves_the_resume_position() {
    let mut deliveries = begun();
    // As nodes send it.
    let progress = EventMessage::Event { position: at(50), last: false, event: Wire::Progress };
    for _ in 0..2 {
        assert_eq!(deliveries.event(progress.clone()), Ok(Taken::Done));
    }
    assert_eq!(deliveries.resume_position(None), (LINEAGE, Some(at(50))));
    assert_eq!(starting(None).resume_position(None), (LINEAGE, None));
}

#[test]
fn progress_is_an_event_for_those_who_want_it() {
    let mut deliveries = begun();
    let (_, mut all) = stream(&mut deliveries, "?.*//");
    event(&mut deliveries, 50, Wire::Progress);
    assert_eq!(received(&mut deliveries, &mut all), "");
    deliveries.pass_progress_on();
    event(&mut deliveries, 60, Wire::Progress);
    assert_eq!(received(&mut deliveries, &mut all), "Progress { position: Position(60.0) }");
}

/// The initial values of a selection leave out those of an earlier one.
#[test]
fn initial_values_are_complete_when_those_announced_before_are() {
    let mut deliveries = begun();
    let (_, mut all) = stream(&mut deliveries, "?.*//");
    event(&mut deliveries, 2, Wire::Initial { request: 7, bulk: 1 });
    event(&mut deliveries, 3, Wire::Initial { request: 8, bulk: 2 });
    // A third one that selects nothing new.
    assert_eq!(event(&mut deliveries, 4, Wire::Initial { request: 9, bulk: 0 }), Taken::Done);
    deliveries.bulk(2, at(3), item(3, 2, "b", "y")).unwrap();
    assert_eq!(deliveries.bulk(2, at(3), END), Ok(Taken::Done));
    deliveries.bulk(1, at(2), item(2, 1, "a", "x")).unwrap();
    assert_eq!(deliveries.bulk(1, at(2), END), Ok(Taken::Complete(vec![7, 8, 9])));
    assert_eq!(
        event(&mut deliveries, 5, Wire::Initial { request: 10, bulk: 0 }),
        Taken::Complete(vec![10])
    );
    assert_eq!(received(&mut deliveries, &mut all), "+b b:y@3 +a a:x@2");
}

/// Only the node that unsubscribed it knows; the next one follows the session's selections.
#[test]
fn a_topic_that_was_unsubscribed_for_slowness_returns_after_a_move() {
    let mut deliveries = begun();
    let (_, mut all) = stream(&mut deliveries, "?.*//");
    event(&mut deliveries, 2, subscribed(1, "a"));
    event(&mut deliveries, 3, value(1, "x"));
    let reason = UnsubscribeReason::BackPressure;
    let unsubscribed = Wire::Unsubscribed { topic: TopicId(1), reason };
    event(&mut deliveries, 4, unsubscribed.clone());
    assert_eq!(deliveries.resume_position(None), (LINEAGE, None));
    // Selected again on the same node, it is known again.
    event(&mut deliveries, 5, subscribed(1, "a"));
    assert_eq!(deliveries.resume_position(None), (LINEAGE, Some(at(5))));
    event(&mut deliveries, 6, unsubscribed);
    deliveries.reconnected(&Arc::from("n2"), false, None);
    deliveries.event(EventMessage::Begin { lineage: LINEAGE, after: at(7) }).unwrap();
    let reset = Wire::Reset { reason: ResetReason::Asked, lineage: LINEAGE };
    assert_eq!(event(&mut deliveries, 7, reset), Taken::Reset(at(7)));
    event(&mut deliveries, 7, Wire::Initial { request: 0, bulk: 1 });
    deliveries.bulk(1, at(7), item(7, 1, "a", "y")).unwrap();
    deliveries.bulk(1, at(7), END).unwrap();
    event(&mut deliveries, 8, value(1, "z"));
    assert_eq!(
        received(&mut deliveries, &mut all),
        "+a a=x@3 -a +a -a moved to n2 reset +a a:y@7 a=z@8"
    );
    assert_eq!(deliveries.resume_position(None), (LINEAGE, Some(at(8))));
}

#[test]
fn broken_nodes_are_noticed() {
    let mut fresh = starting(None);
    let early = EventMessage::Event { position: at(1), last: true, event: Wire::Progress };
    assert_eq!(fresh.event(early), Err(Violation::NoHead));
    let mut deliveries = begun();
    let begin = EventMessage::Begin { lineage: LINEAGE, after: at(1) };
    assert_eq!(deliveries.event(begin), Err(Violation::SecondHead));
    let unknown = EventMessage::Event { position: at(2), last: true, event: value(1, "x") };
    assert_eq!(deliveries.event(unknown), Err(Violation::UnknownTopic));
    let row = BulkMessage::Begin(BulkBegin {
        bulk: 1,
        purpose: BulkPurpose::Initial(1),
        position: at(2),
    });
    assert_eq!(deliveries.bulk(1, at(2), row), Err(Violation::Bulk));
}

#[test]
fn long_batches_are_cut() {
    let mut deliveries = begun();
    let (_, mut all) = stream(&mut deliveries, "?.*//");
    event(&mut deliveries, 2, subscribed(1, "a"));
    for entry in 3..1_003 {
        event(&mut deliveries, entry, value(1, "x"));
    }
    assert_eq!(received(&mut deliveries, &mut all).split(' ').count(), 1_001);
}

#[test]
fn a_topic_and_its_initial_value_are_in_one_batch() {
    let mut deliveries = begun();
    let (_, mut all) = stream(&mut deliveries, "?.*//");
    event(&mut deliveries, 2, subscribed(1, "a"));
    for entry in 0..CHUNK_EVENTS_MAX as u64 - 2 {
        event(&mut deliveries, 3 + entry, value(1, "x"));
    }
    event(&mut deliveries, 1_000, Wire::Initial { request: 7, bulk: 1 });
    deliveries.bulk(1, at(1_000), item(999, 2, "b", "y")).unwrap();
    event(&mut deliveries, 1_001, value(1, "x"));
    deliveries.flush(0);
    let sizes = [(); 2].map(|()| all.try_refill().map(|()| all.chunk.by_ref().count()));
    assert_eq!(sizes, [Some(CHUNK_EVENTS_MAX + 1), Some(1)]);
}

/// Compacts all streams, as if the events that were flushed at time 0 had waited long.
fn compact(deliveries: &mut SubscriptionState) {
    deliveries.flush(0);
    deliveries.streams.stalled(1).iter().for_each(|inbox| inbox.compact(1));
}

#[test]
fn the_last_value_of_a_removed_topic_counts_in_the_backlog() {
    let backlog = Arc::new(Backlog::of_chunks(1));
    let mut deliveries = SubscriptionState::new(true, LINEAGE, None, Arc::clone(&backlog));
    deliveries.event(EventMessage::Begin { lineage: LINEAGE, after: at(1) }).unwrap();
    let (_, _reader) = stream(&mut deliveries, "?.*");
    event(&mut deliveries, 2, Wire::Initial { request: 1, bulk: 0 });
    event(&mut deliveries, 3, subscribed(1, "a"));
    event(&mut deliveries, 4, value(1, "x".repeat(300 * 1024).leak()));
    compact(&mut deliveries);
    assert!(!backlog.is_full());
    let reason = UnsubscribeReason::Removed;
    event(&mut deliveries, 5, Wire::Unsubscribed { topic: TopicId(1), reason });
    event(&mut deliveries, 6, subscribed(2, "b"));
    event(&mut deliveries, 7, value(2, "small"));
    compact(&mut deliveries);
    assert!(backlog.is_full());
}

#[test]
fn the_backlog_counts_unread_events_but_no_current_or_surviving_values() {
    let backlog = Arc::new(Backlog::of_chunks(1));
    let mut deliveries = SubscriptionState::new(true, LINEAGE, None, Arc::clone(&backlog));
    deliveries.event(EventMessage::Begin { lineage: LINEAGE, after: at(1) }).unwrap();
    let large: &'static str = "x".repeat(300 * 1024).leak();
    let (number, mut reader) = stream(&mut deliveries, ">a");
    let is_full = |deliveries: &mut SubscriptionState| {
        deliveries.flush(0);
        backlog.is_full()
    };
    event(&mut deliveries, 2, Wire::Initial { request: 1, bulk: 1 });
    deliveries.bulk(1, at(2), item(2, 1, "a", large)).unwrap();
    deliveries.bulk(1, at(2), END).unwrap();
    assert!(!is_full(&mut deliveries));
    for entry in [3, 4] {
        event(&mut deliveries, entry, value(1, large));
        assert!(is_full(&mut deliveries));
        compact(&mut deliveries);
        assert!(!is_full(&mut deliveries));
    }
    event(&mut deliveries, 5, value(1, large));
    assert!(is_full(&mut deliveries));
    let read = received(&mut deliveries, &mut reader).replace(large, "");
    assert_eq!((&*read, is_full(&mut deliveries)), ("+a a:@2 lagged 1 a=@4 a=@5", false));
    // A closed stream can still be read, and holds nobody back.
    event(&mut deliveries, 6, value(1, large));
    assert!(is_full(&mut deliveries));
    deliveries.unsubscribe(number);
    assert!(!is_full(&mut deliveries));
    assert_eq!(received(&mut deliveries, &mut reader).replace(large, ""), "a=@6");
    assert!(!is_full(&mut deliveries));
}

#[test]
fn a_compaction_keeps_transactions_messages_and_the_ends_of_batches() {
    let (mut deliveries, mut batched) = Batched::start("?.*");
    let with = |text, single, transient| {
        let Wire::Value(new) = value(1, text) else { panic!() };
        Wire::Value(NewValue { single, transient, ..new })
    };
    event(&mut deliveries, 5, value(1, "old"));
    part(&mut deliveries, 6, 0, false, value(1, "t"));
    part(&mut deliveries, 6, 1, true, value(2, "t"));
    part(&mut deliveries, 7, 0, false, with("source", true, false));
    let Wire::Value(copy) = value(3, "copy") else { panic!() };
    part(&mut deliveries, 7, 1, true, Wire::Value(NewValue { single: true, ..copy }));
    event(&mut deliveries, 8, with("message", false, true));
    event(&mut deliveries, 8, Wire::Lagged { skipped: 10 });
    event(&mut deliveries, 9, value(1, "new"));
    event(&mut deliveries, 10, with("message", false, true));
    compact(&mut deliveries);
    assert_eq!(
        batched.take(&mut deliveries),
        "lagged 12 | a=t@6 b=t@6 | c=copy@7 | a=message@8 | a=new@9 | a=message@10"
    );
}

#[test]
fn a_compaction_drops_only_what_a_node_could_skip() {
    let all = "+a a=1@3 a=2@4 a=3@5";
    for (property, from, expected) in [
        (("CONFLATION", "always"), None, "+a lagged 1 a=2@4 a=3@5"),
        (("CONFLATION", "always"), Some(at(1)), all),
        (("CONFLATION", "off"), None, all),
        (("CONFLATION", "unsubscribe"), None, all),
        (("DONT_RETAIN_VALUE", "true"), None, all),
        (("TIME_SERIES", "true"), None, all),
    ] {
        let mut deliveries = starting(from);
        deliveries.event(EventMessage::Begin { lineage: LINEAGE, after: at(1) }).unwrap();
        let (_, mut reader) = deliveries.subscribe(&StreamKind::Session);
        let properties = [(property.0.to_owned(), property.1.to_owned())].into();
        let specification = WireSpecification { properties, ..json() };
        event(
            &mut deliveries,
            2,
            Wire::Subscribed { topic: TopicId(1), specification, path: path("a") },
        );
        event(&mut deliveries, 3, value(1, "1"));
        deliveries.flush(0);
        // These arrive after the session's conflation was read.
        event(&mut deliveries, 4, value(1, "2"));
        event(&mut deliveries, 5, value(1, "3"));
        deliveries.flush(1);
        compact(&mut deliveries);
        assert_eq!(received(&mut deliveries, &mut reader), expected, "{property:?} {from:?}");
    }
}

/// A subscriber that reads batches.
struct Batched {
    receiver: Reader,
    open: Vec<Event>,
}

impl Batched {
    /// Subscribes in a session that has the topics `a`, `b` and `c`.
    fn start(selector: &str) -> (SubscriptionState, Self) {
        let mut deliveries = begun();
        let mut batched = Self { receiver: stream(&mut deliveries, selector).1, open: Vec::new() };
        for (topic, path) in (1..).zip(["a", "b", "c"]) {
            event(&mut deliveries, 1 + topic, subscribed(topic, path));
        }
        batched.take(&mut deliveries);
        (deliveries, batched)
    }

    /// The complete batches, abbreviated.
    fn take(&mut self, deliveries: &mut SubscriptionState) -> String {
        deliveries.flush(0);
        let mut batches = Vec::new();
        while self.receiver.try_refill().is_some() {
            let chunk = &mut self.receiver.chunk;
            batches.extend(std::iter::from_fn(|| chunk.complete(&mut self.open)).map(abbreviated));
        }
        batches.join(" | ")
    }
}

fn part(deliveries: &mut SubscriptionState, entry: u64, ordinal: u32, last: bool, event: Wire) {
    let position = Position { ordinal, ..at(entry) };
    deliveries.event(EventMessage::Event { position, last, event }).unwrap();
}

#[test]
fn a_batch_ends_with_the_last_event_a_later_command_or_progress() {
    let (mut deliveries, mut batched) = Batched::start("?[ab]");
    part(&mut deliveries, 5, 0, false, value(1, "x"));
    part(&mut deliveries, 5, 1, false, value(2, "x"));
    assert_eq!(batched.take(&mut deliveries), "");
    // The last event is for another stream of the session.
    part(&mut deliveries, 5, 2, true, value(3, "x"));
    assert_eq!(batched.take(&mut deliveries), "a=x@5 b=x@5");
    for entry in 6..=8 {
        part(&mut deliveries, entry, 0, false, value(1, "y"));
    }
    assert_eq!(batched.take(&mut deliveries), "a=y@6 | a=y@7");
    part(&mut deliveries, 8, u32::MAX, false, Wire::Progress);
    assert_eq!(batched.take(&mut deliveries), "a=y@8");
    part(&mut deliveries, 9, 0, false, value(1, "z"));
    deliveries.end();
    assert_eq!(batched.take(&mut deliveries), "");
}

#[test]
fn a_batch_continues_after_a_reconnect_and_includes_a_whole_reset() {
    let (mut deliveries, mut batched) = Batched::start("?.*");
    let reconnect = |deliveries: &mut SubscriptionState, after| {
        deliveries.reconnected(&"n2".into(), false, None);
        deliveries.event(EventMessage::Begin { lineage: LINEAGE, after: at(after) }).unwrap();
    };
    part(&mut deliveries, 5, 0, false, value(1, "x"));
    reconnect(&mut deliveries, 4);
    part(&mut deliveries, 5, 0, false, value(1, "x"));
    assert_eq!(batched.take(&mut deliveries), "");
    part(&mut deliveries, 5, 1, true, value(2, "x"));
    assert_eq!(batched.take(&mut deliveries), "a=x@5 moved to n2 b=x@5");

    part(&mut deliveries, 6, 0, false, value(1, "y"));
    reconnect(&mut deliveries, 9);
    event(&mut deliveries, 9, Wire::Reset { reason: ResetReason::Purged, lineage: LINEAGE });
    assert_eq!(batched.take(&mut deliveries), "");
    event(&mut deliveries, 9, Wire::Initial { request: 0, bulk: 1 });
    deliveries.bulk(1, at(9), item(6, 2, "b", "y")).unwrap();
    assert_eq!(batched.take(&mut deliveries), "");
    deliveries.bulk(1, at(9), END).unwrap();
    assert_eq!(batched.take(&mut deliveries), "a=y@6 moved to n2 reset +b b:y@6");
}

#[test]
fn initial_values_are_one_batch_but_replayed_commands_are_not() {
    for (from, expected) in
        [(None, "+a a=x@2 a=y@3 current"), (Some(at(1)), "+a a=x@2 | a=y@3 | current")]
    {
        let mut deliveries = starting(from);
        let (number, receiver) = stream(&mut deliveries, ">a");
        deliveries.await_current(number);
        deliveries.event(EventMessage::Begin { lineage: LINEAGE, after: at(1) }).unwrap();
        event(&mut deliveries, 1, Wire::Initial { request: 1, bulk: 1 });
        part(&mut deliveries, 2, 0, false, subscribed(1, "a"));
        part(&mut deliveries, 2, 1, true, value(1, "x"));
        event(&mut deliveries, 3, value(1, "y"));
        deliveries.flush(0);
        deliveries.bulk(1, at(3), END).unwrap();
        deliveries.mark_current(&[number], true, false);
        assert_eq!(Batched { receiver, open: Vec::new() }.take(&mut deliveries), expected);
    }
}
