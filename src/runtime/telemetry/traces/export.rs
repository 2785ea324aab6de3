//! Sends spans by OTLP over HTTP, in its JSON encoding. What the receiver does not take is dropped.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{QUEUED_SPANS_MAX, Source, Span, Tracer};
use crate::telemetry::event;

/// Between two requests.
const EXPORT_INTERVAL: Duration = Duration::from_secs(1);
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// Between two log lines about lost spans.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
// Of the enumerations of OTLP.
const KIND_INTERNAL: u8 = 1;
const KIND_SERVER: u8 = 2;
const STATUS_ERROR: u8 = 2;

pub(super) async fn run(tracer: &Tracer, receiver: Uri, mut queue: mpsc::Receiver<Span>) {
    let (mut spans, mut report_due, mut error) = (Vec::new(), tracer.now(), None);
    while queue.recv_many(&mut spans, QUEUED_SPANS_MAX).await > 0 {
        let sent = post(&receiver, body(&tracer.source, &spans));
        let sent = tokio::time::timeout(EXPORT_TIMEOUT, sent).await;
        if let Err(failure) = sent.unwrap_or_else(|late| Err(late.into())) {
            tracer.lost.fetch_add(spans.len() as u64, Ordering::Relaxed);
            error = Some(failure.to_string());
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

async fn post(receiver: &Uri, body: String) -> io::Result<()> {
    let host = receiver.host().unwrap_or_default();
    let address = format!("{host}:{}", receiver.port_u16().unwrap_or(80));
    let request = Request::post(receiver.path()).header(HOST, &address);
    let request = request.header(CONTENT_TYPE, "application/json").body(body);
    let stream = TokioIo::new(TcpStream::connect(address).await?);
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(stream).await.map_err(io::Error::other)?;
    let answer = sender.send_request(request.map_err(io::Error::other)?);
    let answer = tokio::select! {
        answer = answer => answer,
        Err(error) = connection => Err(error),
    };
    match answer.map_err(io::Error::other)?.status() {
        status if status.is_success() => Ok(()),
        status => Err(io::Error::other(format!("the answer is {status}"))),
    }
}
