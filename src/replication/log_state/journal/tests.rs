use super::*;
use quorate_domain::command::entry::{Payload, Proposal};
use quorate_domain::command::{AddTopic, Command, OpenSession, Select, SetByPath};
use quorate_domain::effect::Effect;
use quorate_domain::id::{Index, NodeId, Origin, SessionId, TopicId};
use quorate_domain::outcome::Outcome;
use quorate_domain::topic::headers::Headers;
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::{Specification, TopicType};
use quorate_domain::topic::value::TypedValue;

fn block(entry: u64, offsets: &[u16]) -> Arc<Block> {
    let events = offsets
        .iter()
        .map(|offset| Event {
            position: Position { index: Index::new(entry, *offset), ordinal: 0 },
            last: true,
            effect: Effect::Configuration,
        })
        .collect();
    Block::of(entry, 0, events).unwrap()
}

fn at(entry: u64, offset: u16) -> Position {
    Position { index: Index::new(entry, offset), ordinal: 0 }
}

fn entries(read: Read) -> Vec<u64> {
    match read {
        Read::Blocks(blocks) => blocks.iter().map(|block| block.entry).collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn released_events_are_gone_and_later_ones_stay() {
    let journal = Journal::new(4, RING_BYTES_DEFAULT);
    for entry in [5, 6, 8] {
        journal.push(entry, Some(block(entry, &[0])));
    }
    journal.release_upto(7);
    assert_eq!(journal.after(Position::end_of_entry(5), 10), Read::Gone { oldest: 6 });
    assert_eq!(entries(journal.after(Position::end_of_entry(6), 10)), [8]);
    assert_eq!(journal.bytes(), block(8, &[0]).bytes);
}

#[test]
fn readers_find_what_follows_their_position() {
    let journal = Journal::new(4, RING_BYTES_DEFAULT);
    assert_eq!(journal.after(Position::end_of_entry(4), 10), Read::CaughtUp);
    assert_eq!(journal.after(at(4, 0), 10), Read::Gone { oldest: 4 });
    journal.push(5, Some(block(5, &[0, 1])));
    journal.push(6, None);
    journal.push(7, Some(block(7, &[3])));
    assert_eq!(entries(journal.after(Position::end_of_entry(4), 10)), [5, 7]);
    assert_eq!(entries(journal.after(Position::end_of_entry(4), 1)), [5]);
    assert_eq!(entries(journal.after(at(5, 0), 10)), [5, 7]);
    assert_eq!(entries(journal.after(at(5, 1), 10)), [7]);
    assert_eq!(journal.after(at(7, 3), 10), Read::CaughtUp);
    assert_eq!(journal.after(at(9, 0), 10), Read::CaughtUp);
    assert_eq!(*journal.applied().borrow(), 7);
    assert_eq!(block(5, &[0, 1]).after(at(5, 0)).len(), 1);
}

/// The milestones of a ring of this size, when a session opens, adds a topic, and sets it up to entry 130.
fn milestones_of_updates(bytes_max: usize) -> Vec<u64> {
    let (session, mut machine) = (SessionId(1), Machine::new());
    let (journal, path) = (Journal::new(0, bytes_max), TopicPath::parse("t").unwrap());
    let mut milestones = journal.milestones();
    let mut seen = Vec::new();
    for entry in 1..=130_u64 {
        let (path, value_type) = (path.clone(), TopicType::String);
        let value = TypedValue { value_type, bytes: Some(format!("{entry:01000}").into()) };
        let command = match entry {
            1 => Command::OpenSession(OpenSession::plain(session, NodeId(1), 1)),
            2 => Command::AddTopic(AddTopic {
                path,
                specification: Specification::plain(value_type),
            }),
            _ => Command::SetByPath(SetByPath { path, value }),
        };
        let origin = match entry - 1 {
            0 => Origin::default(),
            request => Origin { session, epoch: 1, role_version: 1, request, answered_below: 0 },
        };
        let proposals = vec![Proposal { origin, command: command.encode() }];
        let applied = machine.apply(entry, &Payload { proposals, ..Payload::default() });
        assert!(!applied.events.is_empty(), "{applied:?}");
        journal.push(entry, Block::of(entry, 0, applied.events));
        if milestones.has_changed().unwrap() {
            let before = Position::end_of_entry(seen.last().copied().unwrap_or(0));
            assert!(matches!(journal.after(before, 1), Read::Blocks(_)), "nothing is missed");
            seen.push(*milestones.borrow_and_update());
        }
    }
    journal.reset(131);
    assert_eq!(*milestones.borrow(), 131);
    seen
}

#[test]
fn updates_are_rarely_milestones_but_never_leave_the_ring_before_one() {
    assert_eq!(milestones_of_updates(RING_BYTES_DEFAULT), [1, 2, 64, 128]);
    let in_small_ring = milestones_of_updates(40_000).len();
    assert!((10..40).contains(&in_small_ring), "{in_small_ring}");
}

/// One entry for each command of a session; the bytes counted for their events.
fn reckoned(commands: impl IntoIterator<Item = Command>) -> Vec<usize> {
    let (session, mut machine) = (SessionId(1), Machine::new());
    let open = Command::OpenSession(OpenSession::plain(session, NodeId(1), 1));
    let mut apply = |entry: u64, origin, command: &Command| {
        let proposals = vec![Proposal { origin, command: command.encode() }];
        let payload = Payload { log_time_ms: 0, wall_time_ms: 0, proposals };
        let applied = machine.apply(entry, &payload);
        assert!(!matches!(applied.outcomes[0].outcome, Outcome::Rejected(_)), "{applied:?}");
        Block::of(entry, 0, applied.events).map_or(0, |block| block.bytes)
    };
    apply(1, Origin::default(), &open);
    let origin =
        |request| Origin { session, epoch: 1, role_version: 1, request, answered_below: 0 };
    let commands = (1..).zip(commands);
    commands.map(|(request, command)| apply(request + 1, origin(request), &command)).collect()
}

#[test]
fn a_change_of_selections_counts_what_it_keeps_alive() {
    let select = |scope: u32, selector: &str, select: bool| {
        Command::Select(Select { scope: scope.to_string(), selector: selector.to_owned(), select })
    };
    let long = format!(">{}", "x".repeat(1_000));
    let fill = (0..1_000).map(|scope| select(scope, &long, true));
    let toggle = (0..100).map(|turn| select(0, &long, turn % 2 == 1));
    // It is selected already, so the event keeps nothing alive.
    let nothing_new = [select(0, &long, true), select(1_000, &long, false)];
    let bytes = reckoned(fill.chain(toggle).chain(nothing_new));
    let (filled, toggled) = (&bytes[..1_000], &bytes[1_000..1_100]);
    assert!(filled.iter().all(|bytes| (1..500).contains(bytes)), "{filled:?}");
    // Only the event keeps the removed scope alive, and nothing of the other scopes.
    assert!(toggled.iter().step_by(2).all(|bytes| (1_000..8_000).contains(bytes)));
    assert!(toggled.iter().skip(1).step_by(2).all(|bytes| (1..500).contains(bytes)));
    assert_eq!(bytes[1_100..], [0, 0]);
}

#[test]
fn the_ring_is_bounded_in_bytes_and_says_what_has_gone() {
    let journal = Journal::new(0, 3 * (BLOCK_BYTES + EVENT_BYTES));
    for entry in 1..=5 {
        journal.push(entry, Some(block(entry, &[0])));
    }
    assert_eq!(journal.after(at(1, 0), 10), Read::Gone { oldest: 2 });
    assert_eq!(entries(journal.after(Position::end_of_entry(2), 10)), [3, 4, 5]);
    // One block that exceeds the bound alone is kept.
    let offsets: Vec<u16> = (0..100).collect();
    journal.push(6, Some(block(6, &offsets)));
    assert_eq!(entries(journal.after(Position::end_of_entry(5), 10)), [6]);
    journal.reset(9);
    assert_eq!(journal.after(at(6, 50), 10), Read::Gone { oldest: 9 });
    assert_eq!(journal.after(Position::end_of_entry(9), 10), Read::CaughtUp);
}

/// A filter for the topics that match patterns such as `a/+/c`, and those below them.
#[derive(Debug)]
pub(in crate::log_state) struct Branches {
    texts: Vec<String>,
    patterns: Patterns,
    /// False hides the patterns from the index, like a regular expression.
    is_literal: bool,
}

impl Branches {
    pub(in crate::log_state) fn of(texts: &[&str]) -> Self {
        let mut patterns = Patterns::default();
        for text in texts {
            patterns.add(text.split_terminator('/').map(|it| (it != "+").then_some(it)));
        }
        Self {
            texts: texts.iter().map(|it| (*it).to_owned()).collect(),
            patterns,
            is_literal: true,
        }
    }

    fn opaque(self) -> Self {
        Self { patterns: Self::of(&[""]).patterns, is_literal: false, ..self }
    }
}

impl Filter for Branches {
    fn session(&self) -> SessionId {
        SessionId(1)
    }

    fn patterns(&self) -> &Patterns {
        &self.patterns
    }

    fn wants(&self, topic: &TopicInfo) -> bool {
        self.texts.iter().any(|text| {
            let mut segments = topic.path.segments();
            text.split_terminator('/')
                .all(|it| segments.next().is_some_and(|own| it == "+" || it == own))
        })
    }

    fn follows_other_topics(&self) -> bool {
        false
    }

    fn identity(&self) -> Option<FilterIdentity> {
        Some(Arc::new((self.texts.clone(), self.is_literal)))
    }

    fn has_identity(&self, identity: &FilterIdentity) -> bool {
        identity.downcast_ref() == Some(&(self.texts.clone(), self.is_literal))
    }
}

/// An entry with one value for each path. The path `!` is a change of the configuration.
pub(in crate::log_state) fn values(entry: u64, paths: &[&str]) -> Arc<Block> {
    let specification = Arc::new(Specification::plain(TopicType::String));
    let event = |(offset, path): (u16, &&str)| {
        let topic = Arc::new(TopicInfo {
            id: TopicId(xxhash_rust::xxh3::xxh3_64(path.as_bytes())),
            path: TopicPath::parse(path).unwrap(),
            specification: Arc::clone(&specification),
            added: Index::new(0, 0),
            derivation: 0,
            owner_needs_permission: false,
        });
        let headers = Headers::none();
        let value = Effect::Value { topic, value: None, headers, transient: false, dealt: None };
        let effect = if *path == "!" { Effect::Configuration } else { value };
        Event { position: at(entry, offset), last: true, effect }
    };
    Block::of(entry, 0, (0..).zip(paths).map(event).collect()).unwrap()
}

/// The positions that a filter selects from the ring, and how many events and topics were examined for them.
fn select(journal: &Journal, mut after: Position, filter: &Branches) -> (Vec<Position>, usize) {
    let (mut positions, mut examined) = (Vec::new(), 0);
    while let Some(page) = journal.page_after(after, &ReaderBudget::default()).unwrap() {
        let mut excerpt = Excerpt::after(after);
        page.select(filter, &mut excerpt);
        assert!(excerpt.until() > after);
        positions.extend(excerpt.events().map(|event| event.position));
        (after, examined) = (excerpt.until(), examined + excerpt.examined());
    }
    (positions, examined)
}

/// The traffic of 2,000 devices at 40 sites, with a shared topic, in entries of very different sizes.
fn fleet(events: usize, ring_bytes: usize) -> Journal {
    let journal = Journal::new(0, ring_bytes);
    let mut paths = (0..events).map(|number| match number % 5_000 {
        0 => "!".to_owned(),
        rest if rest % 1_000 == 1 => "all".to_owned(),
        _ => format!("site/{}/device/{}/state", number % 40, number / 40 % 50),
    });
    for (entry, size) in (1..).zip([1, 7, 2, 3_000, 40].into_iter().cycle()) {
        let paths: Vec<String> = paths.by_ref().take(size).collect();
        if paths.is_empty() {
            break;
        }
        let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
        journal.push(entry, Some(values(entry, &paths)));
    }
    journal
}

#[test]
fn a_selection_has_exactly_the_wanted_events_from_every_position() {
    let journal = fleet(45_000, 5 << 20);
    let Read::Gone { oldest } = journal.after(Position::START, 1) else { panic!("none is gone") };
    let Read::Blocks(blocks) = journal.after(Position::end_of_entry(oldest), usize::MAX) else {
        panic!("all are gone");
    };
    let events: Vec<&Event> = blocks.iter().flat_map(|block| &block.events).collect();
    // More shapes with a wildcard than a page has tables for.
    let wildcards =
        ["+/3", "site/+/device/7", "+/+/+/7", "+/3/+/7", "site/3/+/7", "+/+/device/7/state"];
    let mut filters: Vec<_> = wildcards.iter().map(|text| Branches::of(&[text])).collect();
    filters.extend(
        [
            &["site/3/device/7", "all"][..],
            &["site/3", "site"],
            &[""],
            &["site/1/device/1/state/x"],
            &[],
        ]
        .map(Branches::of),
    );
    filters.push(Branches::of(&["site/3/device/7"]).opaque());
    for filter in &filters {
        let is_wanted = |event: &&&Event| event.effect.topic().is_none_or(|it| filter.wants(it));
        for skipped in [0, 9_000, events.len() - 3_001, events.len() - 20, events.len() - 2] {
            let wanted = events[skipped + 1..].iter().filter(is_wanted);
            let wanted: Vec<_> = wanted.map(|event| event.position).collect();
            assert_eq!(select(&journal, events[skipped].position, filter).0, wanted, "{filter:?}");
        }
    }
}

#[test]
fn only_the_first_reader_examines_the_events_of_others() {
    let journal = fleet(100_000, RING_BYTES_DEFAULT);
    let narrow = |device| Branches::of(&[&format!("site/3/device/{device}"), "all"]);
    let wildcard = |device| Branches::of(&[&format!("+/3/+/{device}")]);
    let wide = |_| Branches::of(&["site/3/device/7"]).opaque();
    for filter_of in [&narrow as &dyn Fn(u32) -> Branches, &wildcard, &wide] {
        select(&journal, Position::START, &filter_of(0));
        for device in 1..20 {
            let (positions, examined) = select(&journal, Position::START, &filter_of(device));
            assert!(positions.len() > 60 && examined <= positions.len() + 32, "{examined}");
        }
    }
}

#[test]
fn indexes_count_in_the_budget_until_they_are_unused() {
    let (journal, budget) = (fleet(40_000, RING_BYTES_DEFAULT), ReaderBudget::default());
    let page = journal.page_after(Position::START, &budget).unwrap().unwrap();
    page.select(&Branches::of(&["all"]), &mut Excerpt::after(Position::START));
    drop(page);
    journal.free_unused_indexes();
    assert!((100_000..1_000_000).contains(&budget.used()), "{}", budget.used());
    journal.free_unused_indexes();
    assert_eq!(budget.used(), 0);
}

#[test]
fn a_ring_gives_memory_up_and_takes_no_more_back_than_it_had() {
    let bytes = block(1, &[0]).bytes;
    let journal = Journal::new(0, 4 * bytes);
    let mut next = 1..;
    for (capacity, pushed, kept) in [(4, 5, 4), (2, 1, 2), (9, 9, 4)] {
        journal.set_capacity(capacity * bytes);
        next.by_ref().take(pushed).for_each(|entry| journal.push(entry, Some(block(entry, &[0]))));
        assert_eq!(journal.bytes(), kept * bytes);
    }
}
