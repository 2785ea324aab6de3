//! The quotas of the cluster's rules hold for topics outside of replication.

use quorate::client::{ErrorCode, Fetch, ReadLevel, ScriptOptions, Target, TopicPath, Value};
use quorate::domain::topic::specification::TopicType;

use crate::clients::switches::all_but;
use crate::clients::{Gateways, soon};
use crate::test_cluster::TestCluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_of_local_topics_keeps_to_its_quota() {
    let mut cluster = TestCluster::new(1, &["n1"]);
    cluster.switches.topics = all_but("d");
    cluster.start_all().await;
    cluster.settle().await;
    let gateways = Gateways::open(&cluster);
    let admin = gateways.client(&["n1"]).await;
    let rule = "limit each branch below \"d\" to 10 topics 8 KiB";
    soon(admin.change_security(rule, ScriptOptions::default())).await.unwrap();
    let add = async |path: &str| soon(admin.add_topic(path, TopicType::String)).await;
    let paths: Vec<String> = (0..10).map(|at| format!("d/a/{at}")).collect();
    for path in &paths {
        assert!(add(path.as_str()).await.unwrap().topic.is_local());
    }
    let refused = add("d/a/x").await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::QuotaExceeded));
    let limit = "the branch d/a is limited to 10 topics and 8 KiB";
    assert!(refused.to_string().ends_with(limit), "{refused}");
    add("d/b/x").await.unwrap();

    // The topics take 2,610 bytes, so two of these values fit. Most of the updates are in one entry.
    let (value, mut sent) = ("x".repeat(2_000), Vec::new());
    for path in &paths {
        let target = Target::Path(TopicPath::parse(path).unwrap());
        sent.push(soon(admin.update(&target, Value::from(value.as_str()))).await.unwrap());
    }
    for (at, pending) in sent.into_iter().enumerate() {
        let code = soon(pending).await.err().and_then(|error| error.code());
        assert_eq!(code, (at >= 2).then_some(ErrorCode::QuotaExceeded), "{at}");
    }
    let fetch = Fetch { selector: "?d/a//".to_owned(), values: Some(0), ..Fetch::default() };
    let topics = soon(admin.fetch(fetch, ReadLevel::Local)).await.unwrap().topics;
    let with_value = topics.iter().filter(|topic| topic.value.is_some()).count();
    assert_eq!((topics.len(), with_value), (10, 2));

    soon(admin.remove(">d/a/0")).await.unwrap();
    add("d/a/x").await.unwrap();
    assert_eq!(add("d/a/y").await.unwrap_err().code(), Some(ErrorCode::QuotaExceeded));
    let lifted = admin.change_security("remove limit below \"d\"", ScriptOptions::default());
    soon(lifted).await.unwrap();
    add("d/a/y").await.unwrap();
}
