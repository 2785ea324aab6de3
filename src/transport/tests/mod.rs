//! Endpoints, TLS and framed streams against each other, over loopback.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "helpers of tests fail by panicking"
)]

mod certificates;
mod devices;
mod endpoints;
mod streams;

use std::future::Future;
use std::net::SocketAddr;
use std::time::Duration;

use super::certificate::{Pem, make_ca, make_client, make_node};
use super::profile::EndpointRole;
use super::tls::{Authority, ClientTls, Identity, ServerTls};
use super::*;
use quorate_model::node::name::NodeName;

const PATIENCE: Duration = Duration::from_secs(10);

async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future).await.unwrap()
}

fn loopback() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

fn key() -> ResetKey {
    ResetKey::from_bytes([7; 32])
}

/// An authority with a node's and a client's certificate.
struct TestCertificates {
    ca: Pem,
    authority: Authority,
    node: Identity,
}

impl TestCertificates {
    fn new() -> Self {
        let ca = make_ca("test authority").unwrap();
        let node = make_node(&ca, &NodeName::parse("n1").unwrap(), &[]).unwrap();
        Self {
            authority: Authority::from_pem(&ca.certificate).unwrap(),
            node: Identity::from_pem(&node.certificate, &node.key).unwrap(),
            ca,
        }
    }

    fn client_identity(&self) -> Identity {
        let pem = make_client(&self.ca, "alice").unwrap();
        Identity::from_pem(&pem.certificate, &pem.key).unwrap()
    }

    fn listen(&self, role: EndpointRole) -> Endpoint {
        self.listen_at(role, loopback(), EndpointLimits::default())
    }

    fn listen_at(
        &self,
        role: EndpointRole,
        address: SocketAddr,
        limits: EndpointLimits,
    ) -> Endpoint {
        let tls = match role {
            EndpointRole::Client => ServerTls::for_clients(&self.node, Some(&self.authority)),
            EndpointRole::Peer => ServerTls::for_peers(&self.node, &self.authority),
        };
        Endpoint::listen(address, &tls.unwrap(), &key(), limits).unwrap()
    }

    fn client_tls(&self) -> ClientTls {
        ClientTls::for_client(&self.authority, None).unwrap()
    }

    fn peer_tls(&self) -> ClientTls {
        ClientTls::for_peer(&self.authority, &self.node).unwrap()
    }

    /// Both ends of a connection between a client and a node.
    async fn pair(&self) -> (Connection, Connection, [Endpoint; 2]) {
        let server = self.listen(EndpointRole::Client);
        let client = Endpoint::dial_only(loopback(), EndpointRole::Client).unwrap();
        let tls = self.client_tls();
        let (dialed, accepted) = tokio::join!(
            soon(client.connect(server.local_address(), "127.0.0.1", &tls, PATIENCE)),
            soon(async { server.accept().await.unwrap().complete().await }),
        );
        (dialed.unwrap(), accepted.unwrap(), [server, client])
    }
}

/// Dials while the server accepts; returns both results.
async fn handshake(
    server: &Endpoint,
    name: &str,
    tls: &ClientTls,
) -> (Result<Connection, ConnectError>, Result<Connection, AcceptError>) {
    let client = Endpoint::dial_only(loopback(), EndpointRole::Client).unwrap();
    let dial = async {
        let dialed = client.connect(server.local_address(), name, tls, PATIENCE).await;
        if let Ok(connection) = &dialed {
            // A server that refuses the client's certificate reports it only after the client's
            // handshake is done.
            let _ = tokio::time::timeout(Duration::from_millis(500), connection.closed()).await;
        }
        // The close frame informs the server of a failure on this side.
        client.drained_within(Duration::from_millis(200)).await;
        dialed
    };
    let accept = async { server.accept().await.unwrap().complete().await };
    tokio::join!(soon(dial), soon(accept))
}

impl Endpoint {
    async fn drained_within(&self, patience: Duration) {
        let _ = tokio::time::timeout(patience, self.drained()).await;
    }
}
