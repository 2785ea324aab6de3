//! Lets the session table recognize the users of issuers, authorities and ticket backends, whose shares are small.

use super::Machine;
use super::budget::is_upkeep;
use crate::command::{Command, RecordReceipts, SetOrAdd};
use crate::context::Context;
use crate::id::SessionId;
use crate::legacy::fixed_shares;
use crate::limits::ClientClass;
use crate::node::capacity::StateLimit;
use crate::session::record::estimates::Estimates;
use crate::session::table::Allowance;

impl Machine {
    /// Gives the session table what it needs of the present rules for the next command.
    pub(super) fn note_identities(&mut self, command: &Command, context: &Context) {
        if context.rules.resources_are_shared_fairly {
            let allowance = self.allowance_for(command, context);
            self.sessions.set_allowance(allowance);
        } else if self.sessions.is_crowded() && context.rules.identities_have_shares {
            let store = self.configuration.security().store();
            self.sessions.set_shares(Some(fixed_shares(store)));
        }
    }

    /// The figures by which sessions are counted at the present feature level.
    pub(super) fn session_estimates(&self) -> Estimates {
        Estimates::of(self.configuration.rules().sessions_follow_memory)
    }

    /// Whether a session belongs to an end user.
    pub(super) fn is_end_user(&mut self, session: SessionId) -> bool {
        self.class_of(session) == Some(ClientClass::EndUser)
    }

    pub(super) fn class_of(&mut self, session: SessionId) -> Option<ClientClass> {
        let security = self.configuration.security();
        self.sessions.get(session).map(|session| {
            let rights = self.rights.of_roles(security, session.roles());
            rights.entitlement(security.store(), session.principal()).class
        })
    }

    fn allowance_for(&mut self, command: &Command, context: &Context) -> Option<Allowance> {
        let room_bytes = context.state_limit.map_or(u64::MAX, |limit| {
            limit.topics_bytes().saturating_sub(self.topics_bytes()).max(limit.reserve_bytes())
        });
        let new_roles: Vec<String>;
        let (principal, roles) = match command {
            Command::Reauthenticate(login)
                if self.sessions.get(login.session)?.principal() != login.principal =>
            {
                new_roles = login.roles.iter().cloned().collect();
                (login.principal.as_str(), new_roles.as_slice())
            }
            Command::OpenSession(open) => (open.principal.as_str(), open.roles.as_slice()),
            Command::RecordReceipts(RecordReceipts(receipts))
                if receipts.copies.is_none() || !context.rules.sessions_follow_memory =>
            {
                return None;
            }
            // The frequent commands take nothing, and a controller's limits do not apply to the sessions that it changes.
            Command::Update(_)
            | Command::SetByPath(_)
            | Command::SetOrAdd(SetOrAdd { specification: None, .. })
            | Command::PublishMessage(_)
            | Command::ControlSessions(_) => return None,
            _ => {
                self.sessions.get(context.origin.session).map(|it| (it.principal(), it.roles()))?
            }
        };
        let security = self.configuration.security();
        let entitlement =
            self.rights.of_roles(security, roles).entitlement(security.store(), principal);
        Some(Allowance {
            class: entitlement.class,
            sessions_max: entitlement.limits.sessions.unwrap_or(u64::MAX),
            bytes_max: entitlement.limits.bytes.unwrap_or(u64::MAX),
            room_bytes,
            reserve_bytes: context.state_limit.map_or(0, StateLimit::reserve_bytes),
            is_opening: matches!(command, Command::OpenSession(_)),
            is_upkeep: is_upkeep(command),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::apply::fixture::{Fixture, ONE, opening, plain, update};
    use crate::command::archive::StoredCommand;
    use crate::command::{ChangeSecurity, Command, DetachSession, OpenSession};
    use crate::id::SessionId;
    use crate::limits::{IDENTITY_DETACHED_SESSIONS_MAX, IDENTITY_SESSIONS_BYTES_MAX};
    use crate::node::feature_level::FeatureLevel;
    use crate::outcome::{Outcome, Rejection};
    use crate::session::record::Usage;
    use crate::session::table::{Bounds, SessionTable};
    use crate::topic::specification::TopicType;

    const RULES: &str = r#"trust issuer "corp" url "https://a" audience "q" roles ["USER"]
set "BACKEND" ticket roles ["USER"]
add principal "shop" hash "$argon2id$x" ["BACKEND"]"#;
    const OPENED: Outcome = Outcome::Session { epoch: 1 };
    const REFUSED: Outcome = Outcome::Rejected(Rejection::TooManySessions);
    /// Each principal, and what happens to its next session when it has used more than half of a limit.
    const CASES: [(&str, Outcome); 3] =
        [("corp:ann", REFUSED), ("shop:ann", REFUSED), ("other:ann", OPENED)];

    fn bounded(all: Usage) -> Fixture {
        let mut fixture = Fixture::of_level(FeatureLevel(7));
        fixture.machine.sessions = SessionTable::bounded(Bounds { all, ..Bounds::default() });
        let expected = fixture.machine.configuration().security().version();
        let (script, sample) = (RULES.to_owned(), ChangeSecurity::sample());
        let change = ChangeSecurity { id: 0, expected, replaces: false, script, ..sample };
        assert_eq!(fixture.cluster(Command::ChangeSecurity(change)).0, Outcome::Done);
        fixture
    }

    fn of(principal: &str, id: u64, seen: u64) -> OpenSession {
        OpenSession { principal: principal.to_owned(), seen, ..opening(SessionId(id)) }
    }

    fn assert_shares(fixture: &mut Fixture, principal: &str, next: &Outcome) {
        let seen = fixture.entry;
        let mut open = |open: OpenSession| fixture.cluster(Command::OpenSession(open)).0;
        assert_eq!(&open(of(principal, 1_000, seen)), next, "{principal}");
        assert_eq!(open(of("corp:bob", 1_001, seen)), OPENED);
        let guest = OpenSession { reconnect_timeout_ms: 0, ..of(principal, 1_002, seen) };
        assert_eq!(open(guest), OPENED);
    }

    /// An update can end the holder of an abandoned lock, whose remainder must not depend on when the node was started.
    #[test]
    fn the_first_update_after_a_snapshot_has_the_reserve_of_remainders() {
        let mut fixture = Fixture::of_writers();
        let topic = fixture.add("a", plain(TopicType::String));
        fixture.machine.sessions.remainders_mut().has_reserve = false;
        fixture.send(ONE, update(topic, "one"));
        assert_eq!(fixture.text(topic).as_deref(), Some("one"));
        assert!(fixture.machine.sessions.remainders_mut().has_reserve);
    }

    #[test]
    fn an_identity_has_few_detached_sessions_once_half_are_taken() {
        let half = IDENTITY_DETACHED_SESSIONS_MAX + 10;
        for (principal, next) in CASES {
            let mut fixture = bounded(Usage { detached: 2 * half, ..Bounds::default().all });
            let seen = fixture.entry;
            let commands = (1..=half as u64 + 1).flat_map(|id| {
                let detach = DetachSession { session: SessionId(id), epoch: 1 };
                [Command::OpenSession(of(principal, id, seen)), Command::DetachSession(detach)]
            });
            fixture.send_all(SessionId::CLUSTER, commands);
            assert_shares(&mut fixture, principal, &next);
        }
    }

    #[test]
    fn an_identity_has_little_memory_once_half_is_taken() {
        let half = IDENTITY_SESSIONS_BYTES_MAX + 500_000;
        let properties: BTreeMap<String, String> =
            (0..60).map(|key| (format!("k{key}"), "x".repeat(4_000))).collect();
        for (principal, next) in CASES {
            let mut fixture = bounded(Usage { bytes: 2 * half, ..Bounds::default().all });
            while fixture.machine.sessions.usage().bytes <= half {
                let small = of(principal, fixture.entry, fixture.entry);
                let large = OpenSession { properties: properties.clone(), ..small };
                fixture.send_all(SessionId::CLUSTER, [Command::OpenSession(large)]);
            }
            assert_shares(&mut fixture, principal, &next);
        }
    }
}
