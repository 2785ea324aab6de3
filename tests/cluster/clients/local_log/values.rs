//! Local and replicated topics are added and converted alike, also while the cluster is pinned.

use quorate::client::{ErrorCode, TopicPath, Value};
use quorate::domain::node::feature_level::FeatureLevel;

use crate::clients::switches::all_but;
use crate::clients::{Gateways, soon};
use crate::test_cluster::{TestCluster, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plain_sets_work_at_both_levels_and_are_replayed_alike() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.switches.topics = all_but("d");
    cluster.feature_levels.insert("n1".to_owned(), FeatureLevel::SERVED);
    cluster.start_all().await;
    for level in [FeatureLevel::SERVED, FeatureLevel::NEWEST] {
        let current = || cluster.node("n1").view().configuration().feature_level();
        until("the cluster has its level", || current() == level).await;
        let mut gateways = Gateways::open(&cluster);
        let admin = gateways.client(&["n1"]).await;
        for branch in ["d", "replicated"] {
            let path = format!("{branch}/{level}");
            soon(admin.set(&*path, Value::Json(b"1"))).await.unwrap();
            soon(admin.set(&*path, "open")).await.unwrap();
            let test = r#"[{"op":"test","path":"","value":"open"}]"#;
            let refusal = soon(admin.patch(&*path, test, &[])).await.err().and_then(|it| it.code());
            assert_eq!(refusal, (level == FeatureLevel::SERVED).then_some(ErrorCode::FeatureLevel));
        }
        admin.close().await;
        gateways.close("n1").await;
        cluster.feature_levels.clear();
        cluster.restart("n1").await;
        let local = cluster.up["n1"].local.as_ref().unwrap().view();
        let topic = local.topic_at(&TopicPath::parse(&format!("d/{level}")).unwrap()).unwrap();
        assert_eq!(topic.value().unwrap(), "\"open\"");
    }
}
