//! What views do with a topic, and what a view would do.

use std::sync::Arc;

use imbl::OrdMap;

use super::derive::{comparison_work, read};
use super::map::{Missing, Work};
use super::specification::ViewSpecification;
use super::table::{Progress, View, ViewDefinition, ViewTable};
use super::timing::Reading;
use crate::id::Index;
use crate::security::permission::PathPermission;
use crate::security::rights::Rights;
use crate::topic::path::TopicPath;
use crate::topic::record::Topic;
use crate::topic::tree::TopicTree;
use crate::topic::value::to_json;
use crate::work::Work as CommandWork;

/// What views do at a path.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Explanation {
    /// A topic is there that clients write: it comes before those of views.
    pub is_written: bool,
    /// The views that want the path. The first one has it, unless there is a topic that clients write.
    pub wanted_by: Vec<Claimant>,
    /// What the views that select the path make of the topic there.
    pub made: Vec<Made>,
}

/// A view that wants a path for a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claimant {
    pub view: String,
    pub source: TopicPath,
}

/// What a view makes of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Made {
    pub view: String,
    /// The reference topics, and whether another topic has the path of each; or why there is none.
    pub topics: Result<Vec<(TopicPath, bool)>, Missing>,
}

/// What a view would make of the present topics.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Preview {
    /// Topics that it selects.
    pub sources: usize,
    pub references: usize,
    /// Some of them.
    pub topics: Vec<PreviewedTopic>,
    /// The first source without a reference topic, and the reason.
    pub missing: Option<(TopicPath, Missing)>,
    /// There are more topics than were looked at.
    pub is_cut: bool,
}

/// A reference topic that a view would make.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreviewedTopic {
    pub path: TopicPath,
    pub source: TopicPath,
    /// Its value as JSON, or the beginning of a long one.
    pub value: String,
}

/// Topics that a preview looks at.
const VISITS_MAX: usize = 200_000;
/// What one explanation or preview reads and copies, in bytes; it ends with the view or topic that exceeds it.
const ANSWER_WORK_MAX: usize = 128 * 1024 * 1024;
/// Letters of a value that a preview shows.
const SHOWN_MAX: usize = 400;

impl ViewTable {
    /// What the views do at a path, without sources that may not be read by `rights`. Of claims, views and their reference
    /// topics it lists at most `limit` each.
    #[must_use]
    pub fn explain(
        &self,
        topics: &TopicTree,
        path: &TopicPath,
        rights: &Rights,
        limit: usize,
        command: CommandWork,
    ) -> Explanation {
        let name = |number| self.get(number).map(|view| view.definition.name.clone());
        let may_read = |source: &TopicPath| rights.may(PathPermission::ReadTopic, source.as_str());
        let wanted_by = self.claims(path).filter(|claim| may_read(&claim.source));
        let wanted_by = wanted_by.filter_map(|claim| {
            Some(Claimant { view: name(claim.view)?, source: claim.source.clone() })
        });
        let (mut made, mut done, mut room) = (Vec::new(), 0, limit);
        let topic = topics.at(path);
        for number in self.selectors.compare(path) {
            let Some(view) = self.get(number) else { continue };
            if made.len() == limit || done > ANSWER_WORK_MAX {
                break;
            }
            let reading = reading_of(topics, view, path, topic, command, &mut done);
            let has = |place: &TopicPath| {
                let holder = self.holder(place);
                holder.is_some_and(|claim| claim.view == number && claim.source == *path)
                    && topics.at(place).is_some_and(|topic| topic.info().is_reference())
            };
            let listed = reading.map(|reading| {
                let places = reading.topics.into_iter().take(room).map(|mapped| mapped.path);
                places.map(|place| (place.clone(), has(&place))).collect::<Vec<_>>()
            });
            room -= listed.as_ref().map_or(0, Vec::len);
            made.push(Made { view: view.definition.name.clone(), topics: listed });
        }
        Explanation {
            is_written: topics.written_at(path).is_some(),
            wanted_by: wanted_by.take(limit).collect(),
            made,
        }
    }
}

/// What a view makes of a source, or why it makes nothing: also because apply does not compare it with the selector.
/// Adds its work to `done`.
fn reading_of(
    topics: &TopicTree,
    view: &View,
    source: &TopicPath,
    topic: Option<&Topic>,
    command: CommandWork,
    done: &mut usize,
) -> Result<Reading, Missing> {
    let selector = view.definition.specification.selector();
    comparison_work(selector, source, command).ok_or(Missing::SlowSelector)?;
    let work = Work::within(command);
    let reading = read(topics, view, source, topic, &work);
    *done += work.done();
    reading
}

/// What a view would make of the present topics, with the rights of its creator; lists at most `limit` of them.
#[must_use]
pub fn preview(
    specification: ViewSpecification,
    rights: Arc<Rights>,
    topics: &TopicTree,
    limit: usize,
    command: CommandWork,
) -> Preview {
    let selector = specification.selector().clone();
    let definition = ViewDefinition {
        number: 0,
        name: String::new(),
        specification,
        principal: String::new(),
        roles: Vec::new(),
        put: Index::default(),
    };
    let view = View::new(definition, rights, OrdMap::new(), Progress::Complete);
    let (mut preview, mut done) = (Preview::default(), 0);
    let selected = selector.ranges().into_iter().flat_map(|range| topics.range(range));
    for (visited, topic) in selected.enumerate() {
        if visited == VISITS_MAX || done > ANSWER_WORK_MAX {
            preview.is_cut = true;
            break;
        }
        let source = &topic.info().path;
        if !selector.matches(source) {
            continue;
        }
        preview.sources += 1;
        match reading_of(topics, &view, source, Some(topic), command, &mut done) {
            Ok(reading) => {
                preview.references += reading.topics.len();
                let room = limit.saturating_sub(preview.topics.len());
                let to = view.definition.specification.type_for(topic.topic_type());
                preview.topics.extend(reading.topics.into_iter().take(room).map(|mapped| {
                    let value = to_json(to, mapped.value.as_deref());
                    done += value.len();
                    let value = value.chars().take(SHOWN_MAX).collect();
                    PreviewedTopic { path: mapped.path, source: source.clone(), value }
                }));
            }
            Err(reason) => {
                preview.missing.get_or_insert_with(|| (source.clone(), reason));
            }
        }
    }
    preview
}
