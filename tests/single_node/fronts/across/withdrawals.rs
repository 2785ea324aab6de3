//! Withdrawing a credential ends what it has opened, on every front, and nothing else.
#![expect(clippy::indexing_slicing, reason = "a field that a JSON value lacks is null")]

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use quorate::client::{
    Allowance, Client, ClientConfig, ConnectFailed, Credentials, ErrorCode, RevocationAction,
    ScriptOptions,
};
use quorate::domain::security::script::{Statement, quoted};
use quorate::transport::certificate::{Pem, make_ca, make_client};
use quorate::transport::tls::Identity;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, BufReader};
use tokio::net::TcpStream;

use crate::fronts::mqtt::device::{Device, FIVE, Login, serve_mqtt};
use crate::fronts::web_rest::{Web, head};
use crate::fronts::web_socket::Page;
use crate::harness::{Node, soon};

const HOUR: Duration = Duration::from_secs(3_600);
const ADD_ANN: &str = "add principal \"ann\" \"secret\" [\"CLIENT\"]";
const ADD_SHOP: &str =
    "add principal \"shop\" \"secret\" [\"BACKEND\"]\nset \"BACKEND\" ticket roles [\"CLIENT\"]";
const FOR_USER: &str = r#"{"user":"ann","roles":["CLIENT"],"valid_ms":600000}"#;

/// A node with its administrator and its web port.
struct Scene {
    node: Node,
    admin: Client,
    web: Web,
}

impl Scene {
    async fn with(script: &str) -> Self {
        let node = Node::start().await;
        let scene = Self { admin: node.client().await, web: Web::of(&node).await, node };
        scene.apply(script).await;
        scene
    }

    async fn apply(&self, script: &str) {
        soon(self.admin.change_security(script, ScriptOptions::default())).await.unwrap();
    }

    /// Each step is a script, or `revoke NAME` for `quorate security revoke`.
    async fn withdraw(&self, steps: &[&str]) {
        for step in steps {
            match step.strip_prefix("revoke ") {
                Some(name) => {
                    soon(self.admin.revoke_logins(name, RevocationAction::Revoke)).await.unwrap()
                }
                None => self.apply(step).await,
            }
        }
    }

    async fn token(&self, principal: &str) -> String {
        soon(self.admin.add_token(principal, HOUR)).await.unwrap().token
    }

    fn token_hashes(&self) -> Vec<String> {
        let view = self.node.replication.view();
        view.configuration()
            .security()
            .store()
            .expired_tokens(u64::MAX)
            .map(str::to_owned)
            .collect()
    }

    async fn ticket(&self, header: &str, body: &str) -> String {
        let answer = self.web.ask_with("POST /v1/tickets", &[header], body).await;
        answer.json()["ticket"].as_str().unwrap().to_owned()
    }

    async fn page(&self, credentials: Value) -> Page {
        let mut page = Page::open(self.web.0).await;
        page.send(&[json!({ "hello": { "version": 1, "credentials": credentials } })]).await;
        page.next_with("welcome").await;
        page
    }

    /// The status of a request for an event stream, and its body.
    async fn stream(&self, query: &str, header: &str) -> (u16, BufReader<TcpStream>) {
        let mut stream =
            self.web.send(&format!("GET /v1/events?select=a{query}"), &[header], "").await;
        (soon(head(&mut stream)).await.0, stream)
    }

    async fn read(&self, header: &str) -> u16 {
        self.web.ask_with("GET /v1/topics/a", &[header], "").await.status
    }

    async fn certified(&self, pem: &Pem) -> Result<Client, ConnectFailed> {
        let showing = |mut config: ClientConfig| {
            config.credentials = Credentials::Certificate;
            config.identity(Identity::from_pem(&pem.certificate, &pem.key).unwrap())
        };
        self.node.try_client(showing).await
    }
}

fn basic(principal: &str) -> String {
    format!("Authorization: Basic {}", BASE64.encode(format!("{principal}:secret")))
}

fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}")
}

async fn ends(client: &Client) {
    soon(client.states().wait_for(|state| state.ended().is_some())).await.unwrap();
}

async fn stream_ends((status, mut stream): (u16, BufReader<TcpStream>)) {
    assert_eq!(status, 200);
    soon(stream.read_to_end(&mut Vec::new())).await.unwrap();
}

async fn page_ends(mut page: Page) {
    soon(page.next_with("close")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_or_removed_principal_loses_all_that_it_has_opened() {
    let at_once = format!("remove principal \"ann\"\n{ADD_ANN}");
    for steps in [&["revoke ann"][..], &["remove principal \"ann\"", ADD_ANN], &[at_once.as_str()]]
    {
        let scene = Scene::with(ADD_ANN).await;
        let (token, certificate) =
            (scene.token("ann").await, make_client(&scene.node.ca, "ann").unwrap());
        let login = scene
            .web
            .ask_with("POST /v1/login", &[], r#"{"principal":"ann","password":"secret"}"#)
            .await;
        let cookie = format!("Cookie: {}", login.header("set-cookie").split(';').next().unwrap());
        let clients = [
            scene.node.client_with(|config| config.password("ann", "secret")).await,
            scene.node.client_with(|config| config.token(token.clone())).await,
            scene.certified(&certificate).await.unwrap(),
        ];
        let mut device =
            Device::connect(serve_mqtt(&scene.node).await, Login { user: "ann", ..FIVE }).await;
        let page = scene.page(json!({ "ticket": scene.ticket(&basic("ann"), "").await })).await;
        let used = format!("&ticket={}", scene.ticket(&basic("ann"), "").await);
        let unused = format!("&ticket={}", scene.ticket(&basic("ann"), "").await);
        let streams = [scene.stream(&used, "").await, scene.stream("", &cookie).await];
        assert_eq!([scene.read(&bearer(&token)).await, scene.read(&cookie).await], [404; 2]);

        scene.withdraw(steps).await;
        for client in &clients {
            ends(client).await;
        }
        assert_eq!(device.disconnected().await, 0x98, "{steps:?}");
        page_ends(page).await;
        for stream in streams {
            stream_ends(stream).await;
        }
        assert_eq!(
            [scene.read(&bearer(&token)).await, scene.read(&cookie).await],
            [401; 2],
            "{steps:?}"
        );
        for ticket in [used, unused] {
            assert_ne!(scene.stream(&ticket, "").await.0, 200, "{steps:?}");
        }
        let refused = scene.certified(&certificate).await.map(drop).unwrap_err();
        assert!(
            matches!(refused, ConnectFailed::Refused { code: ErrorCode::CredentialsRevoked, .. }),
            "{refused}"
        );
        scene.certified(&make_client(&scene.node.ca, "ann").unwrap()).await.unwrap();
        scene.page(json!({ "ticket": scene.ticket(&basic("ann"), "").await })).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_users_of_a_backend_end_with_what_has_admitted_them() {
    let at_once = format!("remove principal \"shop\"\n{ADD_SHOP}");
    for (has_token, steps) in [
        (true, &["remove tokens of \"shop\""][..]),
        (false, &["revoke shop"]),
        (false, &["remove principal \"shop\"", ADD_SHOP]),
        (false, &[at_once.as_str()]),
    ] {
        let scene = Scene::with(ADD_SHOP).await;
        let header = if has_token { bearer(&scene.token("shop").await) } else { basic("shop") };
        let page = scene.page(json!({ "ticket": scene.ticket(&header, FOR_USER).await })).await;
        let used = format!("&ticket={}", scene.ticket(&header, FOR_USER).await);
        let unused = format!("&ticket={}", scene.ticket(&header, FOR_USER).await);
        let stream = scene.stream(&used, "").await;

        scene.withdraw(steps).await;
        for ticket in [unused, used] {
            assert_ne!(scene.stream(&ticket, "").await.0, 200, "{steps:?}");
        }
        let users = soon(scene.admin.sessions_where("$Principal is 'shop:ann'")).await.unwrap();
        assert!(users.is_empty(), "{steps:?}");
        page_ends(page).await;
        stream_ends(stream).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_is_removed_by_its_text_which_stays_out_of_the_history() {
    let scene = Scene::with(ADD_ANN).await;
    let token = scene.token("ann").await;
    let removal = Statement::RemoveToken(token.clone()).to_string();
    scene.apply(&removal).await;
    assert_eq!(scene.read(&bearer(&token)).await, 401);
    let refused =
        soon(scene.admin.change_security(&removal, ScriptOptions::default())).await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::InvalidScript));
    let history = soon(scene.admin.security_revisions()).await.unwrap();
    assert!(!format!("{refused} {history:?}").contains(&token));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_user_of_a_handler_can_be_blocked() {
    let scene = Scene::with("set authentication handlers [\"system\" \"staff\"]").await;
    let mut staff = soon(scene.admin.authenticator("staff")).await.unwrap();
    let allowing = async {
        while let Ok(request) = staff.next().await {
            request.allow(Allowance::default()).await.unwrap();
        }
    };
    let blocking = async {
        let log_in = || scene.node.try_client(|config| config.password("bob", "secret"));
        let bob = log_in().await.unwrap();
        soon(scene.admin.revoke_logins("bob", RevocationAction::Block)).await.unwrap();
        ends(&bob).await;
        log_in().await
    };
    let refused = tokio::select! {
        refused = blocking => refused,
        () = allowing => panic!("the handler has ended"),
    };
    let code = ErrorCode::CredentialsRevoked;
    assert!(
        matches!(refused, Err(ConnectFailed::Refused { code: it, .. }) if it == code),
        "{refused:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sessions_of_another_token_with_the_same_end_continue() {
    let scene = Scene::with(ADD_SHOP).await;
    let removed = scene.token("shop").await;
    let removal = Statement::RemoveToken(scene.token_hashes().remove(0)).to_string();
    let kept = scene.token("shop").await;
    for hash in scene.token_hashes() {
        let (principal, until_ms) = ("shop".to_owned(), 4_000_000_000_000);
        scene.apply(&Statement::AddToken { hash, principal, until_ms }.to_string()).await;
    }
    let mut opened = Vec::new();
    for token in [removed, kept] {
        let user =
            scene.page(json!({ "ticket": scene.ticket(&bearer(&token), FOR_USER).await })).await;
        opened.push((scene.node.client_with(|config| config.token(token)).await, user));
    }
    scene.apply(&removal).await;
    let (client, user) = opened.remove(0);
    ends(&client).await;
    page_ends(user).await;
    let (client, mut user) = opened.remove(0);
    soon(client.session_info()).await.unwrap();
    user.send(&[json!({ "r": 1, "read": { "query": "ping" } })]).await;
    assert_eq!(user.next_with("r").await.get("refused"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn devices_end_with_the_ca_that_has_signed_their_certificates() {
    let [old, new] = ["old", "new"].map(|name| make_ca(name).unwrap());
    let trust = |pem: &str| {
        format!("trust authority \"fleet\" certificate {} roles [\"CLIENT\"]", quoted(pem))
    };
    let scene =
        Scene::with(&trust(&[old.certificate.as_str(), new.certificate.as_str()].concat())).await;
    let of_old = scene.certified(&make_client(&old, "pump").unwrap()).await.unwrap();
    let of_new = scene.certified(&make_client(&new, "valve").unwrap()).await.unwrap();
    scene.apply(&trust(&new.certificate)).await;
    ends(&of_old).await;
    soon(of_new.session_info()).await.unwrap();

    scene.withdraw(&["revoke fleet:valve"]).await;
    ends(&of_new).await;
    let renewed = scene.certified(&make_client(&new, "valve").unwrap()).await.unwrap();
    scene.apply("remove authority \"fleet\"").await;
    ends(&renewed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn anonymous_sessions_end_when_they_are_no_longer_allowed() {
    let scene = Scene::with("allow anonymous connections []").await;
    let (page, stream) = (scene.page(json!("anonymous")).await, scene.stream("", "").await);
    assert_eq!(scene.read("").await, 404);
    soon(scene.admin.set_anonymous(false)).await.unwrap();
    page_ends(page).await;
    stream_ends(stream).await;
    assert_eq!(scene.read("").await, 401);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_on_a_principal_protects_its_certificates() {
    let keeper = "add principal \"keeper\" \"secret\" [\"ADMINISTRATOR\"]";
    let scene = Scene::with(keeper).await;
    let keeper = scene.node.client_with(|config| config.password("keeper", "secret")).await;
    let locked = format!("{ADD_ANN} locked by \"keeper\"");
    soon(keeper.change_security(&locked, ScriptOptions::default())).await.unwrap();
    let certificate = make_client(&scene.node.ca, "ann").unwrap();
    let refused =
        soon(scene.admin.revoke_logins("ann", RevocationAction::Revoke)).await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::PermissionDenied));
    scene.certified(&certificate).await.unwrap();
}
