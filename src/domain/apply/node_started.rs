//! A node has started: the sessions of its earlier incarnations are detached.
//!
//! One page; the outcome says whether the command is to be proposed again. The first page records
//! the incarnation, so that commands of earlier ones can no longer open or claim a session, and the
//! feature level of the node's version, which may raise that of the cluster.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::detach_session::detach;
use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::{self, Choices};
use crate::configuration::{Configuration, NodeRun};
use crate::context::{Context, Decision, Effects};
use crate::id::{NodeId, SessionId};
use crate::limits::PAGE_ITEMS_MAX;
use crate::node::feature_level::FeatureLevel;
use crate::outcome::{Outcome, Rejection};
use crate::session::record::Session;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// A node has started: the sessions of its earlier incarnations are detached.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeStarted {
    pub node: NodeId,
    /// Rises with each start of the node.
    pub incarnation: u64,
    /// The newest that its version can read.
    pub feature_level: FeatureLevel,
}

#[derive(Archive, Serialize)]
struct NodeStartedV1 {
    node: u64,
    incarnation: u64,
}

#[derive(Archive, Serialize)]
struct NodeStartedV2 {
    node: u64,
    incarnation: u64,
    feature_level: u8,
}

impl StoredCommand for NodeStarted {
    const VERSION: u16 = 2;

    fn write(&self) -> Packed {
        let &Self { node: NodeId(node), incarnation, feature_level: FeatureLevel(feature_level) } =
            self;
        match self.feature_level {
            FeatureLevel::OLDEST => pack(1, &NodeStartedV1 { node, incarnation }),
            _ => pack(Self::VERSION, &NodeStartedV2 { node, incarnation, feature_level }),
        }
    }

    fn read(version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let (node, incarnation, feature_level) = match version {
            1 => {
                let archive: &ArchivedNodeStartedV1 = access(bytes)?;
                (archive.node, archive.incarnation, FeatureLevel::OLDEST)
            }
            _ => {
                let archive: &ArchivedNodeStartedV2 = access(bytes)?;
                (archive.node, archive.incarnation, FeatureLevel(archive.feature_level))
            }
        };
        if feature_level < FeatureLevel::OLDEST {
            return Err(CommandError::Malformed);
        }
        let node = NodeId(node.to_native());
        Ok(Self { node, incarnation: incarnation.to_native(), feature_level })
    }

    fn sample() -> Self {
        Self { node: samples::NODE, incarnation: 3, feature_level: FeatureLevel::OLDEST }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self {
            node: choices.node(),
            incarnation: u64::from(choices.below(3)),
            feature_level: FeatureLevel(1 + choices.below(3)),
        }
    }
}

impl InternalRules for NodeStarted {
    const LEVEL: FeatureLevel = FeatureLevel::OLDEST;

    fn describe(&self, _: &TopicTree) -> String {
        format!("node {} has started", self.node)
    }
}

impl NodeStarted {
    pub(crate) fn apply(
        &self,
        sessions: &mut SessionTable,
        configuration: &mut Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let &Self { node, incarnation, feature_level } = self;
        let newest = configuration.run(node).incarnation;
        if incarnation < newest {
            return Err(Rejection::StaleHost);
        }
        if incarnation > newest {
            configuration.set_run(node, NodeRun { incarnation, feature_level });
            configuration.raise_feature_level();
        }
        let gone = sessions.hosted_before(node, incarnation);
        let page: Vec<SessionId> = gone.map(Session::id).take(PAGE_ITEMS_MAX).collect();
        for &session in &page {
            detach(sessions, context, effects, session);
        }
        let more = sessions.hosted_before(node, incarnation).next().is_some();
        Ok(Outcome::Sessions { count: page.len() as u32, more })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixture::{Fixture, NODE, ONE, TWO, opening, session_changes};
    use crate::command::{AddMember, Command, OpenSession, SetMemberRole};
    use crate::effect::SessionChange;
    use crate::id::NodeId;
    use crate::node::members::MemberRole;

    fn started(incarnation: u64) -> Command {
        started_at(NODE, incarnation, FeatureLevel::OLDEST)
    }

    fn started_at(node: NodeId, incarnation: u64, feature_level: FeatureLevel) -> Command {
        Command::NodeStarted(NodeStarted { node, incarnation, feature_level })
    }

    #[test]
    fn the_cluster_has_the_level_that_all_members_have() {
        let mut fixture = Fixture::empty();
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
        let mut fixture = Fixture::empty();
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
}
