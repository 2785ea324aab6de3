//! One update of the queue: the messages that nobody waits for are removed, and the log is examined up to a newer entry.
//!
//! A round keeps no decision for the next one, and decides on a state that is at least as new as the events that it examines.
//! Receipts never fall, and later subscriptions do not get earlier messages. So its commands stay right if they are applied
//! late, twice, or between those of another node.

use std::time::Duration;

use tokio::time::Instant;

use super::room::Room;
use super::subscribers::Subscribers;
use super::waiters::{Offer, Overflow, Waiters};
use quorate_domain::command::{Command, QueueMessages, RecordOverflows};
use quorate_domain::id::Position;
use quorate_domain::limits::{COMMAND_BYTES_MAX, ENTRY_BYTES_SOFT, PAGE_ITEMS_MAX};
use quorate_domain::outcome::Outcome;
use quorate_domain::session::messaging::queue::{Queue, QueuedMessage};
use quorate_gateway::context::GatewayContext;
use quorate_gateway::delivery::journal_cursor::queued::readable_after;
use quorate_replication::log_state::Read;
use quorate_runtime::simulated_host::{PlantedFault, is_planted};
use quorate_runtime::telemetry::event;

const BLOCKS_PER_READ: usize = 16;
/// Bytes of the messages that one command removes, except for the last. The cluster takes twice as many.
const REMOVED_BYTES_MAX: u64 = 4 << 20;
/// A long round records its progress so often. The other nodes can then purge their logs, and do not take over.
const COMMAND_INTERVAL: Duration = Duration::from_secs(2);
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a round has ended early. The next one continues from the state of the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Interruption {
    /// This node cannot read the next events.
    Gone,
    /// A command was refused, or its outcome is unknown.
    NotApplied,
}

#[derive(Debug)]
pub(super) struct Round<'a> {
    context: &'a GatewayContext,
    /// As it was when the round began.
    queue: &'a Queue,
    waiters: Waiters<'a>,
    /// The next command, the bytes of the messages that it adds and removes, and the time of the last one.
    command: QueueMessages,
    bytes: (u64, u64),
    proposed_at: Instant,
    /// The work that the next round repeats, however little the log grows.
    repeated_work: usize,
}

impl<'a> Round<'a> {
    /// A round on the state that `subscribers` and `room` are of.
    pub(super) fn new(
        context: &'a GatewayContext,
        subscribers: &'a Subscribers,
        room: Room,
    ) -> Self {
        Self {
            context,
            queue: subscribers.sessions.queue(),
            waiters: Waiters::new(context, subscribers, room),
            command: QueueMessages::default(),
            bytes: (0, 0),
            proposed_at: context.clock.now(),
            repeated_work: 0,
        }
    }

    /// The work that the next round repeats, and the messages that it had no room for.
    pub(super) fn finish(self) -> (usize, Overflow) {
        (self.repeated_work + self.waiters.searched, self.waiters.overflow)
    }

    /// Removes messages, and examines the events between two positions, if these are given. `skips`: it passes events that are
    /// gone.
    pub(super) async fn run(
        &mut self,
        between: Option<(Position, Position)>,
        skips: bool,
    ) -> Result<(), Interruption> {
        self.waiters.add_remainders().await;
        for message in self.queue.messages_after(Position::START) {
            if !self.waiters.take(message, Offer::Queued).await {
                self.command.removed.push(message.position);
                self.bytes.1 += message.bytes();
            }
            if self.command.removed.len() >= PAGE_ITEMS_MAX || self.bytes.1 >= REMOVED_BYTES_MAX {
                self.propose().await?;
            }
        }
        self.repeated_work = self.waiters.work;
        let examined = match between {
            Some((after, until)) if after < until => self.examine(after, until, skips).await,
            _ => Ok(()),
        };
        if examined != Err(Interruption::NotApplied) {
            self.propose().await?;
        }
        examined
    }

    /// Offers the values between two positions, of which the second is the end of an entry.
    async fn examine(
        &mut self,
        mut after: Position,
        until: Position,
        skips: bool,
    ) -> Result<(), Interruption> {
        let context = self.context;
        let mut journal = context.replication.journal_reader();
        while after < until {
            after = match journal.after(after, BLOCKS_PER_READ).await {
                Read::CaughtUp => until,
                Read::Blocks(blocks) => {
                    for block in &blocks {
                        for event in block.after(after) {
                            if event.position <= until
                                && let Some(message) = event.message()
                            {
                                self.offer(message).await?;
                            }
                        }
                    }
                    blocks.last().map_or(until, |last| Position::end_of_entry(last.entry))
                }
                Read::Gone { oldest } if skips => {
                    let readable = readable_after(&context.replication, after, oldest).min(until);
                    tracing::warn!(
                        event = event::MQTT_NOT_QUEUED,
                        %after,
                        until = %readable,
                        "no node has this part of the log: sessions lose their messages in it"
                    );
                    self.command.after = readable;
                    readable
                }
                Read::Gone { .. } => return Err(Interruption::Gone),
            };
            self.command.until = after.min(until);
            if context.clock.now() >= self.proposed_at + COMMAND_INTERVAL {
                self.propose().await?;
            }
            self.waiters.work += BLOCKS_PER_READ;
            self.waiters.share_thread().await;
        }
        Ok(())
    }

    async fn offer(&mut self, message: QueuedMessage) -> Result<(), Interruption> {
        let (position, bytes) = (message.position, message.bytes());
        let offer = if bytes <= COMMAND_BYTES_MAX as u64 { Offer::New } else { Offer::TooLarge };
        if self.waiters.take(&message, offer).await && !is_planted(PlantedFault::QueuesNothing) {
            if self.command.added.len() >= PAGE_ITEMS_MAX
                || self.bytes.0 + bytes > ENTRY_BYTES_SOFT as u64
            {
                self.propose().await?;
            }
            self.command.added.push(message);
            self.bytes.0 += bytes;
        }
        self.command.until = position;
        Ok(())
    }

    /// Has the command applied, unless it is empty. The next one relies on that.
    async fn propose(&mut self) -> Result<(), Interruption> {
        let command = std::mem::take(&mut self.command);
        self.bytes = (0, 0);
        if command == QueueMessages::default() {
            return Ok(());
        }
        self.record_overflows().await?;
        self.apply(&Command::QueueMessages(command)).await
    }

    /// The record precedes the command that leaves the messages out, so that no session takes its queue for complete.
    async fn record_overflows(&mut self) -> Result<(), Interruption> {
        let all: Vec<_> = std::mem::take(&mut self.waiters.unrecorded).into_iter().collect();
        for page in all.chunks(PAGE_ITEMS_MAX) {
            let overflows = page.to_vec();
            self.apply(&Command::RecordOverflows(RecordOverflows { overflows })).await?;
        }
        Ok(())
    }

    async fn apply(&mut self, command: &Command) -> Result<(), Interruption> {
        let proposed = self.context.replication.propose(command, COMMAND_TIMEOUT).await;
        self.proposed_at = self.context.clock.now();
        match proposed {
            Ok((Outcome::Done | Outcome::Unchanged, _)) => Ok(()),
            _ => Err(Interruption::NotApplied),
        }
    }
}
