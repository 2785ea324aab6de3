//! The command `NodeStarted`.

use quorate_domain::command::{AddMember, Command, NodeStarted, OpenSession, SetMemberRole};
use quorate_domain::effect::SessionChange;
use quorate_domain::id::{NodeId, SessionId};
use quorate_domain::limits::PAGE_ITEMS_MAX;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::node::members::MemberRole;
use quorate_domain::outcome::{Outcome, Rejection};

use crate::machine::fixture::{Fixture, NODE, ONE, TWO, opening, session_changes};

fn started(incarnation: u64) -> Command {
    started_at(NODE, incarnation, FeatureLevel::OLDEST)
}

fn started_at(node: NodeId, incarnation: u64, feature_level: FeatureLevel) -> Command {
    Command::NodeStarted(NodeStarted { node, incarnation, feature_level })
}

#[test]
fn the_cluster_has_the_level_that_all_members_have() {
    let mut fixture = Fixture::empty_at(FeatureLevel::OLDEST);
    for name in ["n1", "n2"] {
        let add = AddMember { name: name.to_owned(), nonce: 1, replica: false };
        fixture.cluster(Command::AddMember(add));
    }
    let members = fixture.machine.configuration().members();
    let nodes: Vec<NodeId> = members.iter().map(|(node, _)| node).collect();
    let (newer, older) = (FeatureLevel(2), FeatureLevel::OLDEST);
    let steps = [
        (nodes[0], 1, newer, older),
        (nodes[1], 1, older, older),
        // An upgrade ends with the last node, and another one does not undo it.
        (nodes[1], 2, newer, newer),
        (nodes[0], 2, older, newer),
        // Nodes that are no members do not count.
        (NodeId(77), 1, older, newer),
    ];
    for (node, incarnation, of_node, of_cluster) in steps {
        fixture.cluster(started_at(node, incarnation, of_node));
        assert_eq!(fixture.machine.configuration().feature_level(), of_cluster);
    }
}

#[test]
fn an_older_member_that_is_removed_no_longer_counts() {
    let mut fixture = Fixture::empty_at(FeatureLevel::OLDEST);
    for name in ["n1", "n2"] {
        let add = AddMember { name: name.to_owned(), nonce: 1, replica: true };
        fixture.cluster(Command::AddMember(add));
    }
    let members = fixture.machine.configuration().members();
    let nodes: Vec<NodeId> = members.iter().map(|(node, _)| node).collect();
    fixture.cluster(started_at(nodes[0], 1, FeatureLevel(2)));
    for role in [Some(MemberRole::Leaving), None] {
        let level = fixture.machine.configuration().feature_level();
        assert_eq!(level, FeatureLevel::OLDEST);
        let leave = SetMemberRole { node: nodes[1], role, asked_by: None };
        fixture.cluster(Command::SetMemberRole(leave));
    }
    assert_eq!(fixture.machine.configuration().feature_level(), FeatureLevel(2));
}

#[test]
fn sessions_of_earlier_runs_are_detached() {
    let mut fixture = Fixture::new();
    let three = OpenSession { incarnation: 2, ..opening(SessionId(3)) };
    fixture.cluster(Command::OpenSession(three));
    let four = OpenSession { host: NodeId(12), ..opening(SessionId(4)) };
    fixture.cluster(Command::OpenSession(four));
    let (outcome, effects) = fixture.cluster(started(2));
    assert_eq!(outcome, Outcome::Sessions { count: 2, more: false });
    let detached = |session| (session, SessionChange::Detached);
    assert_eq!(session_changes(&effects), [detached(ONE), detached(TWO)]);
    assert_eq!(fixture.machine.configuration().run(NODE).incarnation, 2);
    let again = fixture.cluster(started(2));
    assert_eq!(again, (Outcome::Sessions { count: 0, more: false }, vec![]));
    let (outcome, _) = fixture.cluster(started(1));
    assert_eq!(outcome, Outcome::Rejected(Rejection::StaleHost));
}

#[test]
fn a_page_has_a_bound_and_says_so() {
    let mut fixture = Fixture::empty();
    let all = 1..=PAGE_ITEMS_MAX as u64 + 3;
    let all = all.map(|session| Command::OpenSession(opening(SessionId(session))));
    fixture.send_all(SessionId::CLUSTER, all);
    let (outcome, effects) = fixture.cluster(started(2));
    let count = PAGE_ITEMS_MAX as u32;
    assert_eq!(outcome, Outcome::Sessions { count, more: true });
    assert_eq!(effects.len(), PAGE_ITEMS_MAX);
    let (outcome, _) = fixture.cluster(started(2));
    assert_eq!(outcome, Outcome::Sessions { count: 3, more: false });
}
