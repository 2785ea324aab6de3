//! Set an existing topic by its path.

use super::publish::{
    Publication, check_headers, check_is_written, check_writer, fitted, publish_with,
};
use crate::command::Sender;
use crate::command::rules::CommandRules;
use crate::command::target::{Access, Target};
use crate::context::{Context, Decision, Effects};
use crate::outcome::{Outcome, Rejection};
use crate::security::authorizer::{Authorizer, Denied};
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;
use crate::topic::tree::TopicTree;
use crate::topic::update_options::UpdateOptions;
use crate::topic::value::TypedValue;

/// Set an existing topic by its path.
#[derive(Debug, Clone, PartialEq)]
pub struct SetByPath {
    pub path: TopicPath,
    pub value: TypedValue,
}

impl CommandRules for SetByPath {
    const SENDER: Sender = Sender::Session;
    const IS_UPDATE: bool = true;

    fn target(&self) -> Target<'_> {
        let value = Some(&self.value);
        Target::Path(&self.path, Access::Set { value, specification: None, constraint: None })
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.updates_at(&self.path)
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("set {}", self.path)
    }
}

impl SetByPath {
    pub(crate) fn apply(
        &self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
        options: &UpdateOptions,
    ) -> Decision {
        let topic = topics.at(&self.path).ok_or(Rejection::NoSuchTopic)?;
        let id = topic.info().id;
        check_is_written(topic.info())?;
        check_writer(sessions.locks(), &self.path, context.origin.session, None)?;
        let value = fitted(&topic.info().specification, &self.value, context)?;
        check_headers(&topic.info().specification, &options.headers)?;
        let update = Publication { id, value: &value, through_stream: false, options };
        let published = publish_with(topics, sessions, context, effects, update);
        Ok(if published { Outcome::Topic { id, created: false } } else { Outcome::Unchanged })
    }
}
