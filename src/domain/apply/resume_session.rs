//! Move a session to the connection of a client that has shown its credentials again.

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::move_session::MoveSession;
use super::reauthenticate::Reauthenticate;
use crate::command::CommandError;
use crate::command::archive::{Packed, PairV1, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::Choices;
use crate::configuration::Configuration;
use crate::context::{Decision, Effects};
use crate::id::{NodeId, SessionId};
use crate::security::audit::AuditNote;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// Move a session and give it the roles of new credentials. Either both happen or neither, so a client that is refused leaves
/// the present connection alone.
#[derive(Debug, Clone, PartialEq)]
pub struct ResumeSession {
    /// Its session and its former epoch are those of `shown`.
    pub claim: MoveSession,
    pub shown: Reauthenticate,
}

#[derive(Archive, Serialize)]
struct ResumeSessionV1 {
    session: u64,
    from_epoch: u32,
    secret_hash: [u8; 32],
    next_secret_hash: [u8; 32],
    host: u64,
    incarnation: u64,
    principal: String,
    roles: Vec<String>,
    properties: Vec<PairV1>,
    seen: u64,
}

impl ResumeSession {
    fn of(claim: MoveSession, shown: Reauthenticate) -> Self {
        let claim = MoveSession { session: shown.session, from_epoch: Some(shown.epoch), ..claim };
        Self { claim, shown }
    }
}

impl StoredCommand for ResumeSession {
    fn write(&self) -> Packed {
        let Self { claim, shown } = self.clone();
        let stored = ResumeSessionV1 {
            session: shown.session.0,
            from_epoch: shown.epoch,
            secret_hash: claim.secret_hash,
            next_secret_hash: claim.next_secret_hash,
            host: claim.host.0,
            incarnation: claim.incarnation,
            principal: shown.principal,
            roles: shown.roles.into_iter().collect(),
            properties: PairV1::of(shown.properties),
            seen: shown.seen,
        };
        pack(1, &stored)
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedResumeSessionV1 = access(bytes)?;
        let session = SessionId(archive.session.to_native());
        let epoch = archive.from_epoch.to_native();
        let properties = archive.properties.iter();
        let claim = MoveSession {
            session,
            secret_hash: archive.secret_hash,
            next_secret_hash: archive.next_secret_hash,
            from_epoch: Some(epoch),
            host: NodeId(archive.host.to_native()),
            incarnation: archive.incarnation.to_native(),
        };
        let shown = Reauthenticate {
            session,
            epoch,
            principal: archive.principal.to_string(),
            roles: archive.roles.iter().map(ToString::to_string).collect(),
            properties: properties
                .map(|pair| (pair.key.to_string(), pair.value.to_string()))
                .collect(),
            seen: archive.seen.to_native(),
        };
        Ok(Self { claim, shown })
    }

    fn sample() -> Self {
        Self::of(MoveSession::sample(), Reauthenticate::sample())
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        let claim = MoveSession {
            secret_hash: choices.secret(),
            next_secret_hash: choices.secret(),
            host: choices.node(),
            incarnation: u64::from(choices.below(3)),
            ..MoveSession::sample()
        };
        let shown = Reauthenticate {
            session: choices.session(),
            epoch: 1 + u32::from(choices.below(3)),
            principal: choices.text(&["", "ann", "bob"]),
            roles: [choices.text(&["client", "operator"])].into(),
            seen: u64::from(choices.below(3)),
            ..Reauthenticate::sample()
        };
        Self::of(claim, shown)
    }
}

impl InternalRules for ResumeSession {
    fn audit_note(&self, sessions: &SessionTable) -> Option<AuditNote> {
        self.shown.audit_note(sessions)
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("resume session {} on node {}", self.shown.session, self.claim.host)
    }
}

impl ResumeSession {
    pub(crate) fn apply(
        &self,
        topics: &TopicTree,
        sessions: &mut SessionTable,
        configuration: &Configuration,
        effects: &mut Effects<'_>,
    ) -> Decision {
        self.claim.check(sessions, configuration)?;
        if !self.claim.is_duplicate(sessions) {
            self.shown.apply(topics, sessions, configuration, effects)?;
        }
        self.claim.apply(sessions, configuration, effects)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixture::{Fixture, ONE as SESSION};
    use crate::command::Command;
    use crate::outcome::{Outcome, Rejection};
    use crate::session::record::Host;

    fn resume(fixture: &Fixture, role: &str) -> ResumeSession {
        let session = fixture.machine.session(SESSION).unwrap();
        let host = Host { node: NodeId(2), incarnation: 1 };
        let shown = Reauthenticate {
            session: SESSION,
            epoch: session.epoch(),
            principal: session.principal().to_owned(),
            roles: [role.to_owned()].into(),
            properties: [].into(),
            seen: fixture.machine.applied(),
        };
        ResumeSession { claim: MoveSession::without_secret(session, [9; 32], host), shown }
    }

    fn state(fixture: &Fixture) -> (u32, NodeId, Vec<String>) {
        let session = fixture.machine.session(SESSION).unwrap();
        (session.epoch(), session.host(), session.profile().roles.to_vec())
    }

    #[test]
    fn a_session_gets_its_new_host_and_roles_together_or_not_at_all() {
        let mut fixture = Fixture::new();
        let before = state(&fixture);
        let mut wrong_secret = resume(&fixture, "device");
        wrong_secret.claim.secret_hash = [0xee; 32];
        let mut too_large = resume(&fixture, "device");
        too_large.shown.properties =
            (0..9_999).map(|it| (it.to_string(), "x".repeat(40))).collect();
        for refused in [wrong_secret, too_large] {
            assert!(fixture.cluster(Command::ResumeSession(refused)).0.is_rejected());
            assert_eq!(state(&fixture), before);
        }
        let (accepted, late) = (resume(&fixture, "device"), resume(&fixture, "other"));
        for _ in 0..2 {
            let outcome = fixture.cluster(Command::ResumeSession(accepted.clone())).0;
            assert_eq!(outcome, Outcome::Session { epoch: 2 });
        }
        let late = ResumeSession { claim: MoveSession { host: NodeId(3), ..late.claim }, ..late };
        let outcome = fixture.cluster(Command::ResumeSession(late)).0;
        assert_eq!(outcome, Outcome::Rejected(Rejection::StaleEpoch));
        assert_eq!(state(&fixture), (2, NodeId(2), vec!["device".to_owned()]));
    }
}
