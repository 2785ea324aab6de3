//! Counts a large body, or a long line of one, towards the node's memory for large messages.

use std::future::poll_fn;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Notify;

use crate::problem::Problem;
use quorate_protocol::ErrorCode;
use quorate_runtime::memory::{BufferAccount, InputGate, SocketAccount};

/// The default counts nothing, for the small bodies of clients that are not known yet.
#[derive(Debug, Default)]
pub(crate) struct Upload {
    gate: InputGate,
    overdue: Arc<Notify>,
}

impl Upload {
    /// The upload is refused with the reason if `socket` has to give way.
    pub(super) fn of(account: &BufferAccount, socket: Option<&SocketAccount>) -> Self {
        let overdue = Arc::<Notify>::default();
        let notify = Arc::clone(&overdue);
        let account = account.for_transfer(move || notify.notify_one());
        if let Some(socket) = socket {
            socket.charge_to(&account);
        }
        Self { gate: InputGate::new(account), overdue }
    }

    /// Waits until more may be read of at most `length` bytes, of which `received` have arrived.
    ///
    /// # Errors
    /// [`Problem`]: the node has no memory for the waiting bytes.
    pub(crate) async fn admitted(&mut self, length: usize, received: usize) -> Result<(), Problem> {
        tokio::select! {
            biased;
            () = poll_fn(|context| self.gate.poll_admitted(context, length, received)) => Ok(()),
            () = self.overdue.notified() => Err(self.refusal()),
        }
    }

    /// Waits for the upload's turn, or for its next part.
    ///
    /// # Errors
    /// [`Problem`]: the client is too slow, or has to give its memory to others.
    pub(crate) async fn unless_overdue<T>(
        &self,
        part: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        tokio::select! {
            biased;
            part = part => part,
            () = self.overdue.notified() => Err(self.refusal()),
        }
    }

    fn refusal(&self) -> Problem {
        let reason = self.gate.account().and_then(BufferAccount::reason_for_disconnection);
        Problem::new(ErrorCode::Overloaded, reason.unwrap_or_default())
    }

    /// Ends the body or line, which counts until the last slice of the result is dropped.
    pub(crate) fn finish(&mut self, bytes: Bytes) -> Bytes {
        self.gate.finish_as(bytes)
    }
}
