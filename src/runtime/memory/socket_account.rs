//! Names the client that is charged for the buffers of a TCP connection.

use std::fmt::Debug;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use tokio::sync::SetOnce;

use super::BufferAccount;

/// Empty until the client has logged in; clones share it.
#[derive(Debug, Clone, Default)]
pub struct SocketAccount(Arc<Shared>);

/// Resets a socket without the help of its task.
pub trait Reset: Debug + Send + Sync {
    fn reset(&self);
}

#[derive(Debug, Default)]
struct Shared {
    socket: OnceLock<Weak<dyn Reset>>,
    account: Mutex<Option<BufferAccount>>,
    kept_bytes: AtomicU64,
    backlog_bytes: AtomicU64,
    is_refused: AtomicBool,
    reset: SetOnce<()>,
}

impl SocketAccount {
    /// The account is [disconnected](BufferAccount::disconnect) if the socket has to give way.
    pub fn charge_to(&self, account: &BufferAccount) {
        *self.0.account.lock() = Some(account.clone());
    }

    #[must_use]
    pub fn get(&self) -> Option<BufferAccount> {
        self.0.account.lock().clone()
    }

    /// As [`BufferAccount::expected_after`]; zero before the login.
    #[must_use]
    pub fn expected_after(&self, bytes: u64) -> u64 {
        let account = self.0.account.lock();
        account.as_ref().map_or(0, |it| it.expected_after(bytes))
    }

    /// Records whether the node has refused the client, and only delays its answer or the end of the connection.
    pub fn set_refused(&self, is_refused: bool) {
        self.0.is_refused.store(is_refused, Ordering::Relaxed);
    }

    #[must_use]
    pub fn is_refused(&self) -> bool {
        self.0.is_refused.load(Ordering::Relaxed)
    }

    /// Records the socket that [`Self::reset_now`] acts on.
    pub fn attach(&self, socket: Weak<dyn Reset>) {
        let _is_attached_already = self.0.socket.set(socket);
    }

    /// Ends the connection without a farewell. QUIC connections share their socket, so their tasks must await [`Self::reset`].
    pub fn reset_now(&self) {
        if let Some(socket) = self.0.socket.get().and_then(Weak::upgrade) {
            socket.reset();
        }
        self.mark_reset();
    }

    /// Records that the node has reset the socket.
    pub fn mark_reset(&self) {
        let _was_reset = self.0.reset.set(());
    }

    /// Completes after a reset, which a task would otherwise notice only when it reads or writes.
    pub async fn reset(&self) {
        self.0.reset.wait().await;
    }

    /// Records memory that a library keeps for the connection beyond its estimate, and frees only when it ends.
    pub fn keep(&self, bytes: u64) {
        self.0.kept_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Records the copies of output that pile up while the socket takes no more.
    pub fn expect_backlog(&self, bytes: u64) {
        self.0.backlog_bytes.store(bytes, Ordering::Relaxed);
    }

    /// The recorded memory. `is_blocked` says whether the socket takes no more output.
    #[must_use]
    pub fn kept_bytes(&self, is_blocked: bool) -> u64 {
        let backlog_bytes =
            if is_blocked { self.0.backlog_bytes.load(Ordering::Relaxed) } else { 0 };
        self.0.kept_bytes.load(Ordering::Relaxed) + backlog_bytes
    }
}
