//! The producers, the workers and the operator of the runs with work queues.
//!
//! Once the faults have ended, workers no longer fail and the operator retries every dead job, so every job must get done.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::client::{
    Client, ClientConfig, ConnectionState, ErrorCode, Fetch, Headers, Job, JobResult, Patience,
    QueueAction, ReadLevel, ReadOptions, RequestError, Settlement, Step, Transaction,
};
use quorate::domain::work_queue::DELAY_HEADER;
use tokio::sync::watch;

use super::books::{
    ACCOUNTS, Answer, Books, Delivery, LEASE_MS, Order, QUEUES, Terms, number_in, path_of, value_of,
};
use crate::dice::Dice;
use crate::history::number_of;
use crate::workload::Phase;

const PATHS: u64 = 3;
const RETRY_PAUSE_MS: u64 = 100;
const TAKE_PATIENCE: Duration = Duration::from_secs(3);
const READ_PATIENCE: Duration = Duration::from_secs(3);
/// Calls outlast the run, so that no command is still being resent when the queues count as drained.
const REQUEST_PATIENCE: Duration = Duration::from_secs(600);

/// What the clients of a run share.
#[derive(Clone)]
pub(super) struct Office {
    config: ClientConfig,
    phase: watch::Receiver<Phase>,
    terms: Terms,
    books: Arc<Mutex<Books>>,
}

impl Office {
    pub(super) fn new(config: ClientConfig, phase: watch::Receiver<Phase>, terms: Terms) -> Self {
        Self { config, phase, terms, books: Arc::default() }
    }

    pub(super) fn write<R>(&self, write: impl FnOnce(&mut Books) -> R) -> R {
        write(&mut self.books.lock().unwrap())
    }

    fn is_busy(&self) -> bool {
        *self.phase.borrow() == Phase::Busy
    }

    /// A new session, unless the run reaches this phase first.
    async fn connect(&self, until: Phase, dice: &mut Dice) -> Option<Client> {
        while *self.phase.borrow() < until {
            let reconnect = Duration::from_secs(dice.within(2, 30));
            let patience = Patience { reconnect, request: REQUEST_PATIENCE, ..Patience::default() };
            match Client::connect(self.config.clone().patience(patience)).await {
                Ok(client) => return Some(client),
                Err(_) => pause(RETRY_PAUSE_MS).await,
            }
        }
        None
    }

    /// Creates the queues, and retries dead jobs until the queues are drained.
    pub(super) async fn operator(self, mut dice: Dice) {
        while let Some(client) = self.connect(Phase::Over, &mut dice).await {
            while !has_ended(&client) {
                if self.inspect(&client).await == Ok(true) {
                    return self.write(|books| books.is_drained = true);
                }
                pause(if self.is_busy() { dice.within(500, 4_000) } else { 300 }).await;
            }
        }
    }

    /// Returns whether the queues are empty for good.
    async fn inspect(&self, client: &Client) -> Result<bool, ()> {
        if !self.write(|books| books.is_open) {
            for queue in QUEUES {
                client.put_queue(queue, self.terms.options(queue)).await.map_err(drop)?;
            }
            self.write(|books| books.is_open = true);
        }
        let is_last = !self.is_busy()
            && self.write(|books| books.orders.iter().all(|it| it.answer != Answer::Awaited));
        // A session reads its own writes, so these commands also keep the list from being stale.
        for queue in QUEUES {
            client.manage_queue(queue, QueueAction::Retry(None)).await.map_err(drop)?;
        }
        let queues = client.queues().await.map_err(drop)?;
        let jobs =
            queues.iter().map(|it| it.waiting + it.leased + it.retrying + it.delayed + it.dead);
        Ok(is_last && jobs.sum::<u64>() == 0)
    }

    pub(super) async fn producer(self, mut dice: Dice) {
        while let Some(client) = self.connect(Phase::Quiet, &mut dice).await {
            while self.is_busy() && !has_ended(&client) {
                if self.write(|books| books.is_open) {
                    self.publish(&client, &mut dice).await;
                }
                pause(dice.within(1, 600)).await;
            }
        }
    }

    /// Publishes one job as a message, or a job for each queue in a transaction, which one full queue must refuse as a whole.
    async fn publish(&self, client: &Client, dice: &mut Dice) {
        let mut numbers = Vec::new();
        let mut order = |queue, dice: &mut Dice| {
            let (number, path, headers) = self.order(queue, dice);
            numbers.push(number);
            (path, value_of(number), headers)
        };
        let result = if dice.percent(30) {
            let jobs = QUEUES.map(|queue| order(queue, dice));
            let steps = jobs.iter().map(|it| Step::publish(&it.0, it.1.as_str(), &it.2));
            let transaction = Transaction::from_iter(steps);
            client.transact(&transaction).await
        } else {
            let (path, value, headers) = order(QUEUES[usize::from(dice.percent(50))], dice);
            client.publish_with(path.as_str(), value.as_str(), &headers).await
        };
        let answer = match result {
            Ok(answered) => Answer::Accepted(answered.index),
            Err(RequestError::Refused { code, .. } | RequestError::StepRefused { code, .. }) => {
                if code == ErrorCode::QueueFull {
                    Answer::QueueFull
                } else {
                    Answer::Refused
                }
            }
            Err(_) => Answer::Unknown,
        };
        for number in numbers {
            self.write(|books| books.orders[number].answer = answer);
        }
    }

    /// Records a new job, and returns its number, its path and its headers.
    fn order(&self, queue: &'static str, dice: &mut Dice) -> (usize, String, Headers) {
        let path = format!("jobs/{queue}/{}", dice.below(PATHS));
        let delay_ms = (self.terms.has_delays && dice.percent(15)).then(|| dice.within(1, 3_000));
        let headers = Headers::new(delay_ms.map(|ms| (DELAY_HEADER, format!("{ms}ms")))).unwrap();
        let order = Order {
            queue,
            path: path.clone(),
            account: dice.below(ACCOUNTS as u64) as usize,
            amount: if dice.percent(25) { 0 } else { dice.within(1, 1_000_000) as i64 },
            delay_ms,
            answer: Answer::Awaited,
        };
        self.write(|books| {
            books.orders.push(order);
            (books.orders.len() - 1, path, headers)
        })
    }

    pub(super) async fn worker(self, queue: &'static str, mut dice: Dice) {
        while let Some(client) = self.connect(Phase::Over, &mut dice).await {
            let mut reports = Vec::new();
            while !has_ended(&client) {
                let max = dice.within(1, 4) as u16;
                let taken = if reports.is_empty() {
                    client.take_jobs(queue, max, TAKE_PATIENCE).await
                } else {
                    let settled = client.settle_and_take(queue, std::mem::take(&mut reports), max);
                    settled.await.map(|taken| taken.jobs)
                };
                let Ok(jobs) = taken else {
                    pause(RETRY_PAUSE_MS).await;
                    continue;
                };
                let numbers: Vec<usize> = jobs.iter().map(|job| self.receive(job)).collect();
                if !jobs.is_empty() && self.is_busy() && dice.percent(4) {
                    self.write(|books| books.vanished_workers += 1);
                    break;
                }
                for (job, number) in jobs.iter().zip(numbers) {
                    if self.is_busy() {
                        self.dawdle(&client, queue, job, number, &mut dice).await;
                    }
                    reports.extend(self.work(&client, job, number, &mut dice).await);
                }
            }
        }
    }

    fn receive(&self, job: &Job) -> usize {
        let number = job.value.bytes.as_deref().and_then(number_in).unwrap_or(usize::MAX);
        let receipt = job.receipt.parse().unwrap();
        self.write(|books| {
            books.deliveries.push(Delivery { number, receipt, attempt: job.attempt });
        });
        number
    }

    /// Sometimes stalls beyond the lease, extends it, or acts as an earlier worker of the job who wakes up just now.
    async fn dawdle(
        &self,
        client: &Client,
        queue: &str,
        job: &Job,
        number: usize,
        dice: &mut Dice,
    ) {
        let earlier = self.write(|books| {
            let receipts = books.deliveries.iter().filter(|it| it.number == number);
            receipts.map(|it| it.receipt.to_string()).rfind(|it| *it != job.receipt)
        });
        if let Some(receipt) = earlier.filter(|_| dice.percent(50)) {
            if dice.percent(50) {
                self.pay(client, &receipt, number).await;
            } else {
                drop(client.settle(queue, vec![Settlement::new(receipt, JobResult::Reject)]).await);
            }
        }
        let is_stalled = dice.percent(7);
        pause(if is_stalled { dice.within(LEASE_MS, 3 * LEASE_MS) } else { dice.below(60) }).await;
        if dice.percent(if is_stalled { 30 } else { 5 }) {
            let extension = Settlement::new(&job.receipt, JobResult::Extend);
            drop(client.settle(queue, vec![extension]).await);
        }
    }

    /// Returns the report about a job, unless a transaction has settled it.
    async fn work(
        &self,
        client: &Client,
        job: &Job,
        number: usize,
        dice: &mut Dice,
    ) -> Option<Settlement> {
        match self.is_busy().then(|| dice.below(100)) {
            Some(0..4) => Some(job.retry("it failed")),
            Some(4..12) => Some(job.retry("it failed").after_ms(dice.below(300))),
            Some(12..16) => Some(job.reject("it cannot succeed")),
            Some(16..20) => Some(Settlement::new(&job.receipt, JobResult::Release)),
            _ if self.write(|books| Some(books.orders.get(number)?.amount))? == 0 => {
                Some(job.done())
            }
            luck => {
                self.pay(client, &job.receipt, number).await;
                // A worker that has lost the answer would do the same.
                if luck.is_some_and(|luck| luck >= 95) {
                    self.pay(client, &job.receipt, number).await;
                }
                None
            }
        }
    }

    /// Adds a job's amount to its account and finishes the job, in one transaction. It tries again after a conflict.
    async fn pay(&self, client: &Client, receipt: &str, number: usize) {
        let Some(order) = self.write(|books| books.orders.get(number).cloned()) else { return };
        let path = path_of(order.account);
        loop {
            let fetch = Fetch { selector: format!(">{path}"), values: Some(0), ..Fetch::default() };
            let options = ReadOptions { level: ReadLevel::Local, deadline: Some(READ_PATIENCE) };
            let Ok(fetched) = client.fetch(fetch, options).await else { return };
            let found = fetched.topics.first();
            let balance = found.and_then(|it| number_of(it.value.as_ref()?)).unwrap_or(0);
            let credit = Step::set(&path, balance + order.amount);
            let credit = match found.and_then(|it| it.version) {
                Some(version) => credit.if_version(version),
                None => credit.if_missing(),
            };
            let transaction = Transaction::new().step(credit).step(Step::done(receipt));
            match client.transact(&transaction).await {
                Ok(done) => return self.write(|books| books.payments.push((number, done.index))),
                Err(RequestError::StepRefused {
                    code: ErrorCode::UnsatisfiedConstraint, ..
                }) => {}
                Err(_) => return,
            }
        }
    }
}

fn has_ended(client: &Client) -> bool {
    matches!(*client.states().borrow(), ConnectionState::Ended(_))
}

async fn pause(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}
