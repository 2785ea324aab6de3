//! One session with many streams, some of which the program does not read.

use std::time::Duration;

use futures::future::try_join_all;
use quorate::client::{
    Client, ErrorCode, Event, EventStream, Fetch, LockScope, ReadLevel, SessionChange,
    SessionControl, Specification, Step, TopicType, Transaction, Value,
};

use crate::harness::{Node, soon};

/// More values of 16 KiB than the backlog of [`small_client`] and its connection hold.
const COUNT: u8 = 100;

async fn small_client(node: &Node, address: String) -> Client {
    let small = |mut config: quorate::client::ClientConfig| {
        (config.event_batches, config.addresses) = (1, vec![address]);
        config
    };
    node.client_with(small).await
}

async fn add(client: &Client, path: &str, conflation: &str) {
    // Differences would fit into the buffers.
    let properties = [("CONFLATION", conflation), ("PUBLISH_VALUES_ONLY", "true")];
    let specification = Specification::new(TopicType::Binary, properties).unwrap();
    soon(client.add_topic(path, specification)).await.unwrap();
}

async fn write(client: &Client, path: &str, number: u8) {
    soon(client.set(path, Value::Binary(&vec![number; 16 * 1024]))).await.unwrap();
}

/// Reads until the value with this number. Returns the numbers of the values, and how many were reported as skipped.
async fn read_until(events: &mut EventStream, last: u8) -> (Vec<u8>, u64) {
    let (mut numbers, mut lagged) = (Vec::new(), 0);
    while numbers.last() != Some(&last) {
        match soon(events.next()).await.unwrap() {
            Event::Value { value: Some(value), .. } => numbers.extend(value.first()),
            Event::Lagged { skipped, .. } => lagged += skipped,
            _ => {}
        }
    }
    (numbers, lagged)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unread_stream_skips_values_also_of_views_and_lets_the_others_continue() {
    let node = Node::start().await;
    let client = small_client(&node, node.address().to_string()).await;
    add(&client, "prices/a", "conflate").await;
    add(&client, "other", "off").await;
    soon(client.put_view("copies", "map ?prices/ to copies/<path(1)>")).await.unwrap();
    let mut copies = client.subscribe("copies/a").await.unwrap();
    let mut other = client.subscribe("other").await.unwrap();
    for number in 1..=COUNT {
        write(&client, "prices/a", number).await;
        write(&client, "other", number).await;
        assert_eq!(read_until(&mut other, number).await, (vec![number], 0));
    }
    let (numbers, skipped) = read_until(&mut copies, COUNT).await;
    assert!(skipped > 0 && numbers.is_sorted());
    assert_eq!(numbers.len() as u64 + skipped, u64::from(COUNT));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_client_loses_nothing_and_still_gets_replies_fetches_and_locks() {
    let node = Node::start().await;
    fill_a_client(&node, node.address().to_string()).await;
}

/// Checks what a client can do while a stream that may skip nothing is not read.
pub(crate) async fn fill_a_client(node: &Node, address: String) {
    let controller = node.client().await;
    let client = small_client(node, address).await;
    let path = "unread";
    // More than a node can open bulk streams for, and more than the window of one stream.
    let rows: Vec<String> = (0..40).map(|row| format!("rows/{row}")).collect();
    for row in &rows {
        add(&client, row, "off").await;
        write(&client, row, 7).await;
    }
    add(&client, path, "conflate").await;
    let mut unread = client.subscribe(path).await.unwrap();
    let properties = [("$Conflation".to_owned(), "off".to_owned())].into();
    let off = SessionControl::Change(SessionChange { set: properties, ..SessionChange::default() });
    assert_eq!(controller.control_sessions(&[client.session()], &off).await, Ok(1));
    // The client is full now, but its connection still has room for the announcements of initial values.
    for number in 1..=20 {
        write(&client, path, number).await;
    }
    let mut later = soon(try_join_all(rows.iter().map(|row| client.subscribe(row)))).await.unwrap();
    for number in 21..=COUNT {
        write(&client, path, number).await;
    }
    // The stream is stalled for long enough to be compacted, if that were allowed.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let fetch = Fetch { selector: "?rows/".to_owned(), values: Some(0), ..Fetch::default() };
    assert_eq!(soon(client.fetch(fetch, ReadLevel::Local)).await.unwrap().topics.len(), rows.len());
    let lock = soon(client.lock(path, LockScope::Connection)).await.unwrap();
    assert_eq!(soon(lock.release()).await, Ok(true));

    assert_eq!(read_until(&mut unread, COUNT).await, ((1..=COUNT).collect(), 0));
    for events in &mut later {
        assert_eq!(read_until(events, 7).await, (vec![7], 0));
    }
    assert_eq!(client.statistics().reconnects, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_subscriptions_share_one_order_and_leave_nothing_behind() {
    let node = Node::start().await;
    let client = node.client().await;
    let rows: Vec<String> = (0..1_000).map(|row| format!("rows/{row}")).collect();
    let set = |path: &str, number: i64| Step::set(path, number).or_add(TopicType::Int64);
    let additions: Vec<_> = rows.iter().map(|row| Transaction::new().step(set(row, 0))).collect();
    soon(try_join_all(additions.iter().map(|it| client.transact(it)))).await.unwrap();
    let mut streams =
        soon(try_join_all(rows.iter().map(|row| client.subscribe(row)))).await.unwrap();
    for (events, row) in streams.iter_mut().zip(&rows) {
        assert_eq!(soon(events.next()).await.unwrap().topic().unwrap().path.as_str(), row);
        assert_eq!(soon(events.next()).await.unwrap().as_value(), Some(Value::Int64(0)));
        assert!(matches!(soon(events.next()).await, Some(Event::Current { .. })));
    }
    let mut batches = client.batches();
    assert_eq!(soon(batches.next()).await.unwrap().len(), 2 * rows.len());
    let both = Transaction::new().step(set("rows/3", 1)).step(set("rows/900", 1));
    soon(client.transact(&both)).await.unwrap();
    let batch = soon(batches.next()).await.unwrap();
    let paths: Vec<_> = batch.iter().map(|event| event.topic().unwrap().path.as_str()).collect();
    assert_eq!(paths, ["rows/3", "rows/900"]);

    let more = soon(try_join_all(rows.iter().take(25).map(|row| client.subscribe(row)))).await;
    assert_eq!(more.unwrap_err().code(), Some(ErrorCode::TooMany));
    let wrong = client.subscribe("rows/#").await.unwrap_err().to_string();
    assert!(wrong.contains("write '?rows//'"), "{wrong}");
    drop(streams);
    let mut ended = 0;
    while ended < rows.len() {
        ended += soon(batches.next()).await.unwrap().len();
    }
    let mut events = client.events();
    client.close().await;
    assert_eq!(soon(events.next()).await, None);
    assert_eq!(soon(client.events().next()).await, None);
}
