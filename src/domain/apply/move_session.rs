//! Claim a session for another host, or for a new connection to the same one.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::acquire_lock::give_up_locks;
use crate::command::CommandError;
use crate::command::archive::{Packed, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::{self, Choices};
use crate::configuration::Configuration;
use crate::context::{Decision, Effects};
use crate::effect::{Effect, SessionChange};
use crate::id::{NodeId, SessionId};
use crate::outcome::{Outcome, Rejection};
use crate::session::locks::LockScope;
use crate::session::record::{Host, Session};
use crate::session::secrets::Claim;
use crate::session::state::{SessionInput, SessionState};
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// Claim a session for another host, or for a new connection to the same one.
#[derive(Debug, Clone, PartialEq)]
pub struct MoveSession {
    pub session: SessionId,
    /// Hash of the secret that the client presented.
    pub secret_hash: [u8; 32],
    /// Hash of the secret for the next claim.
    pub next_secret_hash: [u8; 32],
    /// The epoch that the claiming node saw: a session that has moved since is not taken back. None
    /// in logs of earlier versions.
    pub from_epoch: Option<u32>,
    /// The claiming node.
    pub host: NodeId,
    pub incarnation: u64,
}

#[derive(Archive, Serialize)]
struct MoveSessionV1 {
    session: u64,
    secret_hash: [u8; 32],
    next_secret_hash: [u8; 32],
    host: u64,
    incarnation: u64,
}

#[derive(Archive, Serialize)]
struct MoveSessionV2 {
    session: u64,
    secret_hash: [u8; 32],
    next_secret_hash: [u8; 32],
    from_epoch: u32,
    host: u64,
    incarnation: u64,
}

impl StoredCommand for MoveSession {
    const VERSION: u16 = 2;

    fn write(&self) -> Packed {
        let Self { secret_hash, next_secret_hash, incarnation, .. } = *self;
        let (session, host) = (self.session.0, self.host.0);
        match self.from_epoch {
            None => {
                let archive =
                    MoveSessionV1 { session, secret_hash, next_secret_hash, host, incarnation };
                pack(1, &archive)
            }
            Some(from_epoch) => {
                let archive = MoveSessionV2 {
                    session,
                    secret_hash,
                    next_secret_hash,
                    from_epoch,
                    host,
                    incarnation,
                };
                pack(2, &archive)
            }
        }
    }

    fn read(version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        if version == 1 {
            let archive: &ArchivedMoveSessionV1 = access(bytes)?;
            return Ok(Self {
                session: SessionId(archive.session.to_native()),
                secret_hash: archive.secret_hash,
                next_secret_hash: archive.next_secret_hash,
                from_epoch: None,
                host: NodeId(archive.host.to_native()),
                incarnation: archive.incarnation.to_native(),
            });
        }
        let archive: &ArchivedMoveSessionV2 = access(bytes)?;
        Ok(Self {
            session: SessionId(archive.session.to_native()),
            secret_hash: archive.secret_hash,
            next_secret_hash: archive.next_secret_hash,
            from_epoch: Some(archive.from_epoch.to_native()),
            host: NodeId(archive.host.to_native()),
            incarnation: archive.incarnation.to_native(),
        })
    }

    fn sample() -> Self {
        Self {
            session: samples::SESSION,
            secret_hash: [0x5e; 32],
            next_secret_hash: [0x5f; 32],
            from_epoch: None,
            host: samples::NODE,
            incarnation: 3,
        }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self {
            session: choices.session(),
            secret_hash: choices.secret(),
            next_secret_hash: choices.secret(),
            from_epoch: (choices.below(2) == 0).then(|| u32::from(choices.below(4))),
            host: choices.node(),
            incarnation: u64::from(choices.below(3)),
        }
    }
}

impl InternalRules for MoveSession {
    fn describe(&self, _: &TopicTree) -> String {
        format!("move the session to node {}", self.host)
    }
}

impl MoveSession {
    /// The claim of a host that has checked the credentials of the session's client in place of a secret.
    #[must_use]
    pub fn without_secret(session: &Session, next_secret_hash: [u8; 32], host: Host) -> Self {
        Self {
            session: session.id(),
            secret_hash: session.secrets().current,
            next_secret_hash,
            from_epoch: Some(session.epoch()),
            host: host.node,
            incarnation: host.incarnation,
        }
    }

    pub(crate) fn apply(
        &self,
        sessions: &mut SessionTable,
        configuration: &Configuration,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let epoch = self.check(sessions, configuration)?;
        if self.is_duplicate(sessions) {
            return Ok(Outcome::Session { epoch });
        }
        let session = sessions.get(self.session).ok_or(Rejection::NoSuchSession)?;
        let change = SessionChange::Moved { from: session.host() };
        sessions.transition(self.session, SessionInput::Move);
        sessions.change(self.session, |session| session.claimed(&self.claim(), epoch));
        if let Some(moved) = sessions.get(self.session) {
            effects.push(Effect::of_session(moved, change));
        }
        give_up_locks(sessions, effects, self.session, LockScope::Connection);
        Ok(Outcome::Session { epoch })
    }

    fn claim(&self) -> Claim {
        Claim {
            shown: self.secret_hash,
            next: self.next_secret_hash,
            from_epoch: self.from_epoch,
            host: Host { node: self.host, incarnation: self.incarnation },
        }
    }

    /// Whether this claim has already moved its session.
    pub(super) fn is_duplicate(&self, sessions: &SessionTable) -> bool {
        sessions.get(self.session).is_some_and(|session| session.was_moved_by(&self.claim()))
    }

    /// The epoch that the session has after this claim, if the claim is accepted.
    pub(super) fn check(
        &self,
        sessions: &SessionTable,
        configuration: &Configuration,
    ) -> Result<u32, Rejection> {
        let session = sessions.get(self.session).ok_or(Rejection::NoSuchSession)?;
        let claim = self.claim();
        if session.was_moved_by(&claim) {
            // A duplicate of the claim. If the session was detached since, it must not become
            // active again.
            return match session.state() {
                SessionState::Active => Ok(session.epoch()),
                SessionState::Detached { .. } => Err(Rejection::StaleEpoch),
            };
        }
        if !session.secrets().admit(&claim) {
            return Err(Rejection::WrongSecret);
        }
        // If a client asked two nodes at once, the later claim does not take the session back.
        if self.from_epoch.is_some_and(|epoch| epoch != session.epoch()) {
            return Err(Rejection::StaleEpoch);
        }
        if self.incarnation < configuration.run(self.host).incarnation {
            return Err(Rejection::StaleHost);
        }
        // An epoch is 32 bits; a session that used them all up cannot move any more.
        session.epoch().checked_add(1).ok_or(Rejection::TooMany)
    }
}
