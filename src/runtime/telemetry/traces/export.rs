//! Sends spans by OTLP over HTTP, in its JSON encoding. A receiver that is busy gets a second request; what it
//! does not take then is dropped.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::body::{Body as _, Incoming};
use hyper::header::{CONTENT_TYPE, HOST, RETRY_AFTER};
use hyper::http::uri::PathAndQuery;
use hyper::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{QUEUED_SPANS_MAX, Source, Span, Tracer};
use crate::resolver::{LOOK_UP_TIME_MAX, Resolver};
use crate::telemetry::event;

/// Between two requests.
const EXPORT_INTERVAL: Duration = Duration::from_secs(1);
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// The statuses after which OTLP allows a retry.
const RETRYABLE: [u16; 4] = [429, 502, 503, 504];
/// The longest `Retry-After` that is awaited. Meanwhile the queue fills.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(5);
/// What is read of an answer, and what is logged of its message.
const ANSWER_BYTES_MAX: usize = 64 * 1024;
const MESSAGE_CHARS_MAX: usize = 200;
/// Between two log lines about lost spans.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
// Of the enumerations of OTLP.
const KIND_INTERNAL: u8 = 1;
const KIND_SERVER: u8 = 2;
const STATUS_ERROR: u8 = 2;

/// Spans of a request that the receiver has not taken.
#[derive(Debug, PartialEq, Eq)]
struct Loss {
    spans: u64,
    reason: String,
}

pub(super) async fn run(tracer: &Tracer, receiver: Uri, mut queue: mpsc::Receiver<Span>) {
    let (mut spans, mut report_due, mut error) = (Vec::new(), tracer.now(), None);
    while queue.recv_many(&mut spans, QUEUED_SPANS_MAX).await > 0 {
        if let Some(loss) =
            export(&receiver, body(&tracer.source, &spans), spans.len() as u64).await
        {
            tracer.lost.fetch_add(loss.spans, Ordering::Relaxed);
            error = Some(loss.reason);
        }
        spans.clear();
        if tracer.now() >= report_due && tracer.lost.load(Ordering::Relaxed) > 0 {
            let (lost, error) = (tracer.lost.swap(0, Ordering::Relaxed), error.take());
            tracing::warn!(event = event::SPANS_LOST, lost, %receiver, error, "spans are lost");
            report_due = tracer.now() + REPORT_INTERVAL;
        }
        tokio::time::sleep(EXPORT_INTERVAL).await;
    }
}

fn body(source: &Source, spans: &[Span]) -> String {
    let (now, wall_ns) = (source.now)();
    let time = |at: Instant| wall_ns.saturating_sub((now - at).as_nanos()).to_string();
    let attribute = |key: &str, text: &str| json!({ "key": key, "value": { "stringValue": text } });
    let span = |span: &Span| {
        let attributes = span.attributes.iter().map(|(key, text)| attribute(key, text));
        json!({
            "traceId": format!("{:032x}", span.trace),
            "spanId": format!("{:016x}", span.id),
            "parentSpanId": span.parent.map(|id| format!("{id:016x}")).unwrap_or_default(),
            "name": span.name,
            "kind": if span.name == "command" { KIND_SERVER } else { KIND_INTERNAL },
            "startTimeUnixNano": time(span.during.0),
            "endTimeUnixNano": time(span.during.1),
            "attributes": attributes.collect::<Value>(),
            "status": { "code": if span.has_failed { STATUS_ERROR } else { 0 } },
        })
    };
    let service = [
        attribute("service.name", "quorate"),
        attribute("service.version", env!("CARGO_PKG_VERSION")),
        attribute("service.instance.id", &source.node),
    ];
    let spans: Value = spans.iter().map(span).collect();
    json!({ "resourceSpans": [{
        "resource": { "attributes": service },
        "scopeSpans": [{ "scope": { "name": "quorate" }, "spans": spans }],
    }] })
    .to_string()
}

/// Sends a body with so many spans, and again if the receiver asks for that.
async fn export(receiver: &Uri, body: String, spans: u64) -> Option<Loss> {
    let mut answer = post(receiver, body.clone()).await;
    if let Some(pause) = answer.as_ref().ok().and_then(retry_pause) {
        tokio::time::sleep(pause).await;
        answer = post(receiver, body).await;
    }
    match answer {
        Ok(answer) if answer.status().is_success() => rejected(answer.body(), spans),
        Ok(answer) => Some(Loss { spans, reason: format!("the answer is {}", answer.status()) }),
        Err(error) => Some(Loss { spans, reason: error.to_string() }),
    }
}

/// `None` if there is no retry, also if the receiver wants a longer pause than the exporter can afford.
fn retry_pause(answer: &Response<Vec<u8>>) -> Option<Duration> {
    let asked = answer.headers().get(RETRY_AFTER);
    let seconds = asked.and_then(|asked| asked.to_str().ok()?.parse().ok());
    let pause = seconds.map_or(EXPORT_INTERVAL, Duration::from_secs);
    (RETRYABLE.contains(&answer.status().as_u16()) && pause <= RETRY_AFTER_MAX).then_some(pause)
}

/// The spans that a successful answer reports as rejected, of those that were `sent`.
fn rejected(answer: &[u8], sent: u64) -> Option<Loss> {
    let answer: Value = serde_json::from_slice(answer).ok()?;
    let partial = answer.get("partialSuccess")?;
    // The encoding allows a text for a number of 64 bits.
    let count = partial.get("rejectedSpans")?;
    let spans = count.as_u64().or_else(|| count.as_str()?.parse().ok())?.min(sent);
    let message = partial.get("errorMessage").and_then(Value::as_str).unwrap_or("no reason given");
    let message: String = message.chars().take(MESSAGE_CHARS_MAX).collect();
    (spans > 0).then(|| Loss { spans, reason: format!("the receiver rejects spans: {message}") })
}

async fn post(receiver: &Uri, body: String) -> io::Result<Response<Vec<u8>>> {
    let (host, port) = (receiver.host().unwrap_or_default(), receiver.port_u16().unwrap_or(80));
    let name = host.trim_matches(['[', ']']);
    let found = Resolver::system().resolve(name, port, LOOK_UP_TIME_MAX).await.into_addresses();
    if found.is_empty() {
        return Err(io::Error::other("the host name cannot be resolved"));
    }
    let target = receiver.path_and_query().map_or("/", PathAndQuery::as_str);
    let request = Request::post(target).header(HOST, format!("{host}:{port}"));
    let request = request.header(CONTENT_TYPE, "application/json").body(body);
    let exchange = exchange(&found, request.map_err(io::Error::other)?);
    tokio::time::timeout(EXPORT_TIMEOUT, exchange).await?
}

async fn exchange(to: &[SocketAddr], request: Request<String>) -> io::Result<Response<Vec<u8>>> {
    let stream = TokioIo::new(TcpStream::connect(to).await?);
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(stream).await.map_err(io::Error::other)?;
    let answer = async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        Ok(Response::from_parts(head, beginning(body).await))
    };
    let answer: Result<_, hyper::Error> = tokio::select! {
        answer = answer => answer,
        Err(error) = connection => Err(error),
    };
    answer.map_err(io::Error::other)
}

/// A body up to its end, an error or the limit.
async fn beginning(mut body: Incoming) -> Vec<u8> {
    let mut bytes = Vec::new();
    while bytes.len() < ANSWER_BYTES_MAX
        && let Some(Ok(frame)) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await
    {
        bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
    }
    bytes
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// Exports ten spans to a receiver with these statuses and bodies. Gives the requests and the lost spans.
    async fn exported(answers: &[(u16, &str)]) -> (usize, u64) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let receiver = format!("http://{}/v1/traces?team=a", listener.local_addr().unwrap());
        let receiver: Uri = receiver.parse().unwrap();
        let mut requests = 0;
        let receiving = async {
            for (status, body) in answers.iter().cycle() {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = Vec::new();
                while !request.ends_with(b"spans") {
                    request.push(stream.read_u8().await.unwrap());
                }
                assert!(request.starts_with(b"POST /v1/traces?team=a "));
                requests += 1;
                let length = body.len();
                let answer = format!(
                    "HTTP/1.1 {status} X\r\nretry-after: 0\r\ncontent-length: {length}\r\n\r\n{body}"
                );
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        };
        let loss = tokio::select! {
            () = receiving => panic!("the receiver has no answers"),
            loss = export(&receiver, "spans".to_owned(), 10) => loss,
        };
        (requests, loss.map_or(0, |loss| loss.spans))
    }

    #[tokio::test]
    async fn a_busy_receiver_gets_one_retry() {
        for status in [429, 502, 503, 504] {
            assert_eq!(exported(&[(status, ""), (200, "{}")]).await, (2, 0), "{status}");
        }
        assert_eq!(exported(&[(503, "")]).await, (2, 10));
        assert_eq!(exported(&[(400, "")]).await, (1, 10));
        let later = Response::builder().status(429).header(RETRY_AFTER, "60").body(Vec::new());
        assert_eq!(retry_pause(&later.unwrap()), None);
    }

    #[tokio::test]
    async fn rejected_spans_are_counted() {
        for (count, lost) in [("3", 3), ("\"4\"", 4), ("0", 0), ("99", 10), ("null", 0)] {
            let body = format!(r#"{{"partialSuccess":{{"rejectedSpans":{count}}}}}"#);
            assert_eq!(exported(&[(200, body.as_str())]).await, (1, lost), "{count}");
        }
    }
}
