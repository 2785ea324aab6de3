//! Reads the keys of an identity provider by OpenID Connect Discovery.
//!
//! The only addresses are the URL in the rules and the `jwks_uri` of the document there. Redirects are not followed.

use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Body as _;
use hyper::header::{ACCEPT, HOST, USER_AGENT};
use hyper::http::uri::PathAndQuery;
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::key_set::KeySet;
use quorate_runtime::resolver::Resolver;
use quorate_runtime::supervisor::Supervisor;

/// How long both requests may take together.
const READ_TIME_MAX: Duration = Duration::from_secs(10);
/// How long one address may take to accept a connection, before the next one is tried.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(2);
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
    /// Without brackets.
    host: String,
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
        Ok(Self { uri, host, has_tls })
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
    let stream = connect(url).await?;
    if !url.has_tls {
        return Box::pin(exchange(stream, &url.uri)).await;
    }
    let settings = supervisor.blocking("public authorities", tls_settings).await;
    let settings = settings.map_err(|_| "the node is stopping")??;
    let name = ServerName::try_from(url.host.clone()).map_err(|error| error.to_string())?;
    let connecting = Box::pin(TlsConnector::from(Arc::new(settings)).connect(name, stream));
    let stream = connecting.await.map_err(|error| error.to_string())?;
    Box::pin(exchange(stream, &url.uri)).await
}

async fn connect(url: &Url) -> Result<TcpStream, String> {
    let port = url.uri.port_u16().unwrap_or(if url.has_tls { 443 } else { 80 });
    let resolved = Resolver::system().resolve(&url.host, port, READ_TIME_MAX).await;
    let mut addresses = resolved.into_addresses();
    addresses.retain(|address| url.has_tls || address.ip().is_loopback());
    let mut failure = "the host name has no address".to_owned();
    for address in addresses {
        failure = match tokio::time::timeout(CONNECT_TIME_MAX, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => format!("{address}: {error}"),
            Err(_) => format!("{address} does not answer"),
        };
    }
    Err(failure)
}

/// Trusts the authorities in the file `SSL_CERT_FILE`, or else the operating system's. Blocks.
fn tls_settings() -> Result<ClientConfig, String> {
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
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

async fn exchange<S>(stream: S, uri: &Uri) -> Result<Vec<u8>, String>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let request = Request::get(uri.path_and_query().map_or("/", PathAndQuery::as_str))
        .header(HOST, uri.authority().map_or("", |authority| authority.as_str()))
        .header(ACCEPT, "application/json, application/jwk-set+json")
        .header(USER_AGENT, "quorate")
        .body(String::new())
        .map_err(|error| error.to_string())?;
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(|error| error.to_string())?;
    let answer = async {
        let response = sender.send_request(request).await.map_err(|error| error.to_string())?;
        if response.status() != StatusCode::OK {
            return Err(format!("the answer has status {}", response.status()));
        }
        let (mut body, mut bytes) = (response.into_body(), Vec::new());
        while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
            let frame = frame.map_err(|error| error.to_string())?;
            bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
            if bytes.len() > DOCUMENT_BYTES_MAX {
                return Err(format!("the answer has more than {DOCUMENT_BYTES_MAX} bytes"));
            }
        }
        Ok(bytes)
    };
    // An error of the connection also ends the answer, unless that is complete.
    let driving = async {
        let _ended = connection.await;
        std::future::pending::<std::convert::Infallible>().await
    };
    tokio::select! {
        answer = answer => answer,
        never = driving => match never {},
    }
}
