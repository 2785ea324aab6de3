//! TLS on TCP ports, with the node's certificate for browsers.

use std::sync::Arc;

use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, SupportedProtocolVersion};
use tokio_rustls::TlsAcceptor;

use crate::context::GatewayContext;
use quorate_runtime::config::settings::TlsVersion;
use quorate_transport::ClientVerifier;
use quorate_transport::tls::Identity;

/// The header of a record, which the library counts towards its size.
const RECORD_HEADER_BYTES: usize = 5;

/// The certificate of a port, and the protocols that its clients may choose.
#[derive(Debug)]
pub struct PortTls {
    identity: Identity,
    protocols: Vec<Vec<u8>>,
    verifier: ClientVerifier,
}

impl PortTls {
    pub(super) fn new(identity: &Identity, protocols: &[&[u8]]) -> Self {
        let protocols = protocols.iter().map(|name| name.to_vec()).collect();
        Self { identity: identity.clone(), protocols, verifier: ClientVerifier::new(None) }
    }

    /// Asks clients for a certificate while the security rules have an authority for devices.
    #[must_use]
    pub fn for_devices(self, context: &Arc<GatewayContext>) -> Self {
        self.verifier.follow(Arc::<GatewayContext>::downgrade(context));
        self
    }

    /// Accepts TLS from `version_min` on, and sends records with at most `record_bytes` of plaintext. The identity is asked
    /// for the certificate at each handshake, so a renewed one is shown from the next on.
    #[must_use]
    pub fn acceptor(self, version_min: TlsVersion, record_bytes: Option<u32>) -> TlsAcceptor {
        let mut versions: Vec<&'static SupportedProtocolVersion> = vec![&TLS13];
        if version_min == TlsVersion::Tls12 {
            versions.push(&TLS12);
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions)
            .expect("the provider has cipher suites for both versions");
        let builder = builder.with_client_cert_verifier(Arc::new(self.verifier));
        let mut config = builder.with_cert_resolver(Arc::new(self.identity));
        config.alpn_protocols = self.protocols;
        config.max_fragment_size = record_bytes.map(|bytes| bytes as usize + RECORD_HEADER_BYTES);
        // As on the other ports: a resumed handshake saves little.
        config.send_tls13_tickets = 0;
        TlsAcceptor::from(Arc::new(config))
    }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, ServerName};
    use rustls::{ClientConfig, RootCertStore};
    use tokio_rustls::TlsConnector;

    use super::*;
    use quorate_domain::node::name::NodeName;
    use quorate_transport::certificate::{make_ca, make_node};

    const H2: &[u8] = b"h2";
    const HTTP_1_1: &[u8] = b"http/1.1";

    #[tokio::test]
    async fn a_browser_sees_the_newest_certificate_and_chooses_the_version_of_http() {
        let ca = make_ca("test").unwrap();
        let identity = || {
            let made = make_node(&ca, &NodeName::parse("n1").unwrap(), &[]).unwrap();
            Identity::from_pem(&made.certificate, &made.key).unwrap()
        };
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(ca.certificate.as_bytes()).unwrap()).unwrap();
        let shown = identity();
        let acceptor = PortTls::new(&shown, &[H2, HTTP_1_1]).acceptor(TlsVersion::Tls12, None);
        let connect = async |protocols: &[&[u8]]| {
            let provider = Arc::new(rustls::crypto::ring::default_provider());
            let config = ClientConfig::builder_with_provider(provider);
            let config = config.with_protocol_versions(&[&TLS13]).unwrap();
            let mut config = config.with_root_certificates(roots.clone()).with_no_client_auth();
            config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
            let connector = TlsConnector::from(Arc::new(config));
            let (ours, theirs) = tokio::io::duplex(16 * 1024);
            let name = ServerName::try_from("localhost").unwrap();
            let (server, client) =
                tokio::join!(acceptor.accept(ours), connector.connect(name, theirs));
            let (server, client) = (server.unwrap(), client.unwrap());
            let certificate = client.get_ref().1.peer_certificates().unwrap()[0].to_vec();
            (certificate, server.get_ref().1.alpn_protocol().map(<[u8]>::to_vec))
        };
        let (first, protocol) = connect(&[H2, HTTP_1_1]).await;
        assert_eq!(protocol.as_deref(), Some(H2));
        shown.renew(&identity());
        let (second, protocol) = connect(&[HTTP_1_1]).await;
        assert_eq!(protocol.as_deref(), Some(HTTP_1_1));
        assert_ne!(first, second);
    }
}
