//! Remove one page of the topics that a removal policy names, if its conditions are met.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::remove_topics::{page, remove};
use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::{self, Choices};
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::id::{SessionId, TopicId};
use crate::node::feature_level::FeatureLevel;
use crate::outcome::{Outcome, Rejection};
use crate::removal::RemovalPolicy;
use crate::removal::pass;
use crate::removal::pass::{Facts, Visits};
use crate::security::authorizer::may_remove;
use crate::security::rights::KnownRights;
use crate::session::table::SessionTable;
use crate::topic::info::TopicInfo;
use crate::topic::path::TopicPath;
use crate::topic::tree::TopicTree;

/// Remove one page of the topics that a removal policy names. The conditions are checked again: they may have
/// changed since the leader has seen that they are met.
#[derive(Debug, Clone, PartialEq)]
pub struct RemoveByPolicy {
    /// The topic with the policy. If it is one of those to be removed, it is the last.
    pub topic: TopicId,
    /// Start here; none is the beginning.
    pub from: Option<TopicPath>,
}

#[derive(Archive, Serialize)]
struct RemoveByPolicyV1 {
    topic: u64,
    from: Option<String>,
}

impl StoredCommand for RemoveByPolicy {
    fn write(&self) -> Packed {
        let from = self.from.as_ref().map(TopicPath::to_string);
        pack(1, &RemoveByPolicyV1 { topic: self.topic.0, from })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedRemoveByPolicyV1 = access(bytes)?;
        let from = archive.from.as_ref().map(|from| TopicPath::parse(from)).transpose()?;
        Ok(Self { topic: TopicId(archive.topic.to_native()), from })
    }

    fn sample() -> Self {
        Self { topic: TopicId(7), from: Some(samples::path()) }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let from = choices.one_in(4).then(|| choices.path());
        Self { topic: TopicId(u64::from(choices.below(8))), from }
    }
}

impl InternalRules for RemoveByPolicy {
    const LEVEL: FeatureLevel = FeatureLevel::OLDEST;

    fn describe(&self, topics: &TopicTree) -> String {
        format!("remove by the policy of {}", topics.name_of(self.topic))
    }
}

impl RemoveByPolicy {
    pub(crate) fn apply(
        &self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        rights: &mut KnownRights,
        configuration: &Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let topic = topics.get(self.topic).ok_or(Rejection::NoSuchTopic)?;
        let record = topics.removals().get(self.topic).ok_or(Rejection::NoSuchTopic)?;
        let policy = topic.info().specification.removal().map(RemovalPolicy::parse);
        let Some(Ok(policy)) = policy else { return Err(Rejection::NoSuchTopic) };
        let &Context { log_time_ms, wall_time_ms, .. } = context;
        let members = configuration.members();
        let facts = Facts { sessions, members, wall_time_ms };
        // The conditions and the page each get the work of a command.
        let hold = pass::hold(&policy, topic, record, facts, &mut Visits::within(context.work()));
        if !pass::is_due(&policy, record, &hold, log_time_ms) {
            return Ok(Outcome::Unchanged);
        }
        let (removed, next) = match policy.target() {
            None => (vec![self.topic], None),
            Some(target) => {
                let author = record.author.as_deref();
                let author = author.map(|it| (rights.of(configuration.security(), &it.roles), it));
                let removes = |info: &TopicInfo| {
                    author
                        .as_ref()
                        .is_none_or(|(rights, it)| may_remove(info, rights, &it.principal))
                };
                let (own, mut work) = (&topic.info().path, context.work());
                if !work.spend(|| target.work(own)) {
                    return Err(Rejection::TooExpensive);
                }
                let (mut matching, next) = page(topics, target, self.from.as_ref(), work, removes)?;
                matching.retain(|id| *id != self.topic);
                if next.is_none() && target.matches(own) {
                    matching.push(self.topic);
                }
                (matching, next)
            }
        };
        let count = remove(topics, &removed, effects);
        // After a page whose topics the author may not remove, there may be a thousand others: the leader looks where it may.
        Ok(Outcome::Removed { count, next: next.filter(|_| count > 0) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixture::{Fixture, ONE, TWO, claim, opening, plain, update, with};
    use crate::command::{
        AddTopic, ChangeSecurity, CloseSession, Command, DetachSession, NoteRemovals, OpenSession,
        Select,
    };
    use crate::effect::{CloseReason, Effect};
    use crate::id::Index;
    use crate::limits::{self, PAGE_ITEMS_MAX};
    use crate::machine::Machine;
    use crate::topic::specification::{Specification, TopicType};
    use crate::topic::tree::removals::RemovalTable;

    fn removed(policy: &str) -> Specification {
        with(TopicType::String, &[("REMOVAL", policy)])
    }

    /// Does what a leader does once a second; gives the paths that were removed.
    fn pass(fixture: &mut Fixture, later_ms: u64) -> Vec<String> {
        fixture.log_time_ms += later_ms;
        let wall_time_ms = fixture.log_time_ms + 5_000_000;
        let pass = fixture.machine.removal_pass(None, fixture.log_time_ms, wall_time_ms);
        if !pass.notes.is_empty() {
            fixture.cluster(Command::NoteRemovals(NoteRemovals { notes: pass.notes }));
        }
        let mut paths = Vec::new();
        for (topic, first) in pass.due {
            let mut from = Some(first);
            loop {
                let remove = Command::RemoveByPolicy(RemoveByPolicy { topic, from });
                let (outcome, effects) = fixture.cluster(remove);
                let removed = effects.iter().filter_map(|effect| match effect {
                    Effect::TopicRemoved(info) => Some(info.path.to_string()),
                    _ => None,
                });
                paths.extend(removed);
                match outcome {
                    Outcome::Removed { next: Some(next), .. } => from = Some(next),
                    _ => break,
                }
            }
        }
        paths
    }

    fn close(fixture: &mut Fixture, session: SessionId) {
        let reason = CloseReason::Expired;
        fixture.cluster(Command::CloseSession(CloseSession { session, reason }));
    }

    #[test]
    fn a_branch_is_removed_once_when_the_last_session_that_added_it_has_ended() {
        let mut fixture = Fixture::new();
        let policy = "when this session closes remove '?a//'";
        let id = fixture.add("a", removed(policy));
        fixture.add("a/b", plain(TopicType::String));
        fixture.add("c", plain(TopicType::String));
        let add = AddTopic { path: TopicPath::parse("a").unwrap(), specification: removed(policy) };
        let again = fixture.send(TWO, Command::AddTopic(add)).0;
        assert_eq!(again, Outcome::Topic { id, created: false });

        fixture.cluster(Command::DetachSession(DetachSession { session: ONE, epoch: 1 }));
        assert_eq!(pass(&mut fixture, 1_000), [""; 0], "its client may come back");
        fixture.cluster(claim(2));
        close(&mut fixture, ONE);
        assert_eq!(pass(&mut fixture, 1_000), [""; 0], "the other one is there");
        close(&mut fixture, TWO);
        let early = Command::RemoveByPolicy(RemoveByPolicy { topic: TopicId(99), from: None });
        assert_eq!(fixture.cluster(early).0, Outcome::Rejected(Rejection::NoSuchTopic));
        assert_eq!(pass(&mut fixture, 1_000), ["a/b", "a"]);
        assert_eq!(pass(&mut fixture, 1_000), [""; 0]);
        assert!(fixture.machine.topics().removals().is_empty());
    }

    #[test]
    fn a_policy_removes_what_its_author_may_remove_by_then() {
        let mut fixture = Fixture::newest();
        for at in ["mine/a", "mine/closed/b", "vault/c"] {
            fixture.add(at, plain(TopicType::String));
        }
        let change = |fixture: &mut Fixture, version: u64, permissions: &str| {
            let script = format!("set \"R\" path {permissions}");
            let (id, replaces) = (version + 1, false);
            let change = ChangeSecurity {
                id,
                expected: version,
                replaces,
                script,
                ..StoredCommand::sample()
            };
            assert_eq!(fixture.cluster(Command::ChangeSecurity(change)).0, Outcome::Done);
        };
        change(&mut fixture, 0, "\"mine\" permissions [MODIFY_TOPIC]");
        let (eve, roles) = (SessionId(3), vec!["R".to_owned()]);
        fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(eve) }));
        for (at, target) in [("mine/x", "?.*//"), ("mine/y", "?vault//")] {
            let specification = removed(&format!("when time after 1 remove '{target}'"));
            let add = AddTopic { path: TopicPath::parse(at).unwrap(), specification };
            let (outcome, _) = fixture.send(eve, Command::AddTopic(add));
            assert!(matches!(outcome, Outcome::Topic { created: true, .. }), "{outcome:?}");
        }
        change(&mut fixture, 1, "\"mine/closed\" permissions []");
        close(&mut fixture, eve);
        fixture.machine = Machine::from_records(fixture.machine.to_records()).unwrap();
        assert_eq!(pass(&mut fixture, 1_000), ["mine/a", "mine/y", "mine/x"]);
        assert_eq!(fixture.paths(), ["mine/closed/b", "vault/c"]);
    }

    /// A leader would propose the removal again and again.
    #[test]
    fn a_policy_whose_author_may_remove_nothing_is_not_due() {
        let mut fixture = Fixture::newest();
        fixture.add("a", plain(TopicType::String));
        fixture.add("p", removed("when time after 1 remove '?a//'"));
        let pass = fixture.machine.removal_pass(None, fixture.log_time_ms, 10_000_000);
        assert!(pass.due.is_empty(), "{pass:?}");
    }

    #[test]
    fn what_the_author_may_not_remove_takes_few_commands() {
        // From the next level on, such topics do not fill a page at all.
        let mut fixture = Fixture::of_level(FeatureLevel::CORRECTIONS);
        let add = |number: usize| {
            let path = TopicPath::parse(&format!("z/{number:04}")).unwrap();
            let specification = plain(TopicType::String);
            Command::AddTopic(AddTopic { path, specification })
        };
        fixture.send_all(ONE, (0..3 * PAGE_ITEMS_MAX).map(add));
        fixture.add("a", with(TopicType::String, &[("OWNER", "$Principal is \"principal 1\"")]));
        fixture.add("p", removed("when time after 1 remove '?.*//'"));
        let before = fixture.entry;
        assert_eq!(pass(&mut fixture, 1_000), ["a"]);
        assert_eq!(pass(&mut fixture, 1_000), ["p"]);
        assert_eq!(fixture.entry, before + 3);
    }

    #[test]
    fn records_are_bounded() {
        let mut table = RemovalTable::default();
        let policy = RemovalPolicy::parse("when this session closes").unwrap();
        let index = Index::default();
        for topic in 0..limits::REMOVAL_POLICIES_MAX as u64 {
            assert_eq!(table.check_room(), Ok(()));
            table.insert(TopicId(topic), pass::first_record(&policy, ONE, None, index, 0));
        }
        assert_eq!(table.check_room(), Err(Rejection::TooMany));
        let joins = |number: &u64| table.join(TopicId(1), SessionId(*number + 2), |_| true).is_ok();
        assert_eq!((0..2_000).take_while(joins).count() + 1, limits::REMOVAL_SESSIONS_MAX);
        assert_eq!(table.join(TopicId(1), ONE, |_| true), Ok(()), "it has added the topic before");
        // Those that have ended make room.
        assert_eq!(table.join(TopicId(1), SessionId(9_999), |session| session == ONE), Ok(()));
        assert_eq!(table.get(TopicId(1)).unwrap().sessions.len(), 2);
        assert_eq!(table.hash(), table.recomputed_hash());
    }

    #[test]
    fn a_topic_without_updates_is_removed_after_the_period() {
        let mut fixture = Fixture::new();
        let id = fixture.add("a", removed("when no updates for 16s"));
        for second in 0..40 {
            fixture.send(ONE, update(id, &second.to_string()));
            assert_eq!(pass(&mut fixture, 1_000), [""; 0], "{second}");
        }
        // The newest note is at most a sixteenth of the period late.
        assert_eq!(pass(&mut fixture, 14_000), [""; 0]);
        assert_eq!(pass(&mut fixture, 4_000), ["a"]);
    }

    #[test]
    fn conditions_hold_for_their_period_without_a_break() {
        let mut fixture = Fixture::new();
        let select = |select| {
            let (scope, selector) = (String::new(), "?a//".to_owned());
            Command::Select(Select { scope, select, selector })
        };
        fixture.add("a", removed("when subscriptions < 1 for 10s after 30s"));
        fixture.add("b", removed("when no session has 'all' and time after 5025000"));
        assert_eq!(pass(&mut fixture, 0), [""; 0]);
        assert_eq!(pass(&mut fixture, 9_000), [""; 0]);
        fixture.send(ONE, select(true));
        assert_eq!(pass(&mut fixture, 1_000), [""; 0]);
        fixture.send(ONE, select(false));
        assert_eq!(pass(&mut fixture, 1_000), [""; 0], "the period begins anew");
        assert_eq!(pass(&mut fixture, 9_000), [""; 0], "it was subscribed to meanwhile");
        assert_eq!(pass(&mut fixture, 2_000), [""; 0], "the topic is too young");
        assert_eq!(pass(&mut fixture, 7_000), [""; 0], "still");
        assert_eq!(pass(&mut fixture, 2_000), ["a"]);
    }

    #[test]
    fn the_conditions_are_checked_again_and_the_topic_with_the_policy_is_the_last() {
        let mut fixture = Fixture::new();
        let id = fixture.add("a", removed("when time after 5050000 remove '?a//'"));
        let add = |number| {
            let path = TopicPath::parse(&format!("a/{number:04}")).unwrap();
            let specification = plain(TopicType::String);
            Command::AddTopic(AddTopic { path, specification })
        };
        fixture.send_all(ONE, (0..PAGE_ITEMS_MAX + 5).map(add));
        let remove = Command::RemoveByPolicy(RemoveByPolicy { topic: id, from: None });
        assert_eq!(fixture.cluster(remove), (Outcome::Unchanged, vec![]));
        let paths = pass(&mut fixture, 2_000_000);
        assert_eq!(paths.len(), PAGE_ITEMS_MAX + 6);
        assert_eq!(paths.last().map(String::as_str), Some("a"));
    }
}
