//! Remote servers: topics of another cluster are copied, each value once, whatever happens to the link.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use quorate::client::{
    Client, ErrorCode, Event, Pending, Position, RemoteLinkState, RemoteServer, ScriptOptions,
    StartFrom, Value,
};
use quorate::clock::Clock;
use quorate::domain::topic::specification::{Specification, TopicType};
use quorate::node::spawn_remote_links;
use quorate::protocol::record::Target;
use quorate::replica::HistoryRequest;
use quorate::replication::Replication;
use quorate::supervisor::Supervisor;

use super::{Gateways, soon};
use crate::resume::line::{Breaks, Cut, Line};
use crate::test_cluster::{PATIENCE, TestCluster, path, until};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// The links that each node of a cluster runs while it leads.
struct Links(BTreeMap<String, Supervisor>);

impl Links {
    fn start(target: &TestCluster) -> Self {
        let start = |node: &String| {
            let supervisor = Supervisor::new("links");
            let (replication, dir) = (target.node(node), target.dir_of(node));
            spawn_remote_links(replication, &dir, &supervisor, Clock::system());
            (node.clone(), supervisor)
        };
        Self(target.up.keys().map(start).collect())
    }

    async fn stop(&mut self, node: &str) {
        let left = self.0.remove(node).unwrap().stop(PATIENCE).await;
        assert!(left.is_empty(), "{left:?}");
    }

    async fn stop_all(&mut self) {
        while let Some(node) = self.0.keys().next().cloned() {
            self.stop(&node).await;
        }
    }
}

/// Every node has its own files with the password and the certificate authority.
fn give_credentials(target: &TestCluster, source: &Gateways) {
    for node in NODES {
        let folder = target.dir_of(node).join("remotes");
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("source.pem"), &source.ca.certificate).unwrap();
        let password = folder.join("source.password");
        fs::write(&password, "secret\n").unwrap();
        fs::set_permissions(&password, Permissions::from_mode(0o600)).unwrap();
    }
}

fn remote(source: &Gateways) -> RemoteServer {
    RemoteServer {
        name: "source".to_owned(),
        addresses: vec![source.by_node["n1"].local_address().to_string()],
        selector: "?a/".to_owned(),
        branch: "remote/source".to_owned(),
        principal: "admin".to_owned(),
        credentials: "source".to_owned(),
    }
}

/// The number that a topic has.
fn number(node: &Replication, at: &str) -> Option<i64> {
    let view = node.view();
    let value = view.topic_at(&path(at))?.value()?;
    Some(i64::from_le_bytes(value[..].try_into().unwrap()))
}

/// Every number that a topic has had, from the log of a node.
async fn history(node: &Replication, at: &str) -> Vec<i64> {
    let (mut numbers, mut from) = (Vec::new(), None);
    loop {
        let view = node.view();
        let topic = view.topic_at(&path(at)).unwrap().info().clone();
        let last_entry = view.applied();
        let request =
            HistoryRequest { topic, last_entry, from, newest_first: false, limit: 10_000 };
        let Ok(page) = node.topic_history(request).await else {
            // The index is being built.
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        };
        assert_eq!(page.purged_before, None);
        let number = |value: Option<bytes::Bytes>| {
            i64::from_le_bytes(value.unwrap()[..].try_into().unwrap())
        };
        numbers.extend(page.values.into_iter().map(|value| number(value.value)));
        match page.next {
            Some(next) => from = Some(quorate::replica::HistoryFrom::Command(next)),
            None => return numbers,
        }
    }
}

async fn add(client: &Client, at: &str) {
    let off = Specification::new(TopicType::Int64, [("CONFLATION", "off")]).unwrap();
    soon(client.add_topic(at, &off)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_value_is_copied_once_and_in_order_through_cuts_restarts_and_a_new_leader() {
    const EACH: i64 = 250;
    let mut source = TestCluster::new(1, &["n1"]);
    source.start_all().await;
    let mut target = TestCluster::three().await;
    target.settle().await;
    let (mut there, mut here) = (Gateways::open(&source), Gateways::open(&target));
    give_credentials(&target, &there);
    let mut links = Links::start(&target);
    let address = there.by_node["n1"].local_address();
    let admin = here.client(&NODES).await;
    assert_eq!(soon(admin.put_remote(remote(&there))).await, Ok(true));
    assert_eq!(soon(admin.put_remote(remote(&there))).await, Ok(false));
    let survivor = target.follower().await;
    until("the link has begun", || {
        let view = target.node(&survivor).view();
        view.topics().remotes().get("source").is_some_and(|remote| remote.position.is_some())
    })
    .await;

    let writer = there.client(&["n1"]).await;
    add(&writer, "a/1").await;
    let counted = Target::Path(path("a/1"));
    let mut pending: Vec<Pending> = Vec::new();
    let mut last = 0;
    for what in ["cut", "source", "leader", "end"] {
        for _ in 0..EACH {
            last += 1;
            pending.push(soon(writer.update(&counted, Value::Int64(last))).await.unwrap());
        }
        match what {
            "cut" => {
                there.close("n1").await;
                there.open_at(&source, "n1", address).await;
            }
            "source" => {
                there.close("n1").await;
                source.stop("n1").await;
                source.start(&["n1"]).await;
                there.open_at(&source, "n1", address).await;
            }
            "leader" => {
                let leader = target.leader().await;
                links.stop(&leader).await;
                here.close(&leader).await;
                target.stop(&leader).await;
            }
            _ => {}
        }
    }
    for one in pending {
        soon(one).await.unwrap();
    }
    let node = target.node(target.up.keys().next().unwrap());
    until("everything is copied", || number(node, "remote/source/a/1") == Some(last)).await;
    assert_eq!(history(node, "remote/source/a/1").await, (1..=last).collect::<Vec<_>>());

    let leader = target.leader().await;
    let link = target.node(&leader).remote_links().get("source").unwrap();
    assert_eq!(link.state, RemoteLinkState::Connected);
    let listed = soon(admin.remotes()).await.unwrap();
    let counts = (listed.len(), listed[0].topics, listed[0].resets);
    assert_eq!((counts, listed[0].node.as_deref()), ((1, 1, 0), Some(leader.as_str())));
    let refused = soon(admin.set("remote/source/a/1", Value::Int64(7))).await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::RemoteTopic));
    assert_eq!(soon(admin.remove_remote("source")).await, Ok(true));
    assert_eq!(soon(admin.remove_remote("source")).await, Ok(false));
    until("the copies are gone", || number(node, "remote/source/a/1").is_none()).await;
    target.settle().await;
    links.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_tries_again_as_soon_as_its_files_are_there() {
    let mut source = TestCluster::new(1, &["n1"]);
    source.start_all().await;
    let target = TestCluster::three().await;
    target.settle().await;
    let (there, here) = (Gateways::open(&source), Gateways::open(&target));
    let mut links = Links::start(&target);
    let admin = here.client(&NODES).await;
    assert_eq!(soon(admin.put_remote(remote(&there))).await, Ok(true));
    let is_in = |state: RemoteLinkState| {
        let links = NODES.map(|node| target.node(node).remote_links().get("source"));
        links.into_iter().flatten().any(|link| link.state == state)
    };
    until("the link needs its files", || is_in(RemoteLinkState::Failed)).await;
    give_credentials(&target, &there);
    // Otherwise it would take longer than this waits.
    until("the link is connected", || is_in(RemoteLinkState::Connected)).await;
    links.stop_all().await;
}

/// The steps of the former leader may still be on their way when the next one continues the link.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_lost_or_repeated_when_another_node_leads_while_the_link_copies() {
    const ROUNDS: i64 = 4;
    const EACH: i64 = 100;
    const TOPICS: [&str; 4] = ["a/1", "a/2", "a/3", "a/4"];
    let mut source = TestCluster::new(1, &["n1"]);
    source.start_all().await;
    let target = TestCluster::three().await;
    target.settle().await;
    let (there, here) = (Gateways::open(&source), Gateways::open(&target));
    give_credentials(&target, &there);
    let mut links = Links::start(&target);
    let admin = here.client(&NODES).await;
    assert_eq!(soon(admin.put_remote(remote(&there))).await, Ok(true));
    let node = target.node("n1");
    until("the link has begun", || {
        let view = node.view();
        view.topics().remotes().get("source").is_some_and(|remote| remote.position.is_some())
    })
    .await;
    let writer = there.client(&["n1"]).await;
    for at in TOPICS {
        add(&writer, at).await;
    }
    let copy = |at: &str| format!("remote/source/{at}");
    let mut pending: Vec<Pending> = Vec::new();
    for round in 0..ROUNDS {
        for value in round * EACH + 1..=(round + 1) * EACH {
            for at in TOPICS {
                let topic = Target::Path(path(at));
                pending.push(soon(writer.update(&topic, Value::Int64(value))).await.unwrap());
            }
        }
        let leader = target.leader().await;
        target.node(&leader).transfer_leadership(PATIENCE).await;
        for at in TOPICS {
            let last = Some((round + 1) * EACH);
            until("the next leader copies", || number(node, &copy(at)) == last).await;
        }
    }
    for one in pending {
        soon(one).await.unwrap();
    }
    for at in TOPICS {
        let expected: Vec<i64> = (1..=ROUNDS * EACH).collect();
        assert_eq!(history(node, &copy(at)).await, expected, "{at}");
    }
    links.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_with_another_history_is_compared_and_the_copies_become_its_topics() {
    let target = TestCluster::three().await;
    target.settle().await;
    let here = Gateways::open(&target);
    let admin = here.client(&NODES).await;
    let mut address = None;
    let mut first_id = None;
    for (round, topics) in
        [[("a/1", 1), ("a/2", 2), ("a/3", 3)], [("a/1", 1), ("a/2", 5), ("a/4", 6)]]
            .into_iter()
            .enumerate()
    {
        let mut source = TestCluster::new(1, &["n1"]);
        source.start_all().await;
        let mut there = Gateways::open(&source);
        let writer = there.client(&["n1"]).await;
        for (at, value) in topics {
            add(&writer, at).await;
            soon(writer.set(at, Value::Int64(value))).await.unwrap();
        }
        writer.close().await;
        if let Some(address) = address {
            there.close("n1").await;
            there.open_at(&source, "n1", address).await;
        }
        address = Some(there.by_node["n1"].local_address());
        give_credentials(&target, &there);
        let mut links = Links::start(&target);
        assert_eq!(soon(admin.put_remote(remote(&there))).await, Ok(round == 0));
        let node = target.node("n2").clone();
        until("the copies are the topics", || {
            let view = node.view();
            let branch = view.topics().iter();
            let copies: Vec<String> = branch.map(|topic| topic.info().path.to_string()).collect();
            let is_copied = |(at, value): (&str, i64)| {
                number(&node, &format!("remote/source/{at}")) == Some(value)
            };
            copies.len() == 3 && topics.into_iter().all(is_copied)
        })
        .await;
        let id = node.view().topic_at(&path("remote/source/a/1")).unwrap().info().id;
        assert_eq!(*first_id.get_or_insert(id), id, "what is equal is not written again");
        until("the position is known", || {
            let view = node.view();
            let remote = view.topics().remotes().get("source").unwrap();
            remote.position.is_some() && remote.resets == round as u64
        })
        .await;
        drop(node);
        links.stop_all().await;
        there.close("n1").await;
        source.stop_all().await;
    }
}

/// Another topic may be at the same path then, with the same properties.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_follow_the_branch_mappings_of_their_source_with_a_link_and_without() {
    let (mut source, mut target) = (TestCluster::new(1, &["n1"]), TestCluster::new(1, &["n1"]));
    source.start_all().await;
    target.start_all().await;
    let (there, here) = (Gateways::open(&source), Gateways::open(&target));
    give_credentials(&target, &there);
    let writer = there.client(&["n1"]).await;
    for (at, value) in [("blue/x", 1), ("red/x", 2)] {
        add(&writer, at).await;
        soon(writer.set(at, Value::Int64(value))).await.unwrap();
    }
    let show = async |branch: &str| {
        assert_eq!(soon(writer.put_branch_mapping("a", &[("all", branch)])).await, Ok(true));
    };
    show("blue").await;
    let mut links = Links::start(&target);
    let admin = here.client(&["n1"]).await;
    assert_eq!(soon(admin.put_remote(remote(&there))).await, Ok(true));
    let node = target.node("n1");
    let copies = async |value: i64| {
        until("the copy has the value", || number(node, "remote/source/a/x") == Some(value)).await;
        until("the position is known", || {
            let view = node.view();
            view.topics().remotes().get("source").is_some_and(|remote| remote.position.is_some())
        })
        .await;
    };
    copies(1).await;
    show("red").await;
    copies(2).await;
    links.stop_all().await;
    show("blue").await;
    let mut links = Links::start(&target);
    copies(1).await;
    assert_eq!(node.view().topics().remotes().get("source").unwrap().resets, 1);
    links.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_that_the_link_may_read_later_is_copied_and_the_others_have_no_gap() {
    const LAST: i64 = 50;
    let (mut source, mut target) = (TestCluster::new(1, &["n1"]), TestCluster::new(1, &["n1"]));
    source.start_all().await;
    target.start_all().await;
    let (there, here) = (Gateways::open(&source), Gateways::open(&target));
    give_credentials(&target, &there);
    let writer = there.client(&["n1"]).await;
    for (at, value) in [("a/1", 1), ("a/2", 7)] {
        add(&writer, at).await;
        soon(writer.set(at, Value::Int64(value))).await.unwrap();
    }
    let change_rules = async |script: &str| {
        soon(writer.change_security(script, ScriptOptions::default())).await.unwrap();
    };
    change_rules("add principal \"link\" \"secret\" [\"CLIENT\"]").await;
    change_rules("set \"CLIENT\" path \"a/2\" permissions []").await;
    let mut links = Links::start(&target);
    let admin = here.client(&["n1"]).await;
    let remote = RemoteServer { principal: "link".to_owned(), ..remote(&there) };
    assert_eq!(soon(admin.put_remote(remote)).await, Ok(true));
    let node = target.node("n1");
    let state = || {
        let view = node.view();
        let remote = view.topics().remotes().get("source").unwrap();
        (remote.position.is_some(), remote.topics, remote.resets)
    };
    until("the position is known", || state() == (true, 1, 0)).await;
    links.stop_all().await;
    for value in 2..=LAST {
        soon(writer.set("a/1", Value::Int64(value))).await.unwrap();
    }
    change_rules("remove \"CLIENT\" permissions for path \"a/2\"").await;
    let mut links = Links::start(&target);
    until("the new topic is copied", || number(node, "remote/source/a/2") == Some(7)).await;
    until("the other one continues", || number(node, "remote/source/a/1") == Some(LAST)).await;
    assert_eq!(history(node, "remote/source/a/1").await, (1..=LAST).collect::<Vec<_>>());
    assert_eq!(state(), (true, 2, 0));
    links.stop_all().await;
}

/// The session of the link continues over another connection, and names the new topic there before the old one is gone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_that_was_replaced_is_copied_though_the_link_breaks_before_it_has_learnt_that() {
    let (mut source, mut target) = (TestCluster::new(1, &["n1"]), TestCluster::new(1, &["n1"]));
    source.start_all().await;
    target.start_all().await;
    let (there, here) = (Gateways::open(&source), Gateways::open(&target));
    give_credentials(&target, &there);
    let writer = there.client(&["n1"]).await;
    for at in ["a/x", "a/y"] {
        add(&writer, at).await;
        soon(writer.set(at, Value::Int64(1))).await.unwrap();
    }
    let mut links = Links::start(&target);
    let admin = here.client(&["n1"]).await;
    assert_eq!(soon(admin.put_remote(remote(&there))).await, Ok(true));
    let node = target.node("n1");
    until("the position is known", || {
        let view = node.view();
        view.topics().remotes().get("source").is_some_and(|remote| remote.position.is_some())
    })
    .await;
    links.stop_all().await;
    soon(writer.set("a/x", Value::Int64(2))).await.unwrap();
    assert_eq!(soon(writer.remove(">a/x")).await, Ok(1));
    add(&writer, "a/x").await;
    soon(writer.set("a/x", Value::Int64(3))).await.unwrap();

    let direct = there.by_node["n1"].local_address();
    let cut = Cut { what: "value", nth: 1, after: true };
    let line = Line::open(&there.ca, direct, cut, Breaks::Soon);
    let addresses = line.addresses_with(&[direct]);
    let over_the_line = RemoteServer { addresses, ..remote(&there) };
    assert_eq!(soon(admin.put_remote(over_the_line)).await, Ok(true));
    let mut links = Links::start(&target);
    until("the new topic is copied", || number(node, "remote/source/a/x") == Some(3)).await;
    assert_eq!(node.view().topics().remotes().get("source").unwrap().resets, 0);
    links.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_value_is_skipped_if_permissions_change_while_the_link_is_interrupted() {
    const LAST: i64 = 50;
    let (mut source, mut target) = (TestCluster::new(1, &["n1"]), TestCluster::new(1, &["n1"]));
    source.start_all().await;
    target.start_all().await;
    let (there, here) = (Gateways::open(&source), Gateways::open(&target));
    give_credentials(&target, &there);
    let writer = there.client(&["n1"]).await;
    add(&writer, "a/1").await;
    let direct = there.by_node["n1"].local_address();
    let cut = Cut { what: "value", nth: 1, after: true };
    let line = Line::open(&there.ca, direct, cut, Breaks::Soon);
    let addresses = line.addresses_with(&[direct]);
    let mut links = Links::start(&target);
    let admin = here.client(&["n1"]).await;
    let over_the_line = RemoteServer { addresses, ..remote(&there) };
    assert_eq!(soon(admin.put_remote(over_the_line)).await, Ok(true));
    let node = target.node("n1");
    let state = || {
        let view = node.view();
        let remote = view.topics().remotes().get("source").unwrap();
        (remote.position.is_some(), remote.resets)
    };
    until("the position is known", || state().0).await;
    soon(writer.set("a/1", Value::Int64(1))).await.unwrap();
    until("the value is copied, and the line has stalled", || {
        number(node, "remote/source/a/1") == Some(1)
    })
    .await;
    let script = "set \"CLIENT\" path \"b\" permissions []";
    soon(writer.change_security(script, ScriptOptions::default())).await.unwrap();
    for value in 2..=LAST {
        soon(writer.set("a/1", Value::Int64(value))).await.unwrap();
    }
    until("everything is copied", || number(node, "remote/source/a/1") == Some(LAST)).await;
    assert_eq!(history(node, "remote/source/a/1").await, (1..=LAST).collect::<Vec<_>>());
    assert_eq!(state(), (true, 0));
    links.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_that_began_without_topics_continues_over_another_connection() {
    let (mut source, mut target) = (TestCluster::new(1, &["n1"]), TestCluster::new(1, &["n1"]));
    source.start_all().await;
    target.start_all().await;
    let (mut there, here) = (Gateways::open(&source), Gateways::open(&target));
    give_credentials(&target, &there);
    let mut links = Links::start(&target);
    let admin = here.client(&["n1"]).await;
    assert_eq!(soon(admin.put_remote(remote(&there))).await, Ok(true));
    let node = target.node("n1");
    let position = || {
        let view = node.view();
        view.topics().remotes().get("source").and_then(|remote| remote.position)
    };
    until("the position is known", || position().is_some()).await;
    links.stop_all().await;

    let former = position();
    let mut links = Links::start(&target);
    let writer = there.client(&["n1"]).await;
    // The position does not follow topics without a value before the session has received all past events.
    soon(async {
        for number in 1.. {
            add(&writer, &format!("a/{number}")).await;
            if position() != former {
                break;
            }
        }
    })
    .await;
    let copied = async |value: i64| {
        soon(writer.set("a/1", Value::Int64(value))).await.unwrap();
        until("the value is copied", || number(node, "remote/source/a/1") == Some(value)).await;
    };
    copied(1).await;
    let newest_session = || {
        let view = source.node("n1").view();
        let of_link = view.sessions().iter().filter(|session| {
            let client = session.properties().get("$Client");
            client.is_some_and(|client| client.ends_with("link source"))
        });
        of_link.max_by_key(|session| session.opened_at()).map(|session| session.id())
    };
    let session = newest_session();
    assert!(session.is_some());
    let address = there.by_node["n1"].local_address();
    there.close("n1").await;
    there.open_at(&source, "n1", address).await;
    copied(2).await;
    assert_eq!(newest_session(), session);
    links.stop_all().await;
}

/// As a link does that connects again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_that_continues_another_starts_over_if_its_tree_changes_before_it_selects() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.start_all().await;
    let gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n1"]).await;
    add(&admin, "red/x").await;
    let client = gateways.client_with(&["n1"], |mut config| {
        config.from = Some(StartFrom { lineage: None, position: Position::START });
        config.continues = true;
        config
    });
    let client = client.await.unwrap();
    assert_eq!(soon(admin.put_branch_mapping("a", &[("all", "red")])).await, Ok(true));
    let mut events = soon(client.subscribe("?a//")).await.unwrap();
    let first = soon(events.next()).await;
    assert!(matches!(first, Some(Event::Reset { .. })), "{first:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_at_the_state_limit_recovers_when_its_source_has_shrunk() {
    let mut source = TestCluster::new(1, &["n1"]);
    source.start_all().await;
    let mut target = TestCluster::new(1, &["n1"]);
    target.retention.state_bytes = Some(1 << 20);
    target.start_all().await;
    let node = target.node("n1");
    until("the limit is set", || node.view().configuration().state_limit().is_some()).await;
    let (there, here) = (Gateways::open(&source), Gateways::open(&target));
    give_credentials(&target, &there);
    let mut links = Links::start(&target);
    let writer = there.client(&["n1"]).await;
    let set = async |at: &str, bytes: usize| {
        soon(writer.add_topic(at, TopicType::Binary)).await.unwrap();
        soon(writer.set(at, Value::Binary(&vec![7; bytes]))).await.unwrap();
    };
    let sizes = || {
        let view = node.view();
        ["a/1", "a/2", "a/3", "a/4"].map(|at| {
            let copy = view.topic_at(&path(&format!("remote/source/{at}")))?;
            copy.value().map(|value| value.len())
        })
    };
    set("a/3", 400_000).await;
    set("a/4", 400_000).await;
    assert_eq!(soon(here.client(&["n1"]).await.put_remote(remote(&there))).await, Ok(true));
    until("both are copied", || sizes() == [None, None, Some(400_000), Some(400_000)]).await;
    set("a/1", 700_000).await;
    let link = || node.remote_links().get("source");
    until("the link fails", || link().is_some_and(|it| it.state == RemoteLinkState::Failed)).await;

    // The new topic fits only after both changes, which follow it in the log and in the order of paths.
    set("a/3", 10).await;
    assert_eq!(soon(writer.remove(">a/4")).await, Ok(1));
    until("the link recovers", || sizes() == [Some(700_000), None, Some(10), None]).await;
    set("a/2", 20).await;
    until("it follows again", || sizes() == [Some(700_000), Some(20), Some(10), None]).await;
    links.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_reports_the_topics_that_it_does_not_copy() {
    let (mut source, mut target) = (TestCluster::new(1, &["n1"]), TestCluster::new(1, &["n1"]));
    source.start_all().await;
    target.start_all().await;
    let (there, here) = (Gateways::open(&source), Gateways::open(&target));
    give_credentials(&target, &there);
    let writer = there.client(&["n1"]).await;
    for at in ["a/gold", "a/prices/gold"] {
        add(&writer, at).await;
        soon(writer.set(at, Value::Int64(1))).await.unwrap();
    }
    let mut links = Links::start(&target);
    let admin = here.client(&["n1"]).await;
    let definition = RemoteServer { branch: "prices".to_owned(), ..remote(&there) };
    assert_eq!(soon(admin.put_remote(definition)).await, Ok(true));
    let node = target.node("n1");
    let error = || node.remote_links().get("source").map(|link| link.error).unwrap_or_default();
    until("the link copies", || number(node, "prices/a/gold") == Some(1)).await;
    until("the link reports", || error().contains("a/prices/gold")).await;
    let link = soon(admin.remotes()).await.unwrap().remove(0).link.unwrap();
    assert_eq!(link.state, RemoteLinkState::Connected);
    assert_eq!(link.error, "topics not copied: 1; a/prices/gold contains the link's branch");
    assert_eq!(soon(writer.remove(">a/prices/gold")).await, Ok(1));
    until("the report ends", || error().is_empty()).await;
    links.stop_all().await;
}
