//! The certificates of clients in the TLS handshake. Peers have another verifier, which knows the cluster's CA only.
//!
//! The authorities of devices are in the security rules, and the login verifies a chain against them. While the rules have
//! one, the handshake therefore accepts any chain, and only proves that the client has the key. So a client with a password
//! may show a certificate that means nothing here, and a device gets its refusal in its own protocol.

use std::fmt::Debug;
use std::sync::Weak;

use parking_lot::RwLock;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::device_certificate::DeviceChain;
use crate::authority::Verifier;
use crate::certificate::{client_subject, issued_at_ms};
use crate::profile::EndpointRole;
use crate::tls::{Authority, provider};

/// The most certificates that a client may show, and their size together. Its connection keeps them, and the
/// search for a path may try every order of the intermediate ones.
const CHAIN_LENGTH_MAX: usize = 5;
const CHAIN_BYTES_MAX: usize = 16 * 1024;

/// The security rules, as far as a handshake depends on them.
pub trait DeviceRules: Debug + Send + Sync {
    /// Whether they have an authority for devices.
    fn trusts_devices(&self) -> bool;
}

/// The certificate of a client that has proved that it has the key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ClientCertificate {
    /// The cluster's CA has signed it for a principal.
    Principal {
        /// The principal.
        name: String,
        /// When it was issued, in milliseconds since 1970.
        issued_ms: u64,
    },
    /// Any other. Its chain has not been verified.
    Device(DeviceChain),
}

impl ClientCertificate {
    /// The chain, unless the certificate is one of the cluster's CA.
    #[must_use]
    pub fn into_device(self) -> Option<DeviceChain> {
        match self {
            Self::Principal { .. } => None,
            Self::Device(chain) => Some(chain),
        }
    }
}

/// Asks clients for a certificate while one could be used, and never requires one.
#[derive(Debug)]
pub struct ClientVerifier {
    /// Set if certificates of the cluster's CA are credentials.
    cluster: Option<Verifier>,
    /// Weak, because the rules' owner has the port.
    devices: RwLock<Option<Weak<dyn DeviceRules>>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientVerifier {
    /// With `cluster`, certificates of that authority name principals.
    #[must_use]
    pub fn new(cluster: Option<&Authority>) -> Self {
        Self {
            cluster: cluster.map(|authority| Verifier::new(authority, EndpointRole::Client)),
            devices: RwLock::new(None),
            algorithms: provider().signature_verification_algorithms,
        }
    }

    /// From now on, each handshake asks these rules whether devices have certificates.
    pub fn follow(&self, rules: Weak<dyn DeviceRules>) {
        *self.devices.write() = Some(rules);
    }

    fn trusts_devices(&self) -> bool {
        let rules = self.devices.read().clone();
        rules.and_then(|rules| rules.upgrade()).is_some_and(|rules| rules.trusts_devices())
    }

    /// What the chain of a completed handshake is worth now.
    pub(crate) fn classify(&self, chain: &[CertificateDer<'static>]) -> Option<ClientCertificate> {
        let (leaf, intermediates) = chain.split_first()?;
        let signed =
            |cluster: &Verifier| cluster.verify_client_cert(leaf, intermediates, cluster.now());
        match self.cluster.as_ref().is_some_and(|cluster| signed(cluster).is_ok()) {
            true => Some(ClientCertificate::Principal {
                name: client_subject(leaf)?,
                issued_ms: issued_at_ms(leaf)?,
            }),
            false => DeviceChain::new(chain).map(ClientCertificate::Device),
        }
    }
}

/// Whether the library cannot read a certificate, such as one of X.509 version 1. It cannot check the signature of such a
/// client either, which may have a password. That is safe: every verification of a chain begins with the same parser.
fn is_unreadable(certificate: &CertificateDer<'_>) -> bool {
    ParsedCertificate::try_from(certificate).is_err()
}

impl ClientCertVerifier for ClientVerifier {
    fn offer_client_auth(&self) -> bool {
        self.cluster.is_some() || self.trusts_devices()
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// Without names, a client may show any certificate.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        match &self.cluster {
            Some(cluster) if !self.trusts_devices() => cluster.root_hint_subjects(),
            Some(_) | None => &[],
        }
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if let Some(cluster) = self.cluster.as_ref().filter(|_| !self.trusts_devices()) {
            return cluster.verify_client_cert(end_entity, intermediates, now);
        }
        let bytes = end_entity.len() + intermediates.iter().map(|it| it.len()).sum::<usize>();
        if intermediates.len() >= CHAIN_LENGTH_MAX || bytes > CHAIN_BYTES_MAX {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match is_unreadable(cert) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => verify_tls12_signature(message, cert, dss, &self.algorithms),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match is_unreadable(cert) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => verify_tls13_signature(message, cert, dss, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
