//! Sessions with their selections, listeners and answers, and what they hold: locks, wills and handlers.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Buf;
use imbl::OrdMap;

use super::body::Body;
use super::error::RestoreError;
use super::{Reader, WITH_CONTROL, WITH_SECURITY};
use crate::id::{Index, NodeId, Position, SessionId};
use crate::limits;
use crate::machine::snapshot::kind;
use crate::outcome::Outcome;
use crate::selector::Selections;
use crate::session::answered::{ANSWERS_MAX, AnsweredRing};
use crate::session::handlers::{Handler, HandlerKind};
use crate::session::locks::Lock;
use crate::session::messaging::queue::QueuedMessage;
use crate::session::messaging::receipts::Receipts;
use crate::session::messaging::remainders::Remainder;
use crate::session::messaging::{Messaging, Subscription, SubscriptionOptions};
use crate::session::profile::Profile;
use crate::session::record::{Host, Restored, Session};
use crate::session::secrets::Secrets;
use crate::session::state::SessionState;
use crate::session::table::EndedMember;
use crate::session::wills::{PendingWill, Will, WillMark};
use crate::topic::path::TopicPath;
use crate::topic::update_options::UpdateOptions;
use crate::topic::value::{TypedValue, own};

/// A session whose items are still coming.
#[derive(Debug)]
pub(super) struct Unfinished {
    session: Session,
    selections: Selections,
    listeners: Vec<(u32, Selections)>,
}

impl Reader {
    pub(super) fn session(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let session = SessionId(body.u64()?);
        let (epoch, role_version) = (body.u32()?, body.u32()?);
        let current = body.hash()?;
        let legal = match self.version {
            1 => 3,
            version if version < WITH_CONTROL => 7,
            version if version < WITH_SECURITY => 15,
            _ => 31,
        };
        let flags = body.flags(legal, "flags")?;
        let previous = if flags & 1 != 0 { Some(body.hash()?) } else { None };
        let earlier = if flags & 4 != 0 { body.u8()? } else { 0 };
        if flags & 4 != 0 && !(1..limits::SECRETS_GIVEN_MAX).contains(&usize::from(earlier)) {
            return Err(body.illegal("number of secrets"));
        }
        let earlier = (0..earlier).map(|_| body.hash()).collect::<Result<_, _>>()?;
        let state = match flags & 2 {
            0 => SessionState::Active,
            _ => SessionState::Detached { at_ms: body.u64()? },
        };
        let selected_by_others = if flags & 8 != 0 { body.u32()? } else { 0 };
        if flags & 8 != 0 && selected_by_others == 0 {
            return Err(body.illegal("selected by others"));
        }
        let rights_since = if flags & 16 != 0 { body.u32()? } else { 0 };
        if flags & 16 != 0 && rights_since == 0 {
            return Err(body.illegal("rights since"));
        }
        let host = Host { node: NodeId(body.u64()?), incarnation: body.u64()? };
        let opened = Index(body.u64()?);
        let reconnect_timeout_ms = body.u64()?;
        let last = body.u64()?;
        if last >= 1 << 62 || session == SessionId::CLUSTER {
            return Err(body.illegal("number"));
        }
        let principal = body.text()?;
        let roles = body.texts()?;
        let properties = body.pairs()?.into_iter().collect::<BTreeMap<_, _>>();
        let profile = Profile::new(principal, roles, properties, reconnect_timeout_ms, opened);
        let restored = Restored {
            epoch,
            role_version,
            secrets: Secrets { current, previous, earlier },
            state,
            selected_by_others,
            rights_since,
            ring: AnsweredRing::restored(last),
        };
        let session = Session::restored(session, profile, host, restored);
        let selections = Selections::default();
        self.session = Some(Unfinished { session, selections, listeners: Vec::new() });
        Ok(())
    }

    pub(super) fn of_session(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let misplaced = RestoreError::Kind { kind: body.kind, after: self.after };
        let unfinished = self.session.as_mut().ok_or(misplaced)?;
        match body.kind {
            kind::SELECTION => {
                let select = body.flags(1, "select")? == 1;
                let scope = body.text()?;
                let selector = body.selector()?;
                let restored = unfinished.selections.restore(&scope, select, selector);
                restored.map_err(|_| body.illegal("selection"))
            }
            kind::LISTENING => {
                let listener = body.u32()?;
                let select = body.flags(1, "select")? == 1;
                let selector = body.selector()?;
                let entries = unfinished.listener(listener);
                entries.restore("", select, selector).map_err(|_| body.illegal("listener"))
            }
            _ => {
                let index = Index(body.u64()?);
                let outcome = Outcome::decode(&body.rest()).map_err(|_| body.illegal("outcome"))?;
                let ring = unfinished.session.restored_ring();
                if ring.len() as u64 >= ring.last() || ring.len() >= ANSWERS_MAX {
                    return Err(body.illegal("number of answers"));
                }
                ring.restore(index, outcome);
                Ok(())
            }
        }
    }

    /// A session is added once all its items have been read.
    pub(super) fn finish_session(&mut self) -> Result<(), RestoreError> {
        let Some(unfinished) = self.session.take() else { return Ok(()) };
        let Unfinished { mut session, selections, listeners } = unfinished;
        if self.machine.session(session.id()).is_some() {
            return Err(RestoreError::Double { kind: kind::SESSION });
        }
        if !session.restore_interests(selections, listeners) {
            return Err(RestoreError::Illegal {
                kind: kind::LISTENING,
                field: "list of listeners",
            });
        }
        self.machine.sessions.insert(session);
        Ok(())
    }

    pub(super) fn lock(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let name = body.text()?;
        let sequence = Index(body.u64()?);
        let holder = body.holder()?;
        let mut waiting = OrdMap::new();
        while body.bytes.has_remaining() {
            let asked = Index(body.u64()?);
            if waiting.insert(asked, body.holder()?).is_some() {
                return Err(body.illegal("place"));
            }
        }
        match self.machine.sessions.restore_lock(&name, Lock { sequence, holder, waiting }) {
            true => Ok(()),
            false => Err(body.illegal("lock")),
        }
    }

    pub(super) fn lock_lead(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        self.machine.sessions.set_lock_lead(body.u64()?);
        Ok(())
    }

    pub(super) fn overflow(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        match self.machine.sessions.record_overflow(SessionId(body.u64()?), body.u64()?) {
            true => Ok(()),
            false => Err(body.illegal("session")),
        }
    }

    pub(super) fn will_mark(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let (session, mark) = (SessionId(body.u64()?), WillMark::of_word(body.u64()?));
        match self.machine.sessions.restore_will_mark(session, mark) {
            true => Ok(()),
            false => Err(body.illegal("session")),
        }
    }

    pub(super) fn will_principal(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let (session, principal) = (SessionId(body.u64()?), body.text()?);
        match self.machine.sessions.record_will_principal(session, &principal) {
            true => Ok(()),
            false => Err(body.illegal("session")),
        }
    }

    pub(super) fn will(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let session = SessionId(body.u64()?);
        let (due_ms, delay_ms) = (body.u64()?.checked_sub(1), body.u64()?);
        let flags = body.u8()?;
        let path = TopicPath::parse(&body.text()?).map_err(|_| body.illegal("path"))?;
        let (options, flags) =
            UpdateOptions::take(flags, &mut body.bytes).map_err(|_| body.illegal("headers"))?;
        let (removes_topic, flags) =
            (flags & Will::REMOVES_TOPIC != 0, flags & !Will::REMOVES_TOPIC);
        let value = TypedValue::of(flags, own(&body.rest())).map_err(|_| body.illegal("value"))?;
        if value.len() > limits::WILL_BYTES_MAX {
            return Err(body.illegal("value"));
        }
        let will = Arc::new(Will { path, value, delay_ms, options, removes_topic });
        match self.machine.sessions.restore_will(session, PendingWill { will, due_ms }) {
            true => Ok(()),
            false => Err(body.illegal("session")),
        }
    }

    pub(super) fn unused(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let (opened, session) = (body.u64()?, SessionId(body.u64()?));
        match self.machine.sessions.restore_unused(opened, session) {
            true => Ok(()),
            false => Err(body.illegal("session")),
        }
    }

    pub(super) fn messaging(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let (session, sessions) = (SessionId(body.u64()?), &mut self.machine.sessions);
        if sessions.get(session).is_none() || sessions.messaging(session).is_some() {
            return Err(body.illegal("session"));
        }
        let mut messaging = Messaging::default();
        messaging.record(Receipts::take(&mut body.bytes).ok_or_else(|| body.illegal("receipts"))?);
        while let Ok(number) = body.bytes.try_get_u16_le() {
            messaging.set_unreleased(number, true);
        }
        sessions.set_messaging(session, messaging, None);
        Ok(())
    }

    pub(super) fn subscription(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let (session, name, subscription) = take_subscription(body)?;
        match self.machine.sessions.restore_subscription(session, &name, subscription) {
            true => Ok(()),
            false => Err(body.illegal("subscription")),
        }
    }

    pub(super) fn ended_member(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let principal = body.text()?.into();
        let (session, name, subscription) = take_subscription(body)?;
        let member = EndedMember { session, principal, name: name.into(), subscription };
        match self.machine.sessions.restore_ended_member(&member) {
            true => Ok(()),
            false => Err(body.illegal("subscription")),
        }
    }

    pub(super) fn remainder(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let since = Index(body.u64()?);
        let after = Position { index: Index(body.u64()?), ordinal: body.u32()? };
        let (of_front, passes) = (body.u64()?, body.u32()?);
        let (name, principal) = (body.text()?.into(), body.text()?.into());
        let remainder = Remainder { name, since, after, of_front, principal, passes };
        match self.machine.sessions.remainders_mut().restore(remainder) {
            true => Ok(()),
            false => Err(body.illegal("remainder")),
        }
    }

    pub(super) fn queue(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let after = Position { index: Index(body.u64()?), ordinal: body.u32()? };
        let until = Position { index: Index(body.u64()?), ordinal: body.u32()? };
        match self.machine.sessions.queue_mut().advance(after, until) {
            true => Ok(()),
            false => Err(body.illegal("position")),
        }
    }

    pub(super) fn queued(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let bytes = body.rest();
        let mut rest: &[u8] = &bytes;
        let message = QueuedMessage::take(&mut rest).filter(|_| rest.is_empty());
        match message.is_some_and(|message| self.machine.sessions.queue_mut().add(message)) {
            true => Ok(()),
            false => Err(body.illegal("message")),
        }
    }

    pub(super) fn handler(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let session = SessionId(body.u64()?);
        let kind =
            HandlerKind::from_code(body.u8()?).ok_or_else(|| body.illegal("handler kind"))?;
        let since = Index(body.u64()?);
        let path = TopicPath::parse(&body.text()?).map_err(|_| body.illegal("path"))?;
        let handler = Handler { since, properties: body.texts()? };
        match self.machine.sessions.restore_handler(session, kind, path.as_str(), handler) {
            true => Ok(()),
            false => Err(body.illegal("handler")),
        }
    }
}

fn take_subscription(body: &mut Body) -> Result<(SessionId, String, Subscription), RestoreError> {
    let session = SessionId(body.u64()?);
    let (since, renewed) = (Index(body.u64()?), Index(body.u64()?));
    let flags = body.flags(7, "flags")?;
    let (options, is_ended) = (SubscriptionOptions::of(flags, body.u64()?), flags & 4 != 0);
    let (name, selector) = (body.text()?, body.selector()?);
    Ok((session, name, Subscription { since, renewed, is_ended, selector, options }))
}

impl Unfinished {
    /// The entries of a listener, which is the last one or new.
    fn listener(&mut self, listener: u32) -> &mut Selections {
        if self.listeners.last().is_none_or(|(last, _)| *last != listener) {
            self.listeners.push((listener, Selections::default()));
        }
        let last = self.listeners.last_mut();
        &mut last.expect("the listener was pushed if it was not there").1
    }
}
