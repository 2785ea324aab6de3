//! The files that the program contains: the JavaScript client and the console.

use std::fmt::Write as _;
use std::io::Read as _;
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use flate2::Compression;
use flate2::read::GzEncoder;
use xxhash_rust::xxh3::xxh3_64;

use crate::WebContext;
use quorate_protocol::handshake::NodeAddress;

const HTML: &str = "text/html; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
/// Browsers show it; no media type is registered for declarations.
const TEXT: &str = "text/plain; charset=utf-8";

/// The client may be imported by pages of every origin. It contains no secrets.
const CLIENT: &str = "/client/";

/// One file.
#[derive(Debug)]
struct Asset {
    /// Where it is served.
    path: &'static str,
    media_type: &'static str,
    bytes: &'static [u8],
    /// The file in gzip, from its first request on.
    compressed: OnceLock<Option<Bytes>>,
}

/// `PATH MEDIA_TYPE FILE;`, the file in this folder. Those in `client/` are links to `clients/javascript`.
macro_rules! assets {
    ($($path:literal $media_type:ident $file:literal;)+) => {
        static ASSETS: [Asset; [$($path),+].len()] = [$(Asset {
            path: $path,
            media_type: $media_type,
            bytes: include_bytes!($file),
            compressed: OnceLock::new(),
        }),+];

        #[cfg(test)]
        const FILES: &[&str] = &[$($file),+];
    };
}

assets! {
    "/" HTML "console/index.html";
    "/client/quorate.d.ts" TEXT "client/quorate.d.ts";
    "/client/quorate.mjs" SCRIPT "client/quorate.mjs";
    "/console/app.mjs" SCRIPT "console/app.mjs";
    "/console/pages/disconnections.mjs" SCRIPT "console/pages/disconnections.mjs";
    "/console/pages/locks.mjs" SCRIPT "console/pages/locks.mjs";
    "/console/pages/log.mjs" SCRIPT "console/pages/log.mjs";
    "/console/pages/metrics.mjs" SCRIPT "console/pages/metrics.mjs";
    "/console/pages/network.mjs" SCRIPT "console/pages/network.mjs";
    "/console/pages/overview.mjs" SCRIPT "console/pages/overview.mjs";
    "/console/pages/principals.mjs" SCRIPT "console/pages/principals.mjs";
    "/console/pages/queue-acts.mjs" SCRIPT "console/pages/queue-acts.mjs";
    "/console/pages/queue.mjs" SCRIPT "console/pages/queue.mjs";
    "/console/pages/queues.mjs" SCRIPT "console/pages/queues.mjs";
    "/console/pages/security.mjs" SCRIPT "console/pages/security.mjs";
    "/console/pages/session.mjs" SCRIPT "console/pages/session.mjs";
    "/console/pages/sessions.mjs" SCRIPT "console/pages/sessions.mjs";
    "/console/pages/settings.mjs" SCRIPT "console/pages/settings.mjs";
    "/console/pages/topics.mjs" SCRIPT "console/pages/topics.mjs";
    "/console/pages/views.mjs" SCRIPT "console/pages/views.mjs";
    "/console/parts/alerts.mjs" SCRIPT "console/parts/alerts.mjs";
    "/console/parts/changes.mjs" SCRIPT "console/parts/changes.mjs";
    "/console/parts/chart.mjs" SCRIPT "console/parts/chart.mjs";
    "/console/parts/dom.mjs" SCRIPT "console/parts/dom.mjs";
    "/console/parts/errors.mjs" SCRIPT "console/parts/errors.mjs";
    "/console/parts/findings.mjs" SCRIPT "console/parts/findings.mjs";
    "/console/parts/health.mjs" SCRIPT "console/parts/health.mjs";
    "/console/parts/jobs.mjs" SCRIPT "console/parts/jobs.mjs";
    "/console/parts/lags.mjs" SCRIPT "console/parts/lags.mjs";
    "/console/parts/lists.mjs" SCRIPT "console/parts/lists.mjs";
    "/console/parts/live.mjs" SCRIPT "console/parts/live.mjs";
    "/console/parts/login.mjs" SCRIPT "console/parts/login.mjs";
    "/console/parts/records.mjs" SCRIPT "console/parts/records.mjs";
    "/console/parts/route.mjs" SCRIPT "console/parts/route.mjs";
    "/console/parts/samples.mjs" SCRIPT "console/parts/samples.mjs";
    "/console/parts/table.mjs" SCRIPT "console/parts/table.mjs";
    "/console/parts/usage.mjs" SCRIPT "console/parts/usage.mjs";
    "/console/parts/value.mjs" SCRIPT "console/parts/value.mjs";
    "/console/security/difference.mjs" SCRIPT "console/security/difference.mjs";
    "/console/security/editor.mjs" SCRIPT "console/security/editor.mjs";
    "/console/security/rules.mjs" SCRIPT "console/security/rules.mjs";
    "/console/topics/acts.mjs" SCRIPT "console/topics/acts.mjs";
    "/console/topics/editor.mjs" SCRIPT "console/topics/editor.mjs";
    "/console/topics/history.mjs" SCRIPT "console/topics/history.mjs";
    "/console/topics/json.mjs" SCRIPT "console/topics/json.mjs";
    "/console/topics/plot.mjs" SCRIPT "console/topics/plot.mjs";
    "/console/topics/selectors.mjs" SCRIPT "console/topics/selectors.mjs";
    "/console/topics/shell.mjs" SCRIPT "console/topics/shell.mjs";
    "/console/topics/topic.mjs" SCRIPT "console/topics/topic.mjs";
    "/console/topics/tree.mjs" SCRIPT "console/topics/tree.mjs";
    "/console/topics/watched.mjs" SCRIPT "console/topics/watched.mjs";
    "/console/style.css" STYLE "console/style.css";
}

/// A route for each file.
pub(super) fn routes() -> Router<Arc<WebContext>> {
    ASSETS.iter().fold(Router::new(), |routes, asset| {
        let answer = move |State(context): State<Arc<WebContext>>, headers: HeaderMap| async move {
            asset.answer(&headers, &context.nodes.borrow())
        };
        routes.route(asset.path, get(answer))
    })
}

impl Asset {
    fn compressed(&self) -> Option<&Bytes> {
        let compress = || {
            let mut bytes = Vec::new();
            GzEncoder::new(self.bytes, Compression::default()).read_to_end(&mut bytes).ok()?;
            Some(bytes.into())
        };
        self.compressed.get_or_init(compress).as_ref()
    }

    /// The file, or nothing if the browser has it already.
    fn answer(&self, headers: &HeaderMap, nodes: &[NodeAddress]) -> Response {
        let encodings = headers.get(header::ACCEPT_ENCODING).and_then(|it| it.to_str().ok());
        let takes_gzip = encodings.is_some_and(|it| it.split(',').any(|one| one.trim() == "gzip"));
        let compressed = takes_gzip.then(|| self.compressed()).flatten();
        let suffix = if compressed.is_some() { "-gzip" } else { "" };
        let tag = format!("\"{:016x}{suffix}\"", xxh3_64(self.bytes));
        let known = headers.get(header::IF_NONE_MATCH).and_then(|known| known.to_str().ok());
        let mut response = match known.is_some_and(|known| known.contains(&tag)) {
            true => StatusCode::NOT_MODIFIED.into_response(),
            false => compressed
                .cloned()
                .unwrap_or_else(|| Bytes::from_static(self.bytes))
                .into_response(),
        };
        let headers = response.headers_mut();
        let mut say = |name: HeaderName, value| {
            headers.insert(name, HeaderValue::from_static(value));
        };
        say(header::CONTENT_TYPE, self.media_type);
        say(header::VARY, "Accept-Encoding");
        if compressed.is_some() {
            say(header::CONTENT_ENCODING, "gzip");
        }
        say(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
        say(header::REFERRER_POLICY, "no-referrer");
        // It asks each time whether the file has changed, as it does with an upgrade of the node.
        say(header::CACHE_CONTROL, "no-cache");
        if self.path.starts_with(CLIENT) {
            say(header::ACCESS_CONTROL_ALLOW_ORIGIN, "*");
        }
        let policy = policy(nodes);
        for (name, text) in [(header::ETAG, tag), (header::CONTENT_SECURITY_POLICY, policy)] {
            // Addresses and hashes are ASCII.
            if let Ok(value) = HeaderValue::from_str(&text) {
                headers.insert(name, value);
            }
        }
        response
    }
}

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; connect-src 'self'";

/// What the pages may load and whom they may reach: nothing but this node, and the others when it fails.
fn policy(nodes: &[NodeAddress]) -> String {
    let mut policy = POLICY.to_owned();
    for NodeAddress { address, .. } in nodes {
        // Writing to a string cannot fail.
        let _ = write!(policy, " {address} {}", address.replacen("http", "ws", 1));
    }
    policy
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn files_below(folder: &Path) -> Vec<String> {
        let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        let files = entries.flat_map(|path| match path.is_dir() {
            true => files_below(&path),
            false => vec![path.to_str().unwrap().to_owned()],
        });
        files.collect()
    }

    #[test]
    fn every_file_of_the_client_and_the_console_is_served() {
        let source = Path::new(env!("CARGO_MANIFEST_DIR"));
        for folder in ["client", "console"] {
            for file in files_below(&source.join(folder)) {
                let is_served = FILES.iter().any(|served| file.ends_with(served));
                assert!(is_served, "{file} is not in the table of assets.rs");
            }
        }
    }

    /// The console loads all of its pages at startup. An operator on a slow link of 1.6 Mbit/s, such as a phone during an
    /// incident, gets this many bytes in about a second.
    #[tokio::test]
    async fn a_browser_downloads_at_most_200_kb_of_the_console() {
        let encodings = HeaderValue::from_static("gzip, deflate, br");
        let headers = HeaderMap::from_iter([(header::ACCEPT_ENCODING, encodings)]);
        let mut total = 0;
        for asset in ASSETS.iter().filter(|asset| !asset.path.starts_with(CLIENT)) {
            let body = asset.answer(&headers, &[]).into_body();
            let sent = axum::body::to_bytes(body, usize::MAX).await.unwrap();
            let mut unpacked = Vec::new();
            flate2::read::GzDecoder::new(&sent[..]).read_to_end(&mut unpacked).unwrap();
            assert_eq!(unpacked, asset.bytes);
            total += sent.len();
        }
        assert!(total <= 200_000, "{total}");
    }

    #[test]
    fn a_file_is_sent_once_and_may_reach_the_nodes_only() {
        let (name, address) = ("n2".to_owned(), "https://n2.example:7403".to_owned());
        let nodes = [NodeAddress { name, address }];
        let page = &ASSETS[0];
        let first = page.answer(&HeaderMap::new(), &nodes);
        assert_eq!(first.status(), StatusCode::OK);
        assert_eq!(first.headers()[header::CONTENT_TYPE], HTML);
        let policy = first.headers()[header::CONTENT_SECURITY_POLICY].to_str().unwrap();
        let reached = "connect-src 'self' https://n2.example:7403 wss://n2.example:7403";
        assert!(policy.starts_with("default-src 'none';") && policy.ends_with(reached), "{policy}");
        let mut headers = HeaderMap::new();
        headers.insert(header::IF_NONE_MATCH, first.headers()[header::ETAG].clone());
        assert_eq!(page.answer(&headers, &nodes).status(), StatusCode::NOT_MODIFIED);
    }
}
