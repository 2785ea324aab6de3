//! The native protocol over WebSocket, as clients use it whose network blocks UDP.

use std::net::SocketAddr;

use futures::{SinkExt, StreamExt};
use quorate::client::{Client, EventStream, ReadLevel, TopicType, Value};
use quorate::gateway::{Gateway, WebListener};
use quorate::protocol::handshake::NodeAddress;
use quorate::protocol::read::Fetch;
use quorate::supervisor::Supervisor;
use quorate::transport::tls::Identity;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_tungstenite::tungstenite::Message;

use super::web_socket::upgrade;
use crate::harness::{Node, path, soon};

/// Opens the port for browsers of a node; with an identity it speaks TLS.
async fn serve_web(node: &Node, identity: Option<&Identity>) -> (Gateway, SocketAddr) {
    let listener = WebListener::open("127.0.0.1:0".parse().unwrap(), identity).await.unwrap();
    let (name, socket) = ("n1".to_owned(), listener.local_address());
    let address = listener.address().unwrap().to_string();
    let (_, nodes) = watch::channel(vec![NodeAddress { name, address }]);
    listener.serve(&node.gateway, nodes, Vec::new());
    (node.gateway.clone(), socket)
}

async fn client_at(node: &Node, address: String) -> Client {
    let at = |mut config: quorate::client::ClientConfig| {
        config.addresses = vec![address];
        config
    };
    node.client_with(at).await
}

/// The next value of a subscription.
async fn next_value(events: &mut EventStream) -> Vec<u8> {
    loop {
        let event = soon(events.next()).await.unwrap();
        if let Some(Value::Binary(value)) = event.as_value() {
            return value.to_vec();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unread_stream_blocks_no_reply_fetch_or_lock() {
    let node = Node::start().await;
    let (_gateway, address) = serve_web(&node, None).await;
    crate::delivery::unread_streams::fill_a_client(&node, format!("ws://{address}")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_writes_follows_and_fetches_large_values_with_and_without_tls() {
    let node = Node::start().await;
    let identity = node.node_identity();
    for (topic, scheme, identity) in [("a/1", "ws", None), ("b/1", "wss", Some(&identity))] {
        let (_gateway, address) = serve_web(&node, identity).await;
        let address = format!("{scheme}://{address}");
        let client = client_at(&node, address.clone()).await;
        assert_eq!(client.nodes()[0].address, address, "the others are reached in the same way");
        client.add_topic(topic, TopicType::Binary).await.unwrap();
        let mut events = client.subscribe(topic).await.unwrap();
        let value = vec![7; 1_000_000];
        soon(client.set(topic, Value::Binary(&value))).await.unwrap();
        assert!(next_value(&mut events).await == value);
        let fetch = Fetch { selector: topic.to_owned(), values: Some(0), ..Fetch::default() };
        let fetched = soon(client.fetch(fetch, ReadLevel::Linearizable)).await.unwrap();
        assert!(fetched.topics[0].value.as_deref() == Some(&value[..]));
        client.close().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_continues_on_another_connection() {
    let node = Node::start().await;
    let (_gateway, address) = serve_web(&node, None).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let between = listener.local_addr().unwrap();
    let line = Supervisor::new("line").spawn("line", async move {
        let (mut client, _) = listener.accept().await.unwrap();
        let mut node = TcpStream::connect(address).await.unwrap();
        let _ended = tokio::io::copy_bidirectional(&mut client, &mut node).await;
    });
    let client = client_at(&node, format!("ws://{between}")).await;
    for topic in ["a/1", "a/2"] {
        client.add_topic(topic, TopicType::Binary).await.unwrap();
    }
    let mut events = client.subscribe("?a/").await.unwrap();
    line.abort();
    let other = node.client().await;
    soon(other.set(&path("a/1"), Value::Binary(b"of another"))).await.unwrap();
    assert_eq!(next_value(&mut events).await, b"of another");
    soon(client.set("a/2", Value::Binary(b"its own"))).await.unwrap();
    assert_eq!(next_value(&mut events).await, b"its own");
    assert_eq!(client.statistics().reconnects, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_breaks_the_framing_is_disconnected_and_its_address_is_still_served() {
    let node = Node::start().await;
    let (_gateway, address) = serve_web(&node, None).await;
    for _ in 0..100 {
        let protocol = ("Sec-WebSocket-Protocol", "quorate.1");
        let mut socket = upgrade(address, &[protocol]).await.unwrap();
        soon(socket.send(Message::binary(vec![0xff; 20]))).await.unwrap();
        let closed = soon(socket.next()).await;
        let Some(Ok(Message::Close(Some(close)))) = closed else { panic!("{closed:?}") };
        assert_eq!(u16::from(close.code), 1_002, "{close}");
    }
}
