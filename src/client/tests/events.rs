//! Event streams: initial values, resets, selections, and programs that read them late.

use super::*;
use quorate_protocol::read::{Fetch, Row};

/// A client of one node that keeps few events for its program.
async fn client_with_a_short_queue() -> (Node, Client, ServedClient) {
    let certificates = TestCertificates::new();
    let node = certificates.node("n1");
    let config =
        ClientConfig { event_batches: 1, ..certificates.config(&[&node]).patience(patient()) };
    let (client, served) = connected(config, &node).await;
    (node, client, served)
}

#[tokio::test]
async fn initial_values_and_events_meet_without_gap_or_repetition() {
    let (_node, client, mut served) = client_of_one().await;
    let subscribing = async {
        let (request, command) = served.command().await;
        let ClientCommand::Select { selector, select: true, .. } = command else {
            panic!("no selection: {command:?}")
        };
        assert_eq!(selector, "?a//");
        served.done(request, 1).await;
        request
    };
    let (events, request) = tokio::join!(soon(client.subscribe("?a//")), subscribing);
    let mut events = events.unwrap();
    let mut sent = served.events(at(4)).await;
    sent.event(at(5), Wire::Initial { request, bulk: 1 }).await;
    // The event stream is ahead of the bulk stream: its values wait for their topics.
    sent.event(at(6), value(2, "six")).await;
    sent.event(at(7), value(1, "seven")).await;
    let mut bulk = served.bulk(1, BulkPurpose::Initial(request)).await;
    bulk.item(4, 1, "a/1", "four").await;
    assert_eq!(following(&mut events, 2).await, "+a/1 a/1:four@4");
    bulk.item(6, 2, "a/2", "six").await;
    assert_eq!(following(&mut events, 3).await, "+a/2 a/2:six@6 a/1=seven@7");
    bulk.item(4, 1, "a/1", "four").await;
    bulk.end().await;
    assert_eq!(next(&mut events).await, "current");
    sent.event(at(8), value(2, "eight")).await;
    assert_eq!(next(&mut events).await, "a/2=eight@8");
}

#[tokio::test]
async fn initial_values_that_were_cut_off_are_asked_for_again() {
    let ([_one, two], client, mut served) = client_of_two(patient()).await;
    let (mut events, request) = subscribe(&client, &mut served, "?.*//").await;
    let mut sent = served.events(at(4)).await;
    sent.event(at(5), Wire::Initial { request, bulk: 1 }).await;
    let mut bulk = served.bulk(1, BulkPurpose::Initial(request)).await;
    bulk.item(4, 1, "a", "four").await;
    assert_eq!(following(&mut events, 2).await, "+a a:four@4");
    served.vanish();

    let mut served = two.next_client().await;
    let resume = served.hello.resume.clone().unwrap();
    // The position before the selection: the node must know what was subscribed then.
    assert_eq!((resume.position, resume.initial_missing), (Some(at(4)), true));
    served.welcome(continuous(at(4)), request).await;
    let mut sent = served.events(at(4)).await;
    sent.event(at(5), Wire::Initial { request: 0, bulk: 1 }).await;
    sent.event(at(6), value(1, "six")).await;
    let mut bulk = served.bulk(1, BulkPurpose::Initial(0)).await;
    bulk.item(6, 1, "a", "six").await;
    bulk.item(3, 2, "b", "three").await;
    bulk.end().await;
    let mut found = Vec::new();
    for _ in 0..5 {
        found.push(next(&mut events).await);
    }
    assert_eq!(found.remove(0), "moved to n2");
    // The two streams arrive in any order; each is delivered once.
    let place = |event: &str| found.iter().position(|found| found == event).unwrap();
    assert!(place("+b") < place("b:three@3") && place("b:three@3") < place("current"));
    assert!(place("a=six@6") < found.len());
}

#[tokio::test]
async fn a_reset_is_delivered_and_everything_introduced_again() {
    let ([_one, two], client, mut served) = client_of_two(patient()).await;
    let (mut events, request) = subscribe(&client, &mut served, "?.*//").await;
    let mut sent = served.events(at(4)).await;
    sent.event(at(5), Wire::Initial { request, bulk: 0 }).await;
    sent.event(at(9), subscribed(1, "a")).await;
    assert_eq!(following(&mut events, 2).await, "current +a");
    served.vanish();
    let mut served = two.next_client().await;
    let reason = ResetReason::Purged;
    served.welcome(Verdict::Reset { reason, position: at(8) }, request).await;
    let mut sent = served.events(at(8)).await;
    let reset = Wire::Reset { reason, lineage: Lineage(10) };
    sent.event(at(8), reset).await;
    sent.event(at(8), Wire::Initial { request: 0, bulk: 1 }).await;
    let mut bulk = served.bulk(1, BulkPurpose::Initial(0)).await;
    bulk.item(7, 1, "a", "seven").await;
    bulk.end().await;
    assert_eq!(following(&mut events, 4).await, "moved to n2 reset +a a:seven@7");
}

#[tokio::test]
async fn a_dropped_stream_ends_its_selection() {
    let (_node, client, mut served) = client_of_one().await;
    let subscribing = async {
        let (request, command) = served.command().await;
        served.done(request, 1).await;
        command
    };
    let (events, selected) = tokio::join!(soon(client.subscribe(">a")), subscribing);
    let ClientCommand::Select { scope: selected, .. } = selected else { panic!("{selected:?}") };
    drop(events.unwrap());
    let (_, command) = served.command().await;
    let selector = "?.*//".to_owned();
    assert_eq!(command, ClientCommand::Select { scope: selected, selector, select: false });
}

#[tokio::test]
async fn a_program_may_fetch_while_it_takes_no_events() {
    let (_node, client, mut served) = client_with_a_short_queue().await;
    let (mut events, request) = subscribe(&client, &mut served, "?.*//").await;
    let mut sent = served.events(at(1)).await;
    sent.event(at(2), Wire::Initial { request, bulk: 0 }).await;
    sent.event(at(3), subscribed(1, "a")).await;
    let text = "x".repeat(16 * 1024);
    let mut entry = 3;
    // Until the event stream's window is full, which stops the node.
    while sent.event_unless_full(at(entry + 1), value(1, &text)).await {
        entry += 1;
        assert!(entry < 1_000, "an unread stream must fill up");
    }
    let fetching = async {
        let ClientMessage::Read { correlation, .. } = served.next().await else {
            panic!("no fetch")
        };
        served.answer(correlation, Answer::Bulk { bulk: 5 }).await;
        let mut bulk = served.bulk(5, BulkPurpose::Fetch(correlation)).await;
        bulk.put(&BulkMessage::Row(Row {
            path: "a".into(),
            topic: TopicId(1),
            specification: json(),
            value: Some("v".into()),
            version: Some(Index::new(4, 0)),
            size: None,
            headers: None,
            derived: None,
        }))
        .await;
        bulk.end().await;
    };
    let fetch = Fetch { selector: ">a".into(), values: Some(0), ..Fetch::default() };
    let (fetched, ()) = tokio::join!(soon(client.fetch(fetch, Level::Local)), fetching);
    let fetched = fetched.unwrap();
    assert_eq!((fetched.topics.len(), fetched.more), (1, false));
    assert_eq!(fetched.topics.first().unwrap().value.as_deref(), Some(&b"v"[..]));
    // Nothing was lost: all events are there.
    assert_eq!(following(&mut events, 2).await, "current +a");
    for expected in 4..=entry {
        let event = soon(events.next()).await.unwrap();
        assert_eq!(event.position(), at(expected));
    }
}

#[tokio::test]
async fn selections_return_although_their_values_are_not_read() {
    let (_node, client, mut served) = client_with_a_short_queue().await;
    let (mut events, first) = subscribe(&client, &mut served, "?a//").await;
    let selecting = soon(client.select("more", "?a/b//"));
    let (selected, second) = tokio::join!(selecting, served.accept());
    selected.unwrap();
    let mut sent = served.events(at(4)).await;
    sent.event(at(5), Wire::Initial { request: first, bulk: 1 }).await;
    sent.event(at(5), Wire::Initial { request: second, bulk: 0 }).await;
    let mut bulk = served.bulk(1, BulkPurpose::Initial(first)).await;
    for topic in 1..=1_000 {
        bulk.item(4, topic, &format!("a/{topic}"), "v").await;
    }
    for topic in 1..=1_000 {
        let expected = format!("+a/{topic} a/{topic}:v@4");
        assert_eq!(following(&mut events, 2).await, expected);
    }
    bulk.end().await;
    assert_eq!(next(&mut events).await, "current");
}
