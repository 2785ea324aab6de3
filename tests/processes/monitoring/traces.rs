//! Traces, as a receiver of OTLP sees them.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;
use tokio::runtime::Runtime;

use super::{printed, set_telemetry};
use crate::harness::{Cluster, wait};

const TRACE: &str = "000102030405060708090a0b0c0d0e0f";
const CALLER: &str = "1011121314151617";

/// Serves as long as the runtime exists. Gives its address and the spans, each with its `node`.
fn receiver(runtime: &Runtime) -> (String, Arc<Mutex<Vec<Value>>>) {
    let spans = Arc::new(Mutex::new(Vec::new()));
    let received = Arc::clone(&spans);
    let receive = move |body: String| {
        let resource = &serde_json::from_str::<Value>(&body).unwrap()["resourceSpans"][0];
        let mut attributes = resource["resource"]["attributes"].as_array().unwrap().iter();
        let node = attributes.find(|one| one["key"] == "service.instance.id").unwrap();
        for mut span in resource["scopeSpans"][0]["spans"].as_array().unwrap().clone() {
            span["node"] = node["value"]["stringValue"].clone();
            received.lock().unwrap().push(span);
        }
        async { "{}" }
    };
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = format!("http://{}/v1/traces", listener.local_addr().unwrap());
    let routes = axum::Router::new().route("/v1/traces", axum::routing::post(receive));
    runtime.spawn(axum::serve(listener, routes).into_future());
    (address, spans)
}

#[test]
fn a_command_is_one_trace_over_all_nodes_and_needs_no_receiver() {
    let (dir, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let (address, spans) = receiver(&runtime);
    let mut cluster = Cluster::start(dir.path(), &["--no-restart"]);
    set_telemetry(&mut cluster, [&format!("otlp = '{address}'\ntrace_one_in = 1"); 3]);
    let set = "topics set a private --add string --header traceparent";
    printed(&cluster, &format!("{set}=malformed"));
    printed(&cluster, &format!("{set}=00-{TRACE}-{CALLER}-00"));
    printed(&cluster, &format!("{set}=00-{TRACE}-{CALLER}-01"));
    let named = |trace: &str, name: &str| -> Vec<Value> {
        let all = spans.lock().unwrap().clone().into_iter();
        all.filter(|span| span["traceId"] == trace && span["name"] == name).collect()
    };
    let complete = || (named(TRACE, "apply").len() >= 3).then_some(());
    assert!(wait(Duration::from_secs(20), complete).is_some(), "{spans:#?}");
    let [root] = &named(TRACE, "command")[..] else { panic!("{spans:#?}") };
    assert_eq!(root["parentSpanId"], CALLER);
    let time = |span: &Value, key: &str| span[key].as_str().unwrap().parse::<u64>().unwrap();
    for (name, nodes) in [("propose", 1..=1), ("flush", 2..=3), ("apply", 3..=3)] {
        let steps = named(TRACE, name);
        let found: BTreeSet<_> = steps.iter().map(|span| span["node"].as_str()).collect();
        assert!(nodes.contains(&found.len()), "{steps:#?}");
        for step in &steps {
            assert_eq!(step["parentSpanId"], root["spanId"]);
            assert!(time(root, "startTimeUnixNano") < time(step, "endTimeUnixNano"));
        }
    }
    let all = spans.lock().unwrap().clone();
    let sampled = all.iter().find(|span| span["name"] == "command").unwrap();
    assert_eq!(sampled["parentSpanId"], "");
    assert_eq!(named(sampled["traceId"].as_str().unwrap(), "apply").len(), 3);
    assert!(!Value::from(all).to_string().contains("private"));

    drop(runtime);
    printed(&cluster, "topics set a other");
    let reported = wait(Duration::from_secs(20), || cluster.logs().contains("Q-040").then_some(()));
    assert!(reported.is_some(), "{}", cluster.logs());
}
