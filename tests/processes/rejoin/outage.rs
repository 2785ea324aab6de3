//! The whole cluster is stopped for longer than sessions wait for their clients: log time does not advance meanwhile, so
//! they are all there afterwards.

use std::time::Duration;

use quorate::client::{Client, ClientConfig, Event, Patience, Value};
use quorate::domain::topic::specification::TopicType;

use crate::harness::Cluster;

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const PATIENCE: Duration = Duration::from_secs(60);

#[test]
fn a_session_outlives_an_outage_that_is_longer_than_its_reconnect_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), &["--no-restart"]);
    let config =
        ClientConfig::from_profile(cluster.dir.join("client.toml")).unwrap().renew_session(false);
    let reconnect = Duration::from_secs(2);
    let patience = Patience { reconnect, outage: PATIENCE, ..Patience::default() };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let session = async {
        let client = Client::connect(config.patience(patience)).await.unwrap();
        client.add_topic("a", TopicType::Int64).await.unwrap();
        let mut events = client.subscribe(">a").await.unwrap();
        client.set("a", Value::Int64(1)).await.unwrap();
        while !matches!(events.next().await.unwrap(), Event::Value { .. }) {}
        (client, events)
    };
    let opened = runtime.block_on(async { tokio::time::timeout(PATIENCE, session).await });
    let (client, mut events) = opened.unwrap();
    let id = client.session();
    for node in NODES {
        cluster.kill(node);
    }
    std::thread::sleep(3 * reconnect);
    for node in NODES {
        cluster.run_node(node);
    }
    runtime.block_on(async {
        let after = async {
            client.set("a", Value::Int64(2)).await.unwrap();
            let mut has_moved = false;
            loop {
                match events.next().await.unwrap() {
                    Event::Moved { .. } => has_moved = true,
                    Event::Value { value, .. } => {
                        assert_eq!(value.as_deref(), Some(&2_i64.to_le_bytes()[..]));
                        break;
                    }
                    Event::Reset { reason, .. } => panic!("{reason:?}"),
                    _ => {}
                }
            }
            assert!(has_moved, "over another connection");
            assert_eq!(client.session_info().await.unwrap().session, id);
            client.close().await;
        };
        tokio::time::timeout(PATIENCE, after).await.unwrap();
    });
}
