//! The branches of remote servers: only the links write there.

use crate::command::target::{Access, Target};
use crate::command::{Command, Sender};
use crate::effect::{Effect, Event};
use crate::outcome::Rejection;
use crate::topic::tree::TopicTree;

/// Refuses a command by which a client would write into the branch of a remote server.
pub(crate) fn check_branch(command: &Command, topics: &TopicTree) -> Result<(), Rejection> {
    if topics.remotes().is_empty() {
        return Ok(());
    }
    let path = match command.target() {
        Target::Id(topic, _) => topics.get(topic).map(|topic| &topic.info().path),
        Target::Path(
            path,
            Access::Add(_)
            | Access::Set { .. }
            | Access::Append(_)
            | Access::Prepend
            | Access::Edit(_)
            | Access::LeaveWill,
        ) => Some(path),
        // A look-up writes nothing. The others decide for each topic when they are applied.
        Target::Path(_, Access::LookUp | Access::PublishWill(_))
        | Target::Selector(_)
        | Target::Copies(_)
        | Target::Steps(_)
        | Target::Nothing => None,
    };
    match path.is_some_and(|path| topics.remotes().holds(path)) {
        true => Err(Rejection::RemoteTopic),
        false => Ok(()),
    }
}

/// Whether a command of sessions passes [`check_branch`] unseen, and so must not write topics.
pub(crate) fn is_unchecked(command: &Command) -> bool {
    command.sender() == Sender::Session && matches!(command.target(), Target::Nothing)
}

pub(crate) fn writes_topic(event: &Event) -> bool {
    matches!(event.effect, Effect::TopicAdded(_) | Effect::TopicRemoved(_) | Effect::Value { .. })
}
