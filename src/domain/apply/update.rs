//! Set a topic by its identifier: the update record, the hot path.

use super::publish::{
    Publication, check_headers, check_is_written, check_writer, fitted, publish_with,
};
use crate::command::Sender;
use crate::command::rules::CommandRules;
use crate::command::target::Target;
use crate::context::{Context, Decision, Effects};
use crate::id::{StreamId, TopicId};
use crate::outcome::{Outcome, Rejection};
use crate::security::authorizer::{Authorizer, Denied};
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;
use crate::topic::update_options::UpdateOptions;
use crate::topic::value::TypedValue;

/// Set a topic by its identifier: the update record.
#[derive(Debug, Clone, PartialEq)]
pub struct Update {
    pub topic: TopicId,
    /// Through this update stream; refused when it has been superseded.
    pub stream: Option<StreamId>,
    pub value: TypedValue,
}

impl CommandRules for Update {
    const SENDER: Sender = Sender::Session;
    const IS_UPDATE: bool = true;

    fn target(&self) -> Target<'_> {
        Target::Id(self.topic, &self.value)
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.updates(self.topic)
    }

    fn describe(&self, topics: &TopicTree) -> String {
        format!("set {}", topics.name_of(self.topic))
    }
}

impl Update {
    pub(crate) fn apply(
        &self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
        options: &UpdateOptions,
    ) -> Decision {
        let &Self { topic, stream, ref value } = self;
        let found = topics.get(topic);
        if let Some(stream) = stream {
            // The hold is of this session in this epoch, so another session that guesses the
            // number, or the same one after a move, is rejected. Removing a topic removes its
            // stream.
            let origin = &context.origin;
            let holds = found.and_then(|topic| topic.stream()).is_some_and(|hold| {
                hold.id == stream && hold.session == origin.session && hold.epoch == origin.epoch
            });
            if !holds {
                return Err(Rejection::InvalidStream);
            }
        }
        let found = found.ok_or(Rejection::NoSuchTopic)?;
        check_is_written(found.info())?;
        let specification = &found.info().specification;
        let checked =
            check_writer(sessions.locks(), &found.info().path, context.origin.session, None)
                .and_then(|()| fitted(specification, value, context))
                .and_then(|value| check_headers(specification, &options.headers).map(|()| value));
        if checked.is_err() && stream.is_some() {
            // Updates pipelined after a rejected one must not be applied.
            topics.set_stream(topic, None);
        }
        let value = &*checked?;
        let update = Publication { id: topic, value, through_stream: stream.is_some(), options };
        let published = publish_with(topics, sessions, context, effects, update);
        Ok(if published { Outcome::Done } else { Outcome::Unchanged })
    }
}
