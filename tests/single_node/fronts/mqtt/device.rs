//! The client of MQTT, and the port that it connects to.

#[path = "../../../mqtt/device.rs"]
mod client;

use std::net::SocketAddr;

use quorate::gateway::MqttListener;

pub(crate) use self::client::*;
use crate::harness::{Node, soon};

/// Opens a port for MQTT.
pub(crate) async fn serve_mqtt(node: &Node) -> SocketAddr {
    let listener = MqttListener::open("127.0.0.1:0".parse().unwrap(), None).await.unwrap();
    let address = listener.local_address();
    listener.serve(&node.gateway, &node.mqtt);
    address
}
