//! Topics outside of replication follow the cluster's rules for expensive commands.

use quorate::domain::node::feature_level::FeatureLevel;
use quorate::domain::topic::specification::TopicType;

use crate::clients::switches::all_but;
use crate::clients::{Gateways, soon};
use crate::test_cluster::{TestCluster, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removal_that_level_7_refused_works_and_is_replayed_alike() {
    let selector = "*d/(?:(?:[ -~]?){400}z$|a(?:/a){200}$)//";
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.switches.topics = all_but("d");
    cluster.retention.state_bytes = Some(1 << 30);
    cluster.feature_levels.insert("n1".to_owned(), FeatureLevel::SERVED);
    cluster.start_all().await;
    for level in [FeatureLevel::SERVED, FeatureLevel::NEWEST] {
        let current = || cluster.node("n1").view().configuration().feature_level();
        until("the cluster has its level", || current() == level).await;
        let mut gateways = Gateways::open(&cluster);
        let admin = gateways.client(&["n1"]).await;
        let deep = format!("d/{}", ["a"; 500].join("/"));
        soon(admin.add_topic(deep.as_str(), TopicType::String)).await.unwrap();
        soon(admin.remove(selector)).await.unwrap();
        admin.close().await;
        gateways.close("n1").await;
        cluster.feature_levels.clear();
        cluster.restart("n1").await;
        assert_eq!(cluster.up["n1"].local.as_ref().unwrap().view().topics().len(), 0);
    }
}
