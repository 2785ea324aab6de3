//! Detach the sessions of a node that the leader has lost contact with.
//!
//! One page; the outcome says whether the command is to be proposed again. The node may reconnect
//! without a restart and claim sessions again, so its incarnation stays valid.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::detach_session::detach_with_node;
use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::{self, Choices};
use crate::context::{Context, Decision, Effects};
use crate::id::{NodeId, SessionId};
use crate::limits::PAGE_ITEMS_MAX;
use crate::outcome::Outcome;
use crate::session::record::{Host, Session};
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// The leader has had no contact with a node for `node_lost_timeout`: its sessions are detached.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeLost {
    pub node: NodeId,
    /// Only this incarnation.
    pub incarnation: u64,
}

#[derive(Archive, Serialize)]
struct NodeLostV1 {
    node: u64,
    incarnation: u64,
}

impl StoredCommand for NodeLost {
    fn write(&self) -> Packed {
        pack(1, &NodeLostV1 { node: self.node.0, incarnation: self.incarnation })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedNodeLostV1 = access(bytes)?;
        let node = NodeId(archive.node.to_native());
        Ok(Self { node, incarnation: archive.incarnation.to_native() })
    }

    fn sample() -> Self {
        Self { node: samples::NODE, incarnation: 3 }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { node: choices.node(), incarnation: u64::from(choices.below(3)) }
    }
}

impl InternalRules for NodeLost {
    fn describe(&self, _: &TopicTree) -> String {
        format!("node {} is lost", self.node)
    }
}

impl NodeLost {
    pub(crate) fn apply(
        &self,
        sessions: &mut SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let host = Host { node: self.node, incarnation: self.incarnation };
        let lost = sessions.hosted_at(host);
        let page: Vec<SessionId> = lost.map(Session::id).take(PAGE_ITEMS_MAX).collect();
        let count = detach_with_node(sessions, context, effects, &page);
        let more = sessions.hosted_at(host).next().is_some();
        Ok(Outcome::Sessions { count, more })
    }
}
