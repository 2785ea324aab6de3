//! A device connects to one node, while another node is too busy to read what the device has sent there.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::runtime::{Builder, Runtime};

use super::device::{Device, FIVE, Login, THREE};
use super::{Brokers, LASTING};
use crate::clients::pause;
use crate::test_cluster::TestCluster;

/// Three times the shortest wait for a former connection.
const BUSY_TIME: Duration = Duration::from_millis(1_500);
const WILL: Option<(&str, bool)> = Some(("state", false));

struct Scene {
    _cluster: TestCluster,
    _brokers: Brokers,
    /// It runs the connections of the port `busy`.
    worker: Runtime,
    busy: SocketAddr,
    free: SocketAddr,
    /// It is subscribed to the wills.
    watcher: Device,
}

impl Scene {
    async fn new() -> Self {
        let mut cluster = TestCluster::new(3, &["n1", "n2", "n3"]);
        cluster.timing.node_lost_timeout = Duration::from_secs(60);
        cluster.start_all().await;
        cluster.settle().await;
        let brokers = Brokers::open(&cluster);
        let worker = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let busy = brokers.listen_on("n1", worker.handle()).await;
        let free = brokers.listen("n2").await;
        let mut watcher = Device::connect(free, FIVE).await;
        watcher.subscribe("state", 0, &[]).await;
        Self { _cluster: cluster, _brokers: brokers, worker, busy, free, watcher }
    }

    /// Sends the last packets of a connection while its worker is busy, and connects to the other node at once.
    async fn move_after(&self, former: &mut Device, packets: &[u8], login: Login<'_>) -> Device {
        let paused = pause(&self.worker).await;
        former.send(packets).await;
        let resume = async {
            tokio::time::sleep(BUSY_TIME).await;
            drop(paused);
        };
        tokio::join!(Device::connect(self.free, login), resume).0
    }

    /// The wills that were published before a message of this device.
    async fn wills_before(&mut self, device: &mut Device) -> usize {
        assert_eq!(device.publish("state", "online", false).await, 0);
        let mut wills = 0;
        while self.watcher.receive().await.line != "state online 0" {
            wills += 1;
        }
        wills
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disconnect_that_a_busy_node_has_not_read_cancels_the_will() {
    let mut scene = Scene::new().await;
    let clean = Login { client_id: "valve", will: WILL, ..THREE };
    for login in [clean, Login { will: WILL, ..LASTING }] {
        let mut former = Device::connect(scene.busy, login).await;
        // The node stops reading until it has answered a SUBSCRIBE.
        let mut packets = former.subscription("a", 0, &[]);
        packets.extend(b"\xe0\0");
        let mut device = scene.move_after(&mut former, &packets, login).await;
        assert_eq!(scene.wills_before(&mut device).await, 0, "{login:?}");
        device.leave().await;
    }
    scene.worker.shutdown_background();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledgements_that_a_busy_node_has_not_read_are_recorded_before_a_takeover() {
    let mut scene = Scene::new().await;
    scene.watcher.publish("a", "retained", true).await;
    let login = Login { will: WILL, ..LASTING };
    let mut former = Device::connect(scene.busy, login).await;
    former.subscribe("a", 1, &[]).await;
    scene.watcher.publish("a", "live", false).await;
    let mut packets = Vec::new();
    for _ in 0..2 {
        packets.extend([0x40, 2]);
        packets.extend(former.receive().await.packet_id.to_be_bytes());
    }
    let mut device = scene.move_after(&mut former, &packets, login).await;
    assert_eq!(former.disconnected().await, 0x8e);
    assert_eq!(scene.watcher.receive().await.line, "state gone 0");
    scene.watcher.publish("a", "next", false).await;
    assert_eq!(device.receive().await.line, "a next 1");
    scene.worker.shutdown_background();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connect_that_its_device_has_abandoned_ends_no_live_connection() {
    let mut scene = Scene::new().await;
    let clean = Login { client_id: "valve", will: WILL, ..FIVE };
    let (disconnect, subscribe) = ([0xe0, 0], [0x82, 7, 0, 1, 0, 0, 1, b'a', 0]);
    let publish = [0x30, 5, 0, 1, b'b', 0, b'x'];
    let many = publish.repeat(1_000);
    for (login, packet) in [
        (clean, &[][..]),
        (Login { client_id: "gate", ..clean }, &publish),
        (Login { client_id: "pump", ..clean }, &many),
        (Login { client_id: "hatch", ..FIVE }, &publish),
        (Login { will: WILL, ..LASTING }, &[]),
        (Login { client_id: "fan", ..FIVE }, &[]),
        (Login { client_id: "door", ..clean }, &disconnect),
        (Login { client_id: "lamp", ..clean }, &subscribe),
    ] {
        let paused = pause(&scene.worker).await;
        let mut abandoned = Device::send_connect(scene.busy, login).await;
        abandoned.send(packet).await;
        abandoned.stream.shutdown().await.unwrap();
        let mut device = Device::connect(scene.free, login).await;
        if packet.starts_with(&publish) {
            tokio::time::sleep(2 * BUSY_TIME).await;
        }
        drop(paused);
        assert_ne!(abandoned.connack().await, 0, "{login:?}");
        assert_eq!(scene.wills_before(&mut device).await, 0, "{login:?}");
        device.leave().await;
    }
    scene.worker.shutdown_background();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_script_publishes_without_waiting_although_its_former_connection_is_still_open() {
    let mut scene = Scene::new().await;
    let login = Login { client_id: "script", ..FIVE };
    // The first check of the password on a node can take seconds.
    Device::connect(scene.busy, FIVE).await.leave().await;
    for delay in [Duration::ZERO, 3 * BUSY_TIME] {
        let _silent = Device::connect(scene.free, login).await;
        tokio::time::sleep(BUSY_TIME).await;
        let paused = pause(&scene.worker).await;
        let mut script = Device::send_connect(scene.busy, login).await;
        script.send(&script.message(0, 0, "state", &[], "sent")).await;
        script.stream.shutdown().await.unwrap();
        tokio::time::sleep(delay).await;
        drop(paused);
        assert_eq!(script.connack().await, 0, "after {delay:?}");
        assert_eq!(scene.watcher.receive().await.line, "state sent 0");
    }
    scene.worker.shutdown_background();
}
