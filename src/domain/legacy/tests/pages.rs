//! Changes of the rules that reach more sessions than one command can. The tests count events, commands and sessions.

use std::collections::BTreeSet;

use super::sessions::acquire;
use super::wills::{has_will, set_will, will};
use crate::apply::fixture::{Fixture, NODE, path, plain, set, string, update};
use crate::command::archive::StoredCommand;
use crate::command::entry::{Payload, Proposal};
use crate::command::{
    Command, ControlSessions, DetachSession, FollowRules, MoveSession, OpenSession, PublishWill,
    PutBranchMapping, Reauthenticate, RevocationChange, RevokeLogins, SessionControl, Subscribe,
};
use crate::effect::{Effect, SessionChange};
use crate::id::{Index, Origin, SessionId};
use crate::machine::{Machine, invariants};
use crate::outcome::{Outcome, Rejection};
use crate::removal::RemovalPolicy;
use crate::removal::pass::{Facts, Visits, hold};
use crate::session::messaging::SubscriptionOptions;
use crate::session::profile::{EXPIRY_TIME, ProfileChange};
use crate::session::record::{Host, Session};
use crate::session::table::PENDING_CHANGES_MAX;
use crate::session::table::backlog::consequences::Consequences;
use crate::topic::specification::TopicType;
use crate::topic::tree::removals::RemovalRecord;

/// More sessions than the first page changes or ends.
const FLEET: u64 = 4_000;
/// The session of the fleet that is reached last.
const LAST: SessionId = SessionId(100 + FLEET - 1);
const RULES: &str = r#"set "OLD" default path permissions [READ_TOPIC UPDATE_TOPIC]
add principal "fleet" hash "$argon2id$x" ["OLD"]"#;
const NEW_ROLE: &str = r#"assign roles "fleet" ["NEW"]"#;
/// Gives the fleet another role, and moves the permission to read to it.
const REPLACEMENT: &str = r#"set "NEW" default path permissions [READ_TOPIC]
set "OLD" default path permissions []
assign roles "fleet" ["NEW"]"#;
const REMOVAL: &str = r#"remove principal "fleet""#;

/// Returns the number of pending changes after a fleet has got another role.
pub(super) fn sessions_follow_in_pages(fixture: &mut Fixture) -> usize {
    fixture.run_script(RULES);
    fixture.open_fleet(FLEET, |_| "fleet".to_owned());
    fixture.run_script(NEW_ROLE);
    fixture.pending()
}

impl Fixture {
    fn of_fleet() -> Self {
        let mut fixture = Self::new();
        fixture.add("a", plain(TopicType::String));
        fixture.run_script(RULES);
        fixture.open_fleet(FLEET, |_| "fleet".to_owned());
        fixture
    }

    fn open_fleet(&mut self, count: u64, principal: impl Fn(u64) -> String) {
        let open = |id| Command::OpenSession(self.login(SessionId(id), &principal(id), &["OLD"]));
        self.send_all(SessionId::CLUSTER, Vec::from_iter((100..100 + count).map(open)));
    }

    fn detach_fleet(&mut self, count: u64) {
        let detach =
            |id| Command::DetachSession(DetachSession { session: SessionId(id), epoch: 1 });
        self.send_all(SessionId::CLUSTER, (100..100 + count).map(detach));
    }

    /// Subscribes the last session to the topic `a`, with a queue.
    fn subscribe_last(&mut self, is_shared: bool) {
        let options = SubscriptionOptions { is_queued: true, is_shared, of_front: 0 };
        let subscribe = Subscribe {
            name: "g".to_owned(),
            wanted: Some((">a".to_owned(), options)),
            keeps_ended: false,
            unprefixed_max: None,
            limits: None,
        };
        let role_version = self.machine.authority(self.machine.session(LAST).unwrap());
        let origin = Origin { role_version, ..self.origin(LAST) };
        let (answered, _) = self.propose(origin, Command::Subscribe(subscribe).encode());
        assert_eq!(answered.outcome, Outcome::Done);
    }

    fn late_role(&self, script: &str) -> Option<String> {
        let Command::ChangeSecurity(change) = self.script(script) else { panic!("not a script") };
        self.machine.role_given_too_late(change)
    }

    fn pending(&self) -> usize {
        self.machine.sessions().pending_changes()
    }

    fn roles_of(&self, session: SessionId) -> Vec<String> {
        self.machine.session(session).unwrap().roles().to_vec()
    }

    fn count_with(&self, roles: &[&str]) -> u64 {
        self.machine.sessions().iter().filter(|it| it.roles() == roles).count() as u64
    }

    fn next_page(&mut self) -> Vec<Effect> {
        self.cluster(Command::FollowRules(FollowRules::default())).1
    }

    /// Returns the effects of each remaining page.
    fn finish(&mut self) -> Vec<Vec<Effect>> {
        std::iter::from_fn(|| (self.pending() > 0).then(|| self.next_page())).collect()
    }

    /// Applies a command of the cluster without the checks that visit all sessions.
    fn apply_quickly(&mut self, command: &Command) -> Outcome {
        self.entry += 1;
        let proposals = vec![Proposal { origin: Origin::default(), command: command.encode() }];
        let payload = Payload { proposals, ..Payload::default() };
        self.machine.apply(self.entry, &payload).outcomes.remove(0).outcome
    }
}

fn sessions_in(effects: &[Effect]) -> impl Iterator<Item = SessionId> {
    effects.iter().filter_map(|effect| match effect {
        Effect::Session(changed) => Some(changed.session),
        _ => None,
    })
}

#[test]
fn connected_sessions_come_first_and_each_session_changes_once() {
    let mut fixture = Fixture::of_fleet();
    fixture.detach_fleet(FLEET - 500);
    let first = fixture.cluster(fixture.script(NEW_ROLE)).1;
    assert!(fixture.machine.sessions().have_connected_followed(Index::new(fixture.entry, 0)));
    assert_eq!(fixture.roles_of(LAST), ["NEW"]);
    let pages: Vec<_> = [first].into_iter().chain(fixture.finish()).collect();
    assert!(pages.len() > 2 && pages.iter().all(|it| it.len() < 2_000));
    let changed: Vec<_> = pages.iter().flat_map(|it| sessions_in(it)).collect();
    assert_eq!([changed.len(), BTreeSet::from_iter(&changed).len()], [FLEET as usize; 2]);
    assert_eq!(fixture.count_with(&["NEW"]), FLEET);
}

#[test]
fn a_change_has_not_reached_the_connected_sessions_while_one_is_behind() {
    let mut fixture = Fixture::of_fleet();
    fixture.run_script(NEW_ROLE);
    let index = Index::new(fixture.entry, 0);
    while fixture.count_with(&["OLD"]) > 0 {
        assert!(!fixture.machine.sessions().have_connected_followed(index));
        assert!(fixture.machine.sessions().have_connected_followed(Index(index.0 - 1)));
        fixture.next_page();
    }
    fixture.finish();
    assert!(fixture.machine.sessions().have_connected_followed(index));
}

#[test]
fn a_session_that_is_behind_cannot_write_with_its_former_role() {
    let mut fixture = Fixture::of_fleet();
    let topic = fixture.machine.topic_at(&path("a")).unwrap().info().id;
    fixture.run_script(NEW_ROLE);
    assert_eq!(fixture.roles_of(LAST), ["OLD"]);
    let role_version = fixture.machine.authority(fixture.machine.session(LAST).unwrap());
    let origin = Origin { role_version, ..fixture.origin(LAST) };
    let proposals = vec![Proposal { origin, command: update(topic, "x").encode() }];
    let applied =
        fixture.machine.apply(fixture.entry + 1, &Payload { proposals, ..Payload::default() });
    assert_eq!(applied.outcomes[0].outcome, Outcome::Rejected(Rejection::StaleRoles));
    assert_eq!((applied.events.len(), fixture.text(topic)), (1, None));
    assert_eq!(fixture.roles_of(LAST), ["NEW"]);
}

#[test]
fn the_will_of_a_session_that_is_behind_needs_the_new_rights() {
    for has_expired in [false, true] {
        let mut fixture = Fixture::of_fleet();
        let topic = fixture.machine.topic_at(&path("a")).unwrap().info().id;
        fixture.must(LAST, set_will(will()));
        fixture.detach_fleet(FLEET);
        fixture.run_script(NEW_ROLE);
        assert!(has_will(&fixture, LAST));
        if has_expired {
            fixture.expire(LAST);
        }
        fixture.cluster(Command::PublishWill(PublishWill { session: LAST, will: will() }));
        assert_eq!((has_will(&fixture, LAST), fixture.text(topic)), (false, None));
    }
}

#[test]
fn a_new_principal_of_the_same_name_cannot_resume_a_session_and_keeps_its_own() {
    let mut fixture = Fixture::of_fleet();
    fixture.detach_fleet(FLEET);
    fixture.run_script(REMOVAL);
    fixture.run_script(RULES);
    let newer = SessionId(LAST.0 + 1);
    fixture.log_in(newer, "fleet", &["OLD"]);
    let (sessions, host) = (fixture.machine.sessions(), Host { node: NODE, incarnation: 1 });
    let former = sessions.get(LAST).unwrap();
    assert_eq!(sessions.receiving_profile(former), None);
    let claim = Command::MoveSession(MoveSession::without_secret(former, [9; 32], host));
    assert_eq!(fixture.apply_quickly(&claim), Outcome::Rejected(Rejection::NoSuchSession));
    fixture.finish();
    let left = fixture.machine.sessions().iter().filter(|it| it.principal() == "fleet");
    assert_eq!(Vec::from_iter(left.map(Session::id)), [newer]);
}

#[test]
fn messages_for_a_disconnected_session_follow_the_new_roles_at_once() {
    let mut fixture = Fixture::of_fleet();
    fixture.detach_fleet(FLEET);
    fixture.run_script(NEW_ROLE);
    let sessions = fixture.machine.sessions();
    let receiving = sessions.receiving_profile(sessions.get(LAST).unwrap()).unwrap();
    assert_eq!(fixture.roles_of(LAST), ["OLD"]);
    assert_eq!(receiving.roles[..], ["NEW"]);
}

#[test]
fn a_disconnected_session_has_the_tree_of_its_new_roles_at_once() {
    for (mapped_role, sees_topic) in [("OLD", true), ("NEW", false)] {
        let mut fixture = Fixture::of_fleet();
        let (admin, topic) =
            (SessionId(3), fixture.machine.topic_at(&path("a")).unwrap().info().id);
        fixture.log_in(admin, "admin", &["ADMINISTRATOR"]);
        fixture.subscribe_last(true);
        let rows = vec![(format!("hasRoles '{mapped_role}'"), path("elsewhere"))];
        fixture
            .must(admin, Command::PutBranchMapping(PutBranchMapping { branch: path("a"), rows }));
        fixture.detach_fleet(FLEET);
        fixture.run_script(REPLACEMENT);
        let (_, effects) = fixture.send(admin, update(topic, "x"));
        let [Effect::Value { dealt, .. }] = &effects[..] else { panic!("{effects:?}") };
        assert_eq!(dealt.as_ref().is_some_and(|it| !it.is_empty()), sees_topic);
        let machine = &fixture.machine;
        let tree =
            machine.configuration().tree_of(machine.session(LAST).unwrap(), machine.sessions());
        assert_eq!(tree.is_none(), sees_topic);
        assert_eq!(fixture.roles_of(LAST), ["OLD"]);
    }
}

#[test]
fn removal_policies_judge_sessions_by_their_new_roles_at_once() {
    let mut fixture = Fixture::of_fleet();
    fixture.subscribe_last(false);
    fixture.run_script(REPLACEMENT);
    assert_eq!(fixture.roles_of(LAST), ["OLD"]);
    let text = r#"when subscriptions < 1 for 1s or no session has 'hasRoles "OLD"' for 1s"#;
    let (policy, machine) = (RemovalPolicy::parse(text).unwrap(), &fixture.machine);
    let facts = Facts {
        sessions: machine.sessions(),
        members: machine.configuration().members(),
        wall_time_ms: 0,
        readers: Some(machine.configuration().security()),
    };
    let topic = machine.topic_at(&path("a")).unwrap();
    let record = RemovalRecord {
        added_ms: 0,
        version: topic.version(),
        since_ms: Vec::new(),
        sessions: imbl::OrdSet::new(),
        about_updates: None,
        author: None,
    };
    let visits = &mut Visits::within(machine.command_work());
    assert_eq!(hold(&policy, topic, &record, facts, visits), [false, true]);
}

#[test]
fn a_role_comes_too_late_only_if_a_session_beyond_the_first_page_would_miss_messages() {
    let mut fixture = Fixture::of_fleet();
    let withdrawal = r#"set "OLD" default path permissions []"#;
    let closing = r#"set "OLD" path "a" permissions []"#;
    let no_writing = r#"set "OLD" default path permissions [READ_TOPIC]"#;
    let reads_all = r#"set "NEW" default path permissions [READ_TOPIC]"#;
    let reads_b = r#"set "NEW" path "b" permissions [READ_TOPIC]"#;
    let reads_own = r#"set "NEW" template "own/{$Principal}" permissions [READ_TOPIC]"#;
    for (statements, is_late) in [
        ([reads_all, withdrawal, NEW_ROLE], true),
        ([reads_all, closing, NEW_ROLE], true),
        ([reads_b, withdrawal, NEW_ROLE], true),
        ([reads_own, withdrawal, NEW_ROLE], true),
        ([reads_b, closing, NEW_ROLE], false),
        ([reads_all, no_writing, NEW_ROLE], false),
        ([reads_all, reads_own, NEW_ROLE], true),
        ([reads_all, withdrawal, r#"assign roles "fleet" []"#], false),
        ([reads_all, withdrawal, REMOVAL], false),
    ] {
        let script = statements.join("\n");
        assert_eq!(fixture.late_role(&script).as_deref(), is_late.then_some("NEW"), "{script}");
    }
    fixture.detach_fleet(FLEET - 500);
    assert_eq!(fixture.late_role(REPLACEMENT), None);
}

#[test]
fn a_role_that_an_earlier_change_gives_never_comes_too_late() {
    let mut fixture = Fixture::of_fleet();
    fixture.run_script(r#"assign roles "fleet" ["NEW" "OLD"]"#);
    assert_eq!(fixture.roles_of(LAST), ["OLD"]);
    assert_eq!(fixture.late_role(REPLACEMENT), None);
}

#[test]
fn a_disconnected_session_keeps_a_lock_to_which_its_new_role_entitles_it() {
    let (mut fixture, admin) = (Fixture::new(), SessionId(3));
    let rules = |role: &str| {
        format!(
            r#"trust issuer "app" url "https://id.example" audience "q" roles ["{role}"]
set "OLD" default path permissions []
set "{role}" default path permissions [UPDATE_TOPIC MODIFY_TOPIC ACQUIRE_LOCK]"#
        )
    };
    fixture.add("a", plain(TopicType::String));
    fixture.run_script(&rules("OLD"));
    fixture.open_fleet(FLEET, |id| format!("app:{id}"));
    fixture.log_in(admin, "admin", &["ADMINISTRATOR"]);
    fixture.must(LAST, acquire("writer:a"));
    fixture.detach_fleet(FLEET);
    fixture.run_script(&rules("NEW"));
    assert_eq!(fixture.attempt(admin, set("a", string("x"))), Some(Rejection::ExclusiveWriter));
    assert_eq!(fixture.roles_of(LAST), ["OLD"]);
}

#[test]
fn a_pending_change_does_not_undo_what_a_controller_or_a_login_does_later() {
    let mut fixture = Fixture::of_fleet();
    let other = SessionId(LAST.0 - 1);
    fixture.log_in(SessionId(3), "admin", &["ADMINISTRATOR"]);
    fixture.run_script(NEW_ROLE);
    let change = ProfileChange { add_roles: ["OLD".to_owned()].into(), ..ProfileChange::default() };
    let control =
        ControlSessions { sessions: [LAST].into(), control: SessionControl::Change(change) };
    let (_, effects) = fixture.send(SessionId(3), Command::ControlSessions(control));
    assert_eq!(Vec::from_iter(sessions_in(&effects)), [LAST; 2]);
    let login = Reauthenticate {
        session: other,
        epoch: 1,
        principal: "fleet".to_owned(),
        roles: ["OLD".to_owned()].into(),
        seen: fixture.entry,
        ..Reauthenticate::sample()
    };
    fixture.must(SessionId::CLUSTER, Command::Reauthenticate(login));
    fixture.finish();
    assert_eq!(fixture.roles_of(LAST), ["NEW", "OLD"]);
    assert_eq!(fixture.roles_of(other), ["OLD"]);
}

#[test]
fn overlapping_changes_apply_in_their_order_and_survive_a_snapshot() {
    let mut fixture = Fixture::of_fleet();
    fixture.detach_fleet(FLEET - 1_500);
    fixture.run_script(NEW_ROLE);
    fixture.run_script(r#"assign roles "fleet" ["NEW" "MORE"]"#);
    fixture.log_in(SessionId(50), "fleet", &["MORE", "NEW"]);
    fixture.run_script(r#"assign roles "fleet" ["MORE" "OLD"]"#);
    assert!(fixture.pending() > 1);
    while fixture.pending() > 0 {
        let machine = Machine::from_records(fixture.machine.to_records()).unwrap();
        let mut restored = Fixture { machine, ..fixture.clone() };
        assert_eq!(restored.next_page(), fixture.next_page());
        assert_eq!(restored.machine.hash(), fixture.machine.hash());
    }
    assert_eq!(fixture.count_with(&["MORE", "OLD"]), FLEET + 1);
}

#[test]
fn the_consequences_for_the_users_of_an_issuer_are_stored_once() {
    let mut fixture = Fixture::new();
    fixture.run_script(r#"trust issuer "app" url "https://id.example" audience "q" roles ["OLD"]"#);
    fixture.open_fleet(FLEET, |id| format!("app:{id}"));
    fixture.detach_fleet(FLEET);
    fixture.log_in(SessionId(3), "apple:1", &[]);
    fixture.run_script(r#"remove issuer "app""#);
    let stored: usize = fixture.machine.sessions().stored_backlog().map(|it| it.len()).sum();
    assert!((1..200).contains(&stored), "{stored}");
    fixture.finish();
    assert_eq!(fixture.machine.sessions().len(), 3);
}

#[test]
fn a_revocation_and_a_withdrawn_token_end_a_fleet_in_pages() {
    let hash = "a".repeat(64);
    for is_revocation in [true, false] {
        let mut fixture = Fixture::new();
        fixture
            .run_script(&format!("{RULES}\nadd token \"{hash}\" for \"fleet\" until \"9000000\""));
        let open = |id| {
            let properties = [(EXPIRY_TIME.to_owned(), "9000000".to_owned())].into();
            Command::OpenSession(OpenSession {
                properties,
                ..fixture.login(SessionId(id), "fleet", &[])
            })
        };
        let openings = Vec::from_iter((100..100 + FLEET).map(open));
        fixture.send_all(SessionId::CLUSTER, openings);
        let (principal, change) = ("fleet".to_owned(), RevocationChange::Revoke);
        let revoke = RevokeLogins { principal, change, asked_by: None, ..RevokeLogins::sample() };
        let command = match is_revocation {
            true => Command::RevokeLogins(revoke),
            false => fixture.script(&format!("remove token \"{hash}\"")),
        };
        fixture.must(SessionId::CLUSTER, command);
        let is_closed = |effect: &Effect| matches!(effect, Effect::Session(it) if matches!(it.change, SessionChange::Closed(_)));
        assert!(fixture.finish().concat().iter().any(is_closed));
        assert_eq!(fixture.machine.sessions().len(), 2);
    }
}

#[test]
fn a_change_of_permissions_visits_no_disconnected_session_without_a_will_or_lock() {
    let mut fixture = Fixture::new();
    fixture.run_script(RULES);
    fixture.open_fleet(3 * FLEET, |_| "fleet".to_owned());
    fixture.must(LAST, set_will(will()));
    fixture.detach_fleet(3 * FLEET);
    fixture.run_script(r#"set "OLD" default path permissions [READ_TOPIC]"#);
    assert_eq!((fixture.pending(), has_will(&fixture, LAST)), (0, false));
}

#[test]
fn a_full_backlog_refuses_only_the_changes_that_add_to_it() {
    let mut fixture = Fixture::of_fleet();
    let index = Index::new(fixture.entry, u16::MAX);
    for _ in 0..PENDING_CHANGES_MAX {
        fixture.machine.sessions_mut().defer(index, Consequences::default(), &[]);
    }
    let version = fixture.machine.configuration().security().version();
    assert_eq!(
        fixture.apply_quickly(&fixture.script(REMOVAL)),
        Outcome::Rejected(Rejection::Overloaded)
    );
    assert_eq!(fixture.machine.configuration().security().version(), version);
    assert_eq!(invariants::check(&fixture.machine), Ok(()));
    fixture.run_script(r#"add principal "ann" hash "$argon2id$x" []"#);
    fixture.finish();
    fixture.run_script(REMOVAL);
}
