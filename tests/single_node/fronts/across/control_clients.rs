//! Control clients that are away, frozen or replaced, and what they may do.
#![expect(clippy::indexing_slicing, reason = "a field that a JSON value lacks is null")]

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use quorate::client::{
    Allowance, Client, ClientConfig, ErrorCode, LockScope, Patience, ScriptOptions, SessionControl,
    TopicType, Value,
};
use quorate::clock::Clock;
use quorate::gateway::WebListener;
use quorate::protocol::command::SessionChange;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::fronts::web_socket::{Page, serve_web};
use crate::harness::{Node, PATIENCE, soon};

const TAKEOVER: Duration = Duration::from_secs(10);

async fn apply(admin: &Client, rules: &str) {
    soon(admin.change_security(rules, ScriptOptions::default())).await.unwrap();
}

/// The whole answer to a plain HTTP request for a login.
async fn log_in(address: SocketAddr, principal: &str, password: &str) -> String {
    let body = json!({ "principal": principal, "password": password }).to_string();
    let request = format!(
        "POST /v1/login HTTP/1.1\r\nHost: {address}\r\nContent-Type: application/json\r\n\
         Connection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let (mut stream, mut answer) = (TcpStream::connect(address).await.unwrap(), String::new());
    stream.write_all(request.as_bytes()).await.unwrap();
    soon(stream.read_to_string(&mut answer)).await.unwrap();
    answer
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_absent_handler_refuses_all_names_alike_and_costs_no_guess() {
    let node = Node::start().await;
    let ((_gateway, address), admin) = (serve_web(&node).await, node.client().await);
    apply(&admin, r#"set authentication handlers ["system" "staff"]"#).await;
    let body = |answer: &str| answer.split_once("\r\n\r\n").unwrap().1.to_owned();
    let stored = log_in(address, "admin", "wrong").await;
    assert!(stored.starts_with("HTTP/1.1 503") && stored.contains("staff is not"), "{stored}");
    for attempt in 0..12 {
        let unknown = log_in(address, "ann", &format!("password {attempt}")).await;
        assert_eq!(body(&unknown), body(&stored));
    }
    let returning = async {
        sleep(Duration::from_millis(500)).await;
        let mut staff = admin.authenticator("staff").await.unwrap();
        while let Ok(request) = staff.next().await {
            request.allow(Allowance::default()).await.unwrap();
        }
    };
    let logins = async {
        node.try_client(|config| config.password("ann", "right")).await.unwrap();
        log_in(address, "admin", "wrong").await
    };
    tokio::select! {
        wrong = logins => assert!(wrong.starts_with("HTTP/1.1 401"), "{wrong}"),
        () = returning => panic!("the handler has ended"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plain_http_at_a_port_with_tls_is_told_the_scheme() {
    let node = Node::start().await;
    let identity = node.node_identity();
    let listener = WebListener::open("127.0.0.1:0".parse().unwrap(), Some(&identity));
    let listener = listener.await.unwrap();
    let address = listener.local_address();
    listener.serve(&node.gateway, watch::channel(Vec::new()).1, Vec::new());
    let answer = log_in(address, "admin", "secret").await;
    assert!(answer.starts_with("HTTP/1.1 400") && answer.contains("use https://"), "{answer}");
    let refused = node.try_client(at(address)).await.unwrap_err().to_string();
    assert!(refused.contains("begins with wss://"), "{refused}");
}

fn at(address: SocketAddr) -> impl FnOnce(ClientConfig) -> ClientConfig {
    move |mut config| {
        config.addresses = vec![format!("ws://{address}")];
        config
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_learns_of_all_that_is_missing_when_it_registers_or_inherits() {
    const ROOMS: usize = 1_000;
    let node = Node::start().await;
    let (desk, first, heir) = (node.client().await, node.client().await, node.client().await);
    desk.add_topic("rooms/old/exists", TopicType::String).await.unwrap();
    desk.select("", ">rooms/old/exists").await.unwrap();
    desk.select("", ">elsewhere").await.unwrap();
    let wanted: BTreeSet<String> = (0..ROOMS).map(|room| format!("rooms/old/{room}")).collect();
    for selected in join_all(wanted.iter().map(|path| desk.select(path, path.as_str()))).await {
        selected.unwrap();
    }
    let mut near = first.missing_topics("rooms/old", Vec::new()).await.unwrap();
    let mut far = heir.missing_topics("rooms", Vec::new()).await.unwrap();
    let mut told = BTreeSet::new();
    for _ in 0..ROOMS {
        told.insert(soon(near.next()).await.unwrap().prefix);
    }
    assert_eq!(told, wanted);
    assert!(timeout(Duration::from_millis(300), far.next()).await.is_err());
    first.close().await;
    told.clear();
    for _ in 0..ROOMS {
        told.insert(soon(far.next()).await.unwrap().prefix);
    }
    assert_eq!(told, wanted);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_of_selections_loses_no_notification() {
    let node = Node::start().await;
    let (mut desks, mut wanted) = (Vec::new(), BTreeSet::new());
    let server = node.client().await;
    let mut missing = server.missing_topics("rooms", Vec::new()).await.unwrap();
    for desk in 0..3 {
        let client = node.client().await;
        let paths: Vec<String> = (0..1_000).map(|room| format!("rooms/{desk}/{room}")).collect();
        for selected in join_all(paths.iter().map(|path| client.select(path, path.as_str()))).await
        {
            selected.unwrap();
        }
        wanted.extend(paths);
        desks.push(client);
    }
    while !wanted.is_empty() {
        wanted.remove(&soon(missing.next()).await.unwrap().prefix);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_that_does_not_read_starves_no_other() {
    let node = Node::start().await;
    let (desk, stuck, healthy) = (node.client().await, node.client().await, node.client().await);
    let _unread = stuck.missing_topics("a", Vec::new()).await.unwrap();
    let mut missing = healthy.missing_topics("z", Vec::new()).await.unwrap();
    let mut wanted: BTreeSet<String> = (0..20).map(|room| format!("z/{room}")).collect();
    let paths: Vec<String> =
        (0..900).map(|room| format!("a/{room}")).chain(wanted.clone()).collect();
    for selected in join_all(paths.iter().map(|path| desk.select(path, path.as_str()))).await {
        selected.unwrap();
    }
    while !wanted.is_empty() {
        wanted.remove(&soon(missing.next()).await.unwrap().prefix);
    }
}

/// Relays one connection. It takes all that the node sends, as the kernel of a frozen process does, and passes it on at
/// the rate in the channel, in bytes per 100 ms.
async fn link(node: SocketAddr) -> (SocketAddr, watch::Sender<usize>, impl Future<Output = ()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, (rate, allowed)) = (listener.local_addr().unwrap(), watch::channel(usize::MAX));
    let relay = async move {
        let (mut from_client, mut to_client) = listener.accept().await.unwrap().0.into_split();
        let (mut from_node, mut to_node) = TcpStream::connect(node).await.unwrap().into_split();
        let (mut entry, mut exit) = tokio::io::duplex(16 << 20);
        let passing = async {
            let mut buffer = vec![0; 64 << 10];
            loop {
                let most = buffer.len().min(*allowed.borrow());
                let bytes = exit.read(&mut buffer[..most.max(1)]).await.unwrap();
                if *allowed.borrow() == 0 || to_client.write_all(&buffer[..bytes]).await.is_err() {
                    return;
                }
                if most < buffer.len() {
                    sleep(Duration::from_millis(100)).await;
                }
            }
        };
        let upload = async {
            let mut buffer = [0; 1_024];
            while let Ok(bytes @ 1..) = from_client.read(&mut buffer).await {
                if *allowed.borrow() > 0 && to_node.write_all(&buffer[..bytes]).await.is_err() {
                    return;
                }
            }
        };
        let _ended = tokio::join!(tokio::io::copy(&mut from_node, &mut entry), passing, upload);
        std::future::pending().await
    };
    (address, rate, relay)
}

/// While `holder` runs, it has the lock `active` and selects `large`. It survives a slow download, and is replaced once it
/// is frozen.
async fn replace(node: &Node, rate: &watch::Sender<usize>, holder: impl Future<Output = ()>) {
    let standby = node.client().await;
    standby.add_topic("large", TopicType::String).await.unwrap();
    let scenario = async {
        while node.replication.view().sessions().locks().get("active").is_none() {
            sleep(Duration::from_millis(20)).await;
        }
        let mut waiting = Box::pin(standby.lock("active", LockScope::Connection));
        rate.send_replace(2_000);
        standby.set("large", Value::String(&"ö".repeat(125_000))).await.unwrap();
        assert!(timeout(Duration::from_secs(15), &mut waiting).await.is_err(), "a slow link");
        rate.send_replace(0);
        let frozen = Clock::system().now();
        let _lock = soon(waiting).await.unwrap();
        assert!(Clock::system().since(frozen) < TAKEOVER, "{:?}", Clock::system().since(frozen));
    };
    tokio::select! {
        () = scenario => {}
        () = holder => panic!("the holder has ended"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_replaces_a_frozen_page_but_not_a_slow_one() {
    let node = Node::start().await;
    let (_gateway, address) = serve_web(&node).await;
    let (address, rate, relay) = link(address).await;
    let holder = async {
        let (mut page, _) = Page::log_in(address, None).await;
        let select = json!({ "select": { "scope": "", "selector": ">large", "select": true } });
        let lock =
            json!({ "acquire_lock": { "name": "active", "scope": "connection", "wait": true } });
        page.send(&[json!({ "n": 1, "command": select }), json!({ "n": 2, "command": lock })])
            .await;
        while page.next().await.is_some() {}
    };
    Box::pin(replace(&node, &rate, async { tokio::join!(relay, holder).0 })).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_replaces_a_frozen_native_socket_but_not_a_slow_one() {
    let node = Node::start().await;
    let (_gateway, address) = serve_web(&node).await;
    let (address, rate, relay) = link(address).await;
    let holder = async {
        // It would leave the slow link for the node's own address.
        let patience = Patience { unanswered: PATIENCE, dead: PATIENCE, ..Patience::default() };
        let client = node.client_with(|config| at(address)(config).patience(patience)).await;
        let mut events = client.subscribe(">large").await.unwrap();
        let _lock = client.lock("active", LockScope::Connection).await.unwrap();
        while events.next().await.is_some() {}
    };
    Box::pin(replace(&node, &rate, async { tokio::join!(relay, holder).0 })).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_of_selections_is_announced_in_order_and_without_a_reset() {
    const SCOPES: usize = 1_000;
    let node = Node::start().await;
    let ((_gateway, address), writer) = (serve_web(&node).await, node.client().await);
    let paths: Vec<String> = (0..SCOPES).map(|number| format!("m/{number}")).collect();
    for added in
        join_all(paths.iter().map(|it| writer.add_topic(it.as_str(), TopicType::Int64))).await
    {
        added.unwrap();
    }
    let (mut page, _) = Page::log_in(address, None).await;
    let select = |(path, number): (&String, usize)| {
        let select = json!({ "scope": path, "selector": path, "select": true });
        json!({ "n": number, "command": { "select": select } })
    };
    page.send(&paths.iter().zip(1..).map(select).collect::<Vec<_>>()).await;
    let (mut announced, mut items) = (0, 0);
    while announced < SCOPES || items < SCOPES {
        let line = page.next().await.unwrap();
        assert!(line.get("reset").is_none(), "{line}");
        items += usize::from(line.get("item").is_some());
        if let Some(initial) = line.get("initial") {
            announced += 1;
            assert_eq!(initial["request"], announced);
        }
    }
    assert_eq!(items, SCOPES);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_control_client_changes_only_its_assignable_roles() {
    let node = Node::start().await;
    let admin = node.client().await;
    let rules = r#"add principal "control" "secret" ["CLIENT_CONTROL"]
        add principal "desk" "secret" ["CLIENT"]"#;
    apply(&admin, rules).await;
    let control = node.client_with(|config| config.password("control", "secret")).await;
    let desk = node.client_with(|config| config.password("desk", "secret")).await;
    let change = async |add: &[&str], remove: &[&str]| {
        let change = SessionChange {
            add_roles: add.iter().copied().map(str::to_owned).collect(),
            remove_roles: remove.iter().copied().map(str::to_owned).collect(),
            ..SessionChange::default()
        };
        let desks = control.sessions_where("$Principal is 'desk'").await.unwrap();
        control.control_sessions(&desks, &SessionControl::Change(change)).await
    };
    let refused = change(&["VIP"], &[]).await.unwrap_err().to_string();
    assert!(refused.contains(r#"set "R" assignable roles ["VIP"]"#), "{refused}");
    let rule = r#"set "CLIENT_CONTROL" assignable roles ["VIP"]"#;
    apply(&admin, rule).await;
    assert!(admin.security_rules(None).await.unwrap().script.contains(rule));
    assert_eq!(change(&["VIP"], &[]).await.unwrap(), 1);
    assert_eq!(desk.session_info().await.unwrap().roles, ["CLIENT", "VIP"]);
    for (add, remove) in [(&["ADMINISTRATOR"][..], &["VIP"][..]), (&[], &["CLIENT"])] {
        let refused = change(add, remove).await.unwrap_err();
        assert_eq!(refused.code(), Some(ErrorCode::PermissionDenied));
    }
    assert_eq!(change(&[], &["VIP"]).await.unwrap(), 1);
    assert_eq!(desk.session_info().await.unwrap().roles, ["CLIENT"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn usage_names_the_session_that_writes_most() {
    let node = Node::start().await;
    let (writer, operator) = (node.client().await, node.client().await);
    writer.add_topic("a", TopicType::String).await.unwrap();
    let writing = async {
        for number in 0_u64.. {
            writer.set("a", Value::String(&format!("{number:500}"))).await.unwrap();
        }
    };
    // One slow flush can outlast a sample, which then has no writer.
    let sampling = async {
        loop {
            let usage = operator.usage().await.unwrap();
            if usage.contains("session_updates_per_second") {
                return usage;
            }
        }
    };
    let usage = tokio::select! {
        usage = soon(sampling) => usage,
        () = writing => unreachable!(),
    };
    let rows: Vec<serde_json::Value> = serde_json::from_str(&usage).unwrap();
    let first = |resource: &str| rows.iter().find(|row| row["resource"] == resource).unwrap();
    let rate = |resource: &str| first(resource)["used"].as_u64().unwrap();
    assert_eq!(first("session_updates_per_second")["session"], writer.session().to_string());
    assert_eq!(first("updates_per_second")["principal"], "admin");
    assert_eq!(rate("updates_per_second"), rate("session_updates_per_second"));
    assert!(
        (250..1_000).contains(&(rate("bytes_per_second") / rate("updates_per_second"))),
        "{usage}"
    );
}
