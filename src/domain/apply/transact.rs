//! Check and change several topics, completely or not at all.
//!
//! All steps are checked before the first one is applied. The machine checks quotas and the state limit afterwards, for the
//! net effect of all steps.

use std::collections::BTreeMap;

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::deal::DealingEstimate;
use super::publish::{
    Publication, check_constraint, check_headers, check_is_written, check_value, check_writer,
    pass, publish_with,
};
use super::publish_message::retyped;
use super::remove_topics::remove;
use super::set_topic::Destination;
use super::take_jobs::worker_of;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::step::{Step, StepAction, StepV1, numbered};
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::id::{SessionId, TopicId};
use crate::limits::TRANSACTION_STEPS_MAX;
use crate::outcome::{Outcome, Rejection};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::rights::KnownRights;
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;
use crate::topic::record::Topic;
use crate::topic::specification::Specification;
use crate::topic::tree::TopicTree;
use crate::topic::update_options::UpdateOptions;
use crate::topic::value::TypedValue;
use crate::work::Work;
use crate::work_queue::QueueTable;

/// The steps that a description lists.
const DESCRIBED_STEPS_MAX: usize = 4;

/// Check and change several topics, completely or not at all.
#[derive(Debug, Clone, PartialEq)]
pub struct Transact {
    steps: Vec<Step>,
}

/// Why steps are not a transaction.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    /// There are no steps, or too many.
    #[error("it has {steps} steps, and must have 1 to {TRANSACTION_STEPS_MAX}")]
    Length { steps: usize },
    /// A delta names its base by the index of a command, so a command can set a topic only once.
    #[error("step {first} has the same path; combine both into one step with a constraint")]
    Repeated { step: u16, path: TopicPath, first: u16 },
}

#[derive(Archive, Serialize)]
struct TransactV1 {
    steps: Vec<StepV1>,
}

impl StoredCommand for Transact {
    fn write(&self) -> Packed {
        pack(1, &TransactV1 { steps: self.steps.iter().map(StepV1::of).collect() })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedTransactV1 = access(bytes)?;
        let steps = archive.steps.iter().take(TRANSACTION_STEPS_MAX + 1);
        let steps = steps.map(|step| step.read(bytes)).collect::<Result<_, _>>()?;
        Self::new(steps).map_err(|_| CommandError::Malformed)
    }

    fn sample() -> Self {
        let (specification, value) = (Some(samples::specification()), samples::value());
        let set = StepAction::Set { specification, value };
        let steps = [("a", StepAction::Check), ("b", set), ("c", StepAction::Remove)];
        let steps = steps.map(|(path, action)| Step {
            path: TopicPath::parse(path).expect("the paths are legal"),
            constraint: samples::constraint(),
            action,
        });
        Self { steps: steps.into() }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let mut steps: Vec<Step> = Vec::new();
        for _ in 0..=choices.below(3) {
            let (path, constraint) = (choices.path(), choices.constraint());
            let action = match choices.below(6) {
                0 => StepAction::Check,
                1 => StepAction::Remove,
                2 => StepAction::Publish {
                    value: choices.value(),
                    headers: choices.options().headers,
                },
                3 => StepAction::SetOrAdd {
                    specification: choices.specification(),
                    value: choices.value(),
                },
                _ => StepAction::Set {
                    specification: (!choices.one_in(4)).then(|| choices.specification()),
                    value: choices.value(),
                },
            };
            if steps.iter().all(|step| step.path != path) {
                steps.push(Step { path, constraint, action });
            }
        }
        Self { steps }
    }
}

impl CommandRules for Transact {
    const SENDER: Sender = Sender::Session;

    fn target(&self) -> Target<'_> {
        Target::Steps(&self.steps)
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        self.steps.iter().try_for_each(|step| step.authorize(session))
    }

    fn describe(&self, _: &TopicTree) -> String {
        let listed = self.steps.iter().take(DESCRIBED_STEPS_MAX).map(Step::describe);
        let listed = listed.collect::<Vec<_>>().join(", ");
        match self.steps.len().saturating_sub(DESCRIBED_STEPS_MAX) {
            0 => format!("transaction ({listed})"),
            more => format!("transaction ({listed} and {more} more)"),
        }
    }
}

impl Transact {
    /// A transaction of these steps.
    ///
    /// # Errors
    /// [`TransactionError`].
    pub fn new(steps: Vec<Step>) -> Result<Self, TransactionError> {
        if !(1..=TRANSACTION_STEPS_MAX).contains(&steps.len()) {
            return Err(TransactionError::Length { steps: steps.len() });
        }
        let mut seen = BTreeMap::new();
        for (step, Step { path, .. }) in numbered(&steps) {
            if let Some(first) = seen.insert(path.as_str(), step) {
                return Err(TransactionError::Repeated { step, path: path.clone(), first });
            }
        }
        Ok(Self { steps })
    }

    /// Its steps, whose paths all differ.
    #[must_use]
    pub fn steps(&self) -> &[Step] {
        &self.steps
    }

    #[expect(clippy::too_many_arguments, reason = "the parts of the machine that it uses")]
    pub(crate) fn apply(
        self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        queues: &QueueTable,
        rights: &mut KnownRights,
        configuration: &Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        // A stale receipt comes first, because a worker would retry after any other refusal. The machine finishes the jobs.
        let mut finishes_jobs = false;
        for (step, receipt) in
            numbered(&self.steps).filter_map(|(step, it)| Some((step, it.receipt()?)))
        {
            let worker = worker_of(
                &receipt.queue,
                context.origin.session,
                queues,
                sessions,
                rights,
                configuration,
            );
            let job = |worker| queues.get(&receipt.queue)?.job_of(receipt, worker);
            if let Err(reason) = worker.and_then(|it| job(it).ok_or(Rejection::StaleReceipt)) {
                return Ok(Outcome::StepRejected { step, reason });
            }
            finishes_jobs = true;
        }
        // Only the limits of removal policies can refuse a checked step. A clone makes every change copy tree nodes.
        let before = self.steps.iter().any(|step| step.policy().is_some()).then(|| topics.clone());
        let mut checker = Checker {
            topics,
            sessions,
            configuration,
            context,
            work: context.work(),
            dealing: DealingEstimate::default(),
        };
        let mut changes = Vec::with_capacity(self.steps.len());
        for (step, asked) in numbered(self.steps).filter(|(_, it)| it.receipt().is_none()) {
            match checker.check(asked) {
                Ok(change) => changes.extend(change.map(|change| (step, change))),
                Err(reason) => return Ok(Outcome::StepRejected { step, reason }),
            }
        }
        let outcome =
            if changes.is_empty() && !finishes_jobs { Outcome::Unchanged } else { Outcome::Done };
        for (step, change) in changes {
            if let Err(reason) = change.apply(topics, sessions, context, effects) {
                *topics = before.expect("only a step with a removal policy fails after its check");
                effects.discard();
                return Ok(Outcome::StepRejected { step, reason });
            }
        }
        Ok(outcome)
    }
}

/// Checks steps against the state before their transaction. They share the work of one command.
struct Checker<'a> {
    topics: &'a TopicTree,
    sessions: &'a SessionTable,
    configuration: &'a Configuration,
    context: &'a Context,
    work: Work,
    dealing: DealingEstimate<'a>,
}

/// What a checked step does.
enum Change {
    Set { destination: Box<Destination>, found: Option<TopicId>, value: TypedValue },
    Remove(TopicId),
    Publish { path: TopicPath, value: TypedValue, options: UpdateOptions },
}

impl Checker<'_> {
    /// Returns `None` for a step that changes nothing.
    fn check(&mut self, step: Step) -> Result<Option<Change>, Rejection> {
        if self.topics.remotes().holds(&step.path) {
            return Err(Rejection::RemoteTopic);
        }
        let (topic, locks) = (self.topics.at(&step.path), self.sessions.locks());
        topic.map_or(Ok(()), |topic| check_is_written(topic.info()))?;
        self.spend(step.constraint.work(topic.and_then(Topic::value).map_or(0, Bytes::len)))?;
        let is_strict = step.required_specification(self.topics).is_some();
        let context = self.context;
        let Step { path, constraint, action } = step;
        match action {
            StepAction::Done(_) => Ok(None),
            StepAction::Check => {
                check_constraint(&constraint, topic, locks, context).map(|()| None)
            }
            StepAction::Remove => {
                check_constraint(&constraint, topic, locks, context)?;
                Ok(topic.map(|topic| Change::Remove(topic.info().id)))
            }
            StepAction::Publish { mut value, headers } => {
                let dealing = self.dealing.next(self.sessions, self.configuration, &path);
                self.spend(dealing)?;
                check_writer(locks, &path, context.origin.session, Some(&constraint))?;
                check_constraint(&constraint, topic, locks, context)?;
                let plain = Specification::plain(value.value_type);
                let specification = topic.map_or(&plain, |it| &it.info().specification);
                value =
                    retyped(specification.topic_type(), &value, context.converts).unwrap_or(value);
                check_value(specification, &value)?;
                check_headers(specification, &headers)?;
                let options = UpdateOptions { always: true, transient: true, headers };
                Ok(Some(Change::Publish { path, value, options }))
            }
            StepAction::Set { specification, value } => {
                self.check_set(Destination { path, specification, is_strict, constraint }, value)
            }
            StepAction::SetOrAdd { specification, value } => {
                let specification = Some(specification);
                self.check_set(Destination { path, specification, is_strict, constraint }, value)
            }
        }
    }

    fn check_set(
        &mut self,
        destination: Destination,
        mut value: TypedValue,
    ) -> Result<Option<Change>, Rejection> {
        let dealing = self.dealing.next(self.sessions, self.configuration, &destination.path);
        self.spend(dealing)?;
        let found = destination.check(
            self.topics,
            self.sessions.locks(),
            self.context,
            Some(&mut value),
        )?;
        Ok(Some(Change::Set { destination: Box::new(destination), found, value }))
    }

    fn spend(&mut self, work: usize) -> Result<(), Rejection> {
        if self.work.spend(|| work) { Ok(()) } else { Err(Rejection::TooExpensive) }
    }
}

impl Change {
    fn apply(
        self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Result<(), Rejection> {
        match self {
            Self::Set { destination, found, value } => {
                let (id, _) = destination.find_or_add(found, topics, sessions, context, effects)?;
                // An equal value is published too. So the client knows the version of every topic that it has set, and
                // the index of the log needs only one bit to tell whether the values of a command are in the history.
                let options = &UpdateOptions { always: true, ..UpdateOptions::default() };
                let update = Publication { id, value: &value, through_stream: false, options };
                publish_with(topics, sessions, context, effects, update);
            }
            Self::Publish { path, value, options } => match topics.at(&path).map(|it| it.info().id)
            {
                Some(id) => {
                    let update =
                        Publication { id, value: &value, through_stream: false, options: &options };
                    publish_with(topics, sessions, context, effects, update);
                }
                None => pass(topics, context, effects, &path, &value, &options)?,
            },
            Self::Remove(id) => {
                remove(topics, &[id], effects);
            }
        }
        Ok(())
    }
}
