//! The will of a CONNECT, before the client is answered.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;

use super::path_for;
use super::planner::{Planned, Planner, Publisher};
use super::refusal_log::{RefusalLog, RefusedClient};
use crate::MqttFront;
use crate::codec::Connect;
use crate::conversation::bridge_state;
use crate::reasons::Refusal;
use quorate_domain::command::{Command, PublishWill, SetWill};
use quorate_domain::id::SessionId;
use quorate_domain::outcome::Outcome;
use quorate_domain::session::wills::{PendingWill, Will};
use quorate_gateway::context::GatewayContext;
use quorate_gateway::session::open::precondition::Candidate;
use quorate_gateway::session::refusal::{self, OpenRefused};
use quorate_runtime::telemetry::metrics;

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

/// Publishes the wills that are due at the topic of the client's will. One of them may be of the same device under another
/// identifier, and must not follow what the device publishes next.
///
/// The leader may be holding delayed wills back. These stay held if they are of another device: the client has resumed its own
/// session, or has another principal.
pub(crate) async fn publish_former(
    context: &GatewayContext,
    connect: &Connect,
    session: SessionId,
    is_resumed: bool,
) {
    let Some(Ok(path)) = connect.will.as_ref().map(path_for) else { return };
    let commands: Vec<Command> = {
        let view = context.replication.shared_view();
        let wills = view.sessions().wills();
        let principal_of = |id| view.session(id).map(|it| it.principal());
        let command_of = |former: SessionId| {
            let PendingWill { will, due_ms } = wills.get(former)?;
            let is_of_another = principal_of(former)
                .is_some_and(|it| is_resumed || Some(it) != principal_of(session));
            ((*due_ms)? <= view.log_time_ms() && (will.delay_ms == 0 || !is_of_another)).then(
                || Command::PublishWill(PublishWill { session: former, will: Will::clone(will) }),
            )
        };
        wills.of_device(&path, None).into_iter().filter_map(command_of).collect()
    };
    let proposals = commands.iter().map(|it| context.replication.propose(it, FORMER_WAIT_MAX));
    for proposed in join_all(proposals).await {
        if matches!(proposed, Ok((Outcome::Done, _))) {
            metrics::will_published();
        }
    }
}
