//! Two nodes, of which one copies the topics of the other.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use super::end;
use crate::{Environment, Node};
use quorate_client::{Authority, Client, ClientConfig, Pending, RemoteServer, Value};
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::{Specification, TopicType};
use quorate_protocol::read::remotes::{Link, LinkState};
use quorate_protocol::record::Target;
use quorate_replication::RemoteLinks;
use quorate_replication::log_state::{HistoryFrom, HistoryRequest};
use quorate_runtime::config::{NodeSettings, RunFlags};
use quorate_runtime::supervisor::{ExitCode, Supervisor};

const PATIENCE: Duration = Duration::from_secs(30);

async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future).await.expect("it happens in time")
}

async fn start(dir: &Path, port: u16) -> Node {
    let text = format!(
        "name = 'n1'\ndir = {dir:?}\n[client]\nlisten = '127.0.0.1:{port}'\n[peer]\n\
         listen = '127.0.0.1:0'\n[http]\nlisten = '127.0.0.1:0'\n[web]\n\
         listen = '127.0.0.1:0'\n[log]\nsegment_bytes = '4MiB'\n"
    );
    let settings = NodeSettings::parse(&text, &dir.join("node.toml"), &RunFlags::default());
    let settings = settings.unwrap();
    let environment = Environment::system(&settings, None);
    soon(Node::start(settings, environment)).await.unwrap()
}

async fn stop(node: Node) {
    let exit = soon(Box::pin(node.run_until_stopped(std::future::ready(())))).await;
    assert_eq!(exit.code, ExitCode::DONE, "{exit}");
}

async fn client(dir: &Path, node: &Node, password: &str) -> Client {
    let authority = Authority::load(&dir.join("tls/ca.pem")).unwrap();
    let address = node.listen_addresses().client.to_string();
    let config = ClientConfig::new([address], authority).password("admin", password);
    soon(Box::pin(Client::connect(config))).await.unwrap()
}

/// Every number that the topic at a path has had, from the node's log.
async fn history(node: &Node, at: &TopicPath) -> Vec<i64> {
    let (mut numbers, mut from) = (Vec::new(), None);
    loop {
        let view = node.replication().view();
        let Some(topic) = view.topic_at(at).map(|topic| topic.info().clone()) else {
            return numbers;
        };
        let (last_entry, newest_first, limit) = (view.applied(), false, 10_000);
        let request = HistoryRequest { topic, last_entry, from, newest_first, limit };
        let Ok(page) = node.replication().topic_history(request).await else {
            // The index is being built.
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        };
        for value in page.values {
            numbers.push(i64::from_le_bytes(value.value.unwrap()[..].try_into().unwrap()));
        }
        match page.next {
            Some(next) => from = Some(HistoryFrom::Command(next)),
            None => return numbers,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_value_is_copied_once_while_both_nodes_are_restarted() {
    const EACH: i64 = 200;
    let (here, there) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (here, there) = (here.path(), there.path());
    let (mut target, mut source) = (start(here, 0).await, start(there, 0).await);
    let port = source.listen_addresses().client.port();
    let passwords = [&target, &source].map(|node| node.generated_password().unwrap().to_owned());
    let folder = here.join("remotes");
    fs::create_dir(&folder).unwrap();
    fs::copy(there.join("tls/ca.pem"), folder.join("paris.pem")).unwrap();
    fs::write(folder.join("paris.password"), &passwords[1]).unwrap();
    fs::set_permissions(folder.join("paris.password"), Permissions::from_mode(0o600)).unwrap();

    let writer = client(there, &source, &passwords[1]).await;
    let off = Specification::new(TopicType::Int64, [("CONFLATION", "off")]).unwrap();
    for at in ["a/1", "a/2"] {
        soon(writer.add_topic(at, &off)).await.unwrap();
    }
    soon(writer.set("a/2", Value::Int64(7))).await.unwrap();
    let admin = client(here, &target, &passwords[0]).await;
    let remote = RemoteServer {
        name: "paris".to_owned(),
        addresses: vec![format!("127.0.0.1:{port}")],
        selector: "?a/".to_owned(),
        branch: "remote/paris".to_owned(),
        principal: "admin".to_owned(),
        credentials: "paris".to_owned(),
    };
    assert_eq!(soon(admin.put_remote(remote)).await, Ok(true));
    let position = |node: &Node| {
        let view = node.replication().view();
        view.topics().remotes().get("paris").and_then(|remote| remote.position)
    };
    soon(async {
        while position(&target).is_none() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;

    let counted = Target::Path(TopicPath::parse("a/1").unwrap());
    let (mut pending, mut last): (Vec<Pending>, i64) = (Vec::new(), 0);
    for what in ["source", "target", "end"] {
        for _ in 0..EACH {
            last += 1;
            pending.push(soon(writer.update(&counted, Value::Int64(last))).await.unwrap());
        }
        match what {
            "source" => {
                stop(source).await;
                source = start(there, port).await;
            }
            "target" => {
                stop(target).await;
                // Gone while the link was down, and without an event of its value.
                assert_eq!(soon(writer.remove(">a/2")).await, Ok(1));
                target = start(here, 0).await;
            }
            _ => {}
        }
    }
    for one in pending {
        soon(one).await.unwrap();
    }
    let copy = TopicPath::parse("remote/paris/a/1").unwrap();
    soon(async {
        while history(&target, &copy).await.last() != Some(&last) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
    assert_eq!(history(&target, &copy).await, (1..=last).collect::<Vec<_>>());
    // The topic that is gone there is gone here.
    let counts = || {
        let view = target.replication().view();
        let remote = view.topics().remotes().get("paris").unwrap();
        (remote.topics, remote.resets)
    };
    soon(async {
        while counts() != (1, 0) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    stop(target).await;
    stop(source).await;
}

/// Reports the state of a link when it is dropped, as a link may that is being aborted.
struct LastReport(RemoteLinks);

impl Drop for LastReport {
    fn drop(&mut self) {
        let link = Link { state: LinkState::Retrying, since_ms: 1, error: String::new() };
        self.0.set("paris", link);
    }
}

#[tokio::test]
async fn a_link_that_has_ended_is_not_listed_whatever_it_has_reported_last() {
    let (supervisor, links) = (Supervisor::new("links"), RemoteLinks::default());
    let report = LastReport(links.clone());
    let link = supervisor.spawn("remote link", async move {
        let _report = report;
        std::future::pending::<()>().await;
    });
    soon(end(&links, "paris", link.abort_on_drop())).await;
    assert!(supervisor.stop(PATIENCE).await.is_empty());
    assert_eq!(links.get("paris"), None);
}
