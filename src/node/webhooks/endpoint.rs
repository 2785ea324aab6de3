//! One request to a receiver, signed by the Standard Webhooks specification.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use reqwest::header::{CONTENT_TYPE, RETRY_AFTER};
use reqwest::{Client, ClientBuilder, StatusCode, Url};
use ring::hmac;
use serde::Serialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

use quorate_protocol::queues::WireJob;
use quorate_runtime::clock::wall_time_text;
use quorate_runtime::http_client::root_cause;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Common servers close an idle connection after two seconds or more, and a request that crosses the close would fail.
const IDLE_TIMEOUT: Duration = Duration::from_millis(1_500);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);
/// A connection can be used again only after its response has been read. It is closed instead if the response is longer.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

pub(super) struct Endpoint {
    client: Client,
    url: Url,
    keys: Vec<hmac::Key>,
}

/// Why a receiver has not accepted a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// No connection was made, so the job cannot be the cause.
    NotSent,
    /// The job or the receiver is at fault.
    Failed { retry_after: Option<Duration> },
    /// It wants no more jobs.
    Gone,
}

#[derive(Serialize)]
struct Payload<'a> {
    r#type: &'a str,
    timestamp: String,
    queue: &'a str,
    data: &'a WireJob,
}

impl Endpoint {
    pub(super) fn new(
        builder: ClientBuilder,
        url: Url,
        keys: Vec<hmac::Key>,
    ) -> Result<Self, String> {
        let builder = builder.connect_timeout(CONNECT_TIMEOUT).timeout(REQUEST_TIMEOUT);
        let client = builder.pool_idle_timeout(IDLE_TIMEOUT).build();
        Ok(Self { client: client.map_err(|error| root_cause(&error))?, url, keys })
    }

    /// Only the body has texts from publishers.
    pub(super) async fn post(
        &self,
        queue: &str,
        job: &WireJob,
        now_ms: u64,
    ) -> Result<(), (Fault, String)> {
        let r#type = if job.removed { "topic.removed" } else { "topic.published" };
        let payload =
            Payload { r#type, timestamp: wall_time_text(job.timestamp_ms), queue, data: job };
        let failed = Fault::Failed { retry_after: None };
        let body = serde_json::to_vec(&payload).map_err(|error| (failed, error.to_string()))?;
        let now_s = now_ms / 1_000;
        let request = self
            .client
            .post(self.url.clone())
            .header(CONTENT_TYPE, "application/json")
            .header("webhook-id", &job.id)
            .header("webhook-timestamp", now_s)
            .header("webhook-signature", self.signatures(&job.id, now_s, &body));
        let mut response = request.body(body).send().await.map_err(|error| {
            let fault = if error.is_connect() { Fault::NotSent } else { failed };
            (fault, root_cause(&error.without_url()))
        })?;
        let mut read_bytes = 0;
        while read_bytes < RESPONSE_BYTES_MAX
            && let Ok(Some(part)) = response.chunk().await
        {
            read_bytes += part.len();
        }
        let fault = match response.status() {
            status if status.is_success() => return Ok(()),
            StatusCode::GONE => Fault::Gone,
            status => {
                let asked = response.headers().get(RETRY_AFTER);
                let asked = asked.and_then(|it| retry_after(it.to_str().ok()?, now_s));
                // This status asks for a later request even without the header.
                let is_limited = status == StatusCode::TOO_MANY_REQUESTS;
                Fault::Failed {
                    retry_after: asked.or_else(|| is_limited.then_some(Duration::ZERO)),
                }
            }
        };
        Err((fault, format!("status {}", response.status())))
    }

    fn signatures(&self, id: &str, now_s: u64, body: &[u8]) -> String {
        let sign = |key| {
            let mut signature = hmac::Context::with_key(key);
            signature.update(format!("{id}.{now_s}.").as_bytes());
            signature.update(body);
            format!("v1,{}", BASE64.encode(signature.sign()))
        };
        self.keys.iter().map(sign).collect::<Vec<_>>().join(" ")
    }
}

fn retry_after(text: &str, now_s: u64) -> Option<Duration> {
    let until_date = || {
        u64::try_from(OffsetDateTime::parse(text, &Rfc2822).ok()?.unix_timestamp())
            .ok()?
            .checked_sub(now_s)
    };
    Some(Duration::from_secs(text.parse().ok().or_else(until_date)?).min(RETRY_AFTER_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let seconds = ["7", "Thu, 01 Jan 1970 00:02:00 GMT", "99999999", "soon"]
            .map(|it| Some(retry_after(it, 100)?.as_secs()));
        assert_eq!(seconds, [Some(7), Some(20), Some(3_600), None]);
    }
}
