//! Filters of other brokers, and their limits.

use quorate::config::settings::MqttSettings;
use quorate::domain::topic::specification::TopicType;
use quorate::gateway::GatewayLimits;

use crate::fronts::mqtt::device::{Device, FIVE, THREE, packet, serve_mqtt, text};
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

#[tokio::test]
async fn a_client_subscribes_to_thousands_of_filters_before_it_reads() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let mut device = Device::connect(address, THREE).await;
    let names = (0..1_600).map(|number| format!("home/{number}"));
    let shared = (0..600).map(|number| format!("$share/g/jobs/+/{number}"));
    let filters: Vec<u8> =
        names.chain(shared).flat_map(|it| [text(&it), vec![0]].concat()).collect();
    device.send(&packet(0x82, &[&[0, 9], &filters])).await;
    assert_eq!(device.next().await, Some((0x90, [vec![0, 9], vec![0; 2_200]].concat())));
    let mut sender = Device::connect(address, FIVE).await;
    for name in ["home/1600", "home/1599", "jobs/a/599"] {
        assert_eq!(sender.publish(name, "x", false).await, 0);
    }
    for expected in ["home/1599 x 0", "jobs/a/599 x 0"] {
        assert_eq!(device.receive().await.line, expected);
    }
}

#[tokio::test]
async fn a_filter_beyond_a_limit_is_refused_with_the_name_of_the_setting() {
    let mqtt = MqttSettings {
        filters_max: 3,
        shared_subscriptions_max: 2,
        shared_overlap_max: 1,
        ..Default::default()
    };
    let node = Node::start_with(GatewayLimits { mqtt, ..GatewayLimits::default() }).await;
    let mut device = Device::connect(serve_mqtt(&node).await, FIVE).await;
    for (granted, refused, setting) in [
        ("$share/g/a", "$share/h/a", "mqtt.shared_overlap_max = 1"),
        ("$share/g/b", "$share/g/c", "mqtt.shared_subscriptions_max = 2"),
        ("d", "e", "mqtt.filters_max = 3"),
    ] {
        assert_eq!(device.subscribe(granted, 0, &[]).await, 0, "{granted}");
        device.send(&packet(0x82, &[&[0, 9, 0], &text(refused), &[0]])).await;
        let (_, answer) = device.next().await.unwrap();
        assert_eq!(answer.last(), Some(&0x97), "{refused}");
        assert!(String::from_utf8_lossy(&answer).contains(setting), "{refused}");
    }
}

#[tokio::test]
async fn a_filter_is_new_only_once_in_a_packet() {
    let node = Node::start().await;
    let address = serve_mqtt(&node).await;
    let [mut sender, mut device] =
        [Device::connect(address, FIVE).await, Device::connect(address, FIVE).await];
    assert_eq!(sender.publish("a", "old", true).await, 0);
    // Retain Handling 1.
    let filters = [text("a"), vec![0x10]].concat().repeat(2);
    device.send(&packet(0x82, &[&[0, 9, 0], &filters])).await;
    assert_eq!(device.next().await, Some((0x90, vec![0, 9, 0, 0, 0])));
    assert_eq!(device.receive().await.line, "a old 0 retained");
    assert_eq!(sender.publish("a", "new", false).await, 0);
    assert_eq!(device.receive().await.line, "a new 0");
}
