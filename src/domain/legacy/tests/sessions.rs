//! Scenarios of sessions and their locks.

use super::{ANN, BOB, END_USERS};
use crate::apply::fixture::{Fixture, ONE, TWO, open, path, plain, set, string};
use crate::command::archive::StoredCommand;
use crate::command::{AcquireLock, BeginLineage, Command, OpenSession, ReleaseLock};
use crate::id::{Lineage, SessionId};
use crate::outcome::{Outcome, Rejection};
use crate::session::locks::LockScope;
use crate::session::profile::{CLIENT_ID, START_TIME};
use crate::topic::specification::TopicType;

/// Returns the start time of a new session.
pub(super) fn sessions_have_start_time(fixture: &mut Fixture) -> Option<String> {
    fixture.must(SessionId::CLUSTER, open(ANN));
    fixture.machine.session(ANN).unwrap().properties().get(START_TIME).map(str::to_owned)
}

/// Repeats the opening of a session that has expired unused.
pub(super) fn unused_sessions_are_remembered(fixture: &mut Fixture) -> Option<Rejection> {
    let open = Command::OpenSession(fixture.login(ANN, "ann", &[]));
    fixture.must(SessionId::CLUSTER, open.clone());
    fixture.expire(ANN);
    fixture.attempt(SessionId::CLUSTER, open)
}

/// Opens a session with the client identifier of another principal's session.
pub(super) fn client_ids_are_per_principal(fixture: &mut Fixture) -> Option<Rejection> {
    fixture.must(SessionId::CLUSTER, open_pump(fixture, ANN, "ann"));
    fixture.attempt(SessionId::CLUSTER, open_pump(fixture, BOB, "bob"))
}

/// Returns the next holder of a lock whose first waiting session is detached.
pub(super) fn locks_pass_over_detached_sessions(fixture: &mut Fixture) -> SessionId {
    fixture.log_in(ANN, "ann", &[]);
    for session in [ONE, TWO, ANN] {
        fixture.must(session, acquire("lock"));
    }
    fixture.detach(TWO);
    fixture.must(ONE, Command::ReleaseLock(ReleaseLock { name: path("lock"), request: None }));
    fixture.machine.sessions().locks().get("lock").unwrap().holder.session
}

/// An administrator writes a topic whose exclusive writer is a detached end user.
pub(super) fn abandoned_locks_yield(fixture: &mut Fixture) -> Option<Rejection> {
    fixture.add("a", plain(TopicType::String));
    fixture.run_script(END_USERS);
    fixture.log_in(ANN, "app:ann", &["USER"]);
    fixture.log_in(BOB, "bob", &["ADMINISTRATOR"]);
    fixture.must(ANN, acquire("writer:a"));
    fixture.detach(ANN);
    fixture.attempt(BOB, set("a", string("x")))
}

/// Returns whether the first fencing token of a new lineage is beyond the index of its command.
pub(super) fn new_lineage_raises_fencing_tokens(fixture: &mut Fixture) -> bool {
    fixture.must(SessionId::CLUSTER, Command::BootstrapCluster(StoredCommand::sample()));
    fixture.must(SessionId::CLUSTER, Command::BeginLineage(BeginLineage { lineage: Lineage(77) }));
    let Outcome::Lock { sequence: Some(token) } = fixture.send(ONE, acquire("lock")).0 else {
        panic!("the lock is free");
    };
    token.entry() > fixture.entry
}

pub(super) fn acquire(name: &str) -> Command {
    Command::AcquireLock(AcquireLock { name: path(name), scope: LockScope::Session, wait: true })
}

/// The opening of a session with the client identifier `pump`.
pub(super) fn open_pump(fixture: &Fixture, session: SessionId, principal: &str) -> Command {
    let properties = [(CLIENT_ID.to_owned(), "pump".to_owned())].into();
    let login = fixture.login(session, principal, &["TOPIC_CONTROL"]);
    Command::OpenSession(OpenSession { properties, ..login })
}
