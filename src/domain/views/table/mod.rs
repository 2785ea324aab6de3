//! The views of a cluster, which reference topics they make of which sources, and what is left to do for them.

mod claims;
mod items;
mod later;
mod links;
mod passing;
mod restore;
mod room;
mod selectors;
mod view_limits;

use std::cmp::Ordering;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

pub(super) use self::links::Link;
use self::links::Links;
pub(crate) use self::passing::{PassedValue, Passing, Turn};
use self::selectors::ViewSelectors;
pub(super) use self::selectors::comparisons;
use self::view_limits::ViewLimits;
use super::specification::ViewSpecification;
use super::timing::{Reading, Waiting, Window};
use crate::hash::ItemSum;
use crate::id::Index;
use crate::limits::Limit;
use crate::outcome::Rejection;
use crate::security::identity::Identity;
use crate::security::revisions::VersionedStore;
use crate::security::rights::{KnownRights, Rights};
use crate::topic::path::TopicPath;
use crate::work::Work;

/// What a view was put with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ViewDefinition {
    /// Its place in the order of precedence: the lower number is the older view.
    pub number: u64,
    pub name: String,
    pub specification: ViewSpecification,
    /// Who has put it; empty is anonymous.
    pub principal: String,
    /// With which roles; they follow those of the principal. What they may do is looked up whenever the rules change.
    pub roles: Vec<String>,
    /// The command that has put it.
    pub put: Index,
}

/// A topic view.
#[derive(Debug, Clone)]
pub struct View {
    pub(super) definition: Arc<ViewDefinition>,
    pub(super) rights: Arc<Rights>,
    pub(super) sources: OrdMap<TopicPath, Outputs>,
    pub(super) progress: Progress,
    pub(super) is_full: bool,
    references: usize,
}

/// What a view makes of one source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Outputs {
    /// How many views are between the reference topics and a topic that clients write.
    pub(crate) depth: u8,
    /// The command that had put the view then.
    pub(crate) put: Index,
    /// The paths that it wants, at least one.
    pub(crate) paths: Arc<[TopicPath]>,
    /// Of a view with a throttle.
    pub(crate) window: Option<Window>,
    /// Of a view with a delay: the change that they show, and the command that had put the view.
    pub(crate) shown: Option<(Index, Arc<Reading>)>,
}

/// How far a view has been applied to the topics that were there before it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) enum Progress {
    /// To all of them.
    #[default]
    Complete,
    /// What it made of sources up to this one has been compared with its new specification.
    Sources(Option<TopicPath>),
    /// To those before this one.
    Topics(Option<TopicPath>),
    /// It was removed, and its reference topics follow.
    Leaving,
}

/// A view that wants a path for a source. The first of those who want it has it, unless a topic is there that clients
/// write: the shorter chain of views, then the older view, then the first source in path order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Claim {
    pub(crate) depth: u8,
    pub(crate) view: u64,
    pub(crate) source: TopicPath,
}

/// What a view gets that wants a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Claimed {
    /// The path: nobody else wants it.
    Alone,
    /// The path, in place of another one.
    First,
    /// Nothing: another one has it.
    Behind,
}

/// Those that want one path. Nearly always it is one alone.
#[derive(Debug, Clone)]
struct Contest {
    first: Claim,
    others: OrdSet<Claim>,
}

/// Why views are applied to a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Occasion {
    /// Another topic is at its path, or it is not known what has changed.
    pub(crate) is_new: bool,
    /// It has a new value, which reference topics publish also if they do not keep it.
    pub(crate) has_value: bool,
}

/// A changed topic that has not been passed to all views.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Postponed {
    pub(crate) next: u64,
    /// It has changed since: all views follow once more.
    pub(crate) again: bool,
    pub(crate) occasion: Occasion,
}

/// All views.
#[derive(Debug, Clone, Default)]
pub struct ViewTable {
    newest: u64,
    views: OrdMap<u64, View>,
    names: OrdMap<String, u64>,
    /// Without those of views that are being removed.
    pub(super) selectors: ViewSelectors,
    claims: OrdMap<TopicPath, Contest>,
    links: Links,
    backlog: OrdMap<(u8, TopicPath), Postponed>,
    /// Changes that are due at a log time, in the order in which they came.
    waiting: OrdMap<(u64, u64), Waiting>,
    /// The newest change that waits because of a delay, by the view, the command that had put it, and the source.
    delayed: OrdMap<(u64, Index, TopicPath), (u64, u64)>,
    delayed_bytes: usize,
    /// Of the changes that throttles hold back.
    held_bytes: usize,
    newest_waiting: u64,
    /// Values that topics do not keep and that were not passed to all views.
    passing: OrdMap<Turn, Passing>,
    passing_bytes: usize,
    passing_topics: OrdMap<TopicPath, passing::OfTopic>,
    /// Views that are not complete, or have no room.
    unfinished: OrdSet<u64>,
    references: usize,
    /// Of the values of all reference topics after the last command.
    reference_bytes: usize,
    bytes: usize,
    room: room::Room,
    rights_version: u32,
    /// The newest entry of the log with commands of clients that have changed topics, and the work that they were.
    entry_work: (u64, usize),
    sum: ItemSum,
    pub(super) limits: ViewLimits,
}

impl ViewDefinition {
    /// Whose permissions the view has. The properties of the session that put it are not kept.
    fn author(&self) -> Identity<'_> {
        Identity::named(&self.principal, &self.roles)
    }
}

impl View {
    /// A view that has made no topics yet, or those of `sources`.
    pub(super) fn new(
        definition: ViewDefinition,
        rights: Arc<Rights>,
        sources: OrdMap<TopicPath, Outputs>,
        progress: Progress,
    ) -> Self {
        let definition = Arc::new(definition);
        Self { definition, rights, sources, progress, is_full: false, references: 0 }
    }

    #[must_use]
    pub fn definition(&self) -> &Arc<ViewDefinition> {
        &self.definition
    }

    /// How many paths it wants for reference topics. Others may have some of them.
    #[must_use]
    pub fn references(&self) -> usize {
        self.references
    }

    /// It has been applied to all topics.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.progress == Progress::Complete
    }

    /// It was removed, and its reference topics follow.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.progress == Progress::Leaving
    }

    /// There was no room for some of its reference topics.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// What it has made of a source. While it is applied to all topics for the first time, each source comes after those
    /// that it knows, and is not searched for.
    pub(super) fn outputs_of(&self, source: &TopicPath) -> Option<&Outputs> {
        let (last, outputs) = self.sources.get_max()?;
        match source.cmp(last) {
            Ordering::Greater => None,
            Ordering::Equal => Some(outputs),
            Ordering::Less => self.sources.get(source),
        }
    }

    /// How far it has been applied.
    pub(crate) fn progress(&self) -> &Progress {
        &self.progress
    }

    /// What it has made of each source.
    pub(crate) fn outputs(&self) -> impl Iterator<Item = (&TopicPath, &Outputs)> {
        self.sources.iter()
    }
}

impl Occasion {
    /// Another topic is at the path, or the views are applied again.
    pub(super) const NEW: Self = Self { is_new: true, has_value: false };
    /// There is a new value.
    pub(super) const VALUE: Self = Self { is_new: false, has_value: true };

    /// Both.
    pub(super) fn and(self, other: Self) -> Self {
        let is_new = self.is_new || other.is_new;
        Self { is_new, has_value: self.has_value || other.has_value }
    }
}

impl Postponed {
    /// All but the next view as bits: 1 again, 2 another topic, 4 a new value.
    pub(crate) fn flags(self) -> u8 {
        let Occasion { is_new, has_value } = self.occasion;
        u8::from(self.again) | u8::from(is_new) << 1 | u8::from(has_value) << 2
    }

    /// The same from these bits.
    pub(crate) fn from_flags(next: u64, flags: u8) -> Self {
        let occasion = Occasion { is_new: flags & 2 != 0, has_value: flags & 4 != 0 };
        Self { next, again: flags & 1 != 0, occasion }
    }
}

impl Progress {
    /// Its number in snapshots, and its path.
    pub(crate) fn parts(&self) -> (u8, Option<&TopicPath>) {
        match self {
            Self::Complete => (0, None),
            Self::Sources(after) => (1, after.as_ref()),
            Self::Topics(from) => (2, from.as_ref()),
            Self::Leaving => (3, None),
        }
    }

    /// The same from its parts.
    pub(crate) fn from_parts(number: u8, path: Option<TopicPath>) -> Option<Self> {
        match (number, path) {
            (0, None) => Some(Self::Complete),
            (1, path) => Some(Self::Sources(path)),
            (2, path) => Some(Self::Topics(path)),
            (3, None) => Some(Self::Leaving),
            _ => None,
        }
    }
}

impl ViewTable {
    /// Replaces the limits by ones that tests reach.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) fn lower_limits(&mut self) {
        self.limits = ViewLimits::LOW;
    }

    /// There are no views.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.views.is_empty()
    }

    /// The views in the order of precedence, without those that are being removed.
    pub fn iter(&self) -> impl Iterator<Item = &View> {
        self.views.values().filter(|view| !view.is_leaving())
    }

    /// All views and what is recorded of them.
    pub(crate) fn all(&self) -> impl Iterator<Item = (u64, &View)> {
        self.views.iter().map(|(number, view)| (*number, view))
    }

    /// The view of a name.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<&View> {
        self.views.get(self.names.get(name)?)
    }

    /// Reference topics that views want, in all.
    #[must_use]
    pub fn references(&self) -> usize {
        self.references
    }

    /// Whether the selector of a view matches this path, or it takes too much work to find out.
    pub(crate) fn may_select(&self, path: &TopicPath, work: Work) -> bool {
        self.selectors.slow_candidates(path, 0, work).is_some()
            || !self.selectors.compare(path).is_empty()
    }

    pub(super) fn get(&self, number: u64) -> Option<&View> {
        self.views.get(&number)
    }

    /// Adds a view, or replaces the one of the same name, which keeps its precedence. False: it is the same.
    pub(crate) fn put(
        &mut self,
        mut definition: ViewDefinition,
        security: &VersionedStore,
    ) -> Result<bool, Rejection> {
        let former = self.named(&definition.name).cloned();
        let former_bytes = former.as_ref().map_or(0, |view| bytes_of(&view.definition));
        let bytes = self.bytes - former_bytes + bytes_of(&definition);
        let is_new = former.is_none();
        Limit::ViewBytes.check(bytes)?;
        if is_new {
            Limit::Views.check(self.views.len() + 1)?;
        }
        let rights = Arc::new(security.store().rights_of(definition.author()));
        let Some(former) = former else {
            self.newest += 1;
            definition.number = self.newest;
            self.insert(View::new(definition, rights, OrdMap::new(), Progress::Topics(None)));
            return Ok(true);
        };
        let before = &former.definition;
        let is_same = definition.specification == before.specification
            && definition.principal == before.principal
            && definition.roles == before.roles;
        if is_same {
            return Ok(false);
        }
        let number = before.number;
        definition.number = number;
        let (definition, progress) = (Arc::new(definition), Progress::Sources(None));
        self.take(number);
        self.insert(View { definition, rights, progress, is_full: false, ..former });
        Ok(true)
    }

    /// Applies views anew with the roles that `changed` returns for their principal and their roles.
    pub(crate) fn change_roles(
        &mut self,
        security: &VersionedStore,
        changed: impl Fn(&str, &[String]) -> Option<Vec<String>>,
    ) {
        let staying = self.views.values().filter(|view| !view.is_leaving());
        let definitions: Vec<ViewDefinition> = staying
            .filter_map(|View { definition, .. }| {
                let roles = changed(&definition.principal, &definition.roles)?;
                Some(ViewDefinition { roles, ..ViewDefinition::clone(definition) })
            })
            .collect();
        for definition in definitions {
            let Some(former) = self.take(definition.number) else { continue };
            let rights = Arc::new(security.store().rights_of(definition.author()));
            let (definition, progress) = (Arc::new(definition), Progress::Sources(None));
            self.insert(View { definition, rights, progress, is_full: false, ..former });
        }
    }

    /// Begins to remove the view of a name; false if there is none.
    pub(crate) fn remove(&mut self, name: &str) -> bool {
        let Some(view) = self.named(name).cloned() else { return false };
        self.take(view.definition.number);
        self.insert(View { progress: Progress::Leaving, ..view });
        true
    }

    /// Adds a view with what is recorded of it, but for its claims.
    pub(crate) fn insert(&mut self, view: View) {
        let number = view.definition.number;
        self.links = Links::default();
        self.sum.add(view.item());
        self.bytes += bytes_of(&view.definition);
        if !view.is_leaving() {
            self.names.insert(view.definition.name.clone(), number);
            self.selectors.insert(number, view.definition.specification.selector());
        }
        if view.progress != Progress::Complete || view.is_full {
            self.unfinished.insert(number);
        }
        self.views.insert(number, view);
    }

    /// Takes a view out, with what is recorded of it, but for its claims.
    fn take(&mut self, number: u64) -> Option<View> {
        let view = self.views.remove(&number)?;
        self.links = Links::default();
        self.sum.remove(view.item());
        self.bytes -= bytes_of(&view.definition);
        self.unfinished.remove(&number);
        if !view.is_leaving() {
            self.names.remove(&view.definition.name);
            self.selectors.remove(number);
        }
        Some(view)
    }

    /// Removes a view that has made no topics, or none any more.
    pub(super) fn forget(&mut self, number: u64) {
        self.take(number);
        if self.views.is_empty() {
            // What was left to do was for views.
            let Self { newest, newest_waiting, rights_version, entry_work, limits, .. } = *self;
            *self = Self {
                newest,
                newest_waiting,
                rights_version,
                entry_work,
                limits,
                ..Self::default()
            };
        }
    }

    /// Records how far a view has been applied, and whether it has found no room.
    pub(super) fn set_progress(&mut self, number: u64, progress: Progress, is_full: bool) {
        let Some(view) = self.views.get_mut(&number) else { return };
        self.sum.remove(view.item());
        (view.progress, view.is_full) = (progress, is_full);
        self.sum.add(view.item());
        match view.progress == Progress::Complete && !is_full {
            true => self.unfinished.remove(&number),
            false => self.unfinished.insert(number),
        };
    }

    /// Records that there was no room for something that a view makes.
    pub(super) fn set_full(&mut self, number: u64) {
        let view = self.views.get(&number).filter(|view| !view.is_full);
        if let Some(progress) = view.map(|view| view.progress.clone()) {
            self.set_progress(number, progress, true);
        }
    }

    /// Estimated memory, in bytes: the definitions, the changes that wait, and the record of each reference topic. The
    /// reference topics themselves are counted with the other topics.
    #[must_use]
    pub fn bytes(&self) -> usize {
        const REFERENCE_BYTES: usize = 256;
        let waiting = self.delayed_bytes + self.held_bytes + self.passing_bytes;
        self.bytes + waiting + self.references * REFERENCE_BYTES
    }

    /// How much work further commands of an entry may do.
    pub(super) fn work_left(&self, entry: u64) -> usize {
        let (of, done) = self.entry_work;
        self.limits.entry_work.saturating_sub(if of == entry { done } else { 0 })
    }

    /// Counts the work of a command.
    pub(super) fn count_work(&mut self, entry: u64, work: usize) {
        let (of, done) = self.entry_work;
        self.entry_work = (entry, if of == entry { done + work } else { work });
    }

    /// Records how many bytes the values of all reference topics have.
    pub(crate) fn set_reference_bytes(&mut self, bytes: usize) {
        self.reference_bytes = bytes;
    }

    /// Looks up what the roles of the views may do, if the rules have changed; views with other rights are applied anew.
    pub(crate) fn follow_rights(&mut self, security: &VersionedStore) {
        if self.rights_version == security.rights_version() {
            return;
        }
        self.rights_version = security.rights_version();
        let changed: Vec<(u64, Arc<Rights>)> = {
            let mut known = KnownRights::default();
            let views = self.views.iter().filter_map(|(number, view)| {
                let rights = known.of(security, view.definition.author());
                (rights != view.rights).then_some((*number, rights))
            });
            views.collect()
        };
        for (number, rights) in changed {
            let Some(view) = self.views.get_mut(&number) else { continue };
            view.rights = rights;
            self.links = Links::default();
            if !view.is_leaving() {
                self.set_progress(number, Progress::Sources(None), false);
            }
        }
    }
}

fn bytes_of(definition: &ViewDefinition) -> usize {
    let roles: usize = definition.roles.iter().map(String::len).sum();
    definition.specification.bytes() + definition.name.len() + definition.principal.len() + roles
}
