//! Session renewal and timeouts, in the cases that need exact timing. `tests/conformance` has the others.

use futures::FutureExt as _;

use super::*;
use quorate_protocol::read::requests::{CallAnswer, RequestCall, SessionCall};
use quorate_protocol::server_message::Reply;

async fn client_with(change: fn(ClientConfig) -> ClientConfig) -> (Node, Client, ServedClient) {
    let certificates = TestCertificates::new();
    let node = certificates.node("n1");
    let config = change(certificates.config(&[&node]).patience(patient()));
    let (client, served) = connected(config, &node).await;
    (node, client, served)
}

async fn renewing() -> (Node, Client, ServedClient) {
    client_with(|config| config.renew_session(true)).await
}

/// Expires the session, and returns the client's request for a new one.
async fn expire(node: &Node, served: ServedClient) -> ServedClient {
    served.vanish();
    node.next_client().await.refuse(ErrorCode::Expired).await;
    let served = node.next_client().await;
    assert!(served.hello.resume.is_none());
    served
}

async fn renew(node: &Node, served: ServedClient) -> ServedClient {
    let mut served = expire(node, served).await;
    served.welcome(Verdict::Fresh, 0).await;
    served
}

async fn handler(client: &Client, served: &mut ServedClient) -> RequestHandler {
    let registering = client.handle_requests("echo", HandlerOptions::default());
    tokio::join!(registering, served.accept()).0.unwrap()
}

#[tokio::test]
async fn only_sent_commands_fail_and_registrations_precede_waiting_commands() {
    let (node, client, mut served) = renewing().await;
    let (mut events, _) = subscribe(&client, &mut served, ">kept").await;
    let (dropped, _) = subscribe(&client, &mut served, ">dropped").await;
    tokio::join!(client.set_will("gone", 1_i64, Duration::ZERO), served.accept()).0.unwrap();
    let sent = update(&client).await;
    let mut served = expire(&node, served).await;
    assert!(matches!(sent.await, Err(RequestError::SessionEndedMeanwhile { .. })));
    drop(dropped);
    let (waiting, ()) = tokio::join!(update(&client), served.welcome(Verdict::Fresh, 0));
    assert!(matches!(served.command().await, (1, ClientCommand::SetWill { will: Some(_) })));
    let (_, selection) = served.command().await;
    assert!(matches!(selection, ClientCommand::Select { selector, .. } if selector == ">kept"));
    assert!(matches!(served.next().await, ClientMessage::Update { request: 3, .. }));
    served.done(1, 3).await;
    soon(waiting).await.unwrap();
    assert_eq!(next(&mut events).await, "reset");
    assert_eq!(client.statistics().renewals, 1);
}

#[tokio::test]
async fn an_unanswered_subscription_is_repeated() {
    let (node, client, mut served) = renewing().await;
    let (events, _served) = tokio::join!(client.subscribe(">a"), async {
        let first = served.command().await;
        let mut served = renew(&node, served).await;
        assert_eq!(served.command().await, first);
        served.done(1, 1).await;
        served
    });
    events.unwrap();
}

#[tokio::test]
async fn refused_registrations_close_their_handlers_and_streams() {
    let (node, client, mut served) = renewing().await;
    let mut requests = handler(&client, &mut served).await;
    let (mut events, _) = subscribe(&client, &mut served, ">a").await;
    let mut served = renew(&node, served).await;
    for request in served.numbers(2).await {
        served.refused(request, ErrorCode::TooMany).await;
    }
    assert!(soon(requests.next()).await.is_none());
    assert_eq!(next(&mut events).await, "reset");
    assert_eq!(soon(events.next()).await, None);
    assert_eq!(events.ended(), None);
}

#[tokio::test]
async fn a_denied_subscription_is_repeated_until_its_role_arrives() {
    let (node, client, mut served) = renewing().await;
    let (mut events, _) = subscribe(&client, &mut served, ">a").await;
    let mut served = renew(&node, served).await;
    let (request, denied) = served.command().await;
    served.refused(request, ErrorCode::PermissionDenied).await;
    let (request, repeated) = served.command().await;
    assert_eq!(repeated, denied);
    assert_eq!([next(&mut events).await, next(&mut events).await], ["reset", "current"]);
    served.done(request, 1).await;
    let mut sent = served.events(at(4)).await;
    sent.event(at(5), Wire::Initial { request, bulk: 0 }).await;
    assert_eq!(next(&mut events).await, "current");
}

#[tokio::test]
async fn a_subscription_that_stays_denied_ends() {
    let (node, client, mut served) =
        client_with(|config| config.renew_session(true).timeout(Duration::from_secs(1))).await;
    let (mut events, _) = subscribe(&client, &mut served, ">a").await;
    let mut served = renew(&node, served).await;
    while let (request, ClientCommand::Select { select: true, .. }) = served.command().await {
        served.refused(request, ErrorCode::PermissionDenied).await;
    }
    assert_eq!([next(&mut events).await, next(&mut events).await], ["reset", "current"]);
    assert_eq!(soon(events.next()).await, None);
}

#[tokio::test]
async fn a_late_reply_does_not_answer_a_call_of_the_next_session() {
    let call = || ServerMessage::Call {
        call: 1,
        asked: SessionCall::Request(RequestCall {
            path: "echo".to_owned(),
            value: Value::Int64(0).to_wire(),
            sender: SessionId(1),
            properties: [].into(),
            handler: Some("echo".to_owned()),
        }),
    };
    let (node, client, mut served) = renewing().await;
    let mut requests = handler(&client, &mut served).await;
    served.send(call()).await;
    let late = soon(requests.next()).await.unwrap();
    let mut served = renew(&node, served).await;
    served.accept().await;
    served.send(call()).await;
    late.respond("old");
    soon(requests.next()).await.unwrap().respond("new");
    let answer = CallAnswer::Value(Value::String("new").to_wire());
    assert_eq!(served.next().await, ClientMessage::CallAnswer { call: 1, answer });
}

#[tokio::test]
async fn a_lost_lock_releases_nothing_in_the_next_session() {
    let (node, client, mut served) = renewing().await;
    let (lock, ()) = tokio::join!(client.lock("job", LockScope::Session), async {
        let (request, _) = served.command().await;
        let index = Index::new(1, 0);
        let reply = Reply::Lock { sequence: Some(index) };
        served.send(ServerMessage::Reply { request, index, reply }).await;
    });
    let lock = lock.unwrap();
    assert_eq!(lock.lost().now_or_never(), None);
    let mut served = renew(&node, served).await;
    soon(lock.lost()).await;
    assert_eq!(lock.release().await, Ok(false));
    let _pending = update(&client).await;
    assert!(matches!(served.next().await, ClientMessage::Update { request: 1, .. }));
}

#[tokio::test]
async fn the_next_session_uses_the_last_accepted_credentials_and_ends_if_they_are_refused() {
    let (node, client, mut served) = renewing().await;
    let token = Credentials::Token("of another user".to_owned());
    let (changed, ()) = tokio::join!(client.reauthenticate(token.clone()), async {
        let ClientMessage::Read { correlation, .. } = served.next().await else {
            panic!("no read")
        };
        served.answer(correlation, Answer::Configured).await;
    });
    changed.unwrap();
    let mut served = expire(&node, served).await;
    assert_eq!(served.hello.credentials, token);
    served.refuse(ErrorCode::TokenExpired).await;
    let reason = end_of(&client).await;
    assert!(matches!(*reason, SessionEnded::ByCluster { code: ErrorCode::TokenExpired, .. }));
}

#[tokio::test]
async fn the_close_code_alone_prevents_a_renewal() {
    for code in [ErrorCode::ClosedByController, ErrorCode::Replaced] {
        let (_node, client, served) = renewing().await;
        served.connection.close(quorate_transport::CloseCode(code.number().into()), "");
        assert_eq!(*end_of(&client).await, SessionEnded::ByCluster { code, text: String::new() });
    }
}

#[tokio::test]
async fn closing_interrupts_a_renewal() {
    let (node, client, served) = renewing().await;
    let _served = expire(&node, served).await;
    let (waiting, ()) = tokio::join!(client.set("a", 1_i64), soon(client.close()));
    assert_eq!(waiting, Err(RequestError::SessionEnded(SessionEnded::Closed.into())));
}

#[test]
fn a_client_renews_its_session_and_limits_its_calls_by_default() {
    let config = ClientConfig::new(["127.0.0.1:1"], TestCertificates::new().authority);
    assert_eq!((config.renew_session, config.patience.request), (true, Duration::from_secs(30)));
}

#[tokio::test]
async fn the_timeout_covers_the_wait_for_the_window() {
    let (_node, client, _served) = client_with(|config| ClientConfig {
        window: 1,
        ..config.timeout(Duration::from_millis(50))
    })
    .await;
    assert!(matches!(client.set("a", 1_i64).await, Err(RequestError::OutcomeUnknown { .. })));
    assert_eq!(soon(client.set("a", 2_i64)).await, Err(RequestError::NotSent));
}
