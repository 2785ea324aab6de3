//! `limits.publish_rate_max` delays the writes of a principal on every front.

use std::time::Duration;

use quorate::client::{TopicType, Value};
use quorate::clock::Clock;
use quorate::config::settings::LimitSettings;
use quorate::gateway::WebListener;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::harness::{Node, soon};

const RATE: u32 = 10;
/// The burst, and more than a further second allows.
const WRITES: u32 = 2 * RATE + 2;

async fn limited_node() -> Node {
    let limits = LimitSettings { publish_rate_max: Some(RATE), ..LimitSettings::default() };
    Node::start_with(limits.into()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn native_clients_of_a_principal_share_its_rate() {
    let node = limited_node().await;
    let clients = [node.client().await, node.client().await];
    soon(clients[0].add_topic("a", TopicType::Int64)).await.unwrap();
    let began = Clock::system().now();
    // Each may be one write ahead of its wait.
    for (number, client) in (0..=WRITES).zip(clients.iter().cycle()) {
        soon(client.set("a", Value::Int64(number.into()))).await.unwrap();
    }
    assert!(began.elapsed() >= Duration::from_secs(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_connection_waits_while_its_principal_is_over_the_rate() {
    let limits = LimitSettings { publish_rate_max: Some(1), ..LimitSettings::default() };
    let node = Node::start_with(limits.into()).await;
    let first = node.client().await;
    let began = Clock::system().now();
    for path in ["a", "b"] {
        soon(first.add_topic(path, TopicType::Int64)).await.unwrap();
    }
    let second = node.client().await;
    soon(second.add_topic("c", TopicType::Int64)).await.unwrap();
    assert!(began.elapsed() >= Duration::from_secs(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_of_http_updates_is_delayed_and_applied() {
    let node = limited_node().await;
    let listener = WebListener::open("127.0.0.1:0".parse().unwrap(), None).await.unwrap();
    let address = listener.local_address();
    listener.serve(&node.gateway, watch::channel(Vec::new()).1, Vec::new());
    let body = "{\"path\":\"a\",\"value\":1}\n".repeat(WRITES as usize);
    let request = format!(
        "POST /v1/updates HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\
         Authorization: Basic YWRtaW46c2VjcmV0\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let (began, mut answer) = (Clock::system().now(), String::new());
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    soon(stream.read_to_string(&mut answer)).await.unwrap();
    assert_eq!(answer.matches("\"index\"").count(), WRITES as usize, "{answer}");
    assert!(began.elapsed() >= Duration::from_secs(1));
}
