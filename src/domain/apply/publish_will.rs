//! Publish a will that is due in log time.
//!
//! The leader has seen that it is. That is checked again, since the client may have come back meanwhile.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::publish::{Publication, check_headers, check_writer, fitted, pass, publish_with};
use super::publish_message::{PublishMessage, is_removable, publish_last};
use super::set_will::WillV1;
use super::withdraw::may_set_will;
use crate::command::archive::{OptionsV1, Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::{Access, Target};
use crate::command::{CommandError, Sender};
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::id::{Origin, SessionId};
use crate::outcome::Outcome;
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::rights::KnownRights;
use crate::session::table::SessionTable;
use crate::session::wills::Will;
use crate::topic::tree::TopicTree;
use crate::topic::update_options::UpdateOptions;
use crate::views::ViewTable;

/// Publish a will that is due in log time. It contains the value, so that it is found in a topic's history as every
/// other command that sets one.
#[derive(Debug, Clone, PartialEq)]
pub struct PublishWill {
    pub session: SessionId,
    /// The will as the leader has seen it.
    pub will: Will,
}

#[derive(Archive, Serialize)]
struct PublishWillV1 {
    session: u64,
    will: WillV1,
}

#[derive(Archive, Serialize)]
struct PublishWillV2 {
    publish: PublishWillV1,
    options: OptionsV1,
}

impl StoredCommand for PublishWill {
    const VERSION: u16 = 3;

    fn write(&self) -> Packed {
        let publish = PublishWillV1 { session: self.session.0, will: WillV1::of(&self.will) };
        match self.will.has_options() {
            false => pack(1, &publish),
            true => pack(
                self.will.stored_version(),
                &PublishWillV2 { publish, options: OptionsV1::of(&self.will.options) },
            ),
        }
    }

    fn read(version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let (archive, options): (&ArchivedPublishWillV1, _) = match version {
            1 => (access(bytes)?, UpdateOptions::default()),
            _ => {
                let ArchivedPublishWillV2 { publish, options } = access(bytes)?;
                (publish, options.read()?)
            }
        };
        let session = SessionId(archive.session.to_native());
        Ok(Self {
            session,
            will: Will { options, removes_topic: version == 3, ..archive.will.read(bytes)? },
        })
    }

    fn sample() -> Self {
        Self { session: samples::SESSION, will: Will::sample() }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { session: choices.session(), will: Will::draw(choices) }
    }
}

impl CommandRules for PublishWill {
    const SENDER: Sender = Sender::Cluster;

    fn target(&self) -> Target<'_> {
        Target::Path(&self.will.path, Access::PublishWill(&self.will.value))
    }

    fn authorize(&self, _: &Authorizer<'_>) -> Result<(), Denied> {
        // No session sends it or asks for it.
        Ok(())
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("publish a will to {}", self.will.path)
    }
}

impl PublishWill {
    #[expect(clippy::too_many_arguments, reason = "the parts of the machine that it uses")]
    pub(crate) fn apply(
        &self,
        topics: &mut TopicTree,
        sessions: &mut SessionTable,
        views: &ViewTable,
        rights: &mut KnownRights,
        configuration: &Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let Self { session, will } = self;
        if !sessions.take_due_will(*session, will, context.log_time_ms) {
            return Ok(Outcome::Unchanged);
        }
        // What the session could not set itself is not published. If it has ended, its rights were checked then.
        let may_set = sessions.get(*session).is_none_or(|session| {
            may_set_will(will, session.profile(), topics, configuration, rights)
        });
        let Will { path, value, options, .. } = will;
        if !may_set || check_writer(sessions.locks(), path, *session, None).is_err() {
            return Ok(Outcome::Done);
        }
        let now_ms =
            context.rules.will_expiry_starts_at_publication.then_some(context.wall_time_ms);
        let adapted = (will.is_message())
            .then(|| PublishMessage::of_will(will, now_ms).adapted(topics, sessions, context));
        let (value, options) = match &adapted {
            Some((update, options)) => (&update.value, options),
            None => (value, options),
        };
        // It is the session's own update.
        let origin = Origin { session: *session, ..context.origin };
        let converts = context.converts && !will.is_message();
        let context = &Context { origin, converts, ..*context };
        if will.removes_topic
            && !topics.remotes().holds(path)
            && is_removable(topics, sessions, views, path, context)
        {
            let _is_no_value = publish_last(topics, context, effects, path, value, options);
            return Ok(Outcome::Done);
        }
        match topics.at(path).map(|topic| topic.info()) {
            Some(topic) if topics.is_written(topic) => {
                let (id, specification) = (topic.id, &topic.specification);
                if let Ok(value) = fitted(specification, value, context)
                    && check_headers(specification, &options.headers).is_ok()
                {
                    let update = Publication { id, value: &value, through_stream: false, options };
                    publish_with(topics, sessions, context, effects, update);
                }
            }
            // The subscribers of a message get it also if an operator has removed its topic.
            None if will.is_message() && !topics.remotes().holds(path) => {
                let _is_no_value = pass(topics, context, effects, path, value, options);
            }
            _ => {}
        }
        Ok(Outcome::Done)
    }
}
