//! The reasons why a client may receive nothing, from the queries that explain a session.

use serde::Deserialize;

use quorate_client::{Client, SessionId};
use quorate_runtime::clock::wall_time_text;

#[derive(Deserialize)]
struct Explained {
    subscriptions: Vec<Subscription>,
    subscription_count: usize,
    queue: Option<Queue>,
}

#[derive(Deserialize)]
struct Subscription {
    filter: String,
    selects: bool,
    access: Option<String>,
    rule: Option<String>,
    topics: Option<Topics>,
}

#[derive(Deserialize)]
struct Topics {
    matching: u64,
    readable: Option<u64>,
    is_cut: bool,
}

#[derive(Deserialize)]
struct Queue {
    has_overflowed: bool,
}

#[derive(Deserialize)]
struct Activity {
    connection: Option<Connection>,
}

#[derive(Deserialize)]
struct Connection {
    #[serde(default)]
    refusals: Vec<Refusal>,
}

#[derive(Deserialize)]
struct Refusal {
    at_ms: u64,
    text: String,
}

/// One sentence for each obstacle to delivery that the cluster knows of.
pub(super) async fn of(client: &Client, session: SessionId) -> anyhow::Result<Vec<String>> {
    let explained: Option<Explained> =
        serde_json::from_str(&client.explain_session(session).await?)?;
    let mut found = explained.map(Explained::findings).unwrap_or_default();
    for report in client.session_activity(session).await? {
        // A member that has not answered has no text.
        let activity = serde_json::from_str::<Activity>(&report).ok();
        let connection = activity.and_then(|it| it.connection);
        for Refusal { at_ms, text } in connection.into_iter().flat_map(|it| it.refusals) {
            found.push(format!("refused at {}: {text}", wall_time_text(at_ms)));
        }
    }
    Ok(found)
}

impl Explained {
    fn findings(self) -> Vec<String> {
        let selecting = || self.subscriptions.iter().filter(|it| it.selects);
        let mut found: Vec<String> = selecting().filter_map(Subscription::finding).collect();
        let (listed, all) = (self.subscriptions.len(), self.subscription_count);
        if listed < all {
            found.push(format!("only the first {listed} of {all} selections were checked"));
        } else if selecting().next().is_none() {
            found.push("the client has no subscriptions".to_owned());
        }
        if selecting().any(|it| it.access.is_none()) {
            found.push("you need VIEW_SECURITY to see what the client may read".to_owned());
        }
        if self.queue.as_ref().is_some_and(|queue| queue.has_overflowed) {
            found.push("the queue of MQTT messages has overflowed".to_owned());
        }
        found
    }
}

impl Subscription {
    fn finding(&self) -> Option<String> {
        // The figures below $SYS are no topics.
        let filter = Some(&self.filter).filter(|it| !it.starts_with("$SYS/"))?;
        if self.access.as_deref() == Some("none") {
            let rule = self.rule.as_deref().unwrap_or_default();
            return Some(format!(
                "the client lacks READ_TOPIC for all that matches {filter}: {rule}"
            ));
        }
        let &Topics { matching, readable, is_cut } = self.topics.as_ref()?;
        match matching.saturating_sub(readable.unwrap_or(matching)) {
            0 if self.access.as_deref() == Some("some") => {
                Some(format!("the client lacks READ_TOPIC for a part of what {filter} can match"))
            }
            0 if matching == 0 && !is_cut => Some(format!(
                "no stored topic that you may read matches {filter}; check the spelling, and write a branch as ?path/"
            )),
            0 => None,
            withheld => Some(format!(
                "the client lacks READ_TOPIC for {withheld} of the {matching} topics that match {filter}"
            )),
        }
    }
}
