//! Repeats the registrations of a lost session in its successor.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tokio::sync::oneshot;

use super::registrations::Registration;
use crate::completion::{Answered, Waiter};
use crate::deliveries::SelectionMark;
use crate::error::RequestError;
use crate::outbox::Outbox;
use crate::shared::Shared;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::{ClientMessage, ErrorCode};

const FIRST_PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The registrations that were sent to a new session, with their answers.
#[derive(Debug, Default)]
pub(crate) struct Restoration(
    Vec<(Registration, oneshot::Receiver<Result<Answered, RequestError>>)>,
);

impl Restoration {
    pub(super) fn send(
        registrations: Vec<Registration>,
        outbox: &mut Outbox,
        begun: SelectionMark,
    ) -> Self {
        let mut sent = Vec::new();
        for registration in registrations {
            let (sender, answer) = oneshot::channel();
            let write = |buffer: &mut BytesMut, request| {
                ClientMessage::put_command(buffer, request, &registration.command);
            };
            // Registrations take no place in the window, which may be smaller than their number.
            let Ok(request) = outbox.command(0, Waiter::One(sender), write) else { break };
            if let Some(stream) = registration.select_for {
                outbox.select_sent(request, stream, begun);
            }
            sent.push((registration, answer));
        }
        Self(sent)
    }

    /// Repeats what is denied for the time of a call, because a control client may grant a role just after the session has
    /// opened. Closes what stays refused, so that the application does not wait for it.
    pub(crate) async fn finish(self, shared: &Shared) {
        let began = shared.clock.now();
        let mut denied = self.denied(shared).await;
        let empty: Vec<u64> = denied.iter().filter_map(|it| it.select_for).collect();
        shared.deliveries().report_current(&empty);
        shared.to_deliver.notify_one();
        let mut pause = FIRST_PAUSE;
        while !denied.is_empty() && shared.clock.since(began) < shared.config.patience.request {
            tokio::time::sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
            // A node slows a session down after many refusals, so one registration finds out for all.
            let others = denied.split_off(1);
            let again = repeat(shared, denied).await;
            denied = if again.is_empty() {
                repeat(shared, others).await
            } else {
                [others, again].concat()
            };
        }
        for registration in repeat(shared, denied).await {
            close(shared, registration, ErrorCode::PermissionDenied);
        }
    }

    /// Returns the registrations that lack a permission, and closes those that are refused for another reason.
    async fn denied(self, shared: &Shared) -> Vec<Registration> {
        let mut denied = Vec::new();
        for (registration, answer) in self.0 {
            match answer.await {
                Ok(Err(RequestError::Refused { code: ErrorCode::PermissionDenied, .. })) => {
                    denied.push(registration)
                }
                Ok(Err(RequestError::Refused { code, .. })) => close(shared, registration, code),
                _ => {}
            }
        }
        denied
    }
}

/// Sends the registrations that the application has not withdrawn, and returns those that are denied again.
async fn repeat(shared: &Shared, denied: Vec<Registration>) -> Vec<Registration> {
    if denied.is_empty() {
        return denied;
    }
    let sent = loop {
        {
            // Under this lock, a stream that is being dropped either is not repeated or is cleaned up afterwards.
            let renewal = shared.renewal();
            if Arc::strong_count(&renewal.unrecorded) == 1 {
                let is_due = |kept: &&Registration| denied.iter().any(|it| it.belongs_with(kept));
                let due = renewal.registrations.iter().filter(is_due).cloned().collect();
                let begun = shared.deliveries().begun();
                break Restoration::send(due, &mut shared.outbox(), begun);
            }
        }
        tokio::time::sleep(FIRST_PAUSE).await;
    };
    shared.to_send.notify_one();
    sent.denied(shared).await
}

fn close(shared: &Shared, registration: Registration, code: ErrorCode) {
    tracing::warn!(%code, "the new session was refused a subscription, handler or will");
    if let Some(stream) = registration.select_for {
        shared.unsubscribe(stream);
    } else if let ClientCommand::RegisterHandler { purpose, path, .. } = registration.command {
        shared.receivers().close(purpose, &path);
        shared.clean_up(ClientCommand::UnregisterHandler { purpose, path });
    }
}
