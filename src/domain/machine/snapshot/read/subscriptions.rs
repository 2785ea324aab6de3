//! The receipts and named subscriptions of sessions.

use std::sync::Arc;

use bytes::Buf;

use super::Reader;
use super::body::Body;
use super::error::RestoreError;
use crate::id::{Index, SessionId};
use crate::session::messaging::receipts::Receipts;
use crate::session::messaging::{Messaging, Subscription, SubscriptionOptions, scope_of};
use crate::session::table::{EndedMember, SessionTable};

/// The receipts of all sessions precede all subscriptions. They wait here, so that each session is counted and hashed once.
#[derive(Debug, Default)]
pub(super) struct UnfinishedMessaging {
    /// Sorted by session.
    all: Vec<(SessionId, Arc<Messaging>)>,
    /// The place of the session whose subscriptions are being read.
    place: usize,
}

impl Reader {
    pub(super) fn messaging(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let (session, all) = (SessionId(body.u64()?), &mut self.messaging.all);
        if self.machine.session(session).is_none() || all.last().is_some_and(|it| it.0 >= session) {
            return Err(body.illegal("session"));
        }
        let mut messaging = Messaging::default();
        messaging.record(Receipts::take(&mut body.bytes).ok_or_else(|| body.illegal("receipts"))?);
        while let Ok(number) = body.bytes.try_get_u16_le() {
            messaging.set_unreleased(number, true);
        }
        all.push((session, Arc::new(messaging)));
        Ok(())
    }

    pub(super) fn subscription(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let UnfinishedMessaging { all, place } = &mut self.messaging;
        take_subscription(body, &self.machine.sessions, |session, name, subscription| {
            *place += all.iter().skip(*place).position(|(other, _)| *other == session)?;
            let (before, rest) = all.split_at_mut_checked(*place)?;
            let own = Arc::make_mut(&mut rest.first_mut()?.1);
            let like = before.last().map(|(_, like)| &**like);
            own.subscription(name).is_none().then(|| own.add(name, subscription, like))
        })
    }

    pub(super) fn finish_messaging(&mut self) {
        for (session, messaging) in std::mem::take(&mut self.messaging).all {
            self.machine.sessions.restore_messaging(session, messaging);
        }
    }

    pub(super) fn ended_member(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let (principal, sessions) = (body.text()?.into(), &mut self.machine.sessions);
        let member = take_subscription(body, sessions, |session, name, subscription| {
            Some(EndedMember { session, principal, name: name.into(), subscription })
        })?;
        match sessions.restore_ended_member(&member) {
            true => Ok(()),
            false => Err(body.illegal("subscription")),
        }
    }
}

/// Passes a subscription to `keep`, which gives `None` if it is illegal. Its selector is shared with the session's selections.
fn take_subscription<T>(
    body: &mut Body,
    sessions: &SessionTable,
    keep: impl FnOnce(SessionId, &str, Subscription) -> Option<T>,
) -> Result<T, RestoreError> {
    let session = SessionId(body.u64()?);
    let (since, renewed) = (Index(body.u64()?), Index(body.u64()?));
    let flags = body.flags(7, "flags")?;
    let (options, is_ended) = (SubscriptionOptions::of(flags, body.u64()?), flags & 4 != 0);
    let kept = body.with_texts(|texts| {
        let name = texts.text()?;
        let selected =
            sessions.get(session).and_then(|it| it.selections().first_of(&scope_of(name)));
        let selector = texts.selector(selected.map(|(_, selector)| selector))?;
        Ok(keep(session, name, Subscription { since, renewed, is_ended, selector, options }))
    })?;
    kept.ok_or_else(|| body.illegal("subscription"))
}
