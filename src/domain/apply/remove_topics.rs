//! Remove one page of the topics that a selector matches, in path order.

use std::ops::Bound;

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::{self, Choices};
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::{SessionId, TopicId};
use crate::limits::{PAGE_ITEMS_MAX, PAGE_VISITS_MAX};
use crate::outcome::{Outcome, Rejection};
use crate::security::authorizer::{Authorizer, Denied, may_remove};
use crate::security::identity::Identity;
use crate::security::permission::PathPermission;
use crate::security::rights::KnownRights;
use crate::selector::Selector;
use crate::session::table::SessionTable;
use crate::topic::info::TopicInfo;
use crate::topic::path::TopicPath;
use crate::topic::path_range::PathRange;
use crate::topic::record::Topic;
use crate::topic::tree::TopicTree;
use crate::work::Work;

/// Remove one page of the topics that a selector matches, in path order.
#[derive(Debug, Clone, PartialEq)]
pub struct RemoveTopics {
    /// Text of the selector; its host has checked it.
    pub selector: String,
    /// Start here; none is the beginning.
    pub from: Option<TopicPath>,
}

#[derive(Archive, Serialize)]
struct RemoveTopicsV1 {
    selector: String,
    from: Option<String>,
}

impl StoredCommand for RemoveTopics {
    fn write(&self) -> Packed {
        let from = self.from.as_ref().map(TopicPath::to_string);
        pack(1, &RemoveTopicsV1 { selector: self.selector.clone(), from })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedRemoveTopicsV1 = access(bytes)?;
        let from = archive.from.as_ref().map(|from| TopicPath::parse(from)).transpose()?;
        Ok(Self { selector: archive.selector.to_string(), from })
    }

    fn sample() -> Self {
        Self { selector: "?a//".to_owned(), from: Some(samples::path()) }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self { selector: choices.selector(), from: choices.one_in(4).then(|| choices.path()) }
    }
}

impl CommandRules for RemoveTopics {
    const SENDER: Sender = Sender::Session;

    fn target(&self) -> Target<'_> {
        Target::Selector(&self.selector)
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        session.removes(&self.selector)
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("remove {}", self.selector)
    }
}

impl RemoveTopics {
    /// The topics that it would remove now with this work, at most.
    #[must_use]
    pub fn matching(&self, topics: &TopicTree, work: Work) -> Vec<TopicId> {
        let selector = Selector::parse(&self.selector);
        let page = |it| page(topics, &it, self.from.as_ref(), work, |_| true).ok();
        selector.ok().and_then(page).map_or_else(Vec::new, |(matching, _)| matching)
    }

    /// Without `rights` the sender may remove everything.
    pub(crate) fn apply(
        &self,
        topics: &mut TopicTree,
        sessions: &SessionTable,
        rights: &mut KnownRights,
        configuration: &Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        sessions.check_room_for_details(context.origin.session)?;
        let selector = Selector::parse(&self.selector).map_err(|_| Rejection::InvalidSelector)?;
        let sender = sessions.get(context.origin.session);
        let sender = sender.filter(|_| context.rules.removal_checks_each_topic);
        let sender = sender.map(|it| {
            (rights.of(configuration.security(), Identity::of(it.profile())), it.principal())
        });
        let removes = |info: &TopicInfo| {
            sender.as_ref().is_none_or(|(rights, principal)| may_remove(info, rights, principal))
        };
        let (matching, mut next) =
            page(topics, &selector, self.from.as_ref(), context.work(), removes)?;
        if let (Some((rights, _)), Some(from)) = (&sender, &next) {
            let reads =
                |info: &TopicInfo| rights.may(PathPermission::ReadTopic, info.path.as_str());
            next = first_known(topics, &selector, from, |info| removes(info) || reads(info))?;
        }
        Ok(Outcome::Removed { count: remove(topics, &matching, effects), next })
    }
}

/// The topics of one page that a selector matches, clients write and the sender may remove, and where the next page begins. The
/// page ends early when the `work` is spent.
///
/// # Errors
/// [`Rejection::TooExpensive`]: all of the work is not enough for the first comparison, at a feature level that refuses it.
pub(super) fn page(
    topics: &TopicTree,
    selector: &Selector,
    from: Option<&TopicPath>,
    mut work: Work,
    is_permitted: impl Fn(&TopicInfo) -> bool,
) -> Result<(Vec<TopicId>, Option<TopicPath>), Rejection> {
    let start = from.cloned().map_or(Bound::Unbounded, Bound::Included);
    let rest = PathRange::new(start, Bound::Unbounded);
    let mut removable = Vec::new();
    let (mut visits, mut matches) = (0, 0);
    // Topics between the members of a set are not visited.
    for range in selector.ranges() {
        for info in topics.range(range.intersection(&rest)).map(Topic::info) {
            if visits == PAGE_VISITS_MAX || matches == PAGE_ITEMS_MAX {
                return Ok((removable, Some(info.path.clone())));
            }
            visits += 1;
            // The topics of others cost no work, so the length of a page says nothing about them. Without a limit they
            // count towards its length, as they do on members of earlier versions.
            if !topics.is_written(info) || work.is_limited() && !is_permitted(info) {
                continue;
            }
            if !work.spend_or_end(|| selector.work(&info.path)) {
                match visits {
                    1 if work.refuses() => return Err(Rejection::TooExpensive),
                    // The page consists of this one comparison.
                    1 => {}
                    _ => return Ok((removable, Some(info.path.clone()))),
                }
            }
            if selector.matches(&info.path) {
                matches += 1;
                removable.extend((work.is_limited() || is_permitted(info)).then_some(info.id));
            }
        }
    }
    Ok((removable, None))
}

/// The first topic from a path on that the sender of a removal may know of; none: there is no other. It must not learn
/// from the answer which topics are between.
fn first_known(
    topics: &TopicTree,
    selector: &Selector,
    from: &TopicPath,
    is_known: impl Fn(&TopicInfo) -> bool,
) -> Result<Option<TopicPath>, Rejection> {
    let rest = PathRange::new(Bound::Included(from.clone()), Bound::Unbounded);
    let mut visits = 0;
    for range in selector.ranges() {
        for info in topics.range(range.intersection(&rest)).map(Topic::info) {
            if is_known(info) {
                return Ok(Some(info.path.clone()));
            }
            visits += 1;
            if visits == PAGE_VISITS_MAX {
                return Err(Rejection::PermissionDenied);
            }
        }
    }
    Ok(None)
}

/// Removes topics; gives how many there were.
pub(super) fn remove(
    topics: &mut TopicTree,
    removed: &[TopicId],
    effects: &mut Effects<'_>,
) -> u32 {
    let mut count = 0;
    for info in removed.iter().filter_map(|id| topics.remove(*id)) {
        effects.push(Effect::TopicRemoved(info));
        count += 1;
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixture::{Fixture, ONE, TWO, path, plain};
    use crate::command::entry::{Payload, Proposal};
    use crate::command::{AddTopic, Command};
    use crate::id::Origin;
    use crate::limits::{ANSWER_DETAILS_BYTES_MAX, PATH_BYTES_MAX};
    use crate::topic::specification::TopicType;

    fn remove(selector: &str, from: Option<&str>) -> Command {
        Command::RemoveTopics(RemoveTopics { selector: selector.to_owned(), from: from.map(path) })
    }

    /// The answer of each page names the start of the next, and is kept until the client has it.
    #[test]
    fn answers_that_no_client_takes_are_bounded_in_bytes() {
        let mut fixture = Fixture::of_writers();
        let name = |at: usize| format!("{}/{at:06}", ["x".repeat(250).as_str(); 4].join("/"));
        let add = |at| {
            Command::AddTopic(AddTopic {
                path: path(&name(at)),
                specification: plain(TopicType::Json),
            })
        };
        // More topics than one page visits, none of which the selector matches.
        for first in (0..=PAGE_VISITS_MAX).step_by(1_000) {
            fixture.send_all(TWO, (first..first + 1_000).map(add));
        }
        let first = fixture.origin(ONE);
        let proposals = (0..150).map(|at| {
            let origin = Origin { request: first.request + at, ..first };
            Proposal { origin, command: remove("?.*/z", None).encode() }
        });
        let proposals = proposals.collect();
        fixture.entry += 1;
        let payload = Payload { log_time_ms: 0, wall_time_ms: 0, proposals };
        let outcomes = fixture.machine.apply(fixture.entry, &payload).outcomes;
        let outcomes: Vec<_> = outcomes.into_iter().map(|answered| answered.outcome).collect();
        let paged = Outcome::Removed { count: 0, next: Some(path(&name(PAGE_VISITS_MAX))) };
        let taken = outcomes.iter().take_while(|outcome| **outcome == paged).count();
        assert!((100..140).contains(&taken), "{taken}");
        let refused = Outcome::Rejected(Rejection::TooMany);
        assert!(outcomes[taken..].iter().all(|outcome| *outcome == refused));
        let details = fixture.machine.session(ONE).unwrap().answered().detail_bytes();
        assert!(details < ANSWER_DETAILS_BYTES_MAX + 2 * PATH_BYTES_MAX, "{details}");
        // Answers that the client acknowledges make room.
        let origin = Origin { answered_below: taken as u64, ..fixture.origin(ONE) };
        fixture.propose(origin, remove(">b", None).encode());
        assert_eq!(fixture.send(ONE, remove("?.*/z", None)).0, paged);
    }
}
