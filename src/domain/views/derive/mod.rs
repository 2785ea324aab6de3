//! Makes, updates and removes reference topics after each command that has changed topics.
//!
//! Everything is derived from the present state: whatever the order of the work, the result is the same. A topic that has
//! changed is passed to all views that select it, and so are the reference topics that change by that, those behind fewer
//! views first. A view never takes a path from a topic behind fewer views than its own, so that this ends, also where
//! views lead to each other in a circle.
//!
//! One command does a bounded amount of work. What is left is recorded, and continued by commands of the leader. Values that
//! topics do not keep cannot be derived later, so they are recorded themselves, and each is passed on in its turn.

mod claims;
mod later;
mod links;
mod passing;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::map::{Look, Missing, Source, SourceValue, Work};
use super::table::{Link, Occasion, PassedValue, Postponed, View, ViewTable, comparisons};
use super::timing::Reading;
use crate::context::{Context, Effects};
use crate::effect::Effect;
use crate::id::TopicId;
use crate::limits::{VIEW_CHAIN_MAX, VIEW_COMPARISON_WORK_MAX, VIEW_WORK_MAX};
use crate::security::permission::PathPermission;
use crate::security::revisions::VersionedStore;
use crate::selector::Selector;
use crate::topic::headers::Headers;
use crate::topic::info::TopicInfo;
use crate::topic::path::TopicPath;
use crate::topic::record::Topic;
use crate::topic::specification::TopicType;
use crate::topic::tree::TopicTree;
use crate::topic::value::to_json;

/// Bytes that are read and copied for one unit of work.
const BYTES_PER_WORK: usize = 1_024;
/// Bytes of a value that are published for one unit of work: they are read once.
const PUBLISHED_PER_WORK: usize = 16 * BYTES_PER_WORK;
/// Plain selectors that are compared with a path for one unit of work.
const COMPARED_PER_WORK: usize = 16;
/// The units of a selector's work in one unit of work. A step may end with one more comparison of the full size.
const COMMAND_WORK_PER_WORK: usize = VIEW_COMPARISON_WORK_MAX / VIEW_WORK_MAX;
/// Updates that are counted as one search for the views that select a topic. Nodes search at the first update after they have
/// loaded a snapshot or views were put. Without a share in each, thousands of topics could be updated in one entry of the log
/// then, whose comparisons with thousands of selectors take seconds.
const UPDATES_PER_SEARCH: usize = 32;

/// What a command does for the views beside passing its own changes to them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CatchUp {
    Nothing,
    /// It continues what earlier commands have left, with the work that its entry may still do.
    WithinEntry,
    /// The same with this much work, whatever others do: the leader proposes few such commands at a time.
    With(usize),
}

/// The work of one command.
struct Derivation<'a, 'e> {
    topics: &'a mut TopicTree,
    views: &'a mut ViewTable,
    context: &'a Context,
    effects: &'a mut Effects<'e>,
    /// Topics that have changed and why, those behind fewer views first.
    open: BTreeMap<(u8, TopicPath), Occasion>,
    /// What the command may still do.
    work: usize,
    /// What it has done: the last step may be more than was left.
    done: usize,
    /// Comparisons that have not made up a unit of work yet.
    compared: usize,
}

/// Passes what a command has done to topics to the views, and continues what earlier ones have left if it is to.
pub(crate) fn derive(
    topics: &mut TopicTree,
    views: &mut ViewTable,
    security: &VersionedStore,
    context: &Context,
    effects: &mut Effects<'_>,
    catch_up: CatchUp,
) {
    views.follow_rights(security);
    let entry = context.index.entry();
    let work = match catch_up {
        CatchUp::With(work) => work,
        CatchUp::Nothing | CatchUp::WithinEntry => views.work_left(entry),
    };
    let (open, work) = (BTreeMap::new(), work.min(views.limits.command_work));
    let mut derivation =
        Derivation { topics, views, context, effects, open, work, done: 0, compared: 0 };
    derivation.take_in();
    derivation.run();
    if catch_up != CatchUp::Nothing {
        derivation.catch_up();
    }
    derivation.pass_values();
    if !matches!(catch_up, CatchUp::With(_)) {
        derivation.views.count_work(entry, derivation.done);
    }
    derivation.postpone_rest();
    derivation.views.set_reference_bytes(derivation.topics.reference_bytes());
}

/// The work of comparing a selector with a path, as far as a command that begins with `command` counts it. None: the feature
/// level refuses so much work, and the view does not select the path.
pub(super) fn comparison_work(
    selector: &Selector,
    path: &TopicPath,
    command: crate::work::Work,
) -> Option<usize> {
    let work = if command.is_limited() { selector.work(path) } else { 0 };
    match work <= VIEW_COMPARISON_WORK_MAX {
        true => Some(work),
        false => (!command.refuses()).then_some(VIEW_COMPARISON_WORK_MAX),
    }
}

/// What a view makes of a source, which is the topic at a path, or why it makes nothing.
pub(super) fn read(
    topics: &TopicTree,
    view: &View,
    source: &TopicPath,
    topic: Option<&Topic>,
    work: &Work,
) -> Result<Reading, Missing> {
    let specification = &view.definition.specification;
    if view.is_leaving() || !specification.selector().matches(source) {
        return Err(Missing::NotSelected);
    }
    let topic = topic.ok_or(Missing::NoTopic)?;
    let info = topic.info();
    if info.derivation >= VIEW_CHAIN_MAX {
        return Err(Missing::TooFar);
    }
    let may = |permission, path: &TopicPath| view.rights.may(permission, path.as_str());
    if !may(PathPermission::ReadTopic, source) {
        return Err(Missing::Unreadable);
    }
    let look: Look<'_> = &|path| {
        let topic = topics.at(path).filter(|_| may(PathPermission::ReadTopic, path))?;
        let value = topic.value()?;
        (topic.topic_type() != TopicType::Binary).then(|| to_json(topic.topic_type(), Some(value)))
    };
    let (topic_type, value) = (topic.topic_type(), value_of(topic));
    let mut mapped = specification.map(Source { path: source, topic_type, value }, look, work)?;
    let forbidden = mapped.iter().find(|one| !may(PathPermission::ModifyTopic, &one.path));
    if let Some(forbidden) = forbidden.map(|one| one.path.clone()) {
        mapped.retain(|one| may(PathPermission::ModifyTopic, &one.path));
        if mapped.is_empty() {
            return Err(Missing::Forbidden(forbidden));
        }
    }
    Ok(Reading {
        depth: info.derivation + 1,
        source: Arc::clone(&info.specification),
        headers: topic.headers().clone(),
        topics: mapped,
    })
}

fn value_of(topic: &Topic) -> SourceValue<'_> {
    match topic.value() {
        Some(bytes) => SourceValue::Bytes(bytes),
        None if topic.info().specification.dont_retain_value() => SourceValue::Unknown,
        None if topic.topic_type().allows_null() => SourceValue::Null,
        None => SourceValue::Unknown,
    }
}

impl Derivation<'_, '_> {
    /// Collects the changes that the command itself has made.
    fn take_in(&mut self) {
        let (index, context, mut free) = (self.context.index, self.context, Vec::new());
        for event in self.effects.own() {
            match &event.effect {
                Effect::TopicAdded(info) => note(&mut self.open, self.views, info, Occasion::NEW),
                Effect::TopicRemoved(info) => {
                    self.views.selectors.forget(info.id);
                    if !info.is_reference() {
                        free.push(info.path.clone());
                    }
                    note(&mut self.open, self.views, info, Occasion::NEW);
                }
                Effect::Value { topic, value, headers, transient, .. } => {
                    if is_kept(topic, *transient) {
                        note(&mut self.open, self.views, topic, Occasion::VALUE);
                    }
                    if is_queued(self.views, topic, *transient, context) {
                        let (headers, transient) = (headers.clone(), *transient);
                        let value = || PassedValue::new(index, value.clone(), headers, transient);
                        self.views.pass_on(topic, None, context, value);
                    }
                }
                _ => {}
            }
        }
        for path in free {
            self.fill(&path);
        }
    }

    /// Passes changed topics to the views, until there are none or the work is done.
    fn run(&mut self) {
        while self.work > 0
            && let Some((place, occasion)) = self.open.pop_first()
        {
            let next = match self.views.is_postponed(&place) {
                // It has its turn there.
                true => Some(0),
                false => self.visit(&place.1, 0, occasion),
            };
            if let Some(next) = next {
                self.views.postpone(place, Postponed { next, again: false, occasion });
            }
        }
    }

    /// Passes a topic to the views that select it, from a number on. Gives the next one when the work is done.
    fn visit(&mut self, path: &TopicPath, from: u64, occasion: Occasion) -> Option<u64> {
        let comparisons = self.views.selectors.comparisons(path);
        let few = self.views.limits.few_comparisons;
        // Another topic is compared with all selectors. Afterwards the result is remembered, or found again by a node that
        // has loaded a snapshot: it counts the same.
        self.compare(match occasion.is_new && from == 0 {
            true => 1 + comparisons,
            false => 1 + comparisons.min(few) + comparisons / UPDATES_PER_SEARCH,
        });
        let topic = self.topics.at(path).map(|topic| topic.info().id);
        let updated = topic.filter(|_| {
            occasion == Occasion::VALUE
                && self.views.selectors.slow_candidates(path, from, self.context.work()).is_none()
        });
        let known = updated.and_then(|source| self.views.links_of(source));
        let mut links: Vec<Link> = match &known {
            Some(known) => known.iter().filter(|link| link.view >= from).copied().collect(),
            None => {
                let views = self.selecting(path, topic, from, usize::MAX).into_iter();
                views.map(|view| Link { view, reference: None }).collect()
            }
        };
        for (done, link) in links.iter_mut().enumerate() {
            // One at least, so that there is an end.
            if self.work == 0 && done > 0 {
                return Some(link.view);
            }
            if updated.and_then(|source| self.follow_link(source, *link)).is_none() {
                link.reference = self.evaluate(link.view, path, topic, occasion);
            }
        }
        if let Some(source) = updated
            && from == 0
            && known.as_deref() != Some(links.as_slice())
        {
            self.views.link(source, &links);
        }
        None
    }

    /// At most `limit` views from a number on, among which are all that select a topic.
    fn selecting(
        &mut self,
        path: &TopicPath,
        topic: Option<TopicId>,
        from: u64,
        limit: usize,
    ) -> Vec<u64> {
        match self.views.selectors.slow_candidates(path, from, self.context.work()) {
            Some(views) => {
                self.compare(views.len());
                views.into_iter().take(limit).collect()
            }
            None => self.views.selectors.selecting(path, topic, from, limit, &self.views.limits),
        }
    }

    /// Compares what a view makes of a source with what it has made of it. A topic that is known is not searched for.
    /// Returns the reference topic to which later values of the source can go through a [`Link`].
    fn evaluate(
        &mut self,
        number: u64,
        source: &TopicPath,
        known: Option<TopicId>,
        occasion: Occasion,
    ) -> Option<TopicId> {
        let view = self.views.get(number)?;
        let definition = Arc::clone(&view.definition);
        let specification = &definition.specification;
        let mut former = view.outputs_of(source).cloned();
        self.compare(comparisons(specification.selector()));
        if !occasion.is_new && specification.options.throttle.is_some() {
            if !self.admit(number, source, true) {
                return None;
            }
            former = self.views.get(number).and_then(|view| view.sources.get(source)).cloned();
        }
        let view = self.views.get(number)?;
        let work = Work::within(self.context.work());
        let topic = known.and_then(|id| self.topics.get(id)).or_else(|| self.topics.at(source));
        let compared = comparison_work(specification.selector(), source, self.context.work());
        let mut reading = match compared {
            Some(_) => read(self.topics, view, source, topic, &work),
            None => Err(Missing::NotSelected),
        };
        if let Ok(reading) = &mut reading
            && self.awaits_stored_value(number, source)
        {
            // A new reference topic gets the value in its turn too.
            reading.headers = Headers::none();
            reading.topics.iter_mut().for_each(|mapped| mapped.value = None);
        }
        self.spend_on_reading(&work, compared.unwrap_or(0));
        if let Some(delay_ms) = specification.options.delay_ms {
            self.delay(&definition, source, former, reading, delay_ms, occasion);
            return None;
        }
        let refreshed = self.replace(number, source, former, reading.as_ref(), occasion);
        refreshed.filter(|_| specification.forwards_all())
    }

    /// Counts what a view has done to read one source, and to compare its selector with the path.
    fn spend_on_reading(&mut self, work: &Work, compared: usize) {
        self.spend(1 + work.done() / BYTES_PER_WORK + compared / COMMAND_WORK_PER_WORK);
    }

    fn spend(&mut self, work: usize) {
        self.done += work;
        self.work = self.work.saturating_sub(work);
    }

    /// Counts comparisons of plain selectors with a path.
    fn compare(&mut self, comparisons: usize) {
        self.compared += comparisons;
        self.spend(self.compared / COMPARED_PER_WORK);
        self.compared %= COMPARED_PER_WORK;
    }
}

/// Whether a topic keeps a value that is published.
fn is_kept(topic: &TopicInfo, transient: bool) -> bool {
    !transient && !topic.specification.dont_retain_value()
}

/// Whether a published value reaches the views through the queue. A stored value must not overtake the values of its topic.
fn is_queued(views: &ViewTable, topic: &TopicInfo, transient: bool, context: &Context) -> bool {
    !is_kept(topic, transient)
        || views.has_queued(&topic.path) && context.rules.views_keep_order_of_values
}

/// Adds a changed topic to those that are to be passed to the views, if one selects it: most reference topics would only
/// be left to the next command.
fn note(
    open: &mut BTreeMap<(u8, TopicPath), Occasion>,
    views: &ViewTable,
    info: &TopicInfo,
    occasion: Occasion,
) {
    if views.selectors.comparisons(&info.path) > 0 {
        let known = open.entry((info.derivation, info.path.clone())).or_default();
        *known = known.and(occasion);
    }
}

#[cfg(test)]
mod tests {
    use crate::apply::fixture::{Fixture, path, plain, set, string, update};
    use crate::command::{AddTopic, Command, PutView};
    use crate::machine::Machine;
    use crate::topic::specification::TopicType;
    use crate::views::tests::{ADMIN, finish, fixture, put};

    /// 320 views, each of which selects one of the topics `a/x0`, `a/x1` and so on. All of these are compared with the
    /// expressions of all, since they may end with any letters.
    fn with_views() -> Fixture {
        let mut fixture = fixture();
        let view = |number: usize| {
            let specification = format!("map ?a/x{number}[a-z]* to b/<path(1)>");
            Command::PutView(PutView { name: number.to_string(), specification })
        };
        fixture.send_all(ADMIN, (0..320).map(view));
        finish(&mut fixture, 2_000);
        fixture
    }

    /// The work for views in the newest entry.
    fn work(fixture: &Fixture) -> usize {
        let views = fixture.machine.views();
        views.work_left(fixture.entry + 1) - views.work_left(fixture.entry)
    }

    #[test]
    fn an_update_is_not_compared_with_views_that_do_not_select_its_topic() {
        let mut fixture = with_views();
        let source = fixture.add("a/x7", plain(TopicType::String));
        let for_new = work(&fixture);
        fixture.send(ADMIN, set("a/x7", string("1")));
        let for_update = work(&fixture);
        assert!(for_new > 20 && (1..5).contains(&for_update), "{for_new}, {for_update}");
        let reference = fixture.machine.topic_at(&path("b/x7")).unwrap().info().id;
        assert_eq!(fixture.text(reference), fixture.text(source));
    }

    /// A node that has loaded a snapshot meanwhile compares each topic with all selectors again.
    #[test]
    fn updates_that_may_be_compared_with_many_views_use_up_the_work_of_their_entry() {
        let mut fixture = with_views();
        let source = fixture.add("a/x", plain(TopicType::String));
        fixture.send_all(ADMIN, (0..1_300).map(|number| update(source, &number.to_string())));
        let waiting = fixture.machine.views().backlog().count();
        assert_eq!(waiting, 1, "the topic is passed to the views by a later command");
        finish(&mut fixture, 2_000);
    }

    #[test]
    fn a_restored_machine_counts_the_same_work() {
        let mut fixture = with_views();
        let add = |number: usize| {
            let path = path(&format!("a/x{number}"));
            Command::AddTopic(AddTopic { path, specification: plain(TopicType::String) })
        };
        fixture.send_all(ADMIN, (0..30).map(add));
        finish(&mut fixture, 2_000);
        let restored = Machine::from_records(fixture.machine.to_records()).unwrap();
        let mut both =
            [Fixture { machine: restored.with_low_limits(), ..fixture.clone() }, fixture];
        for round in 0..3 {
            for one in &mut both {
                if round == 1 {
                    put(one, "all", "map ?a// to c/<path(1)>");
                }
                let value = string(&round.to_string());
                let update = |number: usize| set(&format!("a/x{number}"), value.clone());
                one.send_all(ADMIN, (0..30).map(update));
            }
            let [restored, original] = &both;
            assert!(work(original) > 30);
            assert_eq!(work(restored), work(original));
            assert_eq!(restored.machine.hash(), original.machine.hash());
        }
    }
}
