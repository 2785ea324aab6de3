//! Decides how much a client may send ahead of what the node has read.
//!
//! Unlike the buffer of a TCP socket, the receive window of QUIC is memory of the process. Clients get wide windows from a shared
//! pool. Without room there, a window stays narrow, and a large message gets credit together with its reservation.

use std::fmt::Debug;
use std::time::Duration;

use tokio::time::Instant;

use super::{BufferAccount, LARGE_BYTES, Share};

/// The window that is part of the cost of a connection.
pub const NARROW_WINDOW_BYTES: usize = LARGE_BYTES;
/// The window while the node has memory for it.
pub const WIDE_WINDOW_BYTES: usize = 256 * 1024;
/// A sender that fills a narrow window within this time is busy.
const BUSY_TIME: Duration = Duration::from_secs(1);

/// The flow control of a connection.
pub trait FlowControl: Debug + Send + Sync {
    /// Sets the receive window. Credit that a larger window has given remains until the client has used it.
    fn set_receive_window(&self, bytes: usize);

    /// Names the account for data that the connection has to take beyond its window.
    fn charge_to(&self, _account: &BufferAccount) {}
}

#[derive(Debug)]
pub(super) struct ReceiveWindow {
    pub(super) control: Box<dyn FlowControl>,
    /// Credit cannot be taken back, so the share lasts as long as the connection.
    wide: Option<Share>,
    received_bytes: usize,
    filled_at: Option<Instant>,
}

impl ReceiveWindow {
    pub(super) fn new(control: Box<dyn FlowControl>) -> Self {
        Self { control, wide: None, received_bytes: 0, filled_at: None }
    }

    /// Gives credit for bytes that have a reservation.
    pub(super) fn allow_once(&self, bytes: usize) {
        if self.wide.is_none() {
            self.control.set_receive_window(NARROW_WINDOW_BYTES + bytes);
            self.control.set_receive_window(NARROW_WINDOW_BYTES);
        }
    }

    /// Records a complete message.
    pub(super) fn received(&mut self, bytes: usize, account: &BufferAccount) {
        if self.wide.is_some() {
            return;
        }
        self.received_bytes += bytes;
        if self.received_bytes < NARROW_WINDOW_BYTES {
            return;
        }
        self.received_bytes = 0;
        let now = account.now();
        if self.filled_at.replace(now).is_some_and(|before| now < before + BUSY_TIME) {
            self.widen(account, true);
        }
    }

    pub(super) fn widen(&mut self, account: &BufferAccount, is_busy: bool) {
        self.wide = account.take_window(is_busy);
        if self.wide.is_some() {
            self.control.set_receive_window(WIDE_WINDOW_BYTES);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::clock::Clock;
    use crate::memory::Buffers;
    use quorate_model::limits::ClientClass;

    impl FlowControl for Arc<AtomicUsize> {
        fn set_receive_window(&self, bytes: usize) {
            self.store(bytes, Ordering::Relaxed);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn busy_senders_share_the_wide_windows() {
        let pool = Buffers::new(Clock::system(), || 32 << 20);
        let mut open = Vec::new();
        let mut is_widened = |principal: &str, class, messages| {
            let account = pool.account(principal.into(), class, || ());
            let size = Arc::<AtomicUsize>::default();
            let mut window = ReceiveWindow::new(Box::new(Arc::clone(&size)));
            window.widen(&account, false);
            (0..messages).for_each(|_| window.received(1_000, &account));
            open.push(window);
            size.load(Ordering::Relaxed) == WIDE_WINDOW_BYTES
        };
        assert_eq!((0..100).filter(|_| is_widened("quiet", ClientClass::EndUser, 20)).count(), 24);
        assert_eq!(
            (0..1_000).filter(|_| is_widened("greedy", ClientClass::EndUser, 40)).count(),
            8
        );
        assert!(is_widened("other", ClientClass::EndUser, 40));
        assert!(is_widened("backend", ClientClass::Backend, 40));
    }
}
