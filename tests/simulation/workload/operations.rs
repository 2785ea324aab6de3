//! Single requests for topics, recorded with their answers.

use std::time::Duration;

use quorate::client::{
    Answered, ConstraintNode, Detail, Fetch, Operator, Pending, ReadLevel, ReadOptions,
    RequestError, SetTopic, Target, Value, WireValue,
};
use quorate::domain::id::TopicId;
use quorate::domain::topic::path::TopicPath;
use quorate::domain::topic::specification::{Specification, TopicType};

use super::ballast::BALLAST;
use super::{ClientFault, Session};
use crate::history::{Action, Operation, Outcome, Seen, number_of};

/// Time limit of a read.
pub(super) const READ_PATIENCE: Duration = Duration::from_secs(3);

impl Session {
    /// A request that is about to be made.
    pub(super) fn operation(&self, topic: &str, action: Action) -> Operation {
        Operation {
            client: self.id,
            session: self.client.session(),
            request: None,
            topic: topic.to_owned(),
            action,
            called: self.recorder().now(),
            answered: None,
            node: self.node(),
            outcome: Outcome::Unknown,
        }
    }

    /// Records a command that has just been sent, and its answer when it arrives.
    pub(super) fn answer(
        &self,
        called: Operation,
        pending: Pending,
    ) -> impl Future<Output = Option<Answered>> + '_ {
        let request = Some(pending.request());
        let is_add = called.action == Action::Add;
        let place = self.recorder().called(Operation { request, ..called });
        async move {
            let answer = pending.await;
            let outcome = match &answer {
                Ok(Answered { index, detail, .. }) => {
                    let changed = match detail {
                        Detail::Unchanged => false,
                        Detail::Topic { created, .. } => *created || !is_add,
                        _ => true,
                    };
                    Outcome::Applied { index: Some(*index), changed }
                }
                Err(error) => outcome_of(error),
            };
            self.recorder().answered(place, self.node(), outcome);
            answer.ok()
        }
    }

    pub(super) async fn add(&self, topic: &str) -> Option<TopicId> {
        let called = self.operation(topic, Action::Add);
        let sent = self.client.begin_add_topic(&path(topic), &specification(topic)).await;
        match self.answer(called, sent.ok()?).await?.detail {
            Detail::Topic { topic, .. } => Some(topic),
            _ => None,
        }
    }

    pub(super) async fn set(&self, topic: &str, value: Option<i64>) {
        let called = self.operation(topic, Action::Set(value));
        let sent = self.client.update(&Target::Path(path(topic)), value_of(value)).await;
        if let Ok(pending) = sent {
            self.answer(called, pending).await;
        }
    }

    /// True if the condition held.
    pub(super) async fn set_if(&self, topic: &str, expected: Option<i64>, value: i64) -> bool {
        let called = self.operation(topic, Action::SetIf { expected, value });
        let constraint = match expected {
            Some(expected) => {
                let bytes = Some(expected.to_le_bytes().to_vec().into());
                let value = WireValue { value_type: TopicType::Int64 as u8, bytes };
                ConstraintNode::Value { operator: Operator::Is, value }
            }
            None => ConstraintNode::NoValue,
        };
        let topic = path(topic);
        let set = SetTopic {
            path: &topic,
            specification: None,
            constraint: &[constraint],
            value: Value::Int64(value),
        };
        match self.client.begin_set_topic(set).await {
            Ok(pending) => self.answer(called, pending).await.is_some(),
            Err(_) => false,
        }
    }

    pub(super) async fn remove(&self, topic: &str) {
        let called = self.operation(topic, Action::Remove);
        let place = self.recorder().called(called);
        let outcome = match self.client.remove(&format!(">{topic}")).await {
            Ok(count) => Outcome::Applied { index: None, changed: count > 0 },
            Err(error) => outcome_of(&error),
        };
        self.recorder().answered(place, self.node(), outcome);
    }

    pub(super) async fn read(&self, topic: &str, linearizable: bool) -> Option<Seen> {
        let called = self.operation(topic, Action::Read { linearizable });
        let place = self.recorder().called(called);
        let selector = format!(">{topic}");
        let fetch = Fetch { selector, values: Some(0), ..Fetch::default() };
        let level = match self.workload.fault {
            Some(ClientFault::StaleReads) if linearizable => ReadLevel::Stale,
            _ if linearizable => ReadLevel::Linearizable,
            _ => ReadLevel::Local,
        };
        let options = ReadOptions { level, deadline: Some(READ_PATIENCE) };
        let seen = self.client.fetch(fetch, options).await.ok().map(|fetched| {
            let topic = fetched.topics.first();
            Seen {
                index: fetched.freshness.index,
                found: topic.is_some(),
                value: topic.and_then(|topic| topic.value.as_ref()).and_then(number_of),
                version: topic.and_then(|topic| topic.version),
            }
        });
        let outcome = seen.map_or(Outcome::NotRead, Outcome::Read);
        self.recorder().answered(place, self.node(), outcome);
        seen
    }
}

pub(super) fn path(text: &str) -> TopicPath {
    TopicPath::parse(text).expect("the workload's paths are legal")
}

/// Every third feed may be conflated.
pub(super) fn specification(topic: &str) -> Specification {
    let conflates = topic.starts_with("f/") && topic.ends_with("/2");
    let conflation = if conflates { "conflate" } else { "off" };
    let topic_type = if is_text(topic) { TopicType::String } else { TopicType::Int64 };
    Specification::new(topic_type, [("CONFLATION", conflation)])
        .expect("the workload's specifications are legal")
}

/// Every third feed has its numbers as long texts, and so has the ballast.
pub(super) fn is_text(topic: &str) -> bool {
    topic.starts_with("f/") && topic.ends_with("/1") || topic.starts_with(BALLAST)
}

pub(super) fn value_of(value: Option<i64>) -> Value<'static> {
    value.map_or(Value::Null(TopicType::Int64), Value::Int64)
}

/// The outcome of a command that returned an error.
fn outcome_of(error: &RequestError) -> Outcome {
    match error {
        RequestError::Refused { code, .. } => Outcome::Refused { code: code.number() },
        _ => Outcome::Unknown,
    }
}
