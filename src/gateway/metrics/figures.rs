//! The metrics of this node. What collectors count is cached, and counted again only when somebody asks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::queues;
use quorate_domain::collectors::{Collector, CollectorReading, Counted};
use quorate_domain::id::Index;
use quorate_domain::machine::Machine;
use quorate_replication::Replication;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::{StopSignal, Supervisor};
use quorate_runtime::telemetry::exposition::{put_gauge, put_sample};
use quorate_runtime::telemetry::prometheus::Recorder;

/// Collectors count at most once in this time.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// After they have counted, they rest for so many times as long as that took.
const REST_FACTOR: u32 = 10;
/// The longest that a node counts for one collector.
const COUNT_TIME_MAX: Duration = Duration::from_secs(5);

/// The metrics of one node; clones share them.
#[derive(Debug, Clone)]
pub struct NodeFigures {
    counting: Arc<Counting>,
    supervisor: Supervisor,
}

#[derive(Debug)]
struct Counting {
    replication: Replication,
    clock: Clock,
    /// One thread counts at a time.
    turn: Arc<Semaphore>,
    newest: Mutex<Newest>,
    webhooks: Mutex<BTreeSet<String>>,
}

/// What was counted last.
#[derive(Debug, Clone, Default)]
struct Newest {
    readings: Arc<Vec<CollectorReading>>,
    /// The collectors for which it was done, by the commands that have put them.
    collectors: Vec<Index>,
    /// Until when it is used. None: nothing has been counted.
    valid_until: Option<Instant>,
}

impl NodeFigures {
    /// Of the node that `replication` belongs to; threads are started in the group `supervisor`, which has to be the
    /// node's: a drained node has metrics too.
    pub(crate) fn new(replication: Replication, supervisor: Supervisor, clock: Clock) -> Self {
        let (turn, newest) = (Arc::new(Semaphore::new(1)), Mutex::default());
        Self {
            counting: Arc::new(Counting {
                replication,
                clock,
                turn,
                newest,
                webhooks: Mutex::default(),
            }),
            supervisor,
        }
    }

    /// Records the queues for which this node has a valid webhook file.
    pub fn show_webhooks(&self, queues: BTreeSet<String>) {
        *self.counting.webhooks.lock() = queues;
    }

    /// All metrics of the process, and the newest figures of all collectors, in the text format of Prometheus. To write
    /// them takes milliseconds.
    pub(crate) fn all(&self) -> String {
        let mut text = Recorder::installed().map(|recorder| recorder.render()).unwrap_or_default();
        text.push_str(&self.counting.text(|_| true));
        text
    }

    /// The figures of the exported collectors, in the same format. It waits for them for `patience`; after that it has the
    /// former ones.
    pub async fn exported(&self, patience: Duration) -> String {
        self.refresh(patience).await;
        self.counting.text(|collector| collector.definition().is_exported)
    }

    /// Lets the collectors count if it is time, and waits for them for `patience`. After that there are their former
    /// figures.
    pub(crate) async fn refresh(&self, patience: Duration) {
        let count = async {
            // It is never closed.
            let Ok(turn) = Arc::clone(&self.counting.turn).acquire_owned().await else { return };
            if self.counting.is_current() {
                return;
            }
            let (counting, stop) = (Arc::clone(&self.counting), self.supervisor.stop_signal());
            let work = move || {
                counting.count(&stop);
                drop(turn);
            };
            // An error: the node stops.
            let _stopped = self.supervisor.blocking_low_priority("metric collectors", work).await;
        };
        // The thread continues, and what it counts is there for the next one who asks.
        let _late = tokio::time::timeout(patience, count).await;
    }
}

impl Counting {
    fn newest(&self) -> Newest {
        self.newest.lock().clone()
    }

    /// What was counted last is recent, and of the present collectors.
    fn is_current(&self) -> bool {
        let Newest { collectors, valid_until, .. } = self.newest();
        let is_recent = valid_until.is_some_and(|until| self.clock.now() < until);
        (is_recent || collectors.is_empty())
            && collectors == collectors_of(&self.replication.view())
    }

    fn count(&self, stop: &StopSignal) {
        let (begun, clock) = (self.clock.now(), self.clock);
        let former = self.newest().readings;
        let (view, node) = (self.replication.view(), self.replication.member().id);
        let begin = move || {
            let until = clock.now() + COUNT_TIME_MAX;
            move || !stop.is_stopped() && clock.now() < until
        };
        let readings = Arc::new(view.count_collectors(node, &former, begin));
        let rest = clock.since(begun).saturating_mul(REST_FACTOR).max(COUNT_INTERVAL);
        let (collectors, valid_until) = (collectors_of(&view), Some(clock.now() + rest));
        let newest = Newest { readings, collectors, valid_until };
        *self.newest.lock() = newest;
    }

    /// The newest figures of the wanted collectors, without those that have been removed or replaced since.
    fn text(&self, is_wanted: impl Fn(&Collector) -> bool) -> String {
        let present = collectors_of(&self.replication.view());
        let is_shown =
            |collector: &Collector| present.contains(&collector.put()) && is_wanted(collector);
        let listed = queues::reads::list(&self.replication.view(), self.clock.wall_ms());
        let webhooks = self.webhooks.lock().clone();
        exposition(&self.newest().readings, is_shown)
            + &queues::metrics::exposition(&listed, &webhooks)
    }
}

/// The collectors of a state, by the commands that have put them.
fn collectors_of(view: &Machine) -> Vec<Index> {
    view.configuration().collectors().iter().map(|collector| collector.put()).collect()
}

/// The figures of collectors in the text format of Prometheus.
fn exposition(readings: &[CollectorReading], is_wanted: impl Fn(&Collector) -> bool) -> String {
    let wanted: Vec<_> = readings.iter().filter(|one| is_wanted(&one.collector)).collect();
    let mut text = String::new();
    for (name, help, of_sessions) in [
        ("quorate_collector_sessions", "Connected sessions that a collector counts.", true),
        ("quorate_collector_topics", "Replicated topics that a collector counts.", false),
    ] {
        let is_of_kind = |one: &&&CollectorReading| {
            matches!(one.collector.definition().counted, Counted::Sessions { .. }) == of_sessions
        };
        let mut readings = wanted.iter().filter(is_of_kind).peekable();
        if readings.peek().is_some() {
            put_gauge(&mut text, name, help);
        }
        for CollectorReading { collector, groups, .. } in readings {
            let names = collector.labels();
            for group in groups {
                let labels = names.iter().map(String::as_str);
                let labels = labels.zip(group.values.iter().map(String::as_str));
                let labels = std::iter::once(("collector", collector.name())).chain(labels);
                put_sample(&mut text, name, labels, group.count);
            }
        }
    }
    if !wanted.is_empty() {
        let name = "quorate_collector_left_out";
        let help = "Sessions or topics that a collector does not count, as it has too many groups.";
        put_gauge(&mut text, name, help);
        for reading in &wanted {
            let label = ("collector", reading.collector.name());
            put_sample(&mut text, name, [label], reading.left_out);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::collectors::{CollectorDefinition, Group, TopicGrouping};

    #[test]
    fn figures_have_the_labels_of_their_groups() {
        let reading = |name: &str, counted, is_exported, values: &[&str]| {
            let definition = CollectorDefinition { counted, groups_max: 9, is_exported };
            let collector = Collector::new(name.to_owned(), definition, Index(1)).unwrap();
            let values = values.iter().map(|value| (*value).to_owned()).collect();
            let groups = vec![Group { values, count: 3 }];
            CollectorReading { collector: Arc::new(collector), groups, left_out: 2 }
        };
        let (filter, selector) = ("all".to_owned(), "?a//".to_owned());
        let by = vec!["$Principal".to_owned()];
        let sessions = Counted::Sessions { filter, by, drops_empty: false };
        let topics = Counted::Topics { selector, by: TopicGrouping::All };
        let readings =
            [reading("s \"1\"", sessions, true, &["ann"]), reading("t", topics, false, &[])];
        let text = exposition(&readings, |_| true);
        for line in [
            "# TYPE quorate_collector_sessions gauge",
            r#"quorate_collector_sessions{collector="s \"1\"",Principal="ann"} 3"#,
            r#"quorate_collector_topics{collector="t"} 3"#,
            r#"quorate_collector_left_out{collector="t"} 2"#,
        ] {
            assert!(text.lines().any(|found| found == line), "no {line} in\n{text}");
        }
        let exported = exposition(&readings, |collector| collector.definition().is_exported);
        assert!(!exported.contains("quorate_collector_topics"), "{exported}");
        assert_eq!(exposition(&readings, |_| false), "");
    }
}
