//! Sessions with their selections, listeners and answers, and what they hold: locks, wills and handlers.

use std::sync::Arc;

use bytes::Buf;
use imbl::OrdMap;

use super::body::{Body, Texts};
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
use crate::session::messaging::remainders::Remainder;
use crate::session::profile::Profile;
use crate::session::profile::properties::Properties;
use crate::session::record::{Host, Restored, Session};
use crate::session::secrets::Secrets;
use crate::session::state::SessionState;
use crate::session::wills::{PendingWill, Will, WillMark};
use crate::topic::update_options::UpdateOptions;
use crate::topic::value::{TypedValue, own};

/// A session whose items are still coming.
#[derive(Debug)]
pub(super) struct Unfinished {
    session: Session,
    selections: Selections,
    listeners: Vec<(u32, Selections)>,
}

/// The parts of the previous session that the next one shares if it has the same, as the devices of a fleet do.
#[derive(Debug, Default)]
pub(super) struct Precedent {
    roles: Arc<[String]>,
    selections: Arc<Selections>,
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
        let profile = body.with_texts(|texts| {
            let (principal, names) = (texts.text()?.into(), texts.list(Texts::text)?);
            let roles = &mut self.precedent.roles;
            if **roles != *names {
                *roles = names.into_iter().map(str::to_owned).collect();
            }
            let properties = Properties::of(texts.list(|it| Ok((it.text()?, it.text()?)))?);
            Ok(Profile::of(principal, Arc::clone(roles), properties, reconnect_timeout_ms, opened))
        })?;
        let restored = Restored {
            epoch,
            role_version,
            secrets: Secrets::new(current, previous, earlier),
            state,
            selected_by_others,
            rights_since,
            ring: AnsweredRing::restored(last),
        };
        let mut session = Session::restored(session, profile, host, restored);
        session.estimates = self.machine.session_estimates();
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
                let restored = body.with_texts(|texts| {
                    let scope = texts.text()?;
                    let (name, known) = self.precedent.selections.first_of(scope).unzip();
                    let name = name.map_or_else(|| scope.into(), Arc::clone);
                    Ok(unfinished.selections.restore(name, select, texts.selector(known)?))
                })?;
                restored.map_err(|_| body.illegal("selection"))
            }
            kind::LISTENING => {
                let listener = body.u32()?;
                let select = body.flags(1, "select")? == 1;
                let selector = body.with_texts(|texts| texts.selector(None))?;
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
        self.precedent.selections = Arc::clone(session.selections());
        self.machine.sessions.restore(session, &mut self.session_keys);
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
        let path = body.path()?;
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
        let path = body.path()?;
        let handler = Handler { since, properties: body.texts()? };
        match self.machine.sessions.restore_handler(session, kind, path.as_str(), handler) {
            true => Ok(()),
            false => Err(body.illegal("handler")),
        }
    }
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
