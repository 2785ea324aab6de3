//! Each accepted job is in exactly one state, no ordered path has two leases, and the balances reach the exact sum.
//!
//! The expected balances follow from the amounts that the producers recorded. The states are those of the replayed log, and
//! the usual oracles check that the nodes had the same ones.

use std::collections::{BTreeMap, BTreeSet};

use quorate::domain::id::Index;
use quorate::domain::work_queue::JobState;

use super::books::{ACCOUNTS, Answer, Books, ORDERED, Terms, path_of};
use super::reference::{self, Fates};
use crate::history::{Happening, History};
use crate::oracles::Violation;
use crate::replay::Replay;
use crate::runs::{Exercised, count};

const NAME: &str = "queues";

const PAID: &str = "job done in a transaction";
const FULL: &str = "job refused by a full queue";
const UNKNOWN: &str = "job with an unknown outcome";
const VANISHED: &str = "vanished worker";
const RESTARTED: &str = "start from a snapshot while jobs exist";
const INSTALLED: &str = "snapshot with jobs from another node";

/// What a series of runs must have.
pub(super) const CASES: [&str; 13] = [
    PAID,
    FULL,
    VANISHED,
    RESTARTED,
    INSTALLED,
    reference::EXPIRED,
    reference::STALE,
    reference::SUPERSEDED,
    reference::LATE,
    reference::BLOCKED,
    reference::DUE,
    reference::REVIVED,
    reference::REPEATED,
];

/// The first finding of each rule.
pub(super) fn check(
    books: &Books,
    terms: Terms,
    history: &History,
    replay: &Replay,
    exercised: &mut Exercised,
) -> Vec<Violation> {
    let answers = |answer| books.orders.iter().filter(|it| it.answer == answer).count() as u64;
    exercised.extend([
        (PAID, books.payments.len() as u64),
        (FULL, answers(Answer::QueueFull)),
        (UNKNOWN, answers(Answer::Unknown)),
        (VANISHED, books.vanished_workers as u64),
    ]);
    count_snapshots(history, replay, exercised);

    let mut findings = vec![two_leases(replay)];
    match reference::follow(replay, &books.orders, terms, exercised) {
        Ok(fates) => findings.extend([
            not_once(books, &fates),
            never_leased(books, &fates),
            unfinished(books, &fates),
            wrong_balances(books, &fates, history),
        ]),
        Err(difference) => findings.push(Some(difference)),
    }
    findings.into_iter().flatten().map(|text| Violation::new(NAME, text)).collect()
}

fn two_leases(replay: &Replay) -> Option<String> {
    replay.entries.iter().find_map(|entry| {
        let queue = replay.after(entry.index)?.queues().get(ORDERED)?;
        let mut paths = BTreeSet::new();
        let mut leased = queue.jobs().filter(|job| job.state == JobState::Leased);
        let second = leased.find(|job| !paths.insert(job.content.path.as_str()))?;
        Some(format!("{} has two leases after entry {}", second.content.path, entry.index))
    })
}

/// A job whose places in the log contradict the answer to its producer.
fn not_once(books: &Books, fates: &Fates) -> Option<String> {
    books.orders.iter().enumerate().find_map(|(number, order)| {
        let places = fates.accepted.iter().filter(|it| it.0 == number);
        let at: Vec<Index> = places.map(|it| it.1).collect();
        let is_wrong = match order.answer {
            Answer::Accepted(index) => at != [index],
            Answer::QueueFull | Answer::Refused => !at.is_empty(),
            Answer::Unknown => at.len() > 1,
            Answer::Awaited => true,
        };
        is_wrong.then(|| format!("job {number}, {order:?}, was accepted at {at:?}"))
    })
}

fn never_leased(books: &Books, fates: &Fates) -> Option<String> {
    let wrong = books.deliveries.iter().find(|it| {
        fates.leases.get(&(it.receipt.job, it.receipt.lease)) != Some(&(it.number, it.attempt))
    })?;
    Some(format!("a worker has received {wrong:?}, which no command has leased"))
}

fn unfinished(books: &Books, fates: &Fates) -> Option<String> {
    let lost = books.payments.iter().find(|(number, at)| fates.finished.get(number) != Some(at));
    let left = fates.accepted.iter().find(|(number, _)| !fates.finished.contains_key(number));
    let lost = lost.map(|(number, at)| format!("job {number} was acknowledged as done at {at}"));
    lost.or_else(|| left.map(|(number, _)| format!("job {number} is not done in the end")))
        .or_else(|| (!books.is_drained).then(|| "the operator never saw empty queues".to_owned()))
}

fn wrong_balances(books: &Books, fates: &Fates, history: &History) -> Option<String> {
    let mut expected = [0; ACCOUNTS];
    for order in fates.accepted.iter().map(|(number, _)| &books.orders[*number]) {
        expected[order.account] += order.amount;
    }
    history.states.finals.iter().find_map(|state| {
        let balance = |account| state.topics.get(&path_of(account)).and_then(|it| it.0);
        let found: [i64; ACCOUNTS] = std::array::from_fn(|account| balance(account).unwrap_or(0));
        (found != expected)
            .then(|| format!("{} has the balances {found:?} instead of {expected:?}", state.node))
    })
}

/// A node whose log was purged starts from a snapshot. One whose log begins after all that it held has received a snapshot.
fn count_snapshots(history: &History, replay: &Replay, exercised: &mut Exercised) {
    let has_jobs = |entry: u64| {
        replay.after(entry).is_some_and(|it| it.queues().iter().any(|queue| queue.job_count() > 0))
    };
    let mut newest = BTreeMap::new();
    for view in &history.logs {
        let held = newest.entry(view.node).or_insert(0);
        count(exercised, INSTALLED, view.first > *held + 1 && has_jobs(view.first - 1));
        *held = view.committed.max(view.first).max(*held);
    }
    for incident in &history.incidents {
        let Happening::Started { node, .. } = incident.what else { continue };
        let last = history.logs.iter().rfind(|it| it.node == Some(node) && it.at < incident.at);
        count(exercised, RESTARTED, last.is_some_and(|it| it.first > 1 && has_jobs(it.committed)));
    }
}
