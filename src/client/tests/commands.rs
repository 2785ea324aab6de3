//! Commands: their numbers, their answers, and how many may be unanswered.

use super::*;

#[tokio::test]
async fn updates_are_numbered_sent_and_answered() {
    let certificates = TestCertificates::new();
    let node = certificates.node("n1");
    let (client, mut served) = connected(certificates.config(&[&node]), &node).await;
    assert_eq!((client.session(), &*client.node()), (SESSION, "n1"));
    let (first, second) = (update(&client).await, update(&client).await);
    assert_eq!(served.numbers(2).await, [1, 2]);
    served.done(1, 1).await;
    served.refused(2, ErrorCode::NoSuchTopic).await;
    let answered = soon(first).await.unwrap();
    assert_eq!((answered.index, answered.detail), (Index::new(1, 0), Detail::Done));
    assert_eq!(soon(second).await.unwrap_err().code(), Some(ErrorCode::NoSuchTopic));
    assert_eq!(client.seen(), Index::new(1, 0));
}

#[tokio::test]
async fn a_client_that_polls_leaves_its_thread_to_other_tasks() {
    let certificates = TestCertificates::new();
    let node = certificates.node("n1");
    // The node runs on the same thread. A limit above the maximum is reduced.
    let config = certificates.config(&[&node]).patience(patient()).poll(Duration::MAX);
    let (client, mut served) = connected(config, &node).await;
    for request in 1..=100 {
        let pending = update(&client).await;
        // The client also reports from time to time which answers it has received.
        while !matches!(served.next().await, ClientMessage::Update { request: sent, .. } if sent == request)
        {
        }
        served.done(request, 1).await;
        assert_eq!(soon(pending).await.unwrap().index, Index::new(request, 0));
    }
}

#[tokio::test]
async fn the_window_bounds_what_is_unanswered() {
    let certificates = TestCertificates::new();
    let node = certificates.node("n1");
    let config = certificates.config(&[&node]).patience(patient());
    let welcomed = async {
        let mut served = node.next_client().await;
        served.welcome_within(Verdict::Fresh, 0, 4).await;
        served
    };
    let (client, mut served) = tokio::join!(soon(Client::connect(config)), welcomed);
    let client = client.unwrap();
    let (mut publisher, mut answers) = client.publisher(100);
    for tag in 0..4 {
        soon(publisher.send(&TARGET, Value::Json(b"{}"), tag)).await.unwrap();
    }
    let full = publisher.try_send(&TARGET, Value::Json(b"{}"), 4);
    assert_eq!(full, Err(RequestError::WindowFull));
    // A large value takes more than one place.
    let large = vec![b'x'; 200 * 1024];
    let mut waiting = Box::pin(publisher.send(&TARGET, Value::Binary(&large), 4));
    assert_eq!(served.numbers(4).await, [1, 2, 3, 4]);
    served.done(1, 3).await;
    let mut taken = Vec::new();
    tokio::select! {
        biased;
        _ = &mut waiting => panic!("four places are not free"),
        () = async {
            while taken.len() < 3 {
                answers.next_into(&mut taken).await;
            }
        } => {}
    }
    served.done(4, 1).await;
    assert_eq!(soon(waiting).await, Ok(5));
    assert_eq!(served.numbers(1).await, [5]);
    served.done(5, 1).await;
    while taken.len() < 5 {
        soon(answers.next_into(&mut taken)).await;
    }
    let tags: Vec<(u64, u64)> = taken.iter().map(|answer| (answer.tag, answer.request)).collect();
    assert_eq!(tags, [(0, 1), (1, 2), (2, 3), (3, 4), (4, 5)]);
    assert!(taken.iter().all(|answer| answer.outcome.is_ok()));
    assert_eq!(answers.outstanding(), 0);
}

#[tokio::test]
async fn a_publishers_window_limits_answers_that_are_not_taken() {
    let (_node, client, mut served) = client_of_one().await;
    let (mut publisher, mut answers) = client.publisher(2);
    soon(publisher.send(&TARGET, Value::Json(b"1"), 1)).await.unwrap();
    soon(publisher.send(&TARGET, Value::Json(b"2"), 2)).await.unwrap();
    assert_eq!(served.numbers(2).await, [1, 2]);
    served.done(1, 2).await;
    // A ping after the answers: they have been processed when it returns.
    let (pong, ()) = tokio::join!(soon(client.ping(Level::Local)), async {
        let ClientMessage::Read { correlation, .. } = served.next_or_ping().await else {
            panic!("no ping")
        };
        served.answer(correlation, Answer::Pong).await;
    });
    pong.unwrap();
    assert!(publisher.is_full());
    assert_eq!(answers.outstanding(), 2);
    let full = publisher.try_send(&TARGET, Value::Json(b"3"), 3);
    assert_eq!(full, Err(RequestError::WindowFull));
    assert_eq!(answers.take_into(&mut Vec::new()), 2);
    assert_eq!(publisher.try_send(&TARGET, Value::Json(b"3"), 3), Ok(3));
}

#[tokio::test]
async fn throttled_commands_are_sent_again() {
    let (_node, client, mut served) = client_of_one().await;
    let mut pending = Vec::new();
    for _ in 0..3 {
        pending.push(update(&client).await);
    }
    assert_eq!(served.numbers(3).await, [1, 2, 3]);
    served.done(1, 1).await;
    served
        .send(ServerMessage::Throttled { first: 2, code: ErrorCode::Overloaded, retry_ms: 10 })
        .await;
    assert_eq!(served.numbers(2).await, [2, 3]);
    served.done(2, 2).await;
    for answer in pending {
        soon(answer).await.unwrap();
    }
    assert_eq!(client.statistics().throttles, 1);
}

#[tokio::test]
async fn closing_sends_goodbye_after_earlier_commands() {
    let (_node, client, mut served) = client_of_one().await;
    let pending = update(&client).await;
    let closing = async {
        assert_eq!(served.numbers(1).await, [1]);
        assert_eq!(served.next().await, ClientMessage::Goodbye);
        served.done(1, 1).await;
        let (code, text) = (ErrorCode::None, String::new());
        served.send(ServerMessage::Close { code, retry_ms: 0, text }).await;
    };
    tokio::join!(soon(client.close()), closing);
    soon(pending).await.unwrap();
    let closed = ConnectionState::Ended(Arc::new(SessionEnded::Closed));
    assert_eq!(*client.states().borrow(), closed);
}

#[tokio::test]
async fn a_page_of_sessions_that_is_too_much_work_is_halved() {
    use quorate_protocol::server_message::Reply;

    let (_node, client, mut served) = client_of_one().await;
    let all: Vec<SessionId> = (1..=5).map(SessionId).collect();
    let serving = async {
        let mut closed = Vec::new();
        while closed.len() < all.len() {
            let (request, command) = served.command().await;
            let ClientCommand::ControlSessions { sessions, .. } = command else {
                panic!("{command:?}")
            };
            if sessions.len() > 2 {
                served.refused(request, ErrorCode::TooExpensive).await;
                continue;
            }
            let reply = Reply::Sessions { count: sessions.len() as u32 };
            served
                .send(ServerMessage::Reply { request, index: Index::new(request, 0), reply })
                .await;
            closed.extend(sessions);
        }
        closed
    };
    let close = SessionControl::Close;
    let (count, closed) = tokio::join!(soon(client.control_sessions(&all, &close)), serving);
    assert_eq!((count.unwrap(), closed), (5, all));
}
