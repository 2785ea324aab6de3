//! QUIC clients that stall before their login keep no other client of their address out.

use std::time::Duration;

use futures::future::join_all;
use quorate::config::settings::LimitSettings;
use quorate::gateway::GatewayLimits;
use quorate::protocol::ErrorCode;
use quorate::transport::{CloseCode, Closed};
use tokio::net::UdpSocket;

use crate::harness::{Node, PATIENCE, soon};

/// The form and the type of a Retry packet in its first byte (RFC 9000 §17.2.5).
const RETRY: u8 = 0xb0;

/// Passes everything to the node, but back only the packets that validate the address.
async fn relay_without_answers(front: UdpSocket, node: &Node) {
    let (mut buffer, mut client) = (vec![0; 65_536], None);
    loop {
        let (length, sender) = front.recv_from(&mut buffer).await.unwrap();
        let packet = buffer.get(..length).unwrap();
        if sender != node.address() {
            client = Some(sender);
            front.send_to(packet, node.address()).await.unwrap();
        } else if packet.first().is_some_and(|first| first & RETRY == RETRY) {
            front.send_to(packet, client.unwrap()).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_handshakes_give_up_their_login_slots() {
    let (node, endpoint) = (Node::start().await, Node::endpoint());
    let front = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let relay = front.local_addr().unwrap();
    let crowd = join_all((0..300).map(|_| node.connect_to(&endpoint, relay)));
    let neighbour = async {
        // An address has 128 login slots.
        while node.endpoint.connections() < 160 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        node.client().await.close().await;
    };
    tokio::select! {
        () = soon(neighbour) => {}
        () = relay_without_answers(front, &node) => {}
        _ = crowd => panic!("the crowd has given up before the neighbour has logged in"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_clients_replace_silent_ones_when_the_memory_is_full() {
    let (memory_bytes, state_bytes) = (Some(160 << 20), Some(64 << 20));
    let limits = LimitSettings { memory_bytes, state_bytes, ..LimitSettings::default() }.into();
    let node = Node::start_with(GatewayLimits { handshake_timeout: 4 * PATIENCE, ..limits }).await;
    let (endpoint, mut silent) = (Node::endpoint(), Vec::new());
    for _ in 0..50 {
        let connected = join_all((0..8).map(|_| node.connect_from(&endpoint))).await;
        // A handshake that a busy machine delays can be replaced too.
        silent.extend(connected.into_iter().flatten());
    }
    node.client().await.close().await;
    let overloaded = CloseCode(ErrorCode::Overloaded.number().into());
    let mut reasons = silent.iter().filter_map(|it| it.close_reason());
    assert!(reasons.any(|it| matches!(it, Closed::There { code, .. } if code == overloaded)));
}
