//! Transactions whose answers or events are cut off by the loss of a node.

use quorate::client::{
    Batches, Client, ClientConfig, ErrorCode, Patience, Specification, Step, TopicType,
    Transaction, Value,
};

use super::line::{Breaks, Cut, Line};
use super::{after, before};
use crate::clients::{Gateways, soon};
use crate::test_cluster::{PATIENCE, TestCluster, until};

/// Connects to the first node over a line that stalls. The client then continues on the second node.
async fn connect(
    gateways: &Gateways,
    nodes: [&str; 2],
    cut: Cut,
    breaks: Breaks,
) -> (Client, Line) {
    let [first, second] = nodes.map(|node| gateways.by_node[node].local_address());
    let line = Line::open(&gateways.ca, first, cut, breaks);
    let client = gateways.client_with(&nodes, |_| {
        let addresses = line.addresses_with(&[second]);
        ClientConfig::new(addresses, gateways.authority.clone())
            .renew_session(false)
            .password("admin", "secret")
            .patience(Patience { request: PATIENCE, unanswered: PATIENCE, ..Patience::default() })
    });
    (client.await.unwrap(), line)
}

fn set_all(value: i64) -> Transaction {
    let off = Specification::new(TopicType::Int64, [("CONFLATION", "off")]).unwrap();
    ["a", "b", "c"].into_iter().map(|path| Step::set(path, value).or_add(&off)).collect()
}

/// The values of the next batch that has any.
async fn next_values(batches: &mut Batches) -> Vec<i64> {
    loop {
        let batch = soon(batches.next()).await.unwrap();
        let values = batch.iter().filter_map(|event| match event.as_value()? {
            Value::Int64(number) => Some(number),
            other => panic!("{other:?}"),
        });
        let values: Vec<i64> = values.collect();
        if !values.is_empty() {
            return values;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_whose_answer_is_lost_with_the_leader_is_applied_once() {
    let mut cluster = TestCluster::three().await;
    cluster.settle().await;
    let mut gateways = Gateways::open(&cluster);
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let reader = gateways.client(&[&follower]).await;
    soon(reader.transact(&set_all(0))).await.unwrap();
    let version = soon(reader.get("a")).await.unwrap().unwrap().version.unwrap();
    let mut batches = soon(reader.subscribe("?.*")).await.unwrap().batches();
    assert_eq!(next_values(&mut batches).await, [0, 0, 0]);

    let cut = before("acknowledged", 1);
    let (writer, line) = connect(&gateways, [&leader, &follower], cut, Breaks::WithTheNode).await;
    let transfer = Transaction::new()
        .step(Step::set("b", 5_i64))
        .step(Step::set("a", -5_i64).if_version(version).if_value(0_i64))
        .step(Step::check("closed").if_missing());
    let first = soon(writer.begin_transact(&transfer)).await.unwrap();
    let second = soon(writer.begin_transact(&transfer)).await.unwrap();
    assert_eq!(next_values(&mut batches).await, [5, -5]);
    until("the answer is lost", || line.is_dead()).await;
    gateways.close(&leader).await;
    cluster.stop(&leader).await;

    // If the resent transaction were applied again, it would fail like the second one.
    let applied = soon(first).await.unwrap();
    let refused = soon(second).await.unwrap_err();
    assert_eq!((refused.code(), refused.step()), (Some(ErrorCode::UnsatisfiedConstraint), Some(2)));
    assert_eq!(*writer.node(), *follower);
    assert_eq!(soon(writer.get("b")).await.unwrap().unwrap().version, Some(applied.index));
    soon(writer.transact(&set_all(1))).await.unwrap();
    assert_eq!(next_values(&mut batches).await, [1, 1, 1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_are_whole_wherever_the_connection_is_lost() {
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let writer = gateways.client(&["n3"]).await;
    soon(writer.transact(&set_all(0))).await.unwrap();
    let mut subscribers = Vec::new();
    // The second selector leaves out the last event of each transaction.
    for (selector, count) in [("?.*", 3), ("?[ab]", 2)] {
        for cut in [after("item", 1), after("value", 1), after("value", 2), after("value", 4)] {
            let (client, line) = connect(&gateways, ["n1", "n2"], cut, Breaks::Soon).await;
            let batches = soon(client.subscribe(selector)).await.unwrap().batches();
            subscribers.push((batches, count, client, line));
        }
    }
    for value in 0..4 {
        for (batches, count, ..) in &mut subscribers {
            assert_eq!(next_values(batches).await, vec![value; *count]);
        }
        soon(writer.transact(&set_all(value + 1))).await.unwrap();
    }
    assert!(subscribers.iter().all(|(.., client, line)| line.is_dead() && &*client.node() == "n2"));
}
