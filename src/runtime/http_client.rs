//! The common settings of the HTTP requests that a node makes to identity providers, trace collectors and webhooks.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use reqwest::ClientBuilder;
use reqwest::redirect::Policy;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};

/// Where operating systems keep the certificates of public authorities.
const CERTIFICATE_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// A client that follows no redirect, so that a server cannot send the node or its credentials elsewhere.
pub fn builder(tls: ClientConfig) -> ClientBuilder {
    let loopback = [(Ipv4Addr::LOCALHOST, 0).into(), (Ipv6Addr::LOCALHOST, 0).into()];
    ClientBuilder::new()
        .tls_backend_preconfigured(tls)
        .redirect(Policy::none())
        .resolve_to_addrs("localhost", &loopback)
        .user_agent("quorate")
}

/// The text of the innermost error. The outer ones only repeat the URL.
pub fn root_cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

/// The authorities in the file `SSL_CERT_FILE`, or else the operating system's. Blocks.
fn public_authorities() -> Result<RootCertStore, String> {
    let bundle = match std::env::var_os("SSL_CERT_FILE") {
        Some(file) => std::fs::read(file).map_err(|error| format!("SSL_CERT_FILE: {error}"))?,
        None => {
            let found = CERTIFICATE_BUNDLES.iter().find_map(|file| std::fs::read(file).ok());
            found.ok_or("this machine has no CA certificates; set SSL_CERT_FILE to a PEM file")?
        }
    };
    authorities_in(&bundle)
        .ok_or_else(|| "no CA certificate was found; set SSL_CERT_FILE to a PEM file".to_owned())
}

/// The settings for [`builder`]. With `has_tls`, it reads the trusted CAs from a file, and blocks.
///
/// # Errors
/// The reason why no CA is available.
pub fn tls_settings(has_tls: bool) -> Result<ClientConfig, String> {
    trusting(if has_tls { public_authorities()? } else { RootCertStore::empty() })
}

/// The settings for [`builder`] that trust only the CAs in this PEM text.
///
/// # Errors
/// The text has no certificate.
pub fn private_tls_settings(pem: &[u8]) -> Result<ClientConfig, String> {
    trusting(authorities_in(pem).ok_or("it has no CA certificate in PEM format")?)
}

fn authorities_in(pem: &[u8]) -> Option<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem).filter_map(Result::ok));
    (!roots.is_empty()).then_some(roots)
}

fn trusting(roots: RootCertStore) -> Result<ClientConfig, String> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}
