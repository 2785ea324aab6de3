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
use crate::node::feature_level::FeatureLevel;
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
    const LEVEL: FeatureLevel = FeatureLevel::OLDEST;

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
        let session = sessions.get(self.session).ok_or(Rejection::NoSuchSession)?;
        let claim = Claim {
            shown: self.secret_hash,
            next: self.next_secret_hash,
            from_epoch: self.from_epoch,
            host: Host { node: self.host, incarnation: self.incarnation },
        };
        if session.was_moved_by(&claim) {
            // A duplicate of the claim. If the session was detached since, it must not become
            // active again.
            return match session.state() {
                SessionState::Active => Ok(Outcome::Session { epoch: session.epoch() }),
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
        let epoch = session.epoch().checked_add(1).ok_or(Rejection::TooMany)?;
        let change = SessionChange::Moved { from: session.host() };
        sessions.transition(self.session, SessionInput::Move);
        sessions.change(self.session, |session| session.claimed(&claim, epoch));
        if let Some(moved) = sessions.get(self.session) {
            effects.push(Effect::of_session(moved, change));
        }
        give_up_locks(sessions, effects, self.session, LockScope::Connection);
        Ok(Outcome::Session { epoch })
    }
}

#[cfg(test)]
mod tests {
    use crate::apply::fixture::{Fixture, NODE, ONE, session_changes};
    use crate::command::{Command, DetachSession, MoveSession, NodeStarted};
    use crate::effect::SessionChange;
    use crate::id::NodeId;
    use crate::limits;
    use crate::node::feature_level::FeatureLevel;
    use crate::outcome::{Outcome, Rejection};
    use crate::session::state::SessionState;

    const OTHER: NodeId = NodeId(12);

    /// As it was before claims named an epoch.
    fn claim(shown: u8, next: u8) -> Command {
        claim_from(None, shown, next)
    }

    fn claim_from(from_epoch: Option<u32>, shown: u8, next: u8) -> Command {
        Command::MoveSession(MoveSession {
            session: ONE,
            secret_hash: [shown; 32],
            next_secret_hash: [next; 32],
            from_epoch,
            host: OTHER,
            incarnation: 1,
        })
    }

    #[test]
    fn it_takes_over_and_raises_the_epoch() {
        let mut fixture = Fixture::new();
        fixture.cluster(Command::DetachSession(DetachSession { session: ONE, epoch: 1 }));
        let (outcome, effects) = fixture.cluster(claim(1, 50));
        assert_eq!(outcome, Outcome::Session { epoch: 2 });
        let change = SessionChange::Moved { from: NODE };
        assert_eq!(session_changes(&effects), [(ONE, change)]);
        let session = fixture.machine.session(ONE).unwrap();
        assert_eq!((session.epoch(), session.host()), (2, OTHER));
        assert_eq!(session.state(), SessionState::Active);
        assert_eq!(fixture.machine.sessions_hosted_by(NODE).count(), 1);
        assert_eq!(fixture.machine.sessions_hosted_by(OTHER).count(), 1);
    }

    #[test]
    fn the_previous_secret_is_good_until_the_new_one_is_used() {
        let mut fixture = Fixture::new();
        for (shown, next, outcome) in [
            (1, 50, Outcome::Session { epoch: 2 }),
            // The answer with 50 was lost: the client presents the first again.
            (1, 51, Outcome::Session { epoch: 3 }),
            // 50 was replaced before the client received it.
            (50, 52, Outcome::Rejected(Rejection::WrongSecret)),
            (51, 53, Outcome::Session { epoch: 4 }),
            // 51 was used, so the first is over.
            (1, 54, Outcome::Rejected(Rejection::WrongSecret)),
            (51, 55, Outcome::Session { epoch: 5 }),
            (55, 56, Outcome::Session { epoch: 6 }),
            (9, 57, Outcome::Rejected(Rejection::WrongSecret)),
        ] {
            assert_eq!(fixture.cluster(claim(shown, next)).0, outcome, "{shown} for {next}");
        }
    }

    #[test]
    fn the_late_loser_of_a_race_does_not_take_the_session_back() {
        let mut fixture = Fixture::new();
        // The client presented the first secret to two nodes while the epoch was 1.
        let won = fixture.cluster(claim_from(Some(1), 1, 50)).0;
        assert_eq!(won, Outcome::Session { epoch: 2 });
        let lost = fixture.cluster(claim_from(Some(1), 1, 51));
        assert_eq!(lost, (Outcome::Rejected(Rejection::StaleEpoch), vec![]));
        assert_eq!(fixture.cluster(claim_from(Some(2), 50, 52)).0, Outcome::Session { epoch: 3 });
    }

    #[test]
    fn the_secret_that_a_client_was_last_given_is_good() {
        let mut fixture = Fixture::new();
        for (epoch, shown, next, outcome) in [
            (1, 1, 50, Outcome::Session { epoch: 2 }),
            // The client has 50, but an earlier hello of this client is only read now.
            (2, 1, 51, Outcome::Session { epoch: 3 }),
            (3, 50, 52, Outcome::Session { epoch: 4 }),
            // 50 was used: the secrets before it are invalid, and so are those issued for them.
            (4, 1, 53, Outcome::Rejected(Rejection::WrongSecret)),
            (4, 51, 53, Outcome::Rejected(Rejection::WrongSecret)),
            (4, 50, 54, Outcome::Session { epoch: 5 }),
            (5, 52, 55, Outcome::Session { epoch: 6 }),
        ] {
            let found = fixture.cluster(claim_from(Some(epoch), shown, next)).0;
            assert_eq!(found, outcome, "{shown} for {next}");
        }
    }

    #[test]
    fn secrets_that_were_given_out_and_not_shown_are_bounded() {
        let mut fixture = Fixture::new();
        let claims = 20;
        for claim in 0..claims {
            let (epoch, next) = (u32::from(claim) + 1, 100 + claim);
            let moved = fixture.cluster(claim_from(Some(epoch), 1, next)).0;
            assert_eq!(moved, Outcome::Session { epoch: epoch + 1 });
        }
        let epoch = u32::from(claims) + 1;
        let newest = 100 + claims - 1;
        let kept = limits::SECRETS_GIVEN_MAX as u8;
        let dropped = fixture.clone().cluster(claim_from(Some(epoch), newest - kept, 9)).0;
        assert_eq!(dropped, Outcome::Rejected(Rejection::WrongSecret));
        let oldest = fixture.cluster(claim_from(Some(epoch), newest + 1 - kept, 9)).0;
        assert_eq!(oldest, Outcome::Session { epoch: epoch + 1 });
    }

    #[test]
    fn the_same_claim_twice_moves_once() {
        let mut fixture = Fixture::new();
        fixture.cluster(claim(1, 50));
        assert_eq!(fixture.cluster(claim(1, 50)), (Outcome::Session { epoch: 2 }, vec![]));
        fixture.cluster(Command::DetachSession(DetachSession { session: ONE, epoch: 2 }));
        let late = fixture.cluster(claim(1, 50));
        assert_eq!(late, (Outcome::Rejected(Rejection::StaleEpoch), vec![]));
    }

    #[test]
    fn refusals() {
        let mut fixture = Fixture::empty();
        let (outcome, _) = fixture.cluster(claim(1, 50));
        assert_eq!(outcome, Outcome::Rejected(Rejection::NoSuchSession));
        let mut fixture = Fixture::new();
        fixture.cluster(Command::NodeStarted(NodeStarted {
            node: OTHER,
            incarnation: 2,
            feature_level: FeatureLevel::OLDEST,
        }));
        let (outcome, _) = fixture.cluster(claim(1, 50));
        assert_eq!(outcome, Outcome::Rejected(Rejection::StaleHost));
    }
}
