//! The TLS settings of listening endpoints.

use std::sync::Arc;

use quinn::crypto::rustls::QuicServerConfig;
use rustls::ServerConfig;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;

use super::client_verifier::ClientVerifier;
use crate::authority::Verifier;
use crate::error::TlsError;
use crate::profile::{
    EndpointRole, INITIAL_PACKETS_MAX, UNACCEPTED_BYTES_MAX, UNACCEPTED_TOTAL_BYTES_MAX,
};
use crate::tls::{Authority, Identity, provider};
use quorate_protocol::MQTT_ALPN;

/// The TLS settings of a listening endpoint, with the QUIC parameters of its role; cheap to clone.
#[derive(Debug, Clone)]
pub struct ServerTls {
    role: EndpointRole,
    config: quinn::ServerConfig,
    /// `None` for peers.
    clients: Option<Arc<ClientVerifier>>,
    #[cfg(feature = "simulation")]
    names: Vec<String>,
}

impl ServerTls {
    /// For clients. With `clients`, a client may show a certificate of that authority; one without a
    /// certificate is accepted too and authenticates by other means.
    ///
    /// # Errors
    /// [`TlsError`] if certificate and key are not usable together.
    pub fn for_clients(identity: &Identity, clients: Option<&Authority>) -> Result<Self, TlsError> {
        let verifier = Arc::new(ClientVerifier::new(clients));
        let tls =
            Self::new(EndpointRole::Client, identity, Arc::<ClientVerifier>::clone(&verifier))?;
        Ok(Self { clients: Some(verifier), ..tls })
    }

    /// For peers: each must show a certificate of `authority`.
    ///
    /// # Errors
    /// [`TlsError`] if certificate, key or authority are not usable.
    pub fn for_peers(identity: &Identity, authority: &Authority) -> Result<Self, TlsError> {
        Self::new(
            EndpointRole::Peer,
            identity,
            Arc::new(Verifier::new(authority, EndpointRole::Peer)),
        )
    }

    fn new(
        role: EndpointRole,
        identity: &Identity,
        verifier: Arc<dyn ClientCertVerifier>,
    ) -> Result<Self, TlsError> {
        let builder = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(|source| TlsError::Versions { source })?;
        let builder = builder.with_client_cert_verifier(verifier);
        let mut tls = builder.with_cert_resolver(Arc::new(identity.clone()));
        tls.alpn_protocols = vec![role.alpn().to_vec()];
        tls.alpn_protocols.extend((role == EndpointRole::Client).then(|| MQTT_ALPN.to_vec()));
        tls.session_storage = Arc::new(NoServerSessionStorage {});
        tls.send_tls13_tickets = 0;
        let crypto = QuicServerConfig::try_from(tls).map_err(|_| TlsError::NoCipherSuite)?;
        let mut config = quinn::ServerConfig::with_crypto(Arc::new(crypto));
        config.max_incoming(INITIAL_PACKETS_MAX);
        config
            .incoming_buffer_size(UNACCEPTED_BYTES_MAX)
            .incoming_buffer_size_total(UNACCEPTED_TOTAL_BYTES_MAX);
        Ok(Self {
            role,
            config,
            clients: None,
            #[cfg(feature = "simulation")]
            names: identity.names(),
        })
    }

    pub(crate) fn role(&self) -> EndpointRole {
        self.role
    }

    pub(super) fn client_verifier(&self) -> Option<Arc<ClientVerifier>> {
        self.clients.clone()
    }

    pub(crate) fn config(&self, packet_bytes: u16) -> quinn::ServerConfig {
        let mut config = self.config.clone();
        config.transport_config(self.role.server_parameters(packet_bytes));
        config
    }

    /// The names in the certificate, for a network that does not read certificates.
    #[cfg(feature = "simulation")]
    pub(crate) fn names(&self) -> Vec<String> {
        self.names.clone()
    }
}

impl ResolvesServerCert for Identity {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.shown())
    }
}
