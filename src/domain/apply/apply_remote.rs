//! Apply one step of the link to a remote server: changes of its topics, and how far they have been copied.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::add_topic;
use super::publish::{Publication, check_value, publish_with};
use crate::command::archive::{Packed, SpecificationV1, StoredCommand, ValueV1, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::{Index, Lineage, Position, SessionId, TopicId};
use crate::limits::Limit;
use crate::outcome::{Outcome, Rejection};
use crate::security::authorizer::{Authorizer, Denied};
use crate::session::table::SessionTable;
use crate::topic::headers::Headers;
use crate::topic::path::TopicPath;
use crate::topic::specification::Specification;
use crate::topic::tree::TopicTree;
use crate::topic::tree::remotes::{SourcePosition, TOPICS_MAX};
use crate::topic::update_options::UpdateOptions;
use crate::topic::value::TypedValue;

/// One step of the link to a remote server. It is applied only if it is the next one of the newest run of the link: a
/// leader that continues the link of another one, or sends a step again, changes nothing twice.
#[derive(Debug, Clone, PartialEq)]
pub struct ApplyRemote {
    pub name: String,
    /// The command that has put its definition.
    pub put: Index,
    /// Its number, as [`Remote::steps`](crate::topic::tree::remotes::Remote::steps) counts them, or
    /// [`BEGIN`](Self::BEGIN).
    pub step: u64,
    /// How far its topics are copied after this step; none: its present topics have not all been copied.
    pub position: Option<SourcePosition>,
    /// In order, at most `PAGE_ITEMS_MAX`. Each topic is set once: clients distinguish the values of a topic by their
    /// commands.
    pub changes: Vec<RemoteChange>,
}

/// A change of a copied topic.
#[derive(Debug, Clone, PartialEq)]
pub enum RemoteChange {
    /// The topic is there.
    Add {
        path: TopicPath,
        /// Its type and properties.
        specification: Specification,
        /// It has no value: if the topic has one, it is another topic.
        is_empty: bool,
    },
    /// The topic has another value.
    Set {
        path: TopicPath,
        value: TypedValue,
        /// How it is published.
        options: UpdateOptions,
    },
    /// The topic is gone.
    Remove { path: TopicPath },
}

#[derive(Archive, Serialize)]
struct ApplyRemoteV1 {
    name: String,
    put: u64,
    step: u64,
    position: Option<SourcePositionV1>,
    changes: Vec<RemoteChangeV1>,
}

#[derive(Archive, Serialize)]
struct SourcePositionV1 {
    lineage: u64,
    index: u64,
    ordinal: u32,
}

/// With a specification the topic is added, with a value it is set, with neither it is removed.
#[derive(Archive, Serialize)]
struct RemoteChangeV1 {
    path: String,
    /// 1 empty, 2 always, 4 transient.
    flags: u8,
    specification: Option<SpecificationV1>,
    value: Option<ValueV1>,
    headers: Vec<u8>,
}

const IS_EMPTY: u8 = 1;
const ALWAYS: u8 = 2;
const TRANSIENT: u8 = 4;

impl RemoteChange {
    /// The topic that it changes.
    #[must_use]
    pub fn path(&self) -> &TopicPath {
        match self {
            Self::Add { path, .. } | Self::Set { path, .. } | Self::Remove { path } => path,
        }
    }
}

impl RemoteChangeV1 {
    fn of(change: &RemoteChange) -> Self {
        let path = change.path().to_string();
        let (specification, value, headers) = (None, None, Vec::new());
        let removal = Self { path, flags: 0, specification, value, headers };
        match change {
            RemoteChange::Remove { .. } => removal,
            RemoteChange::Add { specification, is_empty, .. } => {
                let flags = if *is_empty { IS_EMPTY } else { 0 };
                let specification = Some(SpecificationV1::of(specification));
                Self { flags, specification, ..removal }
            }
            RemoteChange::Set { value, options, .. } => {
                let always = if options.always { ALWAYS } else { 0 };
                let flags = always | if options.transient { TRANSIENT } else { 0 };
                let headers = options.headers.as_bytes().to_vec();
                Self { flags, value: Some(ValueV1::of(value)), headers, ..removal }
            }
        }
    }
}

impl ArchivedRemoteChangeV1 {
    fn read(&self, bytes: &Bytes) -> Result<RemoteChange, CommandError> {
        let path = TopicPath::parse(&self.path)?;
        let is_set = |flag| self.flags & flag != 0;
        Ok(match (self.specification.as_ref(), self.value.as_ref()) {
            (None, None) => RemoteChange::Remove { path },
            (Some(specification), None) => {
                let specification = specification.read()?;
                RemoteChange::Add { path, specification, is_empty: is_set(IS_EMPTY) }
            }
            (None, Some(value)) => {
                let headers = Headers::from_bytes(&self.headers);
                let headers = headers.map_err(|error| CommandError::Options(error.into()))?;
                let (always, transient) = (is_set(ALWAYS), is_set(TRANSIENT));
                let options = UpdateOptions { always, transient, headers };
                RemoteChange::Set { path, value: value.read(bytes)?, options }
            }
            (Some(_), Some(_)) => return Err(CommandError::Malformed),
        })
    }
}

impl StoredCommand for ApplyRemote {
    fn write(&self) -> Packed {
        let position = self.position.map(|at| SourcePositionV1 {
            lineage: at.lineage.0,
            index: at.position.index.0,
            ordinal: at.position.ordinal,
        });
        let changes = self.changes.iter().map(RemoteChangeV1::of).collect();
        let (name, put, step) = (self.name.clone(), self.put.0, self.step);
        pack(1, &ApplyRemoteV1 { name, put, step, position, changes })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedApplyRemoteV1 = access(bytes)?;
        let position = archive.position.as_ref().map(|at| {
            let (index, ordinal) = (Index(at.index.to_native()), at.ordinal.to_native());
            let lineage = Lineage(at.lineage.to_native());
            SourcePosition { lineage, position: Position { index, ordinal } }
        });
        let changes = archive.changes.iter().map(|change| change.read(bytes));
        Ok(Self {
            name: archive.name.to_string(),
            put: Index(archive.put.to_native()),
            step: archive.step.to_native(),
            position,
            changes: changes.collect::<Result<_, _>>()?,
        })
    }

    fn sample() -> Self {
        let (path, specification) = (samples::path(), samples::specification());
        let headers = Headers::new([("unit", "m")]).expect("the headers are legal");
        let options = UpdateOptions { always: true, transient: true, headers };
        let position = Position { index: Index::new(78, 3), ordinal: 2 };
        Self {
            name: "paris".to_owned(),
            put: Index::new(9, 1),
            step: 5,
            position: Some(SourcePosition { lineage: Lineage(0x11), position }),
            changes: vec![
                RemoteChange::Add { path: path.clone(), specification, is_empty: true },
                RemoteChange::Set { path: path.clone(), value: samples::value(), options },
                RemoteChange::Remove { path },
            ],
        }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let path = TopicPath::parse(&choices.text(&["r/a", "r/a/b", "z/a", "a"]));
        let path = path.expect("the paths are legal");
        let is_empty = choices.one_in(2);
        let specification = choices.specification();
        let options = UpdateOptions { always: choices.one_in(2), ..UpdateOptions::default() };
        Self {
            name: choices.text(&["r", "s", "t"]),
            put: Index::new(u64::from(choices.byte()), 0),
            step: match choices.below(4) {
                3 => Self::BEGIN,
                step => u64::from(step),
            },
            position: None,
            changes: vec![
                RemoteChange::Add { path: path.clone(), specification, is_empty },
                RemoteChange::Set { path, value: choices.value(), options },
            ],
        }
    }
}

impl CommandRules for ApplyRemote {
    const SENDER: Sender = Sender::Cluster;

    fn target(&self) -> Target<'_> {
        Target::Copies(&self.changes)
    }

    fn authorize(&self, _: &Authorizer<'_>) -> Result<(), Denied> {
        // No session sends it or asks for it.
        Ok(())
    }

    fn describe(&self, _: &TopicTree) -> String {
        let Self { name, step, changes, .. } = self;
        match *step {
            Self::BEGIN => format!("begin to run the link to the remote server {name}"),
            _ => format!("step {step} of the remote server {name}: {} changes", changes.len()),
        }
    }
}

impl ApplyRemote {
    /// The step with which a run of the link begins. It changes no topic, and the steps after it are numbered from its own
    /// index. So steps of earlier runs, which may still be on their way, are not applied any more: they were proposed when
    /// the beginning of their run had been applied, and the indices of later entries are higher than all their numbers.
    pub const BEGIN: u64 = u64::MAX;

    pub(crate) fn apply(
        self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let Self { name, put, step, position, changes } = self;
        let remote = topics.remotes().get(&name).filter(|one| !one.is_leaving && one.put == put);
        let remote = remote.ok_or(Rejection::RemoteMoved)?;
        if step == Self::BEGIN {
            topics.remotes_mut().begin(&name, context.index.0);
            return Ok(Outcome::Done);
        }
        if remote.steps != step {
            return Err(Rejection::RemoteMoved);
        }
        let (branch, mut count) = (&remote.definition.branch, remote.topics);
        let is_legal = |change: &RemoteChange| {
            let path = change.path();
            // The other cluster removes the topic, and this one follows.
            let has_policy = matches!(change, RemoteChange::Add { specification, .. } if specification.removal().is_some());
            path.is_in_branch(branch) && path != branch && !has_policy
        };
        if !changes.iter().all(is_legal) {
            return Err(Rejection::InvalidRemote);
        }
        let is_more = |change: &&RemoteChange| matches!(change, RemoteChange::Add { path, .. } if topics.written_at(path).is_none());
        let most = count + changes.iter().filter(is_more).count();
        Limit::RequestItems.check(changes.len())?;
        Limit::RemoteTopics.check_at(most, TOPICS_MAX as u64)?;
        for change in changes {
            match change {
                RemoteChange::Add { path, specification, is_empty } => {
                    if let Some(topic) = topics.written_at(&path) {
                        let is_same = *topic.info().specification == specification;
                        if is_same && !(is_empty && topic.value().is_some()) {
                            continue;
                        }
                        let id = topic.info().id;
                        count -= usize::from(remove(topics, id, effects));
                    }
                    add_topic::add(topics, sessions, path, specification, context, effects)?;
                    count += 1;
                }
                RemoteChange::Set { path, value, options } => {
                    // A value that does not fit the topic cannot come from its source.
                    let topic = topics.written_at(&path).map(|topic| topic.info());
                    let topic = topic.filter(|it| check_value(&it.specification, &value).is_ok());
                    if let Some(id) = topic.map(|topic| topic.id) {
                        let (value, options) = (&value, &options);
                        let update = Publication { id, value, through_stream: false, options };
                        publish_with(topics, sessions, context, effects, update);
                    }
                }
                RemoteChange::Remove { path } => {
                    if let Some(id) = topics.written_at(&path).map(|topic| topic.info().id) {
                        count -= usize::from(remove(topics, id, effects));
                    }
                }
            }
        }
        topics.remotes_mut().advance(&name, position, count);
        Ok(Outcome::Done)
    }
}

/// Removes a topic; whether it was there.
fn remove(topics: &mut TopicTree, id: TopicId, effects: &mut Effects<'_>) -> bool {
    let removed = topics.remove(id);
    let is_removed = removed.is_some();
    removed.into_iter().for_each(|info| effects.push(Effect::TopicRemoved(info)));
    is_removed
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::apply::fixture::{
        Fixture, ONE, TWO, opening, path, plain, set, string, update, with,
    };
    use crate::command::{
        AddTopic, Command, OpenSession, PutRemote, PutView, RemoveRemote, RemoveTopics,
    };
    use crate::limits::PAGE_ITEMS_MAX;
    use crate::machine::{Machine, invariants};
    use crate::topic::specification::TopicType;

    /// A cluster that copies `paris` to `r/p`.
    fn fixture() -> (Fixture, Index) {
        let mut fixture = Fixture::new();
        let mut definition = PutRemote::sample().definition;
        definition.branch = path("r/p");
        let put = Command::PutRemote(PutRemote { definition });
        assert_eq!(fixture.send(ONE, put.clone()).0, Outcome::Done);
        let index = Index::new(fixture.entry, 0);
        assert_eq!(fixture.send(TWO, put).0, Outcome::Unchanged);
        (fixture, index)
    }

    fn add(at: &str, is_empty: bool) -> RemoteChange {
        RemoteChange::Add { path: path(at), specification: plain(TopicType::String), is_empty }
    }

    fn value(at: &str, text: &str) -> RemoteChange {
        let (value, options) = (string(text), UpdateOptions::default());
        RemoteChange::Set { path: path(at), value, options }
    }

    fn step(put: Index, step: u64, at: u64, changes: Vec<RemoteChange>) -> Command {
        let position = Position { index: Index::new(at, 0), ordinal: 0 };
        let position = (at > 0).then_some(SourcePosition { lineage: Lineage(7), position });
        Command::ApplyRemote(ApplyRemote { name: "paris".to_owned(), put, step, position, changes })
    }

    fn rejected(fixture: &mut Fixture, command: Command) -> Rejection {
        let before = fixture.machine.topics().hash();
        let Outcome::Rejected(reason) = fixture.cluster(command).0 else { panic!() };
        assert_eq!(fixture.machine.topics().hash(), before, "a rejection leaves no trace");
        reason
    }

    #[test]
    fn a_step_is_applied_once_and_only_after_the_one_before() {
        let (mut fixture, put) = fixture();
        let first = step(put, 0, 5, vec![add("r/p/a", true), value("r/p/a", "1")]);
        let (outcome, effects) = fixture.cluster(first.clone());
        assert_eq!(outcome, Outcome::Done);
        assert!(matches!(effects[..], [Effect::TopicAdded(_), Effect::Value { .. }]));
        assert_eq!(rejected(&mut fixture, first), Rejection::RemoteMoved, "sent again");
        let third = step(put, 2, 7, vec![value("r/p/a", "3")]);
        assert_eq!(rejected(&mut fixture, third.clone()), Rejection::RemoteMoved, "too early");
        let other = step(Index::new(1, 0), 1, 6, vec![]);
        assert_eq!(rejected(&mut fixture, other), Rejection::RemoteMoved, "of another definition");
        fixture.cluster(step(put, 1, 6, vec![value("r/p/a", "2")]));
        assert_eq!(fixture.cluster(third).0, Outcome::Done);
        let topic = fixture.machine.topic_at(&path("r/p/a")).unwrap().info().id;
        assert_eq!(fixture.text(topic).as_deref(), Some("3"));
        let remote = fixture.machine.topics().remotes().get("paris").unwrap();
        assert_eq!((remote.steps, remote.topics, remote.resets), (3, 1, 0));
        assert_eq!(remote.position.unwrap().position.index, Index::new(7, 0));
        fixture.cluster(step(put, 3, 0, vec![]));
        let remote = fixture.machine.topics().remotes().get("paris").unwrap();
        assert_eq!((remote.position, remote.resets), (None, 1));
    }

    #[test]
    fn steps_of_an_earlier_run_are_not_applied() {
        let (mut fixture, put) = fixture();
        let begin = |fixture: &mut Fixture| {
            let begin = step(put, ApplyRemote::BEGIN, 0, vec![]);
            assert_eq!(fixture.cluster(begin).0, Outcome::Done);
            Index::new(fixture.entry, 0).0
        };
        let first = begin(&mut fixture);
        fixture.cluster(step(put, first, 5, vec![add("r/p/a", true), value("r/p/a", "1")]));
        let second = begin(&mut fixture);
        let remote = fixture.machine.topics().remotes().get("paris").unwrap();
        assert_eq!((remote.steps, remote.topics, remote.resets), (second, 1, 0));
        assert_eq!(remote.position.unwrap().position.index, Index::new(5, 0));
        for late in [0, first, first + 1, first + 2] {
            let late = step(put, late, 6, vec![value("r/p/a", "late")]);
            assert_eq!(rejected(&mut fixture, late), Rejection::RemoteMoved);
        }
        let next = step(put, second, 6, vec![value("r/p/a", "2")]);
        assert_eq!(fixture.cluster(next).0, Outcome::Done);
    }

    #[test]
    fn a_topic_with_another_specification_or_without_its_value_is_another_one() {
        let (mut fixture, put) = fixture();
        fixture.cluster(step(put, 0, 1, vec![add("r/p/a", true), value("r/p/a", "1")]));
        let id = |fixture: &Fixture| fixture.machine.topic_at(&path("r/p/a")).unwrap().info().id;
        let first = id(&fixture);
        assert!(fixture.cluster(step(put, 1, 2, vec![add("r/p/a", false)])).1.is_empty());
        assert_eq!(id(&fixture), first);
        let (_, effects) = fixture.cluster(step(put, 2, 3, vec![add("r/p/a", true)]));
        assert!(matches!(effects[..], [Effect::TopicRemoved(_), Effect::TopicAdded(_)]));
        assert_ne!(id(&fixture), first);
        let specification = plain(TopicType::Json);
        let json = RemoteChange::Add { path: path("r/p/a"), specification, is_empty: false };
        fixture.cluster(step(put, 3, 4, vec![json, value("r/p/a", "no JSON topic takes it")]));
        let topic = fixture.machine.topic_at(&path("r/p/a")).unwrap();
        assert_eq!((topic.topic_type(), topic.value()), (TopicType::Json, None));
    }

    #[test]
    fn a_link_writes_in_its_branch_only_and_is_bounded() {
        let (mut fixture, put) = fixture();
        for foreign in ["r/p", "r/q", "r", "a"] {
            let foreign = step(put, 0, 1, vec![add("r/p/a", true), add(foreign, true)]);
            assert_eq!(rejected(&mut fixture, foreign), Rejection::InvalidRemote);
        }
        let specification = with(TopicType::String, &[("REMOVAL", "when no updates for 1m")]);
        let policy = RemoteChange::Add { path: path("r/p/a"), specification, is_empty: true };
        assert_eq!(rejected(&mut fixture, step(put, 0, 1, vec![policy])), Rejection::InvalidRemote);
        let topics = |count: usize| -> Vec<RemoteChange> {
            (0..count).map(|at| add(&format!("r/p/{at}"), true)).collect()
        };
        let over = step(put, 0, 1, topics(TOPICS_MAX + 1));
        assert_eq!(rejected(&mut fixture, over), Rejection::TooMany);
        assert_eq!(fixture.cluster(step(put, 0, 1, topics(TOPICS_MAX))).0, Outcome::Done);
        // What is there takes no room.
        assert_eq!(fixture.cluster(step(put, 1, 2, topics(TOPICS_MAX))).0, Outcome::Done);
        let one_more = step(put, 2, 3, vec![add("r/p/x", true)]);
        assert_eq!(rejected(&mut fixture, one_more), Rejection::TooMany);
        let many = (0..=PAGE_ITEMS_MAX).map(|_| value("r/p/0", "x")).collect();
        assert_eq!(rejected(&mut fixture, step(put, 2, 3, many)), Rejection::TooMany);
    }

    #[test]
    fn clients_do_not_write_in_the_branch() {
        let (mut fixture, put) = fixture();
        fixture.cluster(step(put, 0, 1, vec![add("r/p/a", true), value("r/p/a", "1")]));
        let topic = fixture.machine.topic_at(&path("r/p/a")).unwrap().info().id;
        let new = AddTopic { path: path("r/p/b"), specification: plain(TopicType::String) };
        for command in [update(topic, "x"), set("r/p/a", string("x")), Command::AddTopic(new)] {
            let outcome = fixture.send(ONE, command).0;
            assert_eq!(outcome, Outcome::Rejected(Rejection::RemoteTopic));
        }
        fixture.add("r/q", plain(TopicType::String));
        let all = RemoveTopics { selector: "?r//".to_owned(), from: None };
        let (roles, session) = (vec!["TOPIC_CONTROL".to_owned()], SessionId(4));
        fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(session) }));
        let (outcome, _) = fixture.send(session, Command::RemoveTopics(all));
        assert_eq!(outcome, Outcome::Removed { count: 1, next: None });
        assert_eq!(fixture.paths(), ["r/p/a"]);
        // Another definition needs a free branch.
        let mut definition = PutRemote::sample().definition;
        (definition.name, definition.branch) = ("rome".to_owned(), path("r"));
        let taken = fixture.send(ONE, Command::PutRemote(PutRemote { definition })).0;
        assert_eq!(taken, Outcome::Rejected(Rejection::RemoteBranchTaken));
    }

    #[test]
    fn views_follow_copied_topics() {
        let (mut fixture, put) = fixture();
        let specification = "map ?r/p// to local/<path(2)>".to_owned();
        let view = PutView { name: "v".to_owned(), specification };
        let (roles, session) = (vec!["ADMINISTRATOR".to_owned()], SessionId(4));
        fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(session) }));
        assert_eq!(fixture.send(session, Command::PutView(view)).0, Outcome::Done);
        fixture.cluster(step(put, 0, 1, vec![add("r/p/a", true), value("r/p/a", "1")]));
        let reference = fixture.machine.topic_at(&path("local/a")).unwrap().info().id;
        assert_eq!(fixture.text(reference).as_deref(), Some("1"));
        fixture.cluster(step(put, 1, 2, vec![RemoteChange::Remove { path: path("r/p/a") }]));
        assert_eq!(fixture.paths(), [""; 0]);
    }

    #[test]
    fn reference_topics_do_not_take_a_branch_and_give_way_to_copies() {
        let mut fixture = Fixture::new();
        let specification = "map ?x// to r/p/<path(1)>".to_owned();
        let view = PutView { name: "v".to_owned(), specification };
        let (roles, session) = (vec!["ADMINISTRATOR".to_owned()], SessionId(4));
        fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(session) }));
        assert_eq!(fixture.send(session, Command::PutView(view)).0, Outcome::Done);
        fixture.add("x/a", plain(TopicType::String));
        assert_eq!(fixture.paths(), ["r/p/a", "x/a"]);
        let mut definition = PutRemote::sample().definition;
        definition.branch = path("r/p");
        let put = Command::PutRemote(PutRemote { definition });
        assert_eq!(fixture.send(ONE, put).0, Outcome::Done);
        let put = Index::new(fixture.entry, 0);
        fixture.cluster(step(put, 0, 1, vec![add("r/p/a", true), value("r/p/a", "1")]));
        assert_eq!(fixture.paths(), ["r/p/a", "x/a"]);
        let copy = fixture.machine.topic_at(&path("r/p/a")).unwrap().info().clone();
        assert!(!copy.is_reference());
        assert_eq!(fixture.text(copy.id).as_deref(), Some("1"));
    }

    #[test]
    fn a_remote_server_is_removed_with_its_topics_and_comes_back_from_a_snapshot() {
        let (mut fixture, put) = fixture();
        fixture.cluster(step(put, 0, 1, vec![add("r/p/a", true), add("r/p/b", true)]));
        fixture.add("r/q", plain(TopicType::String));
        let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
        assert_eq!(invariants::check(&restored), Ok(()));
        assert!(restored.to_records().eq(fixture.machine.to_records()));
        let remote = |machine: &Machine| machine.topics().remotes().get("paris").cloned();
        assert_eq!(remote(&restored), remote(&fixture.machine));
        let remove = RemoveRemote { name: "paris".to_owned(), from: None };
        // A late one of the leader, for an earlier remote server of this name.
        let late = fixture.cluster(Command::RemoveRemote(remove.clone()));
        assert_eq!(late, (Outcome::Unchanged, vec![]));
        let (outcome, effects) = fixture.send(ONE, Command::RemoveRemote(remove.clone()));
        assert_eq!((outcome, effects.len()), (Outcome::Done, 2));
        assert!(fixture.machine.topics().remotes().is_empty());
        assert_eq!(fixture.paths(), ["r/q"]);
        assert_eq!(fixture.cluster(Command::RemoveRemote(remove)).0, Outcome::Unchanged);
        assert_eq!(rejected(&mut fixture, step(put, 1, 2, vec![])), Rejection::RemoteMoved);
    }

    /// The fixture checks the invariants after each command.
    #[test]
    fn random_steps_keep_the_invariants() {
        let (mut state, mut reached) = (7_u64, BTreeSet::new());
        for _ in 0..20 {
            let bytes = std::iter::repeat_with(|| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (state >> 56) as u8
            });
            let input: Vec<u8> = bytes.take(1_000).collect();
            let mut choices = Choices::of(&input);
            let mut fixture = Fixture::new();
            while !choices.have_run_out() {
                let command = match choices.below(8) {
                    0 => Command::PutRemote(PutRemote::draw(&mut choices, ONE)),
                    1 => Command::RemoveRemote(RemoveRemote::draw(&mut choices, ONE)),
                    2 => Command::AddTopic(AddTopic::draw(&mut choices, ONE)),
                    _ => {
                        let mut apply = ApplyRemote::draw(&mut choices, SessionId::CLUSTER);
                        let remote = fixture.machine.topics().remotes().get(&apply.name);
                        if let Some(remote) = remote {
                            (apply.put, apply.step) = (remote.put, remote.steps);
                        }
                        Command::ApplyRemote(apply)
                    }
                };
                let (outcome, _) = match command.sender() {
                    Sender::Cluster => fixture.cluster(command),
                    Sender::Session | Sender::Either => fixture.send(ONE, command),
                };
                if let Outcome::Rejected(reason) = outcome {
                    reached.insert(reason.code());
                }
            }
            let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
            assert!(restored.to_records().eq(fixture.machine.to_records()));
        }
        for reason in [
            Rejection::InvalidRemote,
            Rejection::RemoteBranchTaken,
            Rejection::RemoteTopic,
            Rejection::RemoteMoved,
        ] {
            assert!(reached.contains(&reason.code()), "{reason:?}");
        }
    }
}
