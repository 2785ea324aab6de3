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
