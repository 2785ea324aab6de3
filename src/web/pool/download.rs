//! Counts a large answer towards the node's memory for large messages, until its client has read it.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use quorate_runtime::memory::{BufferAccount, LARGE_BYTES};

/// The parts of an answer. They end early if the client stalls while others wait for the memory.
pub(crate) struct Download {
    rest: Arc<Mutex<Bytes>>,
    account: Option<BufferAccount>,
}

impl Download {
    pub(super) fn new(account: Option<&BufferAccount>, body: Bytes) -> Self {
        let rest = Arc::<Mutex<Bytes>>::default();
        let unread = Arc::downgrade(&rest);
        let account = account.map(|account| {
            account.for_transfer(move || {
                if let Some(unread) = unread.upgrade() {
                    *unread.lock() = Bytes::new();
                }
            })
        });
        *rest.lock() = match &account {
            Some(account) => account.share(body),
            None => body,
        };
        Self { rest, account }
    }
}

impl Iterator for Download {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let mut rest = self.rest.lock();
        let bytes = rest.len().min(2 * LARGE_BYTES);
        self.account.iter().for_each(|account| account.transferred(bytes));
        // A slice that waits in the connection would keep the whole answer.
        (bytes > 0).then(|| Bytes::copy_from_slice(&rest.split_to(bytes)))
    }
}
