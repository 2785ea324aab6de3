//! The messages for persistent sessions that the log has and the queue of a state does not have yet.
//!
//! A backup file has them in its queue. A snapshot in a store must keep the cluster's state hash, because entries are applied to it,
//! so it carries them as records in front of the state. Its head then has the meta bytes `"MESSAGES" · count u64`.

use std::io;

use bytes::Bytes;
use quorate_storage::snapshot::SnapshotHead;

use crate::handle::Replication;
use crate::log_state::journal::Read;
use quorate_domain::effect::Event;
use quorate_domain::id::Position;
use quorate_domain::machine::Machine;
use quorate_domain::session::messaging::queue::QueuedMessage;

const MAGIC: &[u8] = b"MESSAGES";
const BLOCKS_PER_READ: usize = 16;

impl Replication {
    /// Adds the recent messages to the queue of a state. Returns false if no reachable member has all of them.
    pub(crate) async fn queue_recent(&self, machine: &mut Machine) -> bool {
        let Some(mut after) = machine.unqueued_after() else { return true };
        let mut journal = self.cluster_journal_reader();
        let mut messages = Vec::new();
        // Both this and the queueing visit all sessions.
        let (supervisor, state) = (&self.core.log_state.supervisor, Box::new(machine.clone()));
        let filter = move || (state.recent_filter(), state);
        let Ok(found) = supervisor.blocking("recent messages", filter).await else { return false };
        let (is_wanted, mut state) = found;
        while after < Position::end_of_entry(machine.applied()) {
            let blocks = match journal.after(after, BLOCKS_PER_READ).await {
                Read::Blocks(blocks) => blocks,
                Read::CaughtUp => break,
                Read::Gone { .. } => return false,
            };
            let Some(last) = blocks.last() else { break };
            messages.extend(
                blocks
                    .iter()
                    .flat_map(|block| block.after(after))
                    .filter_map(Event::message)
                    .filter(&is_wanted),
            );
            after = Position::end_of_entry(last.entry);
            tokio::task::yield_now().await;
        }
        let queue = move || {
            state.queue_recent(messages);
            state
        };
        supervisor.blocking("recent messages", queue).await.map(|state| *machine = *state).is_ok()
    }

    /// The messages that precede a state in its snapshot, as `head` then announces. It announces nothing if no session waits,
    /// or if no reachable member has all of the messages.
    pub async fn messages_for_snapshot(
        &self,
        machine: &Machine,
        head: &mut SnapshotHead,
    ) -> Vec<QueuedMessage> {
        let Some(after) = machine.unqueued_after() else { return Vec::new() };
        let mut queued = Box::new(machine.clone());
        if !self.queue_recent(&mut queued).await {
            return Vec::new();
        }
        let messages: Vec<_> = queued.sessions().queue().messages_after(after).cloned().collect();
        head.meta = [MAGIC, &(messages.len() as u64).to_le_bytes()].concat().into();
        messages
    }
}

/// Takes the messages that a head announces from the beginning of its records.
pub(crate) fn take(
    head: &SnapshotHead,
    records: &mut impl Iterator<Item = io::Result<Bytes>>,
) -> io::Result<Option<Vec<QueuedMessage>>> {
    let Some(count) = head.meta.strip_prefix(MAGIC).and_then(|it| it.try_into().ok()) else {
        return Ok(None);
    };
    let message = |_| {
        let record = records.next().transpose()?.unwrap_or_default();
        QueuedMessage::take(&mut &record[..])
            .ok_or_else(|| io::Error::other("a queued message cannot be read"))
    };
    (0..u64::from_le_bytes(count)).map(message).collect::<io::Result<_>>().map(Some)
}
