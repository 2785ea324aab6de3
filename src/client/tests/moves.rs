//! A client leaves its node for another one, and continues there or learns that its session has ended.

use super::*;
use quorate_protocol::handshake::NodeAddress;
use quorate_transport::CloseCode;

#[tokio::test]
async fn unanswered_commands_are_sent_again_to_the_next_node_once() {
    let ([_one, two], client, mut served) = client_of_two(patient()).await;
    let mut pending = Vec::new();
    for _ in 0..4 {
        pending.push(update(&client).await);
    }
    let path = TopicPath::parse("a").unwrap();
    let specification = Specification::plain(TopicType::Json);
    pending.push(client.begin_add_topic(&path, &specification).await.unwrap());
    assert_eq!(served.numbers(5).await, [1, 2, 3, 4, 5]);
    served.done(1, 2).await;
    let rest = pending.split_off(2);
    for answer in pending {
        soon(answer).await.unwrap();
    }
    let first_secret = served.secret();
    served.vanish();

    let mut served = two.next_client().await;
    let resume = served.hello.resume.clone().unwrap();
    assert_eq!((resume.session, resume.secret), (SESSION, first_secret));
    assert_eq!(resume.seen, Some(Index::new(1, 1)));
    // Number 3 was applied and its answer lost; the node answers it again.
    served.welcome(continuous(at(0)), 3).await;
    assert_eq!(served.numbers(3).await, [3, 4, 5]);
    let late = update(&client).await;
    assert_eq!(served.numbers(1).await, [6]);
    served.done(3, 2).await;
    let topic = quorate_protocol::server_message::Reply::Topic { topic: TopicId(8), created: true };
    served.send(ServerMessage::Reply { request: 5, index: Index::new(5, 0), reply: topic }).await;
    served.done(6, 1).await;
    let mut indices = Vec::new();
    for answer in rest.into_iter().chain([late]) {
        indices.push(soon(answer).await.unwrap().index);
    }
    assert_eq!(indices, [(3, 0), (3, 1), (5, 0), (6, 0)].map(|(entry, at)| Index::new(entry, at)));
    assert_eq!((&*client.node(), client.statistics().reconnects), ("n2", 1));
}

#[tokio::test]
async fn a_node_that_the_newest_welcome_omits_is_still_tried() {
    let certificates = TestCertificates::new();
    let [one, two] = ["n1", "n2"].map(|name| certificates.node(name));
    let config = certificates.config(&[&one]).patience(patient());
    let (client, served) = tokio::join!(soon(Client::connect(config)), async {
        let mut served = one.next_client().await;
        served.nodes.push(NodeAddress { name: "n2".into(), address: two.address() });
        served.welcome(Verdict::Fresh, 0).await;
        served
    });
    let (client, mut served) = (client.unwrap(), served);
    // Each of these welcomes names only its own node, as after a restart of the cluster.
    for (request, node) in (1..).zip([&two, &one, &two]) {
        served.vanish();
        served = node.next_client().await;
        served.nodes[0].address = node.address();
        served.welcome(continuous(at(0)), request - 1).await;
        let pending = update(&client).await;
        assert_eq!(served.numbers(1).await, [request]);
        served.done(request, 1).await;
        soon(pending).await.unwrap();
    }
    assert_eq!(&*client.node(), "n2");
}

#[tokio::test]
async fn a_silent_node_is_left_for_the_next_one() {
    // It is left long before it is given up.
    let patience = Patience { dead: PATIENCE * 2, ..Patience::default() };
    let ([_one, two], client, mut silent) = client_of_two(patience).await;
    let pending = update(&client).await;
    assert!(matches!(silent.next_or_ping().await, ClientMessage::Update { request: 1, .. }));
    // It is pinged and does not answer, though its connection is open.
    assert!(matches!(silent.next_or_ping().await, ClientMessage::Read { correlation: 0, .. }));
    let mut served = two.next_client().await;
    served.welcome(continuous(at(0)), 0).await;
    assert_eq!(served.numbers(1).await, [1]);
    served.done(1, 1).await;
    soon(pending).await.unwrap();
    assert_eq!(&*client.node(), "n2");
    assert!(client.statistics().hedges >= 1);
    soon(silent.connection.closed()).await;
}

#[tokio::test]
async fn a_node_that_lives_is_not_left_however_long_an_answer_takes() {
    let patience = Patience { unanswered: Duration::from_secs(3), ..Patience::default() };
    let ([_one, two], client, mut served) = client_of_two(patience).await;
    let pending = update(&client).await;
    assert_eq!(served.numbers(1).await, [1]);
    // One after each half of that time.
    for _ in 0..3 {
        let ClientMessage::Read { correlation, .. } = served.next_or_ping().await else {
            panic!("a ping is due")
        };
        served.answer(correlation, Answer::Pong).await;
    }
    served.done(1, 1).await;
    soon(pending).await.unwrap();
    assert_eq!((two.endpoint.connections(), client.statistics().hedges), (0, 0));
}

#[tokio::test]
async fn a_missed_beat_of_a_subscribed_session_moves_it() {
    let patience = Patience { heartbeat: Duration::from_millis(200), ..Patience::default() };
    let ([_one, two], client, mut silent) = client_of_two(patience).await;
    let (mut events, request) = subscribe(&client, &mut silent, "?.*//").await;
    let mut sent = silent.events(at(1)).await;
    sent.event(at(2), Wire::Initial { request, bulk: 0 }).await;
    sent.event(at(3), subscribed(1, "a")).await;
    assert_eq!(following(&mut events, 2).await, "current +a");
    // From here on it sends nothing.
    let mut served = two.next_client().await;
    let resume = served.hello.resume.clone().unwrap();
    assert_eq!((resume.position, resume.initial_missing), (Some(at(3)), false));
    served.welcome(continuous(at(3)), 1).await;
    let mut sent = served.events(at(3)).await;
    sent.event(at(4), value(1, "x")).await;
    assert_eq!(following(&mut events, 2).await, "moved to n2 a=x@4");
}

#[tokio::test]
async fn events_received_during_a_move_do_not_change_the_resume_position() {
    let patience = Patience { heartbeat: Duration::from_millis(200), ..Patience::default() };
    let ([_one, two], client, mut late) = client_of_two(patience).await;
    let (mut events, request) = subscribe(&client, &mut late, "?.*//").await;
    let mut sent = late.events(at(1)).await;
    sent.event(at(2), Wire::Initial { request, bulk: 0 }).await;
    sent.event(at(3), subscribed(1, "a")).await;
    assert_eq!(following(&mut events, 2).await, "current +a");
    // Its heartbeats are late, and it sends again after the hello to the next node.
    let mut served = two.next_client().await;
    assert_eq!(served.hello.resume.as_ref().unwrap().position, Some(at(3)));
    sent.event(at(4), value(1, "late")).await;
    let early = tokio::time::timeout(Duration::from_millis(300), events.next()).await;
    assert!(early.is_err(), "{early:?}");
    served.welcome(continuous(at(3)), 1).await;
    let mut sent = served.events(at(3)).await;
    sent.event(at(4), value(1, "x")).await;
    assert_eq!(following(&mut events, 2).await, "moved to n2 a=x@4");
}

/// The node says so in its last message, which may arrive after the end of its event stream, and by the
/// close code of the connection.
#[tokio::test]
async fn a_position_of_a_quarantined_node_is_not_resumed() {
    for (code, by_message, position) in
        [(505, false, Some(at(5))), (507, false, None), (507, true, None)]
    {
        let ([_one, two], client, mut served) = client_of_two(patient()).await;
        let (mut events, request) = subscribe(&client, &mut served, "?.*//").await;
        let mut sent = served.events(at(4)).await;
        sent.event(at(5), Wire::Initial { request, bulk: 0 }).await;
        assert_eq!(next(&mut events).await, "current");
        if by_message {
            drop(sent);
            tokio::time::sleep(Duration::from_millis(50)).await;
            let (code, text) = (ErrorCode::from(code), String::new());
            served.send(ServerMessage::Close { code, retry_ms: 0, text }).await;
        } else {
            served.connection.close(CloseCode(code.into()), "");
        }
        let resume = two.next_client().await.hello.resume.unwrap();
        assert_eq!(resume.position, position, "{code}, by message: {by_message}");
    }
}

#[tokio::test]
async fn a_suspended_session_moves_to_a_node_with_a_quorum() {
    let ([_one, two], client, mut served) = client_of_two(patient()).await;
    let mut states = client.states();
    served.send(ServerMessage::Suspended { code: ErrorCode::Inquorate, retry_ms: 5 }).await;
    let suspended = ConnectionState::Suspended { node: "n1".into(), code: ErrorCode::Inquorate };
    soon(states.wait_for(|state| *state == suspended)).await.unwrap();
    // The other node has no quorum yet either: the client stays and retries.
    two.next_client().await.refuse(ErrorCode::Inquorate).await;
    let mut served = two.next_client().await;
    served.welcome(continuous(at(0)), 0).await;
    soon(states.wait_for(|state| *state == connected_to("n2"))).await.unwrap();
}

#[tokio::test]
async fn a_client_leaves_a_stopping_node_without_losing_its_connection() {
    let ([_one, two], client, mut former) = client_of_two(patient()).await;
    let mut states = client.states();
    former.send(ServerMessage::Suspended { code: ErrorCode::Draining, retry_ms: 0 }).await;
    let suspended = ConnectionState::Suspended { node: "n1".into(), code: ErrorCode::Draining };
    assert_eq!(
        *soon(states.wait_for(|state| *state != connected_to("n1"))).await.unwrap(),
        suspended
    );
    // The former node still serves the client.
    let pending = update(&client).await;
    assert_eq!(former.numbers(1).await, [1]);
    former.done(1, 1).await;
    soon(pending).await.unwrap();
    // It learns of the move before the client has the other node's welcome.
    let mut served = two.next_client().await;
    let (code, text) = (ErrorCode::TakenOver, String::new());
    former.send(ServerMessage::Close { code, retry_ms: 0, text }).await;
    served.welcome(continuous(at(0)), 1).await;
    let next = soon(states.wait_for(|state| *state != suspended)).await.unwrap().clone();
    assert_eq!(next, connected_to("n2"));
}

fn connected_to(node: &str) -> ConnectionState {
    ConnectionState::Connected { node: node.into() }
}

#[tokio::test]
async fn a_full_outage_is_reported_after_the_reconnect_timeout() {
    let certificates = TestCertificates::new();
    let node = certificates.node("n1");
    let patience = Patience {
        reconnect: Duration::from_millis(400),
        attempt: Duration::from_millis(100),
        ..patient()
    };
    let (client, served) = connected(certificates.config(&[&node]).patience(patience), &node).await;
    let pending = update(&client).await;
    let unknown = client.update(&TARGET, Value::Json(b"{}")).await.unwrap();
    assert_eq!(
        unknown.within(Duration::from_millis(1)).await,
        Err(RequestError::OutcomeUnknown { request: 2, suspended: None })
    );
    served.vanish();
    drop(node);
    let failed = soon(pending).await.unwrap_err();
    let RequestError::SessionEndedMeanwhile { request: 1, reason } = failed else {
        panic!("{failed:?}")
    };
    assert!(matches!(*reason, SessionEnded::Unreachable { .. }), "{reason:?}");
    let ended = ConnectionState::Ended(Arc::clone(&reason));
    soon(client.states().wait_for(|state| *state == ended)).await.unwrap();
    let over = client.update(&TARGET, Value::Json(b"{}")).await.unwrap_err();
    assert_eq!(over, RequestError::SessionEnded(reason));
}

#[tokio::test]
async fn the_older_secret_is_shown_when_the_newest_is_refused() {
    let ([one, two], client, served) = client_of_two(patient()).await;
    let mut states = client.states();
    served.vanish();
    let mut served = two.next_client().await;
    served.welcome(continuous(at(0)), 0).await;
    soon(states.wait_for(|state| *state == connected_to("n2"))).await.unwrap();
    served.vanish();
    let mut served = one.next_client().await;
    assert_eq!(served.hello.resume.as_ref().unwrap().secret, [b'2'; 32]);
    served.refuse(ErrorCode::WrongSecret).await;
    let mut served = two.next_client().await;
    assert_eq!(served.hello.resume.as_ref().unwrap().secret, [b'1'; 32]);
    served.refuse(ErrorCode::WrongSecret).await;
    let code = ErrorCode::WrongSecret;
    assert_eq!(*end_of(&client).await, SessionEnded::ByCluster { code, text: String::new() });
}

#[tokio::test]
async fn only_a_node_with_the_same_history_ends_a_session() {
    let ([one, two], client, served) = client_of_two(patient()).await;
    let mut states = client.states();
    served.vanish();
    // One that was set up anew, and one that is an old copy.
    two.next_client().await.refuse_as(ErrorCode::NoSuchSession, None).await;
    let mut served = one.next_client().await;
    served.welcome(continuous(at(0)), 0).await;
    soon(states.wait_for(|state| *state == connected_to("n1"))).await.unwrap();
    served.vanish();
    two.next_client().await.refuse_as(ErrorCode::WrongSecret, Some(Lineage(1))).await;
    let mut served = one.next_client().await;
    assert_eq!(served.hello.resume.as_ref().unwrap().secret, [b'1'; 32]);
    served.refuse(ErrorCode::NoSuchSession).await;
    let code = ErrorCode::NoSuchSession;
    assert_eq!(*end_of(&client).await, SessionEnded::ByCluster { code, text: String::new() });
}

#[tokio::test]
async fn a_write_without_credit_waits_for_a_live_node_and_leaves_a_dead_one() {
    let certificates = TestCertificates::new();
    let [one, two] = ["n1", "n2"].map(|name| certificates.node(name));
    let relay = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let dead = Duration::from_secs(1);
    let mut config = certificates.config(&[&one, &two]).patience(Patience { dead, ..patient() });
    config.addresses[0] = relay.local_addr().unwrap().to_string();
    let relaying = async {
        let node: std::net::SocketAddr = one.address().parse().unwrap();
        let (mut client, mut packet) = (node, vec![0; 65_536]);
        loop {
            let (length, from) = relay.recv_from(&mut packet).await.unwrap();
            client = if from == node { client } else { from };
            relay
                .send_to(&packet[..length], if from == node { client } else { node })
                .await
                .unwrap();
        }
    };
    let blocked = async {
        let (client, served) = connected(config, &one).await;
        assert!(
            tokio::time::timeout(2 * dead, client.set("a", &*"x".repeat(600_000))).await.is_err()
        );
        assert!(matches!(*client.states().borrow(), ConnectionState::Connected { .. }));
        (client, served)
    };
    let _both = tokio::select! { both = blocked => both, () = relaying => unreachable!() };
    assert!(two.next_client().await.hello.resume.is_some());
}
