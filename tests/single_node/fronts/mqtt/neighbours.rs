//! Devices that share an address: neither their number nor a faulty one keeps the others out.

use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use quorate::client::ScriptOptions;
use quorate::gateway::GatewayLimits;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::device::{Device, FIVE, Login, packet, serve_mqtt, text};
use crate::fronts::web_socket::serve_web;
use crate::harness::{Counter, Node, PATIENCE, soon};

const BAD_CREDENTIALS: u8 = 0x86;

#[tokio::test]
async fn an_old_password_keeps_out_neither_its_principal_nor_another() {
    let node = Node::start().await;
    let (address, client) = (serve_mqtt(&node).await, node.client().await);
    let script = "add principal \"lamp\" \"new\"\nadd principal \"pump\" \"secret\"";
    soon(client.change_security(script, ScriptOptions::default())).await.unwrap();
    for (user, password) in [("lamp", "old"), ("revoked", "secret")] {
        for _ in 0..3 {
            let login = Login { user, password, ..FIVE };
            for (_, code) in join_all((0..10).map(|_| Device::try_connect(address, login))).await {
                assert_eq!(code, BAD_CREDENTIALS, "{user}");
            }
        }
    }
    // The node has checked neither of them before.
    Device::connect(address, Login { user: "lamp", password: "new", ..FIVE }).await;
    Device::connect(address, Login { user: "pump", ..FIVE }).await;
}

#[tokio::test]
async fn violations_of_other_devices_keep_no_client_out() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let violations = (0..200).map(async |_| {
        let mut faulty = TcpStream::connect(address).await.unwrap();
        faulty.write_all(b"\0\0").await.unwrap();
        faulty.shutdown().await.unwrap();
        assert_eq!(soon(faulty.read(&mut [0])).await.unwrap(), 0);
    });
    join_all(violations).await;
    join_all((0..20).map(|_| Device::connect(address, FIVE))).await;
    node.connect().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_devices_than_an_address_may_have_unauthenticated_connect_at_once() {
    const DEVICES: usize = 600;
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).unwrap();
    let limits = GatewayLimits { handshake_timeout: PATIENCE, ..GatewayLimits::default() };
    let node = Node::start_with(limits).await;
    let (address, mut streams) = (serve_mqtt(&node).await, Vec::new());
    for _ in 0..DEVICES {
        streams.push(TcpStream::connect(address).await.unwrap());
    }
    let (name, credentials) = (text("MQTT"), [text(""), text("admin"), text("secret")].concat());
    let connect = packet(0x10, &[&name, &[4, 0xc2, 0, 0], &credentials]);
    for stream in &mut streams {
        stream.write_all(&connect).await.unwrap();
    }
    for (number, stream) in streams.iter_mut().enumerate() {
        let mut answer = [0; 4];
        soon(stream.read_exact(&mut answer)).await.unwrap();
        assert_eq!(answer, [0x20, 2, 0, 0], "device {number}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_connections_delay_no_device_of_their_address() {
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).unwrap();
    let limits = GatewayLimits { handshake_timeout: 10 * PATIENCE, ..GatewayLimits::default() };
    let node = Node::start_with(limits).await;
    let (address, mut silent) = (serve_mqtt(&node).await, Vec::new());
    for _ in 0..600 {
        silent.push(TcpStream::connect(address).await.unwrap());
    }
    Device::connect(address, FIVE).await;
    node.connect().await;
    drop(silent);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connect_whose_client_has_given_up_takes_over_no_session() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut pump = Device::connect(address, Login { client_id: "pump", ..FIVE }).await;
    let handshakes = &node.gateway.context().permits.handshakes;
    let other_logins: Vec<_> = std::iter::from_fn(|| handshakes.take(None)).collect();
    let mut earlier = TcpStream::connect(address).await.unwrap();
    let credentials = [text("pump"), text("admin"), text("secret")].concat();
    let connect = packet(0x10, &[&text("MQTT"), &[4, 0xc2, 0, 0], &credentials]);
    earlier.write_all(&connect).await.unwrap();
    earlier.shutdown().await.unwrap();
    // Much longer than the wait after which a closed connection counts as abandoned.
    tokio::time::sleep(Duration::from_secs(8)).await;
    drop(other_logins);
    let mut answer = [0; 4];
    soon(earlier.read_exact(&mut answer)).await.unwrap();
    assert_ne!(answer, [0x20, 2, 0, 0]);
    assert!(pump.publish("pump/state", "on", false).await < 0x80);
}

/// A crowd that is larger than the login slots of its address sends `login` to the port that `port_of` chooses.
async fn refusals_keep_no_neighbour_waiting(
    port_of: impl Fn(SocketAddr, SocketAddr) -> SocketAddr,
    login: impl Fn(SocketAddr) -> Vec<u8>,
) {
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).unwrap();
    let (refusal_delay, handshake_timeout) = (2 * PATIENCE, 2 * PATIENCE);
    let node =
        Node::start_with(GatewayLimits { refusal_delay, handshake_timeout, ..Default::default() })
            .await;
    let (mqtt, (_, web)) = (serve_mqtt(&node).await, serve_web(&node).await);
    let (port, mut crowd) = (port_of(mqtt, web), Vec::new());
    let refused = Counter::of("quorate_authentications_failed_total", "");
    for number in 0..600 {
        let mut stream = TcpStream::connect(port).await.unwrap();
        stream.write_all(&login(port)).await.unwrap();
        crowd.push(stream);
        if number == 0 {
            refused.rises_by(1.0).await;
        }
    }
    Device::connect(mqtt, FIVE).await;
    // The first one had no neighbours, so it still waits. A WebSocket has had the response to its upgrade.
    let mut answer = Vec::new();
    let _is_empty = crowd[0].try_read_buf(&mut answer);
    assert!(answer.is_empty() || answer.starts_with(b"HTTP/1.1 101"), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_credentials_over_mqtt_keep_no_neighbour_waiting() {
    let credentials = [text(""), text("admin"), text("old")].concat();
    let connect = packet(0x10, &[&text("MQTT"), &[4, 0xc2, 0, 0], &credentials]);
    refusals_keep_no_neighbour_waiting(|mqtt, _| mqtt, |_| connect.clone()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_credentials_over_http_keep_no_neighbour_waiting() {
    let request = |web| {
        format!("GET /v1/topics/a HTTP/1.1\r\nHost: {web}\r\nAuthorization: Bearer old\r\n\r\n")
    };
    refusals_keep_no_neighbour_waiting(|_, web| web, |web| request(web).into()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_credentials_over_websocket_keep_no_neighbour_waiting() {
    let hello = br#"{"hello":{"version":1,"client":"test","credentials":{"token":"old"}}}"#;
    let login = |web| {
        let head = format!(
            "GET /v1/ws HTTP/1.1\r\nHost: {web}\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\
            Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\
            Sec-WebSocket-Protocol: quorate.json.1\r\n\r\n"
        );
        [head.as_bytes(), &[0x81, 0x80 | hello.len() as u8, 0, 0, 0, 0], hello].concat()
    };
    refusals_keep_no_neighbour_waiting(|_, web| web, login).await;
}
