//! A full cluster refuses growth on every node, and recovers after a removal.

use quorate::client::{Client, ErrorCode, Value};
use quorate::domain::topic::path::TopicPath;
use quorate::domain::topic::replicated::ReplicatedTopics;
use quorate::domain::topic::specification::TopicType;

use crate::clients::{Gateways, soon};
use crate::test_cluster::{TestCluster, until};

const MIB: u64 = 1 << 20;

/// Sets a new topic to 100 kB; the code of the refusal.
async fn add(client: &Client, path: &str) -> Option<ErrorCode> {
    let added = async {
        client.add_topic(path, TopicType::Binary).await?;
        client.set(path, Value::Binary(&vec![7; 100_000])).await
    };
    let error = soon(added).await.err()?;
    let names_limit = error.to_string().ends_with(" bytes of the state limit");
    assert!(names_limit || error.code() != Some(ErrorCode::StateLimit), "{error}");
    error.code()
}

/// Adds topics to a branch until one is refused; how many were added.
async fn fill(client: &Client, branch: &str) -> usize {
    for number in 0..100 {
        if let Some(code) = add(client, &format!("{branch}/{number}")).await {
            assert_eq!(code, ErrorCode::StateLimit);
            return number;
        }
    }
    panic!("nothing was refused");
}

async fn until_limit(cluster: &TestCluster, bytes: u64) {
    let limit = |node| cluster.node(node).view().configuration().state_limit().map(|it| it.bytes);
    until("all nodes know the limit", || ["n1", "n2", "n3"].map(limit) == [Some(bytes); 3]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_smallest_voter_limits_the_state_of_all() {
    let mut cluster = TestCluster::new(3, &["n1", "n2", "n3"]);
    cluster.retention.state_bytes = Some(8 * MIB);
    cluster.start_all().await;
    until_limit(&cluster, 8 * MIB).await;
    cluster.retention.state_bytes = Some(MIB);
    cluster.restart("n3").await;
    until_limit(&cluster, MIB).await;

    let gateways = Gateways::open(&cluster);
    let first = gateways.client(&["n1"]).await;
    assert_eq!(fill(&first, "pump").await, 9);
    let second = gateways.client(&["n2"]).await;
    assert_eq!(add(&second, "other").await, Some(ErrorCode::StateLimit));
    soon(second.set("pump/0", Value::Binary(&vec![8; 100_000]))).await.unwrap();
    soon(second.remove("?pump//")).await.unwrap();
    assert_eq!(add(&first, "other").await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_that_are_not_replicated_have_a_limit_too() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.retention.state_bytes = Some(MIB);
    cluster.switches.topics = ReplicatedTopics::all_but(vec![TopicPath::parse("local").unwrap()]);
    cluster.start_all().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let client = gateways.client(&["n1"]).await;
    assert_eq!(fill(&client, "local").await, 9);
    assert_eq!(add(&client, "replicated").await, None);
    let view = cluster.up["n1"].local.as_ref().unwrap().view();
    let restored = quorate::domain::machine::Machine::from_records(view.to_records()).unwrap();
    assert_eq!(restored.configuration().state_limit().map(|limit| limit.bytes), Some(MIB));
}
