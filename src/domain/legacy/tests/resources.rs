//! Scenarios of members, and of the limits on work, memory and tables.

use super::rights::password;
use super::{ANN, BOB, END_USERS, refusal};
use crate::apply::fixture::{Fixture, NODE, ONE, path, plain, string, with};
use crate::command::entry::{Payload, Proposal};
use crate::command::{
    AddMember, AddTopic, Command, DetachSession, NodeStarted, Select, SetCapacity, SetConsoleToken,
    SetMemberRole, SetTopic,
};
use crate::constraint::Constraint;
use crate::id::{NodeId, Origin, SessionId, TopicId};
use crate::limits::{CONSOLE_LOGINS_MAX, IDENTITY_DETACHED_SESSIONS_MAX, REMOVAL_POLICIES_MAX};
use crate::node::members::MemberRole;
use crate::outcome::Rejection;
use crate::security::store::Token;
use crate::session::record::Usage;
use crate::session::table::{Bounds, SessionTable};
use crate::topic::specification::TopicType;

/// Returns whether a removal that names no session counts as the cluster's own.
pub(super) fn member_changes_name_operator(fixture: &mut Fixture) -> bool {
    let leave = SetMemberRole { node: NODE, role: Some(MemberRole::Leaving), asked_by: None };
    let rules = fixture.machine.configuration().rules();
    assert!(!SetMemberRole { asked_by: Some(ONE), ..leave }.is_unasked_removal(rules));
    leave.is_unasked_removal(rules)
}

/// Returns the number of recorded starts after 20 members have come and gone.
pub(super) fn former_runs_are_forgotten(fixture: &mut Fixture) -> usize {
    let feature_level = fixture.machine.configuration().feature_level();
    for name in (0..20).map(|number| format!("m{number}")) {
        let add = AddMember { name: name.clone(), nonce: 7, replica: true };
        fixture.must(SessionId::CLUSTER, Command::AddMember(add));
        let node = fixture.machine.configuration().members().named(&name).unwrap().0;
        let started = NodeStarted { node, incarnation: 1, feature_level };
        fixture.must(SessionId::CLUSTER, Command::NodeStarted(started));
        set_role(fixture, node, Some(MemberRole::Leaving));
        set_role(fixture, node, None);
    }
    fixture.machine.configuration().runs().count()
}

/// Selects with an expression that has a high price at level 7.
pub(super) fn work_is_limited(fixture: &mut Fixture) -> Option<Rejection> {
    let selector = r"?docs/(?i)[\p{Alpha}_]+-[\p{Alnum}-]+".to_owned();
    fixture.attempt(ONE, Command::Select(Select { scope: String::new(), selector, select: true }))
}

pub(super) use work_is_limited as work_is_paced;

/// A user with more than half of the cluster's detached sessions opens another. Level 6 refuses the rule that makes the
/// user an external identity.
pub(super) fn identities_have_shares(fixture: &mut Fixture) -> Option<Rejection> {
    fixture.cluster(fixture.script(END_USERS));
    let half = IDENTITY_DETACHED_SESSIONS_MAX + 10;
    fill_with_detached(fixture, "app:ann", half + 1, 2 * half);
    fixture.attempt(SessionId::CLUSTER, Command::OpenSession(fixture.login(ANN, "app:ann", &[])))
}

/// A principal opens its first session after another one has taken all places for detached sessions.
pub(super) fn resources_are_shared_fairly(fixture: &mut Fixture) -> Option<Rejection> {
    fill_with_detached(fixture, "ann", 256, 256);
    fixture.attempt(SessionId::CLUSTER, Command::OpenSession(fixture.login(BOB, "bob", &[])))
}

/// A principal that has taken all places for detached sessions opens another.
pub(super) fn sessions_follow_memory(fixture: &mut Fixture) -> Option<Rejection> {
    fill_with_detached(fixture, "ann", 256, 256);
    fixture.attempt(SessionId::CLUSTER, Command::OpenSession(fixture.login(ANN, "ann", &[])))
}

/// A backend adds a topic after an end user has added all that it can.
pub(super) fn backends_have_state_reserve(fixture: &mut Fixture) -> Option<Rejection> {
    limit_state(fixture, 8 << 20);
    fixture.run_script(END_USERS);
    fixture.log_in(ANN, "app:ann", &["USER"]);
    fixture.log_in(BOB, "bob", &["TOPIC_CONTROL"]);
    let put = |number: usize| {
        Command::SetTopic(SetTopic {
            path: path(&number.to_string()),
            specification: Some(plain(TopicType::String)),
            constraint: Constraint::unconstrained(),
            value: string(&"x".repeat(50_000)),
        })
    };
    let of_user = (1..1_000).find_map(|number| attempt_unchecked(fixture, ANN, &put(number)));
    assert_eq!(of_user, Some(Rejection::StateLimit));
    fixture.attempt(BOB, put(0))
}

/// A principal logs in to the console after another one has taken all logins.
pub(super) fn console_logins_have_reserve(fixture: &mut Fixture) -> Option<Rejection> {
    fixture.must(SessionId::CLUSTER, password("a"));
    let tokens = fixture.machine.configuration_mut().console_tokens_mut();
    for number in 0..CONSOLE_LOGINS_MAX {
        tokens.insert(number.to_string(), Token { principal: "bob".into(), until_ms: u64::MAX });
    }
    let login = SetConsoleToken {
        hash: "new".to_owned(),
        principal: "ann".to_owned(),
        address: String::new(),
        until_ms: Some(u64::MAX),
        seen: fixture.entry,
    };
    attempt_unchecked(fixture, SessionId::CLUSTER, &Command::SetConsoleToken(login))
}

/// Adds a topic with a removal policy while the table of policies has its former limit. The other records have no topics,
/// which would take long to add.
pub(super) fn state_limit_bounds_policies(fixture: &mut Fixture) -> Option<Rejection> {
    limit_state(fixture, 1 << 30);
    let specification = with(TopicType::String, &[("REMOVAL", "when time after 1")]);
    let topic = fixture.add("a", specification.clone());
    let removals = fixture.machine.topics_mut().removals_mut();
    let record = removals.get(topic).unwrap().clone();
    for number in 1..REMOVAL_POLICIES_MAX as u64 {
        assert!(removals.insert(TopicId(1_000 + number), record.clone()));
    }
    attempt_unchecked(fixture, ONE, &Command::AddTopic(AddTopic { path: path("b"), specification }))
}

fn set_role(fixture: &mut Fixture, node: NodeId, role: Option<MemberRole>) {
    let change = SetMemberRole { node, role, asked_by: None };
    fixture.must(SessionId::CLUSTER, Command::SetMemberRole(change));
}

fn limit_state(fixture: &mut Fixture, state_bytes: u64) {
    let node = fixture.machine.configuration().members().named("n1").unwrap().0;
    set_role(fixture, node, Some(MemberRole::Voter));
    fixture.must(SessionId::CLUSTER, Command::SetCapacity(SetCapacity { node, state_bytes }));
}

/// Replaces all sessions by `count` detached ones of a principal, in a table that has room for `detached`.
fn fill_with_detached(fixture: &mut Fixture, principal: &str, count: usize, detached: usize) {
    let all = Usage { detached, ..Bounds::default().all };
    *fixture.machine.sessions_mut() = SessionTable::bounded(Bounds { all, ..Bounds::default() });
    let commands = (100..).take(count).map(SessionId).flat_map(|session| {
        let open = Command::OpenSession(fixture.login(session, principal, &[]));
        [open, Command::DetachSession(DetachSession { session, epoch: 1 })]
    });
    let commands: Vec<Command> = commands.collect();
    fixture.send_all(SessionId::CLUSTER, commands);
}

/// Applies a command without the fixture's check of the whole state.
fn attempt_unchecked(
    fixture: &mut Fixture,
    session: SessionId,
    command: &Command,
) -> Option<Rejection> {
    let origin = match session {
        SessionId::CLUSTER => Origin::default(),
        session => fixture.origin(session),
    };
    let proposals = vec![Proposal { origin, command: command.encode() }];
    fixture.entry += 1;
    let payload = Payload { proposals, ..Payload::default() };
    refusal(fixture.machine.apply(fixture.entry, &payload).outcomes.remove(0).outcome)
}
