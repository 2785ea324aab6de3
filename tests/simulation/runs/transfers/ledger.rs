//! Transfers are atomic, and are applied exactly once.
//!
//! The receipts in the log give the order of the transfers. The expected balances follow from the amounts that the tellers
//! recorded, and not from the state machine, which would repeat its own fault.

use std::collections::{BTreeMap, BTreeSet};

use quorate::domain::command::Command;
use quorate::domain::id::Index;

use crate::oracles::Violation;
use crate::replay::Replay;
use crate::runs::Exercised;

const NAME: &str = "transfers";
pub(super) const ACCOUNTS: usize = 100;
pub(super) const OPENING_BALANCE: i64 = 1_000;
pub(super) const RECEIPTS: &str = "bank/receipts";

pub(super) const FETCH: &str = "fetch";
pub(super) const BATCH: &str = "subscriber's batch";
/// What every run must have, and what a series of runs with faults must have too.
pub(super) const ALWAYS: [&str; 4] = [FETCH, BATCH, "applied transfer", "refused transfer"];
pub(super) const WITH_FAULTS: [&str; 2] = ["transfer repeated in the log", "move of a subscriber"];

/// The balance of each account. All are zero before the accounts are opened.
pub(super) type Balances = Vec<i64>;

/// What the clients have done and seen.
#[derive(Debug, Clone, Default)]
pub(super) struct Books {
    pub(super) transfers: Vec<Transfer>,
    pub(super) fetches: Vec<Balances>,
    pub(super) batches: Vec<Balances>,
    /// What each subscriber has seen last in its present session, by its selector.
    pub(super) newest: BTreeMap<&'static str, Option<Balances>>,
    pub(super) moves: usize,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Transfer {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) amount: i64,
    pub(super) answer: Answer,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Awaited,
    Applied(Index),
    Refused,
    /// Only a constraint can fail here, so this is a fault, also after a failover.
    RefusedWithoutStep,
    /// The session ended first.
    Unknown,
}

/// The first finding of each rule.
pub(super) fn check(books: &Books, replay: &Replay, exercised: &mut Exercised) -> Vec<Violation> {
    let topics = replay.topics.values().filter(|life| life.path == RECEIPTS);
    let published: Vec<_> = topics.flat_map(|life| &life.values).collect();
    let receipts: Vec<(usize, Index)> = published
        .iter()
        .filter_map(|(position, number)| Some((usize::try_from((*number)?).ok()?, position.index)))
        .collect();

    let mut balances = vec![if published.is_empty() { 0 } else { OPENING_BALANCE }; ACCOUNTS];
    let mut states = BTreeSet::from([vec![0; ACCOUNTS], balances.clone()]);
    for (number, _) in &receipts {
        let Transfer { from, to, amount, .. } = books.transfers[*number];
        balances[from] -= amount;
        balances[to] += amount;
        states.insert(balances.clone());
    }

    let refused = books.transfers.iter().filter(|it| it.answer == Answer::Refused).count();
    let repeats = replay.commands.iter().filter(|it| it.is_repeat());
    let repeats = repeats.filter(|it| matches!(it.command, Some(Command::Transact(_)))).count();
    let counts =
        [books.fetches.len(), books.batches.len(), receipts.len(), refused, repeats, books.moves];
    exercised.extend(ALWAYS.into_iter().chain(WITH_FAULTS).zip(counts.map(|it| it as u64)));

    let behind = books.newest.iter().find(|(_, seen)| seen.as_ref() != Some(&balances));
    let findings = [
        not_once(&books.transfers, &receipts),
        impossible(FETCH, &books.fetches, &states),
        impossible(BATCH, &books.batches, &states),
        behind.map(|(selector, _)| format!("the subscriber of {selector} lacks the last balances")),
    ];
    findings.into_iter().flatten().map(|text| Violation::new(NAME, text)).collect()
}

/// A transfer whose receipts contradict its answer.
fn not_once(transfers: &[Transfer], receipts: &[(usize, Index)]) -> Option<String> {
    let mut applied = vec![Vec::new(); transfers.len()];
    receipts.iter().for_each(|(number, index)| applied[*number].push(*index));
    let (transfer, at) = transfers.iter().zip(applied).find(|(it, at)| match it.answer {
        Answer::Applied(index) => *at != [index],
        Answer::Refused => !at.is_empty(),
        Answer::Unknown => at.len() > 1,
        Answer::Awaited | Answer::RefusedWithoutStep => true,
    })?;
    Some(format!("{transfer:?} was applied at {at:?}"))
}

/// Balances that the accounts had after no transfer. All possible ones have the same sum.
fn impossible(observer: &str, seen: &[Balances], states: &BTreeSet<Balances>) -> Option<String> {
    let wrong = seen.iter().find(|balances| !states.contains(*balances))?;
    let (sum, total) = (wrong.iter().sum::<i64>(), ACCOUNTS as i64 * OPENING_BALANCE);
    Some(match sum == total {
        true => format!("a {observer} has balances that never existed together: {wrong:?}"),
        false => format!("a {observer} has the sum {sum} instead of {total}: {wrong:?}"),
    })
}

#[test]
fn a_lost_or_repeated_transfer_is_found() {
    let [first, second] = [(0, Index(1)), (0, Index(2))];
    for (answer, receipts, is_found) in [
        (Answer::Applied(Index(1)), &[first][..], false),
        (Answer::Applied(Index(1)), &[], true),
        (Answer::Applied(Index(1)), &[first, second], true),
        (Answer::Refused, &[first], true),
        (Answer::Unknown, &[first], false),
        (Answer::Unknown, &[first, second], true),
    ] {
        let transfers = [Transfer { from: 0, to: 1, amount: 1, answer }];
        assert_eq!(not_once(&transfers, receipts).is_some(), is_found, "{answer:?} {receipts:?}");
    }
}
