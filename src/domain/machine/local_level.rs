//! The rules for work and for values in a node's local log.
//!
//! A local log stays at feature level 3, at which it checks no permissions, but it must refuse no more than the cluster does.
//! It therefore records the cluster's level as the start of a node that is not its member, which raises no level and needs
//! no new kind of snapshot item. The record is written only when the cluster can no longer be rolled back to a release that
//! would replay the log with other results.

use super::Machine;
use crate::command::{Command, NodeStarted};
use crate::id::{Index, LOCAL, NodeId};
use crate::legacy::Rules;
use crate::node::capacity::StateLimit;
use crate::node::feature_level::FeatureLevel;
use crate::work::Work;

/// The identifier under which a local log records the cluster's level.
const CLUSTER: NodeId = NodeId(2);

impl Machine {
    /// The command with which this local log adopts the rules of a cluster at this level, unless it has them.
    #[must_use]
    pub fn adoption_of(&self, feature_level: FeatureLevel) -> Option<Command> {
        let is_due = Rules::of(feature_level).work_is_paced
            && feature_level > self.configuration.run(CLUSTER).feature_level;
        let incarnation = feature_level.0.into();
        is_due.then_some(Command::NodeStarted(NodeStarted {
            node: CLUSTER,
            incarnation,
            feature_level,
        }))
    }

    /// The work that the next command may do, given the state limit before its entry.
    #[inline]
    pub(super) fn work_within(&self, state_limit: Option<StateLimit>) -> Work {
        Rules::of(self.level_of_cluster()).work(state_limit.is_some())
    }

    /// The cluster's feature level, as far as this log has recorded it.
    #[inline]
    pub(super) fn level_of_cluster(&self) -> FeatureLevel {
        match self.is_local_log() {
            true => self.configuration.run(CLUSTER).feature_level,
            false => self.configuration.feature_level(),
        }
    }

    pub(super) fn is_local_log(&self) -> bool {
        Index::new(self.clock.applied, 0).0 & LOCAL != 0
    }
}
