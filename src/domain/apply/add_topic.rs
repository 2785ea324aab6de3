//! Add a topic: created, or there already with an equal specification.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::archive::{Packed, SpecificationV1, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::{Access, Target};
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::{SessionId, TopicId};
use crate::outcome::{Outcome, Rejection};
use crate::removal::RemovalPolicy;
use crate::removal::pass;
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::permission::PathPermission;
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;
use crate::topic::specification::Specification;
use crate::topic::tree::TopicTree;

/// Add a topic: created, or there already with an equal specification.
#[derive(Debug, Clone, PartialEq)]
pub struct AddTopic {
    pub path: TopicPath,
    /// Its type and properties.
    pub specification: Specification,
}

#[derive(Archive, Serialize)]
struct AddTopicV1 {
    path: String,
    specification: SpecificationV1,
}

impl StoredCommand for AddTopic {
    fn write(&self) -> Packed {
        let specification = SpecificationV1::of(&self.specification);
        pack(1, &AddTopicV1 { path: self.path.to_string(), specification })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedAddTopicV1 = access(bytes)?;
        let specification = archive.specification.read()?;
        Ok(Self { path: TopicPath::parse(&archive.path)?, specification })
    }

    fn sample() -> Self {
        Self { path: samples::path(), specification: samples::specification() }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { path: choices.path(), specification: choices.specification() }
    }
}

impl CommandRules for AddTopic {
    const SENDER: Sender = Sender::Session;

    fn target(&self) -> Target<'_> {
        Target::Path(&self.path, Access::Add(&self.specification))
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.may(PathPermission::ModifyTopic, self.path.as_str())
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("add {}", self.path)
    }
}

impl AddTopic {
    pub(crate) fn apply(
        self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        if let Some(topic) = topics.written_at(&self.path) {
            if *topic.info().specification != self.specification {
                return Err(Rejection::ExistsMismatch);
            }
            let (id, is_unset) = (topic.info().id, topic.value().is_none());
            join(topics, sessions, id, context)?;
            if is_unset && context.rules.adding_adopts_message_topic {
                // If a will has added it, it would otherwise be removed when that will is cancelled.
                topics.of_messages_mut().remove(id);
            }
            return Ok(Outcome::Topic { id, created: false });
        }
        let id = add(topics, sessions, self.path, self.specification, context, effects)?;
        Ok(Outcome::Topic { id, created: true })
    }
}

/// Adds a topic at a path that has none, or one that a view has made, which gives way.
pub(super) fn add(
    topics: &mut TopicTree,
    sessions: &SessionTable,
    path: TopicPath,
    specification: Specification,
    context: &Context,
    effects: &mut Effects<'_>,
) -> Result<TopicId, Rejection> {
    let policy = policy_of(&specification);
    if policy.is_some()
        && (!context.rules.state_limit_bounds_policies || context.state_limit.is_none())
    {
        topics.removals().check_room()?;
    }
    let (info, reference) =
        topics.add_by(path, specification, context.index, sessions.is_sender_end_user());
    if let Some(reference) = reference {
        effects.push(Effect::TopicRemoved(reference));
    }
    let (id, session) = (info.id, context.origin.session);
    if let Some(policy) = policy {
        let has_author = match policy.target() {
            Some(_) => context.rules.targeted_policies_have_authors,
            None => context.rules.all_policies_have_authors,
        };
        let author = sessions.get(session).filter(|_| has_author);
        let record =
            pass::first_record(&policy, session, author, context.index, context.log_time_ms);
        topics.removals_mut().insert(id, record);
    }
    effects.push(Effect::TopicAdded(info));
    Ok(id)
}

/// The caller has asked for a topic that is there already: if that is removed when the sessions that have added it
/// end, this is one of them.
pub(super) fn join(
    topics: &mut TopicTree,
    sessions: &SessionTable,
    topic: TopicId,
    context: &Context,
) -> Result<(), Rejection> {
    let is_open = |session| sessions.get(session).is_some();
    let policy = topics.get(topic).and_then(|topic| policy_of(&topic.info().specification));
    match policy.is_some_and(|policy| policy.depends_on_own_sessions()) {
        true => topics.removals_mut().join(topic, context.origin.session, is_open),
        false => Ok(()),
    }
}

fn policy_of(specification: &Specification) -> Option<RemovalPolicy> {
    RemovalPolicy::parse(specification.removal()?).ok()
}
