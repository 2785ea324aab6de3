//! Set a topic with options.

use crate::command::rules::CommandRules;
use crate::command::target::Target;
use crate::command::{Sender, SetByPath, Update};
use crate::context::{Context, Decision, Effects};
use crate::id::TopicId;
use crate::security::authorizer::{Authorizer, Denied};
use crate::session::table::SessionTable;
use crate::topic::message::may_end_topic;
use crate::topic::tree::TopicTree;
use crate::topic::update_options::UpdateOptions;
use crate::topic::value::TypedValue;

/// Set a topic with options.
#[derive(Debug, Clone, PartialEq)]
pub struct UpdateWith {
    /// The update without them.
    pub update: AnyUpdate,
    /// Not the default ones.
    pub options: UpdateOptions,
}

/// An update by identifier or by path.
#[derive(Debug, Clone, PartialEq)]
pub enum AnyUpdate {
    ById(Update),
    ByPath(SetByPath),
}

impl AnyUpdate {
    /// The value that it sets.
    #[must_use]
    pub fn value(&self) -> &TypedValue {
        match self {
            Self::ById(Update { value, .. }) | Self::ByPath(SetByPath { value, .. }) => value,
        }
    }
}

impl CommandRules for UpdateWith {
    const SENDER: Sender = Sender::Session;
    const IS_UPDATE: bool = true;

    fn target(&self) -> Target<'_> {
        match &self.update {
            AnyUpdate::ById(update) => update.target(),
            AnyUpdate::ByPath(update) => update.target(),
        }
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        match &self.update {
            AnyUpdate::ById(update) => update.authorize(session),
            AnyUpdate::ByPath(update) => update.authorize(session),
        }
    }

    fn describe(&self, topics: &TopicTree) -> String {
        match &self.update {
            AnyUpdate::ById(update) => update.describe(topics),
            AnyUpdate::ByPath(update) => update.describe(topics),
        }
    }
}

impl UpdateWith {
    pub(crate) fn apply(
        &self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let outcome = match &self.update {
            AnyUpdate::ById(update) => {
                update.apply(topics, sessions, context, effects, &self.options)
            }
            AnyUpdate::ByPath(update) => {
                update.apply(topics, sessions, context, effects, &self.options)
            }
        }?;
        if adopts_topic(&self.options, context)
            && let Some(id) = self.topic(topics)
        {
            topics.of_messages_mut().remove(id);
        }
        Ok(outcome)
    }

    fn topic(&self, topics: &TopicTree) -> Option<TopicId> {
        match &self.update {
            AnyUpdate::ById(update) => Some(update.topic),
            AnyUpdate::ByPath(update) => topics.at(&update.path).map(|topic| topic.info().id),
        }
    }
}

/// Only an MQTT message may cause the removal of a topic by its headers. The sender of an update may lack the permission.
pub(super) fn adopts_topic(options: &UpdateOptions, context: &Context) -> bool {
    context.rules.expiring_update_adopts_message_topic
        && !options.transient
        && may_end_topic(&options.headers)
}
