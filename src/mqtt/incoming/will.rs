//! The will of a CONNECT, before the client is answered.

use std::collections::BTreeMap;
use std::time::Duration;

use super::path_for;
use super::planner::{Planned, Planner, Publisher};
use super::refusal_log::{RefusalLog, RefusedClient};
use crate::MqttFront;
use crate::codec::Connect;
use crate::conversation::bridge_state;
use crate::reasons::Refusal;
use quorate_domain::command::{Command, SetWill};
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_gateway::context::GatewayContext;
use quorate_gateway::session::open::precondition::Candidate;
use quorate_gateway::session::refusal::{self, OpenRefused};

/// The longest wait for the wills of former connections.
const FORMER_WAIT_MAX: Duration = Duration::from_secs(2);

/// Refuses a CONNECT whose will the client could not set. Only a valid CONNECT takes over a client identifier (MQTT 5, 3.1.4).
pub(crate) fn check(
    context: &GatewayContext,
    front: &MqttFront,
    log: RefusalLog,
    connect: &Connect,
    Candidate { principal, rights, view, connected, is_final }: Candidate<'_>,
) -> Result<(), OpenRefused> {
    let Some(will) = &connect.will else { return Ok(()) };
    if bridge_state::is_dropped_for(rights, view, &will.name) {
        return Ok(());
    }
    let (publisher, adding) = (Publisher::Candidate { principal, rights }, BTreeMap::new());
    let planner = Planner { context, view, publisher, adding: &adding, is_clearing: false };
    let check_room = |planned: Planned| match (planned.command, connected) {
        (Command::SetWill(SetWill { will: Some(will) }), Some(session)) => view
            .check_room_for_will(session, will)
            .map_err(|reason| Refusal::new(refusal::code(reason), reason)),
        _ => Ok(()),
    };
    planner.will(will, None).and_then(check_room).map_err(|Refusal { code, text }| {
        if is_final {
            let line = format!("the will of CONNECT: {text}");
            log.write(context, front, RefusedClient::Authenticated(connect), &line);
        }
        OpenRefused::new(code, text)
    })
}

/// Waits until the leader has published the wills that are due at the topic of the client's will. One of them may be of the
/// same device under another identifier, and must not follow what the device publishes next.
pub(crate) async fn await_former(context: &GatewayContext, connect: &Connect) {
    let Some(Ok(path)) = connect.will.as_ref().map(path_for) else { return };
    let is_due = |view: &Machine, session: SessionId| {
        let due_ms = view.sessions().wills().get(session).and_then(|will| will.due_ms);
        due_ms.is_some_and(|due_ms| due_ms <= view.log_time_ms())
    };
    let mut former = context.replication.view().sessions().wills().of_device(&path, None);
    let until = context.clock.now() + FORMER_WAIT_MAX;
    loop {
        let applied = {
            let view = context.replication.view();
            former.retain(|session| is_due(&view, *session));
            view.applied()
        };
        let patience = until.saturating_duration_since(context.clock.now());
        if former.is_empty()
            || patience.is_zero()
            || !context.replication.applied(applied + 1, patience).await
        {
            return;
        }
    }
}
