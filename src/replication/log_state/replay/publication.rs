//! The value that a command publishes, and the events that usually follow from it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use quorate_domain::command::Command;
use quorate_domain::command::target::Target;
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::{Index, Position, TopicId};
use quorate_domain::topic::info::TopicInfo;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::specification::Specification;
use quorate_domain::topic::update_options::UpdateOptions;
use quorate_domain::topic::value::TypedValue;

/// How a command names its topic.
#[derive(Debug)]
pub(super) enum TopicName {
    Id(TopicId),
    Path(TopicPath),
}

/// What a command publishes to one topic if it succeeds.
#[derive(Debug)]
pub(super) struct Publication {
    pub(super) topic: TopicName,
    pub(super) value: TypedValue,
    options: UpdateOptions,
    converts: bool,
}

impl Publication {
    /// `None` for a command that does not set exactly one topic. The value is a slice of the command.
    pub(super) fn of(command: &Bytes) -> Option<Self> {
        let command = Command::decode(command.clone()).ok()?;
        let (topic, value) = match command.target() {
            Target::Id(id, value) => (TopicName::Id(id), value),
            Target::Path(path, access) => (TopicName::Path(path.clone()), access.value()?),
            Target::Steps(_) | Target::Copies(_) | Target::Selector(_) | Target::Nothing => {
                return None;
            }
        };
        let options = options_of(&command).cloned().unwrap_or_default();
        Some(Self { topic, value: value.clone(), options, converts: command.converts_value() })
    }

    /// The same with a copy of the value. A slice would keep all that was read with it in memory.
    pub(super) fn detached(mut self) -> Self {
        self.value.bytes = self.value.bytes.as_deref().map(Bytes::copy_from_slice);
        self
    }

    /// Whether the command at `index` names this topic, and the topic was there before.
    pub(super) fn names(&self, topic: &TopicInfo, index: Index) -> bool {
        topic.added < index
            && match &self.topic {
                TopicName::Id(id) => topic.id == *id,
                TopicName::Path(path) => topic.path == *path,
            }
    }

    /// The only event of an update of an existing topic.
    pub(super) fn update(&self, topic: Arc<TopicInfo>, index: Index) -> Event {
        Event { position: Position { index, ordinal: 0 }, last: true, effect: self.effect(topic) }
    }

    /// The events of a message at a path without a topic. The topic `id` exists for this command only.
    pub(super) fn passing(&self, id: TopicId, index: Index) -> Option<[Event; 3]> {
        let TopicName::Path(path) = &self.topic else { return None };
        let specification = Arc::new(Specification::plain(self.value.value_type));
        let topic = Arc::new(TopicInfo {
            id,
            path: path.clone(),
            specification,
            added: index,
            derivation: 0,
            owner_needs_permission: false,
        });
        let event = |ordinal, effect| Event {
            position: Position { index, ordinal },
            last: ordinal == 2,
            effect,
        };
        Some([
            event(0, Effect::TopicAdded(Arc::clone(&topic))),
            event(1, self.effect(Arc::clone(&topic))),
            event(2, Effect::TopicRemoved(topic)),
        ])
    }

    fn effect(&self, topic: Arc<TopicInfo>) -> Effect {
        let converted =
            self.converts.then(|| self.value.converted(topic.specification.topic_type()));
        let value = converted.flatten().map_or_else(|| self.value.bytes.clone(), |it| it.bytes);
        let headers = self.options.headers.clone();
        Effect::Value { topic, value, headers, transient: self.options.transient, dealt: None }
    }
}

/// The values that the log has for the events of a command.
#[derive(Debug)]
pub(super) enum LoggedValues {
    /// One value, which views may pass on to other topics.
    One(Bytes),
    /// The value of each step of a transaction.
    ByPath(BTreeMap<TopicPath, Bytes>),
}

impl LoggedValues {
    /// The values of a command. `keep` is given each as a slice of the command, and may copy it.
    pub(super) fn of(command: &Bytes, keep: fn(&Bytes) -> Bytes) -> Option<Self> {
        let kept = |value: &TypedValue| value.bytes.as_ref().map(keep);
        match Command::decode(command.clone()).ok()?.target() {
            Target::Id(_, value) => kept(value).map(Self::One),
            Target::Path(_, access) => kept(access.value()?).map(Self::One),
            Target::Steps(steps) => {
                let set = steps.iter().filter_map(|it| Some((it.path.clone(), kept(it.value()?)?)));
                Some(Self::ByPath(set.collect()))
            }
            Target::Copies(_) | Target::Selector(_) | Target::Nothing => None,
        }
    }

    /// The value that an event of the topic at this path may have.
    pub(super) fn at(&self, path: &TopicPath) -> Option<&Bytes> {
        match self {
            Self::One(value) => Some(value),
            Self::ByPath(values) => values.get(path),
        }
    }
}

/// The options of a command that sets one topic, if it has any.
pub(super) fn options_of(command: &Command) -> Option<&UpdateOptions> {
    match command {
        Command::UpdateWith(update) => Some(&update.options),
        Command::SetOrAdd(set) => Some(&set.options),
        Command::PublishMessage(message) => Some(&message.options),
        Command::PublishWill(published) => Some(&published.will.options),
        _ => None,
    }
}
