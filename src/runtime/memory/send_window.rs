//! Bounds the small messages that a QUIC stream keeps until its client acknowledges them.
//!
//! These bytes are memory of the process, and they pile up for every client whose link has failed. A stream has a narrow window
//! for free, and borrows the rest from a shared pool. Large messages are counted where they are encoded.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{BufferAccount, LARGE_BYTES, NARROW_WINDOW_BYTES, Share};

/// Small messages are counted together, by the last piece of so many bytes.
const STEP_BYTES: usize = NARROW_WINDOW_BYTES / 2;

#[derive(Debug, Default)]
pub struct SendWindow {
    uncounted_bytes: usize,
    narrow: Option<Arc<Semaphore>>,
}

struct Counted {
    piece: Bytes,
    _narrow: Option<OwnedSemaphorePermit>,
    _borrowed: Option<Share>,
}

impl SendWindow {
    /// Records a message that is queued.
    pub fn add(&mut self, bytes: usize) {
        if bytes < LARGE_BYTES {
            self.uncounted_bytes += bytes;
        }
    }

    /// Whether [`Self::count`] has to precede the next write.
    #[must_use]
    pub fn is_due(&self) -> bool {
        self.uncounted_bytes >= STEP_BYTES
    }

    /// Waits for room for the recorded messages, which then count until `last_piece` is dropped. Cancel-safe.
    pub async fn count(&mut self, last_piece: &mut Bytes, account: &BufferAccount) {
        let window = self
            .narrow
            .get_or_insert_with(|| Arc::new(Semaphore::new(NARROW_WINDOW_BYTES / STEP_BYTES)));
        let mut narrow = Arc::clone(window).try_acquire_owned().ok();
        let borrowed =
            narrow.is_none().then(|| account.take_send_window(self.uncounted_bytes)).flatten();
        if narrow.is_none() && borrowed.is_none() {
            narrow = Arc::clone(window).acquire_owned().await.ok();
        }
        self.uncounted_bytes = 0;
        let piece = std::mem::take(last_piece);
        *last_piece = Bytes::from_owner(Counted { piece, _narrow: narrow, _borrowed: borrowed });
    }
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.piece
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::clock::Clock;
    use crate::memory::Buffers;
    use quorate_model::limits::ClientClass;

    /// The pieces that a client gets without acknowledging any, up to 256 KiB.
    async fn fill(window: &mut SendWindow, account: &BufferAccount) -> Vec<Bytes> {
        let mut pieces = Vec::new();
        while pieces.len() < 32 {
            let mut piece = Bytes::from_static(b"event");
            window.add(STEP_BYTES);
            if tokio::time::timeout(Duration::from_secs(1), window.count(&mut piece, account))
                .await
                .is_err()
            {
                break;
            }
            pieces.push(piece);
        }
        pieces
    }

    #[tokio::test(start_paused = true)]
    async fn silent_clients_share_the_wide_windows_and_keep_their_narrow_ones() {
        let pool = Buffers::new(Clock::system(), || 32 << 20);
        let fleet = pool.account("fleet".into(), ClientClass::EndUser, || ());
        let mut held = Vec::new();
        for _ in 0..1_000 {
            held.extend(fill(&mut SendWindow::default(), &fleet).await);
        }
        assert_eq!(held.len() * STEP_BYTES, 1_000 * NARROW_WINDOW_BYTES + (8 << 20));
        let mut window = SendWindow::default();
        for _acknowledged in 0..3 {
            assert_eq!(fill(&mut window, &fleet).await.len(), 2);
        }
        let backend = pool.account("backend".into(), ClientClass::Backend, || ());
        assert_eq!(fill(&mut SendWindow::default(), &backend).await.len(), 32);
    }
}
