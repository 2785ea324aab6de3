//! Who may do what, changed on one node and in force on all.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate::client::{
    Client, ClientConfig, ErrorCode, Event, EventStream, PermissionQuestion, ReadLevel,
    ReadOptions, RequestError, ScriptOptions, SessionChange, SessionControl, UnsubscribeReason,
    Value,
};
use quorate::domain::topic::specification::TopicType;
use quorate::protocol::read::Fetch;
use quorate_storage::disk::{FaultyDisk, RealDisk};
use quorate_test_support::ports::ReservedPort;

use super::{Gateways, soon};
use crate::test_cluster::TestCluster;

const ANN: &str = "add principal \"ann\" \"secret\" [\"TOPIC_CONTROL\"]\n";

async fn apply(client: &Client, script: &str) -> Result<u64, RequestError> {
    soon(client.change_security(script, ScriptOptions::default())).await
}

fn code_of<T: std::fmt::Debug>(result: Result<T, RequestError>) -> Option<ErrorCode> {
    result.unwrap_err().code()
}

fn ann(config: ClientConfig) -> ClientConfig {
    config.password("ann", "secret")
}

/// Reads events until the stream knows exactly these topics; gives why the last one left.
async fn sees(
    events: &mut EventStream,
    known: &mut BTreeMap<String, i64>,
    wanted: &[(&str, i64)],
) -> Option<UnsubscribeReason> {
    let wanted: BTreeMap<_, _> =
        wanted.iter().map(|(path, value)| ((*path).to_owned(), *value)).collect();
    let mut left = None;
    while *known != wanted {
        match soon(events.next()).await.unwrap() {
            Event::Value { topic, value: Some(bytes), .. } => {
                let value = Value::of_type(TopicType::Int64, Some(&bytes));
                let Some(Value::Int64(value)) = value else { panic!("{bytes:?}") };
                known.insert(topic.path.to_string(), value);
            }
            Event::Unsubscribed { topic, reason, .. } => {
                left = Some(reason);
                known.remove(topic.path.as_str());
            }
            Event::Reset { .. } => known.clear(),
            _ => {}
        }
    }
    left
}

/// Point 26 of the reference: scripts are transactions of the whole cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_26_a_script_with_a_bad_line_changes_nothing_on_any_node() {
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let mut script: String = (1..7).map(|line| format!("isolate path \"p/{line}\"\n")).collect();
    script.push_str("isolate path p/7\nisolate path \"p/8\"\n");
    let mut clients = Vec::new();
    for node in ["n1", "n2", "n3"] {
        clients.push(gateways.client(&[node]).await);
    }
    for client in &clients {
        let refused = apply(client, &script).await.unwrap_err();
        assert_eq!(refused.code(), Some(ErrorCode::InvalidScript));
        assert!(refused.to_string().contains("line 7, column 15"), "{refused}");
    }
    for client in &clients {
        soon(client.ping(ReadLevel::Linearizable)).await.unwrap();
        let rules = soon(client.security_rules(None)).await.unwrap();
        assert!(rules.version == 0 && !rules.script.contains("isolate"), "{rules:?}");
    }
    // The same without that line is in force everywhere.
    let good = script.replace("isolate path p/7\n", "");
    assert_eq!(apply(&clients[1], &good).await.unwrap(), 1);
    for client in &clients {
        soon(client.ping(ReadLevel::Linearizable)).await.unwrap();
        let rules = soon(client.security_rules(None)).await.unwrap();
        assert_eq!((rules.version, rules.script.matches("isolate").count()), (1, 7));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_two_operators_that_write_at_once_gets_a_conflict() {
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let (one, other) = (gateways.client(&["n1"]).await, gateways.client(&["n3"]).await);
    let expecting = ScriptOptions { expected: Some(0), ..ScriptOptions::default() };
    let (first, second) = tokio::join!(
        soon(one.change_security("isolate path \"a\"", expecting)),
        soon(other.change_security("isolate path \"b\"", expecting)),
    );
    let (won, lost) = if first.is_ok() { (first, second) } else { (second, first) };
    assert_eq!(won.unwrap(), 1);
    let lost = lost.unwrap_err();
    assert_eq!(lost.code(), Some(ErrorCode::ConfigurationConflict));
    assert!(lost.to_string().contains("it has version 1 now, made by admin"), "{lost}");
    // Who names no version gets a turn.
    let (first, second) =
        tokio::join!(apply(&one, "isolate path \"c\""), apply(&other, "isolate path \"d\""),);
    let mut versions = [first.unwrap(), second.unwrap()];
    versions.sort_unstable();
    assert_eq!(versions, [2, 3]);

    // An earlier version comes back as a new one.
    let before = soon(one.security_rules(Some(1))).await.unwrap();
    let replaces = ScriptOptions { replaces: true, ..ScriptOptions::default() };
    assert_eq!(soon(one.change_security(&before.script, replaces)).await.unwrap(), 4);
    let now = soon(one.security_rules(None)).await.unwrap();
    assert_eq!(now.script, before.script);
    let revisions = soon(one.security_revisions()).await.unwrap();
    let versions: Vec<_> = revisions.iter().map(|one| (one.version, one.replaces)).collect();
    assert_eq!(versions, [(1, false), (2, false), (3, false), (4, true)]);
    // A configuration that nobody could change again is refused.
    let refused = soon(one.change_security("deny anonymous connections", replaces)).await;
    assert_eq!(code_of(refused), Some(ErrorCode::InvalidScript));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_sessions_follow_the_rules_on_every_node() {
    let mut cluster = TestCluster::three().await;
    cluster.settle().await;
    let mut gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n1"]).await;
    apply(&admin, ANN).await.unwrap();
    for (path, value) in [("open", 1), ("secret/1", 2), ("secret/own", 3)] {
        soon(admin.add_topic(path, TopicType::Int64)).await.unwrap();
        soon(admin.set(path, Value::Int64(value))).await.unwrap();
    }
    let client = gateways.client_with(&["n2", "n3"], ann).await.unwrap();
    let mut events = soon(client.subscribe("?.*//")).await.unwrap();
    let mut known = BTreeMap::new();
    sees(&mut events, &mut known, &[("open", 1), ("secret/1", 2), ("secret/own", 3)]).await;

    let rules = "set \"CLIENT\" path \"secret\" permissions []\n\
                 set \"ADMINISTRATOR\" path \"secret\" permissions [UPDATE_TOPIC]\n\
                 set \"TOPIC_CONTROL\" path \"secret/own\" permissions [READ_TOPIC UPDATE_TOPIC]";
    apply(&admin, rules).await.unwrap();
    let left = sees(&mut events, &mut known, &[("open", 1), ("secret/own", 3)]).await;
    assert_eq!(left, Some(UnsubscribeReason::Authorization));
    soon(admin.set("secret/1", Value::Int64(20))).await.unwrap();
    soon(admin.set("secret/own", Value::Int64(30))).await.unwrap();
    sees(&mut events, &mut known, &[("open", 1), ("secret/own", 30)]).await;

    // What it may not read is not in a fetch, and what it may not write is refused.
    let fetch = Fetch { selector: "?.*//".into(), ..Fetch::default() };
    let fetched = soon(client.fetch(fetch, ReadOptions::default())).await.unwrap();
    let paths: Vec<_> = fetched.topics.iter().map(|topic| topic.path.to_string()).collect();
    assert_eq!(paths, ["open", "secret/own"]);
    let denied = Some(ErrorCode::PermissionDenied);
    assert_eq!(code_of(soon(client.set("secret/1", Value::Int64(5))).await), denied);
    soon(client.set("secret/own", Value::Int64(31))).await.unwrap();
    soon(client.set("open", Value::Int64(10))).await.unwrap();
    assert_eq!(code_of(soon(client.subscribe("?secret//")).await), denied);
    // A removal leaves out what it may not remove.
    assert_eq!(soon(client.remove("?.*//")).await.unwrap(), 1);
    sees(&mut events, &mut known, &[("secret/own", 31)]).await;

    // The next node knows the same.
    let node = "n2";
    gateways.close(node).await;
    cluster.stop(node).await;
    soon(admin.set("secret/1", Value::Int64(21))).await.unwrap();
    soon(admin.set("secret/own", Value::Int64(32))).await.unwrap();
    sees(&mut events, &mut known, &[("secret/own", 32)]).await;
    assert_eq!(code_of(soon(client.set("secret/1", Value::Int64(5))).await), denied);

    apply(&admin, "remove \"CLIENT\" permissions for path \"secret\"").await.unwrap();
    sees(&mut events, &mut known, &[("secret/1", 21), ("secret/own", 32)]).await;
    let question = PermissionQuestion {
        principal: "ann".into(),
        permission: "update_topic".into(),
        path: Some("secret/own/x".into()),
    };
    let decision = soon(admin.decide(question)).await.unwrap();
    assert!(decision.permitted && decision.rule.starts_with("secret/own is the nearest"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_waits_for_audit_records_gets_none_after_the_right_was_revoked() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.start_all().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n1"]).await;
    apply(&admin, "add principal \"ann\" \"secret\" [\"OPERATOR\"]").await.unwrap();
    let client = gateways.client_with(&["n1"], ann).await.unwrap();
    let mut after = 0;
    while let Some(newest) = soon(client.audit(after, 0)).await.unwrap().last() {
        after = newest.number;
    }
    // The next record is that of the change itself.
    let (waited, revoked) = tokio::join!(
        soon(client.audit(after, 5_000)),
        apply(&admin, "set \"OPERATOR\" permissions []"),
    );
    revoked.unwrap();
    assert_eq!(code_of(waited), Some(ErrorCode::PermissionDenied));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_is_void_if_the_right_to_it_was_revoked_before_it_in_the_log() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    let disk = FaultyDisk::new(Arc::new(RealDisk));
    cluster.disks.insert("n1".to_owned(), disk.clone());
    cluster.start_all().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let (admin, operator) = (gateways.client(&["n1"]).await, gateways.client(&["n1"]).await);
    let remove_roles = vec!["ADMINISTRATOR".to_owned()];
    let revoke = SessionControl::Change(SessionChange { remove_roles, ..SessionChange::default() });
    let sessions = [operator.session()];

    // While this is being flushed the node still knows the former roles, and what follows waits.
    let flush = disk.hold_flush_in("log");
    let mut revoking = std::pin::pin!(admin.control_sessions(&sessions, &revoke));
    assert!(tokio::time::timeout(Duration::from_millis(200), &mut revoking).await.is_err());
    assert!(flush.has_begun());
    let mut changing = std::pin::pin!(apply(&operator, "isolate path \"a\""));
    // Long enough for the node to permit it.
    assert!(tokio::time::timeout(Duration::from_millis(500), &mut changing).await.is_err());
    drop(flush);
    assert_eq!(soon(revoking).await, Ok(1));
    // On a busy machine the node may have received it only now, and know the new roles.
    let refused = code_of(changing.await);
    let expected = [ErrorCode::StaleRoles, ErrorCode::PermissionDenied].map(Some);
    assert!(expected.contains(&refused), "{refused:?}");
    assert_eq!(soon(admin.security_rules(None)).await.unwrap().version, 0);
}

/// Ways to end a session's access to the branch `secret`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Revocation {
    Rule,
    Role,
    Close,
}

/// Values and paths that a stream delivers, until it ends or has delivered the topic `end` and the end of two others.
async fn delivered(events: &mut EventStream) -> Vec<String> {
    let mut lines = Vec::new();
    while let Some(event) = soon(events.next()).await {
        lines.push(match event {
            Event::Value { topic, value: Some(bytes), initial: false, .. } => {
                let value = Value::of_type(TopicType::Int64, Some(&bytes));
                let Some(Value::Int64(value)) = value else { panic!("{bytes:?}") };
                format!("{} = {value}", topic.path)
            }
            Event::Subscribed { topic, .. } | Event::Added { topic, .. } => {
                format!("+ {}", topic.path)
            }
            Event::Unsubscribed { topic, .. }
            | Event::Removed { topic, .. }
            | Event::Deselected { topic, .. } => format!("- {}", topic.path),
            _ => continue,
        });
        if lines.iter().filter(|line| *line == "+ end" || line.starts_with('-')).count() == 3 {
            break;
        }
    }
    lines
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_that_follows_a_revocation_in_the_log_is_delivered() {
    for revocation in [Revocation::Rule, Revocation::Role, Revocation::Close] {
        let mut cluster = TestCluster::new(1, &["n1"]);
        let disk = FaultyDisk::new(Arc::new(RealDisk));
        cluster.disks.insert("n1".to_owned(), disk.clone());
        cluster.start_all().await;
        cluster.settle().await;
        let gateways = Gateways::open(&cluster);
        let admin = gateways.client(&["n1"]).await;
        let rules = "add principal \"ann\" \"secret\" [\"CLIENT\" \"INSIDER\"]\n\
                     set \"CLIENT\" path \"secret\" permissions []\n\
                     set \"ADMINISTRATOR\" path \"secret\" permissions [UPDATE_TOPIC MODIFY_TOPIC]\n\
                     set \"INSIDER\" path \"secret\" permissions [READ_TOPIC]";
        apply(&admin, rules).await.unwrap();
        for path in ["open", "secret/a", "secret/b"] {
            soon(admin.add_topic(path, TopicType::Int64)).await.unwrap();
        }
        let client = gateways.client_with(&["n1"], ann).await.unwrap();
        let mut values = soon(client.subscribe("?.*//")).await.unwrap();
        let mut paths = soon(client.listen("?.*//")).await.unwrap();
        while !matches!(soon(values.next()).await.unwrap(), Event::Current { .. }) {}
        for _ in 0..3 {
            while !matches!(soon(paths.next()).await.unwrap(), Event::Selected { .. }) {}
        }
        let sessions = [client.session()];
        let remove_roles = vec!["INSIDER".to_owned()];
        let role = SessionControl::Change(SessionChange { remove_roles, ..Default::default() });
        let revoke = async {
            match revocation {
                Revocation::Rule => {
                    apply(&admin, "set \"INSIDER\" path \"secret\" permissions []").await
                }
                Revocation::Role => admin.control_sessions(&sessions, &role).await,
                Revocation::Close => {
                    admin.control_sessions(&sessions, &SessionControl::Close).await
                }
            }
        };

        // All of it waits for one flush, and is applied at once.
        let flush = disk.hold_flush_in("log");
        let turn = |number: u64| tokio::time::sleep(Duration::from_millis(number * 150));
        let set = |number, path, value| {
            let admin = &admin;
            async move {
                turn(number).await;
                admin.set(path, Value::Int64(value)).await.unwrap();
            }
        };
        let all = async {
            tokio::join!(
                set(0, "open", 1),
                set(1, "secret/a", 1),
                async { (turn(2).await, revoke.await.unwrap()) },
                set(5, "secret/a", 2),
                set(6, "open", 2),
                async { (turn(7).await, admin.remove(">secret/b").await.unwrap()) },
                async {
                    (turn(8).await, admin.add_topic("secret/c", TopicType::Int64).await.unwrap())
                },
                async { (turn(9).await, drop(flush)) },
            )
        };
        soon(Box::pin(all)).await;
        soon(admin.add_topic("end", TopicType::Int64)).await.unwrap();

        let (values, paths) = (delivered(&mut values).await, delivered(&mut paths).await);
        if revocation == Revocation::Close {
            let before = ["open = 1", "secret/a = 1"];
            assert!(values.iter().all(|line| before.contains(&line.as_str())), "{values:?}");
            assert_eq!(paths, [""; 0]);
            continue;
        }
        // The ends come at the newest entry, which may be that of `end`.
        let split = |lines: Vec<String>| -> (Vec<_>, Vec<_>) {
            let (mut ends, others): (Vec<_>, _) =
                lines.into_iter().partition(|line| line.starts_with('-'));
            ends.sort();
            (ends, others)
        };
        let ((values_ends, values), (paths_ends, paths)) = (split(values), split(paths));
        assert_eq!(values, ["open = 1", "secret/a = 1", "open = 2", "+ end"], "{revocation:?}");
        assert_eq!(paths, ["+ end"], "{revocation:?}");
        assert_eq!([values_ends, paths_ends], [["- secret/a", "- secret/b"]; 2], "{revocation:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_open_sessions_on_every_node_until_they_are_revoked() {
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n1"]).await;
    let made = soon(admin.add_token("ann", Duration::from_secs(60))).await;
    assert_eq!(code_of(made), Some(ErrorCode::NoSuchPrincipal));
    apply(&admin, ANN).await.unwrap();
    let token = soon(admin.add_token("ann", Duration::from_secs(60))).await.unwrap().token;
    let short = soon(admin.add_token("ann", Duration::ZERO)).await.unwrap().token;
    let shown = |token: &str| {
        let token = token.to_owned();
        move |config: ClientConfig| config.token(token)
    };
    let mut clients = Vec::new();
    for node in ["n1", "n2", "n3"] {
        let client = gateways.client_with(&[node], shown(&token)).await.unwrap();
        assert_eq!(soon(client.session_info()).await.unwrap().principal, "ann");
        assert!(gateways.client_with(&[node], shown(&short)).await.is_err(), "it is over");
        clients.push(client);
    }
    // The log has its hash alone.
    let rules = soon(admin.security_rules(None)).await.unwrap().script;
    assert!(!rules.contains(&token) && rules.matches("add token").count() == 2, "{rules}");

    apply(&admin, "remove tokens of \"ann\"").await.unwrap();
    for client in clients {
        let mut states = client.states();
        soon(states.wait_for(|state| state.ended().is_some())).await.unwrap();
    }
    // Nor is it valid again after the rules of then have replaced those of now.
    let replaces = ScriptOptions { replaces: true, ..ScriptOptions::default() };
    soon(admin.change_security(&rules, replaces)).await.unwrap();
    for node in ["n1", "n2", "n3"] {
        assert!(gateways.client_with(&[node], shown(&token)).await.is_err());
    }

    let other = gateways.client(&["n2"]).await;
    soon(admin.control_sessions(&[other.session()], &SessionControl::Close)).await.unwrap();

    // Who did that is known on every node.
    let witness = gateways.client(&["n3"]).await;
    let wanted =
        |act: &'static str, principal: &'static str| (act.to_owned(), principal.to_owned());
    let mut missing = vec![
        wanted("log-in", "ann"),
        wanted("rules", "admin"),
        wanted("sessions", "admin"),
        wanted("refusal", ""),
    ];
    let mut after = 0;
    while !missing.is_empty() {
        for event in soon(witness.audit(after, 1_000)).await.unwrap() {
            assert_eq!(event.address, "127.0.0.1", "{event:?}");
            missing.retain(|wanted| *wanted != (event.act.clone(), event.principal.clone()));
            after = event.number;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_missed_rules_for_its_own_roles_reset_a_session() {
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let mut gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n1"]).await;
    apply(&admin, ANN).await.unwrap();
    soon(admin.add_topic("t", TopicType::Int64)).await.unwrap();
    soon(admin.set("t", Value::Int64(0))).await.unwrap();
    // Each round has a new port. If the first packet of a connection closes it, as that of an abandoned attempt can, the QUIC
    // library keeps the connection and its port for a minute.
    let ports = [(); 3].map(|()| ReservedPort::take());
    let with_ports = |mut config: ClientConfig| {
        config.addresses.extend(ports.iter().map(|port| port.address().to_string()));
        ann(config)
    };
    let reader = gateways.client_with(&["n2"], with_ports).await.unwrap();
    let mut events = soon(reader.subscribe("t")).await.unwrap();
    sees(&mut events, &mut BTreeMap::new(), &[("t", 0)]).await;
    let rounds = [("OTHER", (0, 2)), ("THIRD", (0, 2)), ("TOPIC_CONTROL", (1, 1))];
    for ((role, wanted), port) in rounds.into_iter().zip(&ports) {
        gateways.close("n2").await;
        soon(admin.set("t", Value::Int64(1))).await.unwrap();
        apply(&admin, &format!("set \"{role}\" path \"o\" permissions [READ_TOPIC]"))
            .await
            .unwrap();
        soon(admin.set("t", Value::Int64(2))).await.unwrap();
        gateways.open_at(&cluster, "n2", port.address()).await;
        let (mut resets, mut values) = (0, 0);
        loop {
            match soon(events.next()).await.unwrap() {
                Event::Reset { .. } => resets += 1,
                Event::Value { value, .. } => {
                    values += 1;
                    if Value::of_type(TopicType::Int64, value.as_deref()) == Some(Value::Int64(2)) {
                        break;
                    }
                }
                _ => {}
            }
        }
        assert_eq!((resets, values), wanted, "{role}");
    }
}
