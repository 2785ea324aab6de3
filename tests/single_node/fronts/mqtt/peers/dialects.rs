//! Version 3.1, and bridges that other brokers open.

use quorate::client::ScriptOptions;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::fronts::mqtt::device::{Device, FIVE, Login, THREE, packet, serve_mqtt, text};
use crate::harness::{Node, soon};

/// Version 3.1.1 with the bit of a bridge.
const BRIDGE: Login<'static> = Login { version: 0x84, client_id: "site", ..THREE };

async fn expect(stream: &mut TcpStream, expected: &[u8]) {
    let mut found = vec![0; expected.len()];
    soon(stream.read_exact(&mut found)).await.unwrap();
    assert_eq!(found, expected);
}

#[tokio::test]
async fn a_client_of_version_3_1_subscribes_and_resumes_its_session() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let connect = async || {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let rest = [text("old"), text("admin"), text("secret")].concat();
        let connect = packet(0x10, &[&text("MQIsdp"), &[3, 0xc0, 0, 0], &rest]);
        stream.write_all(&connect).await.unwrap();
        // This version has no flag Session Present.
        expect(&mut stream, b"\x20\x02\0\0").await;
        stream
    };
    let mut first = connect().await;
    // With the flag DUP.
    first.write_all(&packet(0x8a, &[&[0, 9], &text("a"), &[0]])).await.unwrap();
    expect(&mut first, b"\x90\x03\0\x09\0").await;
    drop(first);
    let mut second = connect().await;
    assert_eq!(Device::connect(address, FIVE).await.publish("a", "x", false).await, 0);
    expect(&mut second, b"\x30\x04\0\x01ax").await;
}

#[tokio::test]
async fn a_bridge_gets_retain_flags_and_not_its_own_messages() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let [mut bridge, mut device] =
        [Device::connect(address, BRIDGE).await, Device::connect(address, FIVE).await];
    assert_eq!(bridge.subscribe("#", 0, &[]).await, 0);
    assert_eq!(bridge.publish("of/site", "1", false).await, 0);
    assert_eq!(device.publish("of/cluster", "2", true).await, 0);
    assert_eq!(bridge.receive().await.line, "of/cluster 2 0 retained");
}

#[tokio::test]
async fn the_state_of_a_bridge_is_published_if_it_may_write_there_and_dropped_otherwise() {
    const STATE: &str = "$SYS/broker/connection/site/state";
    let node = Node::start().await;
    let (address, admin) = (serve_mqtt(&node).await, node.client().await);
    let script = r#"add principal "reader" "secret" ["CLIENT"]"#;
    soon(admin.change_security(script, ScriptOptions::default())).await.unwrap();
    let mut watcher = Device::connect(address, FIVE).await;
    assert_eq!(watcher.subscribe("$SYS/broker/connection/+/state", 0, &[]).await, 0);
    for (user, client_id) in [("reader", "first"), ("admin", "second")] {
        let login = Login { user, client_id, will: Some((STATE, true)), ..BRIDGE };
        assert_eq!(Device::connect(address, login).await.publish(STATE, user, true).await, 0);
    }
    for payload in ["admin", "gone"] {
        assert_eq!(watcher.receive().await.line, format!("{STATE} {payload} 0"));
    }
}
