//! The log lines of refusals that last until somebody changes the device or the rules.

use std::net::{IpAddr, SocketAddr};

use crate::MqttFront;
use quorate_domain::id::SessionId;
use quorate_domain::limits::CLIENT_ID_BYTES_MAX;
use quorate_gateway::context::GatewayContext;
use quorate_gateway::session::open::ClientAddress;
use quorate_runtime::telemetry::event;

/// Writes the lines of one connection, within the limit of its address.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RefusalLog {
    remote: SocketAddr,
    network: Option<IpAddr>,
}

/// What is known of a client beside its address.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RefusedClient<'a> {
    Unknown,
    ClientId(&'a str),
    Session(SessionId),
}

impl RefusalLog {
    pub(crate) fn of(client: &ClientAddress) -> Self {
        Self { remote: client.remote, network: client.network }
    }

    pub(crate) fn write(
        self,
        context: &GatewayContext,
        front: &MqttFront,
        client: RefusedClient<'_>,
        text: &str,
    ) {
        let Self { remote, network } = self;
        let view = context.replication.view();
        let (session, principal, client_id) = match client {
            RefusedClient::Unknown => (None, None, None),
            RefusedClient::ClientId(client_id) => (None, None, Some(client_id)),
            RefusedClient::Session(id) => {
                let session = view.session(id);
                (Some(id), session.map(|it| it.principal()), session.and_then(|it| it.client()))
            }
        };
        let client_id = client_id.map(|it| format!("{it:.CLIENT_ID_BYTES_MAX$}"));
        if network.is_some_and(|it| !front.flapping.may_log_refusal(it, context.clock.now())) {
            tracing::debug!(%remote, client_id, text, "a packet of an MQTT client was refused");
            return;
        }
        tracing::warn!(
            event = event::MQTT_REFUSED,
            %remote,
            session = session.map(tracing::field::display),
            principal,
            client_id,
            text,
            "a packet of an MQTT client was refused"
        );
    }
}
