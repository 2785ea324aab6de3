//! Session trees: sessions see different topics at one path, on whichever node they are.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::client::{
    Client, ClientConfig, ErrorCode, Event, EventStream, Fetch, History, MappingRow, ReadLevel,
    ReadOptions, ResetReason, ScriptOptions, SessionChange, SessionControl, SessionlessReader,
    UnsubscribeReason, Value,
};
use quorate::domain::topic::specification::TopicType;

use super::{Gateways, soon};
use crate::test_cluster::TestCluster;

const ROWS: [(&str, &str); 2] = [("Team is 'blue'", "teams/blue"), ("has Team", "teams/red")];

fn of_team(team: &'static str) -> impl FnOnce(ClientConfig) -> ClientConfig {
    move |mut config| {
        config.properties.insert("Team".to_owned(), team.to_owned());
        config
    }
}

async fn set(client: &Client, path: &str, value: i64) {
    let _known = soon(client.add_topic(path, TopicType::Int64)).await;
    soon(client.set(path, Value::Int64(value))).await.unwrap();
}

/// Reads events until the stream knows exactly these topics with these values; gives the paths that were unsubscribed
/// because of branch mappings.
async fn sees(
    events: &mut EventStream,
    known: &mut BTreeMap<String, i64>,
    wanted: &[(&str, i64)],
) -> Vec<String> {
    sees_or_starts_over(events, known, wanted, None).await
}

/// As [`sees`], but the stream may be reset for this reason.
async fn sees_or_starts_over(
    events: &mut EventStream,
    known: &mut BTreeMap<String, i64>,
    wanted: &[(&str, i64)],
    allowed: Option<ResetReason>,
) -> Vec<String> {
    let wanted: BTreeMap<_, _> =
        wanted.iter().map(|(path, value)| ((*path).to_owned(), *value)).collect();
    let mut left = Vec::new();
    while *known != wanted {
        match soon(events.next()).await.unwrap() {
            Event::Value { topic, value: Some(bytes), .. } => {
                let value = Value::of_type(TopicType::Int64, Some(&bytes));
                let Some(Value::Int64(value)) = value else { panic!("{bytes:?}") };
                known.insert(topic.path.to_string(), value);
            }
            Event::Unsubscribed { topic, reason, .. } => {
                assert_eq!(reason, UnsubscribeReason::BranchMappings);
                known.remove(topic.path.as_str());
                left.push(topic.path.to_string());
            }
            Event::Reset { reason, .. } => {
                assert_eq!(Some(reason), allowed);
                known.clear();
            }
            _ => {}
        }
    }
    left
}

/// The paths and values that a fetch of a client returns.
async fn fetched(client: &Client, selector: &str) -> Vec<(String, i64)> {
    let fetch = Fetch { selector: selector.to_owned(), values: Some(0), ..Fetch::default() };
    let read = ReadOptions { level: ReadLevel::Linearizable, ..ReadOptions::default() };
    let topics = soon(client.fetch(fetch, read)).await.unwrap().topics;
    let number = |value: Option<&[u8]>| i64::from_le_bytes(value.unwrap().try_into().unwrap());
    topics.iter().map(|topic| (topic.path.to_string(), number(topic.value.as_deref()))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_see_different_topics_at_one_path_and_keep_them_on_the_next_node() {
    let mut cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n1"]).await;
    for (path, value) in [("teams/blue/x", 1), ("teams/red/x", 2), ("team/own", 3)] {
        set(&admin, path, value).await;
    }
    let blue = gateways.client_with(&["n2", "n3"], of_team("blue")).await.unwrap();
    let red = gateways.client_with(&["n3", "n1"], of_team("red")).await.unwrap();
    let (mut blue_events, mut red_events) = (
        soon(blue.subscribe("?team//")).await.unwrap(),
        soon(red.subscribe("?team//")).await.unwrap(),
    );
    let (mut blue_knows, mut red_knows) = (BTreeMap::new(), BTreeMap::new());
    sees(&mut blue_events, &mut blue_knows, &[("team/own", 3)]).await;
    sees(&mut red_events, &mut red_knows, &[("team/own", 3)]).await;

    let trust = "trust client proposed property \"Team\" if value in [\"blue\" \"red\"]";
    soon(admin.change_security(trust, ScriptOptions::default())).await.unwrap();
    // What was there before is hidden by the mapping.
    assert_eq!(soon(admin.put_branch_mapping("team", &ROWS)).await, Ok(true));
    assert_eq!(soon(admin.put_branch_mapping("team", &ROWS)).await, Ok(false));
    let left = sees(&mut blue_events, &mut blue_knows, &[("team/x", 1)]).await;
    assert_eq!(left, ["team/own"]);
    sees(&mut red_events, &mut red_knows, &[("team/x", 2)]).await;
    assert_eq!(fetched(&admin, "?team//").await, [("team/own".to_owned(), 3)]);
    // New topics and new values come at the same paths, and a fetch finds them there.
    set(&admin, "teams/blue/y", 4).await;
    set(&admin, "teams/blue/x", 5).await;
    sees(&mut blue_events, &mut blue_knows, &[("team/x", 5), ("team/y", 4)]).await;
    let both = [("team/x".to_owned(), 5), ("team/y".to_owned(), 4)];
    assert_eq!(fetched(&blue, "?team//").await, both);
    assert_eq!(fetched(&red, "?team//").await, [("team/x".to_owned(), 2)]);
    assert_eq!(fetched(&blue, "?teams/blue//").await.len(), 2, "they are at their own paths too");
    let history = History { path: "team/x".to_owned(), ..History::default() };
    let values = soon(blue.history(history, ReadOptions::default())).await.unwrap().values;
    assert_eq!(values.len(), 2);

    // A property moves the session to the other topics; its node stops meanwhile.
    let set_team = [("Team".to_owned(), "red".to_owned())].into();
    let change =
        SessionControl::Change(SessionChange { set: set_team, ..SessionChange::default() });
    let stopping = gateways.by_node["n2"].stop(Duration::from_secs(5));
    let changing = async {
        let changed = soon(admin.control_sessions(&[blue.session()], &change)).await;
        assert_eq!(changed.unwrap(), 1);
        set(&admin, "teams/red/z", 6).await;
    };
    let (remaining, ()) = tokio::join!(stopping, changing);
    assert!(remaining.is_empty(), "{remaining:?}");
    cluster.stop("n2").await;
    // A connection that ends partway through the change is continued with a reset, which may follow these values.
    let reset = Some(ResetReason::SelectionsChanged);
    let wanted = [("team/x", 2), ("team/z", 6)];
    sees_or_starts_over(&mut blue_events, &mut blue_knows, &wanted, reset).await;
    sees(&mut red_events, &mut red_knows, &[("team/x", 2), ("team/z", 6)]).await;
    set(&admin, "teams/red/x", 7).await;
    let wanted = [("team/x", 7), ("team/z", 6)];
    sees_or_starts_over(&mut blue_events, &mut blue_knows, &wanted, reset).await;

    // Without the mapping all see the topic tree.
    assert_eq!(soon(admin.remove_branch_mapping("team")).await, Ok(true));
    assert_eq!(soon(admin.remove_branch_mapping("team")).await, Ok(false));
    sees(&mut blue_events, &mut blue_knows, &[("team/own", 3)]).await;
    sees(&mut red_events, &mut red_knows, &[("team/own", 3)]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rights_count_at_the_paths_of_the_session_tree() {
    let cluster = TestCluster::three().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n1"]).await;
    set(&admin, "internal/x", 1).await;
    let rules = "add principal \"ann\" \"secret\" [\"CLIENT\" \"WRITER\"]\n\
                 set \"WRITER\" path \"shared\" permissions [MODIFY_TOPIC READ_TOPIC]\n\
                 set \"WRITER\" path \"open\" permissions [EXPOSE_BRANCH READ_TOPIC]\n\
                 set \"CLIENT\" path \"internal\" permissions []\n\
                 set \"ADMINISTRATOR\" path \"internal\" permissions [EXPOSE_BRANCH]\n\
                 set \"CLIENT\" path \"hidden\" permissions []\n\
                 set \"ADMINISTRATOR\" path \"hidden\" permissions [MODIFY_TOPIC]";
    soon(admin.change_security(rules, ScriptOptions::default())).await.unwrap();
    let ann = gateways.client_with(&["n2"], |config| config.password("ann", "secret"));
    let ann = ann.await.unwrap();
    let denied = async |branch, rows: &[(&str, &str)]| {
        let refused = soon(ann.put_branch_mapping(branch, rows)).await;
        assert_eq!(refused.unwrap_err().code(), Some(ErrorCode::PermissionDenied), "{branch}");
    };
    denied("shared", &[("all", "internal")]).await;
    denied("elsewhere", &[("all", "open")]).await;
    let rows = vec![("all", "open"); 4_097];
    let refused = soon(ann.put_branch_mapping("shared", &rows)).await.unwrap_err().to_string();
    assert!(refused.contains("at most 4096 rows"), "{refused}");
    let invalid = soon(ann.put_branch_mapping("shared", &[("Team is", "open")])).await;
    assert_eq!(invalid.unwrap_err().code(), Some(ErrorCode::InvalidBranchMapping));
    assert_eq!(soon(ann.put_branch_mapping("shared", &[("all", "open")])).await, Ok(true));

    // Who may not read a topic at its own path may read it where it is exposed.
    for branch in ["shared", "hidden"] {
        soon(admin.put_branch_mapping(branch, &[("all", "internal")])).await.unwrap();
    }
    set(&admin, "shared/hidden", 2).await;
    assert_eq!(fetched(&ann, "?.*//").await, [("shared/x".to_owned(), 1)]);
    // Without a session she sees the same.
    let address = gateways.by_node["n2"].local_address().to_string();
    let config = ClientConfig::new([address], gateways.authority.clone()).password("ann", "secret");
    let fetch = Fetch { selector: "?.*//".to_owned(), ..Fetch::default() };
    let seen = soon(SessionlessReader::new(config).unwrap().fetch(fetch)).await.unwrap().topics;
    let seen: Vec<&str> = seen.iter().map(|topic| topic.path.as_str()).collect();
    assert_eq!(seen, ["shared/x"]);
    denied("shared", &[]).await;
    let mappings = soon(ann.branch_mappings()).await.unwrap();
    let listed: Vec<_> = mappings.iter().map(|mapping| &*mapping.branch).collect();
    assert_eq!(listed, ["shared"]);
    let row = MappingRow { filter: "all".to_owned(), target: "internal".to_owned() };
    assert_eq!(mappings[0].rows, [row]);
}
