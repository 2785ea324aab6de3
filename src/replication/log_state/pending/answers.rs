//! The answers of applied commands, and the way to those that wait for them.

use tokio::time::Instant;

use super::{Pending, Submitted, Table};
use quorate_domain::id::SessionId;
use quorate_domain::machine::Answered;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_runtime::clock::Clock;
use quorate_runtime::telemetry::metrics::AnsweredCommands;

impl Pending {
    /// Sends the outcomes of one applied entry to the callers waiting here. Called by apply, in log
    /// order; never blocks on a session.
    pub(crate) fn answer(&self, outcomes: Vec<Answered>) {
        let mut table = self.lock();
        let before = table.queue.len();
        let mut run: Vec<Answered> = Vec::new();
        let mut tally = AnsweredCommands::default();
        for answered in outcomes {
            let session = answered.origin.session;
            if session == SessionId::CLUSTER {
                table.answer_cluster(answered);
                continue;
            }
            if run.first().is_some_and(|first| first.origin.session != session) {
                table.deliver(std::mem::take(&mut run));
            }
            if let Some(submitted_at) = table.settle(&answered) {
                tally.add(submitted_at, answered.outcome.is_rejected());
                run.push(answered);
            }
        }
        table.deliver(run);
        let woken = std::mem::take(&mut table.awaits_answer) || table.queue.len() > before;
        drop(table);
        self.metrics.answered(&tally, Clock::system().now());
        if woken {
            self.wake.notify_one();
        }
    }
}

impl Table {
    /// Records the answer to a session's command. If the session is waiting for it, the answer is to be
    /// sent; returns when the command was submitted.
    fn settle(&mut self, answered: &Answered) -> Option<Instant> {
        let origin = &answered.origin;
        let Self { sessions, queue, usage, .. } = self;
        let slot = sessions.get_mut(&origin.session)?;
        if origin.epoch != slot.epoch {
            return None;
        }
        // Usually the first: answers come in order.
        let is_first = |first: &Submitted| first.origin.request == origin.request;
        let place = match slot.unanswered.front().is_some_and(is_first) {
            true => 0,
            false => slot.unanswered.partition_point(|other| other.origin.request < origin.request),
        };
        if slot.unanswered.get(place).is_none_or(|other| other.origin.request != origin.request) {
            return None;
        }
        // A gap before the first unanswered number is caused by the client, which is informed. Any
        // other gap means that a copy was lost on the way: send again, once for all of them.
        if answered.outcome == Outcome::Rejected(Rejection::Gap) && place > 0 {
            match slot.stale_up_to {
                Some(last) if origin.request < last => {}
                Some(last) if origin.request == last => slot.stale_up_to = None,
                _ => {
                    slot.stale_up_to = slot.unanswered.back().map(|last| last.origin.request);
                    slot.requeue(queue);
                }
            }
            return None;
        }
        let done = slot.unanswered.remove(place)?;
        usage.release(Some(&slot.principal), 1, done.bytes());
        Some(done.at)
    }

    fn deliver(&mut self, run: Vec<Answered>) {
        let Some(first) = run.first() else { return };
        let session = first.origin.session;
        let Some(slot) = self.sessions.get(&session) else { return };
        if slot.answers.try_send(run).is_err() {
            // The session's task ended without detaching; the channel cannot be full, see `attach`.
            self.forget(session);
        }
    }
}
