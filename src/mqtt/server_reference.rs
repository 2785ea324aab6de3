//! The Server Reference with which a node that stops names another one to its clients.
//!
//! A member answers the call with a JSON array: `mqtt.advertise` and `mqtt.tls_advertise`, each a text or null. One that
//! takes no clients gives no answer.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;

use super::codec::{Reason, ServerPacket};
use crate::MqttFront;
use quorate_gateway::context::GatewayContext;
use quorate_replication::{CallPurpose, NodeState};

/// How long a stop waits for the answers of the other members.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// A member whose round trip is so much longer than that of the nearest one counts as one of another region.
const DETOUR_MAX: Duration = Duration::from_millis(10);

/// The ports for which members advertise an address.
#[derive(Debug, Clone, Copy)]
pub(super) enum Port {
    Plain = 0,
    Tls = 1,
}

/// The addresses of a member, by [`Port`].
type Advertised = [Option<String>; 2];

fn advertised(context: &GatewayContext) -> Advertised {
    let mqtt = &context.limits.mqtt;
    [&mqtt.advertise, &mqtt.tls_advertise].map(|address| address.as_ref().map(ToString::to_string))
}

/// Gives the addresses of this node to members that stop.
pub(super) fn serve_members(context: &Arc<GatewayContext>) {
    // The context holds what holds this.
    let gateway = Arc::downgrade(context);
    context.replication.calls().handle(CallPurpose::MqttAddresses, move |_| {
        let context = gateway.upgrade().filter(|context| {
            !context.shutdown.is_leaving()
                && *context.replication.state().borrow() == NodeState::Ready
        });
        std::future::ready(context.map(|it| serde_json::json!(advertised(&it)).to_string().into()))
    });
}

/// Asks the other members where the clients of this node can go, if it advertises an address itself.
pub(super) async fn collect(context: &GatewayContext, front: &MqttFront) {
    if advertised(context) == [None, None] {
        return;
    }
    let (replication, view) = (&context.replication, context.replication.view());
    let members = view.configuration().members().iter().map(|(node, _)| node);
    let others: Vec<_> = members.filter(|node| *node != replication.member().id).collect();
    let ask = |node| async move {
        let (calls, round_trip) = (replication.calls(), replication.shortest_round_trip(node)?);
        let answer =
            calls.call(node, CallPurpose::MqttAddresses, &[], ANSWER_TIMEOUT).await.ok()?;
        Some((round_trip, serde_json::from_slice(&answer).ok()?))
    };
    let answers: Vec<_> =
        join_all(others.into_iter().map(ask)).await.into_iter().flatten().collect();
    let _first_counts =
        front.server_references.set([Port::Plain, Port::Tls].map(|port| nearest(&answers, port)));
}

/// The addresses in the nearest region that has the port.
fn nearest(answers: &[(Duration, Advertised)], port: Port) -> Vec<String> {
    let offered =
        answers.iter().filter_map(|(time, both)| Some((*time, both.get(port as usize)?.as_ref()?)));
    let longest = offered.clone().map(|(time, _)| time).min().unwrap_or_default() + DETOUR_MAX;
    offered.filter(|(time, _)| *time <= longest).map(|(_, address)| address.clone()).collect()
}

/// The last packet for a client of a node that stops. The other members are named in turn.
pub(super) fn last_packet(
    context: &GatewayContext,
    front: &MqttFront,
    port: Option<Port>,
    is_accepted: bool,
) -> ServerPacket {
    let server = port.and_then(|port| {
        let addresses = front.server_references.get()?.get(port as usize)?;
        let turn = context.connections.fetch_add(1, Ordering::Relaxed) as usize;
        addresses.get(turn.checked_rem(addresses.len())?).cloned()
    });
    match (server, is_accepted) {
        (Some(server), _) => ServerPacket::UseAnother { server, is_accepted },
        (None, true) => ServerPacket::Disconnect(Reason::SHUTTING_DOWN),
        (None, false) => ServerPacket::Refused(Reason::UNAVAILABLE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_stay_in_the_nearest_region_that_has_their_port() {
        let answers =
            [(80, [Some("far"), Some("far-tls")]), (1, [Some("a"), None]), (4, [Some("b"), None])];
        let answers = answers
            .map(|(ms, both)| (Duration::from_millis(ms), both.map(|it| it.map(str::to_owned))));
        assert_eq!(nearest(&answers, Port::Plain), ["a", "b"]);
        assert_eq!(nearest(&answers, Port::Tls), ["far-tls"]);
    }
}
