//! The cluster's state in one file, and a new cluster from it.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Command, Output};

use quorate::client::Patience;
use quorate::domain::topic::path::TopicPath;
use quorate::domain::topic::specification::{Specification, TopicType};
use serde_json::Value;

use crate::harness::BINARY;
use crate::lone_node::LoneNode;

fn quorate(arguments: &[&str]) -> Output {
    Command::new(BINARY).args(arguments).output().unwrap()
}

fn json(output: &Output) -> Value {
    let text = String::from_utf8_lossy(&output.stderr);
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{text}"))
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_a_running_node_becomes_a_new_cluster() {
    let scratch = tempfile::tempdir().unwrap();
    let (first, second) = (scratch.path().join("first"), scratch.path().join("second"));
    for dir in [&first, &second] {
        std::fs::create_dir(dir).unwrap();
    }
    let node = LoneNode::new(&first, &first);
    let running = node.start(&[]).serves();
    let client = running.client(Patience::default()).await;
    let specification = Specification::plain(TopicType::Json);
    client.add_topic(&TopicPath::parse("stock/AAPL").unwrap(), &specification).await.unwrap();
    let mut entries = Vec::new();
    for value in ["1", "2", "3"] {
        let set = client.set_json("stock/AAPL", &value.parse::<u8>().unwrap()).await.unwrap();
        entries.push(set.index.entry());
    }
    client.close().await;

    let file = scratch.path().join("backup");
    let backup = quorate(&["backup", text(&node.dir), text(&file), "--json"]);
    assert_eq!(json(&backup)["topics"], 1);
    let again = quorate(&["backup", text(&node.dir), text(&file)]);
    assert_eq!(again.status.code(), Some(2), "a backup is not replaced");

    // Any earlier state can be printed.
    for (entry, value) in entries.iter().zip([1, 2, 3]) {
        let at = entry.to_string();
        let state = quorate(&["state", text(&node.dir), "stock/AAPL", "--at", &at, "--json"]);
        let state = json(&state);
        assert_eq!((&state["topic"], &state["value"]), (&"stock/AAPL".into(), &value.into()));
    }
    let beyond = quorate(&["state", text(&node.dir), "--at", "999999"]);
    assert_eq!(beyond.status.code(), Some(2));
    let same = quorate(&["log", "diff", text(&node.dir), text(&node.dir), "--json"]);
    assert_eq!(json(&same)["differ"], false);

    let restored = LoneNode::new(&second, &second);
    let into = quorate(&["restore", text(&file), text(&node.dir), "--name", "n1"]);
    assert_eq!(into.status.code(), Some(2), "a node's directory is not replaced");
    // Only root can give the folder away. For any other user, folder and files have the same owner anyway.
    let _given = std::os::unix::fs::chown(&second, Some(4321), Some(4321));
    let into = quorate(&["restore", text(&file), text(&restored.dir), "--name", "n1", "--json"]);
    assert_eq!(json(&into), json(&backup));
    let owner = |path: &Path| path.metadata().unwrap().uid();
    for name in ["", "identity.a", "log/hard-state", "snapshots"] {
        assert_eq!(owner(&restored.dir.join(name)), owner(&second), "{name}");
    }
    let different = quorate(&["log", "diff", text(&node.dir), text(&restored.dir), "--json"]);
    assert_eq!(different.status.code(), Some(1));
    // Both run beside each other, and the new one starts again from its own log.
    for value in [3_u8, 4] {
        let copy = restored.start(&[]).serves();
        let client = copy.client(Patience::default()).await;
        let found = client.get("stock/AAPL").await.unwrap().unwrap();
        assert_eq!(found.as_json::<u8>().unwrap().unwrap(), value);
        client.set_json("stock/AAPL", &4).await.unwrap();
        client.close().await;
        copy.stop();
    }
    running.stop();
}
