//! Sessions spread over the nodes again after a rolling restart.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate::client::{
    Client, ClientConfig, ConnectionState, HandlerOptions, LockScope, TopicType,
};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use crate::harness::{Cluster, say, wait};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const PATIENCE: Duration = Duration::from_secs(120);
/// Long enough for three rounds of moves.
const QUIET: Duration = Duration::from_secs(9);
/// The last value of the counter.
const END: i64 = -1;

#[test]
fn sessions_spread_again_after_a_rolling_restart_and_miss_nothing() {
    let (dir, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let mut cluster = Cluster::start(dir.path(), &["--no-restart"]);
    let clients: Vec<_> = (0..300).map(|at| connect(&runtime, &cluster, at % 3)).collect();
    let writer = clients[0].clone();
    runtime.block_on(writer.add_topic("counter", TopicType::Json)).unwrap();
    let readers: Vec<_> = clients.iter().map(|client| follow(&runtime, client)).collect();
    let running = Arc::new(());
    let is_running = Arc::downgrade(&running);
    let writing = runtime.spawn(async move {
        let mut written = 0;
        while is_running.strong_count() > 0 {
            writer.set_json("counter", &written).await.unwrap();
            written += 1_i64;
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        writer.set_json("counter", &END).await.unwrap();
        written
    });
    let (mut began, mut before, mut moved) = (Instant::now(), [0; 3], 0);
    for (at, node) in NODES.into_iter().enumerate() {
        cluster.stop(node);
        // On a busy machine the node would be back before its clients have moved, and many would return to it.
        let left = wait(PATIENCE, || Some(counts(&clients)).filter(|counts| counts[at] == 0));
        (began, before, moved) = (Instant::now(), left.expect("all leave"), moves(&clients));
        start(&mut cluster, node);
    }
    let spread = wait(PATIENCE, || counts(&clients).iter().all(|count| *count >= 70).then_some(()));
    let (took, after, moved) = (began.elapsed(), counts(&clients), moves(&clients) - moved);
    assert!(spread.is_some(), "{before:?} became {after:?}\n{}", cluster.logs());
    drop(running);
    let written = runtime.block_on(writing).unwrap();
    for reader in readers {
        let received = runtime.block_on(async { tokio::time::timeout(PATIENCE, reader).await });
        assert_eq!(received.unwrap().unwrap(), Vec::from_iter(0..written));
    }
    say(&format!("{before:?} to {after:?} in {took:?} by {moved} moves; {written} values each"));
}

#[test]
fn sessions_stay_if_they_chose_their_node_or_would_lose_something() {
    let (dir, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let mut cluster = Cluster::start(dir.path(), &["--no-restart"]);
    let mut staying: Vec<_> = (0..50).map(|at| connect(&runtime, &cluster, at % 2)).collect();
    let [holder, handler, sender, plain] = [(); 4].map(|()| connect(&runtime, &cluster, 2));
    cluster.stop("n3");
    let _held = runtime.block_on(async {
        let lock = holder.lock("job", LockScope::Connection).await.unwrap();
        let requests = handler.handle_requests("work", HandlerOptions::default()).await.unwrap();
        sender.request("nobody", "hello").await.unwrap_err();
        plain.add_topic("moved", TopicType::Json).await.unwrap();
        (lock, requests)
    });
    staying.extend([holder, handler, sender]);
    let (before, moved) = (moves(&staying), plain.statistics().reconnects);
    cluster.run_node("n3");
    let has_moved = wait(PATIENCE, || (plain.statistics().reconnects > moved).then_some(()));
    assert!(has_moved.is_some(), "{}", cluster.logs());
    std::thread::sleep(QUIET);
    assert_eq!(moves(&staying), before);
}

#[test]
fn sessions_stay_if_rebalancing_is_off() {
    let (dir, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let mut cluster = Cluster::start(dir.path(), &["--no-restart"]);
    let clients: Vec<_> = (0..60).map(|at| connect(&runtime, &cluster, at % 3)).collect();
    for node in NODES {
        configure(&cluster, node, "[client]\n", "[client]\nrebalance = false\n");
        restart(&mut cluster, node);
    }
    let before = counts(&clients);
    std::thread::sleep(QUIET);
    assert_eq!(counts(&clients), before);
}

#[test]
fn a_client_that_reaches_no_other_node_is_served_and_stays() {
    let (dir, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let mut cluster = Cluster::start(dir.path(), &["--no-restart"]);
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let hidden = format!("[client]\nadvertise = '{}'\n", silent.local_addr().unwrap());
    configure(&cluster, "n2", "[client]\n", &hidden);
    restart(&mut cluster, "n2");
    let _others: Vec<_> = (0..30).map(|_| connect(&runtime, &cluster, 0)).collect();
    let client = connect(&runtime, &cluster, 2);
    cluster.stop("n3");
    runtime.block_on(client.add_topic("counter", TopicType::Json)).unwrap();
    let profile =
        ClientConfig::from_profile(cluster.dir.join("client.toml")).unwrap().renew_session(false);
    configure(&cluster, "n3", "[client]\n", &hidden);
    configure(&cluster, "n3", &profile.addresses[2], "127.0.0.1:0");
    let (states, moved) = (client.states(), client.statistics().reconnects);
    let is_asked = || matches!(*states.borrow(), ConnectionState::Suspended { .. });
    cluster.run_node("n3");
    wait(PATIENCE, || is_asked().then_some(())).expect("it is asked");
    runtime.block_on(client.set_json("counter", &1)).unwrap();
    wait(PATIENCE, || (!is_asked()).then_some(())).expect("it may stay");
    assert!(wait(QUIET, || is_asked().then_some(())).is_none(), "it is asked again");
    assert_eq!((&*client.node(), client.statistics().reconnects), ("n1", moved));
}

fn configure(cluster: &Cluster, node: &str, from: &str, to: &str) {
    let path = cluster.dir.join(node).join("node.toml");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(path, text.replace(from, to)).unwrap();
}

/// A client that is configured with the address of one node.
fn connect(runtime: &Runtime, cluster: &Cluster, node: usize) -> Client {
    let mut config =
        ClientConfig::from_profile(cluster.dir.join("client.toml")).unwrap().renew_session(false);
    config.addresses = vec![config.addresses[node].clone()];
    // Hundreds of sessions move at once, which can take many seconds on a busy machine.
    (config.patience.connect, config.patience.request) = (PATIENCE, PATIENCE);
    config.patience.reconnect = PATIENCE;
    // On a busy machine it would change its node by itself.
    config.patience.unanswered = Duration::from_secs(3);
    config.properties.insert("$Conflation".to_owned(), "off".to_owned());
    // In its first moments, a node does not know the addresses of the others yet.
    let knows_another_node = |client: &Client| client.nodes().len() > 1;
    let attempt = || Some(runtime.block_on(Client::connect(config.clone())).unwrap());
    wait(PATIENCE, || attempt().filter(knows_another_node)).unwrap()
}

/// Collects the values of the counter before its last one.
fn follow(runtime: &Runtime, client: &Client) -> JoinHandle<Vec<i64>> {
    let mut events = runtime.block_on(client.subscribe("counter")).unwrap();
    runtime.spawn(async move {
        let (mut values, mut received) = (events.as_json::<i64>(), Vec::new());
        loop {
            match values.next().await.unwrap().unwrap().value {
                END => return received,
                value => received.push(value),
            }
        }
    })
}

fn restart(cluster: &mut Cluster, node: &str) {
    cluster.stop(node);
    start(cluster, node);
}

fn start(cluster: &mut Cluster, node: &str) {
    cluster.run_node(node);
    let ready = wait(PATIENCE, || {
        let status = cluster.status()?;
        status["nodes"].as_array()?.iter().all(|node| node["state"] == "ready").then_some(())
    });
    assert!(ready.is_some(), "{}", cluster.logs());
}

fn counts(clients: &[Client]) -> [usize; 3] {
    NODES.map(|node| clients.iter().filter(|client| *client.node() == *node).count())
}

fn moves(clients: &[Client]) -> u64 {
    clients.iter().map(|client| client.statistics().reconnects).sum()
}
