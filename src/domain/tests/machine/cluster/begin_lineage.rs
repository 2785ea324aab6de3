//! The command `BeginLineage`.

use quorate_domain::command::{BeginLineage, BootstrapCluster, Command};
use quorate_domain::configuration::ClusterIdentity;
use quorate_domain::effect::Effect;
use quorate_domain::id::{ClusterId, Lineage};
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::outcome::Outcome;

use crate::machine::fixture::Fixture;

#[test]
fn positions_belong_to_the_newest() {
    let begin = |number| Command::BeginLineage(BeginLineage { lineage: Lineage(number) });
    let mut fixture = Fixture::empty();
    assert_eq!(fixture.cluster(begin(6)), (Outcome::Unchanged, vec![]), "there is no cluster yet");
    let bootstrap = Command::BootstrapCluster(BootstrapCluster {
        cluster: ClusterId(4),
        lineage: Lineage(5),
        members: [].into(),
        admin_password: String::new(),
        anonymous: false,
        feature_level: FeatureLevel::OLDEST,
    });
    fixture.cluster(bootstrap);
    assert_eq!(fixture.cluster(begin(5)), (Outcome::Unchanged, vec![]));
    assert_eq!(fixture.cluster(begin(6)), (Outcome::Done, vec![Effect::Configuration]));
    let identity = ClusterIdentity { cluster: ClusterId(4), lineage: Lineage(6) };
    assert_eq!(fixture.machine.configuration().identity(), Some(identity));
}
