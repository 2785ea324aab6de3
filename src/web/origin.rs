//! Which pages may use the node. A browser sends the requests of every page, and names the page's origin.
//!
//! Allowed are the node itself, the other nodes, and the origins in the settings. Requests without an origin
//! come from programs, and from a browser only for pages of the same origin.

use std::net::IpAddr;

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tokio::sync::watch;

use crate::problem::{Delayed, Problem};
use quorate_domain::node::address::WebAddress;
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::NodeAddress;

/// What pages of other origins may send, and may read of the answers.
const METHODS: &str = "GET, PUT, PATCH, POST, DELETE";
const REQUEST_HEADERS: &str = "Authorization, Content-Type, Content-Encoding, Accept, If-Match, If-None-Match, Last-Event-ID, Idempotency-Key";
const ANSWER_HEADERS: &str =
    "ETag, Link, Retry-After, Quorate-Type, Quorate-Index, Idempotent-Replayed";
/// How long a browser remembers that, in seconds.
const REMEMBERED_S: &str = "600";

/// What encrypts the connections of browsers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encryption {
    None,
    /// A proxy before the node.
    Proxy,
    /// The node, by its certificate.
    Node,
}

/// What sends a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sender {
    /// A program, or a page that a node has served.
    Own,
    /// A page of another server, which the settings allow.
    Listed,
}

/// The origins of pages that may use the node.
#[derive(Debug)]
pub(crate) struct Origins {
    listed: Vec<WebAddress>,
    nodes: watch::Receiver<Vec<NodeAddress>>,
    encryption: Encryption,
}

impl Origins {
    /// Those in the settings, and the addresses of `nodes`.
    pub(super) fn new(
        listed: Vec<WebAddress>,
        nodes: watch::Receiver<Vec<NodeAddress>>,
        encryption: Encryption,
    ) -> Self {
        Self { listed, nodes, encryption }
    }

    /// What sends a request with these headers; none: a page that may not.
    #[must_use]
    pub(crate) fn sender(&self, headers: &HeaderMap) -> Option<Sender> {
        let host = headers.get(header::HOST).map(|host| host.to_str().unwrap_or_default());
        let is_certified = self.encryption == Encryption::Node;
        if !is_certified && host.is_some_and(|host| !self.is_known_host(host)) {
            return None;
        }
        let Some(origin) = headers.get(header::ORIGIN) else { return Some(Sender::Own) };
        let origin = WebAddress::parse(origin.to_str().ok()?).ok()?;
        // Somebody in the network can serve a page without TLS under the name of a node that has it.
        let scheme = if self.encryption == Encryption::None { "http" } else { "https" };
        let own = host.and_then(|host| WebAddress::parse(&format!("{scheme}://{host}")).ok());
        if own.as_ref() == Some(&origin) || self.any_node(|node| *node == origin) {
            return Some(Sender::Own);
        }
        self.listed.contains(&origin).then_some(Sender::Listed)
    }

    /// As [`sender`](Self::sender), for a request for this path. MQTT libraries such as paho 1.6 name the node as their
    /// origin, always with the same scheme. `/mqtt` allows both, since it takes credentials from CONNECT only.
    fn sender_at(&self, path: &str, headers: &HeaderMap) -> Option<Sender> {
        self.sender(headers).or_else(|| {
            let host = headers.get(header::HOST).filter(|_| path == "/mqtt")?.to_str().ok()?;
            let origin = WebAddress::parse(headers.get(header::ORIGIN)?.to_str().ok()?).ok()?;
            let is_own = |scheme| {
                WebAddress::parse(&format!("{scheme}://{host}")).is_ok_and(|own| own == origin)
            };
            let is_known = self.encryption == Encryption::Node || self.is_known_host(host);
            (is_known && (is_own("http") || is_own("https"))).then_some(Sender::Listed)
        })
    }

    /// Any name can be made to mean this machine, and its pages would have the same origin as the node. A
    /// certificate prevents that. Without one, only names count that cannot mean another machine, and those that
    /// the nodes and the settings name.
    fn is_known_host(&self, host: &str) -> bool {
        let Ok(address) = WebAddress::parse(&format!("http://{host}")) else { return false };
        let name = address.address().host();
        let has_name = |known: &WebAddress| known.address().host() == name;
        name == "localhost"
            || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
            || self.listed.iter().any(has_name)
            || self.any_node(has_name)
    }

    /// Whether this is so for one of the other nodes.
    fn any_node(&self, is_so: impl Fn(&WebAddress) -> bool) -> bool {
        let nodes = self.nodes.borrow();
        let mut nodes = nodes.iter().filter_map(|node| WebAddress::parse(&node.address).ok());
        nodes.any(|node| is_so(&node))
    }
}

/// Refuses requests of other pages, and lets the browser show its page the answers to allowed ones.
pub(super) async fn guard(origins: &Origins, mut request: Request, next: Next) -> Response {
    match origins.sender_at(request.uri().path(), request.headers()) {
        Some(Sender::Own) => {}
        // Cookies do not depend on the port: the browser sends that of the console with requests of every page on the
        // same machine, or below the same domain. Such a page has to show credentials.
        Some(Sender::Listed) => {
            request.headers_mut().remove(header::COOKIE);
        }
        None => {
            let text =
                "this origin or host is not allowed; add it to the node's web.origins setting";
            let mut refusal = Problem::new(ErrorCode::PermissionDenied, text).into_response();
            refusal.extensions_mut().insert(Delayed);
            return refusal;
        }
    }
    let headers = request.headers();
    let origin = headers.get(header::ORIGIN).cloned();
    let asks_first = *request.method() == Method::OPTIONS
        && headers.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
    let is_cacheable = request.method().is_safe();
    let mut response = match asks_first {
        true => StatusCode::NO_CONTENT.into_response(),
        false => next.run(request).await,
    };
    let headers = response.headers_mut();
    if is_cacheable {
        headers.append(header::VARY, HeaderValue::from_static("Origin"));
    }
    let mut say = |name: HeaderName, value| {
        headers.insert(name, HeaderValue::from_static(value));
    };
    if asks_first {
        say(header::ACCESS_CONTROL_ALLOW_METHODS, METHODS);
        say(header::ACCESS_CONTROL_ALLOW_HEADERS, REQUEST_HEADERS);
        say(header::ACCESS_CONTROL_MAX_AGE, REMEMBERED_S);
    }
    if let Some(origin) = origin {
        say(header::ACCESS_CONTROL_EXPOSE_HEADERS, ANSWER_HEADERS);
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sender(origins: &Origins, host: &str, origin: Option<&str>) -> Option<Sender> {
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, HeaderValue::from_str(host).unwrap());
        if let Some(origin) = origin {
            headers.insert(header::ORIGIN, HeaderValue::from_str(origin).unwrap());
        }
        origins.sender(&headers)
    }

    fn origins(encryption: Encryption) -> Origins {
        let listed = vec![WebAddress::parse("https://app.example").unwrap()];
        let (name, address) = ("n2".to_owned(), "http://127.0.0.1:7413".to_owned());
        let (_, nodes) = watch::channel(vec![NodeAddress { name, address }]);
        Origins::new(listed, nodes, encryption)
    }

    #[test]
    fn pages_of_the_nodes_and_of_listed_origins_are_allowed() {
        let origins = origins(Encryption::None);
        let here = "127.0.0.1:7403";
        for (origin, expected) in [
            (None, Some(Sender::Own)),
            (Some("http://127.0.0.1:7403"), Some(Sender::Own)),
            (Some("http://127.0.0.1:7413"), Some(Sender::Own)),
            (Some("https://app.example"), Some(Sender::Listed)),
            (Some("http://app.example"), None),
            (Some("https://app.example:8443"), None),
            (Some("http://127.0.0.1:8080"), None),
            (Some("https://other.example"), None),
            (Some("null"), None),
        ] {
            assert_eq!(sender(&origins, here, origin), expected, "{origin:?}");
        }
        assert_eq!(origins.sender(&HeaderMap::new()), Some(Sender::Own));
    }

    #[test]
    fn a_name_that_was_made_to_mean_this_machine_is_refused() {
        for (host, expected) in [
            ("localhost:7403", true),
            ("[::1]:7403", true),
            ("app.example", true),
            ("evil.example:7403", false),
            ("evil.example", false),
            ("", false),
        ] {
            for encryption in [Encryption::None, Encryption::Proxy] {
                let known = sender(&origins(encryption), host, None).is_some();
                assert_eq!(known, expected, "{host}");
            }
            let protected = sender(&origins(Encryption::Node), host, None);
            assert_eq!(protected, Some(Sender::Own), "a certificate protects {host}");
        }
        let evil = Some("http://evil.example:7403");
        assert_eq!(sender(&origins(Encryption::None), "evil.example:7403", evil), None);
    }

    #[test]
    fn a_page_without_tls_under_the_name_of_an_encrypted_node_is_not_its_own() {
        for (encryption, host) in
            [(Encryption::Node, "n1.example:7403"), (Encryption::Proxy, "app.example")]
        {
            let origins = origins(encryption);
            let page = |scheme: &str| sender(&origins, host, Some(&format!("{scheme}://{host}")));
            assert_eq!((page("https"), page("http")), (Some(Sender::Own), None), "{host}");
        }
    }

    #[test]
    fn mqtt_libraries_may_name_the_node_with_either_scheme() {
        for (encryption, host, origin, expected) in [
            (Encryption::None, "127.0.0.1:7403", "https://127.0.0.1:7403", true),
            (Encryption::Node, "n1.example:7403", "http://n1.example:7403", true),
            (Encryption::None, "127.0.0.1:7403", "https://127.0.0.1:8080", false),
            (Encryption::None, "evil.example:7403", "https://evil.example:7403", false),
        ] {
            let headers = [(header::HOST, host), (header::ORIGIN, origin)];
            let headers = headers.map(|(name, text)| (name, HeaderValue::from_static(text)));
            let (origins, headers) = (origins(encryption), HeaderMap::from_iter(headers));
            assert_eq!(origins.sender_at("/mqtt", &headers).is_some(), expected, "{origin}");
            assert_eq!(origins.sender_at("/v1/ws", &headers), None, "{origin}");
        }
    }
}
