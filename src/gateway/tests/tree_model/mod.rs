//! Session trees against a model: mappings, properties and selections change in any schedule, the connection is lost
//! after any event, and in the end the client knows each topic by the path at which its session sees it.

mod client;

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Arc;

use proptest::prelude::*;

use self::client::Client;
use crate::delivery::fanout::outbox::Outbox;
use crate::delivery::fanout::session_queue::{Next, SessionQueue};
use crate::delivery::fanout::{Fanout, Joined};
use crate::delivery::former_interests::Former;
use crate::delivery::interest::Interest;
use crate::delivery::journal_cursor::JournalCursor;
use crate::delivery::subscriber::{catch_up, follow};
use crate::delivery::write_buffer::WriteBuffer;
use crate::native::encode::NATIVE;
use crate::session::registry::Registry;
use crate::tests::frames;
use quorate_domain::command::entry::{Payload, Proposal};
use quorate_domain::command::{
    AddMember, AddTopic, Command, ControlSessions, NodeStarted, OpenSession, PutBranchMapping,
    RemoveTopics, Select, SessionControl, SetByPath,
};
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::{NodeId, Origin, Position, SessionId};
use quorate_domain::machine::Machine;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::Outcome;
use quorate_domain::session::profile::ProfileChange;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::{Specification, TopicType};
use quorate_domain::topic::value::TypedValue;
use quorate_domain::trees::TreeChange;
use quorate_protocol::delivery::{self, BY_OTHERS, BulkMessage, EventMessage};
use quorate_replication::log_state::Block;

const SESSION: SessionId = SessionId(1);
const SELECTORS: [&str; 5] = ["?.*//", "?a//", ">a/0", "?c//", "*.*1"];
const PATHS: [&str; 4] = ["a/0", "a/1", "b/0", "b/1"];
const BRANCHES: [&str; 4] = ["a", "a/0", "b", "c"];
const TARGETS: [&str; 4] = ["a", "b", "b/1", "c"];
const FILTERS: [&str; 3] = ["all", "Team is 'blue'", "has Team"];

#[derive(Debug, Clone)]
enum Step {
    Add { path: usize },
    Remove { path: usize },
    Set { path: usize },
    Select { selector: usize, select: bool },
    Map { branch: usize, row: Option<(usize, usize)> },
    Team { is_blue: bool },
    Write,
}

fn step() -> impl Strategy<Value = Step> {
    let row = proptest::option::of((0..FILTERS.len(), 0..TARGETS.len()));
    prop_oneof![
        3 => (0..PATHS.len()).prop_map(|path| Step::Add { path }),
        1 => (0..PATHS.len()).prop_map(|path| Step::Remove { path }),
        2 => (0..PATHS.len()).prop_map(|path| Step::Set { path }),
        3 => (0..SELECTORS.len(), any::<bool>())
            .prop_map(|(selector, select)| Step::Select { selector, select }),
        3 => (0..BRANCHES.len(), row).prop_map(|(branch, row)| Step::Map { branch, row }),
        1 => any::<bool>().prop_map(|is_blue| Step::Team { is_blue }),
        8 => Just(Step::Write),
    ]
}

struct World {
    machine: Machine,
    blocks: Vec<Arc<Block>>,
    entry: u64,
    requests: u64,
    queue: SessionQueue,
    cursor: JournalCursor,
    client: Client,
    /// The connection is lost when the client has taken so many events.
    cut: usize,
}

impl World {
    fn new(cut: usize) -> Self {
        let start = Position::end_of_entry(0);
        let mut world = Self {
            machine: Machine::new(),
            blocks: Vec::new(),
            entry: 0,
            requests: 0,
            queue: SessionQueue::new(start, Arc::default(), start),
            cursor: JournalCursor::default(),
            client: Client::default(),
            cut,
        };
        let add = AddMember { name: "n1".to_owned(), nonce: 1, replica: false };
        world.apply(Origin::default(), &Command::AddMember(add));
        let node = world.machine.configuration().members().iter().next().unwrap().0;
        let feature_level = FeatureLevel::NEWEST;
        let started = NodeStarted { node, incarnation: 1, feature_level };
        world.apply(Origin::default(), &Command::NodeStarted(started));
        let open = Command::OpenSession(OpenSession {
            principal: "admin".to_owned(),
            roles: vec!["ADMINISTRATOR".to_owned()],
            reconnect_timeout_ms: 60_000,
            ..OpenSession::plain(SESSION, NodeId(1), 1)
        });
        world.apply(Origin::default(), &open);
        let here = Position::end_of_entry(world.entry);
        world.queue = SessionQueue::new(here, Arc::default(), here);
        (world.client.newest, world.client.complete) = (here, here);
        world
    }

    fn apply(&mut self, origin: Origin, command: &Command) -> Outcome {
        self.entry += 1;
        let proposals = vec![Proposal { origin, command: command.encode() }];
        let payload = Payload { log_time_ms: 0, wall_time_ms: 0, proposals };
        let applied = self.machine.apply(self.entry, &payload);
        self.blocks.extend(Block::of(self.entry, 0, applied.events));
        applied.outcomes[0].outcome.clone()
    }

    fn command(&mut self, command: &Command) {
        self.requests += 1;
        let (request, answered_below) = (self.requests, self.requests);
        let origin =
            Origin { session: SESSION, epoch: 1, role_version: 1, request, answered_below };
        let outcome = self.apply(origin, command);
        let may_fail = matches!(command, Command::AddTopic(_) | Command::SetByPath(_));
        assert!(may_fail || !matches!(outcome, Outcome::Rejected(_)), "{command:?}: {outcome:?}");
    }

    fn interest(&self) -> Arc<Interest> {
        let session = self.machine.session(SESSION).unwrap();
        let tree = self.machine.configuration().tree_of(session, self.machine.sessions());
        Arc::new(Interest::of(session).in_tree(tree))
    }

    fn by_others(&self) -> u32 {
        self.machine.changes_by_others(self.machine.session(SESSION).unwrap())
    }

    fn take(&mut self, step: &Step) {
        let path = |text: &str| TopicPath::parse(text).unwrap();
        let former = self.by_others();
        match *step {
            Step::Add { path: at } => {
                let (path, specification) =
                    (path(PATHS[at]), Specification::plain(TopicType::Int64));
                self.command(&Command::AddTopic(AddTopic { path, specification }));
            }
            Step::Remove { path } => {
                let selector = format!(">{}", PATHS[path]);
                self.command(&Command::RemoveTopics(RemoveTopics { selector, from: None }));
            }
            Step::Set { path: at } => {
                let bytes = Some(self.entry.to_le_bytes().to_vec().into());
                let value = TypedValue { value_type: TopicType::Int64, bytes };
                self.command(&Command::SetByPath(SetByPath { path: path(PATHS[at]), value }));
            }
            Step::Select { selector, select } => {
                let (scope, selector) = (String::new(), SELECTORS[selector].to_owned());
                self.command(&Command::Select(Select { scope, selector, select }));
                self.client.unfinished.insert(self.requests, self.client.complete);
                self.follow(self.requests);
            }
            Step::Map { branch, row } => {
                let row = row.map(|(one, to)| (FILTERS[one].to_owned(), path(TARGETS[to])));
                let (branch, rows) = (path(BRANCHES[branch]), row.into_iter().collect());
                self.command(&Command::PutBranchMapping(PutBranchMapping { branch, rows }));
            }
            Step::Team { is_blue } => {
                let team = if is_blue { "blue" } else { "red" };
                let set = [("Team".to_owned(), team.to_owned())].into();
                let control =
                    SessionControl::Change(ProfileChange { set, ..ProfileChange::default() });
                let sessions = [SESSION].into();
                self.command(&Command::ControlSessions(ControlSessions { sessions, control }));
            }
            Step::Write => self.write(),
        }
        if self.by_others() != former {
            self.follow(BY_OTHERS + u64::from(self.by_others()));
        }
    }

    fn follow(&mut self, request: u64) {
        let (view, after) = (self.machine.clone(), self.interest());
        follow(&mut self.queue, view.into(), after, request, None, || 1);
    }

    /// One step of the event source; the client takes what comes before the connection is lost. Initial values arrive at
    /// once.
    fn write(&mut self) {
        let mut write_buffer = WriteBuffer::new(NATIVE);
        match self.queue.next(&mut write_buffer) {
            Next::InterestTransition(mut transition) => {
                while !transition.write(&mut write_buffer).unwrap() {}
                let ended = self.receive(write_buffer);
                if self.client.taken >= self.cut {
                    return;
                }
                if let Some(mut bulk) = transition.take_bulk() {
                    let mut items = WriteBuffer::new(NATIVE);
                    while !bulk.values.write(&mut items).unwrap() {}
                    for (kind, body) in frames(items) {
                        if let BulkMessage::Item { topic, path, .. } =
                            BulkMessage::decode(kind, body).unwrap()
                        {
                            self.client.topics.entry(topic).or_insert(path);
                        }
                    }
                }
                ended.into_iter().for_each(|request| self.client.finish(request));
            }
            Next::Read(order) => {
                let rest = self.blocks.iter().filter(|block| !block.after(order.after).is_empty());
                let blocks: Vec<_> = rest.take(1).cloned().collect();
                let to = if blocks.is_empty() {
                    Position::end_of_entry(self.entry).min(order.until)
                } else {
                    let excerpt = crate::tests::excerpt(&order, blocks);
                    self.cursor.read(&order, &excerpt, &self.machine, &mut write_buffer).to
                };
                assert!(self.queue.advance(&order, to.max(order.after), None));
                self.receive(write_buffer);
            }
            Next::Write { .. } | Next::Idle => unreachable!("it never joins"),
        }
    }

    /// The requests whose end was announced.
    fn receive(&mut self, write_buffer: WriteBuffer) -> Vec<u64> {
        let mut ended = Vec::new();
        for (kind, body) in frames(write_buffer) {
            let message = EventMessage::decode(kind, body).unwrap();
            let EventMessage::Event { position, last, event } = message else { panic!() };
            if self.client.taken < self.cut {
                ended.extend(self.client.take(position, last, event));
            }
        }
        ended
    }

    /// The session continues over another connection, by what its client says. False: it is reset.
    fn resume(&mut self) -> bool {
        self.cut = usize::MAX;
        let begun = self.client.unfinished.values().min().copied();
        let position = begun.map_or(self.client.complete, |begun| begun.min(self.client.complete));
        let session = self.machine.session(SESSION).unwrap();
        let events: Vec<&Event> =
            self.blocks.iter().flat_map(|block| block.after(position)).collect();
        let of_tree = events.iter().filter_map(|event| TreeChange::of(&event.effect, SESSION));
        let of_tree: Vec<_> = of_tree.collect();
        let trees = self.machine.configuration().trees();
        let store = self.machine.configuration().security().store();
        let Some(past) = trees.before(SESSION, session.profile(), &of_tree, store) else {
            return false;
        };
        let is_finished = self.client.unfinished.is_empty();
        let first = events.iter().find(|event| TreeChange::of(&event.effect, SESSION).is_some());
        let may_have_part = is_finished
            && self.client.by_others != self.by_others()
            && first.is_some_and(|first| first.position.index <= self.client.newest.index);
        if self.client.by_others + past.counted < self.by_others()
            || past.different > u32::from(is_finished)
            || may_have_part
        {
            return false;
        }
        let changes = events.iter().filter_map(|event| match &event.effect {
            Effect::SelectionsChanged { change, .. } => Some(Arc::clone(change)),
            _ => None,
        });
        let changes: Vec<_> = changes.collect();
        let now = session.selected();
        if is_finished {
            assert!(changes.is_empty(), "own changes are finished by their events");
            let before = Arc::new(Interest::of_selected(&now).in_tree(past.tree));
            self.queue = SessionQueue::new(position, before, position);
        } else {
            let former = Arc::new(Former::before(now, &changes).unwrap());
            let (view, interest) = (self.machine.clone(), self.interest());
            self.queue = catch_up(view.into(), interest, position, &former, 1);
        }
        self.cursor = JournalCursor::default();
        self.client.catches_up = !is_finished;
        if self.client.by_others != self.by_others() {
            self.follow(BY_OTHERS + u64::from(self.by_others()));
        }
        true
    }

    fn settle(&mut self) {
        let end = Position::end_of_entry(self.entry);
        while self.queue.cursor() < end || self.queue.has_changes_ahead() {
            self.write();
        }
    }

    fn check(&self) {
        let session = self.machine.session(SESSION).unwrap();
        let tree = self.machine.configuration().tree_of(session, self.machine.sessions());
        let mut known = BTreeMap::new();
        for at in places() {
            let topic = tree.as_ref().map_or_else(|| Some(at.clone()), |tree| tree.topic_path(&at));
            if let Some(topic) = topic.and_then(|path| self.machine.topic_at(&path))
                && session.selections().matches(&at)
            {
                // The first of several paths.
                known.entry(topic.info().id).or_insert(at);
            }
        }
        assert_eq!(self.client.topics, known);
    }
}

/// Every path at which a session can see a topic, in path order.
fn places() -> Vec<TopicPath> {
    let mut places = Vec::new();
    for root in ["a", "b", "c"] {
        for middle in ["", "/0", "/1"] {
            for end in ["", "/0", "/1"] {
                places.push(TopicPath::parse(&format!("{root}{middle}{end}")).unwrap());
            }
        }
    }
    places.sort();
    places.dedup();
    places
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, ..ProptestConfig::default() })]

    #[test]
    fn a_client_knows_each_topic_by_the_path_of_its_sessions_tree(
        before in proptest::collection::vec(step(), 1..40),
        after in proptest::collection::vec(step(), 0..8),
        cut in 0..40_usize,
    ) {
        let mut world = World::new(cut);
        before.iter().for_each(|step| world.take(step));
        // Without a connection the client selects nothing.
        let others = after.iter().filter(|step| !matches!(step, Step::Select { .. } | Step::Write));
        others.for_each(|step| world.take(step));
        if world.resume() {
            world.settle();
            world.check();
        }
    }

    #[test]
    fn a_connected_client_follows_every_change_of_its_tree(
        steps in proptest::collection::vec(step(), 1..60),
    ) {
        let mut world = World::new(usize::MAX);
        steps.iter().for_each(|step| world.take(step));
        world.settle();
        world.check();
    }
}

#[test]
fn a_client_that_has_missed_one_change_of_its_tree_continues_without_a_reset() {
    let mut world = World::new(usize::MAX);
    for step in
        [Step::Add { path: 0 }, Step::Add { path: 3 }, Step::Select { selector: 1, select: true }]
    {
        world.take(&step);
    }
    world.settle();
    world.check();
    world.cut = world.client.taken;
    // The branch a leads to b.
    let map = Step::Map { branch: 0, row: Some((0, 1)) };
    world.take(&map);
    world.take(&Step::Add { path: 2 });
    assert!(world.resume());
    world.settle();
    world.check();
    let paths: Vec<&str> = world.client.topics.values().map(TopicPath::as_str).collect();
    assert_eq!(paths, ["a/1", "a/0"]);
    // What two changes have done to it in between is not known.
    world.cut = world.client.taken;
    world.take(&Step::Map { branch: 0, row: None });
    world.take(&map);
    assert!(!world.resume());
}

/// Live sessions get it from the fan-out.
#[test]
fn a_new_topic_is_announced_at_the_path_of_each_session_and_its_value_comes_to_all() {
    let mut world = World::new(usize::MAX);
    world.take(&Step::Select { selector: 0, select: true });
    world.take(&Step::Map { branch: 0, row: Some((1, 1)) });
    let others = world.interest();
    world.take(&Step::Team { is_blue: true });
    let (entry, blue) = (world.entry, world.interest());
    let mut fanout = Fanout::new(entry);
    let outboxes = [others, Arc::clone(&blue), blue].map(|interest| {
        let here = Position::end_of_entry(entry);
        let outbox = Arc::new(Outbox::new(SESSION, SessionQueue::new(here, interest, here)));
        let Next::Read(order) = outbox.lock().next(&mut WriteBuffer::new(NATIVE)) else { panic!() };
        assert_eq!(fanout.join(&outbox, &order, entry), Joined::Live);
        outbox
    });
    world.take(&Step::Add { path: 2 });
    let value = TypedValue { value_type: TopicType::Int64, bytes: Some(vec![5; 8].into()) };
    let path = TopicPath::parse(PATHS[2]).unwrap();
    world.command(&Command::SetByPath(SetByPath { path, value }));
    for block in world.blocks.iter().filter(|block| block.entry > entry) {
        let _ = fanout.fan_out(block, 1);
    }
    for (outbox, expected) in outboxes.iter().zip(["b/0", "a/0", "a/0"]) {
        let mut write_buffer = WriteBuffer::new(NATIVE);
        assert!(matches!(outbox.lock().next(&mut write_buffer), Next::Write { blocks: 2 }));
        let events =
            frames(write_buffer).into_iter().map(|(kind, body)| {
                match EventMessage::decode(kind, body).unwrap() {
                    EventMessage::Event { event, .. } => event,
                    other => panic!("{other:?}"),
                }
            });
        let events: Vec<_> = events.collect();
        let [delivery::Event::Subscribed { topic, path, .. }, delivery::Event::Value(new)] =
            &events[..]
        else {
            panic!("{events:?}")
        };
        assert_eq!((path.as_str(), *topic), (expected, new.topic));
    }
}

#[test]
fn a_change_of_mappings_concerns_only_the_topics_of_their_branches() {
    let mut world = World::new(usize::MAX);
    world.take(&Step::Select { selector: 0, select: true });
    let before = world.interest();
    // The branch c leads to b/1.
    world.take(&Step::Map { branch: 3, row: Some((0, 2)) });
    let after = world.interest();
    for (one, other) in [(&before, &after), (&after, &before)] {
        let ranges = one.ranges_beyond(other);
        let is_in = |path: &str| {
            let path = TopicPath::parse(path).unwrap();
            ranges.iter().any(|range| range.contains(&path))
        };
        assert_eq!(["a/0", "b/0", "b/1", "b/1/x"].map(is_in), [false, false, true, true]);
    }
    // Sessions that select nothing there are in one group with those that have no tree.
    world.take(&Step::Select { selector: 0, select: false });
    world.take(&Step::Select { selector: 1, select: true });
    let with_tree = world.interest();
    world.take(&Step::Map { branch: 3, row: None });
    assert_ne!(with_tree, world.interest());
    assert_eq!(with_tree.grouped(), world.interest());
}

#[test]
fn the_tree_of_a_connected_session_is_remembered() {
    let mut world = World::new(usize::MAX);
    world.take(&Step::Map { branch: 0, row: Some((1, 1)) });
    world.take(&Step::Team { is_blue: true });
    let registry = Arc::new(Registry::new(NodeId(1)));
    let tree_of =
        |world: &World| registry.tree_of(&world.machine, world.machine.session(SESSION).unwrap());
    let _registration = registry.register(SESSION, 1).unwrap();
    let known = tree_of(&world).unwrap();
    assert!(Arc::ptr_eq(&known, &tree_of(&world).unwrap()));
    world.take(&Step::Map { branch: 0, row: Some((1, 3)) });
    assert_ne!(tree_of(&world), Some(known));
    world.take(&Step::Team { is_blue: false });
    assert_eq!(tree_of(&world), None);
}
