//! Identities, certificate authorities, and the TLS settings of both endpoint roles.
//!
//! TLS 1.3 only, with an explicit ring provider, no early data, no session tickets (a resumed handshake
//! saves a tenth of its cost and would need secrets shared between nodes). Verification is never
//! skipped: a peer always shows a certificate of the cluster's authority.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use quinn::crypto::rustls::QuicClientConfig;
#[cfg(feature = "server")]
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{ResolvesClientCert, Resumption};
#[cfg(feature = "server")]
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
#[cfg(feature = "server")]
use rustls::pki_types::{ServerName, UnixTime};
#[cfg(feature = "server")]
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, SignatureScheme};

pub use super::authority::Authority;
#[cfg(feature = "server")]
use super::authority::Verifier;
use super::error::TlsError;
#[cfg(feature = "server")]
pub use super::listening::ServerTls;
use super::profile::{CLIENT_IDLE_TIMEOUT, EndpointRole};
use quorate_model::node::name::NodeName;
#[cfg(feature = "server")]
use quorate_runtime::clock::Clock;
#[cfg(feature = "server")]
use quorate_runtime::config::settings::TlsFiles;

/// DNS name that every node's certificate contains beside the node's own name. Peers are dialled under
/// it, since the name of the node at an address is not known before.
pub const ANY_NODE: &str = "node.quorate";

/// The DNS name of the node `name` in its certificate.
#[must_use]
pub fn node_server_name(name: &str) -> String {
    format!("{name}.{ANY_NODE}")
}

/// The node that a certificate with these DNS names belongs to; `None` unless it is exactly one.
#[must_use]
pub fn node_name_in(names: &[String]) -> Option<NodeName> {
    let mut nodes = names
        .iter()
        .filter_map(|name| name.strip_suffix(ANY_NODE)?.strip_suffix('.'))
        .filter_map(|name| NodeName::parse(name).ok());
    let only = nodes.next()?;
    nodes.next().is_none().then_some(only)
}

/// Loads the files named in a node's configuration.
///
/// # Errors
/// [`TlsError`], naming the file.
#[cfg(feature = "server")]
pub fn load(files: &TlsFiles) -> Result<(Authority, Identity), TlsError> {
    Ok((Authority::load(&files.ca)?, Identity::load(&files.certificate, &files.key)?))
}

/// Checks that a node of this name can use these files: they are readable and match, the certificate is
/// the node's, and the authority has signed it for both ends of a connection.
///
/// # Errors
/// [`TlsError`], saying what is wrong.
#[cfg(feature = "server")]
pub fn check(files: &TlsFiles, name: &NodeName, clock: &Clock) -> Result<(), TlsError> {
    let (authority, identity) = load(files)?;
    check_identity(&identity, &authority, name, clock)
}

/// Checks that clients of `authority` accept this certificate for a node of this name.
///
/// # Errors
/// As [`check`].
#[cfg(feature = "server")]
pub fn check_identity(
    identity: &Identity,
    authority: &Authority,
    name: &NodeName,
    clock: &Clock,
) -> Result<(), TlsError> {
    let found = identity.names();
    if !found.iter().any(|found| *found == node_server_name(name.as_str())) {
        return Err(TlsError::WrongNode { name: name.clone(), found });
    }
    ServerTls::for_peers(identity, authority)?;
    ClientTls::for_peer(authority, identity)?;
    let now = UnixTime::since_unix_epoch(Duration::from_millis(clock.wall_ms()));
    let untrusted = |source| TlsError::Untrusted { source };
    let shown = identity.shown();
    let (leaf, intermediates) =
        shown.cert.split_first().ok_or(TlsError::Untrusted { source: NO_LEAF })?;
    WebPkiClientVerifier::builder_with_provider(authority.roots(), provider())
        .build()
        .map_err(|error| TlsError::Verifier { reason: error.to_string() })?
        .verify_client_cert(leaf, intermediates, now)
        .map_err(untrusted)?;
    let server =
        ServerName::try_from(ANY_NODE).map_err(|_| TlsError::Name { name: ANY_NODE.into() })?;
    WebPkiServerVerifier::builder_with_provider(authority.roots(), provider())
        .build()
        .map_err(|error| TlsError::Verifier { reason: error.to_string() })?
        .verify_server_cert(leaf, intermediates, &server, &[], now)
        .map_err(untrusted)?;
    Ok(())
}

#[cfg(feature = "server")]
const NO_LEAF: rustls::Error = rustls::Error::NoCertificatesPresented;

/// A certificate chain and its private key. Clones share the same certificate, and so do the TLS settings created from
/// it. After [`renew`](Self::renew), every new handshake uses the new certificate.
#[derive(Debug, Clone)]
pub struct Identity {
    shown: Arc<RwLock<Arc<CertifiedKey>>>,
}

impl Identity {
    /// Reads a certificate chain (leaf first) and a private key from PEM files.
    ///
    /// # Errors
    /// Returns [`TlsError::Read`], [`TlsError::Pem`] or [`TlsError::Unmatched`] if the files cannot be used. The error
    /// identifies the file.
    pub fn load(certificate: &Path, key: &Path) -> Result<Self, TlsError> {
        Self::new((certificate, &read(certificate)?), (key, &read(key)?))
    }

    /// Parses a certificate chain (leaf first) and a private key from PEM strings.
    ///
    /// # Errors
    /// Returns [`TlsError::Pem`] or [`TlsError::Unmatched`] if the chain or the key cannot be used.
    pub fn from_pem(certificate: &str, key: &str) -> Result<Self, TlsError> {
        let certificate = (Path::new("certificate"), certificate.as_bytes());
        Self::new(certificate, (Path::new("key"), key.as_bytes()))
    }

    fn new(certificate: (&Path, &[u8]), key: (&Path, &[u8])) -> Result<Self, TlsError> {
        let chain = parse_certificates(certificate.1, certificate.0)?;
        let secret = PrivateKeyDer::from_pem_slice(key.1)
            .map_err(|_| TlsError::Pem { path: key.0.to_owned(), wanted: "private key" })?;
        if provider().key_provider.load_private_key(secret.clone_key()).is_err() {
            let wanted =
                "private key: use ECDSA P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits";
            return Err(TlsError::Pem { path: key.0.to_owned(), wanted });
        }
        let shown = CertifiedKey::from_der(chain, secret, &provider()).map_err(|source| {
            let (certificate, key) = (certificate.0.to_owned(), key.0.to_owned());
            TlsError::Unmatched { certificate, key, source }
        })?;
        Ok(Self { shown: Arc::new(RwLock::new(Arc::new(shown))) })
    }

    /// Replaces the certificate with the certificate of `other`, starting with the next handshake.
    pub fn renew(&self, other: &Self) {
        let shown = other.shown();
        *self.shown.write() = shown;
    }

    pub(super) fn shown(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.shown.read())
    }

    #[cfg(feature = "server")]
    fn leaf(&self) -> Option<CertificateDer<'static>> {
        self.shown().cert.first().cloned()
    }

    /// Returns the DNS names in the leaf certificate.
    #[cfg(feature = "server")]
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.leaf().map(|leaf| super::certificate::dns_names(&leaf)).unwrap_or_default()
    }

    /// Returns the host names and IP addresses in the leaf certificate.
    #[cfg(feature = "server")]
    #[must_use]
    pub fn hosts(&self) -> Vec<String> {
        self.leaf().map(|leaf| super::certificate::hosts(&leaf)).unwrap_or_default()
    }

    /// Returns `true` if the certificate's validity period is short enough for browsers to accept it.
    #[cfg(feature = "server")]
    #[must_use]
    pub fn suits_browsers(&self) -> bool {
        let longest = Duration::from_secs(super::certificate::WEB_DAYS_MAX * 24 * 3_600);
        let lifetime = self.leaf().and_then(|leaf| super::certificate::lifetime(&leaf));
        lifetime.is_none_or(|lifetime| lifetime <= longest)
    }

    /// Returns `true` if the certificate is valid for `host`, which is a DNS name or an IP address.
    #[cfg(feature = "server")]
    #[must_use]
    pub fn covers(&self, host: &str) -> bool {
        let (Some(leaf), Ok(host)) = (self.leaf(), ServerName::try_from(host)) else {
            return false;
        };
        ParsedCertificate::try_from(&leaf)
            .is_ok_and(|leaf| verify_server_name(&leaf, &host).is_ok())
    }

    /// Returns the earliest expiry time of any certificate in the chain, in milliseconds since the Unix epoch.
    #[cfg(feature = "server")]
    #[must_use]
    pub fn ends_at_ms(&self) -> Option<u64> {
        self.shown().cert.iter().filter_map(super::certificate::ends_at_ms).min()
    }
}

impl ResolvesClientCert for Identity {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.shown())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// The TLS settings of a dialling endpoint, with the QUIC parameters of its role; cheap to clone.
#[derive(Debug, Clone)]
pub struct ClientTls {
    role: EndpointRole,
    config: quinn::ClientConfig,
    #[cfg(feature = "simulation")]
    names: Vec<String>,
}

impl ClientTls {
    /// For a client that trusts `authority` and may show a certificate.
    ///
    /// # Errors
    /// [`TlsError`] if certificate and key are not usable together.
    pub fn for_client(
        authority: &Authority,
        identity: Option<&Identity>,
    ) -> Result<Self, TlsError> {
        Self::new(EndpointRole::Client, authority, identity)
    }

    /// For a peer, which always shows its certificate.
    ///
    /// # Errors
    /// [`TlsError`] if certificate and key are not usable together.
    pub fn for_peer(authority: &Authority, identity: &Identity) -> Result<Self, TlsError> {
        Self::new(EndpointRole::Peer, authority, Some(identity))
    }

    /// A peer without a certificate, to be refused.
    #[cfg(test)]
    pub(super) fn without_certificate(authority: &Authority) -> Result<Self, TlsError> {
        Self::new(EndpointRole::Peer, authority, None)
    }

    fn new(
        role: EndpointRole,
        authority: &Authority,
        identity: Option<&Identity>,
    ) -> Result<Self, TlsError> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(|source| TlsError::Versions { source })?;
        let builder = match role {
            EndpointRole::Client => builder.with_root_certificates(authority.roots()),
            #[cfg(feature = "server")]
            EndpointRole::Peer => builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(Verifier::new(authority, role))),
            #[cfg(not(feature = "server"))]
            EndpointRole::Peer => builder.with_root_certificates(authority.roots()),
        };
        let mut tls = match identity {
            None => builder.with_no_client_auth(),
            Some(identity) => builder.with_client_cert_resolver(Arc::new(identity.clone())),
        };
        tls.alpn_protocols = vec![role.alpn().to_vec()];
        tls.resumption = Resumption::disabled();
        let crypto = QuicClientConfig::try_from(tls).map_err(|_| TlsError::NoCipherSuite)?;
        let mut config = quinn::ClientConfig::new(Arc::new(crypto));
        config.transport_config(role.client_parameters(CLIENT_IDLE_TIMEOUT));
        Ok(Self {
            role,
            config,
            #[cfg(feature = "simulation")]
            names: identity.map(Identity::names).unwrap_or_default(),
        })
    }

    /// Lets the server notice after this time that the client has gone: 1 to 60 s.
    #[must_use]
    pub fn with_silence(mut self, silence: Duration) -> Self {
        self.config.transport_config(self.role.client_parameters(silence));
        self
    }

    pub(super) fn role(&self) -> EndpointRole {
        self.role
    }

    pub(super) fn config(&self) -> quinn::ClientConfig {
        self.config.clone()
    }

    /// As [`ServerTls::names`]; empty without a certificate.
    #[cfg(feature = "simulation")]
    pub(super) fn names(&self) -> Vec<String> {
        self.names.clone()
    }
}

/// Without P-384, which newer versions of the TLS library prefer: a handshake with it takes two to three times as long.
pub(super) fn provider() -> Arc<CryptoProvider> {
    use rustls::crypto::ring::{default_provider, kx_group};
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1];
    let mut provider = CryptoProvider { kx_groups, ..default_provider() };
    // Processors have instructions for SHA-256; the SHA-384 of the library's first choice takes 6 % of a handshake.
    let first = rustls::CipherSuite::TLS13_AES_128_GCM_SHA256;
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != first);
    Arc::new(provider)
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::read(path).map_err(|source| TlsError::Read { path: path.to_owned(), source })
}

pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    parse_certificates(&read(path)?, path)
}

pub(super) fn parse_certificates(
    pem: &[u8],
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let unusable = || TlsError::Pem { path: path.to_owned(), wanted: "certificate" };
    let certificates: Vec<_> =
        CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(|_| unusable())?;
    if certificates.is_empty() { Err(unusable()) } else { Ok(certificates) }
}

#[cfg(test)]
mod tests {
    use rustls::NamedGroup;

    #[test]
    fn only_fast_curves_are_offered() {
        let groups: Vec<_> = super::provider().kx_groups.iter().map(|group| group.name()).collect();
        assert_eq!(groups, [NamedGroup::X25519, NamedGroup::secp256r1]);
    }
}
