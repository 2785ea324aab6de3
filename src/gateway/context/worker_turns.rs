//! Shares the time of a worker among end users instead of among their connections.
//!
//! The runtime polls each ready task once, so a user with hundreds of busy connections would run hundreds of times before another
//! user runs once. Time is therefore divided into rounds, between which the worker polls its sockets and runs all ready tasks. When
//! the tasks of a user have used their slice of a round, they queue for the next rounds.
//!
//! A slice is as long as all other work of the previous round. A fleet with one principal thus keeps half of a busy worker, and
//! all of a worker that has nothing else to do.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use super::GatewayContext;
use quorate_domain::limits::ClientClass;
use quorate_runtime::clock::Clock;
use quorate_runtime::entropy::HashMap;
use quorate_runtime::memory::BufferAccount;
use quorate_runtime::supervisor::Supervisor;

/// Ending a round costs some microseconds, which is little beside this.
const SLICE_MIN: Duration = Duration::from_millis(1);
/// A round wakes at least this many of a user's tasks, because some of them may have ended.
const WOKEN_MIN: usize = 8;

/// The rounds of one worker.
#[derive(Debug)]
pub(super) struct WorkerTurns {
    round: Mutex<Round>,
    supervisor: Supervisor,
    clock: Clock,
}

/// A task's access to the rounds of its worker. The default never makes a task wait.
#[derive(Debug, Default)]
pub struct Turns(Option<(Arc<WorkerTurns>, BufferAccount)>);

#[derive(Debug, Default)]
struct Round {
    users: HashMap<Arc<str>, Usage>,
    /// The time that the previous round spent on anything but users with a queue.
    other_work: Duration,
    used: Duration,
    tickets: u64,
    /// Whether a task exists that will end this round.
    is_ending: bool,
}

#[derive(Debug, Default)]
struct Usage {
    used: Duration,
    polls: u32,
    waiting: BTreeMap<u64, Waker>,
    /// If the round began with a queue, only the tickets up to this one may run, so that no task overtakes the queue.
    called: Option<u64>,
}

/// Releases all tasks if the task that ends the rounds is aborted.
struct Unfinished(Option<Arc<WorkerTurns>>);

impl GatewayContext {
    /// The turns of the account's holder on the current worker.
    #[must_use]
    pub fn turns(&self, account: &BufferAccount) -> Turns {
        let worker = self.worker_turns.get(self.supervisor.current_worker(0));
        Turns(worker.map(|worker| (Arc::clone(worker), account.clone())))
    }
}

impl Turns {
    /// Does one piece of work in the next turn of its user.
    pub fn compute<T>(self, work: impl FnOnce() -> T) -> impl Future<Output = T> {
        self.run(futures::future::lazy(|_| work()))
    }

    /// Polls `work` only in the turns of its user. Backends and administrators never wait.
    pub fn run<F: Future + Unpin>(self, mut work: F) -> impl Future<Output = F::Output> {
        let mut ticket = None;
        poll_fn(move |context| {
            let work = Pin::new(&mut work);
            let Some((worker, account)) = &self.0 else { return work.poll(context) };
            // A new login can change the holder at any time.
            let holder = account.holder();
            if holder.class != ClientClass::EndUser {
                return work.poll(context);
            }
            if !worker.lock().admits(&holder.principal, &mut ticket, context.waker()) {
                return Poll::Pending;
            }
            let began = worker.clock.now();
            let polled = work.poll(context);
            let must_end = worker.lock().charge(holder.principal, worker.clock.since(began));
            if must_end {
                worker.supervisor.spawn("worker turns", Arc::clone(worker).end_rounds());
            }
            polled
        })
    }
}

impl WorkerTurns {
    pub(super) fn new(supervisor: &Supervisor, clock: Clock) -> Arc<Self> {
        Arc::new(Self { round: Mutex::default(), supervisor: supervisor.clone(), clock })
    }

    /// Ends one round after another until no task waits.
    fn end_rounds(self: Arc<Self>) -> impl Future<Output = ()> {
        let mut unfinished = Unfinished(Some(Arc::clone(&self)));
        let mut began = self.clock.now();
        async move {
            loop {
                tokio::task::yield_now().await;
                let called = self.lock().end(self.clock.since(began));
                if called.is_empty() {
                    return unfinished.finish();
                }
                called.into_iter().for_each(Waker::wake);
                began = self.clock.now();
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Round> {
        self.round.lock()
    }
}

impl Unfinished {
    fn finish(&mut self) {
        self.0 = None;
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        let Some(worker) = &self.0 else { return };
        let mut round = worker.lock();
        let fresh = Round { tickets: round.tickets, ..Round::default() };
        let users = std::mem::replace(&mut *round, fresh).users;
        drop(round);
        users.into_values().flat_map(|it| it.waiting.into_values()).for_each(Waker::wake);
    }
}

impl Round {
    fn slice(&self) -> Duration {
        self.other_work.max(SLICE_MIN)
    }

    /// Whether a task may run now. Otherwise it is queued, and `ticket` keeps its place until it has run.
    fn admits(&mut self, principal: &str, ticket: &mut Option<u64>, waker: &Waker) -> bool {
        let (slice, held) = (self.slice(), ticket.take());
        let usage = self.is_ending.then(|| self.users.get_mut(principal)).flatten();
        let Some(usage) = usage else { return true };
        let is_called = usage.called.is_none_or(|last| held.is_some_and(|held| held <= last));
        if is_called && usage.used < slice {
            return true;
        }
        self.tickets += 1;
        usage.waiting.insert(*ticket.insert(held.unwrap_or(self.tickets)), waker.clone());
        false
    }

    /// Records a poll. Returns true if the caller has to start the task that ends the round.
    fn charge(&mut self, principal: Arc<str>, time: Duration) -> bool {
        // The clock of the simulation does not advance during a poll.
        if time.is_zero() {
            return false;
        }
        let usage = self.users.entry(principal).or_default();
        usage.used += time;
        usage.polls += 1;
        self.used += time;
        self.used >= SLICE_MIN && !std::mem::replace(&mut self.is_ending, true)
    }

    /// Begins the next round, and returns the tasks to wake for it.
    fn end(&mut self, length: Duration) -> Vec<Waker> {
        let former_slice = self.slice();
        self.users.retain(|_, usage| !usage.waiting.is_empty());
        self.is_ending = !self.users.is_empty();
        self.used = Duration::ZERO;
        self.other_work = match self.is_ending {
            true => length.saturating_sub(self.users.values().map(|it| it.used).sum()),
            false => Duration::ZERO,
        };
        let (slice, mut called) = (self.slice(), Vec::new());
        for usage in self.users.values_mut() {
            let fitting = (slice * usage.polls).as_nanos() / usage.used.as_nanos().max(1);
            let first = std::iter::from_fn(|| usage.waiting.pop_first());
            for (ticket, waker) in first.take(WOKEN_MIN.max(fitting as usize + 1)) {
                usage.called = Some(ticket);
                called.push(waker);
            }
            // Once the slice has been enough, new tasks need not queue behind the last ones.
            usage.called.take_if(|_| usage.waiting.is_empty() && usage.used < former_slice);
            (usage.used, usage.polls) = (Duration::ZERO, 0);
        }
        called
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Offers a poll of this length to each task of a user, and returns the tasks that have run. Tasks without a ticket try first.
    fn offer(round: &mut Round, user: &str, tasks: &mut [Option<u64>], us: u64) -> Vec<usize> {
        let mut order: Vec<_> = (0..tasks.len()).collect();
        order.sort_by_key(|task| tasks[*task]);
        order.retain(|task| {
            let runs = round.admits(user, &mut tasks[*task], Waker::noop());
            round.charge(user.into(), Duration::from_micros(us * u64::from(runs)));
            runs
        });
        order
    }

    #[test]
    fn the_busy_connections_of_a_user_run_one_in_a_round_and_in_order() {
        let (mut round, mut greedy) = (Round::default(), [None; 300]);
        for number in 0..900 {
            assert_eq!(offer(&mut round, "greedy", &mut greedy, 5_000), [number % 300]);
            assert_eq!(offer(&mut round, "bob", &mut [None; 3], 10), [0, 1, 2]);
            assert_eq!(round.end(Duration::from_micros(5_030)).len(), WOKEN_MIN);
        }
    }

    #[test]
    fn a_fleet_with_one_principal_keeps_half_of_a_busy_worker() {
        let (mut round, mut fleet) = (Round::default(), [None; 10_000]);
        let polls = [(); 3].map(|()| {
            let polls = offer(&mut round, "fleet", &mut fleet, 10).len() as u64;
            round.end(Duration::from_micros(10 * polls + 30_000));
            polls
        });
        assert_eq!(polls, [100, 3_000, 3_000]);
    }

    #[test]
    fn a_round_wakes_few_tasks_that_have_to_queue_again() {
        let mut round = Round::default();
        assert_eq!(offer(&mut round, "fleet", &mut [None; 2_000], 50).len(), 20);
        assert_eq!(round.end(SLICE_MIN).len(), 21);
    }

    #[test]
    fn thousands_of_users_never_wait_and_are_forgotten() {
        let mut round = Round::default();
        for user in 0..5_000 {
            assert_eq!(offer(&mut round, &user.to_string(), &mut [None; 2], 100), [0, 1]);
        }
        assert!(round.end(Duration::from_secs(1)).is_empty());
        assert!(round.users.is_empty() && !round.is_ending);
    }
}
