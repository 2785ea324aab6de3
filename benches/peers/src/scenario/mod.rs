//! The scenarios: those in which NATS gives the same guarantee as Quorate.

pub(crate) mod queue;

use self::queue::QueueLoad;

/// One row of the comparison.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) load: Load,
    /// The phase of the load's run that the row shows, counted from 0.
    pub(crate) phase: usize,
}

/// The load of a scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Load {
    /// Updates on three nodes, acknowledged when a quorum has flushed them, in a closed loop over
    /// [`TOPICS`] keys that all have a value. `is_batched` selects the fast batch publishing of NATS.
    Publish { window: u32, value_bytes: u32, is_batched: bool },
    /// One topic of one server to many subscribers over TLS; without a rate as fast as possible.
    Fanout { subscribers: u32, rate: Option<u32> },
    /// The standard shape of `quorate bench fanout`: many keys on three nodes, with the writer and the subscribers on followers.
    Tree,
    /// Requests over TLS in a cluster of three, to a client of the same node or of another one, which answers with the
    /// same value. With `is_polling`, Quorate's nodes and clients poll before they sleep.
    Requests { is_remote: bool, window: u32, is_polling: bool },
    /// Jobs of a work queue.
    Queue(QueueLoad),
}

/// Keys that updates are spread over.
pub(crate) const TOPICS: u32 = 10_000;
/// The size of each request and each reply.
pub(crate) const REQUEST_BYTES: u32 = 128;

/// The names do not change: the filters of the command line refer to them. Rows that share a run are neighbours, so that
/// the runs of a ratio are close in time.
pub(crate) const SCENARIOS: [Scenario; 19] = [
    publish("durable R3, 128 B, window 1", 1, 128, false),
    publish("durable R3, 128 B, window 64", 64, 128, false),
    publish("durable R3, 128 B, window 1024", 1_024, 128, false),
    publish("durable R3, 128 B, window 1024, NATS fast batch", 1_024, 128, true),
    publish("durable R3, 1 KiB, window 1024", 1_024, 1_024, false),
    fanout("fan-out to 100 over TLS, max", 100, None),
    fanout("fan-out to 1000 over TLS, 1000/s", 1_000, Some(1_000)),
    Scenario { name: "tree of 100,000 to 100 on followers, 10,000/s", phase: 0, load: Load::Tree },
    requests("requests over TLS, 128 B, same node", false, 1, false),
    requests("requests over TLS, 128 B, same node, polling", false, 1, true),
    requests("requests over TLS, 128 B, other node", true, 1, false),
    requests("requests over TLS, 128 B, 64 in flight", false, 64, false),
    queue("queue, publish", QueueLoad::Phases { is_ordered: false }, 0),
    queue("queue, take and acknowledge", QueueLoad::Phases { is_ordered: false }, 1),
    queue("queue, take in order, 100 paths", QueueLoad::Phases { is_ordered: true }, 1),
    queue("queue, 10,000 waiting", QueueLoad::Backlog { waiting: 10_000 }, 0),
    queue("queue, 100,000 waiting", QueueLoad::Backlog { waiting: 100_000 }, 0),
    queue("queue, 100 idle workers", QueueLoad::Idle { workers: 100 }, 0),
    queue("queue, 1,000 idle workers", QueueLoad::Idle { workers: 1_000 }, 0),
];

/// The scenarios whose names contain one of the filters; all if there is no filter. A filter that ends in `$` matches
/// only the end of a name.
///
/// # Errors
/// When a filter matches no scenario.
pub(crate) fn chosen(filters: &[String]) -> anyhow::Result<Vec<Scenario>> {
    let matches = |scenario: &Scenario, filter: &str| match filter.strip_suffix('$') {
        Some(end) => scenario.name.ends_with(end),
        None => scenario.name.contains(filter),
    };
    for filter in filters {
        anyhow::ensure!(
            SCENARIOS.iter().any(|scenario| matches(scenario, filter)),
            "no scenario matches '{filter}'; the scenarios are:\n{}",
            SCENARIOS.map(|scenario| scenario.name).join("\n")
        );
    }
    let is_chosen = |scenario: &Scenario| {
        filters.is_empty() || filters.iter().any(|filter| matches(scenario, filter))
    };
    Ok(SCENARIOS.into_iter().filter(is_chosen).collect())
}

const fn publish(name: &'static str, window: u32, value_bytes: u32, is_batched: bool) -> Scenario {
    Scenario { name, phase: 0, load: Load::Publish { window, value_bytes, is_batched } }
}

const fn fanout(name: &'static str, subscribers: u32, rate: Option<u32>) -> Scenario {
    Scenario { name, phase: 0, load: Load::Fanout { subscribers, rate } }
}

const fn requests(name: &'static str, is_remote: bool, window: u32, is_polling: bool) -> Scenario {
    Scenario { name, phase: 0, load: Load::Requests { is_remote, window, is_polling } }
}

const fn queue(name: &'static str, load: QueueLoad, phase: usize) -> Scenario {
    Scenario { name, phase, load: Load::Queue(load) }
}
