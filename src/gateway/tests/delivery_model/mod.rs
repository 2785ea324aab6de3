//! Fan-out, queues and journal readers together against a model of what a session must receive, in random
//! schedules: every event once and in order, across selections, lags and rejoins.

mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;

use self::world::{Received, World};
use crate::delivery::fanout::session_queue::Next;
use crate::delivery::journal_cursor::{JournalCursor, UNSUBSCRIBED_TOPICS_MAX};
use crate::delivery::write_buffer::WriteBuffer;
use crate::native::encode::NATIVE;
use quorate_domain::effect::Effect;
use quorate_domain::id::{Position, TopicId};
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::Conflation;

/// A small bound, so that random schedules reach it.
const QUEUE_EVENTS: usize = 12;
const SESSIONS: u64 = 3;
const SELECTORS: [&str; 5] = ["?.*//", "?a//", ">a/0", "?b/.*", "*.*1"];
const PATHS: [&str; 6] = ["a/0", "a/1", "b/0", "b/1", "c", "a"];
/// The last one ends subscriptions, so random schedules leave it out.
const CONFLATIONS: [&str; 4] = ["off", "conflate", "always", "unsubscribe"];

#[derive(Debug, Clone)]
enum Step {
    Update { path: usize },
    Updates { path: usize, count: usize },
    Add { path: usize, conflation: usize },
    Remove { path: usize },
    Select { session: u64, selector: usize, select: bool },
    StartOver { session: u64 },
    FanOut,
    Write { session: u64 },
}

fn step() -> impl Strategy<Value = Step> {
    let path = 0..PATHS.len();
    let session = 1..=SESSIONS;
    prop_oneof![
        6 => path.clone().prop_map(|path| Step::Update { path }),
        2 => (path.clone(), 1..30_usize).prop_map(|(path, count)| Step::Updates { path, count }),
        2 => (path.clone(), 0..CONFLATIONS.len() - 1)
            .prop_map(|(path, conflation)| Step::Add { path, conflation }),
        1 => path.prop_map(|path| Step::Remove { path }),
        2 => (session.clone(), 0..SELECTORS.len(), any::<bool>())
            .prop_map(|(session, selector, select)| Step::Select { session, selector, select }),
        1 => session.clone().prop_map(|session| Step::StartOver { session }),
        18 => Just(Step::FanOut),
        30 => session.prop_map(|session| Step::Write { session }),
    ]
}

fn position(received: &Received) -> Option<Position> {
    match received {
        Received::Value(_, position)
        | Received::Subscribed(_, position)
        | Received::Removed(_, position)
        | Received::Initial(position) => Some(*position),
        Received::TooSlow(_) | Received::Other => None,
    }
}

fn check(world: &World, session: u64) {
    let receiver = &world.receivers[&session];
    let due = world.due(session);
    let positions: Vec<_> = receiver.received.iter().filter_map(position).collect();
    assert!(positions.is_sorted(), "positions fall: {positions:?}");
    let initial = receiver
        .received
        .iter()
        .filter(|received| matches!(received, Received::Initial(_)))
        .count();
    assert_eq!(initial, receiver.announcements, "one announcement per selection and start");

    let events: Vec<_> = receiver
        .received
        .iter()
        .filter(|received| {
            position(received).is_some() && !matches!(received, Received::Initial(_))
        })
        .collect();
    // Nothing but what is due, in order and once.
    let mut rest = due.iter();
    for event in &events {
        assert!(rest.any(|(due, _)| due == *event), "{event:?} is not due here");
    }
    // Everything that is due, but for overtaken values of conflatable topics.
    let said: BTreeSet<_> = events.iter().map(|event| format!("{event:?}")).collect();
    let mut newest: BTreeMap<TopicId, &Received> = BTreeMap::new();
    for (event, conflation) in &due {
        let is_value = matches!(event, Received::Value(..));
        match event {
            Received::Value(topic, _) => drop(newest.insert(*topic, event)),
            Received::Removed(topic, _) => drop(newest.remove(topic)),
            _ => {}
        }
        if !is_value || *conflation == Conflation::Off {
            assert!(said.contains(&format!("{event:?}")), "{event:?} is missing");
        }
    }
    for (topic, event) in newest {
        let wanted_to_the_end = receiver.cuts.last().is_some_and(|(_, interest)| {
            world.machine.topic(topic).is_some_and(|topic| interest.wants(topic.info()))
        });
        // A value that nothing has overtaken is never left out.
        let is_newest = world.machine.topic(topic).is_some_and(|topic| {
            position(event).is_some_and(|position| position.index == topic.version())
        });
        if wanted_to_the_end && is_newest {
            assert!(said.contains(&format!("{event:?}")), "{event:?}, the newest, is missing");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn every_session_receives_its_part_of_the_journal(
        steps in proptest::collection::vec(step(), 1..400),
    ) {
        let mut world = World::new();
        for path in 0..PATHS.len() {
            world.take(&Step::Add { path, conflation: path % 3 });
        }
        world.take(&Step::Select { session: 1, selector: 0, select: true });
        world.take(&Step::Select { session: 2, selector: 1, select: true });
        for step in &steps {
            world.take(step);
        }
        world.settle();
        for session in 1..=SESSIONS {
            check(&world, session);
        }
    }
}

#[test]
fn a_full_queue_makes_the_session_lag_and_join_again() {
    let mut world = World::new();
    world.take(&Step::Add { path: 0, conflation: 0 });
    world.take(&Step::Add { path: 1, conflation: 1 });
    world.take(&Step::Select { session: 2, selector: 0, select: true });
    world.settle();
    assert!(world.receivers[&2].outbox.lock().is_live());
    for _ in 0..QUEUE_EVENTS {
        for path in [0, 1] {
            world.take(&Step::Update { path });
            world.take(&Step::FanOut);
        }
    }
    assert!(!world.receivers[&2].outbox.lock().is_live(), "over its bound");
    world.settle();
    check(&world, 2);
    let values = |id: u64| {
        let received = world.receivers[&2].received.iter();
        let topic = world.machine.topic_at(&TopicPath::parse(PATHS[id as usize]).unwrap()).unwrap();
        let topic = topic.info().id;
        received
            .filter(|received| matches!(received, Received::Value(of, _) if *of == topic))
            .count()
    };
    assert_eq!(values(0), QUEUE_EVENTS, "conflation off: each one");
    assert_eq!(values(1), 1, "conflation while it lags: the newest");
}

#[test]
fn a_slow_session_misses_no_message_and_no_value_of_a_transaction() {
    let mut world = World::new();
    for path in 0..3 {
        world.take(&Step::Add { path, conflation: 1 });
    }
    world.take(&Step::Select { session: 2, selector: 0, select: true });
    world.settle();
    for _ in 0..2 * QUEUE_EVENTS {
        world.take(&Step::Update { path: 2 });
        world.take(&Step::FanOut);
    }
    // The last path has no topic.
    for path in [0, 3] {
        world.transact(&[path], true);
    }
    for paths in [[0, 1], [1, 0]] {
        world.transact(&paths, false);
    }
    world.take(&Step::Updates { path: 0, count: 5 });
    world.settle();
    let received = world.receivers[&2].received.iter();
    let values = received.filter(|it| matches!(it, Received::Value(..))).count();
    assert_eq!(values, 2 + 4 + 2, "the messages, the transactions, and the newest of each burst");
}

#[test]
fn a_waiting_value_of_an_always_topic_is_replaced() {
    let mut world = World::new();
    world.take(&Step::Add { path: 0, conflation: 2 });
    world.take(&Step::Add { path: 2, conflation: 1 });
    world.take(&Step::Select { session: 2, selector: 0, select: true });
    world.settle();
    for path in [0, 2, 0, 2] {
        world.take(&Step::Update { path });
        world.take(&Step::FanOut);
    }
    let before = world.receivers[&2].received.len();
    world.settle();
    check(&world, 2);
    // Both of the plain topic, only the newer one of the other.
    assert_eq!(world.receivers[&2].received.len() - before, 3);
}

#[test]
fn a_value_that_its_topic_does_not_keep_is_never_replaced() {
    let mut world = World::new();
    world.add(0, &[("CONFLATION", "always"), ("DONT_RETAIN_VALUE", "true")]);
    world.take(&Step::Select { session: 2, selector: 0, select: true });
    world.settle();
    let before = world.receivers[&2].received.len();
    for _ in 0..2 {
        world.take(&Step::Update { path: 0 });
        world.take(&Step::FanOut);
    }
    world.settle();
    assert_eq!(world.receivers[&2].received.len() - before, 2);
}

#[test]
fn a_replay_announces_a_topic_that_is_gone_by_now_once() {
    let mut world = World::new();
    world.take(&Step::Add { path: 1, conflation: 0 });
    world.take(&Step::Select { session: 2, selector: 0, select: true });
    let receiver = world.receivers.get_mut(&2).unwrap();
    receiver.cursor = JournalCursor::replaying_until(Position::end_of_entry(world.entry + 5));
    // One whose addition is replayed, and one that was there before.
    world.take(&Step::Add { path: 0, conflation: 0 });
    for path in [0, 1, 0] {
        world.take(&Step::Update { path });
    }
    for path in [0, 1] {
        world.take(&Step::Remove { path });
    }
    let added = world.blocks.iter().flat_map(|block| &block.events).filter_map(|event| {
        let Effect::TopicAdded(topic) = &event.effect else { return None };
        Some(topic.id)
    });
    let added: Vec<TopicId> = added.collect();
    world.settle();
    for topic in added {
        let received = world.receivers[&2].received.iter();
        let subscribed = received
            .filter(|received| matches!(received, Received::Subscribed(of, _) if *of == topic));
        assert_eq!(subscribed.count(), 1, "topic {topic}");
    }
}

/// More updates than a queue takes, of the first path and of another, while no session is sent any.
fn fall_behind(world: &mut World) {
    for _ in 0..QUEUE_EVENTS {
        for path in [0, 2] {
            world.take(&Step::Update { path });
            world.take(&Step::FanOut);
        }
    }
}

#[test]
fn a_session_too_slow_for_a_topic_is_unsubscribed_until_it_selects_again() {
    let mut world = World::new();
    world.take(&Step::Add { path: 0, conflation: 3 });
    world.take(&Step::Add { path: 2, conflation: 0 });
    world.take(&Step::Select { session: 2, selector: 0, select: true });
    world.settle();
    let topic = world.machine.topic_at(&TopicPath::parse(PATHS[0]).unwrap()).unwrap().info().id;
    fall_behind(&mut world);
    world.settle();
    let values = |world: &World| {
        let received = world.receivers[&2].received.iter();
        received
            .filter(|received| matches!(received, Received::Value(of, _) if *of == topic))
            .count()
    };
    let slow = |world: &World| {
        world.receivers[&2]
            .received
            .iter()
            .filter(|received| **received == Received::TooSlow(topic))
            .count()
    };
    assert_eq!((values(&world), slow(&world)), (0, 1), "sent once, then nothing");
    world.take(&Step::Update { path: 0 });
    world.settle();
    assert_eq!((values(&world), slow(&world)), (0, 1), "live again, and still nothing");

    world.take(&Step::Select { session: 2, selector: 1, select: true });
    world.settle();
    world.take(&Step::Update { path: 0 });
    world.settle();
    assert_eq!((values(&world), slow(&world)), (1, 1), "selected again");
}

#[test]
fn topics_that_a_session_was_too_slow_for_are_forgotten_when_they_are_gone() {
    let mut world = World::new();
    world.take(&Step::Add { path: 2, conflation: 0 });
    world.take(&Step::Select { session: 2, selector: 0, select: true });
    for _ in 0..10 {
        world.take(&Step::Add { path: 0, conflation: 3 });
        world.settle();
        fall_behind(&mut world);
        world.settle();
        let topic = world.machine.topic_at(&TopicPath::parse(PATHS[0]).unwrap()).unwrap();
        let topic = topic.info().id;
        assert!(world.receivers[&2].received.contains(&Received::TooSlow(topic)));
        let outbox = &world.receivers[&2].outbox;
        assert!(outbox.lock().interest().except().iter().eq([&topic]), "the others are gone");
        world.take(&Step::Remove { path: 0 });
    }
}

#[test]
fn a_session_is_too_slow_for_a_bounded_number_of_topics() {
    let mut world = World::new();
    world.take(&Step::Add { path: 0, conflation: 3 });
    world.take(&Step::Add { path: 2, conflation: 0 });
    world.take(&Step::Select { session: 2, selector: 0, select: true });
    world.settle();
    fall_behind(&mut world);
    let outbox = Arc::clone(&world.receivers[&2].outbox);
    let Next::Read(order) = outbox.lock().next(&mut WriteBuffer::new(NATIVE)) else {
        panic!("it has fallen behind");
    };
    let others = (1_000_000..).take(UNSUBSCRIBED_TOPICS_MAX).map(TopicId);
    let interest = Arc::new(order.interest.without(others));
    assert!(outbox.lock().advance(&order, order.after, Some(interest)));
    world.settle();
    let topic = world.machine.topic_at(&TopicPath::parse(PATHS[0]).unwrap()).unwrap().info().id;
    let received = &world.receivers[&2].received;
    assert!(!received.contains(&Received::TooSlow(topic)));
    let values = received
        .iter()
        .filter(|received| matches!(received, Received::Value(of, _) if *of == topic));
    assert_eq!(values.count(), 1, "the newest");
}
