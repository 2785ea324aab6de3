//! Begin, change or end a named subscription of the caller's session.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::select::rejection;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::CommandRules;
use crate::command::samples::Choices;
use crate::command::target::Target;
use crate::command::{CommandError, Sender};
use crate::context::{Context, Decision, Effects};
use crate::effect::Effect;
use crate::id::{Position, SessionId};
use crate::limits::Limit;
use crate::limits::{PRINCIPAL_SHARED_SUBSCRIPTIONS_MAX, SELECTIONS_MAX};
use crate::outcome::{Outcome, Rejection};
use crate::security::authorizer::{Authorizer, Denied};
use crate::security::rights::group_of;
use crate::selector::SelectionsError;
use crate::selector::Selector;
use crate::session::messaging::receipts::Receipts;
use crate::session::messaging::{Subscription, SubscriptionOptions, ended_name, scope_of};
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;
use crate::work_queue::QueueTable;

/// Begin, change or end a named subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscribe {
    pub name: String,
    /// Text of its selector, and its options; `None` ends it. An existing one keeps its selector.
    pub wanted: Option<(String, SubscriptionOptions)>,
    /// One that ends is kept, with its selection, until a further command ends it under its [`ended_name`]. From feature level 7
    /// on, the former options of one that is replaced are kept likewise, under the index of this command. A shared one ends
    /// instead, and a new one takes its place in the group: a dealt value names its subscription, and so its options.
    pub keeps_ended: bool,
    /// The most subscriptions without a literal prefix that the principal may have with a new one.
    pub unprefixed_max: Option<u32>,
    /// `None` below feature level 7, where the limits are [fixed](SubscriptionLimits::FIXED).
    pub limits: Option<SubscriptionLimits>,
}

/// The limits that the host of a session has for its new subscriptions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SubscriptionLimits {
    /// Subscriptions of the session.
    pub of_session: u32,
    /// Shared subscriptions of its principal. The cluster may have four times as many.
    pub shared: u32,
    /// The same for groups that can select the same value. A group counts once for every 40 members.
    pub overlapping: u32,
}

impl SubscriptionLimits {
    /// The limits of a command that names none.
    pub const FIXED: Self = Self {
        of_session: SELECTIONS_MAX as u32,
        shared: PRINCIPAL_SHARED_SUBSCRIPTIONS_MAX as u32,
        overlapping: u32::MAX,
    };
}

#[derive(Archive, Serialize)]
struct SubscribeV1 {
    name: String,
    wanted: Option<WantedV1>,
    keeps_ended: bool,
}

#[derive(Archive, Serialize)]
struct SubscribeV2 {
    subscribe: SubscribeV1,
    unprefixed_max: u32,
}

#[derive(Archive, Serialize)]
struct SubscribeV3 {
    subscribe: SubscribeV1,
    unprefixed_max: Option<u32>,
    of_session: u32,
    shared: u32,
    overlapping: u32,
}

#[derive(Archive, Serialize)]
struct WantedV1 {
    selector: String,
    flags: u8,
    of_front: u64,
}

impl StoredCommand for Subscribe {
    const VERSION: u16 = 3;

    fn write(&self) -> Packed {
        let Self { name, wanted, keeps_ended, unprefixed_max, limits } = self.clone();
        let wanted = wanted.map(|(selector, options)| WantedV1 {
            selector,
            flags: options.flags(),
            of_front: options.of_front,
        });
        let subscribe = SubscribeV1 { name, wanted, keeps_ended };
        match (unprefixed_max, limits) {
            (None, None) => pack(1, &subscribe),
            (Some(unprefixed_max), None) => pack(2, &SubscribeV2 { subscribe, unprefixed_max }),
            (_, Some(SubscriptionLimits { of_session, shared, overlapping })) => {
                pack(3, &SubscribeV3 { subscribe, unprefixed_max, of_session, shared, overlapping })
            }
        }
    }

    fn read(version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let (subscribe, unprefixed_max, limits) = match version {
            1 => (access(bytes)?, None, None),
            2 => {
                let ArchivedSubscribeV2 { subscribe, unprefixed_max } = access(bytes)?;
                (subscribe, Some(unprefixed_max.to_native()), None)
            }
            _ => {
                let archive: &ArchivedSubscribeV3 = access(bytes)?;
                let limits = SubscriptionLimits {
                    of_session: archive.of_session.to_native(),
                    shared: archive.shared.to_native(),
                    overlapping: archive.overlapping.to_native(),
                };
                let unprefixed_max = archive.unprefixed_max.as_ref().map(|it| it.to_native());
                (&archive.subscribe, unprefixed_max, Some(limits))
            }
        };
        let ArchivedSubscribeV1 { name, wanted, keeps_ended } = subscribe;
        let wanted = wanted.as_ref().map(|ArchivedWantedV1 { selector, flags, of_front }| {
            (selector.to_string(), SubscriptionOptions::of(*flags, of_front.to_native()))
        });
        Ok(Self {
            name: name.to_string(),
            wanted,
            keeps_ended: *keeps_ended,
            unprefixed_max,
            limits,
        })
    }

    fn sample() -> Self {
        Self {
            name: "s".to_owned(),
            wanted: Some((">a".to_owned(), SubscriptionOptions::of(3, 5))),
            keeps_ended: false,
            unprefixed_max: None,
            limits: None,
        }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let wanted = (choices.selector(), SubscriptionOptions::of(choices.below(4), 0));
        Self {
            name: choices.text(&["s", "t"]),
            wanted: (!choices.one_in(4)).then_some(wanted),
            keeps_ended: choices.one_in(2),
            unprefixed_max: choices.below(3).checked_sub(1).map(u32::from),
            limits: choices.below(4).checked_sub(1).map(u32::from).map(|most| SubscriptionLimits {
                of_session: most,
                shared: most + 1,
                overlapping: most,
            }),
        }
    }
}

impl CommandRules for Subscribe {
    const SENDER: Sender = Sender::Session;
    const IS_RATE_LIMITED: bool = false;

    fn target(&self) -> Target<'_> {
        Target::Nothing
    }

    fn authorize(&self, session: &Authorizer<'_>) -> Result<(), Denied> {
        // The roles of a worker are checked whenever it takes jobs.
        let Some((selector, _)) = self.wanted.as_ref().filter(|_| !self.is_of_worker()) else {
            return Ok(());
        };
        session.joins(&self.name)?;
        match self.limits {
            // Members of earlier versions check the earlier forms of the command too.
            None => session.selects(selector),
            Some(_) => session.selects_readable(selector),
        }
    }

    fn describe(&self, _: &TopicTree) -> String {
        let verb = if self.wanted.is_some() { "subscribe to" } else { "unsubscribe from" };
        format!("{verb} {}", self.name.escape_debug())
    }
}

impl Subscribe {
    pub(crate) fn is_of_worker(&self) -> bool {
        self.wanted.as_ref().is_some_and(|(selector, options)| {
            options.is_worker() && selector == SubscriptionOptions::WORKER_SELECTOR
        })
    }

    pub(crate) fn apply(
        &self,
        sessions: &mut SessionTable,
        queues: &QueueTable,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let (name, session, index) = (&*self.name, context.origin.session, context.index);
        let former = sessions.messaging(session).and_then(|it| it.subscription(name)).cloned();
        let keeps_replaced = self.keeps_ended
            && context.rules.replaced_subscriptions_are_kept
            && former.as_ref().is_some_and(|it| !it.is_ended);
        let next = match (&self.wanted, &former) {
            (None, Some(former)) if self.keeps_ended => {
                let ended = Subscription { renewed: index, is_ended: true, ..former.clone() };
                // Without room for its longer name, it ends at once.
                if let Ok(after) = sessions.messaging_after(session, |messaging| {
                    messaging.put(name, None);
                    messaging.put(&ended_name(name, former.since), Some(ended));
                }) {
                    sessions.set_messaging(session, after, Some(name));
                    return Ok(Outcome::Done);
                }
                None
            }
            (None, _) => None,
            (Some((_, options)), Some(former)) => {
                let since = if keeps_replaced && options.is_shared { index } else { former.since };
                Some(Subscription { since, renewed: index, options: *options, ..former.clone() })
            }
            (Some((selector, options)), None) => {
                let selector = Selector::parse(selector).map_err(|_| Rejection::InvalidSelector)?;
                let own = sessions.usage_of(sessions.principal(session)).unprefixed;
                if let Some(most) = self.unprefixed_max.filter(|_| selector.prefix().is_none()) {
                    Limit::MqttLeadingWildcards.check_at(own + 1, most.into())?;
                }
                Some(Subscription {
                    since: index,
                    renewed: index,
                    is_ended: false,
                    selector,
                    options: *options,
                })
            }
        };
        let selector = match (&next, &former) {
            (Some(next), _) => next.selector.clone(),
            (None, Some(_)) => Selector::everything(),
            (None, None) => return Ok(Outcome::Unchanged),
        };
        let is_shared =
            |one: &Option<Subscription>| one.as_ref().is_some_and(|it| it.options.is_shared);
        let SubscriptionLimits { of_session, shared, overlapping } =
            self.limits.unwrap_or(SubscriptionLimits::FIXED);
        if is_shared(&next) && !is_shared(&former) {
            if group_of(name).is_some_and(|group| queues.get(group).is_some()) {
                return Err(Rejection::QueueNameTaken);
            }
            sessions.check_sharing(session, name, &selector, shared, overlapping)?;
        }
        let selects = next.is_some();
        let replaced = former.filter(|_| selects && keeps_replaced);
        let after = sessions.messaging_after(session, |messaging| {
            if messaging.queued_after().is_none() {
                // Nothing has waited for the client so far.
                let position = Position { index, ordinal: 0 };
                messaging.record(Receipts { position, ..messaging.receipts().clone() });
            }
            if let Some(replaced) = replaced {
                let named = if is_shared(&next) { replaced.since } else { index };
                let ended = Subscription { renewed: index, is_ended: true, ..replaced };
                messaging.put(&ended_name(name, named), Some(ended));
            }
            messaging.put(name, next);
        })?;
        if (selects || !after.uses_scope(name))
            && let Some(change) = sessions
                .select_up_to(
                    session,
                    &scope_of(name),
                    selects,
                    selector,
                    of_session as usize,
                    &mut context.work(),
                )
                .map_err(|error| match error {
                    SelectionsError::TooMany if self.limits.is_some() => {
                        Limit::MqttFilters.at(of_session.into()).into()
                    }
                    other => rejection(other),
                })?
        {
            effects.push(Effect::selections(session, change));
        }
        sessions.set_messaging(session, after, Some(name));
        if selects {
            sessions.share_subscription(session, name);
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::apply::fixture::{Fixture, ONE, TWO, opening, plain, update};
    use crate::command::{CloseSession, Command, DetachSession, OpenSession, SettleRemainder};
    use crate::effect::CloseReason;
    use crate::id::TopicId;
    use crate::topic::specification::TopicType;

    fn shared(name: &str) -> Command {
        let wanted = Some((">a/b".to_owned(), SubscriptionOptions::of(3, 0)));
        Command::Subscribe(Subscribe {
            name: name.to_owned(),
            wanted,
            keeps_ended: false,
            unprefixed_max: None,
            limits: None,
        })
    }

    /// How many of 100 values each subscription gets, oldest subscription first; none that gets none.
    fn dealt(fixture: &mut Fixture, topic: TopicId) -> Vec<usize> {
        let mut counts = BTreeMap::new();
        for number in 0..100 {
            let (_, effects) = fixture.send(ONE, update(topic, &number.to_string()));
            let [Effect::Value { dealt, .. }] = &effects[..] else { panic!("{effects:?}") };
            for since in dealt.iter().flat_map(|dealt| dealt.iter()) {
                *counts.entry(*since).or_default() += 1;
            }
        }
        counts.into_values().collect()
    }

    #[test]
    fn a_value_is_dealt_to_one_member_of_each_group_and_to_an_absent_one_last() {
        let mut fixture = Fixture::new();
        let topic = fixture.add("a/b", plain(TopicType::String));
        let members = [SessionId(8), SessionId(9)];
        for member in members {
            let roles = vec!["CLIENT".to_owned()];
            fixture.cluster(Command::OpenSession(OpenSession { roles, ..opening(member) }));
            assert_eq!(fixture.send(member, shared("g")).0, Outcome::Done);
        }
        fixture.send(members[0], shared("h"));
        let [one, two, other] = dealt(&mut fixture, topic)[..] else { panic!() };
        assert!(one + two == 100 && one.min(two) > 30 && other == 100, "{one} {two} {other}");
        fixture.cluster(Command::DetachSession(DetachSession { session: members[0], epoch: 1 }));
        assert_eq!(dealt(&mut fixture, topic), [100, 100]);
        fixture.send(
            members[1],
            Command::Subscribe(Subscribe {
                name: "g".to_owned(),
                wanted: None,
                keeps_ended: false,
                unprefixed_max: None,
                limits: None,
            }),
        );
        assert!(fixture.machine.session(members[1]).unwrap().selections().is_empty());
        assert_eq!(dealt(&mut fixture, topic), [100, 100]);
    }

    #[test]
    fn the_oldest_attached_member_delivers_a_remainder_while_its_group_lasts() {
        let mut fixture = Fixture::new();
        let members = [6, 7, 8, 9].map(SessionId);
        for member in members {
            fixture.cluster(Command::OpenSession(opening(member)));
            fixture.send(member, shared("g"));
        }
        let [ended, absent, oldest, newest] = members;
        let close = |session| {
            Command::CloseSession(CloseSession { session, reason: CloseReason::Replaced })
        };
        let due = |fixture: &Fixture| {
            members.map(|member| {
                fixture
                    .machine
                    .sessions()
                    .remainder_for(member, |_, _| true, |_, _| true)
                    .map(|it| it.0.since)
            })
        };
        let end = Subscribe {
            name: "g".to_owned(),
            wanted: None,
            keeps_ended: true,
            unprefixed_max: None,
            limits: None,
        };
        fixture.send(ended, Command::Subscribe(end));
        fixture.cluster(close(ended));
        fixture.cluster(Command::DetachSession(DetachSession { session: absent, epoch: 1 }));
        let [None, None, Some(since), None] = due(&fixture) else { panic!() };
        // Confined members leave it to a member that may read everything, even if that member is absent.
        for (reader, expected) in [(absent, None), (newest, Some(newest)), (ONE, Some(oldest))] {
            let sessions = fixture.machine.sessions();
            let is_due = |member: &SessionId| {
                sessions.remainder_for(*member, |_, _| true, |it, _| it.id() == reader).is_some()
            };
            assert_eq!(members.into_iter().find(is_due), expected);
        }
        let settle = || {
            Command::SettleRemainder(SettleRemainder { name: "g".to_owned(), since, until: None })
        };
        assert_eq!(fixture.send(ONE, settle()).0, Outcome::Unchanged, "it is no member");
        fixture.cluster(close(oldest));
        assert_eq!(due(&fixture), [None, None, None, Some(since)]);
        assert_eq!(fixture.send(newest, settle()).0, Outcome::Done);
        assert!(due(&fixture)[3] > Some(since));
        fixture.cluster(close(newest));
        fixture.cluster(close(absent));
        assert_eq!(fixture.machine.sessions().remainders().iter().count(), 0);
    }

    #[test]
    fn equal_subscriptions_have_equal_selections_which_end_with_the_last_of_their_name() {
        let mut fixture = Fixture::new();
        let selections =
            |fixture: &Fixture, id| fixture.machine.session(id).unwrap().selections().clone();
        let end = |name: &str, keeps_ended| {
            Command::Subscribe(Subscribe {
                name: name.to_owned(),
                wanted: None,
                keeps_ended,
                unprefixed_max: None,
                limits: None,
            })
        };
        fixture.send(TWO, shared("g"));
        fixture.send_all(ONE, [shared("g"), end("g", true), shared("g"), end("g", false)]);
        assert_eq!(selections(&fixture, ONE), selections(&fixture, TWO));
        let kept = fixture
            .machine
            .sessions()
            .messaging(ONE)
            .unwrap()
            .subscriptions()
            .next()
            .unwrap()
            .0
            .clone();
        fixture.send(ONE, end(&kept, false));
        assert!(selections(&fixture, ONE).is_empty());
    }

    #[test]
    fn shared_subscriptions_of_a_principal_are_bounded() {
        let mut fixture = Fixture::new();
        let all = (0..PRINCIPAL_SHARED_SUBSCRIPTIONS_MAX).map(|n| shared(&n.to_string()));
        fixture.send_all(ONE, all);
        assert_eq!(fixture.send(ONE, shared("more")).0, Outcome::Rejected(Rejection::TooMany));
        assert_eq!(fixture.send(TWO, shared("0")).0, Outcome::Done);
        assert_eq!(fixture.send(ONE, shared("0")).0, Outcome::Done);
    }
}
