//! MQTT over QUIC and over TLS.

use std::sync::Arc;

use quinn::crypto::rustls::QuicClientConfig;
use quorate::gateway::MqttListener;
use quorate::transport::tls::ANY_NODE;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::device::{packet, text};
use crate::harness::{Node, soon};

/// CONNACK and PUBACK.
const ONE_MESSAGE_ANSWERS: &[u8] = b"\x20\x02\0\0\x40\x02\0\x01";

/// CONNECT, PUBLISH and DISCONNECT.
fn one_message() -> Vec<u8> {
    let connect = packet(
        0x10,
        &[&text("MQTT"), &[4, 0xc2, 0, 0], &text("q"), &text("admin"), &text("secret")],
    );
    [connect, packet(0x32, &[&text("a"), &[0, 1], b"x"]), vec![0xe0, 0]].concat()
}

fn tls_for(node: &Node) -> rustls::ClientConfig {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(node.ca.certificate.as_bytes()).unwrap()).unwrap();
    let mut tls =
        rustls::ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    tls.alpn_protocols = vec![b"mqtt".to_vec()];
    tls
}

#[tokio::test]
async fn mqtt_over_quic_uses_the_first_stream() {
    let node = Node::start().await;
    let config =
        quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls_for(&node)).unwrap()));
    let endpoint = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    let connection =
        soon(endpoint.connect_with(config, node.address(), ANY_NODE).unwrap()).await.unwrap();
    let (mut send, mut receive) = connection.open_bi().await.unwrap();
    send.write_all(&one_message()).await.unwrap();
    assert_eq!(soon(receive.read_to_end(100)).await.unwrap(), ONE_MESSAGE_ANSWERS);
}

#[tokio::test]
async fn the_port_with_tls_serves_only_encrypted_clients() {
    let node = Node::start().await;
    let any_port = "127.0.0.1:0".parse().unwrap();
    let listener = MqttListener::open(any_port, Some(&node.node_identity())).await.unwrap();
    let address = listener.local_address();
    let _serves = node.gateway.clone().with_mqtt(listener);

    let (mut plain, mut answers) = (TcpStream::connect(address).await.unwrap(), Vec::new());
    plain.write_all(&one_message()).await.unwrap();
    let _may_be_reset = soon(plain.read_to_end(&mut answers)).await;
    assert_ne!(answers.first(), Some(&0x20));

    let (stream, name) = (TcpStream::connect(address).await.unwrap(), ANY_NODE.try_into().unwrap());
    let mut stream =
        soon(TlsConnector::from(Arc::new(tls_for(&node))).connect(name, stream)).await.unwrap();
    stream.write_all(&one_message()).await.unwrap();
    answers.clear();
    soon(stream.read_to_end(&mut answers)).await.unwrap();
    assert_eq!(answers, ONE_MESSAGE_ANSWERS);
}
