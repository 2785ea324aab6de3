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
use crate::outcome::{Outcome, Rejection};
use crate::removal::RemovalPolicy;
use crate::removal::pass;
use crate::removal::pass::Visits;
use crate::security::authorizer::may_remove;
use crate::security::identity::Identity;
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
        let facts = configuration.removal_facts(sessions, wall_time_ms);
        // The conditions and the page each get the work of a command.
        let hold = pass::hold(&policy, topic, record, facts, &mut Visits::within(context.work()));
        if !pass::is_due(&policy, record, &hold, log_time_ms) {
            return Ok(Outcome::Unchanged);
        }
        let (removed, next) = match policy.target() {
            None => (vec![self.topic], None),
            Some(target) => {
                let author = record.author.as_deref();
                let author = author.map(|it| {
                    let identity = Identity::named(&it.principal, &it.roles);
                    (rights.of(configuration.security(), identity), it)
                });
                let removes = |info: &TopicInfo| {
                    author
                        .as_ref()
                        .is_none_or(|(rights, it)| may_remove(info, rights, &it.principal))
                };
                let (own, mut work) = (&topic.info().path, context.work());
                if !work.spend_or_end(|| target.work(own)) && work.refuses() {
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
    use crate::apply::fixture::ONE;
    use crate::id::Index;
    use crate::limits;
    use crate::topic::tree::removals::RemovalTable;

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
}
