use std::collections::BTreeMap;

use super::steps::{STEP_BYTES, STEPS_BYTES, STEPS_MAX};
use super::*;
use quorate_client::FetchedTopic;
use quorate_domain::id::{Index, LOCAL};
use quorate_domain::limits::VALUE_BYTES_MAX;
use quorate_domain::topic::specification::TopicType;

fn topic(id: u64, path: &str, properties: &[(&str, &str)]) -> Arc<Topic> {
    let properties = properties.iter().map(|(key, value)| ((*key).into(), (*value).into()));
    let path = TopicPath::parse(path).unwrap();
    Arc::new(Topic::new(TopicId(id), path, Some(TopicType::String), properties.collect()))
}

fn at(entry: u64) -> Position {
    Position { index: Index::new(entry, 0), ordinal: 0 }
}

fn value(topic: &Arc<Topic>, entry: u64, initial: bool) -> Event {
    Event::Value {
        position: at(entry),
        topic: Arc::clone(topic),
        value: Some(Bytes::from(entry.to_string())),
        initial,
        headers: Headers::none(),
        transient: false,
    }
}

fn fetched(topic: &Topic, entry: u64) -> FetchedTopic {
    let mut fetched = FetchedTopic::without_value(topic);
    fetched.value = Some(Bytes::from(entry.to_string()));
    fetched.version = Some(Index::new(entry, 0));
    fetched
}

fn copier(from: Option<u64>) -> Copier {
    let position = from.map(|entry| SourcePosition { lineage: Lineage(7), position: at(entry) });
    Copier::new(TopicPath::parse("r").unwrap(), Lineage(7), position)
}

/// The steps in short, each with its position.
fn texts(copier: &mut Copier) -> Vec<String> {
    let change = |change: &RemoteChange| match change {
        RemoteChange::Add { path, is_empty, .. } => {
            format!("+{path}{}", if *is_empty { " empty" } else { "" })
        }
        RemoteChange::Set { path, value, .. } => {
            let text = value.bytes.as_ref().map(|it| String::from_utf8_lossy(it).into_owned());
            format!("{path}={}", text.unwrap_or_default())
        }
        RemoteChange::Remove { path } => format!("-{path}"),
    };
    let steps = copier.take_steps();
    let text = |step: &Step| {
        let changes: Vec<String> = step.changes.iter().map(change).collect();
        let end = step.position.map_or(0, |at| at.position.index.entry());
        format!("{} @{end}", changes.join(" "))
    };
    steps.iter().map(text).collect()
}

#[test]
fn present_topics_have_no_position_before_all_of_them_are_copied() {
    let (mut copier, topics) = (copier(None), TopicTree::default());
    let (a, b) = (topic(1, "a", &[]), topic(2, "b", &[]));
    let named = |topic: &Arc<Topic>, position| {
        let topic = Arc::clone(topic);
        Event::Subscribed { position, topic }
    };
    for event in [
        named(&a, at(5)),
        value(&a, 5, true),
        named(&b, Position::end_of_entry(8)),
        value(&a, 9, false),
    ] {
        assert_eq!(copier.event(event, &topics), Ok(Taken::Done));
    }
    // A topic is set once in a step.
    assert_eq!(texts(&mut copier), ["+r/a r/a=5 +r/b empty @0", "r/a=9 @0"]);
    let current = copier.event(Event::Current { position: at(9) }, &topics);
    assert_eq!(current, Ok(Taken::AllNamed(at(9))));
    assert_eq!(copier.remove_unnamed(&topics, None), None);
    copier.all_copied(at(9), Some(Position::START));
    assert_eq!(texts(&mut copier), [" @9"]);
    copier.event(value(&b, 10, false), &topics).unwrap();
    assert_eq!(texts(&mut copier), ["r/b=10 @10"]);
}

#[test]
fn events_after_a_position_are_copied_one_after_the_other() {
    let (mut copier, topics) = (copier(Some(5)), TopicTree::default());
    let a = topic(1, "a", &[("REMOVAL", "when no updates for 1m"), ("PRIORITY", "high")]);
    let (position, reason) = (at(8), UnsubscribeReason::Removed);
    for event in [
        Event::Subscribed { position: at(6), topic: Arc::clone(&a) },
        value(&a, 6, false),
        value(&a, 7, false),
        Event::Unsubscribed { position, topic: a, reason },
    ] {
        copier.event(event, &topics).unwrap();
    }
    let first = copier.steps.list.first().and_then(|step| step.changes.first());
    let Some(RemoteChange::Add { specification, .. }) = first else { panic!("{first:?}") };
    let properties = BTreeMap::from([("PRIORITY".to_owned(), "high".to_owned())]);
    assert_eq!(specification.properties(), properties);
    assert_eq!(texts(&mut copier), ["+r/a empty r/a=6 @6", "r/a=7 -r/a @8"]);
    let (reason, lineage) = (ResetReason::Purged, Lineage(8));
    let reset = Event::Reset { position: at(9), reason, lineage };
    assert_eq!(copier.event(reset, &topics), Err(StartOver::Reset));
}

#[test]
fn only_topics_that_the_link_could_not_read_before_are_copied_anew() {
    let (mut copier, topics) = (copier(Some(5)), TopicTree::default());
    let named = [(1, "a"), (2, "b"), (3, "c"), (4, "d")].map(|(id, path)| topic(id, path, &[]));
    for topic in &named {
        let (position, topic) = (Position::end_of_entry(9), Arc::clone(topic));
        let named = Event::Subscribed { position, topic };
        assert_eq!(copier.event(named, &topics), Ok(Taken::Done));
    }
    let [a, b, c, d] = named;
    copier.event(value(&a, 6, false), &topics).unwrap();
    let (position, reason) = (at(7), UnsubscribeReason::Removed);
    copier.event(Event::Unsubscribed { position, topic: d, reason }, &topics).unwrap();
    assert_eq!(texts(&mut copier), ["+r/a r/a=6 -r/d @7"]);
    copier.all_copied(at(7), Some(Position::end_of_entry(9)));
    assert_eq!(copier.next_missing(None).as_ref(), Some(&b.path));
    assert_eq!(copier.next_missing(Some(&b.path)).as_ref(), Some(&c.path));
    assert_eq!(copier.next_missing(Some(&c.path)), None);
    // The value of `c` is still to come as an event, and that of `a` has come.
    for topic in [fetched(&a, 4), fetched(&b, 4), fetched(&c, 8)] {
        assert_eq!(copier.copy_missing(topic), Taken::Done);
    }
    assert_eq!(texts(&mut copier), ["+r/b r/b=4 @7"]);
    copier.event(value(&c, 8, false), &topics).unwrap();
    copier.event(value(&c, 9, false), &topics).unwrap();
    assert_eq!(texts(&mut copier), ["+r/c r/c=8 @8", "r/c=9 @9"]);
}

#[test]
fn a_topic_that_appears_later_is_copied_in_one_step_with_its_value() {
    let (mut copier, topics) = (copier(Some(5)), TopicTree::default());
    copier.all_copied(at(5), Some(at(5)));
    // There is no room in the first step for what follows.
    let large = topic(1, "a", &[]);
    copier.event(value(&large, 6, false), &topics).unwrap();
    copier.steps.list[0].bytes = STEP_BYTES;
    let (old, new) = (topic(2, "b", &[]), topic(3, "c", &[]));
    for event in [
        Event::Subscribed { position: at(3), topic: Arc::clone(&old) },
        value(&old, 3, true),
        Event::Subscribed { position: at(8), topic: new },
    ] {
        assert_eq!(copier.event(event, &topics), Ok(Taken::Done));
    }
    copier.no_value_follows(&topics);
    assert_eq!(texts(&mut copier), ["r/a=6 @6", "+r/b r/b=3 +r/c empty @8"]);
}

#[test]
fn a_topic_that_is_gone_by_now_has_the_position_of_its_first_event_only_with_that() {
    let (mut copier, topics) = (copier(Some(5)), TopicTree::default());
    copier.all_copied(at(5), Some(Position::end_of_entry(9)));
    let gone = topic(1, "a", &[]);
    let named = Event::Subscribed { position: at(7), topic: Arc::clone(&gone) };
    copier.event(named, &topics).unwrap();
    // The value has not arrived yet.
    copier.no_value_follows(&topics);
    assert_eq!(texts(&mut copier), ["+r/a empty @5"]);
    copier.event(value(&gone, 7, false), &topics).unwrap();
    assert_eq!(texts(&mut copier), ["r/a=7 @7"]);
    // Without a value, the position follows soon.
    let named = Event::Subscribed { position: at(8), topic: topic(2, "b", &[]) };
    copier.event(named, &topics).unwrap();
    copier.event(Event::Progress { position: at(9) }, &topics).unwrap();
    assert_eq!(texts(&mut copier), ["+r/b empty @7", " @9"]);
}

#[test]
fn an_initial_value_is_not_sent_again_whichever_event_of_its_command_it_was() {
    let (mut copier, topics) = (copier(Some(5)), TopicTree::default());
    copier.all_copied(at(5), Some(at(5)));
    let new = topic(1, "a", &[]);
    let named = Event::Subscribed { position: at(8), topic: Arc::clone(&new) };
    for event in [named, value(&new, 8, true)] {
        copier.event(event, &topics).unwrap();
    }
    let position = copier.take_steps()[0].position.unwrap().position;
    assert_eq!(position, Position { ordinal: u32::MAX, ..at(8) });
}

/// The session may begin after the first event of a command, and the value is that of the second.
#[test]
fn missing_topics_are_fetched_only_after_the_command_at_which_the_session_begins() {
    let (mut copier, topics) = (copier(Some(5)), TopicTree::default());
    let position = Position::end_of_entry(9);
    let [a, b] = [(1, "a"), (2, "b")].map(|(id, path)| topic(id, path, &[]));
    for topic in [&a, &b] {
        let topic = Arc::clone(topic);
        copier.event(Event::Subscribed { position, topic }, &topics).unwrap();
    }
    copier.all_copied(at(5), Some(position));
    copier.event(value(&a, 5, false), &topics).unwrap();
    assert!(!copier.can_copy_missing(), "the value of the other may still come");
    copier.event(Event::Progress { position }, &topics).unwrap();
    assert!(copier.can_copy_missing());
    for topic in [fetched(&a, 5), fetched(&b, 5)] {
        assert_eq!(copier.copy_missing(topic), Taken::Done);
    }
    assert_eq!(texts(&mut copier), ["+r/a r/a=5 +r/b r/b=5 @5"]);
}

#[test]
fn a_session_continues_over_another_connection_only_after_all_past_events() {
    let topics = TopicTree::default();
    let moved = |entry| Event::Moved { position: at(entry), node: Arc::from("n2") };
    let mut past = copier(Some(5));
    let (position, named) = (Position::end_of_entry(9), topic(1, "a", &[]));
    past.event(Event::Subscribed { position, topic: named }, &topics).unwrap();
    assert_eq!(past.event(moved(10), &topics), Ok(Taken::Interrupted), "others may be missing");
    past.all_copied(at(6), Some(position));
    assert_eq!(past.event(moved(9), &topics), Ok(Taken::Interrupted));
    assert_eq!(past.event(moved(10), &topics), Ok(Taken::Done));
    assert_eq!(copier(None).event(moved(6), &topics), Ok(Taken::Done));
}

#[test]
fn after_a_change_of_permissions_another_session_continues() {
    let (mut copier, topics) = (copier(Some(5)), TopicTree::default());
    let reset = |reason| Event::Reset { position: at(9), reason, lineage: Lineage(7) };
    let changed = ResetReason::SelectionsChanged;
    assert_eq!(copier.event(reset(changed), &topics), Err(StartOver::Reset), "it cannot");
    copier.all_copied(at(5), Some(at(5)));
    assert_eq!(copier.event(reset(changed), &topics), Ok(Taken::Interrupted));
    // What a quarantined node has sent may be wrong.
    assert_eq!(copier.event(reset(ResetReason::Asked), &topics), Err(StartOver::Reset));
}

#[test]
fn the_position_follows_while_nothing_changes() {
    let (mut copier, topics) = (copier(Some(5)), TopicTree::default());
    let progress = |entry| Event::Progress { position: at(entry) };
    copier.event(progress(6 + QUIET_ENTRIES_MAX), &topics).unwrap();
    copier.all_copied(at(5), Some(at(5)));
    copier.event(progress(5 + QUIET_ENTRIES_MAX), &topics).unwrap();
    assert_eq!(texts(&mut copier), [""; 0]);
    copier.event(progress(6 + QUIET_ENTRIES_MAX), &topics).unwrap();
    assert_eq!(texts(&mut copier), [format!(" @{}", 6 + QUIET_ENTRIES_MAX)]);
    // Nor does a topic here change with one that is not copied.
    let last = 7 + 2 * QUIET_ENTRIES_MAX;
    copier.event(value(&topic(1, "r/a", &[]), last, false), &topics).unwrap();
    assert_eq!(texts(&mut copier), [format!(" @{last}")]);
}

#[test]
fn the_position_follows_when_all_that_the_session_does_not_see_any_more_is_gone() {
    let (mut copier, topics) = (copier(Some(5)), TopicTree::default());
    copier.all_copied(at(5), Some(at(5)));
    let (position, reason) = (Position::end_of_entry(8), UnsubscribeReason::BranchMappings);
    for (id, path) in [(1, "a"), (2, "b")] {
        let topic = topic(id, path, &[]);
        copier.event(Event::Unsubscribed { position, topic, reason }, &topics).unwrap();
    }
    assert_eq!(texts(&mut copier), ["-r/a -r/b @5"]);
    copier.event(Event::Progress { position }, &topics).unwrap();
    assert_eq!(texts(&mut copier), [" @8"]);
    copier.event(Event::Progress { position: at(9) }, &topics).unwrap();
    assert_eq!(texts(&mut copier), [""; 0]);
}

#[test]
fn illegal_values_and_copies_of_what_is_here_are_left_out() {
    let (mut copier, topics) = (copier(Some(5)), TopicTree::default());
    let large = Event::Value {
        position: at(6),
        topic: topic(1, "a", &[]),
        value: Some(Bytes::from(vec![b'x'; VALUE_BYTES_MAX + 1])),
        initial: false,
        headers: Headers::none(),
        transient: false,
    };
    let taken = copier.event(large, &topics).unwrap();
    let Taken::Refused { path, error: ValueError::TooLarge { .. } } = &taken else {
        panic!("{taken:?}")
    };
    assert_eq!(path.as_str(), "r/a");
    assert!(copier.take_steps().iter().all(|step| step.changes.is_empty()));
    for (path, is_copied) in
        [("r", false), ("a/r/b", false), ("a/r", false), ("ar/b", true), ("a/rb", true)]
    {
        assert_eq!(copier.path_of(&topic(1, path, &[])).is_some(), is_copied, "{path}");
    }
}

/// A limit of topics that are not copied.
const FEW: usize = 20;

#[test]
fn topics_that_are_not_copied_are_bounded() {
    let (mut copier, topics) = (copier(None), TopicTree::default());
    let mut named = |id: u64, path: &str| {
        let (position, topic) = (Position::end_of_entry(5), topic(id, path, &[]));
        copier.event(Event::Subscribed { position, topic }, &topics).unwrap();
        copier.ignores_more_than(FEW)
    };
    for id in 1..FEW as u64 {
        assert!(!named(id, "r/a"));
    }
    assert!(!named(LOCAL | 1, "a"));
    assert!(!named(100, "a"), "it is copied");
    assert!(named(LOCAL | 2, "b"));
    let (reason, lineage) = (ResetReason::Asked, Lineage(8));
    let position = Position { index: Index(LOCAL), ordinal: 0 };
    copier.event(Event::Reset { position, reason, lineage }, &topics).unwrap();
    assert!(!copier.ignores_more_than(FEW));
}

#[test]
fn steps_are_bounded() {
    let (mut copier, topics) = (copier(Some(5)), TopicTree::default());
    let large = topic(1, "a", &[]);
    let event = |bytes: usize, entry| Event::Value {
        position: at(entry),
        topic: topic(entry, &format!("t/{entry}"), &[]),
        value: Some(Bytes::from(vec![b'x'; bytes])),
        initial: false,
        headers: Headers::none(),
        transient: false,
    };
    copier.event(value(&large, 6, false), &topics).unwrap();
    copier.event(event(STEP_BYTES, 7), &topics).unwrap();
    assert_eq!((copier.steps.list.len(), copier.is_full()), (2, false));
    copier.event(event(STEPS_BYTES, 8), &topics).unwrap();
    assert_eq!((copier.take_steps().len(), copier.is_full()), (3, false));
    let mut entry = 9;
    while !copier.is_full() {
        copier.event(value(&large, entry, false), &topics).unwrap();
        entry += 1;
    }
    assert_eq!(copier.take_steps().len(), STEPS_MAX);
}

#[test]
fn missing_topics_are_bounded() {
    let (mut copier, topics) = (copier(Some(5)), TopicTree::default());
    for id in 0..=FEW as u64 {
        assert!(!copier.ignores_more_than(FEW));
        let (position, topic) = (Position::end_of_entry(5), topic(id, &format!("a/{id}"), &[]));
        copier.event(Event::Subscribed { position, topic }, &topics).unwrap();
    }
    assert!(copier.ignores_more_than(FEW));
}
