//! The roster: the nodes that belong to the cluster.

use std::sync::Arc;

use parking_lot::RwLock;

use quorate_domain::id::{ClusterId, Lineage, NodeId};
use quorate_domain::node::members::{Member, MemberRole, Members};
use quorate_domain::node::name::NodeName;
use quorate_protocol::peer_message::Hello;

/// The members of a cluster after one entry of its log, or as they are to form it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Roster {
    pub(crate) cluster: ClusterId,
    /// The lineage that the log in a member's directory belongs to.
    pub(crate) lineage: Lineage,
    /// The log entry that changed the members last; zero before the cluster is bootstrapped.
    pub(crate) changed: u64,
    /// In the order of their names.
    pub(crate) members: Vec<RosterEntry>,
}

/// A member and the directory that it runs from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RosterEntry {
    pub(crate) id: NodeId,
    pub(crate) name: NodeName,
    /// Identifies its directory: another directory under the same name is another node.
    pub(crate) nonce: u64,
    pub(crate) role: MemberRole,
}

impl RosterEntry {
    /// Whether it counts for a quorum. A leaving member does until it is removed.
    pub(crate) fn votes(&self) -> bool {
        matches!(self.role, MemberRole::Voter | MemberRole::Leaving)
    }
}

impl Roster {
    pub(crate) fn member(&self, name: &NodeName) -> Option<&RosterEntry> {
        self.members.iter().find(|member| member.name == *name)
    }

    pub(crate) fn name(&self, id: NodeId) -> Option<&NodeName> {
        self.members.iter().find(|member| member.id == id).map(|member| &member.name)
    }

    pub(crate) fn id(&self, name: &NodeName) -> Option<NodeId> {
        self.member(name).map(|member| member.id)
    }

    /// The members that count for a quorum.
    pub(crate) fn voters(&self) -> impl Iterator<Item = &RosterEntry> {
        self.members.iter().filter(|member| member.votes())
    }

    /// Whether the node that sends this hello is the member of that name.
    pub(crate) fn is_member(&self, hello: &Hello) -> bool {
        self.member(&hello.name).is_some_and(|member| {
            // A founder that has not yet seen the cluster formed sends neither cluster nor id.
            let identity_fits = match (hello.cluster, hello.node) {
                (None, None) => true,
                (cluster, node) => cluster == Some(self.cluster) && node == Some(member.id),
            };
            member.nonce == hello.directory_nonce && identity_fits
        })
    }

    /// Whether it is of the same cluster and after a later entry.
    pub(crate) fn is_newer_than(&self, other: &Self) -> bool {
        self.cluster == other.cluster && self.changed > other.changed
    }

    /// This roster with the members that the log has. What the log does not record of a directory
    /// (see [`Member::nonce`]) stays as it is known here.
    fn updated(&self, members: &Members) -> Self {
        let entry = |(id, member): (NodeId, &Member)| {
            let known = self.members.iter().find(|known| known.id == id);
            let nonce = known.map_or(0, |known| known.nonce);
            Some(RosterEntry {
                id,
                name: NodeName::parse(&member.name).ok()?,
                nonce: if member.nonce == 0 { nonce } else { member.nonce },
                role: member.role,
            })
        };
        let mut members_now: Vec<RosterEntry> = members.iter().filter_map(entry).collect();
        members_now.sort_by(|one, other| one.name.cmp(&other.name));
        Self { changed: members.changed(), members: members_now, ..self.clone() }
    }
}

/// The newest roster that this node knows: a view of the replicated state, which the hellos of the
/// other members run ahead of while this node has not applied it. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct RosterView {
    inner: Arc<RwLock<Known>>,
}

#[derive(Debug)]
struct Known {
    newest: Arc<Roster>,
    /// The entry of the newest change that has been applied here.
    applied: u64,
    /// The entry of the newest change that [`RosterView::has_news`] has reported.
    reported: u64,
}

impl RosterView {
    pub(crate) fn new(roster: Roster) -> Self {
        let known = Known { reported: roster.changed, newest: Arc::new(roster), applied: 0 };
        Self { inner: Arc::new(RwLock::new(known)) }
    }

    pub(crate) fn newest(&self) -> Arc<Roster> {
        Arc::clone(&self.inner.read().newest)
    }

    /// The members, if this node has applied what changed them last: only then it can say who has
    /// been removed.
    pub(crate) fn applied(&self) -> Option<Arc<Roster>> {
        let known = self.inner.read();
        (known.applied == known.newest.changed).then(|| Arc::clone(&known.newest))
    }

    /// Takes over the members that have been applied here, if they are newer. A node that is up to
    /// date takes them over in any case: what it has learned may be of a history that is lost.
    pub(crate) fn follow(&self, members: &Members, is_up_to_date: bool) {
        let mut known = self.inner.write();
        known.applied = members.changed();
        let is_newer = members.changed() > known.newest.changed;
        if is_newer || (is_up_to_date && members.changed() != known.newest.changed) {
            known.newest = Arc::new(known.newest.updated(members));
        }
    }

    /// Whether the members have changed since the last call.
    pub(crate) fn has_news(&self) -> bool {
        let mut known = self.inner.write();
        let changed = known.newest.changed;
        std::mem::replace(&mut known.reported, changed) != changed
    }

    /// Takes over a newer roster of the same cluster, as another member has it.
    pub(crate) fn learn(&self, other: &Roster) {
        let mut known = self.inner.write();
        if other.is_newer_than(&known.newest) {
            let lineage = known.newest.lineage;
            known.newest = Arc::new(Roster { lineage, ..other.clone() });
        }
    }
}

/// Names or addresses in one line; a dash for none.
pub(crate) fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() { "-".to_owned() } else { items.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> NodeName {
        NodeName::parse(text).unwrap()
    }

    fn entry(id: u64, text: &str) -> RosterEntry {
        RosterEntry { id: NodeId(id), name: name(text), nonce: 10 * id, role: MemberRole::Voter }
    }

    fn roster(changed: u64, members: Vec<RosterEntry>) -> Roster {
        Roster { cluster: ClusterId(7), lineage: Lineage(8), changed, members }
    }

    #[test]
    fn a_member_has_the_recorded_id_and_directory() {
        let roster = roster(0, vec![entry(1, "n1"), entry(2, "n2")]);
        let hello = |nonce, cluster: Option<u64>, node: Option<u64>| Hello {
            cluster: cluster.map(ClusterId),
            node: node.map(NodeId),
            ..Hello::new(name("n2"), nonce, 1)
        };
        assert!(roster.is_member(&hello(20, Some(7), Some(2))));
        assert!(roster.is_member(&hello(20, None, None)), "it has not seen the cluster formed yet");
        assert!(!roster.is_member(&hello(21, Some(7), Some(2))), "another directory");
        assert!(!roster.is_member(&hello(20, Some(8), Some(2))), "another cluster");
        assert!(!roster.is_member(&hello(20, Some(7), Some(1))), "another id");
        assert!(!roster.is_member(&Hello::new(name("n3"), 20, 1)), "an unknown name");
        assert_eq!((roster.id(&name("n2")), roster.name(NodeId(3))), (Some(NodeId(2)), None));
    }

    #[test]
    fn the_newest_is_kept_wherever_it_comes_from() {
        let view = RosterView::new(roster(4, vec![entry(1, "n1")]));
        view.learn(&roster(3, vec![]));
        view.learn(&Roster { cluster: ClusterId(9), ..roster(9, vec![]) });
        assert_eq!(view.newest().changed, 4);
        let newer =
            Roster { lineage: Lineage(1), ..roster(6, vec![entry(1, "n1"), entry(2, "n2")]) };
        view.learn(&newer);
        let known = view.newest();
        assert_eq!((known.members.len(), known.lineage), (2, Lineage(8)));
        let member = |name: &str, nonce, role| Member { name: name.to_owned(), nonce, role };
        let members = [
            (NodeId(2), member("n2", 0, MemberRole::Voter)),
            (NodeId(1), member("n9", 5, MemberRole::Replica)),
        ];
        view.follow(&Members::of(5, members.clone()), false);
        assert!(view.applied().is_none());
        assert_eq!(view.newest().changed, 6, "it is applied later than it was learned");
        view.follow(&Members::of(7, members.clone()), false);
        assert!(view.applied().is_some() && view.has_news() && !view.has_news());
        let known = view.newest();
        assert_eq!(known.members[0], entry(2, "n2"), "the log does not record its directory");
        assert_eq!((known.members[1].nonce, known.members[1].role), (5, MemberRole::Replica));
        assert_eq!(known.voters().count(), 1);
        view.follow(&Members::of(3, members), true);
        assert_eq!(view.newest().changed, 3, "the log has another history");
    }

    #[test]
    fn lists_are_one_line() {
        assert_eq!((list(["a", "b"]), list::<&str>([])), ("a, b".to_owned(), "-".to_owned()));
    }
}
