//! The files named in a node's settings, as a start reads them: certificates, their keys, the first
//! password.

use std::path::Path;

use super::NodeError;
use super::web_certificate::{WebCertificate, doubt};
use quorate_runtime::clock::Clock;
use quorate_runtime::config::read_password;
use quorate_runtime::config::settings::{NodeSettings, TlsFiles};
use quorate_transport::certificate::without_key_usage;
use quorate_transport::tls::{self, Identity};

/// Opens and checks every file that these settings name, as a start does. Returns warnings for what
/// is legal but inadvisable. Changes nothing; the node may be running.
///
/// # Errors
/// [`NodeError`] for what a start would refuse, or what would keep clients and peers out.
pub fn check(settings: &NodeSettings) -> Result<Vec<String>, NodeError> {
    admin_password(settings)?;
    crate::archive::check(&settings.backup, &settings.dir)?;
    let Some(files) = &settings.tls else { return Ok(Vec::new()) };
    tls::check(files, &settings.name, &Clock::system())?;
    let (_, identity) = tls::load(files)?;
    WebCertificate::load(settings, &identity, Clock::system())?;
    Ok(warnings(settings, files, &identity))
}

/// What clients or browsers would refuse in the node's certificate or its authorities.
pub(super) fn warnings(
    settings: &NodeSettings,
    files: &TlsFiles,
    identity: &Identity,
) -> Vec<String> {
    let uncovered = uncovered(settings, files, identity);
    uncovered
        .into_iter()
        .chain(doubt(settings, files, identity))
        .chain(lax_authorities(files))
        .collect()
}

/// Authorities that strict clients refuse.
fn lax_authorities(files: &TlsFiles) -> Vec<String> {
    let warning = |subject| {
        format!(
            "tls.ca: the certificate {subject} in {} has no key usage, so Python 3.13 and later refuse \
             it; issue it again with keyUsage=critical,keyCertSign,cRLSign",
            files.ca.display()
        )
    };
    // A file that cannot be read is an error elsewhere.
    without_key_usage(&files.ca).unwrap_or_default().into_iter().map(warning).collect()
}

/// Advertised client addresses that the certificate does not cover.
fn uncovered(settings: &NodeSettings, files: &TlsFiles, identity: &Identity) -> Vec<String> {
    let client = &settings.client;
    let (key, host) = match &client.advertise {
        Some(address) => ("client.advertise", address.host().to_owned()),
        // No client dials that; the settings have warned of it.
        None if client.listen.ip().is_unspecified() => return Vec::new(),
        None => ("client.listen", client.listen.ip().to_string()),
    };
    if identity.covers(&host) {
        return Vec::new();
    }
    let certificate = files.certificate.display();
    vec![format!(
        "{key}: {certificate} does not cover {host}, so clients will reject the node at that address; create \
         a new one with `quorate cert node {} --host {host}`",
        settings.name
    )]
}

/// The administrator's first password, if the settings name one. Once the cluster is formed the file may be removed. It is still
/// read then, because a crash may have come between the creation of the log and the command that sets the password.
pub(super) fn admin_password(settings: &NodeSettings) -> Result<Option<String>, NodeError> {
    let Some(path) = &settings.security.admin_password_file else { return Ok(None) };
    let password = read_password("security.admin_password_file", path);
    Ok(if is_founded(&settings.dir) { password.ok() } else { Some(password?) })
}

/// A log exists only once the cluster is formed.
fn is_founded(dir: &Path) -> bool {
    std::fs::read_dir(dir.join("log")).is_ok_and(|mut files| files.next().is_some())
}

pub(super) fn with_causes(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificate::tests::{renew, settings};

    #[test]
    fn what_a_start_would_refuse_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let (settings, ca) = settings(dir.path());
        assert_eq!(check(&settings).unwrap(), Vec::<String>::new());
        let refusal = || with_causes(&check(&settings).unwrap_err());
        // The password is needed until the cluster is formed.
        std::fs::remove_file(at("pw")).unwrap();
        assert!(refusal().contains("security.admin_password_file: cannot read"), "{}", refusal());
        std::fs::create_dir_all(at("data/log")).unwrap();
        std::fs::write(at("data/log/1.seg"), "").unwrap();
        check(&settings).unwrap();
        // A log does not prove that the password was set.
        std::fs::write(at("pw"), "first").unwrap();
        assert_eq!(admin_password(&settings).unwrap().as_deref(), Some("first"));
        // The certificate of another node, the key of another certificate, no certificate at all.
        let key = std::fs::read(at("node.key")).unwrap();
        renew(dir.path(), &ca, "n2");
        assert!(refusal().contains("not for the node n1"), "{}", refusal());
        std::fs::write(at("node.key"), key).unwrap();
        assert!(refusal().contains("node.key is not the key of"), "{}", refusal());
        std::fs::write(at("node.pem"), "nonsense").unwrap();
        assert!(refusal().contains("node.pem contains no usable certificate"), "{}", refusal());
        std::fs::remove_file(at("ca.pem")).unwrap();
        assert!(refusal().contains("ca.pem: No such file"), "{}", refusal());
    }

    #[test]
    fn an_address_that_the_certificate_does_not_cover_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let (mut settings, _) = settings(dir.path());
        settings.client.listen = "10.0.0.7:7400".parse().unwrap();
        let warnings = check(&settings).unwrap();
        assert!(warnings[0].contains("does not cover 10.0.0.7"), "{warnings:?}");
    }

    #[test]
    fn an_authority_without_key_usage_is_named() {
        // Made by `openssl req -x509`, which adds none.
        let lax = "\
-----BEGIN CERTIFICATE-----
MIIBiDCCAS2gAwIBAgIUJH4GZNLteKikD/+dMSOxHAOi0n4wCgYIKoZIzj0EAwIw
GDEWMBQGA1UEAwwNb2xkIGF1dGhvcml0eTAgFw0yNjEyMjkyMTE3MjdaGA8yMTI2
MTIwNTIxMTcyN1owGDEWMBQGA1UEAwwNb2xkIGF1dGhvcml0eTBZMBMGByqGSM49
AgEGCCqGSM49AwEHA0IABFVjKjAcA9XFJKeIiRnH/dXGLB8KJ+lN+mfl1DilzsMw
fbZ3xYKiGA3BX7Sq1zPOJHFzFcIbTCqqJmTXQGQ6ndmjUzBRMB0GA1UdDgQWBBQ5
19r42j4NPU76fX6w9o3T4xWLbzAfBgNVHSMEGDAWgBQ519r42j4NPU76fX6w9o3T
4xWLbzAPBgNVHRMBAf8EBTADAQH/MAoGCCqGSM49BAMCA0kAMEYCIQDjUF44lDSB
7Wc/AM0+a/7Dlq2ruvwFx7n7pbdtPufO1wIhANz6kuHPb4k4t/g8NDCqpbwB6pE8
fvuyNXVXuoKCbtJi
-----END CERTIFICATE-----
";
        let dir = tempfile::tempdir().unwrap();
        let (settings, ca) = settings(dir.path());
        std::fs::write(dir.path().join("ca.pem"), format!("{}{lax}", ca.certificate)).unwrap();
        let warnings = check(&settings).unwrap();
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].contains("CN=old authority") && warnings[0].contains("no key usage"));
    }
}
