//! Verifies the certificate of a device against an authority of the security rules.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, Error};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate, X509Version};
use xxhash_rust::xxh3::xxh3_64;

use crate::certificate::{ends_at_ms, issued_at_ms};
use crate::tls::{Authority, parse_certificates, provider};

/// The longest common name of a device.
const COMMON_NAME_BYTES_MAX: usize = 128;
/// The longest alternative name. With the longest name of an authority, it still fits into a principal.
const ALTERNATIVE_NAME_BYTES_MAX: usize = 223;

/// The certificates that a client has shown, leaf first.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DeviceChain(Arc<Vec<CertificateDer<'static>>>);

/// A device whose certificate is valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Device {
    /// The name in its certificate.
    pub name: String,
    /// When the certificate was issued, in milliseconds since 1970.
    pub issued_ms: u64,
    /// When it expires, or an intermediate certificate before it.
    pub until_ms: u64,
    /// The fingerprint of the key of the CA that vouches for it.
    pub signing_key: String,
}

/// Why a certificate is no credential. A name in it has been verified, so it may be logged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeviceRefusal {
    /// This authority has not signed it; another may have.
    #[error("no trusted authority has signed the certificate")]
    UnknownAuthority,
    /// It cannot be parsed.
    #[error("the certificate cannot be read; it must be X.509 version 3")]
    Unreadable,
    /// It has expired.
    #[error("the certificate of {0:?} has expired")]
    Expired(String),
    /// Its validity has not begun.
    #[error("the certificate of {0:?} is not valid yet")]
    NotYetValid(String),
    /// It is for servers only.
    #[error("the extended key usage of the certificate does not allow client authentication")]
    Purpose,
    /// Its key may not sign the handshake.
    #[error(
        "the critical key usage of the certificate lacks digitalSignature; issue it again with that usage"
    )]
    KeyUsage,
    /// It names nobody.
    #[error(
        "the certificate must have one common name of 1 to {COMMON_NAME_BYTES_MAX} bytes, without control characters"
    )]
    Name,
    /// It lacks the name that the rule asks for, or has several.
    #[error(
        "the certificate must have one alternative name of the kind in the rule, of 1 to {ALTERNATIVE_NAME_BYTES_MAX} bytes"
    )]
    AlternativeName,
    /// Any other fault of the chain.
    #[error("the certificate chain is invalid: {0}")]
    Chain(String),
}

impl DeviceChain {
    /// `None` if there is no certificate.
    #[must_use]
    pub fn new(chain: &[CertificateDer<'static>]) -> Option<Self> {
        (!chain.is_empty()).then(|| Self(Arc::new(chain.to_vec())))
    }

    /// The device, if one of the certificates in the PEM text `authority` has signed the chain. Its name is the
    /// common name, or the subject alternative name of the kind `uri`, `dns` or `email`.
    ///
    /// # Errors
    /// [`DeviceRefusal`].
    pub fn verify(
        &self,
        authority: &str,
        alternative_name: Option<&str>,
        now_ms: u64,
    ) -> Result<Device, DeviceRefusal> {
        let (leaf, intermediates) = self.0.split_first().ok_or(DeviceRefusal::Unreadable)?;
        ParsedCertificate::try_from(leaf).map_err(|_| DeviceRefusal::Unreadable)?;
        let (_, parsed) = X509Certificate::from_der(leaf).map_err(|_| DeviceRefusal::Unreadable)?;
        let ms = |seconds: i64| u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000);
        let validity = parsed.validity();
        let from_ms = ms(validity.not_before.timestamp());
        let until_ms = ms(validity.not_after.timestamp());
        // At a time when the leaf was valid, so that the refusal of an expired one can name its device.
        let at = Duration::from_millis(now_ms.max(from_ms).min(until_ms));
        let verify = |root: CertificateDer<'static>| {
            let roots = Authority::new(vec![root]).map_err(|_| DeviceRefusal::UnknownAuthority)?;
            WebPkiClientVerifier::builder_with_provider(roots.roots(), provider())
                .build()
                .map_err(|_| DeviceRefusal::UnknownAuthority)?
                .verify_client_cert(leaf, intermediates, UnixTime::since_unix_epoch(at))
                .map_err(refusal_of)
        };
        let mut signer = Err(DeviceRefusal::UnknownAuthority);
        for (root, key) in roots_in(authority) {
            match verify(root) {
                Ok(_) => {
                    signer = Ok(key);
                    break;
                }
                Err(DeviceRefusal::UnknownAuthority) => {}
                Err(refusal) => signer = Err(refusal),
            }
        }
        let signing_key = signer?;
        // The verifier ignores this extension.
        let usage = parsed.key_usage().map_err(|_| DeviceRefusal::Unreadable)?;
        if usage.is_some_and(|usage| usage.critical && !usage.value.digital_signature()) {
            return Err(DeviceRefusal::KeyUsage);
        }
        let name = match alternative_name {
            None => name_in(&parsed).ok_or(DeviceRefusal::Name)?,
            Some(kind) => {
                alternative_name_in(&parsed, kind).ok_or(DeviceRefusal::AlternativeName)?
            }
        };
        if now_ms < from_ms {
            return Err(DeviceRefusal::NotYetValid(name));
        }
        if now_ms >= until_ms {
            return Err(DeviceRefusal::Expired(name));
        }
        // Those that have expired were not needed.
        let ends = intermediates.iter().filter_map(ends_at_ms).filter(|end| *end > now_ms);
        let issued_ms = issued_at_ms(leaf).ok_or(DeviceRefusal::Unreadable)?;
        Ok(Device { name, issued_ms, until_ms: ends.fold(until_ms, u64::min), signing_key })
    }
}

impl Device {
    /// The values of [`signing_key`](Self::signing_key) for the certificates in the PEM text of an authority.
    #[must_use]
    pub fn signing_keys(authority: &str) -> Vec<String> {
        roots_in(authority).map(|(_, key)| key).collect()
    }
}

/// The certificates in PEM text, with the fingerprints of their keys. A renewed certificate keeps its fingerprint.
fn roots_in(authority: &str) -> impl Iterator<Item = (CertificateDer<'static>, String)> {
    let roots = parse_certificates(authority.as_bytes(), Path::new("authority"));
    roots.unwrap_or_default().into_iter().filter_map(|root| {
        let key = xxh3_64(X509Certificate::from_der(&root).ok()?.1.public_key().raw);
        Some((root, format!("{key:016x}")))
    })
}

fn name_in(certificate: &X509Certificate<'_>) -> Option<String> {
    let mut names = certificate.subject().iter_common_name();
    let name = names.next()?.as_str().ok()?;
    let is_legal =
        (1..=COMMON_NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
    (is_legal && names.next().is_none()).then(|| name.to_owned())
}

fn alternative_name_in(certificate: &X509Certificate<'_>, kind: &str) -> Option<String> {
    let all = &certificate.subject_alternative_name().ok()??.value.general_names;
    let mut names = all.iter().filter_map(|name| match (kind, name) {
        ("uri", GeneralName::URI(name))
        | ("dns", GeneralName::DNSName(name))
        | ("email", GeneralName::RFC822Name(name)) => Some(*name),
        _ => None,
    });
    let name = names.next()?;
    let is_legal =
        (1..=ALTERNATIVE_NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
    (is_legal && names.next().is_none()).then(|| name.to_owned())
}

fn refusal_of(error: Error) -> DeviceRefusal {
    match error {
        // Another authority may have the same name.
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => DeviceRefusal::UnknownAuthority,
        Error::InvalidCertificate(
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
        ) => DeviceRefusal::Purpose,
        other => DeviceRefusal::Chain(other.to_string()),
    }
}

/// Checks that PEM text can be the authority of devices.
///
/// # Errors
/// The reason why it cannot.
pub fn check_device_authority(pem: &str) -> Result<(), &'static str> {
    const UNREADABLE: &str = "the text is no certificate in PEM format";
    if pem.contains("PRIVATE KEY") {
        return Err("the text contains a private key; give only the CA's certificate");
    }
    Authority::from_pem(pem).map_err(|_| UNREADABLE)?;
    let certificates = parse_certificates(pem.as_bytes(), Path::new("authority"));
    for certificate in &certificates.map_err(|_| UNREADABLE)? {
        let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| UNREADABLE)?;
        // Version 1 has no extension that could mark a CA.
        let is_old_root = parsed.version() == X509Version::V1
            && parsed.subject().as_raw() == parsed.issuer().as_raw();
        if !parsed.is_ca() && !is_old_root {
            return Err("the certificate does not belong to a CA (basicConstraints CA:TRUE)");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificate::{Pem, make_ca, make_client, make_web};
    use quorate_runtime::clock::Clock;

    /// In 2027.
    const NOW_MS: u64 = 1_800_000_000_000;
    /// The first of January of 2024 and of 2124.
    const VALID_MS: (u64, u64) = (1_704_067_200_000, 4_859_740_800_000);

    fn chain(pem: &Pem) -> DeviceChain {
        let chain = parse_certificates(pem.certificate.as_bytes(), Path::new("device")).unwrap();
        DeviceChain::new(&chain).unwrap()
    }

    #[test]
    fn a_certificate_names_its_device_while_it_is_valid() {
        let began_ms = Clock::system().wall_ms();
        let (ca, other) = (make_ca("fleet").unwrap(), make_ca("fleet").unwrap());
        let (shown, name) = (chain(&make_client(&ca, "pump-7").unwrap()), || "pump-7".to_owned());
        let (from_ms, until_ms) = VALID_MS;
        let both = [other.certificate.as_str(), ca.certificate.as_str()].concat();
        let device = shown.verify(&both, None, NOW_MS).unwrap();
        assert_eq!((device.name, device.until_ms), (name(), until_ms));
        assert_eq!(vec![device.signing_key], Device::signing_keys(&ca.certificate));
        assert!((began_ms..=Clock::system().wall_ms()).contains(&device.issued_ms));
        assert_eq!(shown.verify(&both, None, until_ms), Err(DeviceRefusal::Expired(name())));
        assert_eq!(shown.verify(&both, None, from_ms - 1), Err(DeviceRefusal::NotYetValid(name())));
        for authority in [other.certificate.as_str(), "", "no PEM"] {
            for now_ms in [NOW_MS, until_ms] {
                assert_eq!(
                    shown.verify(authority, None, now_ms),
                    Err(DeviceRefusal::UnknownAuthority)
                );
            }
        }
    }

    #[test]
    fn a_signed_certificate_needs_a_name_and_the_usage_of_a_client() {
        let ca = make_ca("fleet").unwrap();
        let refusal = |shown: DeviceChain| shown.verify(&ca.certificate, None, NOW_MS).unwrap_err();
        for name in ["", "a\nb", &"x".repeat(COMMON_NAME_BYTES_MAX + 1)] {
            assert_eq!(refusal(chain(&make_client(&ca, name).unwrap())), DeviceRefusal::Name);
        }
        let server = make_web(&ca, &["pump.example".to_owned()], NOW_MS).unwrap();
        assert_eq!(refusal(chain(&server)), DeviceRefusal::Purpose);
        let garbage = DeviceChain::new(&[CertificateDer::from(vec![0x30, 0])]).unwrap();
        assert_eq!(refusal(garbage), DeviceRefusal::Unreadable);
    }

    #[test]
    fn an_authority_is_the_certificate_of_a_ca_without_its_key() {
        let ca = make_ca("fleet").unwrap();
        assert_eq!(check_device_authority(&ca.certificate), Ok(()));
        let reason = |pem: &str| check_device_authority(pem).unwrap_err();
        let with_key = [ca.certificate.as_str(), ca.key.as_str()].concat();
        assert!(reason(&with_key).contains("private key"));
        assert!(reason(&make_client(&ca, "pump-7").unwrap().certificate).contains("CA:TRUE"));
        assert!(reason("fleet.pem").contains("PEM"));
    }
}
