//! Tests of the fan-out without tasks.

use super::*;
use crate::delivery::fanout::batch::BlockItem;
use crate::delivery::fanout::session_queue::{
    Next, QUEUE_EVENTS_MAX, QUEUE_MARK_BYTES_MAX, SessionQueue,
};
use crate::delivery::interest::Listener;
use crate::delivery::item::{Encoding, Slot};
use crate::delivery::write_buffer::WriteBuffer;
use quorate_domain::effect::Event;
use quorate_domain::id::Index;
use quorate_domain::limits::{LISTENERS_MAX, PATH_BYTES_MAX};
use quorate_domain::selector::{Selections, Selector};
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::{Specification, TopicType};

const NOTHING: Encoding = Encoding::new(Slot::Json, |_, _| {});

fn joined(fanout: &mut Fanout, interest: &Arc<Interest>) -> Arc<Outbox> {
    let queue = SessionQueue::new(Position::START, Arc::clone(interest), Position::START);
    let outbox = Arc::new(Outbox::new(SessionId(1), queue));
    let Next::Read(order) = outbox.lock().next(&mut WriteBuffer::new(NOTHING)) else {
        panic!("a session begins by catching up");
    };
    assert_eq!(fanout.join(&outbox, &order, 0), Joined::Live);
    outbox
}

fn selections(selectors: impl IntoIterator<Item: AsRef<str>>) -> Arc<Selections> {
    let mut selections = Selections::default();
    for selector in selectors {
        selections.add("", true, Selector::parse(selector.as_ref()).unwrap()).unwrap();
    }
    Arc::new(selections)
}

fn topic(path: &str) -> Arc<TopicInfo> {
    Arc::new(TopicInfo {
        id: TopicId(1),
        path: TopicPath::parse(path).unwrap(),
        specification: Arc::new(Specification::plain(TopicType::String)),
        added: Index::new(1, 0),
        derivation: 0,
        owner_needs_permission: false,
    })
}

/// The topic `a`, added or removed by this entry.
fn block(entry: u64, effect: fn(Arc<TopicInfo>) -> Effect) -> Arc<Block> {
    block_of(entry, vec![effect(topic("a"))])
}

#[test]
fn a_block_that_was_read_before_its_entry_was_announced_is_not_pushed_again() {
    let mut fanout = Fanout::new(0);
    let interest = Arc::new(Interest::new(selections([">a"]), Vec::new()));
    let queue = SessionQueue::new(Position::end_of_entry(1), interest, Position::START);
    let outbox = Arc::new(Outbox::new(SessionId(1), queue));
    let Next::Read(order) = outbox.lock().next(&mut WriteBuffer::new(NOTHING)) else {
        panic!("a session begins by catching up");
    };
    assert_eq!(fanout.join(&outbox, &order, 0), Joined::Live);
    fanout.fan_out(&block(1, Effect::TopicAdded), 0);
    assert!(outbox.lock().is_drained());
    fanout.fan_out(&block(2, Effect::TopicRemoved), 0);
    assert!(!outbox.lock().is_drained());
}

#[test]
fn a_fan_out_pauses_without_members_and_continues_where_the_next_one_joins() {
    let mut fanout = Fanout::new(0);
    let outbox = joined(&mut fanout, &Arc::default());
    assert!(!fanout.pause_if_empty());
    fanout.leave(&outbox);
    assert!(fanout.pause_if_empty());
    let queue = SessionQueue::new(Position::START, Arc::default(), Position::START);
    let outbox = Arc::new(Outbox::new(SessionId(2), queue));
    let Next::Read(order) = outbox.lock().next(&mut WriteBuffer::new(NOTHING)) else {
        panic!("a session begins by catching up");
    };
    assert_eq!(fanout.join(&outbox, &order, 9), Joined::Live);
    assert_eq!((fanout.pause_if_empty(), fanout.fanned()), (false, 9));
}

fn block_of(entry: u64, effects: Vec<Effect>) -> Arc<Block> {
    let event = |(ordinal, effect)| {
        let position = Position { index: Index::new(entry, 0), ordinal };
        Event { position, last: false, effect }
    };
    Block::of(entry, 0, (0..).zip(effects).map(event).collect()).unwrap()
}

/// A session with as many listeners as there may be, for every topic below `a`.
fn with_all_listeners() -> Arc<Interest> {
    let listener = |id| Listener { id, selections: selections(["?a//"]) };
    let listeners = (0..LISTENERS_MAX as u32).map(listener).collect();
    Arc::new(Interest::new(Arc::default(), listeners))
}

fn long_path() -> String {
    format!("a/{}", "x".repeat(PATH_BYTES_MAX - 2))
}

#[test]
fn groups_share_the_notifications_of_listeners_with_one_number() {
    let mut fanout = Fanout::new(0);
    for (selected, listeners) in [(">x", &[7][..]), (">y", &[3, 7]), (">z", &[7, 9])] {
        let listener = |id: &u32| Listener { id: *id, selections: selections(["?a//"]) };
        let listeners = listeners.iter().map(listener).collect();
        joined(&mut fanout, &Arc::new(Interest::new(selections([selected]), listeners)));
    }
    let (drafts, items, _) = fanout.select(&block(1, Effect::TopicAdded));
    assert_eq!(drafts.len(), 3);
    assert_eq!(items, [7, 3, 9].map(|listener| BlockItem::Notification(0, listener)));
}

#[test]
fn waiting_notifications_are_bounded_in_bytes() {
    let mut fanout = Fanout::new(0);
    joined(&mut fanout, &with_all_listeners());
    let topic = topic(&long_path());
    let waiting = (1..=QUEUE_EVENTS_MAX as u64).take_while(|entry| {
        let block = block_of(*entry, vec![Effect::TopicAdded(Arc::clone(&topic))]);
        fanout.fan_out(&block, 0);
        fanout.live() == 1
    });
    let bytes = waiting.count() * LISTENERS_MAX * PATH_BYTES_MAX;
    let most = QUEUE_MARK_BYTES_MAX as usize;
    assert!((most / 2..most).contains(&bytes), "{bytes}");
}

#[test]
fn a_block_with_too_many_notifications_is_read_from_the_journal() {
    let mut fanout = Fanout::new(0);
    let listening = joined(&mut fanout, &with_all_listeners());
    let subscribed = Interest::new(selections(["?a//"]), Vec::new());
    let subscribed = joined(&mut fanout, &Arc::new(subscribed));
    let topic = topic(&long_path());
    let removed = (0..100).map(|_| Effect::TopicRemoved(Arc::clone(&topic)));
    fanout.fan_out(&block_of(9, removed.collect()), 0);
    assert_eq!(fanout.live(), 1);
    assert!(subscribed.lock().is_live(), "it wants no notifications");
    let Next::Read(order) = listening.lock().next(&mut WriteBuffer::new(NOTHING)) else {
        panic!("it was sent a part of the block");
    };
    assert_eq!(order.after, Position::end_of_entry(8), "it has received all before");
    assert!(order.conflate_after > Position::end_of_entry(9), "it is not too slow");
}

#[test]
fn a_session_that_leaves_has_received_what_it_did_not_want() {
    let mut fanout = Fanout::new(0);
    let [idle, waiting] = [">b", ">a"].map(|selector| {
        let interest = Interest::new(selections([selector]), Vec::new());
        joined(&mut fanout, &Arc::new(interest))
    });
    fanout.fan_out(&block(7, Effect::TopicAdded), 0);
    fanout.pass(8);
    for (outbox, received) in [(idle, 8), (waiting, 6)] {
        fanout.leave(&outbox);
        assert_eq!(outbox.lock().cursor(), Position::end_of_entry(received));
    }
}

#[test]
fn nothing_is_remembered_of_a_topic_that_was_removed_while_nobody_was_there() {
    let mut fanout = Fanout::new(0);
    let interest = Interest::new(selections(["?a//"]), Vec::new());
    let outbox = joined(&mut fanout, &Arc::new(interest));
    fanout.fan_out(&block(1, Effect::TopicAdded), 0);
    assert_eq!(fanout.subscriber_index.remembered(), 1);
    fanout.leave(&outbox);
    fanout.fan_out(&block(2, Effect::TopicRemoved), 0);
    assert_eq!(fanout.subscriber_index.remembered(), 0);
}

#[test]
fn two_connections_of_one_session_are_separate_members() {
    let mut fanout = Fanout::new(0);
    let interest = Arc::default();
    let former = joined(&mut fanout, &interest);
    let next = joined(&mut fanout, &interest);
    assert_eq!(fanout.live(), 2);
    fanout.leave(&former);
    fanout.leave(&former);
    assert_eq!(fanout.live(), 1);
    fanout.leave(&next);
    assert_eq!(fanout.live(), 0);
    assert!(fanout.groups.values().all(Vec::is_empty));
}

#[test]
fn only_groups_without_members_are_dropped_when_many_sessions_leave() {
    let mut fanout = Fanout::new(0);
    let interest = |number: usize| {
        let selectors = [">all".to_owned(), format!(">{number}")].into_iter();
        Arc::new(Interest::new(selections(selectors), Vec::new()))
    };
    let outboxes: Vec<_> =
        (0..=EMPTY_GROUPS_MAX + 1).map(|number| joined(&mut fanout, &interest(number))).collect();
    fanout.leave(&outboxes[0]);
    let _returned = joined(&mut fanout, &interest(0));
    outboxes.iter().for_each(|outbox| fanout.leave(outbox));
    assert_eq!((fanout.live(), fanout.groups.len(), fanout.empty_groups.len()), (1, 1, 0));
}

#[test]
fn large_interests_are_dropped_with_their_last_session() {
    let mut fanout = Fanout::new(0);
    for (count, kept) in [(1, 1), (2, 2), (500, 2), (1, 2)] {
        let selectors = (0..count).map(|number| format!(">{number}"));
        let interest = Interest::new(selections(selectors), Vec::new());
        let outbox = joined(&mut fanout, &Arc::new(interest));
        fanout.leave(&outbox);
        assert_eq!((fanout.groups.len(), fanout.by_interest.len()), (kept, kept), "{count}");
        assert_eq!(fanout.empty_groups.len(), kept);
    }
}

#[test]
fn a_large_fan_out_wakes_its_sessions_in_rounds_and_a_bystander_at_once() {
    use futures::FutureExt as _;
    let mut fanout = Fanout::new(0);
    let mut join = |selectors: &[&str]| {
        joined(&mut fanout, &Arc::new(Interest::new(selections(selectors), Vec::new())))
    };
    let crowd: Vec<_> = (0..1_100).map(|it| join(&[">a", &format!(">own/{it}")])).collect();
    let bystander = [join(&[">b"])];
    let other = Arc::new(TopicInfo { id: TopicId(2), ..(*topic("b")).clone() });
    fanout.fan_out(&block_of(1, [topic("a"), other].map(Effect::TopicAdded).into()), 1);
    let woken = |all: &[Arc<Outbox>]| all.iter().filter_map(|it| it.woken().now_or_never()).count();
    assert_eq!((woken(&crowd), woken(&bystander)), (0, 1));
    let rounds = [0, 10_000, 110_000, 900_000, 900_001]
        .map(|now_us| (fanout.wake_queue.wake_round(|| now_us), woken(&crowd)));
    assert_eq!(rounds, [(true, 128), (true, 128), (true, 500), (true, 344), (false, 0)]);
}

#[test]
fn a_change_of_the_rules_wakes_a_fleet_in_rounds() {
    use futures::FutureExt as _;
    let mut fanout = Fanout::new(0);
    let fleet: Vec<_> = (0..1_100).map(|_| joined(&mut fanout, &Arc::default())).collect();
    fanout.fan_out(&block_of(1, vec![Effect::Configuration]), 1);
    let woken = || fleet.iter().filter_map(|it| it.woken().now_or_never()).count();
    assert_eq!((fanout.live(), woken()), (0, 0));
    let rounds = [0, 900_000].map(|now_us| (fanout.wake_queue.wake_round(|| now_us), woken()));
    assert_eq!(rounds, [(true, 128), (true, 972)]);
}
