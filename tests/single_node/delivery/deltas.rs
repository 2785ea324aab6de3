//! What clients of each version receive of a value: the difference to the one before, the whole, or without headers.

use std::time::Duration;

use bytes::Bytes;
use quorate::client::{Client, Event as ClientEvent, EventStream, Headers, UpdateOptions, Value};
use quorate::domain::topic::specification::{Specification, TopicType};
use quorate::protocol::ServerMessage;
use quorate::protocol::delivery::{Event, EventMessage, NewValue};
use quorate::protocol::handshake::{DELTAS, HEADERS, Hello};
use quorate::protocol::value_delta;
use tokio::sync::Barrier;

use crate::harness::{Node, soon};
use crate::hostile::Raw;

/// A few hundred bytes, of which little changes.
fn object(number: usize) -> String {
    let levels: String = (0..30).map(|level| format!("\"level{level}\":{level},")).collect();
    format!("{{{levels}\"volume\":{number}}}")
}

/// The values that a raw client with these features receives, until `count` have arrived. Values that are to be
/// among them are written after `subscribed`.
async fn received(
    node: &Node,
    features: Option<u32>,
    count: usize,
    subscribed: &Barrier,
) -> Vec<NewValue> {
    let mut raw = Raw::connect(node).await;
    raw.welcome(&Hello { features, ..node.hello() }).await;
    raw.send(&raw.select(1, ">a")).await;
    raw.until(|message| matches!(message, ServerMessage::Acknowledged(_))).await;
    subscribed.wait().await;
    let mut events = raw.events().await;
    let mut values = Vec::new();
    while values.len() < count {
        let frame = soon(events.next()).await.unwrap().unwrap();
        if let EventMessage::Event { event: Event::Value(new), .. } =
            EventMessage::decode(frame.kind, frame.body).unwrap()
        {
            values.push(new);
        }
    }
    values
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_receives_what_it_can_read() {
    const COUNT: usize = 100;
    let node = Node::start().await;
    let writer = node.client().await;
    let off = Specification::new(TopicType::Json, [("CONFLATION", "off")]).unwrap();
    soon(writer.add_topic("a", &off)).await.unwrap();
    let subscribed = Barrier::new(3);
    let publishing = async {
        subscribed.wait().await;
        for number in 0..COUNT {
            let headers = Headers::new([("number", number.to_string())]).unwrap();
            let transient = number % 5 == 4;
            let options = UpdateOptions { always: false, transient, headers };
            let text = object(number);
            soon(writer.set_with("a", Value::Json(text.as_bytes()), options)).await.unwrap();
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let (newest, first, ()) = tokio::join!(
        received(&node, Some(HEADERS | DELTAS), COUNT, &subscribed),
        received(&node, None, COUNT * 4 / 5, &subscribed),
        publishing
    );
    let (mut kept, mut deltas) = (Bytes::new(), 0);
    for (number, new) in newest.iter().enumerate() {
        let value = new.value.clone().unwrap();
        let value = match new.base {
            None => value,
            Some(_) => {
                deltas += 1;
                assert!(value.len() < 20, "{} bytes", value.len());
                value_delta::apply(&kept, &value).unwrap()
            }
        };
        assert_eq!(value, object(number));
        assert_eq!(new.headers.get("number"), Some(&*number.to_string()));
        assert_eq!(new.transient, number % 5 == 4);
        if !new.transient {
            kept = value;
        }
    }
    // Not the first, which has nothing before it, nor those that the topic did not keep. Others are whole only until
    // the session is up to date.
    assert!((1..COUNT * 4 / 5).contains(&deltas), "{deltas}");
    for (new, number) in first.iter().zip((0..COUNT).filter(|number| number % 5 != 4)) {
        assert_eq!(new.value.as_ref().unwrap(), &object(number));
        assert!(new.base.is_none() && new.headers.is_empty() && !new.transient);
    }
}

async fn next_value(events: &mut EventStream) -> (String, Bytes) {
    loop {
        match soon(events.next()).await.expect("the stream continues") {
            ClientEvent::Value { topic, value: Some(value), .. } => {
                return (topic.path.to_string(), value);
            }
            ClientEvent::Reset { reason, .. } => panic!("reset: {reason:?}"),
            _ => {}
        }
    }
}

/// Sessions that read at different speeds, and so change between whole values and deltas, end with the newest values,
/// and receive each one of a topic without conflation.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_and_fast_readers_have_the_same_values() {
    const COUNT: usize = 12_000;
    let node = Node::start().await;
    let writer = node.client().await;
    for (path, conflation) in [("off", "off"), ("conflate", "conflate"), ("always", "always")] {
        let specification = Specification::new(TopicType::Json, [("CONFLATION", conflation)]);
        soon(writer.add_topic(path, &specification.unwrap())).await.unwrap();
    }
    let subscribed = Barrier::new(3);
    let reader = async |client: Client, pause: Duration| {
        let mut events = soon(client.subscribe("?.*")).await.unwrap();
        subscribed.wait().await;
        let (mut next, mut newest) = (0, [0; 2]);
        while next < COUNT || newest.iter().any(|number| *number + 1 < COUNT) {
            let (path, value) = next_value(&mut events).await;
            let value: serde_json::Value = serde_json::from_slice(&value).unwrap();
            let number = usize::try_from(value["volume"].as_u64().unwrap()).unwrap();
            assert_eq!(value, serde_json::from_str::<serde_json::Value>(&object(number)).unwrap());
            match path.as_str() {
                "off" => {
                    assert_eq!(number, next);
                    next += 1;
                    if next % 500 == 0 {
                        tokio::time::sleep(pause).await;
                    }
                }
                path => newest[usize::from(path == "always")] = number,
            }
        }
    };
    let writing = async {
        subscribed.wait().await;
        let (mut publisher, mut answers) = writer.publisher(64);
        let mut taken = Vec::new();
        for number in 0..COUNT {
            let text = object(number);
            for path in ["off", "conflate", "always"] {
                while publisher.is_full() {
                    soon(answers.next_into(&mut taken)).await;
                    taken.clear();
                }
                let target = quorate::client::Target::Path(path.try_into().unwrap());
                soon(publisher.send(&target, Value::Json(text.as_bytes()), 0)).await.unwrap();
            }
        }
    };
    let (fast, slow) = (node.client().await, node.client().await);
    tokio::join!(reader(fast, Duration::ZERO), reader(slow, Duration::from_millis(60)), writing);
}
