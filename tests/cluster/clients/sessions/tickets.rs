//! Tickets are valid on every node, and a backend's tickets for its users give only what the rules allow.

use std::net::SocketAddr;
use std::time::Duration;

use futures::{SinkExt, StreamExt};
use quorate::client::{RevocationAction, ScriptOptions, SessionControl};
use quorate::gateway::WebListener;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::{WebSocketStream, client_async};

use crate::clients::{Gateways, soon};
use crate::test_cluster::{TestCluster, until};

/// `admin:secret` and `shop:secret`.
const ADMIN: &str = "Authorization: Basic YWRtaW46c2VjcmV0\r\n";
const SHOP: &str = "Authorization: Basic c2hvcDpzZWNyZXQ=\r\n";
const ANN: &str = r#"{"user":"ann","roles":["USER"],"properties":{"Tenant":"a"}}"#;
/// Between two attempts. A busy machine causes transient refusals.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const RULES: &str = r#"
add principal "shop" "secret" ["BACKEND" "TOPIC_CONTROL"]
add principal "shop:root" "secret"
set "BACKEND" ticket roles ["USER"]
set "USER" path "prices" permissions [SELECT_TOPIC READ_TOPIC]
"#;

async fn start() -> (TestCluster, Gateways, [SocketAddr; 3]) {
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    apply(&gateways, RULES).await;
    cluster.settle().await;
    let mut webs = Vec::new();
    for gateway in gateways.by_node.values() {
        let listener = WebListener::open("127.0.0.1:0".parse().unwrap(), None).await.unwrap();
        webs.push(listener.local_address());
        listener.serve(gateway, watch::channel(Vec::new()).1, Vec::new());
    }
    (cluster, gateways, webs.try_into().unwrap())
}

async fn apply(gateways: &Gateways, script: &str) {
    let admin = gateways.client(&["n1"]).await;
    soon(admin.change_security(script, ScriptOptions::default())).await.unwrap();
    soon(admin.close()).await;
}

/// Sends a request; gives the status, and the rest of the answer.
async fn send(
    web: SocketAddr,
    first: &str,
    header: &str,
    body: &str,
) -> (u16, BufReader<TcpStream>) {
    let mut stream = BufReader::new(TcpStream::connect(web).await.unwrap());
    let request = format!(
        "{first} HTTP/1.1\r\nHost: {web}\r\nConnection: close\r\n{header}Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut line = String::new();
    soon(stream.read_line(&mut line)).await.unwrap();
    (line.split(' ').nth(1).unwrap().parse().unwrap(), stream)
}

async fn draw(web: SocketAddr, header: &str, body: &str) -> Result<String, u16> {
    let (status, mut stream) = soon(async {
        loop {
            let (status, stream) = send(web, "POST /v1/tickets", header, body).await;
            if status < 500 {
                return (status, stream);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    })
    .await;
    let mut rest = String::new();
    soon(stream.read_to_string(&mut rest)).await.unwrap();
    let answer: Value = serde_json::from_str(rest.split_once("\r\n\r\n").unwrap().1).unwrap();
    answer["ticket"].as_str().map(str::to_owned).ok_or(status)
}

/// The welcome of a page with this ticket, or its final refusal.
async fn connect(web: SocketAddr, ticket: &str) -> (Value, WebSocketStream<TcpStream>) {
    soon(async {
        loop {
            let (first, socket) = Box::pin(try_connect(web, ticket)).await;
            if first["refused"]["code"].as_u64().is_none_or(|code| code < 500) {
                return (first, socket);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    })
    .await
}

async fn try_connect(web: SocketAddr, ticket: &str) -> (Value, WebSocketStream<TcpStream>) {
    let mut request = format!("ws://{web}/v1/ws").into_client_request().unwrap();
    request.headers_mut().insert("Sec-WebSocket-Protocol", "quorate.json.1".parse().unwrap());
    let stream = TcpStream::connect(web).await.unwrap();
    let (mut socket, _) = soon(client_async(request, stream)).await.unwrap();
    let properties = json!({ "Tenant": "b" });
    let hello =
        json!({ "version": 1, "client": "page", "ticket": ticket, "properties": properties });
    soon(socket.send(Message::text(json!({ "hello": hello }).to_string()))).await.unwrap();
    loop {
        if let Message::Text(text) = soon(socket.next()).await.unwrap().unwrap() {
            return (serde_json::from_str(text.lines().next().unwrap()).unwrap(), socket);
        }
    }
}

/// Requests an event stream until it is not parked.
async fn stream(web: SocketAddr, select: &str, ticket: &str) -> (u16, BufReader<TcpStream>) {
    let first = format!("GET /v1/events?select={select}&ticket={ticket}");
    soon(async {
        loop {
            let (status, mut events) = send(web, &first, "", "").await;
            if status != 200 {
                return (status, events);
            }
            let mut line = String::new();
            while !line.starts_with("retry:") {
                line.clear();
                assert!(events.read_line(&mut line).await.unwrap() > 0, "the answer has no event");
            }
            // A parked stream names its event next.
            if events.read_u8().await.unwrap() == b'\n' {
                return (status, events);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ticket_opens_one_session_or_stream_at_any_node() {
    let (_cluster, _gateways, webs) = start().await;
    let ticket = draw(webs[0], ADMIN, "").await.unwrap();
    let (first, _page) = connect(webs[1], &ticket).await;
    assert!(first["welcome"].is_object(), "{first}");
    for web in webs {
        let answer = connect(web, &ticket).await.0;
        assert_eq!(answer["refused"]["code"], 402);
        let text = answer["refused"]["text"].as_str().unwrap();
        assert!(text.starts_with("the ticket is not valid") && text.ends_with(" (402)"), "{text}");
    }

    let ticket = draw(webs[0], ADMIN, "").await.unwrap();
    for web in webs.into_iter().rev() {
        assert_eq!(stream(web, "prices", &ticket).await.0, 200);
        assert_eq!(stream(web, "other", &ticket).await.0, 401);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backend_gives_its_users_only_its_ticket_roles() {
    let (cluster, gateways, webs) = start().await;
    for (header, body, status) in [
        (SHOP, r#"{"roles":["USER"]}"#, 400),
        (SHOP, r#"{"user":"ann","roles":["USER"],"branch":"a"}"#, 400),
        (SHOP, r#"{"user":"ann","roles":["USER","TOPIC_CONTROL"]}"#, 403),
        (SHOP, r#"{"user":"root","roles":["USER"]}"#, 403),
        (ADMIN, ANN, 403),
    ] {
        assert_eq!(draw(webs[0], header, body).await, Err(status), "{body}");
    }

    let ticket = draw(webs[0], SHOP, ANN).await.unwrap();
    let (first, _page) = connect(webs[1], &ticket).await;
    let id = first["welcome"]["session"].as_str().unwrap().parse().unwrap();
    {
        let view = cluster.node("n2").view();
        let session = view.session(id).unwrap();
        assert_eq!(session.principal(), "shop:ann");
        assert_eq!(session.roles(), ["USER"]);
        assert_eq!(session.properties().get("Tenant"), Some("a"));
        assert_eq!(session.properties().get("$Granted"), Some("Tenant"));
    }

    // The browser of a user whose stream is closed cannot return with its ticket.
    let ticket = draw(webs[0], SHOP, r#"{"user":"bob","roles":["USER"]}"#).await.unwrap();
    let (status, mut events) = stream(webs[2], "prices", &ticket).await;
    assert_eq!(status, 200);
    let find = || {
        let view = cluster.node("n1").view();
        let mut sessions = view.sessions_hosted_by(cluster.node("n3").member().id);
        sessions.find(|session| session.principal() == "shop:bob").map(|session| session.id())
    };
    until("the stream has a session", || find().is_some()).await;
    let admin = gateways.client(&["n1"]).await;
    soon(admin.control_sessions(&[find().unwrap()], &SessionControl::Close)).await.unwrap();
    soon(events.read_to_end(&mut Vec::new())).await.unwrap();
    assert_eq!(stream(webs[1], "prices", &ticket).await.0, 401);

    // A ticket is worth no more than its backend's credentials and rule are when it is used.
    for script in [r#"set password "shop" "another""#, r#"set "BACKEND" ticket roles []"#] {
        let ticket = draw(webs[0], SHOP, ANN).await.unwrap();
        apply(&gateways, script).await;
        cluster.settle().await;
        assert_eq!(connect(webs[2], &ticket).await.0["refused"]["code"], 402, "{script}");
        apply(&gateways, r#"set password "shop" "secret""#).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revocation_refuses_the_unused_tickets_of_a_user() {
    let (cluster, gateways, webs) = start().await;
    let admin = gateways.client(&["n1"]).await;
    let older = draw(webs[0], SHOP, ANN).await.unwrap();
    let for_stream = draw(webs[0], SHOP, ANN).await.unwrap();
    let of_bob = draw(webs[0], SHOP, r#"{"user":"bob","roles":["USER"]}"#).await.unwrap();
    soon(admin.revoke_logins("shop:ann", RevocationAction::Revoke)).await.unwrap();
    cluster.settle().await;
    assert_eq!(connect(webs[1], &older).await.0["refused"]["code"], 409);
    assert_eq!(stream(webs[2], "prices", &for_stream).await.0, 401);
    let newer = draw(webs[0], SHOP, ANN).await.unwrap();
    for ticket in [of_bob, newer] {
        let (first, _page) = connect(webs[0], &ticket).await;
        assert!(first["welcome"].is_object(), "{first}");
    }

    soon(admin.revoke_logins("shop:ann", RevocationAction::Block)).await.unwrap();
    cluster.settle().await;
    assert_eq!(draw(webs[1], SHOP, ANN).await, Err(403));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_and_new_tickets_work_while_the_issuer_is_down() {
    let (mut cluster, mut gateways, webs) = start().await;
    // The nodes are in the order of their names.
    let issuer = cluster.follower().await;
    let at = gateways.by_node.keys().position(|node| *node == issuer).unwrap();
    let other = webs[(at + 1) % webs.len()];
    let earlier = draw(webs[at], SHOP, ANN).await.unwrap();
    // The issuer has waited only for a majority of the copies.
    tokio::time::sleep(Duration::from_secs(1)).await;
    gateways.close(&issuer).await;
    cluster.stop(&issuer).await;

    let (first, _earlier_page) = connect(other, &earlier).await;
    assert!(first["welcome"].is_object(), "{first}");
    assert_eq!(connect(other, &earlier).await.0["refused"]["code"], 402);

    let ticket = draw(other, SHOP, ANN).await.unwrap();
    let (first, _page) = connect(other, &ticket).await;
    assert!(first["welcome"].is_object(), "{first}");
}
