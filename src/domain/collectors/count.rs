//! Counts the sessions and topics of collectors in one state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::definition::{Collector, Condition, Counted, TopicGrouping};
use super::table::CollectorTable;
use crate::id::{Index, NodeId};
use crate::limits;
use crate::node::members::Members;
use crate::session::filter::{Filtered as _, FilteredSession, SessionFilter};
use crate::session::table::SessionTable;
use crate::topic::path::first_segments;
use crate::topic::tree::TopicTree;
use crate::views::ViewTable;

/// Text of the groups that all collectors together have on the page of a node, in bytes.
const GROUPS_BYTES_MAX: usize = 512 * 1024;
/// The longest text of a group beside the name of its collector and its labels, in bytes.
const GROUP_BYTES: usize = 64;
/// Text of a label beside its name and its value, in bytes.
const LABEL_BYTES: usize = 4;
/// Sessions or topics that are counted before the question whether to continue is asked again.
const STEP: usize = 64;

/// The parts of the state that collectors read.
#[derive(Clone, Copy)]
pub(crate) struct Countable<'a> {
    pub(crate) topics: &'a TopicTree,
    pub(crate) views: &'a ViewTable,
    pub(crate) sessions: &'a SessionTable,
    pub(crate) members: &'a Members,
}

/// What a collector has counted at a node.
#[derive(Debug, Clone)]
pub struct CollectorReading {
    pub collector: Arc<Collector>,
    /// By the values of their labels.
    pub groups: Vec<Group>,
    /// Sessions or topics that match, and whose groups are too many.
    pub left_out: u64,
}

/// One group of sessions or topics.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Group {
    /// One for each label of the collector, in its order. Empty: the session lacks the property, or no view has made the
    /// topic. A long one is cut.
    pub values: Vec<String>,
    /// How many belong to it.
    pub count: u64,
}

impl CollectorReading {
    /// Adds groups while there is room for them, in bytes of text. What belongs to the others is left out.
    fn add(&mut self, groups: impl IntoIterator<Item = Group>, room: &mut usize) {
        let labels = self.collector.labels();
        let labels_bytes: usize = labels.iter().map(|label| LABEL_BYTES + label.len()).sum();
        let line_bytes = GROUP_BYTES + written_bytes(self.collector.name()) + labels_bytes;
        let groups_max = self.collector.definition().groups_max as usize;
        for group in groups {
            let values_bytes: usize = group.values.iter().map(|value| written_bytes(value)).sum();
            let bytes = line_bytes + values_bytes;
            if self.groups.len() < groups_max && bytes <= *room {
                *room -= bytes;
                self.groups.push(group);
            } else {
                self.left_out += group.count;
            }
        }
    }

    /// The groups of an earlier reading that have no sessions any more.
    fn emptied(&self, before: &Self) -> Vec<Group> {
        let counted: BTreeSet<&Vec<String>> =
            self.groups.iter().map(|group| &group.values).collect();
        let emptied = before.groups.iter().filter(|group| !counted.contains(&group.values));
        emptied.map(|group| Group { values: group.values.clone(), count: 0 }).collect()
    }
}

/// The length of a text in quotes, where three characters are escaped.
fn written_bytes(text: &str) -> usize {
    text.len() + text.matches(['\\', '"', '\n']).count()
}

/// Counts for all collectors at the node `node`; `Machine::count_collectors` describes the arguments.
pub(crate) fn count_all<C: Fn() -> bool>(
    collectors: &CollectorTable,
    state: Countable<'_>,
    node: NodeId,
    before: &[CollectorReading],
    begin: impl Fn() -> C,
) -> Vec<CollectorReading> {
    let former = |put: Index| before.iter().find(|before| before.collector.put() == put);
    let mut room = GROUPS_BYTES_MAX;
    let mut readings: Vec<CollectorReading> = Vec::new();
    for collector in collectors.iter() {
        let continues = begin();
        let before = former(collector.put());
        readings.extend(read(collector, state, node, before, &mut room, &continues));
    }
    // Empty groups come last: they take no place from any other.
    for reading in &mut readings {
        let counted = &reading.collector.definition().counted;
        let keeps_empty = matches!(counted, Counted::Sessions { drops_empty: false, .. });
        if let Some(before) = former(reading.collector.put()).filter(|_| keeps_empty) {
            reading.add(reading.emptied(before), &mut room);
        }
        reading.groups.sort_unstable();
    }
    readings
}

/// None: the count did not end, and there are no former figures.
fn read(
    collector: &Arc<Collector>,
    state: Countable<'_>,
    node: NodeId,
    before: Option<&CollectorReading>,
    room: &mut usize,
    continues: &dyn Fn() -> bool,
) -> Option<CollectorReading> {
    let counted = match (&collector.condition, &collector.definition().counted) {
        (Condition::Sessions(filter), Counted::Sessions { by, .. }) => {
            let before = before.map(|before| before.groups.as_slice()).unwrap_or_default();
            let groups = sessions(state, node, filter, by, before, continues);
            groups.map(|groups| (groups, 0))
        }
        (Condition::Topics(_), Counted::Topics { by, .. }) => {
            topics(state, collector, *by, continues)
        }
        // The condition is made of the definition.
        _ => None,
    };
    let former = || before.map(|before| (before.groups.clone(), before.left_out));
    let (counted, left_out) = counted.or_else(former)?;
    let collector = Arc::clone(collector);
    let mut reading = CollectorReading { collector, groups: Vec::new(), left_out };
    reading.add(counted, room);
    Some(reading)
}

/// The groups of the sessions that are connected to a node: first those that were counted before. None: it is not to
/// continue.
fn sessions(
    state: Countable<'_>,
    node: NodeId,
    filter: &SessionFilter,
    by: &[String],
    before: &[Group],
    continues: &dyn Fn() -> bool,
) -> Option<Vec<Group>> {
    let mut counts = BTreeMap::<Vec<String>, u64>::new();
    if by.is_empty() {
        counts.insert(Vec::new(), 0);
    }
    for (place, session) in state.sessions.hosted_by(node).enumerate() {
        if place.is_multiple_of(STEP) && !continues() {
            return None;
        }
        let session = FilteredSession::of(session, state.members);
        if filter.matches(&session) {
            let value = |key: &String| cut(&session.property(key).unwrap_or_default()).to_owned();
            *counts.entry(by.iter().map(value).collect()).or_default() += 1;
        }
    }
    let known: BTreeSet<&Vec<String>> = before.iter().map(|group| &group.values).collect();
    let groups = counts.into_iter().map(|(values, count)| Group { values, count });
    let (mut groups, new): (Vec<Group>, Vec<Group>) =
        groups.partition(|group| known.contains(&group.values));
    groups.extend(new);
    Some(groups)
}

/// The first groups of the topics in path order, and how many topics belong to others. None: it is not to continue.
fn topics(
    state: Countable<'_>,
    collector: &Collector,
    by: TopicGrouping,
    continues: &dyn Fn() -> bool,
) -> Option<(Vec<Group>, u64)> {
    let Condition::Topics(selector) = &collector.condition else { return None };
    let groups_max = collector.definition().groups_max as usize;
    let views = state.views;
    let names: BTreeMap<u64, &str> =
        views.all().map(|(number, view)| (number, view.definition().name.as_str())).collect();
    let (mut counts, mut left_out) = (BTreeMap::<&str, u64>::new(), 0);
    if by == TopicGrouping::All {
        counts.insert("", 0);
    }
    let ranges = selector.ranges().into_iter();
    let topics = ranges.flat_map(|range| state.topics.range(range));
    for (place, topic) in topics.enumerate() {
        if place.is_multiple_of(STEP) && !continues() {
            return None;
        }
        let info = topic.info();
        if !selector.matches(&info.path) {
            continue;
        }
        let group = match by {
            TopicGrouping::All => "",
            TopicGrouping::Type => topic.topic_type().name(),
            TopicGrouping::View if info.is_reference() => {
                let view = views.holder(&info.path).and_then(|claim| names.get(&claim.view));
                view.copied().unwrap_or("")
            }
            TopicGrouping::View => "",
            TopicGrouping::Path(parts) => {
                let path = info.path.as_str();
                cut(first_segments(path, parts.into()).unwrap_or(path))
            }
        };
        let has_room = counts.len() < groups_max;
        match counts.get_mut(group) {
            Some(count) => *count += 1,
            None if has_room => {
                counts.insert(group, 1);
            }
            None => left_out += 1,
        }
    }
    let values = |group: &str| match by {
        TopicGrouping::All => Vec::new(),
        _ => vec![group.to_owned()],
    };
    let groups = counts.into_iter().map(|(group, count)| Group { values: values(group), count });
    Some((groups.collect(), left_out))
}

/// The beginning of a text, as long as the value of a label may be.
fn cut(text: &str) -> &str {
    let most = text.len().min(limits::COLLECTOR_LABEL_BYTES_MAX);
    let end = (0..=most).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
    text.get(..end).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::apply::fixture::{Fixture, NODE, ONE, TWO, opening, path, plain};
    use crate::collectors::CollectorDefinition;
    use crate::command::{
        AddTopic, CloseSession, Command, OpenSession, PutCollector, PutView, RemoveCollector,
    };
    use crate::effect::CloseReason;
    use crate::id::SessionId;
    use crate::machine::Machine;
    use crate::outcome::{Outcome, Rejection};
    use crate::topic::specification::TopicType;

    const ADMIN: SessionId = SessionId(3);

    /// With the session [`ADMIN`] beside those of [`Fixture::newest`].
    fn fixture() -> Fixture {
        let mut fixture = Fixture::newest();
        open(&mut fixture, ADMIN, "admin", NODE);
        fixture
    }

    fn open(fixture: &mut Fixture, session: SessionId, principal: &str, host: NodeId) {
        let (principal, roles) = (principal.to_owned(), vec!["ADMINISTRATOR".to_owned()]);
        let properties = BTreeMap::from([("$Principal".to_owned(), principal.clone())]);
        let open = OpenSession { principal, roles, properties, host, ..opening(session) };
        assert_eq!(fixture.cluster(Command::OpenSession(open)).0, Outcome::Session { epoch: 1 });
    }

    fn close(fixture: &mut Fixture, session: SessionId) {
        let reason = CloseReason::ByClient;
        fixture.cluster(Command::CloseSession(CloseSession { session, reason }));
    }

    fn put(fixture: &mut Fixture, name: &str, counted: Counted, groups_max: u32) -> Outcome {
        let definition = CollectorDefinition { counted, groups_max, is_exported: false };
        let put = PutCollector { name: name.to_owned(), definition };
        fixture.send(ADMIN, Command::PutCollector(put)).0
    }

    /// Without a limit of time.
    fn count(
        machine: &Machine,
        node: NodeId,
        before: &[CollectorReading],
    ) -> Vec<CollectorReading> {
        machine.count_collectors(node, before, || || true)
    }

    fn sessions(filter: &str, by: &[&str], drops_empty: bool) -> Counted {
        let by = by.iter().map(|key| (*key).to_owned()).collect();
        Counted::Sessions { filter: filter.to_owned(), by, drops_empty }
    }

    fn topics(selector: &str, by: TopicGrouping) -> Counted {
        Counted::Topics { selector: selector.to_owned(), by }
    }

    /// The figures of a collector as `value,value=count`, and what it has left out.
    fn figures(readings: &[CollectorReading], name: &str) -> (Vec<String>, u64) {
        let reading = readings.iter().find(|reading| reading.collector.name() == name).unwrap();
        let figure = |group: &Group| format!("{}={}", group.values.join(","), group.count);
        (reading.groups.iter().map(figure).collect(), reading.left_out)
    }

    fn texts(figures: &[&str], left_out: u64) -> (Vec<String>, u64) {
        (figures.iter().map(|figure| (*figure).to_owned()).collect(), left_out)
    }

    #[test]
    fn each_node_counts_its_own_sessions() {
        let mut fixture = fixture();
        for (session, principal, host) in
            [(4, "ann", NODE), (5, "ann", NODE), (6, "bob", NodeId(2))]
        {
            open(&mut fixture, SessionId(session), principal, host);
        }
        let named = "$Principal in ['ann', 'bob', 'admin']";
        put(&mut fixture, "all", sessions("all", &[], false), 5);
        put(&mut fixture, "by", sessions(named, &["$Principal", "missing"], false), 5);
        let here = count(&fixture.machine, NODE, &[]);
        assert_eq!(figures(&here, "all"), texts(&["=5"], 0));
        assert_eq!(figures(&here, "by"), texts(&["admin,=1", "ann,=2"], 0));
        let there = count(&fixture.machine, NodeId(2), &[]);
        assert_eq!(figures(&there, "all"), texts(&["=1"], 0));
        assert_eq!(figures(&there, "by"), texts(&["bob,=1"], 0));
        let nowhere = count(&fixture.machine, NodeId(9), &[]);
        assert_eq!(figures(&nowhere, "all"), texts(&["=0"], 0));
        assert_eq!(figures(&nowhere, "by"), texts(&[], 0));
    }

    #[test]
    fn groups_keep_their_places_and_empty_ones_stay_while_there_is_room() {
        let mut fixture = fixture();
        for session in [ONE, TWO] {
            close(&mut fixture, session);
        }
        open(&mut fixture, SessionId(5), "ann", NODE);
        let by = ["$Principal"];
        put(&mut fixture, "kept", sessions("all", &by, false), 2);
        put(&mut fixture, "dropped", sessions("all", &by, true), 2);
        let before = count(&fixture.machine, NODE, &[]);
        assert_eq!(figures(&before, "kept"), texts(&["admin=1", "ann=1"], 0));
        open(&mut fixture, SessionId(6), "aaron", NODE);
        let now = count(&fixture.machine, NODE, &before);
        assert_eq!(figures(&now, "kept"), texts(&["admin=1", "ann=1"], 1));
        assert_eq!(figures(&now, "dropped"), texts(&["admin=1", "ann=1"], 1));
        // The group that is empty now makes room for the one that was left out.
        close(&mut fixture, SessionId(5));
        let later = count(&fixture.machine, NODE, &now);
        assert_eq!(figures(&later, "kept"), texts(&["aaron=1", "admin=1"], 0));
        assert_eq!(figures(&later, "dropped"), texts(&["aaron=1", "admin=1"], 0));
        close(&mut fixture, SessionId(6));
        let last = count(&fixture.machine, NODE, &later);
        assert_eq!(figures(&last, "kept"), texts(&["aaron=0", "admin=1"], 0));
        assert_eq!(figures(&last, "dropped"), texts(&["admin=1"], 0));
        // A collector that was put again begins anew.
        put(&mut fixture, "kept", sessions("all ", &by, false), 2);
        let anew = count(&fixture.machine, NODE, &last);
        assert_eq!(figures(&anew, "kept"), texts(&["admin=1"], 0));
    }

    #[test]
    fn a_count_that_takes_too_long_leaves_the_former_figures() {
        let mut fixture = fixture();
        put(&mut fixture, "sessions", sessions("all", &[], false), 1);
        put(&mut fixture, "topics", topics("?.*//", TopicGrouping::All), 1);
        let before = count(&fixture.machine, NODE, &[]);
        open(&mut fixture, SessionId(5), "ann", NODE);
        for number in 0..=STEP {
            fixture.add(&format!("a/{number}"), plain(TopicType::String));
        }
        put(&mut fixture, "new", topics("?a//", TopicGrouping::All), 1);
        // Each collector may begin, and is not to continue after the first step.
        let once = || {
            let asked = Cell::new(false);
            move || !asked.replace(true)
        };
        let readings = fixture.machine.count_collectors(NODE, &before, once);
        assert_eq!(figures(&readings, "sessions"), texts(&["=4"], 0));
        assert_eq!(figures(&readings, "topics"), texts(&["=0"], 0));
        assert_eq!(readings.len(), 2, "a new one has no figures");
        let readings = count(&fixture.machine, NODE, &readings);
        assert_eq!(figures(&readings, "topics"), texts(&["=65"], 0));
        assert_eq!(figures(&readings, "new"), texts(&["=65"], 0));
    }

    #[test]
    fn topics_are_counted_by_type_view_and_path() {
        let mut fixture = fixture();
        for path in ["a", "a/b", "a/b/c", "a/b/d", "a/e", "x"] {
            fixture.add(path, plain(TopicType::String));
        }
        fixture.add("a/j", plain(TopicType::Json));
        let specification = "map ?a/ to v/<path(1)>".to_owned();
        let view = PutView { name: "view".to_owned(), specification };
        assert_eq!(fixture.send(ADMIN, Command::PutView(view)).0, Outcome::Done);
        for (name, by) in [
            ("all", TopicGrouping::All),
            ("type", TopicGrouping::Type),
            ("view", TopicGrouping::View),
            ("path", TopicGrouping::Path(2)),
        ] {
            let selector = if by == TopicGrouping::View { "?.*//" } else { "?a//" };
            assert_eq!(put(&mut fixture, name, topics(selector, by), 3), Outcome::Done);
        }
        let none = topics("?none//", TopicGrouping::Type);
        put(&mut fixture, "none", none, 3);
        for node in [NODE, NodeId(2)] {
            let readings = count(&fixture.machine, node, &[]);
            assert_eq!(figures(&readings, "all"), texts(&["=6"], 0));
            assert_eq!(figures(&readings, "type"), texts(&["json=1", "string=5"], 0));
            assert_eq!(figures(&readings, "view"), texts(&["=7", "view=5"], 0));
            assert_eq!(figures(&readings, "path"), texts(&["a=1", "a/b=3", "a/e=1"], 1));
            assert_eq!(figures(&readings, "none"), texts(&[], 0));
        }
    }

    #[test]
    fn collectors_are_bounded_and_named() {
        let mut fixture = fixture();
        let all = || topics("?.*//", TopicGrouping::All);
        for number in 0..limits::COLLECTORS_MAX {
            assert_eq!(put(&mut fixture, &number.to_string(), all(), 1), Outcome::Done);
        }
        let full = Outcome::Rejected(Rejection::TooMany);
        assert_eq!(put(&mut fixture, "more", all(), 1), full);
        assert_eq!(put(&mut fixture, "0", all(), 1), Outcome::Unchanged);
        assert_eq!(put(&mut fixture, "0", all(), 2), Outcome::Done);
        let remove =
            |name: &str| Command::RemoveCollector(RemoveCollector { name: name.to_owned() });
        assert_eq!(fixture.send(ADMIN, remove("0")).0, Outcome::Done);
        assert_eq!(fixture.send(ADMIN, remove("0")).0, Outcome::Unchanged);
        assert_eq!(put(&mut fixture, "more", all(), 1), Outcome::Done);
        let illegal = Outcome::Rejected(Rejection::InvalidCollector);
        assert_eq!(put(&mut fixture, "1", all(), limits::COLLECTOR_GROUPS_MAX + 1), illegal);
        assert_eq!(put(&mut fixture, "1", topics("?(", TopicGrouping::All), 1), illegal);
        assert_eq!(put(&mut fixture, "1", sessions("Team is", &[], false), 1), illegal);
        let table = fixture.machine.configuration().collectors();
        assert_eq!(table.iter().count(), limits::COLLECTORS_MAX);
        let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
        assert!(restored.to_records().eq(fixture.machine.to_records()));
        let names = |machine: &Machine| -> Vec<String> {
            let collectors = machine.configuration().collectors().iter();
            collectors.map(|collector| collector.name().to_owned()).collect()
        };
        assert_eq!(names(&restored), names(&fixture.machine));
    }

    #[test]
    fn groups_are_bounded_in_bytes() {
        let mut fixture = fixture();
        let long = "é".repeat(limits::COLLECTOR_LABEL_BYTES_MAX);
        let add = |number| {
            let (path, specification) =
                (path(&format!("{number:04}{long}")), plain(TopicType::String));
            Command::AddTopic(AddTopic { path, specification })
        };
        fixture.send_all(ADMIN, (0..limits::COLLECTOR_GROUPS_MAX).map(add));
        for name in ["a", "b", "c"] {
            let by_path = topics("?.*//", TopicGrouping::Path(1));
            put(&mut fixture, name, by_path, limits::COLLECTOR_GROUPS_MAX);
        }
        let readings = count(&fixture.machine, NODE, &[]);
        let counted: Vec<_> = readings.iter().map(|reading| reading.groups.len()).collect();
        let labels = "a".len() + "path".len() + LABEL_BYTES;
        let bytes = GROUP_BYTES + labels + limits::COLLECTOR_LABEL_BYTES_MAX;
        assert_eq!(counted[0], limits::COLLECTOR_GROUPS_MAX as usize);
        assert_eq!(counted.iter().sum::<usize>(), GROUPS_BYTES_MAX / bytes);
        for reading in &readings {
            let all = reading.groups.len() as u64 + reading.left_out;
            assert_eq!(all, u64::from(limits::COLLECTOR_GROUPS_MAX));
        }
    }
}
