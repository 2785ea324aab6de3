//! Reads the keys of an identity provider by OpenID Connect Discovery.
//!
//! The only addresses are the URL in the rules and the `jwks_uri` of the document there. Redirects are not followed.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use hyper::header::ACCEPT;
use hyper::{StatusCode, Uri};
use reqwest::ClientBuilder;
use reqwest::redirect::Policy;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;

use super::key_set::KeySet;
use quorate_runtime::supervisor::Supervisor;

/// How long both requests may take together.
const READ_TIME_MAX: Duration = Duration::from_secs(10);
/// How long a direct connection may take, before the proxy in `HTTPS_PROXY` is tried.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(4);
/// Bytes of a discovery document or a key set.
const DOCUMENT_BYTES_MAX: usize = 512 * 1024;
/// Where operating systems keep the certificates of public authorities.
const CERTIFICATE_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// A URL from which keys may be read.
#[derive(Debug)]
pub(super) struct Url {
    uri: Uri,
    has_tls: bool,
}

impl Url {
    fn parse(text: &str) -> Result<Self, String> {
        let uri: Uri = text.parse().map_err(|_| "the URL is malformed")?;
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        if host.is_empty() || uri.authority().is_some_and(|it| it.as_str().contains('@')) {
            return Err("the URL must have a host, and no user name".to_owned());
        }
        let is_loopback =
            host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        let has_tls = match uri.scheme_str() {
            Some("https") => true,
            Some("http") if is_loopback => false,
            _ => {
                return Err(
                    "the URL must begin with https://, unless its host is a loopback address"
                        .to_owned(),
                );
            }
        };
        Ok(Self { uri, has_tls })
    }
}

/// Whether the keys of an issuer can be read from this URL.
pub(super) fn check_url(issuer: &str) -> Result<(), String> {
    if issuer.contains(['?', '#']) {
        return Err("the URL must have no query and no fragment".to_owned());
    }
    Url::parse(issuer).map(drop)
}

/// The issuer's current keys, as they are stored in the log.
pub(super) async fn read_keys(supervisor: &Supervisor, issuer: &str) -> Result<String, String> {
    let reading = Box::pin(discover(supervisor, issuer));
    let late = |_| format!("the provider has not answered within {READ_TIME_MAX:?}");
    tokio::time::timeout(READ_TIME_MAX, reading).await.map_err(late)?
}

async fn discover(supervisor: &Supervisor, issuer: &str) -> Result<String, String> {
    let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let url = Url::parse(&url)?;
    let document = get(supervisor, &url).await.map_err(|error| format!("{}: {error}", url.uri))?;
    let url = keys_url(issuer, &document)?;
    let keys = get(supervisor, &url).await.map_err(|error| format!("{}: {error}", url.uri))?;
    KeySet::parse(&String::from_utf8_lossy(&keys))?.to_stored()
}

/// The address of the key set in an issuer's discovery document.
pub(super) fn keys_url(issuer: &str, document: &[u8]) -> Result<Url, String> {
    let document: Value =
        serde_json::from_slice(document).map_err(|_| "the discovery document is not JSON")?;
    let text = |name: &str| document.get(name).and_then(Value::as_str);
    if text("issuer") != Some(issuer) {
        let other: String = text("issuer").unwrap_or_default().chars().take(256).collect();
        return Err(format!("the discovery document is for the issuer {other:?}"));
    }
    let url = text("jwks_uri").ok_or("the discovery document has no jwks_uri")?;
    let url = Url::parse(url).map_err(|reason| format!("jwks_uri: {reason}"))?;
    // Otherwise a remote provider could send the node to plain ports on the node's machine.
    if !url.has_tls && Url::parse(issuer)?.has_tls {
        return Err("jwks_uri must begin with https://, as the issuer's URL does".to_owned());
    }
    Ok(url)
}

async fn get(supervisor: &Supervisor, url: &Url) -> Result<Vec<u8>, String> {
    let has_tls = url.has_tls;
    let tls = supervisor.blocking("public authorities", move || tls_settings(has_tls)).await;
    let tls = tls.map_err(|_| "the node is stopping")??;
    let send = async |builder: ClientBuilder| {
        let loopback = [(Ipv4Addr::LOCALHOST, 0).into(), (Ipv6Addr::LOCALHOST, 0).into()];
        let client = builder
            .tls_backend_preconfigured(tls.clone())
            .redirect(Policy::none())
            .resolve_to_addrs("localhost", &loopback)
            .connect_timeout(CONNECT_TIME_MAX)
            .user_agent("quorate")
            .build()?;
        client
            .get(url.uri.to_string())
            .header(ACCEPT, "application/json, application/jwk-set+json")
            .send()
            .await
    };
    // A node may have a proxy for its object store, through which an internal provider is not reachable.
    let sent = match Box::pin(send(ClientBuilder::new().no_proxy())).await {
        Err(error) if has_tls && error.is_connect() => Box::pin(send(ClientBuilder::new())).await,
        direct => direct,
    };
    let has_proxy = has_tls
        && ["HTTPS_PROXY", "https_proxy"].iter().any(|name| std::env::var_os(name).is_some());
    let hint = if has_proxy { "; check HTTPS_PROXY and NO_PROXY too" } else { "" };
    let mut response = sent.map_err(|error| root_cause(&error) + hint)?;
    if response.status() != StatusCode::OK {
        return Err(format!("the answer has status {}", response.status()));
    }
    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| root_cause(&error))? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > DOCUMENT_BYTES_MAX {
            return Err(format!("the answer has more than {DOCUMENT_BYTES_MAX} bytes"));
        }
    }
    Ok(bytes)
}

fn root_cause(error: &dyn std::error::Error) -> String {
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
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&bundle).filter_map(Result::ok));
    if roots.is_empty() {
        return Err("no CA certificate was found; set SSL_CERT_FILE to a PEM file".to_owned());
    }
    Ok(roots)
}

fn tls_settings(has_tls: bool) -> Result<ClientConfig, String> {
    let roots = if has_tls { public_authorities()? } else { RootCertStore::empty() };
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}
