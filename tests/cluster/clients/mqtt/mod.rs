//! MQTT clients that return to another node, or to a cluster with a higher feature level.

#[expect(dead_code, reason = "the tests of a single node use the rest")]
#[path = "../../../mqtt/device.rs"]
mod device;
mod fleet;
mod takeover;
mod upgrade;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use quorate::gateway::{MqttFront, MqttListener};
use tokio::runtime::Handle;

use self::device::{FIVE, Login};
use super::{Gateways, soon};
use crate::test_cluster::TestCluster;

/// Its session stays for an hour.
const LASTING: Login<'static> =
    Login { client_id: "pump", is_clean: false, properties: &[0x11, 0, 0, 14, 16], ..FIVE };

/// Gateways with the MQTT front for the running nodes of a cluster.
struct Brokers {
    gateways: Gateways,
    fronts: BTreeMap<String, Arc<MqttFront>>,
}

impl Brokers {
    fn open(cluster: &TestCluster) -> Self {
        let gateways = Gateways::open(cluster);
        let fronts = gateways.by_node.iter();
        let fronts = fronts.map(|(node, it)| (node.clone(), MqttFront::install(it))).collect();
        Self { gateways, fronts }
    }

    /// Opens the gateway of a node again that has been restarted.
    fn reopen(&mut self, cluster: &TestCluster, node: &str) {
        self.gateways.add(cluster, node);
        self.fronts.insert(node.to_owned(), MqttFront::install(&self.gateways.by_node[node]));
    }

    /// Opens a port of a node.
    async fn listen(&self, node: &str) -> SocketAddr {
        self.listen_on(node, &Handle::current()).await
    }

    /// Opens a port whose connections run on this runtime.
    async fn listen_on(&self, node: &str, runtime: &Handle) -> SocketAddr {
        let opening = runtime.spawn(MqttListener::open("127.0.0.1:0".parse().unwrap(), None));
        let listener = opening.await.unwrap().unwrap();
        let address = listener.local_address();
        let _entered = runtime.enter();
        listener.serve(&self.gateways.by_node[node], &self.fronts[node]);
        address
    }
}
