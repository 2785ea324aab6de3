//! Names the client that is charged for the kernel's buffers of a connection.

use std::sync::{Arc, Mutex, PoisonError};

use super::BufferAccount;

/// Empty until the client has logged in; clones share it.
#[derive(Debug, Clone, Default)]
pub struct SocketAccount(Arc<Mutex<Option<BufferAccount>>>);

impl SocketAccount {
    /// The account is [disconnected](BufferAccount::disconnect) if the socket has to give way.
    pub fn charge_to(&self, account: &BufferAccount) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(account.clone());
    }

    #[must_use]
    pub fn get(&self) -> Option<BufferAccount> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
