//! The interest of a session: its selections and listeners, as one value that sessions of equal interest
//! share.

mod patterns;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use crate::delivery::former_interests::Former;
use quorate_domain::id::TopicId;
use quorate_domain::limits::SELECTIONS_MAX;
use quorate_domain::machine::Machine;
use quorate_domain::security::permission::PathPermission;
use quorate_domain::security::rights::Rights;
use quorate_domain::selector::{Selection, Selections, Selector, SelectorKind};
use quorate_domain::session::interests::Selected;
use quorate_domain::session::record::Session;
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::path_range::PathRange;
use quorate_domain::trees::{SessionTree, TreeParts};

/// The selections and listeners of a session. It shares memory with the session's record: every change
/// makes a new one, and many may be kept.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Interest {
    selections: Arc<Selections>,
    listeners: Vec<Listener>,
    /// Selected, but unsubscribed since the session was too slow (conflation `unsubscribe`). Empty again when the
    /// session selects something; topics that are gone are dropped whenever it has caught up.
    except: BTreeSet<TopicId>,
    /// Selections and listeners that the session had at other times.
    former: Option<Arc<Former>>,
    /// Of topics that were selected at other times only the removal is sent.
    ends_only: bool,
    /// What the session may read; none: every topic.
    readable: Option<Arc<Rights>>,
    /// Where the session sees topics; none: at their own paths. Selections and rights are about the paths of this tree,
    /// listeners about the topics' own.
    tree: Option<Arc<SessionTree>>,
}

/// A topic notification listener and what it listens to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Listener {
    /// Chosen by the client.
    pub id: u32,
    /// The paths that it is notified of.
    pub selections: Arc<Selections>,
}

impl Interest {
    /// The interest of a session with these selections and listeners.
    #[must_use]
    pub fn new(selections: Arc<Selections>, listeners: Vec<Listener>) -> Self {
        Self { selections, listeners, ..Self::default() }
    }

    /// The same, and everything that was selected at other times.
    #[must_use]
    pub fn and_former(&self, former: &Arc<Former>) -> Self {
        Self { former: Some(Arc::clone(former)), ..self.clone() }
    }

    /// The same, and the removal of every topic that was selected at other times.
    #[must_use]
    pub fn and_former_ends(&self, former: &Arc<Former>) -> Self {
        Self { ends_only: true, ..self.and_former(former) }
    }

    /// The same access, with these selections and no listener.
    #[must_use]
    pub fn with_selections(&self, selections: Arc<Selections>) -> Self {
        Self {
            readable: self.readable.clone(),
            tree: self.tree.clone(),
            ..Self::new(selections, Vec::new())
        }
    }

    /// The same without these topics.
    #[must_use]
    pub fn without(&self, topics: impl IntoIterator<Item = TopicId>) -> Self {
        let mut narrowed = self.clone();
        narrowed.except.extend(topics);
        narrowed
    }

    /// The same without exceptions for topics that are gone; none: there are no such exceptions, or `view` is newer
    /// than `entry`, up to which the session has received everything: events of such a topic may still follow.
    #[must_use]
    pub fn without_removed(&self, view: &Machine, entry: u64) -> Option<Self> {
        if view.applied() > entry {
            return None;
        }
        let mut kept = self.clone();
        kept.except.retain(|topic| view.topic(*topic).is_some());
        (kept.except.len() < self.except.len()).then_some(kept)
    }

    /// The same, without the topics that these rights do not let the session read.
    #[must_use]
    pub fn readable_by(self, rights: &Arc<Rights>) -> Self {
        let reads_all = rights.decided_everywhere(PathPermission::ReadTopic) == Some(true);
        Self { readable: (!reads_all).then(|| Arc::clone(rights)), ..self }
    }

    /// The same for a session that may read every topic.
    #[must_use]
    pub fn unrestricted(&self) -> Self {
        Self { readable: None, ..self.clone() }
    }

    /// The same with one more selection; `None` if that exceeds a limit.
    pub(crate) fn selecting(mut self, scope: &str, selector: Selector) -> Option<Self> {
        Arc::make_mut(&mut self.selections).add(scope, true, selector).ok()?;
        Some(self)
    }

    /// Whether both have the same selections, whatever they may read.
    pub(crate) fn has_selections_of(&self, other: &Self) -> bool {
        self.selections == other.selections && self.sees_as(other)
    }

    /// The same for a session that sees topics in this tree; none: at their own paths.
    #[must_use]
    pub fn in_tree(self, tree: Option<Arc<SessionTree>>) -> Self {
        Self { tree, ..self }
    }

    /// The session sees some topics at other paths than their own.
    #[must_use]
    pub fn has_tree(&self) -> bool {
        self.tree.is_some()
    }

    /// Both see topics at the same paths.
    #[must_use]
    pub fn sees_as(&self, other: &Self) -> bool {
        self.tree == other.tree
    }

    /// The session may read what it sees at a path.
    #[must_use]
    pub fn may_read(&self, path: &TopicPath) -> bool {
        let may = |rights: &Arc<Rights>| rights.may(PathPermission::ReadTopic, path.as_str());
        self.readable.as_ref().is_none_or(may)
    }

    /// Both may read the same topics.
    #[must_use]
    pub fn reads_as(&self, other: &Self) -> bool {
        self.readable == other.readable
    }

    /// Whether both see and may read the same topics in the branches that this interest selects or listens to.
    pub(crate) fn has_selected_access_of(&self, other: &Self) -> bool {
        let all = Rights::all();
        let [own, its] = [self, other].map(|it| it.readable.as_deref().unwrap_or(&all));
        let selections = self.selected().chain(self.listeners.iter().map(|it| &*it.selections));
        let entries = selections.flat_map(Selections::scopes).flat_map(|it| it.1);
        let selectors: Vec<_> = entries.filter(|it| it.select).map(|it| &it.selector).collect();
        let branches: BTreeSet<String> = selectors.iter().flat_map(|it| it.prefixes()).collect();
        let ranges = PathRange::merged(selectors.iter().flat_map(|it| it.ranges()).collect());
        let moved = SessionTree::differences(self.tree.as_deref(), other.tree.as_deref());
        branches.iter().all(|branch| own.agrees_in(its, PathPermission::ReadTopic, branch))
            && PathRange::in_both(&ranges, &PathRange::merged(moved)).is_empty()
    }

    /// Both may read the same topics and see them at the same paths.
    #[must_use]
    pub fn has_access_of(&self, other: &Self) -> bool {
        self.reads_as(other) && self.sees_as(other)
    }

    /// With `next` the session is not subscribed to a topic, and would not be with its present selections either.
    #[must_use]
    pub(crate) fn loses_access(&self, next: &Self, topic: &TopicInfo) -> bool {
        let keeps = |path: &TopicPath| self.has_selected(path) && next.may_read(path);
        !next.wants(topic) && !next.sees(topic, keeps)
    }

    /// The session has selected this topic, whether it may read it or not.
    #[must_use]
    pub fn selects(&self, topic: &TopicInfo) -> bool {
        self.sees(topic, |path| self.has_selected(path)) && !self.except.contains(&topic.id)
    }

    /// Whether one of the paths at which the session sees a topic is accepted.
    fn sees(&self, topic: &TopicInfo, accepts: impl Fn(&TopicPath) -> bool) -> bool {
        match &self.tree {
            None => accepts(&topic.path),
            Some(tree) => tree.session_paths(&topic.path).iter().any(accepts),
        }
    }

    fn has_selected(&self, path: &TopicPath) -> bool {
        self.selected().any(|selections| selections.matches(path))
    }

    fn is_subscribed_at(&self, path: &TopicPath) -> bool {
        self.has_selected(path) && self.may_read(path)
    }

    /// The path under which the session is subscribed to a topic: the first, if it sees the topic at several. None: it is
    /// not subscribed.
    #[must_use]
    pub fn path_of(&self, topic: &TopicInfo) -> Option<TopicPath> {
        self.subscribed_path(&topic.path).filter(|_| !self.except.contains(&topic.id))
    }

    /// The same for whichever topic is at a path.
    #[must_use]
    pub fn subscribed_path(&self, own: &TopicPath) -> Option<TopicPath> {
        match &self.tree {
            None => Some(own).filter(|path| self.is_subscribed_at(path)).cloned(),
            Some(tree) => {
                tree.session_paths(own).into_iter().find(|path| self.is_subscribed_at(path))
            }
        }
    }

    /// A topic as the session is subscribed to it, if that is under another path than the topic's own.
    #[must_use]
    pub fn renamed(&self, topic: &TopicInfo) -> Option<TopicInfo> {
        self.tree.as_ref()?;
        let path = self.path_of(topic).filter(|path| *path != topic.path)?;
        Some(TopicInfo { path, ..topic.clone() })
    }

    /// A client that knows a topic from this interest knows it under the path that it has with `next`.
    #[must_use]
    pub fn names_as(&self, next: &Self, topic: &TopicInfo) -> bool {
        if self.tree.is_none() && next.tree.is_none() {
            return true;
        }
        let paths = match &self.tree {
            None => vec![topic.path.clone()],
            Some(tree) => tree.session_paths(&topic.path),
        };
        let mut known = paths.iter().filter(|path| self.is_subscribed_at(path));
        let first = known.next();
        // Of selections at different times it is not known which counted when the client was sent the path.
        let is_certain = self.former.is_none() || known.next().is_none();
        is_certain && first == next.path_of(topic).as_ref()
    }

    /// The interest that a session's record holds.
    #[must_use]
    pub fn of(session: &Session) -> Self {
        Self::of_selected(&session.selected())
    }

    /// The interest of a session that has selected this.
    #[must_use]
    pub fn of_selected(selected: &Selected) -> Self {
        let listener = |(id, selections): (&u32, &Arc<Selections>)| Listener {
            id: *id,
            selections: Arc::clone(selections),
        };
        let listeners = selected.listeners.iter().map(listener).collect();
        Self::new(Arc::clone(&selected.selections), listeners)
    }

    /// The number of its selections.
    #[must_use]
    pub(crate) fn selections_len(&self) -> usize {
        self.selections.len()
    }

    /// Nothing is selected, and there is no listener.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.selected().all(|selections| selections.is_empty()) && self.listeners.is_empty()
    }

    fn selected(&self) -> impl Iterator<Item = &Selections> {
        let former = self.former.iter().filter(|_| !self.ends_only);
        let former = former.flat_map(|former| former.selections());
        std::iter::once(&self.selections).chain(former).map(AsRef::as_ref)
    }

    /// Estimated memory that it does not share.
    #[must_use]
    pub(crate) fn bytes(&self) -> usize {
        let listeners = self.listeners.iter().map(|listener| listener.selections.bytes());
        let tree = self.tree.as_ref().map_or(0, |tree| tree.bytes());
        tree + self.selections.bytes()
            + listeners.sum::<usize>()
            + self.except.len() * size_of::<TopicId>()
    }

    /// Both select the same topics.
    #[must_use]
    pub fn selects_as(&self, other: &Self) -> bool {
        self.selections == other.selections
            && self.except == other.except
            && self.readable == other.readable
            && self.tree == other.tree
            && self.former.is_none()
            && other.former.is_none()
    }

    /// The session is subscribed to this topic.
    #[must_use]
    pub fn wants(&self, topic: &TopicInfo) -> bool {
        self.sees(topic, |path| self.is_subscribed_at(path)) && !self.except.contains(&topic.id)
    }

    /// The session may know this topic from another time.
    #[must_use]
    pub fn may_have_wanted(&self, topic: &TopicInfo) -> bool {
        let had = |path: &TopicPath| {
            let mut former = self.former.iter().flat_map(|former| former.selections());
            former.any(|selections| selections.matches(path))
        };
        self.wants(topic) || self.sees(topic, had)
    }

    /// The session is subscribed to this topic, and was at all other times.
    #[must_use]
    pub fn always_wanted(&self, topic: &TopicInfo) -> bool {
        match &self.former {
            None => self.wants(topic),
            Some(former) => {
                let always = |path: &TopicPath| {
                    former.always_selected(&self.selections, path) && self.may_read(path)
                };
                self.sees(topic, always) && !self.except.contains(&topic.id)
            }
        }
    }

    /// The listeners, in the order of their identifiers.
    #[must_use]
    pub fn listeners(&self) -> &[Listener] {
        &self.listeners
    }

    /// Selections and listeners of other times.
    #[must_use]
    pub fn former(&self) -> Option<&Former> {
        self.former.as_deref()
    }

    /// The listener of this identifier.
    #[must_use]
    pub fn listener(&self, id: u32) -> Option<&Listener> {
        self.listeners.iter().find(|listener| listener.id == id)
    }

    /// Topics that are selected but not sent.
    #[must_use]
    pub fn except(&self) -> &BTreeSet<TopicId> {
        &self.except
    }

    /// Literal paths of the topic tree that all selected topics are at or below; the empty text is the whole tree.
    #[must_use]
    pub fn prefixes(&self) -> BTreeSet<Cow<'_, str>> {
        self.targets_of(prefixes_of(self.selected()))
    }

    /// The branches of the topic tree that contain what the session sees in these branches.
    fn targets_of<'a>(
        &self,
        prefixes: impl Iterator<Item = Cow<'a, str>>,
    ) -> BTreeSet<Cow<'a, str>> {
        match &self.tree {
            None => prefixes.collect(),
            Some(tree) => {
                let mut targets = BTreeSet::new();
                for prefix in prefixes {
                    let found = tree.targets_of(&prefix);
                    targets.extend(found.map(|target| Cow::Owned(target.into_owned())));
                }
                targets
            }
        }
    }

    /// The same for the topics that it is subscribed to. Of many users who select a whole tree and may each read one branch,
    /// only one is then asked about a topic.
    #[must_use]
    pub(crate) fn wanted_prefixes(&self) -> BTreeSet<Cow<'_, str>> {
        let Some(rights) = &self.readable else {
            return self.prefixes();
        };
        let mut wanted = BTreeSet::new();
        for prefix in prefixes_of(self.selected()).collect::<BTreeSet<_>>() {
            match rights.readable_branches_in(&prefix) {
                Some(branches) => wanted.extend(branches.into_iter().map(Cow::Borrowed)),
                None => wanted.extend([prefix]),
            }
        }
        self.targets_of(wanted.into_iter())
    }

    /// Literal paths that all topics are at or below of which the listeners are notified.
    #[must_use]
    pub fn listened_prefixes(&self) -> BTreeSet<Cow<'_, str>> {
        let listened = self.listeners.iter().map(|listener| &*listener.selections);
        prefixes_of(listened).collect()
    }

    /// Disjoint ranges of the topic tree, in order, that contain all selected topics.
    #[must_use]
    pub fn ranges(&self) -> Vec<PathRange> {
        let ranges = PathRange::merged(self.selected().flat_map(selected_ranges).collect());
        if self.tree.is_some() { self.topics_in(ranges) } else { ranges }
    }

    /// Disjoint ranges of the topic tree, in order, that contain all topics seen in these ranges of the session tree.
    fn topics_in(&self, ranges: Vec<PathRange>) -> Vec<PathRange> {
        let parts = TreeParts::of(self.tree.as_deref());
        let within = ranges.into_iter().flat_map(|range| parts.within(range));
        PathRange::merged(within.map(|part| part.range).collect())
    }

    /// The same for the topics alone that `other` does not want or has at another path, with some of the others.
    #[must_use]
    pub fn ranges_beyond(&self, other: &Self) -> Vec<PathRange> {
        let is_plain = |interest: &Self| interest.former.is_none() && interest.except.is_empty();
        if !is_plain(self) || !is_plain(other) || self.readable != other.readable {
            return self.ranges();
        }
        let beyond = ranges_of(self.selections.entries_unlike(&other.selections));
        if self.tree.is_none() && other.tree.is_none() {
            return beyond;
        }
        // A topic that is seen at several paths gets another one also because of what `other` alone selects.
        let others = ranges_of(other.selections.entries_unlike(&self.selections));
        let moved = SessionTree::differences(self.tree.as_deref(), other.tree.as_deref());
        let changed = PathRange::merged([beyond, others, moved].concat());
        let topics = [self.topics_in(changed.clone()), other.topics_in(changed)].concat();
        PathRange::in_both(&self.ranges(), &PathRange::merged(topics))
    }

    /// The same for the fan-out, without what makes no difference to the events: a tree that leads to other topics at no
    /// path that is selected, and the assignments of templates to branches in which nothing is selected or listened to. The
    /// readers of a shared topic therefore form one group, whatever their own trees and branches.
    #[must_use]
    pub(crate) fn grouped(self: &Arc<Self>) -> Arc<Self> {
        let binding = self.readable.as_ref().filter(|rights| !rights.bound().is_empty());
        if self.former.is_some() || self.tree.is_none() && binding.is_none() {
            return Arc::clone(self);
        }
        let mut ranges = selected_ranges(&self.selections);
        let tree = self.tree.as_ref();
        let tree = tree.filter(|tree| ranges.iter().any(|range| tree.leads_elsewhere_in(range)));
        let mut grouped = Self::clone(self).in_tree(tree.cloned());
        if let Some(rights) = binding {
            ranges.extend(self.listeners.iter().flat_map(|it| selected_ranges(&it.selections)));
            let ranges = PathRange::merged(ranges);
            let is_reached = |path: &str| {
                let Ok(path) = TopicPath::parse(path) else { return true };
                let branch = PathRange::branch(&path);
                let first = ranges.partition_point(|range| range.is_before(&branch));
                let mut near =
                    ranges.iter().skip(first).take_while(|range| !branch.is_before(range));
                near.any(|range| !range.intersection(&branch).is_empty())
            };
            grouped = grouped.readable_by(&Arc::new(rights.keeping_bound(is_reached)));
        }
        if grouped == **self { Arc::clone(self) } else { Arc::new(grouped) }
    }
}

impl Hash for Interest {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // Enough to distinguish nearly all.
        (&self.selections, &self.listeners, &self.except, &self.tree).hash(state);
        // Thousands of users may differ in nothing else.
        self.readable.as_deref().map(Rights::bound).hash(state);
    }
}

/// Disjoint ranges of paths, in order, that contain all selected topics.
#[must_use]
pub fn selected_ranges(selections: &Selections) -> Vec<PathRange> {
    ranges_of(selections.scopes().flat_map(|(_, entries)| entries))
}

/// The literal path that each of the selectors begins with; the empty text is the root. Many selections have only the root:
/// they find a path quickly by themselves, and listing all of them at each change would take quadratic time.
fn prefixes_of<'a>(
    selections: impl Iterator<Item = &'a Selections>,
) -> impl Iterator<Item = Cow<'a, str>> {
    selections.flat_map(|selections| {
        let scopes = selections.scopes().take_while(move |_| !selections.are_many());
        let selecting = scopes.flat_map(|(_, entries)| entries).filter(|entry| entry.select);
        let share = SELECTIONS_MAX / selections.len().max(1);
        let prefixes = selecting.flat_map(move |entry| member_prefixes(&entry.selector, share));
        prefixes.chain(selections.are_many().then_some(Cow::Borrowed("")))
    })
}

/// The prefix of each member of a set, or the common prefix if the set has more than `limit` members. The common prefix is
/// often the root, under which the session would be asked about every topic.
fn member_prefixes(selector: &Selector, limit: usize) -> Vec<Cow<'_, str>> {
    if selector.kind() == SelectorKind::Set {
        let members: Vec<_> =
            selector.prefixes().take(limit.saturating_add(1)).map(Cow::Owned).collect();
        if members.len() <= limit {
            return members;
        }
    }
    vec![Cow::Borrowed(selector.prefix().map_or("", TopicPath::as_str))]
}

fn ranges_of<'a>(entries: impl Iterator<Item = &'a Selection>) -> Vec<PathRange> {
    let selecting = entries.filter(|entry| entry.select);
    PathRange::merged(selecting.flat_map(|entry| entry.selector.ranges()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::security::identity::Identity;
    use quorate_domain::security::script::Script;
    use quorate_domain::security::store::SecurityStore;

    const RULES: &str = r#"set "USER" path "prices" permissions [READ_TOPIC]
        set "USER" template "users/{$Subject}" permissions [READ_TOPIC]"#;

    fn selections(selector: &str) -> Arc<Selections> {
        let mut selections = Selections::default();
        selections.add("", true, Selector::parse(selector).unwrap()).unwrap();
        Arc::new(selections)
    }

    fn grouped(user: &str, selected: &str, listened: Option<&str>) -> Arc<Interest> {
        let script = Script::parse(RULES).unwrap();
        let store = SecurityStore::defaults().changed(&script, "admin").unwrap();
        let rights = Arc::new(store.rights_of(Identity::named(user, &["USER".to_owned()])));
        let listeners = listened.map(|it| Listener { id: 1, selections: selections(it) });
        let interest = Interest::new(selections(selected), listeners.into_iter().collect());
        Arc::new(interest.readable_by(&rights)).grouped()
    }

    #[test]
    fn the_readers_of_a_shared_topic_form_one_group() {
        for selector in [">prices/gold", "?prices//", ">users/eve"] {
            assert_eq!(
                grouped("ann", selector, None),
                grouped("bob", selector, None),
                "{selector}"
            );
        }
        // Its template cannot be filled.
        assert_eq!(grouped("ann", "?prices//", None), grouped("a/b", "?prices//", None));
    }

    #[test]
    fn a_branch_that_is_selected_or_listened_to_keeps_its_reader_apart() {
        let mail = TopicPath::parse("users/ann/mail").unwrap();
        for (selected, listened) in [
            (">users/ann/mail", None),
            ("?users//", None),
            ("?.*//", None),
            ("*.*/mail", None),
            ("?prices//", Some("?users//")),
        ] {
            let [ann, bob] = ["ann", "bob"].map(|user| grouped(user, selected, listened));
            assert!(ann.may_read(&mail) && !bob.may_read(&mail), "{selected}");
            assert_ne!(ann, bob, "{selected}");
        }
    }

    #[test]
    fn members_of_a_room_form_one_group_and_are_indexed_by_their_rooms() {
        let rules = r#"set "USER" template "rooms/{$Each Rooms}" permissions [READ_TOPIC]"#;
        let store = SecurityStore::defaults().changed(&Script::parse(rules).unwrap(), "").unwrap();
        let member = |rooms: std::ops::Range<u32>, selector: &str| {
            let given = [("Rooms".to_owned(), format!("{:?}", rooms.collect::<Vec<_>>()))].into();
            let rights = store.rights_of(Identity::granted("ann", &["USER".to_owned()], &given));
            let interest = Interest::new(selections(selector), Vec::new());
            Arc::new(interest.readable_by(&Arc::new(rights))).grouped()
        };
        assert_eq!(member(0..8, "?rooms/7//"), member(7..300, "?rooms/7//"));
        assert_ne!(member(0..8, "?rooms/7//"), member(8..300, "?rooms/7//"));
        assert_eq!(member(0..256, "?rooms//").wanted_keys().len(), 256);
    }

    #[test]
    fn a_wide_selection_is_indexed_by_the_branches_that_may_be_read() {
        for (selector, expected) in [
            ("?users//", &["users/ann"][..]),
            ("?.*//", &["prices", "users/ann"][..]),
            (">users/ann/mail", &["users/ann/mail"][..]),
            ("#>prices/gold////>users/ann/mail", &["prices/gold", "users/ann/mail"][..]),
        ] {
            let interest = grouped("ann", selector, None);
            let prefixes: Vec<_> = interest.wanted_prefixes().into_iter().collect();
            assert_eq!(prefixes, expected, "{selector}");
        }
    }
}
