//! The command `BootstrapCluster`.

use std::collections::BTreeMap;

use quorate_domain::command::{BootstrapCluster, Command, NodeStarted};
use quorate_domain::configuration::{ADMINISTRATOR, ClusterIdentity};
use quorate_domain::effect::Effect;
use quorate_domain::id::{ClusterId, Lineage, NodeId};
use quorate_domain::limits;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::node::members::{Member, MemberRole};
use quorate_domain::outcome::{Outcome, Rejection};

use crate::machine::fixture::Fixture;

fn voter(name: &str) -> Member {
    Member { name: name.to_owned(), nonce: 5, role: MemberRole::Voter }
}

fn bootstrap(cluster: u64) -> Command {
    Command::BootstrapCluster(BootstrapCluster {
        cluster: ClusterId(cluster),
        lineage: Lineage(5),
        members: BTreeMap::from([(NodeId(1), voter("n1")), (NodeId(2), voter("n2"))]),
        admin_password: "$argon2id$".to_owned(),
        anonymous: true,
        feature_level: FeatureLevel::OLDEST,
    })
}

#[test]
fn it_is_done_once() {
    let mut fixture = Fixture::empty();
    assert_eq!(fixture.cluster(bootstrap(4)), (Outcome::Done, vec![Effect::Configuration]));
    let configuration = fixture.machine.configuration();
    let identity = ClusterIdentity { cluster: ClusterId(4), lineage: Lineage(5) };
    assert_eq!(configuration.identity(), Some(identity));
    assert_eq!(configuration.members().get(NodeId(2)), Some(&voter("n2")));
    assert_eq!(configuration.members().len(), 2);
    assert_eq!(configuration.members().changed(), fixture.machine.applied());
    assert_eq!(configuration.password(ADMINISTRATOR), Some("$argon2id$"));
    assert!(configuration.anonymous());
    assert_eq!(fixture.cluster(bootstrap(4)), (Outcome::Done, vec![]));
    let (outcome, _) = fixture.cluster(bootstrap(6));
    assert_eq!(outcome, Outcome::Rejected(Rejection::AlreadyBootstrapped));
}

#[test]
fn limits_hold() {
    let mut fixture = Fixture::empty();
    let Command::BootstrapCluster(BootstrapCluster { cluster, lineage, .. }) = bootstrap(4) else {
        panic!()
    };
    let name = "x".repeat(limits::NODE_NAME_BYTES_MAX + 1);
    let (outcome, _) = fixture.cluster(Command::BootstrapCluster(BootstrapCluster {
        cluster,
        lineage,
        members: BTreeMap::from([(NodeId(1), voter(&name))]),
        admin_password: String::new(),
        anonymous: false,
        feature_level: FeatureLevel::OLDEST,
    }));
    assert_eq!(outcome, Outcome::Rejected(Rejection::TooMany));
    assert_eq!(fixture.machine.configuration().identity(), None);
}

/// A state before its first entry, and then after a bootstrap at this level.
fn begun_at(feature_level: FeatureLevel) -> Fixture {
    let Command::BootstrapCluster(command) = bootstrap(4) else { panic!() };
    let command = Command::BootstrapCluster(BootstrapCluster { feature_level, ..command });
    let mut fixture = Fixture::empty_at(FeatureLevel::OLDEST);
    assert_eq!(fixture.cluster(command).0, Outcome::Done);
    assert_eq!(fixture.machine.configuration().feature_level(), feature_level);
    fixture
}

#[test]
fn a_cluster_that_begins_at_a_level_has_the_state_of_one_that_has_risen_to_it() {
    // The rise to the next level is a revision of the rules, which a new cluster does not have.
    let feature_level = FeatureLevel::SERVED;
    let [mut begun, mut risen] = [feature_level, FeatureLevel::OLDEST].map(begun_at);
    for (node, level_of_risen) in [(NodeId(1), FeatureLevel::OLDEST), (NodeId(2), feature_level)] {
        let started = Command::NodeStarted(NodeStarted { node, incarnation: 1, feature_level });
        begun.cluster(started.clone());
        risen.cluster(started);
        assert_eq!(begun.machine.configuration().feature_level(), feature_level);
        assert_eq!(risen.machine.configuration().feature_level(), level_of_risen);
    }
    assert!(begun.machine.to_records().eq(risen.machine.to_records()));
}

#[test]
fn a_repetition_does_not_change_the_level() {
    let Command::BootstrapCluster(command) = bootstrap(4) else { panic!() };
    let mut fixture = begun_at(FeatureLevel::SERVED);
    for feature_level in [FeatureLevel::OLDEST, FeatureLevel::NEWEST] {
        let again = BootstrapCluster { feature_level, ..command.clone() };
        assert_eq!(fixture.cluster(Command::BootstrapCluster(again)), (Outcome::Done, vec![]));
        assert_eq!(fixture.machine.configuration().feature_level(), FeatureLevel::SERVED);
    }
}
