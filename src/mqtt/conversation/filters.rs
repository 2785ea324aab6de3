//! SUBSCRIBE and UNSUBSCRIBE: a command for each filter, and one answer for all.

use std::collections::BTreeSet;
use std::vec::IntoIter;

use bytes::BytesMut;

use super::filter_checks::{is_unreadable, selector_for};
use super::filter_limits::limits_of;
use super::{Conversation, Purpose};
use crate::codec::{FilterOptions, Qos, Reason, RetainHandling, ServerPacket, Violation};
use crate::commands::Action;
use crate::names;
use crate::outgoing::subscriptions::stored;
use crate::reasons::{self, Refusal};
use quorate_domain::command::{Command, Subscribe};
use quorate_domain::id::Index;
use quorate_domain::machine::Machine;
use quorate_domain::security::rights::group_of;
use quorate_gateway::diagnosis::refusals::{note_grant, note_refusal};

/// Filters of a packet whose commands are sent together. The next ones follow when these have been answered.
const FILTERS_PER_STEP: usize = 512;

/// The filters of a packet for which no command has been sent.
#[derive(Debug)]
pub(crate) enum Rest {
    Subscribe(IntoIter<(String, FilterOptions)>),
    Unsubscribe(IntoIter<String>),
}

/// What follows the result of an action for one filter, or for all.
#[derive(Debug)]
pub(crate) enum FilterPurpose {
    /// One reason of SUBACK; with the action that makes a new shared subscription a member of its group, and whether the session
    /// keeps the former options.
    Subscribe(String, FilterOptions, Option<Action>, bool),
    /// One reason of SUBACK, for a subscription that stays as it is.
    Unchanged(Qos),
    /// The reason at this place changes if that action is refused.
    Join(String, usize),
    /// One reason of SUBACK, for the membership of a work queue with this subscription identifier.
    Work(String, Option<u32>),
    /// One reason of UNSUBACK.
    Unsubscribe { filter: String, keeps_ended: bool },
    /// The next step, or SUBACK or UNSUBACK with the reasons so far.
    Answer { packet_id: u16, rest: Rest },
}

/// The answer to the unanswered packet so far.
#[derive(Debug, Default)]
pub(super) struct FilterAnswers {
    reasons: Vec<Reason>,
    /// Of the last filter that was refused.
    explanation: String,
    /// They are sent when the events of their filters have begun: a message that was dealt earlier would be lost.
    joins: Vec<(Action, FilterPurpose)>,
}

impl Rest {
    fn is_empty(&self) -> bool {
        match self {
            Self::Subscribe(filters) => filters.as_slice().is_empty(),
            Self::Unsubscribe(filters) => filters.as_slice().is_empty(),
        }
    }
}

fn end(filter: &str, keeps_ended: bool) -> Action {
    Action::of(Command::Subscribe(Subscribe {
        name: filter.to_owned(),
        wanted: None,
        keeps_ended,
        unprefixed_max: None,
        limits: None,
    }))
}

impl Conversation {
    pub(super) fn subscribe(
        &mut self,
        packet_id: u16,
        filters: Vec<(String, FilterOptions)>,
    ) -> Result<(), Violation> {
        if filters.iter().any(|(filter, options)| options.no_local && names::is_shared(filter)) {
            return Err(Violation::of_protocol("a shared subscription has the option No Local"));
        }
        self.answer_filters(packet_id, Rest::Subscribe(filters.into_iter()));
        Ok(())
    }

    fn subscribe_to(&mut self, filters: impl Iterator<Item = (String, FilterOptions)>) {
        let (view, session) =
            (self.incoming.context().replication.shared_view(), self.incoming.session());
        let mut changed = BTreeSet::new();
        for (filter, mut options) in filters {
            if let Some(queue) = group_of(&filter).filter(|it| view.queues().get(it).is_some()) {
                let action = self
                    .join_queue(&view, queue, &filter, options)
                    .unwrap_or_else(|it| Action::Decided(Err(it)));
                self.for_filter(action, FilterPurpose::Work(filter, options.subscription_id));
                continue;
            }
            // The queue has been removed, so the filter becomes a shared subscription.
            if self.outgoing.jobs.leave(&filter) {
                self.commands.push(end(&filter, false), Purpose::Nothing);
            }
            if self.format.dialect.is_bridge {
                // Its messages would come back to it, and those of others would lose the flag Retain.
                (options.no_local, options.retain_as_published) =
                    (!names::is_shared(&filter), true);
            }
            // A command would cancel the retained messages that are not acknowledged.
            if options.retain_handling == RetainHandling::IfNew
                && !changed.contains(&filter)
                && self.outgoing.awaits_retained(&filter, options)
            {
                self.for_filter(Action::Decided(Ok(())), FilterPurpose::Unchanged(options.qos));
                continue;
            }
            let is_repeated = !changed.insert(filter.clone());
            let selector = selector_for(self.incoming.context(), &view, session, &filter);
            let is_outdated =
                selector.as_ref().is_ok_and(|it| self.is_outdated(&view, &filter, it));
            if is_outdated {
                self.commands.push(end(&filter, false), Purpose::Left(filter.clone()));
            }
            let is_shared = names::is_shared(&filter);
            let is_known = !is_outdated && self.outgoing.subscriptions.has(&filter);
            options.retain_handling = match options.retain_handling {
                RetainHandling::IfNew if !is_known && !is_repeated && !is_shared => {
                    RetainHandling::Always
                }
                RetainHandling::Always if !is_shared => RetainHandling::Always,
                _ => RetainHandling::Never,
            };
            let keeps_former = is_known && self.outgoing.needs_former_options(&filter, options);
            let (action, join) = match selector {
                Err(refusal) => (Action::Decided(Err(refusal)), None),
                Ok(selector) => {
                    let with = |is_member| {
                        Action::of(Command::Subscribe(Subscribe {
                            name: filter.clone(),
                            wanted: Some((selector.clone(), stored(options, is_member))),
                            keeps_ended: keeps_former,
                            unprefixed_max: Some(
                                self.incoming.context().limits.mqtt.leading_wildcards_max,
                            ),
                            limits: Some(limits_of(self.incoming.context())),
                        }))
                    };
                    (with(is_shared && is_known), (is_shared && !is_known).then(|| with(true)))
                }
            };
            self.for_filter(action, FilterPurpose::Subscribe(filter, options, join, keeps_former));
        }
    }

    /// Whether the session has this filter from a version that took `$queue` for a level. A subscription keeps its selector.
    fn is_outdated(&self, view: &Machine, filter: &str, selector: &str) -> bool {
        let messaging = view.sessions().messaging(self.incoming.session());
        let former = messaging.and_then(|messaging| messaging.subscription(filter));
        filter.starts_with(names::QUEUE)
            && former.is_some_and(|it| it.selector.as_str() != selector)
    }

    pub(super) fn unsubscribe(&mut self, packet_id: u16, filters: Vec<String>) {
        self.answer_filters(packet_id, Rest::Unsubscribe(filters.into_iter()));
    }

    fn unsubscribe_from(&mut self, filters: impl Iterator<Item = String>) {
        for filter in filters {
            let keeps_ended = self.outgoing.has_unfinished(&filter);
            let action =
                match self.outgoing.subscriptions.has(&filter) || self.outgoing.jobs.has(&filter) {
                    true => end(&filter, keeps_ended),
                    false => Action::Decided(Ok(())),
                };
            self.for_filter(action, FilterPurpose::Unsubscribe { filter, keeps_ended });
        }
    }

    fn for_filter(&mut self, action: Action, purpose: FilterPurpose) {
        self.commands.push(action, Purpose::Filter(Box::new(purpose)));
    }

    /// Takes the next step of a packet.
    fn answer_filters(&mut self, packet_id: u16, mut rest: Rest) {
        self.is_changing = true;
        match &mut rest {
            Rest::Subscribe(filters) => self.subscribe_to(filters.take(FILTERS_PER_STEP)),
            Rest::Unsubscribe(filters) => self.unsubscribe_from(filters.take(FILTERS_PER_STEP)),
        }
        self.for_filter(Action::Decided(Ok(())), FilterPurpose::Answer { packet_id, rest });
    }

    /// Logs the first granted filter of a connection that delivers nothing for lack of a permission.
    fn report_unreadable(&mut self, filter: &str) {
        if !self.has_reported_unreadable
            && is_unreadable(self.incoming.context(), self.incoming.session(), filter)
        {
            self.has_reported_unreadable = true;
            self.incoming.log_refusal(&format!(
                "the filter {filter:.256} is granted, but delivers nothing without the permission READ_TOPIC"
            ));
        }
    }

    pub(super) fn conclude_filter(
        &mut self,
        purpose: FilterPurpose,
        request: u64,
        index: Index,
        result: Result<(), Refusal>,
        output: &mut BytesMut,
    ) {
        let result = result.map_err(|refusal| {
            let refusal = match &purpose {
                FilterPurpose::Subscribe(filter, ..)
                | FilterPurpose::Join(filter, _)
                | FilterPurpose::Work(filter, _) => {
                    let text = format!("subscription to {filter:.128}: {}", refusal.text);
                    note_refusal(
                        self.incoming.context(),
                        self.incoming.session(),
                        Some(filter),
                        &text,
                    );
                    refusal.of_limit_at(filter)
                }
                _ => refusal,
            };
            self.incoming.report_filter(&refusal.text);
            let (reason, text) = self.format.explain(refusal, reasons::of_filter);
            self.filters.explanation = text;
            reason
        });
        if let (FilterPurpose::Subscribe(filter, ..), Ok(())) = (&purpose, &result) {
            self.report_unreadable(filter);
        }
        if let FilterPurpose::Subscribe(filter, ..) | FilterPurpose::Work(filter, _) = &purpose
            && result.is_ok()
            && self.incoming.has_refused_filter()
        {
            note_grant(self.incoming.context(), self.incoming.session(), filter);
        }
        let FilterAnswers { reasons, joins, .. } = &mut self.filters;
        match (purpose, result) {
            (FilterPurpose::Subscribe(filter, options, join, keeps_former), Ok(())) => {
                if keeps_former {
                    self.outgoing.subscriptions.keep_options(&filter, index);
                }
                self.outgoing.subscribe(Some(request), index, &filter, options);
                joins.extend(join.map(|join| (join, FilterPurpose::Join(filter, reasons.len()))));
                reasons.push(Reason(options.qos as u8));
            }
            (FilterPurpose::Unsubscribe { filter, keeps_ended }, Ok(())) => {
                let existed = match keeps_ended {
                    true => self.outgoing.subscriptions.keep(&filter, index),
                    false => {
                        self.outgoing.subscriptions.remove(&filter, request)
                            || self.outgoing.jobs.leave(&filter)
                    }
                };
                reasons.push(if existed { Reason::SUCCESS } else { Reason::NO_SUBSCRIPTION });
            }
            (FilterPurpose::Work(filter, subscription_id), Ok(())) => {
                self.outgoing.jobs.join(&filter, subscription_id);
                reasons.push(Reason(Qos::AtLeastOnce as u8));
            }
            (
                FilterPurpose::Subscribe(..)
                | FilterPurpose::Work(..)
                | FilterPurpose::Unsubscribe { .. },
                Err(reason),
            ) => reasons.push(reason),
            (FilterPurpose::Unchanged(qos), _) => reasons.push(Reason(qos as u8)),
            (FilterPurpose::Join(..), Ok(())) => {}
            (FilterPurpose::Join(filter, place), Err(reason)) => {
                reasons.get_mut(place).into_iter().for_each(|granted| *granted = reason);
                self.commands.push(end(&filter, false), Purpose::Left(filter));
            }
            // Also waits for the end of one that its group has refused.
            (answer @ FilterPurpose::Answer { .. }, _)
                if !joins.is_empty() || !self.commands.is_empty() =>
            {
                for (action, purpose) in std::mem::take(joins) {
                    self.for_filter(action, purpose);
                }
                self.for_filter(Action::Decided(Ok(())), answer);
            }
            (FilterPurpose::Answer { packet_id, rest }, _) if !rest.is_empty() => {
                self.answer_filters(packet_id, rest);
            }
            (FilterPurpose::Answer { packet_id, rest }, _) => {
                let FilterAnswers { reasons, explanation, .. } = std::mem::take(&mut self.filters);
                let packet = match rest {
                    Rest::Subscribe(_) => ServerPacket::Subscribed { packet_id, reasons },
                    Rest::Unsubscribe(_) => ServerPacket::Unsubscribed { packet_id, reasons },
                };
                self.format.put(output, &packet, &explanation);
                self.is_changing = false;
            }
        }
    }
}
