//! The commands that other nodes have forwarded to the leader, sorted by principal.
//!
//! A forwarded command names only its session. The leader finds the principal in its own state, so nodes of every version
//! can forward to it.

use std::collections::BTreeMap;

use super::fair_queue::{Amount, Batch, FairQueue, Principal, size};
use quorate_domain::command::entry::Proposal;
use quorate_domain::id::SessionId;

/// The queue.
#[derive(Debug, Default)]
pub(super) struct ForwardedQueue {
    /// Not sorted yet, in the order of arrival.
    arrived: Vec<Proposal>,
    sorted: FairQueue,
    /// The principal of each session that may have sorted commands, and the ticket of the last one. A session stays with
    /// that principal until they have left, even if it logs in anew: they would be overtaken otherwise.
    sessions: BTreeMap<SessionId, (Principal, u64)>,
    /// Commands that have left since `sessions` was pruned. They pay for that, which visits every session.
    left: usize,
    bytes: usize,
}

impl ForwardedQueue {
    /// The size of all waiting commands.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn extend(&mut self, proposals: Vec<Proposal>) {
        self.bytes += proposals.iter().map(size).sum::<usize>();
        self.arrived.extend(proposals);
    }

    /// As [`FairQueue::take_unless`].
    pub(super) fn take(
        &mut self,
        limit: Amount,
        batch: &mut Batch,
        principal_of: impl Fn(SessionId) -> Principal,
        is_held: impl Fn(&Principal, Amount) -> bool,
    ) {
        for proposal in self.arrived.drain(..) {
            let session = proposal.origin.session;
            if session == SessionId::CLUSTER {
                self.sorted.push_for_cluster(proposal);
                continue;
            }
            let (principal, last) =
                self.sessions.entry(session).or_insert_with(|| (principal_of(session), 0));
            *last = self.sorted.push(principal, proposal);
        }
        let (bytes_before, len_before) = (batch.bytes, batch.proposals.len());
        self.sorted.take_unless(limit, batch, is_held);
        self.bytes -= batch.bytes - bytes_before;
        self.left += batch.proposals.len() - len_before;
        if self.sorted.is_empty() || self.left >= self.sessions.len() / 2 {
            self.left = 0;
            let oldest = self.sorted.oldest_ticket();
            self.sessions.retain(|_, (_, last)| *last >= oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use quorate_domain::id::Origin;

    fn commands(session: u64, requests: std::ops::Range<u64>) -> Vec<Proposal> {
        let command = |request| Proposal {
            origin: Origin { session: SessionId(session), request, ..Origin::default() },
            command: Bytes::from(vec![0; 1_000]),
        };
        requests.map(command).collect()
    }

    fn taken(
        queue: &mut ForwardedQueue,
        commands: usize,
        principal_of: fn(SessionId) -> Principal,
    ) -> Vec<u64> {
        let mut batch = Batch::default();
        queue.take(Amount { commands, bytes: usize::MAX }, &mut batch, principal_of, |_, _| false);
        batch.proposals.iter().map(|one| one.origin.request).collect()
    }

    #[test]
    fn a_forwarded_command_overtakes_the_backlog_of_another_principal() {
        let mut queue = ForwardedQueue::default();
        queue.extend(commands(1, 0..500));
        queue.extend(commands(2, 900..901));
        assert!(taken(&mut queue, 8, |session| session.to_string().into()).contains(&900));
    }

    #[test]
    fn a_session_of_a_held_principal_stays_behind_its_commands_under_another_principal() {
        let (mut queue, mut batch) = (ForwardedQueue::default(), Batch::default());
        let all = Amount { commands: usize::MAX, bytes: usize::MAX };
        let is_held = |principal: &Principal, _| &**principal == "heavy";
        queue.extend(commands(1, 0..2));
        queue.take(all, &mut batch, |_| "heavy".into(), is_held);
        queue.extend([commands(1, 2..3), commands(2, 900..901)].concat());
        queue.take(all, &mut batch, |_| "light".into(), is_held);
        assert_eq!(batch.proposals.iter().map(|one| one.origin.request).collect::<Vec<_>>(), [900]);
        assert_eq!(taken(&mut queue, 8, |_| "light".into()), [0, 1, 2]);
    }

    #[test]
    fn a_session_keeps_its_order_when_its_principal_changes() {
        let mut queue = ForwardedQueue::default();
        queue.extend(commands(1, 0..50));
        let mut all = taken(&mut queue, 8, |_| "former".into());
        queue.extend(commands(1, 50..100));
        all.extend(taken(&mut queue, 100, |_| "later".into()));
        assert_eq!(all, (0..100).collect::<Vec<_>>());
        assert_eq!((queue.bytes(), queue.sessions.len()), (0, 0));
    }
}
