//! Scenarios of branch mappings.

use std::collections::BTreeMap;

use super::rights::rise;
use super::{ANN, BOB};
use crate::apply::fixture::{Fixture, path};
use crate::command::{Command, ControlSessions, OpenSession, PutBranchMapping, SessionControl};
use crate::id::SessionId;
use crate::machine::Machine;
use crate::node::feature_level::FeatureLevel;
use crate::session::profile::{ProfileChange, granted};

const ADD_ANN: &str = r#"add principal "ann" hash "$argon2id$a" ["TOPIC_CONTROL"]"#;

/// Returns whether a mapping applies to a property that is chosen, granted, assigned, trusted, outside the trusted values, and
/// assigned at level 8 under a rule that ignores the client's value.
pub(super) fn mappings_ignore_chosen_properties(fixture: &mut Fixture) -> [bool; 6] {
    let mut older = with_mapping("Team is 'blue' or has Floor or has Desk");
    older.run_script("ignore client proposed property \"Desk\"");
    let one = |key: &str, value: &str| BTreeMap::from([(key.to_owned(), value.to_owned())]);
    let blue = || one("Team", "blue");
    let all =
        [blue(), granted(blue()), blue(), one("Floor", "1"), one("Floor", "2"), one("Desk", "1")];
    for (id, properties) in (11..).zip(all) {
        let open = OpenSession { properties, ..older.login(SessionId(id), "ann", &[]) };
        older.must(SessionId::CLUSTER, Command::OpenSession(open));
    }
    rise(&mut older, fixture);
    older.run_script("trust client proposed property \"Floor\" if value matches \"1\"");
    let control = SessionControl::Change(ProfileChange { set: blue(), ..ProfileChange::default() });
    let sessions = [SessionId(13)].into();
    older.log_in(BOB, "bob", &["CLIENT_CONTROL"]);
    older.must(BOB, Command::ControlSessions(ControlSessions { sessions, control }));
    [11, 12, 13, 14, 15, 16].map(|id| is_mapped(&older, SessionId(id)))
}

/// Returns whether a mapping of level 8 shows its target: after the rise, a denial of its target, the end of that denial, the removal of
/// its author, and the return of the author's name.
pub(super) fn mappings_have_authors(fixture: &mut Fixture) -> [bool; 5] {
    let mut older = with_mapping("all");
    older.log_in(BOB, "admin", &[]);
    rise(&mut older, fixture);
    [
        r#"isolate path "other""#,
        r#"isolate path "teams/blue/secret""#,
        r#"deisolate path "teams/blue/secret""#,
        r#"remove principal "ann""#,
        ADD_ANN,
    ]
    .map(|script| {
        older.run_script(script);
        let restored = Machine::from_records(older.machine.to_records()).unwrap();
        assert_eq!(restored.hash(), older.machine.hash());
        let tree =
            restored.configuration().tree_of(restored.session(BOB).unwrap(), restored.sessions());
        let seen = tree.expect("the real topics stay hidden").topic_path(&path("team/plan"));
        seen == Some(path("teams/blue/plan"))
    })
}

#[test]
fn a_mapping_fills_a_subject_only_where_it_names_one_user() {
    let mut fixture = Fixture::new();
    let issuer = |name, role| {
        format!(
            r#"trust issuer "{name}" url "https://{name}.example" audience "q" roles ["{role}"]"#
        )
    };
    fixture.run_script(&format!("{ADD_ANN}\n{}", issuer("corp", "STAFF")));
    fixture.log_in(ANN, "ann", &["TOPIC_CONTROL"]);
    let rows = vec![("template(all)".to_owned(), path("users/{$Subject}"))];
    fixture.must(ANN, Command::PutBranchMapping(PutBranchMapping { branch: path("me"), rows }));
    let log_in = |fixture: &mut Fixture, id, principal: &str, role| {
        let properties = [("$Principal".to_owned(), principal.to_owned())].into();
        let open = OpenSession { properties, ..fixture.login(SessionId(id), principal, &[role]) };
        fixture.must(SessionId::CLUSTER, Command::OpenSession(open));
    };
    log_in(&mut fixture, 11, "corp:bob", "STAFF");
    log_in(&mut fixture, 12, "corp:ann", "STAFF");
    assert_eq!([11, 12].map(|id| is_mapped(&fixture, SessionId(id))), [true, false]);
    fixture.run_script(&format!(
        "{}\nset \"STAFF\" template \"users/{{$Subject}}\" permissions [READ_TOPIC]\n\
         set \"TOPIC_CONTROL\" path \"users\" permissions [EXPOSE_BRANCH]",
        issuer("shop", "CUSTOMER")
    ));
    log_in(&mut fixture, 13, "shop:bob", "CUSTOMER");
    assert_eq!([11, 12, 13].map(|id| is_mapped(&fixture, SessionId(id))), [true, true, false]);
}

/// A cluster of level 8 in which Ann has mapped `team` to `teams/blue`.
fn with_mapping(filter: &str) -> Fixture {
    let mut older = Fixture::of_level(FeatureLevel(8));
    older.run_script(ADD_ANN);
    older.log_in(ANN, "ann", &["TOPIC_CONTROL"]);
    let rows = vec![(filter.to_owned(), path("teams/blue"))];
    older.must(ANN, Command::PutBranchMapping(PutBranchMapping { branch: path("team"), rows }));
    older
}

fn is_mapped(fixture: &Fixture, session: SessionId) -> bool {
    let machine = &fixture.machine;
    machine.configuration().tree_of(machine.session(session).unwrap(), machine.sessions()).is_some()
}
