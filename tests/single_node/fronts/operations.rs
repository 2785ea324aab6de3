//! Runs the cases of what operations need on every front: the file `fronts.txt` among the cases of permissions.
#![expect(clippy::indexing_slicing, reason = "a field that a JSON value lacks is null")]

use quorate::client::{Client, ScriptOptions, TopicType};
use quorate::domain::security::permission::PathPermission;
use quorate::domain::topic::specification::Specification;
use serde_json::{Value, json};

use super::web_rest::Web;
use super::web_socket::Page;
use crate::harness::{Node, soon};

const CASES: &str = include_str!("../../language/permission_cases/fronts.txt");
/// `ann:secret`.
pub(super) const ANN: &str = "Authorization: Basic YW5uOnNlY3JldA==";
const DENIED: u64 = 401;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operations_need_the_same_permissions_on_every_front() {
    let node = Node::start().await;
    let admin = node.client().await;
    admin.add_topic("t/a", TopicType::Int64).await.unwrap();
    let series = Specification::new(
        TopicType::Int64,
        [("TIME_SERIES", "true"), ("TIME_SERIES_RETAINED_RANGE", "limit 10")],
    )
    .unwrap();
    admin.add_topic("t/s", series).await.unwrap();
    let rules = "set roles for named sessions []\nadd principal \"ann\" \"secret\" [\"R\"]";
    apply(&admin, rules).await;
    let mut ann = Ann::connect(Web::of(&node).await).await;

    let (mut needed, mut operation, mut tried) = (Vec::new(), "", 0);
    for line in CASES.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (kind, text) = line.trim_start().split_once(' ').unwrap();
        match kind {
            "operation" => operation = text,
            "needs" => needed = text.split(' ').collect(),
            "try" => {
                for missing in &needed {
                    let others = needed.iter().filter(|permission| *permission != missing);
                    allow(&admin, others.copied()).await;
                    let code = ann.attempt(text).await;
                    assert_eq!(code, DENIED, "{operation}, without {missing}: {text}");
                }
                allow(&admin, needed.iter().copied()).await;
                let code = ann.attempt(text).await;
                assert_ne!(code, DENIED, "{operation}, with {needed:?}: {text}");
                tried += 1;
            }
            other => panic!("{other:?} is no kind of line"),
        }
    }
    assert!(tried >= 25, "{tried} lines");
}

/// Gives ann's role these permissions, and no others.
async fn allow(admin: &Client, permissions: impl Iterator<Item = &str>) {
    let (at_paths, global): (Vec<_>, Vec<_>) =
        permissions.partition(|permission| PathPermission::named(permission).is_some());
    let (at_paths, global) = (at_paths.join(" "), global.join(" "));
    let rules =
        format!("set \"R\" permissions [{global}]\nset \"R\" path \"t\" permissions [{at_paths}]");
    apply(admin, &rules).await;
}

async fn apply(admin: &Client, script: &str) {
    soon(admin.change_security(script, ScriptOptions::default())).await.unwrap();
}

/// Opens a page of a principal whose password is `secret`, with these fields in its hello; gives its welcome.
pub(super) async fn connect_as(principal: &str, web: Web, more: Value) -> (Page, Value) {
    let mut page = Page::open(web.0).await;
    let credentials = json!({ "password": { "principal": principal, "password": "secret" } });
    let mut hello = json!({ "version": 1, "client": "test", "credentials": credentials });
    for (field, value) in more.as_object().into_iter().flatten() {
        hello[field] = value.clone();
    }
    page.send(&[json!({ "hello": hello })]).await;
    let welcome = page.next_with("welcome").await["welcome"].take();
    (page, welcome)
}

/// A client that tries everything.
struct Ann {
    web: Web,
    page: Page,
    session: String,
    commands: u64,
    reads: u64,
}

impl Ann {
    async fn connect(web: Web) -> Self {
        let (page, welcome) = connect_as("ann", web, json!({})).await;
        let session = welcome["session"].as_str().unwrap().to_owned();
        Self { web, page, session, commands: 0, reads: 0 }
    }

    /// The wire error with which the node refuses an operation; zero: it does not.
    async fn attempt(&mut self, text: &str) -> u64 {
        if !text.starts_with('{') {
            // The head alone: an event stream has no end.
            let mut stream = self.web.send(text, &[ANN], "").await;
            let (status, _) = soon(super::web_rest::head(&mut stream)).await;
            return if status == 403 { DENIED } else { 0 };
        }
        let mut line: Value =
            serde_json::from_str(&text.replace("$SESSION", &self.session)).unwrap();
        let (number, count) = match line["read"].is_null() {
            true => ("n", &mut self.commands),
            false => ("r", &mut self.reads),
        };
        *count += 1;
        let sent = json!(*count);
        line[number] = sent.clone();
        self.page.send(&[line]).await;
        loop {
            let answer = self.page.next().await.unwrap();
            if answer[number] == sent {
                let refused = match number {
                    "n" => &answer["refused"],
                    _ => &answer["reply"]["answer"]["refused"],
                };
                return refused["code"].as_u64().unwrap_or(0);
            }
            if number == "n" && !answer["ok"].is_null() {
                return 0;
            }
        }
    }
}
