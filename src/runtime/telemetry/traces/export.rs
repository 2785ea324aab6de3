//! Sends spans by OTLP over HTTP, in its JSON encoding. A receiver that is busy gets a second request; what it
//! does not take then is dropped.

use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use hyper::{Response, Uri};
use percent_encoding::percent_decode_str;
use reqwest::Client;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{QUEUED_SPANS_MAX, Source, Span, Tracer};
use crate::http_client::{builder, root_cause, tls_settings};
use crate::telemetry::event;

const HEADERS_VARIABLE: &str = "OTEL_EXPORTER_OTLP_HEADERS";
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
    let client = client(&receiver);
    while queue.recv_many(&mut spans, QUEUED_SPANS_MAX).await > 0 {
        let count = spans.len() as u64;
        let loss = match &client {
            Ok(client) => export(client, &receiver, body(&tracer.source, &spans), count).await,
            Err(reason) => Some(Loss { spans: count, reason: reason.clone() }),
        };
        if let Some(loss) = loss {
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
async fn export(client: &Client, receiver: &Uri, body: String, spans: u64) -> Option<Loss> {
    let mut answer = post(client, receiver, body.clone()).await;
    if let Some(pause) = answer.as_ref().ok().and_then(retry_pause) {
        tokio::time::sleep(pause).await;
        answer = post(client, receiver, body).await;
    }
    match answer {
        Ok(answer) if answer.status().is_success() => rejected(answer.body(), spans),
        Ok(answer) => Some(Loss { spans, reason: format!("the answer is {}", answer.status()) }),
        Err(error) => Some(Loss { spans, reason: root_cause(&error) }),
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

/// The client for a receiver, with the headers of the environment.
fn client(receiver: &Uri) -> Result<Client, String> {
    let has_tls = receiver.scheme_str() == Some("https");
    let headers = parse_headers(&std::env::var(HEADERS_VARIABLE).unwrap_or_default())
        .ok_or_else(|| format!("{HEADERS_VARIABLE} must have the form NAME=VALUE,NAME=VALUE"))?;
    let builder = builder(tls_settings(has_tls)?).default_headers(headers).timeout(EXPORT_TIMEOUT);
    // A receiver without TLS is nearby, and a proxy for the object store would not reach it.
    let builder = if has_tls { builder } else { builder.no_proxy() };
    builder.build().map_err(|error| root_cause(&error))
}

/// Reads `NAME=VALUE` pairs with percent-encoded values, as OpenTelemetry specifies them.
fn parse_headers(text: &str) -> Option<HeaderMap> {
    let header = |pair: &str| {
        let (name, value) = pair.split_once('=')?;
        let bytes: Vec<u8> = percent_decode_str(value.trim()).collect();
        let mut value = HeaderValue::from_bytes(&bytes).ok()?;
        value.set_sensitive(true);
        Some((name.trim().parse::<HeaderName>().ok()?, value))
    };
    text.split_terminator(',').map(header).collect()
}

/// The answer has its body up to its end, an error or the limit.
async fn post(client: &Client, receiver: &Uri, body: String) -> reqwest::Result<Response<Vec<u8>>> {
    let request = client.post(receiver.to_string()).header(CONTENT_TYPE, "application/json");
    let mut response = request.body(body).send().await?;
    let mut answer = Response::new(Vec::new());
    *answer.status_mut() = response.status();
    *answer.headers_mut() = response.headers().clone();
    while answer.body().len() < ANSWER_BYTES_MAX
        && let Ok(Some(chunk)) = response.chunk().await
    {
        answer.body_mut().extend_from_slice(&chunk);
    }
    Ok(answer)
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
        let client = client(&receiver).unwrap();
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
                    "HTTP/1.1 {status} X\r\nconnection: close\r\nretry-after: 0\r\ncontent-length: {length}\r\n\r\n{body}"
                );
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        };
        let loss = tokio::select! {
            () = receiving => panic!("the receiver has no answers"),
            loss = export(&client, &receiver, "spans".to_owned(), 10) => loss,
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
