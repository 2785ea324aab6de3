//! The metrics of the work queues. They are read from the state, so a removed queue leaves no series behind.

use std::collections::BTreeSet;

use quorate_protocol::queues::ListedQueue;
use quorate_runtime::telemetry::exposition::{put_listed, put_sample};

/// `webhooks` names the queues for which this node has a valid file.
pub(crate) fn exposition(queues: &[ListedQueue], webhooks: &BTreeSet<String>) -> String {
    let mut text = String::new();
    if queues.is_empty() {
        return text;
    }
    put_listed(&mut text, "quorate_queue_jobs");
    for it in queues {
        for (state, count) in [
            ("waiting", it.waiting),
            ("leased", it.leased),
            ("retrying", it.retrying),
            ("delayed", it.delayed),
            ("dead", it.dead),
        ] {
            put_sample(
                &mut text,
                "quorate_queue_jobs",
                [("queue", it.name.as_str()), ("state", state)],
                count,
            );
        }
    }
    let mut put = |name, value: &dyn Fn(&ListedQueue) -> Option<u64>| {
        put_listed(&mut text, name);
        for (queue, value) in queues.iter().filter_map(|it| Some((it, value(it)?))) {
            put_sample(&mut text, name, [("queue", queue.name.as_str())], value);
        }
    };
    put("quorate_queue_bytes", &|it| Some(it.bytes));
    put("quorate_queue_oldest_job_seconds", &|it| Some(it.oldest_ms / 1_000));
    put("quorate_queue_paused", &|it| Some(it.paused.into()));
    put("quorate_queue_accepted_total", &|it| Some(it.accepted));
    put("quorate_queue_done_total", &|it| Some(it.done));
    put("quorate_queue_dropped_total", &|it| Some(it.dropped));
    put("quorate_webhook_configured", &|it| {
        it.options.webhook.then(|| webhooks.contains(&it.name).into())
    });
    text
}
