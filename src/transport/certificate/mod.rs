//! Creates certificates: for authorities, nodes and clients.
//!
//! P-256 throughout. A node's certificate contains `NAME.node.quorate` (the node's identity),
//! `node.quorate` (the role) and the hosts under which clients reach it; it is valid for serving and
//! dialling. A client's certificate is valid for dialling only and contains no node name, so that no
//! client can pose as a peer.

mod ca_key;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SerialNumber, date_time_ymd,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use time::OffsetDateTime;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};
use xxhash_rust::xxh3::xxh3_64;

use self::ca_key::CaKey;
use super::error::TlsError;
use super::tls::{ANY_NODE, node_server_name};
use quorate_model::node::name::NodeName;
use quorate_runtime::clock::Clock;
use quorate_runtime::config::new_files::{self, Unwritten};
use quorate_runtime::config::settings::TlsFiles;

/// A certificate and its private key, both as PEM text.
#[derive(Debug, Clone)]
pub struct Pem {
    /// The certificate.
    pub certificate: String,
    /// The private key: a secret.
    pub key: String,
}

/// Certificates of authorities, peers and clients are valid from the first to the second of January of these years: a
/// cluster must not stop on a forgotten date. Trust is revoked by replacing the CA.
const VALID_YEARS: (i32, i32) = (2024, 2124);
/// Days for which browsers accept a certificate: Safari, and every browser on iOS, refuses a longer time, also of an
/// authority that the user trusts.
pub const WEB_DAYS_MAX: u64 = 825;
/// Certificates for browsers begin earlier than now, since clocks differ, and end a day before the limit.
const WEB_DAYS: (u64, u64) = (1, WEB_DAYS_MAX - 2);
const DAY_MS: u64 = 24 * 3_600 * 1_000;
/// The start of the serial number of a client's certificate. The time of issue in milliseconds and 64 random bits follow.
/// `notBefore` is unsuitable for that time: it has whole seconds, and a node with a slower clock would refuse the certificate.
const DATED_SERIAL: &[u8] = b"QRT1";

/// A new certificate authority of this name, valid for signing only. A part of its key's hash is
/// appended to the name, so that certificates of another authority of the same name fail as "unknown
/// authority" and not as a broken signature.
///
/// # Errors
/// [`TlsError::Make`].
pub fn make_ca(name: &str) -> Result<Pem, TlsError> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(make)?;
    let fingerprint = xxh3_64(key.public_key_raw()) as u32;
    let mut params = parameters(&format!("{name} {fingerprint:08x}"), Vec::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let certificate = params.self_signed(&key).map_err(make)?;
    Ok(Pem { certificate: certificate.pem(), key: key.serialize_pem() })
}

/// A node's certificate, for `localhost`, `127.0.0.1`, `::1` and the given host names and IP
/// addresses.
///
/// # Errors
/// [`TlsError::Name`] for a host that is neither, [`TlsError::Make`] if the authority is not
/// usable.
pub fn make_node(ca: &Pem, name: &NodeName, hosts: &[String]) -> Result<Pem, TlsError> {
    let mut names = vec![node_server_name(name.as_str()), ANY_NODE.to_owned()];
    names.extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
    for host in hosts {
        if ServerName::try_from(host.as_str()).is_err() {
            return Err(TlsError::Name { name: host.clone() });
        }
        if !names.contains(host) {
            names.push(host.clone());
        }
    }
    let usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    signed(ca, parameters(name.as_str(), names)?, usages)
}

/// A certificate for browsers, for these hosts, valid from `now_ms` (milliseconds since 1970) for as long as all browsers
/// accept it. It is valid for serving only.
///
/// # Errors
/// [`TlsError::Name`] for a host that is neither a name nor an IP address, [`TlsError::Make`] if the authority is not
/// usable.
pub fn make_web(ca: &Pem, hosts: &[String], now_ms: u64) -> Result<Pem, TlsError> {
    let mut names: Vec<String> = Vec::new();
    for host in hosts {
        if ServerName::try_from(host.as_str()).is_err() {
            return Err(TlsError::Name { name: host.clone() });
        }
        if !names.contains(host) {
            names.push(host.clone());
        }
    }
    let common_name = names.first().cloned().unwrap_or_default();
    let mut params = parameters(&common_name, names)?;
    let at = |ms: u64| {
        let seconds = i64::try_from(ms / 1_000).unwrap_or(i64::MAX);
        OffsetDateTime::from_unix_timestamp(seconds)
            .map_err(|error| TlsError::Make { reason: error.to_string() })
    };
    params.not_before = at(now_ms.saturating_sub(WEB_DAYS.0 * DAY_MS))?;
    params.not_after = at(now_ms.saturating_add(WEB_DAYS.1 * DAY_MS))?;
    signed(ca, params, vec![ExtendedKeyUsagePurpose::ServerAuth])
}

/// A client's certificate for this principal. It records the present time, for the comparison with revocations.
///
/// # Errors
/// [`TlsError::Make`] if the authority is not usable.
pub fn make_client(ca: &Pem, principal: &str) -> Result<Pem, TlsError> {
    let random = quorate_runtime::entropy::number()
        .map_err(|error| TlsError::Make { reason: error.to_string() })?;
    let [time, random] = [Clock::system().wall_ms(), random].map(u64::to_be_bytes);
    let mut params = parameters(principal, Vec::new())?;
    params.serial_number = Some(SerialNumber::from([DATED_SERIAL, &time, &random].concat()));
    signed(ca, params, vec![ExtendedKeyUsagePurpose::ClientAuth])
}

impl Pem {
    /// Reads an authority or an identity from its two files.
    ///
    /// # Errors
    /// [`TlsError::Read`].
    pub fn load(certificate: &Path, key: &Path) -> Result<Self, TlsError> {
        let read = |path: &Path| {
            std::fs::read_to_string(path)
                .map_err(|source| TlsError::Read { path: path.to_owned(), source })
        };
        Ok(Self { certificate: read(certificate)?, key: read(key)? })
    }

    /// Writes both files, the key readable by its owner only. Neither may exist: an overwritten key
    /// cannot be recovered.
    ///
    /// # Errors
    /// [`TlsError::Write`], naming the file.
    pub fn store(&self, certificate: &Path, key: &Path) -> Result<(), TlsError> {
        let files =
            [(key, self.key.as_bytes(), 0o600), (certificate, self.certificate.as_bytes(), 0o644)];
        new_files::write(files)
            .map_err(|Unwritten { path, source }| TlsError::Write { path, source })
    }
}

/// The certificates of a node that was configured without any: with a separate authority, stored in the
/// node's directory and created at its first start. Usable for one node on loopback, since no other node
/// trusts that authority.
///
/// # Errors
/// [`TlsError`].
pub fn generated(dir: &Path, name: &NodeName) -> Result<TlsFiles, TlsError> {
    let kept = dir.join(GENERATED_DIR);
    if !kept.exists() {
        // Written to a temporary directory and renamed: an interrupted start leaves nothing half done.
        let aside = dir.join(format!("{GENERATED_DIR}.new"));
        let unwritable = |source| TlsError::Write { path: aside.clone(), source };
        if aside.exists() {
            std::fs::remove_dir_all(&aside).map_err(unwritable)?;
        }
        std::fs::create_dir_all(&aside).map_err(unwritable)?;
        let ca = make_ca("Quorate generated CA")?;
        let node = make_node(&ca, name, &[])?;
        for (pem, stem) in [(&ca, GENERATED_CA), (&node, GENERATED_NODE)] {
            let (certificate, key) = paths(&aside, stem);
            pem.store(&certificate, &key)?;
        }
        let sync = |dir: &Path| std::fs::File::open(dir).and_then(|dir| dir.sync_all());
        sync(&aside).map_err(unwritable)?;
        std::fs::rename(&aside, &kept).map_err(unwritable)?;
        sync(dir).map_err(|source| TlsError::Write { path: dir.to_owned(), source })?;
    }
    let (ca, _) = paths(&kept, GENERATED_CA);
    let (certificate, key) = paths(&kept, GENERATED_NODE);
    Ok(TlsFiles { ca, certificate, key })
}

const GENERATED_DIR: &str = "tls";
const GENERATED_CA: &str = "ca";
const GENERATED_NODE: &str = "node";

/// The two files that `cert` writes for `name` in `dir`.
#[must_use]
pub fn paths(dir: &Path, name: &str) -> (PathBuf, PathBuf) {
    (dir.join(format!("{name}.pem")), dir.join(format!("{name}.key")))
}

/// Where the private key of an authority is, if it is beside its certificate as `cert ca` writes them.
#[must_use]
pub fn key_beside(authority: &Path) -> PathBuf {
    authority.with_extension("key")
}

/// What a certificate is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// It signs others.
    Authority,
    /// A node shows it to clients and to other nodes.
    Node,
    /// A node shows it to browsers.
    Web,
    /// A client shows it in place of a password.
    Client,
}

impl Purpose {
    /// The word for people and for `--json`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Authority => "authority",
            Self::Node => "node",
            Self::Web => "web",
            Self::Client => "client",
        }
    }
}

/// What is to be known of a certificate before it ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// Its subject.
    pub subject: String,
    /// What it is for.
    pub purpose: Purpose,
    /// When it ends, in milliseconds since 1970.
    pub ends_at_ms: u64,
}

/// The certificates in a file.
///
/// # Errors
/// [`TlsError::Read`], [`TlsError::Pem`].
pub fn summaries(file: &Path) -> Result<Vec<Summary>, TlsError> {
    let summary = |der: &CertificateDer<'_>| {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let usages = parsed.extended_key_usage().ok().flatten().map(|usage| usage.value);
        let purpose = match usages {
            _ if parsed.is_ca() => Purpose::Authority,
            Some(usages) if usages.server_auth && usages.client_auth => Purpose::Node,
            Some(usages) if usages.client_auth => Purpose::Client,
            _ => Purpose::Web,
        };
        let names: Vec<&str> =
            parsed.subject().iter_common_name().filter_map(|name| name.as_str().ok()).collect();
        Some(Summary { subject: names.join(", "), purpose, ends_at_ms: ends_at_ms(der)? })
    };
    let found = super::tls::certificates(file)?;
    let found: Option<Vec<Summary>> = found.iter().map(summary).collect();
    found.ok_or_else(|| TlsError::Pem { path: file.to_owned(), wanted: "certificate" })
}

/// The subjects of the certificates in a file of authorities that do not state their key usage.
///
/// # Errors
/// [`TlsError::Read`], [`TlsError::Pem`].
pub fn without_key_usage(file: &Path) -> Result<Vec<String>, TlsError> {
    let subject = |der: &CertificateDer<'_>| {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        matches!(parsed.key_usage(), Ok(None)).then(|| parsed.subject().to_string())
    };
    Ok(super::tls::certificates(file)?.iter().filter_map(subject).collect())
}

/// The hosts in a certificate: names and IP addresses.
pub(super) fn hosts(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok((_, parsed)) = X509Certificate::from_der(certificate) else { return Vec::new() };
    let Ok(Some(names)) = parsed.subject_alternative_name() else { return Vec::new() };
    let host = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => match <[u8; 4]>::try_from(*bytes) {
            Ok(bytes) => Some(IpAddr::from(bytes).to_string()),
            Err(_) => Some(IpAddr::from(<[u8; 16]>::try_from(*bytes).ok()?).to_string()),
        },
        _ => None,
    };
    names.value.general_names.iter().filter_map(host).collect()
}

/// For how long a certificate is valid in all; `None` if it cannot be parsed.
pub(super) fn lifetime(certificate: &CertificateDer<'_>) -> Option<Duration> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let validity = parsed.validity();
    let seconds = validity.not_after.timestamp() - validity.not_before.timestamp();
    Some(Duration::from_secs(u64::try_from(seconds).unwrap_or(0)))
}

/// The DNS names in a verified certificate; empty if it cannot be parsed.
pub(super) fn dns_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok((_, certificate)) = X509Certificate::from_der(certificate) else { return Vec::new() };
    let Ok(Some(names)) = certificate.subject_alternative_name() else { return Vec::new() };
    names
        .value
        .general_names
        .iter()
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            _ => None,
        })
        .collect()
}

/// The subject of a client's certificate; none for that of a node, and for one without a name.
pub(super) fn client_subject(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let is_node = dns_names(certificate).iter().any(|name| name.ends_with(ANY_NODE));
    let mut names = parsed.subject().iter_common_name();
    let subject = names.next()?.as_str().ok()?;
    (!is_node && names.next().is_none() && !subject.is_empty()).then(|| subject.to_owned())
}

/// When a certificate was issued, in milliseconds since 1970: the time that [`make_client`] has recorded, or else `notBefore`.
pub(super) fn issued_at_ms(certificate: &CertificateDer<'_>) -> Option<u64> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let recorded =
        certificate.raw_serial().strip_prefix(DATED_SERIAL).and_then(<[u8]>::first_chunk);
    let seconds = u64::try_from(certificate.validity().not_before.timestamp()).unwrap_or(0);
    Some(recorded.map_or_else(|| seconds.saturating_mul(1_000), |time| u64::from_be_bytes(*time)))
}

/// When a certificate expires; `None` if it cannot be parsed.
pub(super) fn ends_at_ms(certificate: &CertificateDer<'_>) -> Option<u64> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let seconds = certificate.validity().not_after.timestamp();
    // One that expired before 1970 is expired in any case.
    Some(u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000))
}

fn parameters(common_name: &str, names: Vec<String>) -> Result<CertificateParams, TlsError> {
    let mut params = CertificateParams::new(names.clone())
        .map_err(|_| TlsError::Name { name: names.join(" ") })?;
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, common_name);
    params.distinguished_name = subject;
    params.not_before = date_time_ymd(VALID_YEARS.0, 1, 1);
    params.not_after = date_time_ymd(VALID_YEARS.1, 1, 1);
    Ok(params)
}

fn signed(
    ca: &Pem,
    mut params: CertificateParams,
    usages: Vec<ExtendedKeyUsagePurpose>,
) -> Result<Pem, TlsError> {
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = usages;
    params.use_authority_key_identifier_extension = true;
    let ca_key = CaKey::from_pem(&ca.key).ok_or_else(|| TlsError::Make {
        reason: "ca.key is not an unencrypted P-256, P-384, Ed25519 or RSA key in PEM format; if it is encrypted, run `openssl pkey -in ca.key`"
            .to_owned(),
    })?;
    // While an authority is being replaced, its file has two.
    let mut authorities = CertificateDer::pem_slice_iter(ca.certificate.as_bytes()).flatten();
    let own = authorities.find(|one| has_key(one, ca_key.der_bytes()));
    let own = own.ok_or_else(|| TlsError::Make {
        reason: "the key does not match the CA certificate".to_owned(),
    })?;
    let issuer = Issuer::from_ca_cert_der(&own, ca_key).map_err(make)?;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(make)?;
    let certificate = params.signed_by(&key, &issuer).map_err(make)?;
    Ok(Pem { certificate: certificate.pem(), key: key.serialize_pem() })
}

fn has_key(certificate: &CertificateDer<'_>, key: &[u8]) -> bool {
    let parsed = X509Certificate::from_der(certificate);
    parsed.is_ok_and(|(_, certificate)| certificate.public_key().subject_public_key.data == key)
}

fn make(error: rcgen::Error) -> TlsError {
    TlsError::Make { reason: error.to_string() }
}
