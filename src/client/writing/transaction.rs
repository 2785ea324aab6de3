//! Transactions: checks, updates and removals of several topics in one command.

use super::wire;
use crate::Client;
use crate::completion::{Answered, Pending};
use crate::error::RequestError;
use crate::value::Value;
use quorate_model::id::Index;
use quorate_model::limits::TRANSACTION_STEPS_MAX;
use quorate_model::topic::headers::Headers;
use quorate_model::topic::specification::Specification;
use quorate_protocol::ErrorCode;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::topic::{ConstraintNode, WireAddition, WireSpecification};
use quorate_protocol::transaction::{WireAction, WireStep};

/// Up to 256 steps that [`Client::transact`] applies completely or not at all. Each path may occur only once.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[must_use = "a transaction has no effect until it is passed to `Client::transact`"]
pub struct Transaction {
    steps: Vec<WireStep>,
}

impl Transaction {
    /// Creates a transaction without steps. You can also collect a transaction from an iterator of steps.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends a step.
    pub fn step(mut self, step: Step) -> Self {
        self.steps.push(step.0);
        self
    }

    /// For the command line, which reads the steps from a file.
    #[cfg(feature = "server")]
    #[doc(hidden)]
    pub fn from_wire(steps: Vec<WireStep>) -> Self {
        Self { steps }
    }
}

impl FromIterator<Step> for Transaction {
    fn from_iter<I: IntoIterator<Item = Step>>(steps: I) -> Self {
        steps.into_iter().fold(Self::new(), Self::step)
    }
}

/// One step of a [`Transaction`]. All of its conditions must be satisfied by the state before the transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "a step has no effect until it is added to a transaction"]
pub struct Step(WireStep);

impl Step {
    /// Changes nothing, but makes the transaction depend on the conditions that you add to this step.
    pub fn check(path: impl ToString) -> Self {
        Self::new(path.to_string(), WireAction::Check)
    }

    /// Sets a topic's value. A missing topic is added with the type of the value, unless you call
    /// [`without_adding`](Self::without_adding).
    pub fn set<'a>(path: impl ToString, value: impl Into<Value<'a>>) -> Self {
        let value = value.into().to_wire();
        let add = Some(WireAddition::default());
        Self::new(path.to_string(), WireAction::Set { specification: None, value, add })
    }

    /// Removes one topic, but not the topics below it. It is not an error if the topic does not exist.
    pub fn remove(path: impl ToString) -> Self {
        Self::new(path.to_string(), WireAction::Remove)
    }

    /// Sends a message, as [`Client::publish_with`] does, if the transaction succeeds.
    pub fn publish<'a>(
        path: impl ToString,
        value: impl Into<Value<'a>>,
        headers: &Headers,
    ) -> Self {
        let headers = super::message::pairs(headers);
        Self::new(path.to_string(), WireAction::Publish { value: value.into().to_wire(), headers })
    }

    /// Finishes the job with this receipt, so that the other steps take effect exactly once for the job. The transaction fails
    /// with `StaleReceipt` (736) if the job is finished or another worker has taken it.
    pub fn done(receipt: &str) -> Self {
        Self::new(receipt.to_owned(), WireAction::Done)
    }

    fn new(path: String, action: WireAction) -> Self {
        Self(WireStep { path, constraint: Vec::new(), action })
    }

    /// Sets the specification with which a [`set`](Self::set) step adds a missing topic. If the specification has
    /// properties, an existing topic must have the same properties. Other steps never add a topic.
    pub fn or_add(self, specification: impl Into<Specification>) -> Self {
        self.adding(Some(wire(&specification.into())))
    }

    /// Makes a [`set`](Self::set) step fail with `NoSuchTopic` (301) if its topic is missing.
    pub fn without_adding(self) -> Self {
        self.adding(None)
    }

    fn adding(mut self, added: Option<WireSpecification>) -> Self {
        if let WireAction::Set { specification, add, .. } = &mut self.0.action {
            (*specification, *add) = (added, None);
        }
        self
    }

    /// Requires that the topic still has this version, which is [`FetchedTopic::version`](crate::FetchedTopic::version)
    /// or the index in the position of a value event.
    pub fn if_version(self, version: Index) -> Self {
        self.when(&[ConstraintNode::Version { version }])
    }

    /// Requires that the topic does not exist.
    pub fn if_missing(self) -> Self {
        self.when(&[ConstraintNode::NoTopic])
    }

    /// Requires that the topic has this value, in its own type. White space between the tokens of JSON is ignored.
    pub fn if_value<'a>(self, value: impl Into<Value<'a>>) -> Self {
        self.when(&[ConstraintNode::has_value(value.into().to_wire())])
    }

    /// Requires any constraint, as a list of nodes in prefix order. For example, pass `&[lock.constraint()]` to require
    /// that a [lock](crate::SessionLock) is still held.
    pub fn when(mut self, constraint: &[ConstraintNode]) -> Self {
        let nodes = &mut self.0.constraint;
        match nodes.first_mut().filter(|_| !constraint.is_empty()) {
            None => {}
            Some(ConstraintNode::And { count }) => *count = count.saturating_add(1),
            Some(_) => nodes.insert(0, ConstraintNode::And { count: 2 }),
        }
        nodes.extend_from_slice(constraint);
        self
    }
}

impl Client {
    /// Applies all steps of a transaction atomically, or none of them. Like every command, the transaction is applied
    /// only once, even if the client has to resend it after a failover. [`Answered::index`] is the new version of every
    /// topic that the transaction sets.
    ///
    /// # Errors
    /// Returns [`RequestError::StepRefused`] if a step fails. The code is 306 (`UnsatisfiedConstraint`) if one of its
    /// conditions is not satisfied. Returns another [`RequestError`] if the request fails as a whole.
    pub async fn transact(&self, transaction: &Transaction) -> Result<Answered, RequestError> {
        let pending = self.begin_transact(transaction).await?;
        self.answer_of(pending).await
    }

    /// Like [`transact`](Self::transact), but does not wait for the result.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the transaction is too large or the session has ended.
    pub async fn begin_transact(&self, transaction: &Transaction) -> Result<Pending, RequestError> {
        self.command(&transaction.command()?, None).await
    }
}

impl Transaction {
    pub(super) fn command(&self) -> Result<ClientCommand, RequestError> {
        let count = self.steps.len();
        if count > TRANSACTION_STEPS_MAX {
            // A node could not decode the command, and so could not explain its refusal.
            let text = format!("it has {count} steps, but the limit is {TRANSACTION_STEPS_MAX}");
            let code = ErrorCode::InvalidTransaction;
            return Err(RequestError::Refused { code, text: text.into() });
        }
        Ok(ClientCommand::Transact { steps: self.steps.clone() })
    }
}
