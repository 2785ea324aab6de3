//! Every kind of call of a client, again and again while nodes are killed.

use std::cell::Cell;
use std::fmt::Display;
use std::fs;
use std::time::Duration;

use futures::future::{LocalBoxFuture, join_all};
use quorate::client::{
    Client, ClientConfig, ErrorCode, Fetch, HandlerOptions, History, LockScope, MetricCollector,
    MetricsQuestion, ReadLevel, ScriptOptions, SeriesQuery, SessionControl, SessionId,
    Specification, TopicPath, TopicType, Value,
};

use crate::harness::{Cluster, say};

/// Calls give up after 10 seconds. Some of them are several requests, and the machine is busy.
const ENDS_WITHIN: Duration = Duration::from_secs(30);
/// Time limit for killed nodes to serve clients again.
const RETURNS_WITHIN: Duration = Duration::from_secs(60);
const KILLS: usize = 5;
const NODES: [&str; 3] = ["n1", "n2", "n3"];
const RULES: &str = "set \"OPERATOR\" path \"z\" permissions [READ_TOPIC]";

/// Waits for the end of a call; gives its error, if it has one.
fn ends<'a, T: 'a, E: Display + 'a>(
    name: &'static str,
    call: impl Future<Output = Result<T, E>> + 'a,
) -> LocalBoxFuture<'a, Option<String>> {
    Box::pin(async move {
        match tokio::time::timeout(ENDS_WITHIN, call).await {
            Ok(ended) => ended.err().map(|error| format!("{name}: {error}")),
            Err(_) => panic!("{name} has not ended"),
        }
    })
}

/// Makes every kind of call at once; gives the errors.
async fn call_everything(client: &Client, config: &ClientConfig, round: usize) -> Vec<String> {
    let at = TopicPath::parse("a").unwrap();
    let handled = format!("handled/{round}");
    let series = Specification::new(
        TopicType::Int64,
        [("TIME_SERIES", "true"), ("TIME_SERIES_RETAINED_RANGE", "limit 10")],
    )
    .unwrap();
    let (nobody, close) = ([SessionId(5)], SessionControl::Close);
    let all = || Fetch { selector: "?.*//".to_owned(), ..Fetch::default() };
    let request = async {
        loop {
            let Err(error) = client.request("nobody", "?").await else { return Ok(()) };
            match error.code() {
                Some(ErrorCode::NoHandler) => return Ok(()),
                // The session has moved meanwhile, as it may after the last kill: the library does not repeat a request.
                Some(ErrorCode::RequestLost) => {}
                _ => return Err(error),
            }
        }
    };
    let history = History { path: "a".to_owned(), ..History::default() };
    let collector = MetricCollector::sessions("all", &[]);
    let calls = [
        ends("connect", Client::connect(config.clone())),
        ends("add a topic", client.add_topic("a", TopicType::Int64)),
        ends("set", client.set("a", Value::Int64(round as i64))),
        ends("open a stream", client.open_stream(&at, None, &[])),
        ends("get", client.get("a")),
        ends("fetch", client.fetch(all(), ReadLevel::Local)),
        ends("fetch the newest", client.fetch(all(), ReadLevel::Linearizable)),
        ends("history", client.history(history, ReadLevel::Local)),
        ends("remove", client.remove(">nothing")),
        ends("add a time series", client.add_topic("s", series)),
        ends("append", client.append_event("s", round as i64, None)),
        ends("time series", client.time_series("s", SeriesQuery::default())),
        ends("subscribe", client.subscribe(">a")),
        ends("listen", client.listen(">a")),
        ends("select", client.select("own", ">a")),
        ends("deselect", client.deselect("own", ">a")),
        ends("ping", client.ping(ReadLevel::Linearizable)),
        ends("own session", client.session_info()),
        ends("sessions", client.sessions_where("all")),
        ends("close sessions", client.control_sessions(&nobody, &close)),
        ends("watch sessions", client.watch_sessions("all")),
        ends("lock", client.try_lock("job", LockScope::Session)),
        ends("locks", client.locks(None)),
        ends("will", client.set_will("a", Value::Int64(0), Duration::ZERO)),
        ends("request", request),
        ends("handle", client.handle_requests(handled.as_str(), HandlerOptions::default())),
        ends("handlers", client.handlers(None)),
        ends("put a view", client.put_view("v", "map ?b// to c/<path(1)>")),
        ends("views", client.views()),
        ends("put a mapping", client.put_branch_mapping("d", &[("all", "e")])),
        ends("mappings", client.branch_mappings()),
        ends("put a collector", client.put_collector("all", collector)),
        ends("metrics", client.metrics(MetricsQuestion::default())),
        ends("rules", client.security_rules(None)),
        ends("change rules", client.change_security(RULES, ScriptOptions::default())),
        ends("cluster status", client.cluster_status()),
    ];
    join_all(calls).await.into_iter().flatten().collect()
}

/// Kills some of the nodes, or all, and waits until they serve clients again: `dev` starts them.
async fn kill_some(cluster: &Cluster) {
    let pid = |node: &str| fs::read_to_string(cluster.dir.join(node).join("pid")).ok();
    let draw = quorate::entropy::number().unwrap() % 7 + 1;
    let chosen = NODES.iter().zip(0..).filter(|(_, place)| (draw >> place) & 1 == 1);
    let killed: Vec<_> = chosen.map(|(node, _)| (*node, pid(node))).collect();
    for (node, _) in &killed {
        cluster.kill(node);
    }
    say(&format!("killed {killed:?}"));
    let serves = |node: &str, former: &Option<String>| {
        let now = pid(node);
        now.is_some() && now != *former && cluster.dir.join(node).join("ports.json").exists()
    };
    let returning = async {
        while !killed.iter().all(|(node, former)| serves(node, former)) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let returned = tokio::time::timeout(RETURNS_WITHIN, returning).await;
    assert!(returned.is_ok(), "{killed:?} did not come back\n{}", cluster.logs());
}

/// Point 30 of the conformance list.
#[test]
fn point_30_every_call_ends_in_time_while_nodes_are_killed_at_random() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let config =
        ClientConfig::from_profile(cluster.dir.join("client.toml")).unwrap().renew_session(false);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let client = Client::connect(config.clone()).await.unwrap();
        let is_over = Cell::new(false);
        let killing = async {
            for _ in 0..KILLS {
                kill_some(&cluster).await;
            }
            is_over.set(true);
        };
        let calling = async {
            let mut round = 0;
            while !is_over.get() {
                round += 1;
                let errors = call_everything(&client, &config, round).await;
                say(&format!("round {round}: {errors:?}"));
            }
            round
        };
        let ((), rounds) = tokio::join!(killing, calling);
        // With all nodes every call is answered.
        let errors = call_everything(&client, &config, rounds + 1).await;
        assert!(errors.is_empty(), "{errors:#?}\n{}", cluster.logs());
        client.close().await;
    });
}
