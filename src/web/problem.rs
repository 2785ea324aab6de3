//! Refusals as HTTP answers: `application/problem+json` (RFC 9457) with the number of the wire error.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;

use quorate_domain::limits::Limit;
use quorate_gateway::session::refusal::OpenRefused;
use quorate_protocol::ErrorCode;

/// What a client that has no credentials, or wrong ones, is asked for.
const CHALLENGE: &str = "Basic realm=\"quorate\", charset=\"UTF-8\"";
/// The type of these answers.
pub(super) const PROBLEM_JSON: &str = "application/problem+json";

/// Why a request has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(super) status: StatusCode,
    /// The wire error.
    pub(super) code: ErrorCode,
    /// For people.
    pub(super) detail: String,
    /// When the same request may succeed, in milliseconds; none: not without a change.
    pub(super) retry_ms: Option<u32>,
    /// The failing step of a transaction, counted from 1.
    pub(super) step: Option<u16>,
}

/// An explanation can quote the request, and waits in memory until the client reads it.
const DETAIL_BYTES_MAX: usize = 4 * 1024;

/// Among the extensions of an answer: it is sent after a delay. The connection continues after it, and a refused origin
/// never counts against the address: any page can have the browser of an honest user send such requests, and must not lock
/// out the user by them, or everybody at the same address.
#[derive(Debug, Clone, Copy)]
pub(super) struct Delayed;

/// The body of an answer.
#[derive(Serialize)]
struct Body<'a> {
    title: &'a str,
    status: u16,
    code: u16,
    detail: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    step: Option<u16>,
}

impl Problem {
    /// The refusal by a fixed limit. It is counted in the metrics.
    pub(crate) fn by_limit(code: ErrorCode, limit: Limit) -> Self {
        quorate_runtime::telemetry::metrics::limit_exceeded(limit);
        Self::new(code, limit.exceeded())
    }

    /// A refusal whose status and retry hint follow from its code.
    #[must_use]
    pub(super) fn new(code: ErrorCode, detail: impl ToString) -> Self {
        Self::from(OpenRefused::new(code, detail)).with_status(status_of(code))
    }

    /// A refusal of which the code says everything.
    #[must_use]
    pub(super) fn of(code: ErrorCode) -> Self {
        Self::new(code, code)
    }

    /// The same with another status.
    #[must_use]
    pub(super) fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    #[must_use]
    pub(super) fn to_json(&self) -> String {
        let body = Body {
            title: self.status.canonical_reason().unwrap_or_default(),
            status: self.status.as_u16(),
            code: self.code.number(),
            detail: self
                .detail
                .get(..self.detail.floor_char_boundary(DETAIL_BYTES_MAX))
                .unwrap_or_default(),
            step: self.step,
        };
        serde_json::to_string(&body).unwrap_or_default()
    }
}

impl From<OpenRefused> for Problem {
    fn from(refusal: OpenRefused) -> Self {
        let OpenRefused { code, text, retry_ms, .. } = refusal;
        let status = match code {
            // 504 would say that the request may have taken effect, but without a session it has not begun.
            ErrorCode::Deadline => StatusCode::SERVICE_UNAVAILABLE,
            _ => status_of(code),
        };
        Self { status, code, detail: code.explained(&text), retry_ms, step: None }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut response = (self.status, self.to_json()).into_response();
        if OpenRefused::is_for_credentials(self.code) {
            response.extensions_mut().insert(Delayed);
        }
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if let Some(retry_ms) = self.retry_ms {
            // The header has whole seconds.
            let seconds = retry_ms.div_ceil(1_000).max(1);
            headers.insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(CHALLENGE));
        }
        response
    }
}

/// The HTTP status of a wire error.
fn status_of(code: ErrorCode) -> StatusCode {
    match code {
        ErrorCode::BadCredentials | ErrorCode::AnonymousRefused | ErrorCode::CredentialsExpired => {
            StatusCode::UNAUTHORIZED
        }
        ErrorCode::TokenExpired | ErrorCode::CredentialsRevoked => StatusCode::UNAUTHORIZED,
        ErrorCode::PermissionDenied => StatusCode::FORBIDDEN,
        ErrorCode::NoSuchTopic | ErrorCode::NoSuchQueue | ErrorCode::NoSuchJob => {
            StatusCode::NOT_FOUND
        }
        ErrorCode::ExistsMismatch
        | ErrorCode::ExclusiveWriter
        | ErrorCode::OverlappingWriter
        | ErrorCode::OtherLog
        | ErrorCode::ReferenceTopic
        | ErrorCode::RemoteTopic
        | ErrorCode::StaleReceipt
        | ErrorCode::PatchFailed
        | ErrorCode::FeatureLevel => StatusCode::CONFLICT,
        ErrorCode::UnsatisfiedConstraint => StatusCode::PRECONDITION_FAILED,
        ErrorCode::ValueTooLarge | ErrorCode::FrameTooLong => StatusCode::PAYLOAD_TOO_LARGE,
        ErrorCode::KeyReused => StatusCode::UNPROCESSABLE_ENTITY,
        ErrorCode::TooManyRequests | ErrorCode::TooManyKeys | ErrorCode::QueueFull => {
            StatusCode::TOO_MANY_REQUESTS
        }
        ErrorCode::Deadline => StatusCode::GATEWAY_TIMEOUT,
        ErrorCode::DiskFull | ErrorCode::StateLimit => StatusCode::INSUFFICIENT_STORAGE,
        ErrorCode::QuotaExceeded => StatusCode::INSUFFICIENT_STORAGE,
        ErrorCode::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        code if code.is_transient() => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_REQUEST,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_the_status_that_http_clients_expect() {
        for (code, status) in [
            (ErrorCode::InvalidPath, 400),
            (ErrorCode::InvalidSpecification, 400),
            (ErrorCode::IncompatibleValue, 400),
            (ErrorCode::InvalidSelector, 400),
            (ErrorCode::BeyondEnd, 400),
            (ErrorCode::BadCredentials, 401),
            (ErrorCode::AnonymousRefused, 401),
            (ErrorCode::PermissionDenied, 403),
            (ErrorCode::NoSuchTopic, 404),
            (ErrorCode::ExistsMismatch, 409),
            (ErrorCode::UnsatisfiedConstraint, 412),
            (ErrorCode::ValueTooLarge, 413),
            (ErrorCode::TooManyRequests, 429),
            (ErrorCode::Internal, 500),
            (ErrorCode::Overloaded, 503),
            (ErrorCode::Inquorate, 503),
            (ErrorCode::Draining, 503),
            (ErrorCode::Deadline, 504),
            (ErrorCode::DiskFull, 507),
            (ErrorCode::StateLimit, 507),
            (ErrorCode::QuotaExceeded, 507),
        ] {
            assert_eq!(Problem::of(code).status.as_u16(), status, "{code}");
        }
    }

    #[test]
    fn an_answer_names_the_error_and_when_to_try_again() {
        let response = Problem::new(ErrorCode::Inquorate, "no \"quorum\"").into_response();
        assert_eq!(response.status(), 503);
        assert_eq!(response.headers()[header::CONTENT_TYPE], PROBLEM_JSON);
        assert_eq!(response.headers()[header::RETRY_AFTER], "1");
        assert!(!response.headers().contains_key(header::WWW_AUTHENTICATE));
        let refused = Problem::new(ErrorCode::BadCredentials, "for \"ann\"");
        let detail = r#"the principal or the password is wrong (402): for \"ann\""#;
        assert_eq!(
            refused.to_json(),
            format!(r#"{{"title":"Unauthorized","status":401,"code":402,"detail":"{detail}"}}"#)
        );
        let response = refused.into_response();
        assert_eq!(response.headers()[header::WWW_AUTHENTICATE], CHALLENGE);
        assert!(!response.headers().contains_key(header::RETRY_AFTER));
    }
}
