//! Authentication handlers that are clients of any node: order, verdicts, deadlines.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::client::{
    Allowance, AttemptFailed, Authenticator, Client, ClientConfig, ConnectFailed, ConnectionState,
    Credentials, ErrorCode, Patience, ScriptOptions, SessionEnded,
};
use quorate::clock::Clock;
use quorate::supervisor::Supervisor;

use super::{Gateways, soon};
use crate::test_cluster::{PATIENCE, TestCluster, until};

/// A handler has 2 s to answer. The rest is for a busy machine.
const ANSWERED_WITHIN: Duration = Duration::from_millis(4_500);

/// Adds a principal that may serve as a handler, and another one, and names the handlers.
async fn prepare(cluster: &TestCluster, gateways: &Gateways, handlers: &str) {
    let admin = gateways.client(&["n1"]).await;
    let script = format!(
        "add principal \"helper\" \"helps\" [\"AUTHENTICATION_HANDLER\"]\n\
         add principal \"ann\" \"right\" [\"OPERATOR\"]\n\
         set authentication handlers [{handlers}]"
    );
    soon(admin.change_security(&script, ScriptOptions::default())).await.unwrap();
    cluster.settle().await;
}

/// One attempt to connect to a node.
async fn log_in(
    gateways: &Gateways,
    node: &str,
    principal: &str,
    password: &str,
) -> Result<Client, ErrorCode> {
    // A refusal that may pass is not tried again.
    let patience = Patience {
        connect: Duration::from_millis(1),
        attempt: Duration::from_secs(15),
        ..Patience::default()
    };
    let change = |config: ClientConfig| config.password(principal, password).patience(patience);
    gateways.client_with(&[node], change).await.map_err(|error| match &error {
        ConnectFailed::Refused { code, .. } => *code,
        ConnectFailed::TimedOut { failures } => {
            let code = failures.iter().find_map(AttemptFailed::code);
            code.unwrap_or_else(|| panic!("{error}"))
        }
        other => panic!("{other}"),
    })
}

/// Serves as a handler in a separate task. Gives the principals that it was asked about.
fn decide(supervisor: &Supervisor, mut authenticator: Authenticator) -> Arc<Mutex<Vec<String>>> {
    let asked = Arc::<Mutex<Vec<String>>>::default();
    let seen = Arc::clone(&asked);
    supervisor.spawn("handler", async move {
        while let Ok(request) = authenticator.next().await {
            seen.lock().unwrap().push(request.principal().to_owned());
            let right = request.password() == Some("known to the handler");
            let decided = match request.principal() {
                "short" => {
                    let valid_ms = Some(1_000);
                    request.allow(Allowance { valid_ms, ..Allowance::default() }).await
                }
                "bob" if right => {
                    let roles = vec!["OPERATOR".to_owned()];
                    let properties = BTreeMap::from([("team".to_owned(), "blue".to_owned())]);
                    request.allow(Allowance { roles, properties, valid_ms: None }).await
                }
                "bob" => request.deny("wrong password").await,
                "silent" => {
                    drop(request);
                    Ok(true)
                }
                _ => request.abstain().await,
            };
            assert_eq!(decided, Ok(true));
        }
    });
    asked
}

/// Point 27 of the conformance list.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_27_a_wrong_password_denies_and_later_handlers_decide_on_unknown_principals() {
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    prepare(&cluster, &gateways, "\"system\" \"staff\"").await;
    // Nobody serves as the handler yet.
    let unknown = log_in(&gateways, "n3", "bob", "known to the handler").await;
    assert_eq!(unknown.unwrap_err(), ErrorCode::Deadline);
    let ann = log_in(&gateways, "n1", "ann", "right").await.unwrap();
    let refused = soon(ann.authenticator("staff")).await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::PermissionDenied));

    let helper = log_in(&gateways, "n2", "helper", "helps").await.unwrap();
    let supervisor = Supervisor::new("handlers");
    let asked = decide(&supervisor, soon(helper.authenticator("staff")).await.unwrap());
    cluster.settle().await;
    for node in ["n1", "n2", "n3"] {
        let wrong = log_in(&gateways, node, "ann", "wrong").await.unwrap_err();
        assert_eq!(wrong, ErrorCode::BadCredentials, "{node}");
        log_in(&gateways, node, "ann", "right").await.unwrap();
        assert_eq!(*asked.lock().unwrap(), [""; 0], "{node}");

        let bob = log_in(&gateways, node, "bob", "known to the handler").await.unwrap();
        let info = soon(bob.session_info()).await.unwrap();
        assert_eq!(
            (&*info.principal, &info.roles[..]),
            ("bob", &["OPERATOR"].map(String::from)[..])
        );
        assert_eq!(info.properties["team"], "blue");
        for principal in ["bob", "nobody"] {
            let refused = log_in(&gateways, node, principal, "x").await.unwrap_err();
            assert_eq!(refused, ErrorCode::BadCredentials, "{node}");
        }
        assert_eq!(std::mem::take(&mut *asked.lock().unwrap()), ["bob", "bob", "nobody"], "{node}");
    }

    // New credentials change an open session, and wrong ones leave it as it is.
    let password = |principal: &str, password: &str| Credentials::Password {
        principal: principal.to_owned(),
        password: password.to_owned(),
    };
    let refused = soon(ann.reauthenticate(password("bob", "x"))).await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::BadCredentials));
    assert_eq!(soon(ann.session_info()).await.unwrap().principal, "ann");
    soon(ann.reauthenticate(password("bob", "known to the handler"))).await.unwrap();
    let info = soon(ann.session_info()).await.unwrap();
    assert_eq!((&*info.principal, &*info.properties["team"]), ("bob", "blue"));
    assert_eq!(info.properties["$Principal"], "bob");

    // What the handler allows for a while ends then.
    let (opened, short) =
        (Clock::system().now(), log_in(&gateways, "n3", "short", "x").await.unwrap());
    let mut states = short.states();
    let ended = soon(states.wait_for(|state| matches!(state, ConnectionState::Ended(_)))).await;
    let ended = ended.unwrap().ended().unwrap();
    let SessionEnded::ByCluster { code, .. } = &*ended else { panic!("{ended}") };
    assert_eq!(*code, ErrorCode::CredentialsExpired);
    let lasted = Clock::system().since(opened);
    assert!(lasted >= Duration::from_secs(1) && lasted < Duration::from_secs(10), "{lasted:?}");

    // One that does not answer abstains.
    let opened = Clock::system().now();
    let silent = log_in(&gateways, "n1", "silent", "x").await.unwrap_err();
    assert_eq!(silent, ErrorCode::Deadline);
    assert!(Clock::system().since(opened) < ANSWERED_WITHIN, "{:?}", Clock::system().since(opened));
    helper.close().await;
    assert!(supervisor.stop(PATIENCE).await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_ins_end_in_time_while_the_node_of_their_handler_dies() {
    let mut cluster = TestCluster::new(3, &["n1", "n2", "n3"]);
    cluster.start_all().await;
    let leader = cluster.leader().await;
    // Not the leader, so that only the handler is missing.
    let names = ["n1", "n2", "n3"];
    let [dying, other] = names.iter().filter(|name| **name != leader).collect::<Vec<_>>()[..]
    else {
        panic!()
    };
    // Its runtime ends without a word to anybody.
    let own = cluster.restart_apart(dying).await;
    let running = cluster.up.remove(*dying).unwrap();
    let rest = std::mem::take(&mut cluster.up);
    cluster.up.insert((*dying).to_owned(), running);
    let dying_gateway = {
        let _own = own.enter();
        Gateways::open(&cluster)
    };
    let running = std::mem::replace(&mut cluster.up, rest).remove(*dying).unwrap();
    let gateways = Gateways::open(&cluster);
    let admin = gateways.client(&[&leader]).await;
    let script = "add principal \"helper\" \"helps\" [\"AUTHENTICATION_HANDLER\"]\n\
                  add principal \"ann\" \"right\" []\n\
                  set authentication handlers [\"staff\" \"system\"]";
    soon(admin.change_security(script, ScriptOptions::default())).await.unwrap();
    let changed = || running.node.view().configuration().security().store().handlers().len() == 2;
    until("the node of the handler knows the rules", changed).await;
    let lost = log_in(&dying_gateway, dying, "helper", "helps").await.unwrap();
    let supervisor = Supervisor::new("handlers");
    let asked = decide(&supervisor, soon(lost.authenticator("staff")).await.unwrap());
    cluster.settle().await;
    for principal in ["bob", "ann"] {
        let password = if principal == "bob" { "known to the handler" } else { "right" };
        log_in(&gateways, &leader, principal, password).await.unwrap();
    }
    assert_eq!(*asked.lock().unwrap(), ["bob", "ann"]);

    own.shutdown_background();
    // Until the cluster detaches the handler's session.
    let attempts = (0..8).map(|attempt| {
        let (gateways, leader) = (&gateways, &leader);
        async move {
            tokio::time::sleep(attempt * Duration::from_millis(250)).await;
            let begun = Clock::system().now();
            let (ann, bob) = tokio::join!(
                log_in(gateways, leader, "ann", "right"),
                log_in(gateways, other, "bob", "known to the handler"),
            );
            assert!(ann.is_ok(), "the next handler decides");
            (bob.unwrap_err(), Clock::system().since(begun))
        }
    });
    let ended = soon(futures::future::join_all(attempts)).await;
    assert!(ended.iter().all(|(_, took)| *took < ANSWERED_WITHIN), "{ended:?}");
    assert_eq!(ended[0].0, ErrorCode::Deadline, "the handler was asked: {ended:?}");
    let node = cluster.node(other);
    let is_served = || node.view().sessions().locks().get("authenticator:staff").is_some();
    until("nobody serves as the handler", || !is_served()).await;
    let refused = log_in(&gateways, other, "bob", "known to the handler").await.unwrap_err();
    assert_eq!(refused, ErrorCode::Deadline, "an absent handler has denied nothing");

    // Another session serves as the handler, and one that waits takes its place at once.
    let helper = log_in(&gateways, other, "helper", "helps").await.unwrap();
    decide(&supervisor, soon(helper.authenticator("staff")).await.unwrap());
    let standby = log_in(&gateways, &leader, "helper", "helps").await.unwrap();
    let waiting = standby.clone();
    let serving = Supervisor::new("standby");
    serving.spawn("standby", async move {
        let mut authenticator = waiting.authenticator("staff").await.unwrap();
        while let Ok(request) = authenticator.next().await {
            request.allow(Allowance::default()).await.unwrap();
        }
    });
    cluster.settle().await;
    log_in(&gateways, &leader, "bob", "known to the handler").await.unwrap();
    let waits = || {
        let view = cluster.node(&leader).view();
        view.sessions()
            .locks()
            .get("authenticator:staff")
            .is_some_and(|lock| !lock.waiting.is_empty())
    };
    until("the standby waits", waits).await;
    soon(helper.close()).await;
    log_in(&gateways, other, "anybody", "x").await.unwrap();
    soon(standby.close()).await;
    soon(lost.close()).await;
    drop((running, dying_gateway));
    assert!(supervisor.stop(PATIENCE).await.is_empty());
    assert!(serving.stop(PATIENCE).await.is_empty());
}

/// Serves as an instance that records its node in each session, and takes a token for the name of its owner.
fn decide_as_instance(supervisor: &Supervisor, mut instance: Authenticator, node: &'static str) {
    supervisor.spawn("instance", async move {
        while let Ok(request) = instance.next().await {
            let proposed = request.properties().get("device").cloned().unwrap_or_default();
            let properties = [("asked".to_owned(), format!("{node} {proposed}"))].into();
            let allowance = Allowance { properties, ..Allowance::default() };
            let token = request.token().map(str::to_owned);
            let _is_in_time = match token.as_deref() {
                Some("expired") => request.deny("it is too old").await,
                Some("nameless") | None => request.allow(allowance).await,
                Some(owner) => request.allow_as(owner, allowance).await,
            };
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instances_serve_together_and_decide_on_unclaimed_tokens() {
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    prepare(&cluster, &gateways, "\"system\" \"staff\"").await;
    let with_token = async |node: &str, token: &str| {
        let change = |mut config: ClientConfig| {
            config.credentials = Credentials::Token(token.to_owned());
            config.properties.insert("device".to_owned(), "phone".to_owned());
            config
        };
        gateways.client_with(&[node], change).await
    };
    let with_password = async |node: &str, principal: &str, password: &str| {
        gateways.client_with(&[node], |config| config.password(principal, password)).await
    };
    let is_refused = async |token: &str| {
        let refused = with_token("n1", token).await;
        matches!(refused, Err(ConnectFailed::Refused { code: ErrorCode::BadCredentials, .. }))
    };
    // A sole handler would take a token for an anonymous client. This one never answers, and is not waited for.
    let sole = with_password("n1", "helper", "helps").await.unwrap();
    let silent = soon(sole.authenticator("staff")).await.unwrap();
    assert!(is_refused("bob").await);
    drop(silent);
    soon(sole.close()).await;

    let (supervisor, mut helpers) = (Supervisor::new("handlers"), Vec::new());
    for node in ["n1", "n2"] {
        let helper = with_password(node, "helper", "helps").await.unwrap();
        let instance = soon(helper.authenticator_instance("staff")).await.unwrap();
        decide_as_instance(&supervisor, instance, node);
        helpers.push(helper);
    }
    cluster.settle().await;
    let asked = async |node: &str| {
        let bob = with_token(node, "bob").await.unwrap();
        let info = soon(bob.session_info()).await.unwrap();
        assert_eq!(info.principal, "bob");
        info.properties["asked"].clone()
    };
    for _ in 0..4 {
        assert_eq!([asked("n1").await, asked("n2").await], ["n1 phone", "n2 phone"]);
    }
    assert!(asked("n3").await.ends_with(" phone"));
    with_password("n3", "bob", "any").await.unwrap();
    // The instances allow every password, but not for the name of an issuer's user.
    let admin = gateways.client(&["n1"]).await;
    let issuer = r#"trust issuer "corp" url "https://id.example" audience "a" roles ["USER"] keys "{\"keys\":[{\"kty\":\"OKP\",\"crv\":\"Ed25519\",\"x\":\"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo\"}]}""#;
    soon(admin.change_security(issuer, ScriptOptions::default())).await.unwrap();
    let refused = with_password("n1", "corp:ann", "any").await;
    assert!(matches!(refused, Err(ConnectFailed::Refused { code: ErrorCode::BadCredentials, .. })));
    // Nor for the name of a backend's user. Other names with a colon remain theirs.
    let backend =
        "add principal \"shop\" \"secret\" [\"BACKEND\"]\nset \"BACKEND\" ticket roles [\"USER\"]";
    soon(admin.change_security(backend, ScriptOptions::default())).await.unwrap();
    cluster.settle().await;
    let refused = with_password("n1", "shop:ann", "any").await;
    assert!(matches!(refused, Err(ConnectFailed::Refused { code: ErrorCode::BadCredentials, .. })));
    with_token("n1", "urn:ann").await.unwrap();
    for token in ["admin", "nameless", "corp:ann", "shop:ann"].into_iter().chain(["expired"; 9]) {
        assert!(is_refused(token).await, "{token}");
    }

    soon(helpers.remove(0).close()).await;
    assert_eq!(asked("n1").await, "n2 phone");
    soon(helpers.remove(0).close()).await;
    assert!(supervisor.stop(PATIENCE).await.is_empty());
}
