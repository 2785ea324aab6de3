//! MQTT over QUIC and over TLS.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::QuicClientConfig;
use quorate::clock::Clock;
use quorate::gateway::MqttListener;
use quorate::protocol::ErrorCode;
use quorate::transport::tls::ANY_NODE;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Join};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::device::{packet, text};
use crate::harness::{Counter, Node, soon};

/// CONNACK and PUBACK.
const ONE_MESSAGE_ANSWERS: &[u8] = b"\x20\x02\0\0\x40\x02\0\x01";
const DISCONNECT: &[u8] = b"\xe0\0";
const MALFORMED: &[u8] = b"\0\0";

/// CONNECT and PUBLISH.
fn one_message() -> Vec<u8> {
    let connect = packet(
        0x10,
        &[&text("MQTT"), &[4, 0xc2, 0, 0], &text(""), &text("admin"), &text("secret")],
    );
    [connect, packet(0x32, &[&text("a"), &[0, 1], b"x"])].concat()
}

fn tls_for(node: &Node) -> rustls::ClientConfig {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(node.ca.certificate.as_bytes()).unwrap()).unwrap();
    let mut tls =
        rustls::ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    tls.alpn_protocols = vec![b"mqtt".to_vec()];
    tls
}

async fn open_quic(node: &Node) -> Join<quinn::RecvStream, quinn::SendStream> {
    let config =
        quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls_for(node)).unwrap()));
    let endpoint = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    let connection =
        soon(endpoint.connect_with(config, node.address(), ANY_NODE).unwrap()).await.unwrap();
    let (send, receive) = connection.open_bi().await.unwrap();
    tokio::io::join(receive, send)
}

async fn serve_tls(node: &Node) -> SocketAddr {
    let any_port = "127.0.0.1:0".parse().unwrap();
    let listener = MqttListener::open(any_port, Some(&node.node_identity())).await.unwrap();
    let address = listener.local_address();
    listener.serve(&node.gateway, &node.mqtt);
    address
}

async fn open_tls(node: &Node, address: SocketAddr) -> TlsStream<TcpStream> {
    let (stream, name) = (TcpStream::connect(address).await.unwrap(), ANY_NODE.try_into().unwrap());
    soon(TlsConnector::from(Arc::new(tls_for(node))).connect(name, stream)).await.unwrap()
}

/// Sends one message and the `last` packet, and expects the answers. Returns the time until the node has closed.
async fn publish(mut stream: impl AsyncRead + AsyncWrite + Unpin, last: &[u8]) -> Duration {
    let (mut answers, begin) = (Vec::new(), Clock::system().now());
    stream.write_all(&[&one_message(), last].concat()).await.unwrap();
    soon(stream.read_to_end(&mut answers)).await.unwrap();
    assert_eq!(answers, ONE_MESSAGE_ANSWERS);
    Clock::system().now() - begin
}

#[tokio::test]
async fn mqtt_over_quic_uses_the_first_stream() {
    let node = Node::start().await;
    publish(open_quic(&node).await, DISCONNECT).await;
}

#[tokio::test]
async fn the_port_with_tls_serves_only_encrypted_clients() {
    let node = Node::start().await;
    let address = serve_tls(&node).await;

    let (mut plain, mut answers) = (TcpStream::connect(address).await.unwrap(), Vec::new());
    plain.write_all(&one_message()).await.unwrap();
    let _may_be_reset = soon(plain.read_to_end(&mut answers)).await;
    assert_ne!(answers.first(), Some(&0x20));

    publish(open_tls(&node, address).await, DISCONNECT).await;
}

#[tokio::test]
async fn the_end_after_repeated_violations_waits_on_encrypted_connections() {
    let node = Node::start().await;
    let address = serve_tls(&node).await;
    let mut violators = Vec::new();
    let refused = Counter::of_code("quorate_sessions_refused_total", ErrorCode::Malformed);
    for _ in 0..30 {
        let mut violator = open_tls(&node, address).await;
        violator.write_all(MALFORMED).await.unwrap();
        violators.push(violator);
    }
    refused.rises_by(30.0).await;
    let (tls, quic) = (open_tls(&node, address).await, open_quic(&node).await);
    let waits = tokio::join!(publish(tls, MALFORMED), publish(quic, MALFORMED));
    assert!(waits.0.min(waits.1) > Duration::from_secs(1), "{waits:?}");
}
