//! A node has started: the sessions of its earlier incarnations are detached.
//!
//! One page; the outcome says whether the command is to be proposed again. The first page records
//! the incarnation, so that commands of earlier ones can no longer open or claim a session, and the
//! feature level of the node's version, which may raise that of the cluster.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::detach_session::detach_with_node;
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
        let count = detach_with_node(sessions, context, effects, &page);
        let more = sessions.hosted_before(node, incarnation).next().is_some();
        Ok(Outcome::Sessions { count, more })
    }
}
