//! The order in which the sessions of one worker read long backlogs.
//!
//! A session that catches up encodes its events alone, which costs several times as much as the fan-out. If all such sessions
//! took equal turns, an overloaded worker would keep all of them behind for ever. So the oldest ticket always comes first, and
//! each session that finishes leaves more time for the next one.
//!
//! - A short backlog needs no turn, so an ordinary resume never waits for the long backlogs of others.
//! - A session whose client does not read asks for no turn, and so holds up nobody.
//! - A session that has not finished after its quantum gets a new ticket and twice the quantum, so that one which can never
//!   finish does not starve the others.
//! - In each round of the worker's tasks, as many sessions get a turn as fill half of the round.
//! - Nothing waits for the end of a turn, so a front that stops polling its events only wastes that turn.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::Instant;

use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;

/// The work that a session may do without turns each time that it catches up, in examined events.
const FREE_WORK: usize = 2_048;
/// The first and the largest number of turns for one ticket.
const QUANTUM_MIN: u32 = 32;
const QUANTUM_MAX: u32 = 1_024;
/// The bounds of the turns in one round.
const GRANTED_MIN: usize = 2;
const GRANTED_MAX: usize = 256;

/// The turns of one worker.
#[derive(Debug)]
pub(crate) struct Turns {
    state: Mutex<State>,
    clock: Clock,
}

#[derive(Debug, Default)]
struct State {
    next_ticket: u64,
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
    /// The task that grants turns is running.
    is_granting: bool,
    /// The time that turns have taken in this round.
    used: Duration,
    /// The smoothed time that a turn takes.
    cost: Duration,
}

/// One read, whose time is measured until this is dropped.
#[derive(Debug)]
pub(crate) struct Turn {
    turns: Arc<Turns>,
    began: Instant,
}

/// One session's place in the order, while it catches up.
#[derive(Debug, Default)]
pub(crate) struct Ticket {
    work: usize,
    number: u64,
    quantum: u32,
    turns_left: u32,
}

impl Ticket {
    pub(crate) fn count(&mut self, work: usize) {
        self.work = self.work.saturating_add(work);
    }

    pub(crate) fn needs_turns(&self) -> bool {
        self.work >= FREE_WORK
    }
}

impl Turns {
    pub(crate) fn new(clock: Clock) -> Arc<Self> {
        Arc::new(Self { state: Mutex::default(), clock })
    }

    /// Waits for a turn, and always lets the other tasks of the worker run first. To be called on that worker.
    pub(crate) async fn take(
        self: &Arc<Self>,
        ticket: &mut Ticket,
        supervisor: &Supervisor,
    ) -> Turn {
        let (sender, receiver) = oneshot::channel();
        let is_granting = {
            let mut state = self.lock();
            if ticket.turns_left == 0 {
                state.next_ticket += 1;
                ticket.number = state.next_ticket;
                ticket.quantum = (2 * ticket.quantum).clamp(QUANTUM_MIN, QUANTUM_MAX);
                ticket.turns_left = ticket.quantum;
            }
            ticket.turns_left -= 1;
            state.waiting.insert(ticket.number, sender);
            std::mem::replace(&mut state.is_granting, true)
        };
        if !is_granting {
            supervisor.spawn("catch-up turns", Arc::clone(self).grant());
        }
        // A session that is still sent its events while the node stops needs no order.
        let mut stop = supervisor.stop_signal();
        tokio::select! {
            biased;
            _ = receiver => {}
            () = stop.stopped() => tokio::task::yield_now().await,
        }
        Turn { turns: Arc::clone(self), began: self.clock.now() }
    }

    /// Grants turns round by round, until no session waits.
    async fn grant(self: Arc<Self>) {
        loop {
            let began = self.clock.now();
            tokio::task::yield_now().await;
            let mut state = self.lock();
            if state.waiting.is_empty() {
                state.is_granting = false;
                return;
            }
            let of_others = self.clock.since(began).saturating_sub(std::mem::take(&mut state.used));
            let fitting = of_others.as_nanos().checked_div(state.cost.as_nanos()).unwrap_or(0);
            let count = fitting.clamp(GRANTED_MIN as u128, GRANTED_MAX as u128) as usize;
            for (_, session) in std::iter::from_fn(|| state.waiting.pop_first()).take(count) {
                let _has_left = session.send(());
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let took = self.turns.clock.since(self.began);
        let mut state = self.turns.lock();
        state.used += took;
        state.cost = (7 * state.cost + took) / 8;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::FutureExt as _;
    use futures::future::join_all;

    use super::*;

    /// For each reader, the number of turns that all had taken when it had finished its own.
    async fn finishes(backlogs: &[usize]) -> Vec<usize> {
        let (turns, supervisor) = (Turns::new(Clock::system()), Supervisor::new("test"));
        let taken = Arc::new(AtomicUsize::new(0));
        let read = |&backlog: &usize| {
            let (turns, taken, group) =
                (Arc::clone(&turns), Arc::clone(&taken), supervisor.clone());
            supervisor.complete("reader", async move {
                let mut ticket = Ticket::default();
                for _ in 0..backlog {
                    drop(turns.take(&mut ticket, &group).await);
                    taken.fetch_add(1, Ordering::Relaxed);
                    // The client takes the events.
                    tokio::task::yield_now().await;
                }
                taken.load(Ordering::Relaxed)
            })
        };
        join_all(backlogs.iter().map(read)).await.into_iter().map(Result::unwrap).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn sessions_finish_one_after_the_other() {
        let finished = finishes(&[20; 100]).await;
        assert!(finished[9] <= 400 && finished[49] <= 1_200, "{finished:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn endless_backlogs_do_not_starve_later_ones() {
        let finished = finishes(&[[5_000; 10].as_slice(), &[20]].concat()).await;
        assert!(finished[10] <= 11 * QUANTUM_MIN as usize + 200, "{finished:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn sessions_that_are_no_longer_polled_hold_up_nobody() {
        let (turns, supervisor) = (Turns::new(Clock::system()), Supervisor::new("test"));
        let mut tickets: Vec<Ticket> = (0..9).map(|_| Ticket::default()).collect();
        let waits = tickets.iter_mut().map(|it| Box::pin(turns.take(it, &supervisor)));
        let mut waits: Vec<_> = waits.collect();
        assert!(waits.iter_mut().all(|wait| wait.now_or_never().is_none()));
        assert!(tokio::time::timeout(Duration::from_secs(1), waits.pop().unwrap()).await.is_ok());
    }
}
