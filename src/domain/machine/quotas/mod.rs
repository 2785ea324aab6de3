//! The quotas of branches.
//!
//! As with the limit of the state, no command computes its own growth. Near a quota it is applied beside a clone of the state,
//! which takes its place again if the command has enlarged its topic by too much. A command that does not enlarge its topic is
//! never refused, however full the branch is.
//!
//! A node's local log has no rules. Its writer tries each entry on a clone that has the cluster's quotas, and writes a refusal
//! in place of each command that exceeds one. A replay of that log therefore does not depend on the rules.

mod transactions;

use std::sync::Arc;

use super::Machine;
use super::budget::stream_of;
use crate::command::Command;
use crate::command::target::{Access, Target};
use crate::context::{Context, Decision, Effects};
use crate::limits::BRANCH_TOPICS_MAX;
use crate::outcome::{Outcome, Rejection};
use crate::topic::info::TopicInfo;
use crate::topic::path::TopicPath;
use crate::topic::record::Topic;

/// The most that a command adds to a topic beside a multiple of its length: the topic itself, a time series, an event's author.
pub(super) const GROWTH_BYTES_MAX: u64 = 4 << 10;
/// The most that a command adds to a topic for each of its bytes: the payload of a message may be stored with escapes.
pub(super) const GROWTH_PER_BYTE_MAX: u64 = 8;

/// What the fullest limited branch around a path can still take.
#[derive(Debug, Clone, Copy)]
struct Room {
    has_topic: bool,
    bytes: u64,
}

impl Machine {
    /// Makes a clone of a local log's state enforce the quotas of the cluster. The clone is only for trying an entry, and
    /// must not be stored. `former` is the result of the previous trial, whose counts of branches are used again.
    pub fn prepare_quota_trial(&mut self, cluster: &Self, former: Option<&Self>) {
        self.configuration.adopt_quotas(&cluster.configuration);
        if let Some(former) = former {
            self.topics.reuse_branches(&former.topics);
        }
    }

    /// Applies a command of `command_bytes`, unless it exceeds a quota or the budget.
    #[inline]
    pub(super) fn apply_within_limits(
        &mut self,
        command: Command,
        command_bytes: usize,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        if self.configuration.security().store().quotas().is_empty() {
            self.topics.forget_branches();
            return self.apply_within_budget(command, command_bytes, context, effects);
        }
        self.apply_within_quotas(command, command_bytes, context, effects)
    }

    #[inline(never)]
    fn apply_within_quotas(
        &mut self,
        command: Command,
        command_bytes: usize,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        if let Command::Transact(transaction) = command {
            return self.transact_within_quotas(transaction, command_bytes, context, effects);
        }
        let values =
            if let Command::PrependEvents(older) = &command { older.events.len() } else { 1 };
        let growth_max =
            GROWTH_BYTES_MAX * values as u64 + GROWTH_PER_BYTE_MAX * command_bytes as u64;
        let Some((path, room)) = self.scarce_room(&command, growth_max) else {
            return self.apply_within_budget(command, command_bytes, context, effects);
        };
        let stream = stream_of(&command);
        let will = match &command {
            Command::PublishWill(publish) => Some(publish.clone()),
            _ => None,
        };
        let before = self.clone();
        let outcome = self.apply_within_budget(command, command_bytes, context, effects)?;
        let [had, has] = [&before, &*self].map(|it| it.topics.at(&path).map(Topic::bytes));
        let is_added = had.is_none() && has.is_some();
        let growth = has.unwrap_or(0).saturating_sub(had.unwrap_or(0)) as u64;
        if (room.has_topic || !is_added) && growth <= room.bytes {
            return Ok(outcome);
        }
        // The refusal that a local log stores names no stream, and the trial must lead to the same state.
        self.roll_back(before, stream.filter(|_| !context.index.is_local()), effects);
        // The leader would propose a refused will again and again.
        let Some(publish) = will else { return Err(Rejection::QuotaExceeded) };
        self.sessions.take_due_will(publish.session, &publish.will, context.log_time_ms);
        Ok(Outcome::Done)
    }

    /// The path that a command writes, with the room there, unless the command certainly fits.
    fn scarce_room(&mut self, command: &Command, growth_max: u64) -> Option<(TopicPath, Room)> {
        let by_id: Arc<TopicInfo>;
        let (path, exists) = match command.target() {
            Target::Id(id, _) => {
                by_id = Arc::clone(self.topics.get(id)?.info());
                (&by_id.path, Some(true))
            }
            // The copies of a remote server must follow their originals.
            Target::Path(_, Access::LookUp | Access::LeaveWill)
            | Target::Selector(_)
            | Target::Copies(_)
            | Target::Steps(_)
            | Target::Nothing => return None,
            Target::Path(path, _) => (path, None),
        };
        let room = self.room_at(path, exists);
        (!room.has_topic || room.bytes < growth_max).then(|| (path.clone(), room))
    }

    /// `exists` says whether there is a topic at the path, if that is known.
    fn room_at(&mut self, path: &TopicPath, mut exists: Option<bool>) -> Room {
        let quotas = self.configuration.security().store().quotas();
        let mut room = Room { has_topic: true, bytes: u64::MAX };
        for (parent, branch) in path.prefixes().zip(path.prefixes().skip(1)) {
            let Some(quota) = quotas.get(parent) else { continue };
            let exists = *exists.get_or_insert_with(|| self.topics.at(path).is_some());
            if exists && quota.bytes.is_none() {
                continue;
            }
            let usage = self.topics.branch_usage(branch);
            let topics_max = quota.topics.unwrap_or(BRANCH_TOPICS_MAX as u64);
            room.has_topic &= exists || usage.is_some_and(|it| (it.topics as u64) < topics_max);
            if let Some(bytes_max) = quota.bytes {
                let left = usage.map_or(0, |it| bytes_max.saturating_sub(it.bytes as u64));
                room.bytes = room.bytes.min(left);
            }
        }
        room
    }
}
