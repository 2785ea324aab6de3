//! The certificates of devices in the handshakes of both ports.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;
use crate::tls::{ANY_NODE, parse_certificates, provider};

#[derive(Debug)]
struct Rules(AtomicBool);

impl DeviceRules for Rules {
    fn trusts_devices(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

fn trusting() -> Arc<Rules> {
    Arc::new(Rules(AtomicBool::new(true)))
}

#[tokio::test]
async fn a_device_that_is_named_like_a_node_is_no_peer_and_no_principal() {
    let (cluster, fleet, rules) = (TestCertificates::new(), TestCertificates::new(), trusting());
    let [clients, peers] = [EndpointRole::Client, EndpointRole::Peer].map(|it| cluster.listen(it));
    for port in [&clients, &peers] {
        port.follow(Arc::<Rules>::downgrade(&rules));
    }
    let as_peer = ClientTls::for_peer(&cluster.authority, &fleet.node).unwrap();
    assert!(handshake(&peers, ANY_NODE, &as_peer).await.1.is_err());
    for identity in [fleet.node.clone(), fleet.client_identity()] {
        let tls = ClientTls::for_client(&cluster.authority, Some(&identity)).unwrap();
        let accepted = handshake(&clients, ANY_NODE, &tls).await.1.unwrap();
        assert!(matches!(accepted.client_certificate(), Some(ClientCertificate::Device(_))));
        assert!(accepted.certificate_names().is_empty());
    }
    let own = ClientTls::for_client(&cluster.authority, Some(&cluster.client_identity())).unwrap();
    let accepted = handshake(&clients, ANY_NODE, &own).await.1.unwrap();
    let shown = accepted.client_certificate();
    assert!(matches!(shown, Some(ClientCertificate::Principal { name, .. }) if name == "alice"));
}

#[tokio::test]
async fn a_certificate_is_asked_for_while_devices_are_trusted_and_needs_its_key() {
    let (cluster, rules) = (TestCertificates::new(), trusting());
    let verifier = ClientVerifier::new(None);
    verifier.follow(Arc::<Rules>::downgrade(&rules));
    let server = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(Arc::new(cluster.node.clone()));
    let acceptor = TlsAcceptor::from(Arc::new(server));
    let [device, other] = ["pump", "valve"].map(|name| make_client(&cluster.ca, name).unwrap());
    // The number of certificates that the server has afterwards; `None` if it has refused the client.
    let shown = async |copies: usize, key: &str| {
        let chain = device.certificate.repeat(copies);
        let chain = parse_certificates(chain.as_bytes(), Path::new("device")).unwrap();
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
        let key = provider().key_provider.load_private_key(key).unwrap();
        let resolver = SingleCertAndKey::from(CertifiedKey::new(chain, key));
        let client = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(cluster.authority.roots())
            .with_client_cert_resolver(Arc::new(resolver));
        let (ours, theirs) = tokio::io::duplex(64 * 1024);
        let name = ServerName::try_from(ANY_NODE).unwrap();
        let connecting = TlsConnector::from(Arc::new(client)).connect(name, theirs);
        let (accepted, _connected) = tokio::join!(acceptor.accept(ours), connecting);
        let accepted = accepted.ok()?;
        Some(accepted.get_ref().1.peer_certificates().map_or(0, |chain| chain.len()))
    };
    assert_eq!(shown(5, &device.key).await, Some(5));
    assert_eq!(shown(6, &device.key).await, None);
    assert_eq!(shown(1, &other.key).await, None);
    rules.0.store(false, Ordering::Relaxed);
    assert_eq!(shown(1, &device.key).await, Some(0));
}
