//! Locks that a session loses with its permissions.

use quorate_domain::command::{
    AcquireLock, ChangeSecurity, Command, ControlSessions, SessionControl,
};
use quorate_domain::effect::Effect;
use quorate_domain::session::locks::LockScope;
use quorate_domain::session::profile::ProfileChange;

use crate::machine::fixture::{Fixture, ONE, TWO, path};
use crate::machine::sample::Sample as _;

fn rules(expected: u64, script: &str) -> Command {
    let script = script.to_owned();
    let sample = ChangeSecurity::sample();
    Command::ChangeSecurity(ChangeSecurity { id: 0, expected, replaces: false, script, ..sample })
}

#[test]
fn an_exclusive_writer_gives_way_when_it_may_no_longer_write() {
    let mut fixture = Fixture::new();
    let writes = "set \"client\" permissions [MODIFY_SESSION MODIFY_SECURITY]\n\
        set \"client\" default path permissions [ACQUIRE_LOCK]\n\
        set \"WRITER\" path \"a\" permissions [UPDATE_TOPIC ACQUIRE_LOCK]";
    fixture.cluster(rules(0, writes));
    let roles = |add: bool, session| {
        let role = ["WRITER".to_owned()].into();
        let none = ProfileChange::default();
        let change = match add {
            true => ProfileChange { add_roles: role, ..none },
            false => ProfileChange { remove_roles: role, ..none },
        };
        let (sessions, control) = ([session].into(), SessionControl::Change(change));
        Command::ControlSessions(ControlSessions { sessions, control })
    };
    let acquire = |name: &str| {
        let (name, scope) = (path(name), LockScope::Session);
        Command::AcquireLock(AcquireLock { name, scope, wait: true })
    };
    for session in [ONE, TWO] {
        fixture.send(TWO, roles(true, session));
    }
    for session in [ONE, TWO] {
        fixture.send(session, acquire("writer:a"));
        fixture.send(session, acquire("plain"));
    }
    let effects = fixture.send(TWO, roles(false, ONE)).1;
    let passed = |effect: &Effect| matches!(effect, Effect::LockPassed { session: TWO, .. });
    assert!(effects.iter().any(passed), "{effects:?}");
    let holder = |fixture: &Fixture, name: &str| {
        fixture.machine.sessions().locks().get(name).map(|lock| lock.holder.session)
    };
    assert_eq!((holder(&fixture, "writer:a"), holder(&fixture, "plain")), (Some(TWO), Some(ONE)));
    fixture.send(TWO, roles(true, ONE));
    fixture.send(ONE, acquire("writer:a"));
    let effects = fixture.cluster(rules(1, "isolate path \"a\"")).1;
    assert_eq!(holder(&fixture, "writer:a"), Some(TWO), "the assignment is at the path itself");
    assert_eq!(effects, [Effect::Configuration]);
    let effects = fixture.cluster(rules(2, "set \"WRITER\" path \"a\" permissions []")).1;
    assert_eq!(effects, [Effect::Configuration], "nobody gets it only to lose it");
    assert_eq!(holder(&fixture, "writer:a"), None);
}
