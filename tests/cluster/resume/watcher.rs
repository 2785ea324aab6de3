//! A client that watches everything over connections that stall, and checks that no event is lost or
//! repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate::client::{
    Client, ClientConfig, Event, EventStream, Patience, StartFrom, UnsubscribeReason,
};
use quorate::domain::id::Position;
use quorate::supervisor::Supervisor;

use super::NODES;
use super::line::{Breaks, Cut, Line};
use crate::clients::{Gateways, soon};

/// What a program has learnt from its events, and which of them were inconsistent.
#[derive(Default)]
pub(super) struct Received {
    pub(super) topics: BTreeMap<String, Option<i64>>,
    pub(super) listed: BTreeSet<String>,
    /// Values other than initial ones.
    pub(super) values: Vec<(Position, String, i64)>,
    pub(super) current: usize,
    pub(super) moved: usize,
    /// The first line stalled before the head of the event stream had passed.
    pub(super) headless: bool,
    pub(super) resets: usize,
    log: Vec<String>,
    wrong: Vec<String>,
}

impl Received {
    fn check(&mut self, holds: bool, what: &str) {
        if !holds {
            self.wrong.push(format!("{what}, at {}", self.log.len()));
        }
    }

    pub(super) fn event(&mut self, event: Event) {
        self.log.push(format!("{} {}", event.position(), brief(&event)));
        match event {
            Event::Subscribed { topic, .. } => {
                let known = self.topics.insert(topic.path.to_string(), None);
                self.check(known.is_none(), "subscribed twice");
            }
            Event::Value { position, topic, value, initial, .. } => {
                let path = topic.path.to_string();
                let number = i64::from_le_bytes(value.unwrap()[..].try_into().unwrap());
                let known = self.topics.insert(path.clone(), Some(number));
                self.check(known.is_some(), "a value before its topic");
                let last = known.flatten();
                let follows = last.is_none_or(|last| number == last + 1);
                self.check(follows, "a value lost or repeated");
                if !initial {
                    self.values.push((position, path, number));
                }
            }
            Event::Unsubscribed { topic, .. } => {
                let known = self.topics.remove(topic.path.as_str());
                self.check(known.is_some(), "unsubscribed twice");
            }
            Event::Reset { .. } => {
                self.topics.clear();
                self.resets += 1;
            }
            Event::Current { .. } => self.current += 1,
            Event::Moved { position, .. } => {
                self.headless |= self.moved == 0 && position == Position::START;
                self.moved += 1;
            }
            other => self.check(false, &format!("an event out of place: {other:?}")),
        }
    }

    fn notice(&mut self, event: Event) {
        self.log.push(format!("{} notice {}", event.position(), brief(&event)));
        match event {
            Event::Added { topic, .. } | Event::Selected { topic, .. } => {
                let new = self.listed.insert(topic.path.to_string());
                self.check(new, "listed twice");
            }
            Event::Removed { topic, .. } => {
                let known = self.listed.remove(topic.path.as_str());
                self.check(known, "removed twice");
            }
            Event::Reset { .. } => self.listed.clear(),
            Event::Moved { .. } | Event::Current { .. } => {}
            other => self.check(false, &format!("a notice out of place: {other:?}")),
        }
    }
}

impl std::fmt::Debug for Received {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let topics = self.topics.keys().cloned().collect::<Vec<_>>().join(" ");
        let listed = self.listed.iter().cloned().collect::<Vec<_>>().join(" ");
        let (log, wrong) = (self.log.join("\n"), &self.wrong);
        write!(formatter, "topics {topics}\nlisted {listed}\nwrong {wrong:?}\nlog\n{log}")
    }
}

fn brief(event: &Event) -> String {
    let topic = event.topic().map_or("", |topic| topic.path.as_str());
    match event {
        Event::Subscribed { .. } => format!("+{topic}"),
        Event::Unsubscribed { reason: UnsubscribeReason::Requested, .. } => format!("~{topic}"),
        Event::Unsubscribed { .. } => format!("-{topic}"),
        Event::Value { value, initial, .. } => {
            let number =
                value.as_ref().map(|value| i64::from_le_bytes(value[..].try_into().unwrap()));
            format!("{topic}{}{number:?}", if *initial { ":" } else { "=" })
        }
        Event::Moved { node, .. } => format!("moved to {node}"),
        Event::Reset { reason, .. } => format!("reset {reason:?}"),
        Event::Current { .. } => "current".to_owned(),
        Event::Added { .. } => format!("added {topic}"),
        Event::Removed { .. } => format!("removed {topic}"),
        Event::Selected { .. } => format!("selected {topic}"),
        other => format!("{other:?}"),
    }
}

/// A program that watches everything over lines that stall.
pub(super) struct Watcher {
    pub(super) cuts: Vec<Cut>,
    pub(super) lines: Vec<Line>,
    pub(super) client: Client,
    pub(super) received: Arc<Mutex<Received>>,
    pub(super) _supervisor: Supervisor,
}

impl Watcher {
    /// Connects to the first node, over the first line if there is one; the session may move to the
    /// others, over the other lines.
    pub(super) async fn connect(
        gateways: &Gateways,
        nodes: &[&str],
        cuts: &[Cut],
        breaks: Breaks,
    ) -> Self {
        Self::connect_from(gateways, nodes, cuts, breaks, None).await
    }

    /// The same; the session's events start at a past position.
    pub(super) async fn connect_from(
        gateways: &Gateways,
        nodes: &[&str],
        cuts: &[Cut],
        breaks: Breaks,
        from: Option<StartFrom>,
    ) -> Self {
        let direct = |node: &&str| gateways.by_node[*node].local_address();
        let open = |(node, cut): (_, &Cut)| Line::open(&gateways.ca, direct(node), *cut, breaks);
        let lines: Vec<Line> = nodes.iter().zip(cuts).map(open).collect();
        let without_line = nodes.iter().skip(lines.len()).map(direct);
        let in_order: Vec<_> = lines.iter().map(Line::address).chain(without_line).collect();
        let addresses = match lines.first() {
            Some(first) => first.addresses_with(&in_order[1..]),
            None => vec![in_order[0].to_string()],
        };
        let config = ClientConfig::new(addresses, gateways.authority.clone())
            .renew_session(false)
            .password("admin", "secret")
            .patience(faithful());
        let mut config = config;
        config.from = from;
        let client = soon(Client::connect(config)).await.unwrap();
        assert_eq!(&*client.node(), nodes[0]);
        let received = Arc::default();
        let supervisor = Supervisor::new("watcher");
        Self { cuts: cuts.to_vec(), lines, client, received, _supervisor: supervisor }
    }

    /// Subscribes and listens to everything, and consumes the events.
    pub(super) fn watch(&self) {
        let (client, received) = (self.client.clone(), Arc::clone(&self.received));
        self._supervisor.spawn("watch", async move {
            let events = client.subscribe("?.*//").await.unwrap();
            let notices = client.listen("?.*//").await.unwrap();
            take(events, notices, received).await;
        });
    }

    pub(super) fn received(&self) -> MutexGuard<'_, Received> {
        self.received.lock().unwrap()
    }

    /// Whether every line that was to stall has, or the session has left them before: on a busy machine a
    /// node may be without a leader for a moment, and give up its sessions or refuse them.
    pub(super) fn is_cut(&self) -> bool {
        let stalled = self.lines.iter().filter(|line| line.is_dead()).count();
        let node = self.client.node();
        let has_line = NODES.iter().take(self.lines.len()).any(|name| *name == &*node);
        stalled == self.lines.len() || !has_line || self.received().moved > stalled
    }

    /// Whether the session has moved, and is not behind a stalled line. It may be back at a node that it had left before
    /// that node's line stalled.
    pub(super) fn has_moved_on(&self) -> bool {
        let node = self.client.node();
        let mut lines = NODES.iter().zip(&self.lines);
        self.received().moved > 0 && !lines.any(|(name, line)| **name == *node && line.is_dead())
    }

    /// Whether there was no inconsistency so far, and this holds.
    pub(super) fn has(&self, holds: impl Fn(&Received) -> bool) -> bool {
        let received = self.received();
        assert!(received.wrong.is_empty(), "{:?}: {:?}", self.cuts, *received);
        holds(&received)
    }
}

async fn take(mut events: EventStream, mut notices: EventStream, received: Arc<Mutex<Received>>) {
    loop {
        tokio::select! {
            event = events.next() => match event {
                Some(event) => received.lock().unwrap().event(event),
                None => return,
            },
            notice = notices.next() => match notice {
                Some(notice) => received.lock().unwrap().notice(notice),
                None => return,
            },
        }
    }
}

/// Waits until this holds for every watcher; names the one that it does not hold for.
pub(super) async fn all(watchers: &[Watcher], what: &str, holds: impl Fn(&Watcher) -> bool) {
    let mut patience = 0;
    loop {
        let Some(late) = watchers.iter().find(|watcher| !holds(watcher)) else { return };
        patience += 1;
        assert!(patience < 9_000, "never: {what}: {:?}: {:?}", late.cuts, *late.received());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Heartbeat interval that the watchers request.
pub(super) const BEAT: Duration = Duration::from_millis(250);

/// A client that stays with its node until the connection breaks, even without heartbeats: on a
/// busy machine an answer may take seconds, and a client that left for that would skip a line
/// before its event.
fn faithful() -> Patience {
    let long = Duration::from_secs(60);
    Patience {
        connect: long,
        reconnect: long,
        outage: Duration::ZERO,
        request: long,
        unanswered: long,
        heartbeat: BEAT,
        dead: long,
        attempt: long,
        silence: Duration::from_secs(60),
    }
}
