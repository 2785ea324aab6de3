//! Publish a will that is due in log time.
//!
//! The leader has seen that it is. That is checked again, since the client may have come back meanwhile.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::publish::{Publication, check_headers, check_value, check_writer, pass, publish_with};
use super::publish_message::{is_removable, publish_last, retyped};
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
use crate::node::feature_level::FeatureLevel;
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
    const LEVEL: FeatureLevel = FeatureLevel::OLDEST;

    fn level_of_fields(&self) -> Option<FeatureLevel> {
        self.will.has_options().then_some(FeatureLevel::MESSAGING)
    }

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
        let retyped =
            will.is_message().then(|| retyped(topics.at(path)?.topic_type(), value)).flatten();
        let value = retyped.as_ref().unwrap_or(value);
        // It is the session's own update.
        let origin = Origin { session: *session, ..context.origin };
        let context = &Context { origin, ..*context };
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
                if check_value(specification, value)
                    .and_then(|()| check_headers(specification, &options.headers))
                    .is_ok()
                {
                    let update = Publication { id, value, through_stream: false, options };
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixture::{Fixture, ONE, TWO, claim, opening, path, plain, string, with};
    use crate::command::{
        AddTopic, CloseSession, Command, ControlSessions, DetachSession, ExpireSessions,
        OpenSession, RemoveTopics, SessionControl, SetWill,
    };
    use crate::effect::CloseReason;
    use crate::limits;
    use crate::outcome::Rejection;
    use crate::session::profile::ProfileChange;
    use crate::topic::specification::TopicType;

    fn will(at: &str, value: &str, delay_ms: u64) -> Command {
        let will = Will {
            path: path(at),
            value: string(value),
            delay_ms,
            options: Default::default(),
            removes_topic: false,
        };
        Command::SetWill(SetWill { will: Some(will) })
    }

    /// What a leader does; gives how many wills were due.
    fn pass(fixture: &mut Fixture) -> usize {
        let wills = fixture.machine.sessions().wills().due(fixture.log_time_ms);
        let wills: Vec<_> = wills.map(|(session, will)| (session, Will::clone(will))).collect();
        for (session, will) in &wills {
            let (session, will) = (*session, will.clone());
            let publish = Command::PublishWill(PublishWill { session, will });
            assert_eq!(fixture.cluster(publish.clone()).0, Outcome::Done);
            assert_eq!(fixture.cluster(publish).0, Outcome::Unchanged, "only once");
        }
        wills.len()
    }

    fn detach() -> Command {
        Command::DetachSession(DetachSession { session: ONE, epoch: 1 })
    }

    fn close(reason: CloseReason) -> Command {
        Command::CloseSession(CloseSession { session: ONE, reason })
    }

    /// How a session is lost, and when its will is published: with no delay, and with one of 10 s. The reconnect
    /// timeout is 60 s.
    #[test]
    fn the_table_of_ends_and_delays() {
        let expire = || Command::ExpireSessions(ExpireSessions { sessions: vec![ONE] });
        type Step = (u64, Option<Command>);
        type Case = (&'static str, Vec<Step>, [Option<u64>; 2]);
        let cases: Vec<Case> = vec![
            ("goodbye", vec![(0, Some(close(CloseReason::ByClient)))], [None, None]),
            ("lost", vec![(0, Some(detach())), (10, None)], [Some(0), Some(10)]),
            (
                "back in time",
                vec![(0, Some(detach())), (9, Some(claim(2))), (99, None)],
                [Some(0), None],
            ),
            ("taken over", vec![(0, Some(claim(2))), (99, None)], [None, None]),
            (
                "lost, then closed",
                vec![(0, Some(detach())), (3, Some(close(CloseReason::ByController)))],
                [Some(0), Some(3)],
            ),
            (
                "lost, then goodbye",
                vec![(0, Some(detach())), (3, Some(close(CloseReason::ByClient)))],
                [Some(0), None],
            ),
            ("expired", vec![(0, Some(detach())), (60, Some(expire()))], [Some(0), Some(60)]),
            ("closed", vec![(0, Some(close(CloseReason::ByController)))], [Some(0), Some(0)]),
            ("broken", vec![(0, Some(close(CloseReason::ProtocolError)))], [Some(0), Some(0)]),
            ("replaced", vec![(0, Some(close(CloseReason::Replaced)))], [Some(0), Some(0)]),
        ];
        for (name, steps, expected) in cases {
            for (delay_s, expected) in [0, 10].into_iter().zip(expected) {
                let mut fixture = Fixture::new();
                let topic = fixture.add("w", plain(TopicType::String));
                assert_eq!(fixture.send(ONE, will("w", "gone", delay_s * 1_000)).0, Outcome::Done);
                let start = fixture.log_time_ms;
                let mut published = Vec::new();
                for (second, command) in &steps {
                    fixture.log_time_ms = start + second * 1_000;
                    if let Some(command) = command {
                        fixture.cluster(command.clone());
                    }
                    published.extend((pass(&mut fixture) > 0).then_some(*second));
                }
                assert_eq!(pass(&mut fixture), 0, "{name}: only once");
                assert_eq!(published, Vec::from_iter(expected), "{name}, delay {delay_s} s");
                let value = fixture.text(topic);
                assert_eq!(value.as_deref(), expected.map(|_| "gone"), "{name}");
            }
        }
    }

    #[test]
    fn a_will_is_replaced_deleted_and_bounded() {
        let mut fixture = Fixture::new();
        let topic = fixture.add("w", plain(TopicType::String));
        fixture.send(ONE, will("w", "first", 0));
        fixture.send(ONE, will("w", "second", 0));
        fixture.send(TWO, will("w", "other", 0));
        assert_eq!(fixture.send(TWO, Command::SetWill(SetWill { will: None })).0, Outcome::Done);
        let long = "x".repeat(limits::WILL_BYTES_MAX + 1);
        let outcome = fixture.send(ONE, will("w", &long, 0)).0;
        assert_eq!(outcome, Outcome::Rejected(Rejection::ValueTooLarge));
        for session in [ONE, TWO] {
            let reason = CloseReason::Expired;
            fixture.cluster(Command::CloseSession(CloseSession { session, reason }));
        }
        assert_eq!(pass(&mut fixture), 1);
        assert_eq!(fixture.text(topic).as_deref(), Some("second"));
    }

    #[test]
    fn a_will_that_its_session_could_not_publish_is_dropped() {
        let mut fixture = Fixture::new();
        fixture.add("number", plain(TopicType::Int64));
        for at in ["missing", "number"] {
            let mut fixture = fixture.clone();
            fixture.send(ONE, will(at, "gone", 0));
            fixture.cluster(detach());
            assert_eq!(pass(&mut fixture), 1, "{at}");
            assert_eq!(pass(&mut fixture), 0, "{at}");
        }
    }

    #[test]
    fn a_will_does_not_outlive_the_right_to_update() {
        let mut fixture = Fixture::new();
        fixture.add("w", plain(TopicType::String));
        fixture.send(ONE, will("w", "gone", 0));
        let remove_roles = fixture.machine.session(ONE).unwrap().roles().iter().cloned().collect();
        let change = ProfileChange { remove_roles, ..ProfileChange::default() };
        let (sessions, control) = ([ONE].into(), SessionControl::Change(change));
        fixture.send(TWO, Command::ControlSessions(ControlSessions { sessions, control }));
        fixture.cluster(detach());
        assert_eq!(pass(&mut fixture), 0);
    }

    #[test]
    fn an_owner_has_a_will_for_its_topic_and_not_for_the_next_one() {
        let own = with(TopicType::String, &[("OWNER", "$Principal is \"principal 1\"")]);
        for lost in [detach(), close(CloseReason::Expired)] {
            for (next, expected) in [(&own, Some("gone")), (&plain(TopicType::String), None)] {
                let mut fixture = Fixture::newest();
                fixture.add("w", own.clone());
                fixture.send(ONE, will("w", "gone", 0));
                let remove = RemoveTopics { selector: ">w".to_owned(), from: None };
                fixture.send(ONE, Command::RemoveTopics(remove));
                let topic = fixture.add("w", next.clone());
                fixture.cluster(lost.clone());
                pass(&mut fixture);
                assert_eq!(fixture.text(topic).as_deref(), expected, "{lost:?}");
            }
        }
    }

    /// The leader proposes it a moment after the end, and others may have replaced the topic by then.
    #[test]
    fn a_will_of_an_ended_session_does_not_reach_the_next_topic_at_its_path() {
        let mut fixture = Fixture::newest();
        let admin = SessionId(9);
        let roles = vec!["ADMINISTRATOR".to_owned()];
        fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(admin) }));
        for (session, at) in [(ONE, "w"), (TWO, "x")] {
            let owner = format!("$Principal is \"principal {}\"", session.0);
            fixture.add(at, with(TopicType::String, &[("OWNER", owner.as_str())]));
            assert_eq!(fixture.send(session, will(at, "gone", 0)).0, Outcome::Done);
        }
        for session in [ONE, TWO] {
            let reason = CloseReason::Expired;
            fixture.cluster(Command::CloseSession(CloseSession { session, reason }));
        }
        let remove = RemoveTopics { selector: ">w".to_owned(), from: None };
        let removed = fixture.send(admin, Command::RemoveTopics(remove)).0;
        assert_eq!(removed, Outcome::Removed { count: 1, next: None });
        let next = AddTopic { path: path("w"), specification: plain(TopicType::String) };
        fixture.send(admin, Command::AddTopic(next));
        assert_eq!(pass(&mut fixture), 1, "that of the topic that is still there");
        let text = |at: &str| fixture.text(fixture.machine.topic_at(&path(at)).unwrap().info().id);
        assert_eq!((text("w"), text("x").as_deref()), (None, Some("gone")));
    }

    #[test]
    fn a_message_of_an_ended_session_outlasts_a_topic_without_an_owner() {
        let own = with(TopicType::String, &[("OWNER", "$Principal is \"principal 1\"")]);
        for (specification, published) in [(plain(TopicType::String), 1), (own, 0)] {
            let (mut fixture, admin) = (Fixture::newest(), SessionId(9));
            let roles = vec!["ADMINISTRATOR".to_owned()];
            fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(admin) }));
            fixture.add("w", specification);
            let options = UpdateOptions { always: true, ..UpdateOptions::default() };
            let will = Will { path: path("w"), value: string("gone"), options, ..Will::sample() };
            fixture.send(admin, Command::SetWill(SetWill { will: Some(will) }));
            let reason = CloseReason::Expired;
            fixture.cluster(Command::CloseSession(CloseSession { session: admin, reason }));
            let roles = vec!["ADMINISTRATOR".to_owned()];
            fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(SessionId(10)) }));
            let remove = RemoveTopics { selector: ">w".to_owned(), from: None };
            fixture.send(SessionId(10), Command::RemoveTopics(remove));
            assert_eq!((fixture.paths().len(), pass(&mut fixture)), (0, published));
        }
    }

    #[test]
    fn a_will_that_is_set_after_the_loss_is_due_after_its_delay_too() {
        let mut fixture = Fixture::new();
        fixture.add("w", plain(TopicType::String));
        fixture.cluster(detach());
        fixture.log_time_ms += 3_000;
        fixture.send(ONE, will("w", "gone", 4_000));
        assert_eq!(pass(&mut fixture), 0);
        fixture.log_time_ms += 1_000;
        assert_eq!(pass(&mut fixture), 1);
    }
}
