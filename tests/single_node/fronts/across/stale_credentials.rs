//! Clients whose credentials have expired keep nobody of their address out: only wrong passwords are guesses.

use futures::future::join_all;
use quorate::client::{ClientConfig, Credentials};

use crate::fronts::web_rest::{ADMIN, Web, head};
use crate::harness::{Node, soon};

/// More than an address may guess passwords.
const CLIENTS: usize = 16;

/// Shows something that was valid once. The node refuses it.
async fn show_stale(node: &Node, web: Web, kind: &str) {
    let stale = "0".repeat(64);
    let cookie = format!("Cookie: quorate-{}={stale}", node.replication.member().cluster);
    let (request, header) = match kind {
        "bearer" => ("GET /v1/topics/a".to_owned(), format!("Authorization: Bearer {stale}")),
        "cookie" => ("GET /v1/topics/a".to_owned(), cookie),
        "drawing a ticket" => ("POST /v1/tickets".to_owned(), cookie),
        "events" => {
            ("GET /v1/events?select=a".to_owned(), format!("Authorization: Bearer {stale}"))
        }
        "ticket" => (format!("GET /v1/events?select=a&ticket={stale}"), String::new()),
        "token" => return refused(node, |config| with(config, Credentials::Token(stale))).await,
        "certificate" => {
            let identity = node.client_identity("gone");
            let config = |config| with(config, Credentials::Certificate).identity(identity);
            return refused(node, config).await;
        }
        other => panic!("{other} is no kind of credentials"),
    };
    let mut stream = web.send(&request, &[&header], "").await;
    assert_eq!(soon(head(&mut stream)).await.0, 401, "{kind}");
}

fn with(mut config: ClientConfig, credentials: Credentials) -> ClientConfig {
    config.credentials = credentials;
    config
}

async fn refused(node: &Node, change: impl FnOnce(ClientConfig) -> ClientConfig) {
    assert!(node.try_client(change).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_shows_what_has_expired_keeps_nobody_out() {
    let kinds =
        ["bearer", "cookie", "drawing a ticket", "events", "ticket", "token", "certificate"];
    for kind in kinds {
        let node = Node::start().await;
        let web = Web::of(&node).await;
        join_all((0..CLIENTS).map(|_| show_stale(&node, web, kind))).await;
        // Each on a connection of its own.
        for _ in 0..3 {
            let mut stream = web.send("GET /v1/topics/a", &[ADMIN], "").await;
            assert_eq!(soon(head(&mut stream)).await.0, 404, "{kind}");
            assert!(node.try_client(|config| config).await.is_ok(), "{kind}");
        }
    }
}
