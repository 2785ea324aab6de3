//! Give an open session the principal, the roles and the properties of new credentials.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::withdraw::{follow_binding, withdraw};
use crate::command::CommandError;
use crate::command::archive::{Packed, PairV1, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::{self, Choices};
use crate::configuration::Configuration;
use crate::context::{Decision, Effects};
use crate::effect::{Effect, SessionChange};
use crate::id::SessionId;
use crate::outcome::{Outcome, Rejection};
use crate::security::audit::{AuditAct, AuditNote};
use crate::security::store::PRINCIPAL_REMOVED;
use crate::session::profile::ProfileChange;
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// Give an open session the principal, the roles and the properties of new credentials, which its host has checked.
#[derive(Debug, Clone, PartialEq)]
pub struct Reauthenticate {
    pub session: SessionId,
    /// Its epoch: another host may serve it meanwhile.
    pub epoch: u32,
    /// Empty is anonymous.
    pub principal: String,
    /// In place of its roles.
    pub roles: BTreeSet<String>,
    /// In place of its properties of the same keys.
    pub properties: BTreeMap<String, String>,
    /// The newest entry that the host had applied before it checked the credentials.
    pub seen: u64,
}

#[derive(Archive, Serialize)]
struct ReauthenticateV1 {
    session: u64,
    epoch: u32,
    principal: String,
    roles: Vec<String>,
    properties: Vec<PairV1>,
    seen: u64,
}

impl StoredCommand for Reauthenticate {
    fn write(&self) -> Packed {
        let Self { session, epoch, principal, roles, properties, seen } = self.clone();
        let (roles, properties) = (roles.into_iter().collect(), PairV1::of(properties));
        let session = session.0;
        pack(1, &ReauthenticateV1 { session, epoch, principal, roles, properties, seen })
    }

    fn read(_version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let archive: &ArchivedReauthenticateV1 = access(bytes)?;
        let properties = archive.properties.iter();
        Ok(Self {
            session: SessionId(archive.session.to_native()),
            epoch: archive.epoch.to_native(),
            principal: archive.principal.to_string(),
            roles: archive.roles.iter().map(ToString::to_string).collect(),
            properties: properties
                .map(|pair| (pair.key.to_string(), pair.value.to_string()))
                .collect(),
            seen: archive.seen.to_native(),
        })
    }

    fn sample() -> Self {
        Self {
            session: samples::SESSION,
            epoch: 1,
            principal: "ann".to_owned(),
            roles: ["CLIENT".to_owned()].into(),
            properties: [("team".to_owned(), "x".to_owned())].into(),
            seen: 0x31,
        }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self {
            session: choices.session(),
            epoch: 1 + u32::from(choices.below(3)),
            principal: choices.text(&["", "ann", "bob"]),
            roles: [choices.text(&["client", "operator"])].into(),
            seen: u64::from(choices.below(3)),
            properties: [(choices.text(&["team", "$ExpiryTime"]), choices.text(&["5", "9"]))]
                .into(),
        }
    }
}

impl InternalRules for Reauthenticate {
    fn audit_note(&self, sessions: &SessionTable) -> Option<AuditNote> {
        let text = format!("session {} again", self.session);
        let note = AuditNote::of(sessions.get(self.session)?, AuditAct::LogIn, text);
        Some(AuditNote { principal: self.principal.clone(), ..note })
    }

    fn describe(&self, _: &TopicTree) -> String {
        format!("session {} shows new credentials", self.session)
    }
}

impl Reauthenticate {
    pub(crate) fn apply(
        &self,
        topics: &TopicTree,
        sessions: &mut SessionTable,
        configuration: &Configuration,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let session = sessions.get(self.session).ok_or(Rejection::NoSuchSession)?;
        if session.epoch() != self.epoch {
            return Err(Rejection::StaleEpoch);
        }
        if session.client().is_some() && session.principal() != self.principal {
            // The identifier belongs to the principal.
            return Err(Rejection::ClientIdTaken);
        }
        if configuration.security().has_changed_since(self.seen, &self.principal) {
            // Its password may have been revoked after it was checked.
            return Err(Rejection::ConfigurationConflict);
        }
        let before = session.profile().clone();
        let roles: Vec<String> = self.roles.iter().cloned().collect();
        let lists = configuration.security().store().list_properties();
        let profile =
            before.reauthenticated(self.principal.clone(), roles, &self.properties, &lists);
        // The session now belongs to whoever has shown these credentials.
        let remove = [PRINCIPAL_REMOVED.to_owned()].into();
        let unmarked = profile.changed(&ProfileChange { remove, ..ProfileChange::default() });
        let profile = unmarked.unwrap_or(profile);
        if *before == profile {
            return Ok(Outcome::Done);
        }
        profile.check_limits(&lists, |_| true)?;
        sessions.reauthenticate(self.session, profile)?;
        follow_binding(self.session, &before, sessions, configuration);
        withdraw(&[self.session].into(), topics, sessions, configuration, effects);
        if let Some(session) = sessions.get(self.session) {
            effects.push(Effect::of_session(session, SessionChange::Changed { before }));
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixture::{Fixture, ONE, session_changes};
    use crate::command::Command;
    use crate::limits;
    use crate::session::profile::{EXPIRY_TIME, GRANTED, granted};

    fn shown(principal: &str, properties: &[(&str, &str)]) -> Reauthenticate {
        let properties =
            properties.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        Reauthenticate {
            session: ONE,
            principal: principal.to_owned(),
            properties: properties.collect(),
            ..Reauthenticate::sample()
        }
    }

    #[test]
    fn what_the_former_credentials_gave_is_taken_away() {
        let mut fixture = Fixture::new();
        let show = |fixture: &mut Fixture, principal, given: &[(&str, &str)]| {
            let Reauthenticate { properties, .. } = shown(principal, given);
            let shown = Reauthenticate { properties: granted(properties), ..shown(principal, &[]) };
            assert_eq!(fixture.cluster(Command::Reauthenticate(shown)).0, Outcome::Done);
            fixture.machine.session(ONE).unwrap().properties().to_map()
        };
        let own = show(&mut fixture, "ann", &[]);
        let given = show(&mut fixture, "boss", &[("Team", "gold"), ("Floor", "5")]);
        assert_eq!((&*given["Team"], &*given[GRANTED]), ("gold", "Floor Team"));
        let given = show(&mut fixture, "eve", &[("Floor", "6"), (EXPIRY_TIME, "50")]);
        assert_eq!((given.get("Team"), &*given["Floor"]), (None, "6"));
        assert_eq!(show(&mut fixture, "ann", &[]), own);
    }

    #[test]
    fn a_session_changes_its_principal_and_until_when_it_is_valid() {
        let mut fixture = Fixture::new();
        let version = fixture.machine.session(ONE).unwrap().role_version();
        let (outcome, effects) =
            fixture.cluster(Command::Reauthenticate(shown("eve", &[(EXPIRY_TIME, "50")])));
        assert_eq!((outcome, session_changes(&effects).len()), (Outcome::Done, 1));
        let sessions = fixture.machine.sessions();
        let session = sessions.get(ONE).unwrap();
        assert_eq!((session.principal(), session.roles()), ("eve", &["CLIENT".to_owned()][..]));
        assert_eq!(session.properties().get("$Principal"), Some("eve"));
        assert_ne!(session.role_version(), version, "what was checked before is void");
        assert_eq!((sessions.usage_of("eve").sessions, sessions.check()), (1, Ok(())));
        let expired = |at_ms| fixture.machine.sessions().with_expired_credentials(at_ms).count();
        assert_eq!((expired(49), expired(50)), (0, 1));
        // Later credentials may be valid for ever.
        fixture.cluster(Command::Reauthenticate(shown("eve", &[])));
        let sessions = fixture.machine.sessions();
        assert_eq!(
            (sessions.with_expired_credentials(u64::MAX).count(), sessions.check()),
            (0, Ok(()))
        );
        assert_eq!(sessions.recomputed_hash(), sessions.hash());
        // The same once more changes nothing.
        let (outcome, effects) = fixture.cluster(Command::Reauthenticate(shown("eve", &[])));
        assert_eq!((outcome, effects.len()), (Outcome::Done, 0));
    }

    #[test]
    fn refusals_leave_the_session_as_it_was() {
        let mut fixture = Fixture::new();
        let hash = fixture.machine.sessions().hash();
        let stale = Reauthenticate { epoch: 9, ..shown("eve", &[]) };
        let absent = Reauthenticate { session: SessionId(99), ..shown("eve", &[]) };
        let long = "x".repeat(limits::PROPERTY_BYTES_MAX);
        for (command, reason) in [
            (stale, Rejection::StaleEpoch),
            (absent, Rejection::NoSuchSession),
            (shown("eve", &[("k", &long)]), Rejection::TooMany),
        ] {
            let (outcome, _) = fixture.cluster(Command::Reauthenticate(command));
            assert_eq!(outcome, Outcome::Rejected(reason));
        }
        assert_eq!(fixture.machine.sessions().hash(), hash);
    }
}
