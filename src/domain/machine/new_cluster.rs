//! The state of one cluster as the first state of another.

use super::Machine;
use crate::configuration::{ClusterIdentity, Configuration};
use crate::id::NodeId;
use crate::node::members::Member;

impl Machine {
    /// This state for another cluster with one member. Topics, values and passwords stay; sessions
    /// and what they hold end with the cluster that they were opened in.
    #[must_use]
    pub fn into_new_cluster(self, identity: ClusterIdentity, node: NodeId, member: Member) -> Self {
        let Self { clock, topics, configuration: former, views, .. } = self;
        let mut configuration = Configuration::default();
        configuration.set_identity(identity);
        configuration.members_mut().set(node, member);
        configuration.members_mut().set_changed(clock.applied);
        configuration.restore_security(former.security().clone());
        *configuration.audit_mut() = former.audit().clone();
        *configuration.collectors_mut() = former.collectors().clone();
        *configuration.trees_mut() = former.trees().clone();
        // The topics may have what older versions cannot read.
        configuration.restore_feature_level(former.feature_level());
        Self { clock, topics, configuration, views, ..Self::default() }
    }
}
