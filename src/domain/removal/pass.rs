//! Evaluates removal policies against topics and sessions.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Condition, ConditionKind, RemovalPolicy};
use crate::id::{Index, SessionId, TopicId};
use crate::limits::PAGE_ITEMS_MAX;
use crate::node::members::Members;
use crate::security::authorizer::may_remove;
use crate::security::identity::Identity;
use crate::security::permission::PathPermission;
use crate::security::revisions::VersionedStore;
use crate::security::rights::KnownRights;
use crate::session::filter::FilteredSession;
use crate::session::record::Session;
use crate::session::table::SessionTable;
use crate::topic::info::TopicInfo;
use crate::topic::path::TopicPath;
use crate::topic::record::Topic;
use crate::topic::tree::TopicTree;
use crate::topic::tree::removals::{PolicyAuthor, RemovalNote, RemovalRecord};
use crate::work::Work;

/// Updates are noted when a period has passed by this part of it since the last note: a topic without updates is
/// removed late by at most as much.
const UPDATE_NOTES_PER_PERIOD: u64 = 16;
/// Sessions that one pass over the policies compares with conditions; it ends with the policy that exceeds them.
const PASS_VISITS_MAX: usize = 1_000_000;
/// What it costs to read a policy, in comparisons.
const VISITS_PER_POLICY: usize = 200;
/// Policies that one pass keeps in memory.
const POLICIES_KEPT: usize = 256;

/// What conditions are about, beside the topic.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Facts<'a> {
    pub(crate) sessions: &'a SessionTable,
    pub(crate) members: &'a Members,
    pub(crate) wall_time_ms: u64,
    /// The rules by which a subscriber must be able to read a topic. Earlier feature levels count every subscriber.
    pub(crate) readers: Option<&'a VersionedStore>,
}

/// What one pass over policies has found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RemovalPass {
    /// Changes of conditions, to be recorded; at most [`PAGE_ITEMS_MAX`].
    pub notes: Vec<RemovalNote>,
    /// Topics whose policies say that something is to be removed now, and where the first page of it begins; at most
    /// [`PAGE_ITEMS_MAX`].
    pub due: Vec<(TopicId, TopicPath)>,
    /// The topic after which the next pass continues; none: the pass was complete.
    pub next: Option<TopicId>,
}

/// Counts comparisons, and remembers the answers to filters.
#[derive(Debug)]
pub(crate) struct Visits {
    count: usize,
    matched: BTreeMap<String, bool>,
    work: Work,
    rights: KnownRights,
}

impl Visits {
    /// Sessions are compared until this work is spent. The others do not count against a condition: the leader has compared
    /// them all a moment before.
    pub(crate) fn within(work: Work) -> Self {
        Self { count: 0, matched: BTreeMap::new(), work, rights: KnownRights::default() }
    }

    /// Counts the comparison of a session; false if the work for it is lacking.
    fn visit(&mut self, work: impl FnOnce() -> usize) -> bool {
        /// Work of reading a session from memory.
        const SESSION_WORK: usize = 200;
        self.count += 1;
        self.work.spend(|| work().saturating_add(SESSION_WORK))
    }
}

/// The record of a topic that `session` adds with a policy. With an author, the policy removes other topics.
pub(crate) fn first_record(
    policy: &RemovalPolicy,
    session: SessionId,
    author: Option<&Session>,
    version: Index,
    log_time_ms: u64,
) -> RemovalRecord {
    let author = author.map(|author| PolicyAuthor {
        principal: author.principal().to_owned(),
        roles: policy.target().map_or_else(Vec::new, |_| author.roles().to_vec()),
    });
    RemovalRecord {
        added_ms: log_time_ms,
        version,
        since_ms: policy.initially(log_time_ms),
        sessions: policy.depends_on_own_sessions().then_some(session).into_iter().collect(),
        about_updates: policy.about_updates(),
        author: author.map(Arc::new),
    }
}

/// Whether each condition holds now, whatever its periods.
pub(crate) fn hold(
    policy: &RemovalPolicy,
    topic: &Topic,
    record: &RemovalRecord,
    facts: Facts<'_>,
    visits: &mut Visits,
) -> Vec<bool> {
    let holds = |condition: &Condition| match &condition.kind {
        ConditionKind::TimeAfter(time_ms) => facts.wall_time_ms > *time_ms,
        ConditionKind::SubscriptionsBelow(bound) => {
            let path = &topic.info().path;
            let mut rights = std::mem::take(&mut visits.rights);
            let sessions = facts.sessions.iter();
            let sessions = sessions.take_while(|it| {
                visits.visit(|| it.selections().work(path) + facts.sessions.upcoming_work(it))
            });
            let is_subscribed = |session: &&Session| session.selections().matches(path);
            let bound = *bound as usize;
            let may_read = |session: &&Session| {
                facts.readers.is_none_or(|security| {
                    facts.sessions.upcoming_profile(session).is_some_and(|profile| {
                        let rights = rights.of(security, Identity::of(&profile));
                        rights.may(PathPermission::ReadTopic, path.as_str())
                    })
                })
            };
            let count = sessions.filter(is_subscribed).filter(may_read).take(bound).count();
            visits.rights = rights;
            count < bound
        }
        ConditionKind::NoUpdates => topic.version() == record.version,
        ConditionKind::NoSession { text, filter } => {
            let known = visits.matched.get(text).copied();
            !known.unwrap_or_else(|| {
                let table = facts.sessions;
                let sessions = table.iter().map(|it| (it, FilteredSession::of(it, facts.members)));
                let matched = sessions
                    .take_while(|(it, seen)| {
                        visits.visit(|| filter.work(seen) + table.upcoming_work(it))
                    })
                    .any(|(it, seen)| {
                        let Some(profile) = table.upcoming_profile(it) else { return false };
                        filter.matches(&FilteredSession { profile: &profile, ..seen })
                    });
                visits.matched.insert(text.clone(), matched);
                matched
            })
        }
        ConditionKind::OwnSessionsClosed => {
            record.sessions.iter().all(|session| facts.sessions.get(*session).is_none())
        }
    };
    policy.conditions().iter().map(holds).collect()
}

/// Whether the topics are to be removed, if the conditions `hold` as given.
pub(crate) fn is_due(
    policy: &RemovalPolicy,
    record: &RemovalRecord,
    hold: &[bool],
    log_time_ms: u64,
) -> bool {
    let is_met = |at: usize| {
        let Some(condition) = policy.conditions().get(at) else { return false };
        let since = record.since_ms.get(at).copied().flatten();
        let lasted = since.map_or(0, |since| log_time_ms.saturating_sub(since));
        hold.get(at) == Some(&true)
            && lasted >= condition.lasts_ms
            && log_time_ms.saturating_sub(record.added_ms) >= condition.after_ms
    };
    policy.is_met(&is_met)
}

/// Whether the record differs so much from what holds now that it is to be changed.
fn needs_note(
    policy: &RemovalPolicy,
    record: &RemovalRecord,
    hold: &[bool],
    log_time_ms: u64,
) -> bool {
    let mut conditions = policy.conditions().iter().zip(hold).zip(&record.since_ms);
    conditions.any(|((condition, holds), since)| match (&condition.kind, since) {
        _ if condition.lasts_ms == 0 => false,
        (ConditionKind::NoUpdates, Some(since)) => {
            let passed = log_time_ms.saturating_sub(*since);
            !holds && passed >= condition.lasts_ms / UPDATE_NOTES_PER_PERIOD
        }
        _ => *holds != since.is_some(),
    })
}

/// The state that a pass over the policies reads.
pub(crate) struct Inspected<'a> {
    pub(crate) topics: &'a TopicTree,
    pub(crate) security: &'a VersionedStore,
    pub(crate) facts: Facts<'a>,
}

impl Inspected<'_> {
    /// Compares topics with their policies, from the one after `after` on.
    pub(crate) fn pass(&self, after: Option<TopicId>, log_time_ms: u64) -> RemovalPass {
        let (mut pass, mut visits) = (RemovalPass::default(), Visits::within(Work::UNLIMITED));
        let mut rights = KnownRights::default();
        let mut policies: BTreeMap<&str, RemovalPolicy> = BTreeMap::new();
        for (id, record) in self.topics.removals().after(after) {
            let Some(topic) = self.topics.get(id) else { continue };
            let Some(text) = topic.info().specification.removal() else { continue };
            if !policies.contains_key(text) {
                let Ok(policy) = RemovalPolicy::parse(text) else { continue };
                if policies.len() == POLICIES_KEPT {
                    policies.clear();
                }
                policies.insert(text, policy);
                visits.count += VISITS_PER_POLICY;
            }
            let Some(policy) = policies.get(text) else { continue };
            let hold = hold(policy, topic, record, self.facts, &mut visits);
            if needs_note(policy, record, &hold, log_time_ms) {
                pass.notes.push(RemovalNote {
                    topic: id,
                    hold: hold.clone(),
                    version: topic.version(),
                });
            }
            if is_due(policy, record, &hold, log_time_ms)
                && let Some(first) =
                    self.first_removable(topic, record, policy, &mut rights, &mut visits)
            {
                pass.due.push((id, first));
            }
            visits.count += 1;
            if visits.count >= PASS_VISITS_MAX
                || pass.notes.len().max(pass.due.len()) == PAGE_ITEMS_MAX
            {
                pass.next = Some(id);
                break;
            }
        }
        pass
    }

    /// Where the first page begins of what the policy of a topic would remove. The topic itself is removed with the last
    /// page, also if there is nothing else.
    fn first_removable(
        &self,
        topic: &Topic,
        record: &RemovalRecord,
        policy: &RemovalPolicy,
        rights: &mut KnownRights,
        visits: &mut Visits,
    ) -> Option<TopicPath> {
        let own = topic.info();
        let Some(target) = policy.target() else { return Some(own.path.clone()) };
        let author = record.author.as_deref();
        let author = author.map(|it| {
            (rights.of(self.security, Identity::named(&it.principal, &it.roles)), &it.principal)
        });
        let is_permitted = |info: &TopicInfo| {
            let author = author.as_ref();
            author.is_none_or(|(rights, principal)| may_remove(info, rights, principal))
        };
        let ranges = target.ranges().into_iter();
        let mut last = None;
        for info in ranges.flat_map(|range| self.topics.range(range)).map(Topic::info) {
            visits.count += 1;
            // Those that views have made, or that are copied, are not removed by it.
            let is_written = info.id != own.id && self.topics.is_written(info);
            if is_written && target.matches(&info.path) && is_permitted(info) {
                return Some(info.path.clone());
            }
            last = Some(&info.path);
        }
        last.filter(|_| target.matches(&own.path)).cloned()
    }
}
