//! Filters of other brokers, and their limits.

use quorate::domain::topic::specification::TopicType;

use crate::fronts::mqtt::device::{Device, FIVE, serve_mqtt};
use crate::harness::{Node, soon};

#[tokio::test]
async fn each_message_for_a_queue_goes_to_one_of_its_members() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut sender = Device::connect(address, FIVE).await;
    let mut workers = [Device::connect(address, FIVE).await, Device::connect(address, FIVE).await];
    for worker in &mut workers {
        assert_eq!(worker.subscribe("$queue/jobs/#", 0, &[]).await, 0);
        worker.subscribe("end", 0, &[]).await;
    }
    for name in ["jobs/1"; 10].into_iter().chain(["end"]) {
        assert_eq!(sender.publish(name, "x", false).await, 0);
    }
    let mut received = 0;
    for worker in &mut workers {
        while worker.receive().await.line == "jobs/1 x 0" {
            received += 1;
        }
    }
    assert_eq!(received, 10);
}

#[tokio::test]
async fn a_filter_that_can_never_deliver_is_refused() {
    let node = Node::start().await;
    let (address, admin) = (serve_mqtt(&node).await, node.client().await);
    let mut device = Device::connect(address, FIVE).await;
    for filter in [
        "$SYS/brokers/+/clients/#",
        "$SYS/app/#",
        "$share/g/$SYS/broker/uptime",
        "$exclusive/a",
        "$queue/$share/g/a",
    ] {
        assert_eq!(device.subscribe(filter, 0, &[]).await, 0x8f, "{filter}");
    }
    soon(admin.add_topic("$SYS/app/load", TopicType::Double)).await.unwrap();
    assert_eq!(device.subscribe("$SYS/app/#", 0, &[]).await, 0);

    // Every name that the node publishes can be subscribed to.
    assert_eq!(device.subscribe("$SYS/#", 0, &[]).await, 0);
    for _ in 0..8 {
        let line = device.receive().await.line;
        let name = line.split(' ').next().unwrap();
        assert_eq!(Device::connect(address, FIVE).await.subscribe(name, 0, &[]).await, 0, "{name}");
    }
}
