//! Open a session. A command of the cluster, so idempotent by its content.

use std::collections::BTreeMap;

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::takeover::replace_former;
use crate::command::CommandError;
use crate::command::archive::{Packed, PairV1, StoredCommand, access, pack};
use crate::command::rules::InternalRules;
use crate::command::samples::{self, Choices};
use crate::configuration::Configuration;
use crate::context::{Context, Decision, Effects};
use crate::effect::{Effect, SessionChange};
use crate::id::{Index, NodeId, SessionId};
use crate::outcome::{Outcome, Rejection};
use crate::security::audit::{AuditAct, AuditNote};
use crate::session::profile::{CLIENT_ADDRESS, CLIENT_ID, Profile};
use crate::session::record::estimates::Estimates;
use crate::session::record::{Host, Session};
use crate::session::table::SessionTable;
use crate::topic::tree::TopicTree;

/// Open a session. Proposed by its host under [`SessionId::CLUSTER`]; idempotent by content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenSession {
    /// Drawn by the host; 63 random bits, never zero.
    pub session: SessionId,
    /// Hash of the secret that resumes it.
    pub secret_hash: [u8; 32],
    /// Empty is anonymous.
    pub principal: String,
    /// Sorted, without doubles.
    pub roles: Vec<String>,
    /// Fixed (`$…`) and user properties.
    pub properties: BTreeMap<String, String>,
    /// How long it outlives its connection, in log time.
    pub reconnect_timeout_ms: u64,
    /// The node that serves it.
    pub host: NodeId,
    /// Of that node.
    pub incarnation: u64,
    /// The newest entry that the node had applied when the client asked; zero for a client without an identifier. The
    /// session ends none that was opened since: its client may have given up and asked another node.
    pub seen: u64,
}

#[derive(Archive, Serialize)]
struct OpenSessionV1 {
    session: u64,
    secret_hash: [u8; 32],
    principal: String,
    roles: Vec<String>,
    properties: Vec<PairV1>,
    reconnect_timeout_ms: u64,
    host: u64,
    incarnation: u64,
}

#[derive(Archive, Serialize)]
struct OpenSessionV2 {
    open: OpenSessionV1,
    seen: u64,
}

impl StoredCommand for OpenSession {
    const VERSION: u16 = 2;

    fn write(&self) -> Packed {
        let archive = OpenSessionV1 {
            session: self.session.0,
            secret_hash: self.secret_hash,
            principal: self.principal.clone(),
            roles: self.roles.clone(),
            properties: PairV1::of(self.properties.clone()),
            reconnect_timeout_ms: self.reconnect_timeout_ms,
            host: self.host.0,
            incarnation: self.incarnation,
        };
        match self.seen {
            0 => pack(1, &archive),
            seen => pack(2, &OpenSessionV2 { open: archive, seen }),
        }
    }

    fn read(version: u16, bytes: &Bytes) -> Result<Self, CommandError> {
        let (archive, seen): (&ArchivedOpenSessionV1, u64) = match version {
            1 => (access(bytes)?, 0),
            _ => {
                let archive: &ArchivedOpenSessionV2 = access(bytes)?;
                (&archive.open, archive.seen.to_native())
            }
        };
        let properties = archive.properties.iter();
        Ok(Self {
            session: SessionId(archive.session.to_native()),
            secret_hash: archive.secret_hash,
            principal: archive.principal.to_string(),
            roles: archive.roles.iter().map(ToString::to_string).collect(),
            properties: properties
                .map(|pair| (pair.key.to_string(), pair.value.to_string()))
                .collect(),
            reconnect_timeout_ms: archive.reconnect_timeout_ms.to_native(),
            host: NodeId(archive.host.to_native()),
            incarnation: archive.incarnation.to_native(),
            seen,
        })
    }

    fn sample() -> Self {
        let properties = [("$Country", "CH"), ("team", "x")];
        Self {
            session: samples::SESSION,
            secret_hash: [0x5e; 32],
            principal: "ann".to_owned(),
            roles: vec!["client".to_owned(), "operator".to_owned()],
            properties: properties.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            reconnect_timeout_ms: 60_000,
            host: samples::NODE,
            incarnation: 3,
            seen: 0,
        }
    }

    fn draw(choices: &mut Choices<'_>, _sender: SessionId) -> Self {
        Self {
            session: choices.session(),
            secret_hash: choices.secret(),
            principal: choices.text(&["", "ann", "bob"]),
            roles: vec![choices.text(&["client", "operator", "TOPIC_CONTROL"])],
            properties: match choices.below(3) {
                0 => [(CLIENT_ID.to_owned(), choices.text(&["a", "b"]))].into(),
                _ => [("$Transport".to_owned(), choices.text(&["OTHER"]))].into(),
            },
            reconnect_timeout_ms: u64::from(choices.below(4)) * 300,
            host: choices.node(),
            incarnation: u64::from(choices.below(3)),
            seen: u64::from(choices.below(2)) * 1_000,
        }
    }
}

impl InternalRules for OpenSession {
    fn audit_note(&self, _: &SessionTable) -> Option<AuditNote> {
        Some(AuditNote {
            act: AuditAct::LogIn,
            principal: self.principal.clone(),
            address: self.properties.get(CLIENT_ADDRESS).cloned().unwrap_or_default(),
            text: format!("session {}", self.session),
            count: 1,
        })
    }

    fn describe(&self, _: &TopicTree) -> String {
        "open the session".to_owned()
    }
}

impl OpenSession {
    /// A session without a principal, roles and properties, which ends with its connection.
    #[must_use]
    pub fn plain(session: SessionId, host: NodeId, incarnation: u64) -> Self {
        Self {
            session,
            // No client knows the secret of this hash.
            secret_hash: [0; 32],
            principal: String::new(),
            roles: Vec::new(),
            properties: BTreeMap::new(),
            reconnect_timeout_ms: 0,
            host,
            incarnation,
            seen: 0,
        }
    }

    /// The session that this command opens at the index `opened`.
    fn into_session(self, opened: Index) -> Session {
        let Self { principal, roles, properties, reconnect_timeout_ms, .. } = self;
        let profile = Profile::new(principal, roles, properties, reconnect_timeout_ms, opened);
        let host = Host { node: self.host, incarnation: self.incarnation };
        Session::opened(self.session, profile, self.secret_hash, host)
    }

    pub(crate) fn apply(
        mut self,
        topics: &mut TopicTree,
        sessions: &mut SessionTable,
        configuration: &Configuration,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        if self.session == SessionId::CLUSTER {
            return Err(Rejection::PermissionDenied);
        }
        self.roles.sort();
        self.roles.dedup();
        let seen = self.seen;
        let mut session = self.into_session(context.index);
        session.estimates = Estimates::of(context.rules.sessions_follow_memory);
        session
            .profile()
            .check_limits(&configuration.security().store().list_properties(), |_| true)?;
        if sessions.get(session.id()).is_none() && sessions.wills().get(session.id()).is_some() {
            // An earlier session had the same identifier, and its will is yet to be published.
            return Err(Rejection::SessionExists);
        }
        if sessions.has_ended_unused(session.id(), seen) {
            return Err(Rejection::SessionExists);
        }
        if let Some(known) = sessions.get(session.id()) {
            return if known.was_opened_as(&session) {
                Ok(Outcome::Session { epoch: known.epoch() })
            } else {
                Err(Rejection::SessionExists)
            };
        }
        if session.incarnation() < configuration.run(session.host()).incarnation {
            return Err(Rejection::StaleHost);
        }
        if configuration.rules().opening_detects_changed_credentials
            && configuration.security().has_changed_since(seen, session.principal())
        {
            // Its password or token may have been revoked after it was checked.
            return Err(Rejection::ConfigurationConflict);
        }
        sessions.check_opening(&session).map_err(Rejection::NewSessionExceeds)?;
        if configuration.rules().sessions_have_start_time {
            // After its limits were checked: clients have the same room for properties as before.
            session.set_start_time(context.wall_time_ms);
        }
        sessions.share_roles(&mut session);
        session.set_rights_since(configuration.sight_version());
        replace_former(&session, seen, topics, sessions, context, effects)?;
        let epoch = session.epoch();
        effects.push(Effect::of_session(&session, SessionChange::Opened));
        sessions.insert(session);
        Ok(Outcome::Session { epoch })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::apply::detach_session::detach;
    use crate::apply::fixture::{ONE, opening};
    use crate::id::{Index, Origin};
    use crate::legacy::Rules;
    use crate::limits;
    use crate::node::feature_level::FeatureLevel;
    use crate::selector::{SelectionsError, Selector};
    use crate::session::record::Usage;
    use crate::session::state::{SessionInput, Transition};
    use crate::session::table::Bounds;

    /// Each table has room for two sessions of one principal and for three of all.
    #[test]
    fn what_sessions_take_up_is_bounded_for_one_principal_and_for_all() {
        let context = Context {
            index: Index::new(1, 0),
            origin: Origin::default(),
            log_time_ms: 0,
            wall_time_ms: 0,
            rules: Rules::of(FeatureLevel::NEWEST),
            state_limit: None,
            work: crate::work::Work::UNLIMITED,
            converts: true,
        };
        let properties = BTreeMap::from([("k".to_owned(), "x".repeat(4_000))]);
        let of = |principal: &str, id: u64| {
            let (principal, properties) = (principal.to_owned(), properties.clone());
            OpenSession { principal, properties, ..opening(SessionId(id)) }
        };
        let each = of("ann", 1).into_session(context.index).usage().bytes;
        assert!((4_000..8_000).contains(&each), "{each}");
        let most = usize::MAX;
        let any = Usage {
            sessions: most,
            detached: most,
            bytes: most,
            answers_bytes: most,
            unprefixed: most,
        };
        let detached = |detached| Usage { detached, ..any };
        let bytes = |count| Usage { bytes: count * each + each / 2, ..any };
        for (bounds, detaches) in [
            (Bounds { principal: detached(2), all: detached(3), are_lifted: false }, true),
            (Bounds { principal: bytes(2), all: bytes(3), are_lifted: false }, false),
        ] {
            let (mut sessions, mut events) = (SessionTable::bounded(bounds), Vec::new());
            let mut topics = TopicTree::default();
            let mut open = |principal: &str, id: u64| {
                let mut effects = Effects::new(&mut events, &context);
                let of = of(principal, id);
                let configuration = Configuration::default();
                let opened =
                    of.apply(&mut topics, &mut sessions, &configuration, &context, &mut effects);
                if detaches && opened.is_ok() {
                    detach(&mut sessions, &context, &mut effects, SessionId(id));
                }
                opened
            };
            let (done, full) = (Ok(Outcome::Session { epoch: 1 }), Err(Rejection::TooManySessions));
            for (principal, id, expected) in [
                ("ann", 1, &done),
                ("ann", 2, &done),
                ("ann", 3, &full),
                ("bob", 4, &done),
                ("bob", 5, &full),
                ("eve", 6, &full),
            ] {
                assert_eq!(&open(principal, id), expected, "{principal} {id} {bounds:?}");
            }
            // One that ends makes room for one of any.
            let ended = sessions.transition(SessionId(1), SessionInput::Close);
            assert_eq!(ended, Transition::Ended);
            let mut effects = Effects::new(&mut events, &context);
            let again = of("eve", 7);
            let configuration = Configuration::default();
            assert_eq!(
                again.apply(&mut topics, &mut sessions, &configuration, &context, &mut effects),
                done
            );
        }
    }

    /// As after the loss of a node: its sessions are detached and keep all their answers.
    #[test]
    fn answers_of_detached_sessions_do_not_prevent_selecting() {
        let answers_bytes = 10_000;
        let principal = Usage { answers_bytes, ..Bounds::default().principal };
        let mut sessions = SessionTable::bounded(Bounds { principal, ..Bounds::default() });
        let (mut events, index) = (Vec::new(), Index::new(1, 0));
        let mut topics = TopicTree::default();
        let context = Context {
            index,
            origin: Origin::default(),
            log_time_ms: 0,
            wall_time_ms: 0,
            rules: Rules::of(FeatureLevel::NEWEST),
            state_limit: None,
            work: crate::work::Work::UNLIMITED,
            converts: true,
        };
        let mut open = |sessions: &mut SessionTable, id, reconnect_timeout_ms| {
            let mut effects = Effects::new(&mut events, &context);
            let principal = "ann".to_owned();
            let open = OpenSession { principal, reconnect_timeout_ms, ..opening(SessionId(id)) };
            open.apply(&mut topics, sessions, &Configuration::default(), &context, &mut effects)
        };
        let done = Ok(Outcome::Session { epoch: 1 });
        assert_eq!(open(&mut sessions, 1, 60_000), done);
        assert_eq!(open(&mut sessions, 2, 60_000), done);
        for _ in 0..1_000 {
            sessions.answer(SessionId(1), index, &Outcome::Done, 0);
        }
        let before = sessions.usage();
        detach(&mut sessions, &context, &mut Effects::new(&mut Vec::new(), &context), SessionId(1));
        let after = sessions.usage();
        assert!(after.answers_bytes > answers_bytes, "{after:?}");
        assert_eq!(after.bytes, before.bytes);
        assert_eq!(open(&mut sessions, 3, 60_000), Err(Rejection::TooManySessions));
        assert_eq!(open(&mut sessions, 4, 0), done);
        for id in [2, 4] {
            let selector = Selector::parse(">a").unwrap();
            assert!(
                sessions
                    .select(SessionId(id), "", true, selector, &mut context.work())
                    .unwrap()
                    .is_some()
            );
        }
        sessions.check().unwrap();
    }

    #[test]
    fn a_small_session_that_ends_with_its_connection_finds_room_beside_all_others() {
        let open = |id: u64, reconnect_timeout_ms, bytes| {
            let properties = BTreeMap::from([("k".to_owned(), "x".repeat(bytes))]);
            let open = OpenSession { reconnect_timeout_ms, properties, ..opening(SessionId(id)) };
            open.into_session(Index::new(1, 0))
        };
        let all = Usage { bytes: 800_000, ..Bounds::default().all };
        let mut sessions = SessionTable::bounded(Bounds { all, ..Bounds::default() });
        let lasting = (1..).map(|id| open(id, 60_000, 4_000));
        for session in lasting {
            if sessions.check_opening(&session).is_err() {
                break;
            }
            sessions.insert(session);
        }
        assert!((690_000..=700_000).contains(&sessions.usage().bytes), "{:?}", sessions.usage());
        assert!(sessions.check_opening(&open(1_000, 0, limits::SMALL_SESSION_BYTES_MAX)).is_err());
        let guest = open(1_000, 0, 100);
        assert!(sessions.check_opening(&guest).is_ok());
        sessions.insert(guest);
        let mut select = |id, at: usize| {
            let selector = Selector::parse(&format!(">{at}")).unwrap();
            sessions
                .select(SessionId(id), "", true, selector, &mut { crate::work::Work::UNLIMITED })
        };
        let refused = (0..1_000).find_map(|at| select(1, at).err());
        assert!(
            matches!(refused, Some(SelectionsError::Exceeds(it)) if it.limit == limits::Limit::FixedSessions)
        );
        for at in 0..10 {
            assert!(select(1_000, at).unwrap().is_some());
        }
        let refused = (10..1_000).find_map(|at| select(1_000, at).err());
        assert!(
            matches!(refused, Some(SelectionsError::Exceeds(it)) if it.limit == limits::Limit::FixedSessions),
            "it is small no more"
        );
    }

    #[test]
    fn selections_have_the_room_that_sessions_leave() {
        let mut sessions = SessionTable::default();
        sessions.insert(opening(ONE).into_session(Index::new(1, 0)));
        let most = Usage { bytes: sessions.usage().bytes + 10_000, ..Bounds::default().all };
        for bounds in [
            Bounds { all: most, ..Bounds::default() },
            Bounds { principal: most, ..Bounds::default() },
        ] {
            let mut sessions = SessionTable::bounded(bounds);
            sessions.insert(opening(ONE).into_session(Index::new(1, 0)));
            let mut select = |select: bool, selector: &str| {
                sessions.select(ONE, "", select, Selector::parse(selector).unwrap(), &mut {
                    crate::work::Work::UNLIMITED
                })
            };
            let refused = (0..1_000).find_map(|at| select(true, &format!(">{at}")).err());
            assert!(
                matches!(refused, Some(SelectionsError::Exceeds(it)) if it.limit == limits::Limit::FixedSessions)
            );
            assert!(select(false, "?.*//").unwrap().is_some(), "what only shrinks is taken");
            assert!(select(true, ">a").unwrap().is_some());
        }
    }
}
