//! Holds a large message back in the network until the node has memory for it.

use std::task::{Context, Poll, ready};

use bytes::Bytes;

use super::buffers::MESSAGE_BYTES_MAX;
use super::receive_window::{FlowControl, ReceiveWindow};
use super::{BufferAccount, LARGE_BYTES, Reservation};

/// The reservation for the message that a connection is receiving. Without an account, as before a login, nothing waits.
#[derive(Debug, Default)]
pub struct InputGate {
    account: Option<BufferAccount>,
    reservation: Option<Reservation>,
    reported_bytes: usize,
    window: Option<Box<ReceiveWindow>>,
}

impl InputGate {
    /// Lets the gate size the receive window of a connection.
    pub fn control(&mut self, connection: impl FlowControl + 'static) {
        connection.set_receive_window(super::NARROW_WINDOW_BYTES);
        self.window = Some(Box::new(ReceiveWindow::new(Box::new(connection))));
    }

    pub fn charge_to(&mut self, account: BufferAccount) {
        if let Some(window) = &mut self.window {
            window.control.charge_to(&account);
            window.widen(&account, false);
        }
        self.account = Some(account);
    }

    /// Records a complete message of any size.
    pub fn received(&mut self, bytes: usize) {
        if let (Some(window), Some(account)) = (&mut self.window, &self.account) {
            window.received(bytes, account);
        }
    }

    #[must_use]
    pub fn new(account: BufferAccount) -> Self {
        Self { account: Some(account), ..Self::default() }
    }

    #[must_use]
    pub fn account(&self) -> Option<&BufferAccount> {
        self.account.as_ref()
    }

    /// Ready if more may be read of a message of `length` bytes, of which `received` have arrived.
    pub fn poll_admitted(
        &mut self,
        context: &Context<'_>,
        length: usize,
        received: usize,
    ) -> Poll<()> {
        let Some(account) = self.account.as_ref().filter(|_| length >= LARGE_BYTES) else {
            return Poll::Ready(());
        };
        // Messages that end at the same time are all copied at once.
        let request = || account.request((2 * length).min(MESSAGE_BYTES_MAX));
        let reservation = self.reservation.get_or_insert_with(request);
        if !reservation.was_granted() {
            ready!(reservation.poll_granted(context));
            account.expect(length.saturating_sub(received));
            if let Some(window) = &self.window {
                window.allow_once(length.saturating_sub(received));
            }
        }
        if received >= self.reported_bytes + LARGE_BYTES {
            account.transferred(received - self.reported_bytes);
            self.reported_bytes = received;
        }
        Poll::Ready(())
    }

    /// Records bytes that the same client has taken.
    pub fn written(&self, bytes: usize) {
        if let Some(account) = &self.account {
            account.transferred(bytes);
        }
    }

    /// Whether the node holds the client back, which is no silence of the client.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.reservation.as_ref().is_some_and(|it| !it.was_granted())
    }

    /// Ends the present message.
    pub fn finish(&mut self) -> Option<Reservation> {
        self.reported_bytes = 0;
        let reservation = self.reservation.take()?;
        self.account.iter().for_each(|account| account.expect(0));
        Some(reservation)
    }

    /// Ends the present message, which counts until the last slice of the result is dropped.
    pub fn finish_as(&mut self, message: Bytes) -> Bytes {
        match self.finish() {
            Some(reservation) => reservation.attach(message),
            None => message,
        }
    }
}
