//! The rules by which empty nodes form a cluster, as pure functions of what each node publishes.
//!
//! Every node publishes its phase in its hello, and stores it (fsynced) before that. The lowest
//! name proposes once it sees as many empty nodes as the cluster is to have; each of the others
//! pledges itself to one proposal; with all pledges the proposer declares the cluster formed, and
//! each node that sees that does the same. A proposer that meets a lower name withdraws first, but
//! never after it holds all pledges; the nodes pledged to it are released once they see the
//! withdrawal. After a crash at any point the stored phase is continued.

use std::collections::{BTreeMap, BTreeSet};

use crate::bootstrap::phase::BootstrapPhase;
use crate::cluster::{Roster, RosterEntry};
use quorate_domain::id::{ClusterId, Lineage, NodeId};
use quorate_domain::node::members::MemberRole;
use quorate_domain::node::name::NodeName;

/// Founders of one cluster.
pub const FOUNDERS_MAX: usize = 7;

/// What this node sees of a connected peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) nonce: u64,
    /// The cluster that its hello names.
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) phase: BootstrapPhase,
    /// It waits for a cluster that it can join, and forms none.
    pub(crate) joins: bool,
    /// The nodes that it is connected to; `None` if it does not say.
    pub(crate) links: Option<BTreeSet<NodeName>>,
}

impl Seen {
    fn reaches(&self, name: &NodeName) -> bool {
        self.links.as_ref().is_none_or(|links| links.contains(name))
    }
}

/// The connected nodes that may form a cluster with this one.
pub(crate) fn founders(
    seen: &BTreeMap<NodeName, Seen>,
) -> impl Iterator<Item = (&NodeName, &Seen)> {
    seen.iter().filter(|(_, shown)| !shown.joins)
}

/// Connected founders without a connection to each other.
pub(crate) fn missing_links(
    seen: &BTreeMap<NodeName, Seen>,
) -> impl Iterator<Item = (&NodeName, &NodeName)> {
    founders(seen).flat_map(move |(one, shown)| {
        let later = founders(seen).filter(move |(other, _)| one < *other);
        later
            .filter(move |(other, theirs)| !shown.reaches(other) || !theirs.reaches(one))
            .map(move |(other, _)| (one, other))
    })
}

/// What to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Next {
    /// Nothing, until the peers show something new.
    Wait,
    /// Store this phase, then publish it.
    Store(BootstrapPhase),
    /// Ask this member of a formed cluster to become one.
    Join(NodeName),
    /// This node cannot belong to this cluster.
    Refuse(BootstrapFault),
}

/// Why a node cannot join the nodes that it sees.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapFault {
    /// There is a cluster already, and this node is not one of its founders.
    #[error("{peer} belongs to cluster {cluster}, which this node did not bootstrap")]
    OtherCluster {
        /// Who.
        peer: NodeName,
        /// Its cluster.
        cluster: ClusterId,
    },
    /// A proposal has another number of founders than this node's settings.
    #[error("{peer} bootstraps a cluster of {found} nodes, this node expects {expected}")]
    OtherCount {
        /// Who.
        peer: NodeName,
        /// Its founders.
        found: usize,
        /// Ours.
        expected: usize,
    },
}

/// This node, as far as the rules need it.
#[derive(Debug, Clone)]
pub(crate) struct Own {
    pub(crate) name: NodeName,
    pub(crate) nonce: u64,
    /// Number of founders; `None` for a node that only joins.
    pub(crate) expect: Option<usize>,
}

/// Decides the next step of a node that is not in a formed cluster. `draw` returns random numbers.
pub(crate) fn decide(
    own: &Own,
    phase: &BootstrapPhase,
    seen: &BTreeMap<NodeName, Seen>,
    draw: &mut dyn FnMut() -> u64,
) -> Next {
    if let Some(next) = meet_formed(own, phase, seen) {
        return next;
    }
    match phase {
        BootstrapPhase::Formed { .. } => Next::Wait,
        BootstrapPhase::Proposing(proposal) => gather(own, proposal, seen),
        BootstrapPhase::Pledged { proposer, proposal } => hold(own, proposer, proposal, seen),
        BootstrapPhase::Empty => begin(own, seen, draw),
    }
}

/// A formed cluster is visible: this node's, or one that it does not belong to.
fn meet_formed(own: &Own, phase: &BootstrapPhase, seen: &BTreeMap<NodeName, Seen>) -> Option<Next> {
    let (peer, cluster, formed) = seen.iter().find_map(|(peer, seen)| match &seen.phase {
        BootstrapPhase::Formed { roster, .. } => Some((peer, roster.cluster, Some(roster))),
        _ => seen.cluster.map(|cluster| (peer, cluster, None)),
    })?;
    // The cluster was formed with a pledge of this directory, which was withdrawn since: an older
    // hello of the proposer, over another connection, can arrive after the newer one and look like
    // a withdrawal.
    let pledged = formed.filter(|roster| {
        roster.member(&own.name).is_some_and(|founder| founder.nonce == own.nonce)
    });
    match (phase, pledged) {
        (BootstrapPhase::Empty, Some(roster)) => {
            let roster = roster.clone();
            Some(Next::Store(BootstrapPhase::Formed { roster, begun: false }))
        }
        (BootstrapPhase::Proposing(proposal) | BootstrapPhase::Pledged { proposal, .. }, _)
            if proposal.cluster == cluster =>
        {
            Some(Next::Store(BootstrapPhase::Formed { roster: proposal.clone(), begun: false }))
        }
        (BootstrapPhase::Formed { roster, .. }, _) if roster.cluster == cluster => None,
        (BootstrapPhase::Empty, None) => Some(Next::Join(peer.clone())),
        // The cluster was formed without this node, whose proposal or pledge is over.
        (BootstrapPhase::Proposing(_), None) => Some(Next::Store(BootstrapPhase::Empty)),
        (BootstrapPhase::Pledged { .. }, None) => None,
        _ => Some(Next::Refuse(BootstrapFault::OtherCluster { peer: peer.clone(), cluster })),
    }
}

/// A proposer counts its pledges.
fn gather(own: &Own, proposal: &Roster, seen: &BTreeMap<NodeName, Seen>) -> Next {
    let pledged = |founder: &RosterEntry| {
        let Some(peer) = seen.get(&founder.name) else { return founder.name == own.name };
        let given = matches!(&peer.phase, BootstrapPhase::Pledged { proposal: given, .. }
            if given == proposal);
        given && peer.nonce == founder.nonce
    };
    // A founder that another founder cannot reach would be missing in the quorum that these two
    // have to form without the rest.
    let is_whole = missing_links(seen)
        .all(|(one, other)| proposal.member(one).is_none() || proposal.member(other).is_none());
    if is_whole && proposal.members.iter().all(pledged) {
        let roster = proposal.clone();
        return Next::Store(BootstrapPhase::Formed { roster, begun: false });
    }
    let lower = founders(seen).any(|(name, _)| *name < own.name);
    // Or it has been started again with other settings.
    let wiped = |founder: &RosterEntry| {
        seen.get(&founder.name).is_some_and(|peer| peer.nonce != founder.nonce || peer.joins)
    };
    let stale = own.expect != Some(proposal.members.len()) || proposal.members.iter().any(wiped);
    if lower || stale { Next::Store(BootstrapPhase::Empty) } else { Next::Wait }
}

/// A pledged node waits for its proposer, or is released by it.
fn hold(
    own: &Own,
    proposer: &NodeName,
    proposal: &Roster,
    seen: &BTreeMap<NodeName, Seen>,
) -> Next {
    let Some(peer) = seen.get(proposer) else { return Next::Wait };
    let known = proposal.member(proposer).is_some_and(|founder| founder.nonce == peer.nonce);
    if known {
        // It stores a withdrawal before it publishes it, so any other phase releases this node.
        let asks = matches!(&peer.phase, BootstrapPhase::Proposing(asked) if asked == proposal);
        return if asks { Next::Wait } else { Next::Store(BootstrapPhase::Empty) };
    }
    // The proposer's directory has been replaced, and its proposal is lost with it. Had it declared
    // the cluster formed, some founder could have followed; when all are connected and none has,
    // none ever will.
    let all_in_sight = proposal.members.iter().all(|founder| {
        founder.name == own.name
            || founder.name == *proposer
            || seen.get(&founder.name).is_some_and(|peer| peer.nonce == founder.nonce)
    });
    if all_in_sight { Next::Store(BootstrapPhase::Empty) } else { Next::Wait }
}

/// An empty node pledges itself to a lower name, or proposes as the lowest.
fn begin(own: &Own, seen: &BTreeMap<NodeName, Seen>, draw: &mut dyn FnMut() -> u64) -> Next {
    let Some(expect) = own.expect else { return Next::Wait };
    for (peer, shown) in seen {
        let BootstrapPhase::Proposing(proposal) = &shown.phase else { continue };
        let includes_us = proposal.member(&own.name).is_some_and(|us| us.nonce == own.nonce);
        if !includes_us || *peer > own.name {
            continue;
        }
        let found = proposal.members.len();
        if found != expect {
            let expected = expect;
            let peer = peer.clone();
            return Next::Refuse(BootstrapFault::OtherCount { peer, found, expected });
        }
        let (proposer, proposal) = (peer.clone(), proposal.clone());
        return Next::Store(BootstrapPhase::Pledged { proposer, proposal });
    }
    let is_lowest = founders(seen).all(|(name, _)| own.name < *name);
    if !is_lowest || founders(seen).count() + 1 < expect {
        return Next::Wait;
    }
    let others = founders(seen).map(|(name, shown)| (name.clone(), shown.nonce));
    let members = std::iter::once((own.name.clone(), own.nonce)).chain(others).take(expect);
    let mut drawn = Vec::new();
    // 63 bits, never zero, never repeated: the top bit marks ids that the log assigns later.
    let mut id = || loop {
        let id = draw() & (u64::MAX >> 1);
        if id != 0 && !drawn.contains(&id) {
            drawn.push(id);
            return id;
        }
    };
    let cluster = ClusterId(id());
    let lineage = Lineage(id());
    let founder =
        |(name, nonce)| RosterEntry { id: NodeId(id()), name, nonce, role: MemberRole::Voter };
    let members = members.map(founder).collect();
    let proposal = Roster { cluster, lineage, changed: 0, members };
    // A single founder already holds all pledges.
    Next::Store(if expect == 1 {
        BootstrapPhase::Formed { roster: proposal, begun: false }
    } else {
        BootstrapPhase::Proposing(proposal)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Empty nodes that see each other as `links` says, each with its stored phase.
    struct World {
        expect: usize,
        nodes: BTreeMap<NodeName, (u64, BootstrapPhase)>,
        up: Vec<NodeName>,
        /// Pairs that do not reach each other.
        cut: Vec<(NodeName, NodeName)>,
        drawn: u64,
    }

    fn name(text: &str) -> NodeName {
        NodeName::parse(text).unwrap()
    }

    impl World {
        fn new(expect: usize, names: &[&str]) -> Self {
            let nodes = names
                .iter()
                .zip(100..)
                .map(|(text, nonce)| (name(text), (nonce, BootstrapPhase::Empty)))
                .collect();
            Self { expect, nodes, up: Vec::new(), cut: Vec::new(), drawn: 0 }
        }

        fn start(&mut self, text: &str) {
            self.up.push(name(text));
        }

        fn stop(&mut self, text: &str) {
            self.up.retain(|up| *up != name(text));
        }

        /// One node evaluates the rules once.
        fn step(&mut self, text: &str) -> Next {
            let own_name = name(text);
            let (nonce, phase) = self.nodes[&own_name].clone();
            let seen = self
                .up
                .iter()
                .filter(|up| **up != own_name)
                .map(|up| {
                    let (nonce, phase) = self.nodes[up].clone();
                    let cluster = match &phase {
                        BootstrapPhase::Formed { roster, .. } => Some(roster.cluster),
                        _ => None,
                    };
                    let links = self.up.iter().filter(|other| {
                        !self.cut.iter().any(|(one, two)| {
                            (one == up && two == *other) || (two == up && one == *other)
                        })
                    });
                    let links = Some(links.cloned().collect());
                    (up.clone(), Seen { nonce, cluster, phase, joins: false, links })
                })
                .collect();
            let own = Own { name: own_name.clone(), nonce, expect: Some(self.expect) };
            let drawn = &mut self.drawn;
            let next = decide(&own, &phase, &seen, &mut || {
                *drawn += 1;
                *drawn
            });
            if let Next::Store(phase) = &next {
                self.nodes.get_mut(&own_name).unwrap().1 = phase.clone();
            }
            next
        }

        /// All running nodes evaluate the rules until nothing changes.
        fn settle(&mut self) {
            for _ in 0..100 {
                let before = self.nodes.clone();
                for node in self.up.clone() {
                    self.step(node.as_str());
                }
                if before == self.nodes {
                    return;
                }
            }
            panic!("no end: {:?}", self.nodes);
        }

        fn formed(&self, text: &str) -> Option<ClusterId> {
            match &self.nodes[&name(text)].1 {
                BootstrapPhase::Formed { roster, .. } => Some(roster.cluster),
                _ => None,
            }
        }
    }

    #[test]
    fn a_node_that_joins_is_no_founder() {
        let shown = |nonce, joins| Seen {
            nonce,
            cluster: None,
            phase: BootstrapPhase::Empty,
            joins,
            links: None,
        };
        let own = Own { name: name("n2"), nonce: 2, expect: Some(2) };
        let mut seen = BTreeMap::from([(name("n1"), shown(1, true)), (name("n4"), shown(4, true))]);
        let mut drawn = 0;
        let mut draw = || {
            drawn += 1;
            drawn
        };
        let next = decide(&own, &BootstrapPhase::Empty, &seen, &mut draw);
        assert_eq!(next, Next::Wait, "both join");
        seen.insert(name("n3"), shown(3, false));
        let Next::Store(phase) = decide(&own, &BootstrapPhase::Empty, &seen, &mut draw) else {
            panic!("two founders are there");
        };
        let BootstrapPhase::Proposing(proposal) = &phase else { panic!("{phase:?}") };
        assert!(proposal.member(&name("n3")).is_some() && proposal.member(&name("n1")).is_none());
        // A founder that is started again to join would never pledge.
        seen.insert(name("n3"), shown(3, true));
        let next = decide(&own, &phase, &seen, &mut draw);
        assert_eq!(next, Next::Store(BootstrapPhase::Empty));
    }

    #[test]
    fn one_expected_node_forms_a_cluster_alone() {
        let mut world = World::new(1, &["n1"]);
        world.start("n1");
        world.settle();
        assert!(world.formed("n1").is_some());
    }

    #[test]
    fn three_nodes_form_one_cluster_in_every_start_order() {
        for order in [
            ["n1", "n2", "n3"],
            ["n1", "n3", "n2"],
            ["n2", "n1", "n3"],
            ["n2", "n3", "n1"],
            ["n3", "n1", "n2"],
            ["n3", "n2", "n1"],
        ] {
            let mut world = World::new(3, &["n1", "n2", "n3"]);
            for (started, node) in order.into_iter().enumerate() {
                world.start(node);
                world.settle();
                if started < 2 {
                    assert!(world.formed(node).is_none(), "{order:?}");
                }
            }
            let cluster = world.formed("n1");
            assert!(cluster.is_some(), "{order:?}");
            assert_eq!([world.formed("n2"), world.formed("n3")], [cluster; 2], "{order:?}");
            let BootstrapPhase::Formed { roster, .. } = &world.nodes[&name("n2")].1 else {
                panic!()
            };
            let ids: BTreeSet<_> = roster.members.iter().map(|founder| founder.id).collect();
            assert_eq!(ids.len(), 3);
        }
    }

    #[test]
    fn a_cluster_is_formed_once_each_founder_reaches_each_other() {
        let mut world = World::new(3, &["n1", "n2", "n3"]);
        ["n1", "n2", "n3"].into_iter().for_each(|node| world.start(node));
        world.cut.push((name("n3"), name("n2")));
        world.settle();
        assert_eq!([world.formed("n1"), world.formed("n2"), world.formed("n3")], [None; 3]);
        world.cut.clear();
        world.settle();
        assert!(world.formed("n3").is_some());
    }

    #[test]
    fn a_crash_after_every_step_changes_nothing() {
        // The stored phase is the published one, so a crash only means that a node is down for a
        // while.
        for cut in 0..12 {
            let mut world = World::new(3, &["n1", "n2", "n3"]);
            ["n1", "n2", "n3"].into_iter().for_each(|node| world.start(node));
            for step in 0..cut {
                world.step(["n1", "n2", "n3"][step % 3]);
            }
            for down in ["n1", "n2", "n3"] {
                world.stop(down);
                world.settle();
                world.start(down);
            }
            world.settle();
            let cluster = world.formed("n1");
            assert!(cluster.is_some(), "cut {cut}");
            assert_eq!([world.formed("n2"), world.formed("n3")], [cluster; 2], "cut {cut}");
        }
    }

    #[test]
    fn a_founder_that_took_its_pledge_back_by_mistake_belongs_to_the_cluster() {
        let mut world = World::new(3, &["n1", "n2", "n3"]);
        ["n1", "n2", "n3"].into_iter().for_each(|node| world.start(node));
        for node in ["n1", "n2", "n3", "n1"] {
            world.step(node);
        }
        let cluster = world.formed("n1");
        assert!(cluster.is_some());
        // The last it saw of its proposer was older than what it had pledged itself to.
        let third = name("n3");
        world.nodes.get_mut(&third).unwrap().1 = BootstrapPhase::Empty;
        let mut wiped = world.nodes.clone();
        world.settle();
        assert_eq!([world.formed("n2"), world.formed("n3")], [cluster; 2]);
        // Another directory under the same name has not pledged itself.
        wiped.get_mut(&third).unwrap().0 += 50;
        world.nodes = wiped;
        assert!(matches!(world.step("n3"), Next::Join(_)));
    }

    #[test]
    fn a_proposer_withdraws_for_a_lower_name_but_not_once_it_holds_all() {
        let mut world = World::new(3, &["n1", "n2", "n3", "n4"]);
        ["n2", "n3", "n4"].into_iter().for_each(|node| world.start(node));
        assert!(matches!(world.step("n2"), Next::Store(BootstrapPhase::Proposing(_))));
        assert!(matches!(world.step("n3"), Next::Store(BootstrapPhase::Pledged { .. })));
        world.start("n1");
        assert_eq!(world.step("n2"), Next::Store(BootstrapPhase::Empty));
        assert_eq!(world.step("n3"), Next::Store(BootstrapPhase::Empty));
        world.settle();
        let cluster = world.formed("n1");
        assert!(cluster.is_some());
        assert_eq!([world.formed("n2"), world.formed("n3")], [cluster; 2]);
        // The fourth node does not belong to it yet.
        assert!(matches!(world.step("n4"), Next::Join(_)));

        let mut world = World::new(3, &["n1", "n2", "n3", "n4"]);
        ["n2", "n3", "n4"].into_iter().for_each(|node| world.start(node));
        for node in ["n2", "n3", "n4", "n2"] {
            world.step(node);
        }
        assert!(world.formed("n2").is_some());
        world.start("n1");
        assert!(matches!(world.step("n1"), Next::Join(_)));
    }

    #[test]
    fn a_wiped_founder_makes_the_proposer_start_over() {
        let mut world = World::new(3, &["n1", "n2", "n3"]);
        ["n1", "n2", "n3"].into_iter().for_each(|node| world.start(node));
        world.step("n1");
        world.step("n2");
        world.nodes.insert(name("n2"), (999, BootstrapPhase::Empty));
        world.settle();
        assert!(world.formed("n2").is_some() && world.formed("n2") == world.formed("n1"));
        // A wiped proposer: pledged nodes are released once all founders are connected and none has
        // formed.
        let mut world = World::new(3, &["n1", "n2", "n3"]);
        ["n1", "n2", "n3"].into_iter().for_each(|node| world.start(node));
        for node in ["n1", "n2", "n3"] {
            world.step(node);
        }
        world.nodes.insert(name("n1"), (998, BootstrapPhase::Empty));
        world.stop("n3");
        assert_eq!(world.step("n2"), Next::Wait);
        world.start("n3");
        world.settle();
        assert!(world.formed("n3").is_some() && world.formed("n3") == world.formed("n1"));
    }

    #[test]
    fn another_count_of_founders_is_refused() {
        let mut world = World::new(2, &["n1", "n2"]);
        ["n1", "n2"].into_iter().for_each(|node| world.start(node));
        world.step("n1");
        world.expect = 3;
        let refused = world.step("n2");
        assert!(matches!(refused, Next::Refuse(BootstrapFault::OtherCount { found: 2, .. })));
    }
}
