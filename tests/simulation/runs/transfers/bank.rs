//! The clients of the runs with transfers.
//!
//! Each account is a topic, which is removed when it is emptied and added again when it receives money. A transfer depends
//! on the versions of its two accounts, and publishes its number to the topic of receipts.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::client::{
    Client, ClientConfig, ConnectionState, Event, Fetch, Patience, ReadLevel, ReadOptions,
    RequestError, Step, Transaction,
};
use quorate::domain::id::Index;
use quorate::domain::topic::specification::{Specification, TopicType};
use tokio::sync::watch;

use super::ledger::{ACCOUNTS, Answer, Balances, Books, OPENING_BALANCE, RECEIPTS, Transfer};
use crate::dice::Dice;
use crate::history::number_of;
use crate::workload::Phase;

pub(super) const ALL_ACCOUNTS: &str = "?bank/accounts/.*";
/// Transfers that a teller sends without waiting. Those that share an account conflict.
const PIPELINED_MAX: u64 = 10;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const READ_PATIENCE: Duration = Duration::from_secs(3);

/// A planted fault between a teller and the cluster: the first transfer is recorded whole, but applied in part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PartialApply {
    /// The money never arrives.
    LostCredit,
    /// The money arrives with the next command, so the sum is wrong only for a moment.
    LateCredit,
}

/// What the clients of a run share.
#[derive(Clone)]
pub(super) struct Bank {
    config: ClientConfig,
    phase: watch::Receiver<Phase>,
    planted: Option<PartialApply>,
    books: Arc<Mutex<Books>>,
}

/// The accounts as a teller has fetched them. An empty account has no version.
struct Statement {
    balances: Balances,
    versions: Vec<Option<Index>>,
}

impl Bank {
    pub(super) fn new(
        config: ClientConfig,
        phase: watch::Receiver<Phase>,
        planted: Option<PartialApply>,
    ) -> Self {
        Self { config, phase, planted, books: Arc::default() }
    }

    pub(super) fn books(&self) -> Books {
        self.write(|books| books.clone())
    }

    /// Whether all transfers are answered, and all subscribers have the same balances.
    pub(super) fn is_idle(&self) -> bool {
        self.write(|books| {
            let first = books.newest.values().next();
            books.transfers.iter().all(|transfer| transfer.answer != Answer::Awaited)
                && books.newest.values().all(|seen| seen.is_some() && Some(seen) == first)
        })
    }

    fn write<R>(&self, write: impl FnOnce(&mut Books) -> R) -> R {
        write(&mut self.books.lock().unwrap())
    }

    /// A new session, unless the run reaches this phase first.
    async fn connect(&self, until: Phase, dice: &mut Dice) -> Option<Client> {
        while *self.phase.borrow() < until {
            let reconnect = Duration::from_secs(dice.within(3, 60));
            let config = self.config.clone().patience(Patience {
                reconnect,
                request: Duration::from_secs(10),
                ..Patience::default()
            });
            match Client::connect(config).await {
                Ok(client) => return Some(client),
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
        None
    }

    /// Fetches the accounts and makes transfers, in turn.
    pub(super) async fn teller(self, mut dice: Dice) {
        while let Some(client) = self.connect(Phase::Quiet, &mut dice).await {
            let has_ended = || matches!(*client.states().borrow(), ConnectionState::Ended(_));
            let is_busy = || *self.phase.borrow() == Phase::Busy;
            while is_busy() && !has_ended() {
                match self.fetch(&client, &mut dice).await.filter(|_| is_busy()) {
                    Some(statement) if statement.versions.iter().any(Option::is_some) => {
                        self.transfer(&client, &statement, &mut dice).await;
                    }
                    // Only one teller succeeds.
                    Some(_) => drop(client.transact(&opening()).await),
                    None => {}
                }
                tokio::time::sleep(Duration::from_millis(dice.within(1, 400))).await;
            }
        }
    }

    async fn fetch(&self, client: &Client, dice: &mut Dice) -> Option<Statement> {
        let level = *dice.pick(&[ReadLevel::Local, ReadLevel::Linearizable, ReadLevel::Stale])?;
        let fetch =
            Fetch { selector: ALL_ACCOUNTS.to_owned(), values: Some(0), ..Fetch::default() };
        let options = ReadOptions { level, deadline: Some(READ_PATIENCE) };
        let (mut balances, mut versions) = (vec![0; ACCOUNTS], vec![None; ACCOUNTS]);
        for topic in client.fetch(fetch, options).await.ok()?.topics {
            let account = account_of(topic.path.as_str()).unwrap();
            balances[account] = topic.value.as_ref().and_then(number_of).unwrap_or(0);
            versions[account] = topic.version;
        }
        self.write(|books| books.fetches.push(balances.clone()));
        Some(Statement { balances, versions })
    }

    async fn transfer(&self, client: &Client, statement: &Statement, dice: &mut Dice) {
        let mut sent = Vec::new();
        for _ in 0..dice.within(1, PIPELINED_MAX) {
            let [from, to] = [(); 2].map(|()| dice.below(ACCOUNTS as u64) as usize);
            let funds = statement.balances[from];
            if from == to || funds <= 0 {
                continue;
            }
            let amount = if dice.percent(15) { funds } else { dice.within(1, funds as u64) as i64 };
            let number = self.write(|books| {
                books.transfers.push(Transfer { from, to, amount, answer: Answer::Awaited });
                books.transfers.len() - 1
            });
            let (debit, credit) = (statement.step(from, -amount), statement.step(to, amount));
            let receipt = Step::set(RECEIPTS, number as i64);
            let (steps, late) = match self.planted.filter(|_| number == 0) {
                None => (vec![debit, credit, receipt], None),
                Some(PartialApply::LostCredit) => (vec![debit, receipt], None),
                Some(PartialApply::LateCredit) => (vec![debit, receipt], Some(credit)),
            };
            sent.push((number, client.begin_transact(&Transaction::from_iter(steps)).await));
            if let Some(credit) = late {
                drop(client.transact(&Transaction::new().step(credit)).await);
            }
        }
        for (number, pending) in sent {
            let answer = match async { pending?.await }.await {
                Ok(answered) => Answer::Applied(answered.index),
                Err(RequestError::StepRefused { .. }) => Answer::Refused,
                Err(RequestError::Refused { .. }) => Answer::RefusedWithoutStep,
                Err(_) => Answer::Unknown,
            };
            self.write(|books| books.transfers[number].answer = answer);
        }
    }

    /// Keeps a copy of the accounts, and records it at the end of each batch of events.
    pub(super) async fn subscriber(self, selector: &'static str, mut dice: Dice) {
        loop {
            self.write(|books| books.newest.insert(selector, None));
            let Some(client) = self.connect(Phase::Over, &mut dice).await else { return };
            let Ok(events) = client.subscribe(selector).await else { continue };
            let (mut batches, mut balances) = (events.batches(), vec![0; ACCOUNTS]);
            while let Some(batch) = batches.next().await {
                batch.iter().for_each(|event| self.follow(event, &mut balances));
                self.write(|books| {
                    books.batches.push(balances.clone());
                    books.newest.insert(selector, Some(balances.clone()));
                });
            }
        }
    }

    fn follow(&self, event: &Event, balances: &mut [i64]) {
        match (event, event.topic().and_then(|topic| account_of(topic.path.as_str()))) {
            (Event::Value { value, .. }, Some(account)) => {
                balances[account] = value.as_ref().and_then(number_of).unwrap_or(0);
            }
            (Event::Unsubscribed { .. }, Some(account)) => balances[account] = 0,
            (Event::Reset { .. }, _) => balances.fill(0),
            (Event::Moved { .. }, _) => self.write(|books| books.moves += 1),
            _ => {}
        }
    }
}

impl Statement {
    /// Adds an amount to an account, unless the account has changed since this statement.
    fn step(&self, account: usize, amount: i64) -> Step {
        match (self.balances[account] + amount, self.versions[account]) {
            (balance, None) => add(&path_of(account), balance),
            (0, Some(version)) => Step::remove(path_of(account)).if_version(version),
            (balance, Some(version)) => Step::set(path_of(account), balance).if_version(version),
        }
    }
}

/// Opens all accounts. Its receipt is the number of no transfer.
fn opening() -> Transaction {
    let accounts = (0..ACCOUNTS).map(|account| add(&path_of(account), OPENING_BALANCE));
    accounts.chain([add(RECEIPTS, -1)]).collect()
}

fn add(path: &str, value: i64) -> Step {
    let unconflated = Specification::new(TopicType::Int64, [("CONFLATION", "off")]).unwrap();
    Step::set(path, value).if_missing().or_add(unconflated)
}

fn path_of(account: usize) -> String {
    format!("bank/accounts/{account}")
}

fn account_of(path: &str) -> Option<usize> {
    path.strip_prefix("bank/accounts/")?.parse().ok()
}
