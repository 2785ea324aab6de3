//! The log lines of refusals that last until somebody changes the device or the rules.
//!
//! Owners of devices try a token or a password in every field of CONNECT. So a user name is logged only if that principal
//! exists, and a client identifier only after the login, and if it is neither the password nor a token.

use std::net::{IpAddr, SocketAddr};

use crate::MqttFront;
use crate::codec::Connect;
use quorate_domain::id::SessionId;
use quorate_domain::limits::CLIENT_ID_BYTES_MAX;
use quorate_gateway::context::GatewayContext;
use quorate_gateway::session::credentials::secret::{Secret, hexadecimal};
use quorate_gateway::session::open::ClientAddress;
use quorate_runtime::telemetry::event;

/// Writes the lines of one connection, within the limit of its address.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RefusalLog {
    remote: SocketAddr,
    network: Option<IpAddr>,
    /// The client identifier is the password of the connection.
    is_client_id_secret: bool,
}

/// What is known of a client beside its address.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RefusedClient<'a> {
    Unknown,
    /// It has not logged in.
    Unverified(&'a Connect),
    /// Its credentials were accepted, but it has no session.
    Authenticated(&'a Connect),
    Session(SessionId),
}

impl RefusalLog {
    pub(crate) fn of(client: &ClientAddress) -> Self {
        Self { remote: client.remote, network: client.network, is_client_id_secret: false }
    }

    /// The log of the same connection after its CONNECT.
    pub(crate) fn after(self, connect: &Connect) -> Self {
        let is_client_id_secret = connect.password.as_deref() == Some(connect.client_id.as_bytes());
        Self { is_client_id_secret, ..self }
    }

    pub(crate) fn write(
        self,
        context: &GatewayContext,
        front: &MqttFront,
        client: RefusedClient<'_>,
        text: &str,
    ) {
        let Self { remote, network, is_client_id_secret } = self;
        let view = context.replication.view();
        let store = view.configuration().security().store();
        let exists = |name: &&str| store.principal(name).is_some();
        let (session, principal, client_id) = match client {
            RefusedClient::Unknown => (None, None, None),
            RefusedClient::Unverified(connect) => {
                (None, connect.user.as_deref().filter(exists), None)
            }
            RefusedClient::Authenticated(connect) => {
                (None, connect.user.as_deref().filter(exists), Some(connect.client_id.as_str()))
            }
            RefusedClient::Session(id) => {
                let session = view.session(id);
                (Some(id), session.map(|it| it.principal()), session.and_then(|it| it.client()))
            }
        };
        let is_token = |client_id: &str| {
            // The identifier of an anonymous client has a prefix.
            let secret = client_id.rsplit(':').next().and_then(Secret::read);
            secret.is_some_and(|secret| store.token(&hexadecimal(&secret.hash())).is_some())
        };
        let client_id = client_id.filter(|it| !is_client_id_secret && !is_token(it));
        let client_id = client_id.map(|it| format!("{it:.CLIENT_ID_BYTES_MAX$}"));
        if network.is_some_and(|it| !front.flapping.may_log_refusal(it, context.clock.now())) {
            tracing::debug!(%remote, principal, client_id, text, "a packet of an MQTT client was refused");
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
