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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixture::{Fixture, ONE, plain, update};
    use crate::id::{ClusterId, Lineage};
    use crate::node::members::MemberRole;
    use crate::topic::specification::TopicType;

    #[test]
    fn topics_and_passwords_stay_and_sessions_end() {
        let mut fixture = Fixture::new();
        let topic = fixture.add("a/b", plain(TopicType::String));
        fixture.send(ONE, update(topic, "5"));
        let before = fixture.machine.clone();
        let identity = ClusterIdentity { cluster: ClusterId(71), lineage: Lineage(72) };
        let member = Member { name: "new".to_owned(), nonce: 9, role: MemberRole::Voter };
        let after = before.clone().into_new_cluster(identity, NodeId(8), member);
        assert_eq!(after.topics().len(), before.topics().len());
        assert_eq!(after.topic(topic).unwrap().value(), before.topic(topic).unwrap().value());
        assert!(before.session(ONE).is_some() && after.sessions().is_empty());
        assert_eq!(after.configuration().security(), before.configuration().security());
        assert_eq!(after.configuration().identity(), Some(identity));
        assert_eq!(after.configuration().members().named("new").unwrap().0, NodeId(8));
        let restored = Machine::from_records(after.to_records()).unwrap();
        assert_eq!((restored.hash(), restored.applied()), (after.hash(), before.applied()));
    }
}
