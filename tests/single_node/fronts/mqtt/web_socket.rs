//! MQTT over WebSocket, as libraries use it by default.

use std::net::SocketAddr;

use futures::{SinkExt as _, StreamExt as _};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::{WebSocketStream, client_async};

use super::device::{packet, text};
use crate::fronts::web_rest::Web;
use crate::harness::{Node, soon};

type Socket = WebSocketStream<TcpStream>;

/// A device of version 5 whose CONNECT has been accepted.
async fn connect(address: SocketAddr, path: &str, subprotocol: &str) -> Socket {
    let mut request = format!("ws://{address}{path}").into_client_request().unwrap();
    request.headers_mut().insert("Sec-WebSocket-Protocol", subprotocol.parse().unwrap());
    let stream = TcpStream::connect(address).await.unwrap();
    let (mut socket, _) = soon(client_async(request, stream)).await.unwrap();
    let (name, credentials) = (text("MQTT"), [text(""), text("admin"), text("secret")].concat());
    let connect = packet(0x10, &[&name, &[5, 0xc2, 0, 0, 0], &credentials]);
    soon(socket.send(Message::binary(connect))).await.unwrap();
    let answer = receive(&mut socket).await;
    assert_eq!((answer[0], answer[3]), (0x20, 0), "{path} {subprotocol}");
    socket
}

async fn receive(socket: &mut Socket) -> Vec<u8> {
    loop {
        if let Message::Binary(bytes) = soon(socket.next()).await.unwrap().unwrap() {
            return bytes.to_vec();
        }
    }
}

#[tokio::test]
async fn the_root_serves_both_mqtt_and_the_console() {
    let node = Node::start().await;
    let web = Web::of(&node).await;
    for (path, subprotocol) in [("/", "mqtt"), ("/", "mqttv3.1"), ("/mqtt", "mqttv3.1")] {
        connect(web.0, path, subprotocol).await;
    }
    assert!(web.ask("GET /", "").await.header("content-type").starts_with("text/html"));
}

/// As mqtt.js publishes: each field in a separate message, and without regard to the Receive Maximum. At the rate for
/// frames that carry nothing, this would take two minutes.
#[tokio::test]
async fn a_burst_with_qos_2_in_tiny_messages_is_neither_throttled_nor_refused() {
    const MESSAGES: u16 = 3_000;
    let node = Node::start().await;
    let mut socket = connect(Web::of(&node).await.0, "/mqtt", "mqtt").await;
    let expected: Vec<_> = (1..=MESSAGES).map(u16::to_be_bytes).collect();
    let publishing = async {
        for packet_id in &expected {
            let fields: [&[u8]; 7] = [&[0x34], &[6], &[0, 1], b"a", packet_id, &[0], b""];
            for field in fields {
                socket.feed(Message::binary(field.to_vec())).await.unwrap();
            }
        }
        socket.flush().await.unwrap();
        let (mut bytes, mut received) = (Vec::new(), Vec::new());
        while received.len() < expected.len() {
            bytes.extend(receive(&mut socket).await);
            while bytes.len() >= 2 && bytes.len() >= 2 + usize::from(bytes[1]) {
                let length = 2 + usize::from(bytes[1]);
                let answer: Vec<u8> = bytes.drain(..length).collect();
                assert!(
                    answer[0] == 0x50 && answer.get(4).is_none_or(|it| *it < 0x80),
                    "{answer:?}"
                );
                received.push([answer[2], answer[3]]);
            }
        }
        received
    };
    assert_eq!(soon(publishing).await, expected);
}
