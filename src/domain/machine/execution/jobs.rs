//! Turns the values that a command publishes into jobs, within the same command.
//!
//! As with the state limit, a command that may not fit is applied beside a clone of the state, which takes its place again if a
//! queue refuses a job.

use std::collections::BTreeMap;

use smol_str::SmolStr;

use crate::command::Command;
use crate::command::step::{Step, StepAction, numbered};
use crate::command::target::Target;
use crate::context::{Context, Decision, Effects};
use crate::effect::{Effect, Event};
use crate::hash::{ItemKind, item};
use crate::id::{SessionId, TopicId};
use crate::limits::{ClientClass, HEADERS_BYTES_MAX, Limit, PATH_BYTES_MAX, PRINCIPAL_BYTES_MAX};
use crate::machine::Machine;
use crate::machine::budget::stream_of;
use crate::machine::quotas::GROWTH_PER_BYTE_MAX;
use crate::outcome::{Outcome, Rejection};
use crate::topic::headers::Headers;
use crate::topic::path::TopicPath;
use crate::topic::value::TypedValue;
use crate::work_queue::{JOB_BYTES, JobContent, Publisher, due_ms, is_cancellation};

/// The largest job without its value.
const EMPTY_JOB_BYTES_MAX: u64 =
    JOB_BYTES + (PATH_BYTES_MAX + HEADERS_BYTES_MAX + PRINCIPAL_BYTES_MAX) as u64;

/// A refusal, and the path that has caused it.
type Refusal = (Rejection, TopicPath);

/// The principals for whom the jobs of one command count.
enum Authors {
    One(SmolStr),
    /// A backend whose policy removes a branch. The users of that branch decide how many topics it has, so each policy counts
    /// separately.
    Policy(SmolStr, TopicId),
    ByTopic(BTreeMap<TopicId, SmolStr>),
}

impl Machine {
    /// Applies a command of `command_bytes`, unless it exceeds a limit or a queue refuses one of its jobs.
    #[inline]
    pub(super) fn apply_with_jobs(
        &mut self,
        command: Command,
        command_bytes: usize,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        match self.queues.is_empty() {
            true => self.apply_within_limits(command, command_bytes, context, effects),
            false => self.apply_beside_queues(command, command_bytes, context, effects),
        }
    }

    #[inline(never)]
    fn apply_beside_queues(
        &mut self,
        command: Command,
        command_bytes: usize,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        if matches!(command, Command::ApplyRemote(_) | Command::RemoveRemote(_)) {
            return self.apply_within_limits(command, command_bytes, context, effects);
        }
        let is_by_cluster = context.origin.session == SessionId::CLUSTER
            || matches!(&command, Command::PublishMessage(it) if it.is_will);
        let room_bytes = self.room_for_jobs(is_by_cluster, context);
        let may_be_refused =
            !is_by_cluster && self.may_refuse_jobs(&command, command_bytes, room_bytes, context);
        let before = may_be_refused.then(|| self.clone());
        let (stream, authors) = (stream_of(&command), self.authors_of(&command, context));
        let steps =
            if let Command::Transact(it) = &command { it.steps().to_vec() } else { Vec::new() };

        let outcome = self.apply_within_limits(command, command_bytes, context, effects)?;
        if outcome.is_rejected() {
            return Ok(outcome);
        }
        for receipt in steps.iter().filter_map(Step::receipt) {
            self.queues.change(&receipt.queue, |queue| queue.finish(receipt.job));
        }
        let class = before
            .as_ref()
            .and_then(|_| self.class_of(context.origin.session))
            .unwrap_or(ClientClass::EndUser);
        let publisher = Publisher { class, room_bytes, may_be_refused };
        let mut cancelled = 0;
        let added = effects.own().iter().try_for_each(|event| {
            self.add_job(event, &authors, is_by_cluster, publisher, &mut cancelled, context)
        });
        let (Err((reason, path)), Some(before)) = (added, before) else { return Ok(outcome) };

        self.roll_back(before, stream, effects);
        let step = numbered(&steps).find(|(_, step)| step.path == path);
        step.map(|(step, _)| Outcome::StepRejected { step, reason }).ok_or(reason)
    }

    /// The cluster acts for the client that has set a will or a policy, or whose message has added a topic. The command deletes
    /// these records, so they are read before it is applied.
    fn authors_of(&mut self, command: &Command, context: &Context) -> Authors {
        let principal = match command {
            Command::PublishWill(it) => (self.sessions.wills().principal(it.session))
                .unwrap_or_else(|| self.sessions.principal(it.session)),
            Command::RemoveByPolicy(it) => {
                let record = self.topics.removals().get(it.topic);
                let Some(author) = record.and_then(|it| it.author.as_deref()) else {
                    return Authors::One(SmolStr::default());
                };
                let security = self.configuration.security();
                let rights = self.rights.of_roles(security, &author.roles);
                let class = rights.entitlement(security.store(), &author.principal).class;
                // Only the author of a policy for other topics is recorded with roles.
                if class != ClientClass::EndUser && !author.roles.is_empty() {
                    return Authors::Policy(author.principal.as_str().into(), it.topic);
                }
                &author.principal
            }
            Command::RemoveSpentTopics(it) => {
                let with_author =
                    |id: &TopicId| Some((*id, self.topics.of_messages().principal_of(*id)?.into()));
                return Authors::ByTopic(it.topics.iter().filter_map(with_author).collect());
            }
            _ => self.sessions.principal(context.origin.session),
        };
        Authors::One(principal.into())
    }

    /// Jobs take only a part of the memory that topics and sessions leave, so that a full queue stops no other write. A full state
    /// leaves them a part of its reserve.
    fn room_for_jobs(&self, is_by_cluster: bool, context: &Context) -> u64 {
        let others_bytes = self.state_bytes() - self.queues.bytes();
        let free = context.state_limit.map_or(u64::MAX, |it| {
            it.topics_bytes().saturating_sub(others_bytes).max(it.reserve_bytes() / 2)
        });
        if is_by_cluster { free / 8 } else { free / 2 }
    }

    /// Returns `false` only if all jobs of a command will certainly be accepted.
    fn may_refuse_jobs(
        &self,
        command: &Command,
        command_bytes: usize,
        room_bytes: u64,
        context: &Context,
    ) -> bool {
        // A cancellation counts as invalid here, because it can exceed its limit.
        let is_invalid = |headers: &Headers| due_ms(headers, context.wall_time_ms).is_err();
        let has_invalid_delay = || match command {
            Command::UpdateWith(it) => is_invalid(&it.options.headers),
            Command::PublishMessage(it) => is_invalid(&it.options.headers),
            Command::SetOrAdd(it) => is_invalid(&it.options.headers),
            _ => false,
        };
        let may_refuse = |path: &TopicPath, jobs: usize| {
            let bytes =
                jobs as u64 * EMPTY_JOB_BYTES_MAX + GROWTH_PER_BYTE_MAX * command_bytes as u64;
            let is_scarce = self.queues.pool_bytes(false)
                + Limit::OverlappingQueues.fixed() as u64 * bytes
                > room_bytes;
            self.queues.selecting(path).any(|queue| {
                is_scarce || !queue.has_room(jobs as u64, bytes) || has_invalid_delay()
            })
        };
        match command.target() {
            Target::Id(id, _) => self.topics.get(id).is_some_and(|it| may_refuse(&it.info().path, 1)),
            // A message can publish a value and remove its topic.
            Target::Path(path, _) => may_refuse(path, 2),
            Target::Steps(steps) => steps.iter().filter(|it| it.is_write()).any(|step| {
                may_refuse(&step.path, steps.len()) || matches!(&step.action, StepAction::Publish { headers, .. } if is_invalid(headers))
            }),
            Target::Selector(_) => true,
            Target::Copies(_) | Target::Nothing => false,
        }
    }

    fn add_job(
        &mut self,
        event: &Event,
        authors: &Authors,
        is_by_cluster: bool,
        publisher: Publisher,
        cancelled: &mut usize,
        context: &Context,
    ) -> Result<(), Refusal> {
        let (topic, published) = match &event.effect {
            Effect::Value { topic, value, headers, .. } => (topic, Some((value, headers))),
            // The temporary topic of a message is added by the command that removes it.
            Effect::TopicRemoved(topic) if topic.added != context.index => (topic, None),
            _ => return Ok(()),
        };
        let queues = self
            .queues
            .selecting(&topic.path)
            .filter(|it| published.is_some() || it.options().removals);
        let names: Vec<SmolStr> = queues.map(|it| it.name().into()).collect();
        if names.is_empty() || !self.topics.is_written(topic) {
            return Ok(());
        }
        let identity = self.configuration.identity();
        let content = JobContent {
            position: event.position,
            path: topic.path.clone(),
            value: TypedValue {
                value_type: topic.specification.topic_type(),
                bytes: published.and_then(|it| it.0.clone()),
            },
            is_removal: published.is_none(),
            headers: published.map(|it| it.1.clone()).unwrap_or_default(),
            principal: match authors {
                Authors::One(principal) | Authors::Policy(principal, _) => principal.clone(),
                Authors::ByTopic(principals) => {
                    principals.get(&topic.id).cloned().unwrap_or_default()
                }
            },
            published_ms: context.wall_time_ms,
            origin: identity.map_or(0, |it| item(ItemKind::Job, [it.cluster.0, it.lineage.0])),
            is_by_cluster,
            policy: if let Authors::Policy(_, topic) = authors { Some(*topic) } else { None },
        };
        let refusal = |reason| (reason, topic.path.clone());
        if context.rules.delayed_jobs_can_be_cancelled && is_cancellation(&content.headers) {
            let result = self.queues.cancel(&names, &content, publisher, cancelled);
            return result.map_err(|exceeded| refusal(exceeded.into()));
        }
        if publisher.may_be_refused {
            due_ms(&content.headers, context.wall_time_ms).map_err(refusal)?;
        }
        self.queues.accept(&names, content, publisher).map_err(|exceeded| refusal(exceeded.into()))
    }
}
