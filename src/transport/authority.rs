//! The certificate authorities that are trusted, which a node can replace while it runs.

use std::path::Path;
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;

use super::error::TlsError;
use super::tls::{certificates, parse_certificates};
#[cfg(feature = "server")]
use quorate_runtime::clock::Clock;

/// The trusted certificate authorities (CAs). Clones share the same CAs, and so do a node's TLS settings. After
/// [`renew`](Self::renew), the node verifies every new handshake, from peers and from clients, against the new CAs.
#[derive(Debug, Clone)]
pub struct Authority {
    roots: Arc<RwLock<Arc<RootCertStore>>>,
    /// Decides whether the certificates that a node is shown are valid yet, or still.
    #[cfg(feature = "server")]
    clock: Clock,
}

impl Authority {
    /// Reads one or more CA certificates from a PEM file.
    ///
    /// # Errors
    /// Returns [`TlsError::Read`], [`TlsError::Pem`] or [`TlsError::Authority`] if the file cannot be used.
    pub fn load(path: &Path) -> Result<Self, TlsError> {
        Self::new(certificates(path)?)
    }

    /// Parses one or more CA certificates from a PEM string.
    ///
    /// # Errors
    /// Returns [`TlsError::Pem`] or [`TlsError::Authority`] if the certificates cannot be used.
    pub fn from_pem(pem: &str) -> Result<Self, TlsError> {
        Self::new(parse_certificates(pem.as_bytes(), Path::new("authority"))?)
    }

    pub(super) fn new(certificates: Vec<CertificateDer<'static>>) -> Result<Self, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates {
            roots.add(certificate).map_err(|source| TlsError::Authority { source })?;
        }
        Ok(Self {
            roots: Arc::new(RwLock::new(Arc::new(roots))),
            #[cfg(feature = "server")]
            clock: Clock::system(),
        })
    }

    /// Lets a node verify the certificates of peers and clients by the time of `clock` instead of the machine's.
    #[cfg(feature = "server")]
    #[must_use]
    pub fn with_clock(self, clock: Clock) -> Self {
        Self { clock, ..self }
    }

    pub(super) fn roots(&self) -> Arc<RootCertStore> {
        Arc::clone(&self.roots.read())
    }

    /// Replaces the trusted CAs with the CAs of `other`, starting with the next handshake.
    #[cfg(feature = "server")]
    pub fn renew(&self, other: &Self) {
        let roots = other.roots();
        *self.roots.write() = roots;
    }
}

#[cfg(feature = "server")]
pub(super) use verifier::Verifier;

#[cfg(feature = "server")]
mod verifier {
    use std::time::Duration;

    use rustls::client::WebPkiServerVerifier;
    use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
    use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
    use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
    use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
    use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
    use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

    use super::Authority;
    use crate::profile::EndpointRole;
    use crate::tls::provider;

    /// Verifies the certificates that a node is shown against the authorities that are trusted at that time. The
    /// library's own verifiers do the work; they never change theirs.
    #[derive(Debug)]
    pub(crate) struct Verifier {
        authority: Authority,
        /// A peer must show a certificate; a client may have other credentials.
        role: EndpointRole,
        /// The names of the first authorities, by which a client chooses among its certificates. A node has one.
        hints: Vec<DistinguishedName>,
    }

    impl Verifier {
        pub(crate) fn new(authority: &Authority, role: EndpointRole) -> Self {
            let hints = match role {
                EndpointRole::Client => authority.roots().subjects(),
                EndpointRole::Peer => Vec::new(),
            };
            Self { authority: authority.clone(), role, hints }
        }

        /// The time of the verification. The TLS library would use the machine's clock.
        pub(crate) fn now(&self) -> UnixTime {
            UnixTime::since_unix_epoch(Duration::from_millis(self.authority.clock.wall_ms()))
        }
    }

    fn unusable(error: VerifierBuilderError) -> Error {
        Error::General(error.to_string())
    }

    impl ServerCertVerifier for Verifier {
        fn verify_server_cert(
            &self,
            end_entity: &CertificateDer<'_>,
            intermediates: &[CertificateDer<'_>],
            server_name: &ServerName<'_>,
            ocsp_response: &[u8],
            _: UnixTime,
        ) -> Result<ServerCertVerified, Error> {
            WebPkiServerVerifier::builder_with_provider(self.authority.roots(), provider())
                .build()
                .map_err(unusable)?
                .verify_server_cert(
                    end_entity,
                    intermediates,
                    server_name,
                    ocsp_response,
                    self.now(),
                )
        }

        fn verify_tls12_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &provider().signature_verification_algorithms;
            verify_tls12_signature(message, cert, dss, algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &provider().signature_verification_algorithms;
            verify_tls13_signature(message, cert, dss, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            provider().signature_verification_algorithms.supported_schemes()
        }
    }

    impl ClientCertVerifier for Verifier {
        fn client_auth_mandatory(&self) -> bool {
            self.role == EndpointRole::Peer
        }

        fn root_hint_subjects(&self) -> &[DistinguishedName] {
            &self.hints
        }

        fn verify_client_cert(
            &self,
            end_entity: &CertificateDer<'_>,
            intermediates: &[CertificateDer<'_>],
            _: UnixTime,
        ) -> Result<ClientCertVerified, Error> {
            WebPkiClientVerifier::builder_with_provider(self.authority.roots(), provider())
                .build()
                .map_err(unusable)?
                .verify_client_cert(end_entity, intermediates, self.now())
        }

        fn verify_tls12_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            ServerCertVerifier::verify_tls12_signature(self, message, cert, dss)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            ServerCertVerifier::verify_tls13_signature(self, message, cert, dss)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            ServerCertVerifier::supported_verify_schemes(self)
        }
    }
}
