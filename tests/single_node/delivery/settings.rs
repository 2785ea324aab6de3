//! What sessions choose for themselves, or others for them: how fast events come, and which may be left out.

use std::time::Duration;

use quorate::client::{
    Client, ClientConfig, Event, EventStream, Position, SessionControl, StartFrom, Step,
    Transaction, UpdateOptions, Value,
};
use quorate::clock::Clock;
use quorate::config::settings::LimitSettings;
use quorate::domain::topic::specification::{Specification, TopicType};
use quorate::protocol::delivery::{Event as WireEvent, EventMessage};
use quorate::protocol::handshake::Hello;

use crate::harness::{Node, soon};
use crate::hostile::Raw;

const CONFLATION: &str = "$Conflation";
const EVENTS_PER_SECOND: &str = "$EventsPerSecond";

async fn client(node: &Node, settings: &[(&str, &str)]) -> Client {
    node.client_with(|mut config| {
        let pairs = settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        config.properties.extend(pairs);
        config
    })
    .await
}

async fn add(writer: &Client, path: &str, properties: &[(&str, &str)]) {
    let specification = Specification::new(TopicType::Int64, properties.iter().copied()).unwrap();
    soon(writer.add_topic(path, &specification)).await.unwrap();
}

async fn next_value(events: &mut EventStream) -> (String, i64) {
    loop {
        if let Event::Value { topic, value: Some(value), .. } = soon(events.next()).await.unwrap() {
            return (topic.path.to_string(), i64::from_le_bytes(value[..].try_into().unwrap()));
        }
    }
}

/// The values of one topic until the last one.
async fn values(events: &mut EventStream, last: i64) -> Vec<i64> {
    let mut values = Vec::new();
    while values.last() != Some(&last) {
        values.push(next_value(events).await.1);
    }
    values
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_chooses_its_rate_and_whether_values_may_be_left_out() {
    const COUNT: i64 = 300;
    let limits = LimitSettings { session_queue_events: 8, ..LimitSettings::default() }.into();
    let node = Node::start_with(limits).await;
    let writer = node.client().await;
    add(&writer, "a", &[]).await;
    let all = client(&node, &[(EVENTS_PER_SECOND, "100"), (CONFLATION, "off")]).await;
    // Slower than a busy machine writes.
    let slow = (EVENTS_PER_SECOND, "10");
    let some = client(&node, &[slow]).await;
    let newest = client(&node, &[slow, (CONFLATION, "always")]).await;
    let (mut all, mut some, mut newest) = (
        soon(all.subscribe(">a")).await.unwrap(),
        soon(some.subscribe(">a")).await.unwrap(),
        soon(newest.subscribe(">a")).await.unwrap(),
    );
    let clock = Clock::system();
    let begun = clock.now();
    for number in 1..=COUNT {
        soon(writer.set("a", Value::Int64(number))).await.unwrap();
    }
    let (all, some, newest) =
        tokio::join!(values(&mut all, COUNT), values(&mut some, COUNT), values(&mut newest, COUNT));
    assert!(all.into_iter().eq(1..=COUNT), "every value, in order");
    let took = clock.now() - begun;
    assert!(took > Duration::from_millis(1_900), "{COUNT} events at 100 a second took {took:?}");
    for values in [some, newest] {
        assert!(values.is_sorted() && values.len() < COUNT as usize, "{values:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conflation_skips_the_copies_of_updates_but_no_copy_of_a_transaction() {
    let node = Node::start().await;
    let writer = node.client().await;
    for path in ["t/a", "t/b"] {
        add(&writer, path, &[]).await;
    }
    for name in ["one", "two"] {
        soon(writer.put_view(name, &format!("map ?t// to copy/{name}/<path(1)>"))).await.unwrap();
    }
    for number in 1..=2 {
        let steps = ["t/a", "t/b"].map(|path| Step::set(path, Value::Int64(number)));
        soon(writer.transact(&Transaction::from_iter(steps))).await.unwrap();
    }
    for number in 3..=5 {
        soon(writer.set("t/a", Value::Int64(number))).await.unwrap();
    }
    soon(writer.set("t/b", Value::Int64(6))).await.unwrap();
    // A replay with this setting is conflated from its start, as if the session were slow.
    let conflating = |mut config: ClientConfig| {
        config.properties.insert(CONFLATION.to_owned(), "always".to_owned());
        config.from(StartFrom { lineage: None, position: Position::START })
    };
    for (selector, expected) in [
        ("?copy/one//", &[1, 1, 2, 2, 5, 6][..]),
        ("#>t/a////>copy/two/b", &[1, 1, 2, 2, 5, 6]),
        ("?copy//", &[1, 1, 1, 1, 2, 2, 2, 2, 5, 5, 6]),
    ] {
        let reader = node.client_with(conflating).await;
        let mut events = soon(reader.subscribe(selector)).await.unwrap();
        assert_eq!(values(&mut events, 6).await, expected, "{selector}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn few_waiting_events_end_no_subscription_and_events_without_bytes_hold_up_nothing() {
    let node = Node::start().await;
    let writer = node.client().await;
    add(&writer, "u", &[("CONFLATION", "unsubscribe")]).await;
    let reader = client(&node, &[(EVENTS_PER_SECOND, "10"), (CONFLATION, "always")]).await;
    let mut events = soon(reader.subscribe(">u")).await.unwrap();
    // A client of the first version receives no transient values.
    let mut raw = Raw::connect(&node).await;
    let properties = [(EVENTS_PER_SECOND.to_owned(), "1".to_owned())].into();
    raw.welcome(&Hello { properties, ..node.hello() }).await;
    raw.send(&raw.select(1, ">u")).await;
    let mut frames = raw.events().await;
    for number in 1..=30 {
        let options = UpdateOptions { transient: number < 30, ..UpdateOptions::default() };
        soon(writer.set_with("u", Value::Int64(number), options)).await.unwrap();
    }
    assert_eq!(values(&mut events, 30).await.len(), 30);
    loop {
        let frame = soon(frames.next()).await.unwrap().unwrap();
        let message = EventMessage::decode(frame.kind, frame.body).unwrap();
        if let EventMessage::Event { event: WireEvent::Value(new), .. } = message {
            assert_eq!(new.value.as_deref(), Some(&30_i64.to_le_bytes()[..]));
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_others_select_does_not_use_up_the_past() {
    let node = Node::start().await;
    let writer = node.client().await;
    for path in ["a", "b"] {
        add(&writer, path, &[("CONFLATION", "off")]).await;
        for number in 1..=3 {
            soon(writer.set(path, Value::Int64(number))).await.unwrap();
        }
    }
    let from = StartFrom { lineage: None, position: Position::START };
    let reader = node.client_with(|config| config.from(from)).await;
    let (scope, selector) = (Some(String::new()), ">b".to_owned());
    let control = SessionControl::Select { scope, selector, select: true };
    assert_eq!(soon(writer.control_sessions(&[reader.session()], &control)).await.unwrap(), 1);
    let mut events = soon(reader.subscribe(">a")).await.unwrap();
    assert_eq!(values(&mut events, 3).await, [1, 2, 3]);
    // A client that selects nothing itself receives what others select.
    let reader = node.client_with(|config| config.from(from)).await;
    let mut events = soon(reader.selected_by_others("?.*//")).await.unwrap();
    assert_eq!(soon(writer.control_sessions(&[reader.session()], &control)).await.unwrap(), 1);
    assert_eq!(values(&mut events, 3).await, [3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn others_change_how_a_session_receives_events() {
    let node = Node::start().await;
    let writer = node.client().await;
    let off = ("CONFLATION", "off");
    add(&writer, "q/tidy", &[off, ("TIDY_ON_UNSUBSCRIBE", "true")]).await;
    add(&writer, "q/plain", &[off]).await;
    let reader = node.client().await;
    let mut events = soon(reader.selected_by_others("?.*//")).await.unwrap();
    let control = async |control: SessionControl| {
        let done = soon(writer.control_sessions(&[reader.session()], &control)).await.unwrap();
        assert_eq!(done, 1, "{control:?}");
    };
    soon(reader.select("own", "?q//")).await.unwrap();
    let rate = |rate: &str| {
        let set = [(EVENTS_PER_SECOND.to_owned(), rate.to_owned())].into();
        SessionControl::Change(quorate::client::SessionChange { set, ..Default::default() })
    };
    control(rate("1")).await;
    for number in 1..=30 {
        soon(writer.set("q/tidy", Value::Int64(number))).await.unwrap();
        soon(writer.set("q/plain", Value::Int64(number))).await.unwrap();
    }
    soon(reader.deselect("own", "?q//")).await.unwrap();
    control(rate("100000")).await;
    let (mut tidy, mut plain, mut ended) = (0, 0, 0);
    while ended < 2 {
        match soon(events.next()).await.unwrap() {
            Event::Value { topic, .. } if topic.path.as_str() == "q/tidy" => tidy += 1,
            Event::Value { .. } => plain += 1,
            Event::Unsubscribed { .. } => ended += 1,
            _ => {}
        }
    }
    assert_eq!(plain, 30, "what came before the end is sent");
    assert!(tidy < 30, "{tidy}");
    // What is not legal is refused by name.
    let refused = writer.control_sessions(&[reader.session()], &rate("many")).await.unwrap_err();
    assert!(refused.to_string().contains("$EventsPerSecond cannot be"), "{refused}");
    let refused = node
        .try_client(|mut config| {
            config.properties.insert(CONFLATION.to_owned(), "never".to_owned());
            config
        })
        .await;
    assert!(refused.unwrap_err().to_string().contains("it is always or off"));
}
