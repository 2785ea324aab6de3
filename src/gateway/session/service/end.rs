//! How a session leaves its connection, and what its client is informed of.

use std::sync::Arc;

use super::Session;
use crate::diagnosis::disconnections::Disconnection;
use crate::session::detach;
use crate::session::registry::Ending;
use quorate_domain::effect::CloseReason;
use quorate_protocol::ErrorCode;
use quorate_runtime::telemetry::{event, metrics};

/// Why a session leaves its connection.
#[derive(Debug)]
pub enum End {
    /// The connection is gone.
    Lost,
    /// The client ended the session.
    Goodbye,
    /// The client broke the protocol.
    Violation(ErrorCode, String),
    /// The node ends it.
    Ended(Ending),
}

/// The last message to a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Closing {
    /// Why the connection ends.
    pub code: ErrorCode,
    /// When the client may connect again, in milliseconds; valid if the code is transient.
    pub retry_ms: u32,
    /// For people.
    pub text: String,
}

impl Session {
    /// Ends the session's part in this connection, and has the log informed. Gives the last message to
    /// the client; none if there is no client to send it to.
    pub fn end(&self, end: End) -> Option<Closing> {
        self.end_because(end, None)
    }

    /// Like [`end`](Self::end), for a front that can give operators a more exact reason.
    pub fn end_because(&self, end: End, reason: Option<String>) -> Option<Closing> {
        // Commands and HTTP requests close many short sessions, which would displace the records of real faults.
        if self.client_id.is_some() || !matches!(end, End::Goodbye) {
            self.context.registry.disconnections.record(Disconnection {
                session: self.session,
                epoch: self.epoch,
                client_id: self.client_id.clone(),
                principal: Arc::clone(&self.principal),
                address: Arc::clone(&self.address),
                at_ms: self.context.clock.wall_ms(),
                reason: reason.unwrap_or_else(|| self.reason_for(&end)),
                refusal: self.activity().refusals.last_text(),
            });
        }
        self.events.subscriber.leave();
        if let Some(local) = &self.local {
            local.subscriber.leave();
        }
        let (context, session) = (&self.context, self.session);
        let closing = match end {
            End::Lost => {
                detach::detach(context, session, self.epoch);
                return None;
            }
            End::Goodbye => {
                detach::close(context, session, CloseReason::ByClient);
                Closing { code: ErrorCode::None, retry_ms: 0, text: String::new() }
            }
            End::Violation(code, text) => {
                tracing::warn!(
                    event = event::CLIENT_REFUSED,
                    %session,
                    %code,
                    text = before_quotation(&text),
                    "a client violated the protocol"
                );
                detach::close(context, session, CloseReason::ProtocolError);
                Closing { code, retry_ms: 0, text }
            }
            End::Ended(Ending { code, retry_ms, already_recorded }) => {
                if !already_recorded {
                    detach::detach(context, session, self.epoch);
                }
                let text =
                    self.buffers.reason_for_disconnection().unwrap_or_else(|| code.to_string());
                Closing { code, retry_ms, text }
            }
        };
        metrics::connection_closed(closing.code.number());
        Some(closing)
    }

    fn reason_for(&self, end: &End) -> String {
        match end {
            End::Lost => "the connection was lost".to_owned(),
            End::Goodbye => "the client disconnected".to_owned(),
            End::Violation(_, text) => format!("protocol error: {}", before_quotation(text)),
            End::Ended(Ending { code, .. }) => {
                self.buffers.reason_for_disconnection().unwrap_or_else(|| code.to_string())
            }
        }
    }
}

/// The part of a text before its first quotation. A parser's error quotes the input, which may be a token or a password
/// in the wrong field.
fn before_quotation(text: &str) -> &str {
    text.split(['"', '`']).next().unwrap_or_default().trim_end()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_error_quotes_is_not_logged() {
        for (text, logged) in [
            ("unknown variant `hunter2`, expected `token`", "unknown variant"),
            ("invalid type: string \"hunter2\", expected a map", "invalid type: string"),
            ("a frame without a kind", "a frame without a kind"),
        ] {
            assert_eq!(before_quotation(text), logged);
        }
    }
}
