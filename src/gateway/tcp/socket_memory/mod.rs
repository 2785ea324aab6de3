//! Keeps the kernel's buffers of TCP clients within the node's memory, because a container's memory limit counts them.
//!
//! The kernel accepts input without asking the node, so this memory is measured instead of reserved. The sockets may use what the
//! process leaves. From half of that on, the node writes in small pieces and narrows large receive buffers. At the limit, the
//! largest holders are disconnected.

mod giving_way;
mod review;
mod schedule;
mod stream;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub use self::stream::MeteredStream;
use self::stream::Socket;
use crate::context::GatewayContext;
use quorate_runtime::entropy::HashMap;

/// The TCP sockets of one node's clients.
#[derive(Debug, Default)]
pub(crate) struct SocketMemory {
    listeners: Mutex<Vec<SocketAddr>>,
    by_cookie: Mutex<HashMap<u64, Arc<Socket>>>,
    by_principal: Mutex<HashMap<Arc<str>, u64>>,
    bytes: AtomicU64,
    is_scarce: AtomicBool,
}

impl SocketMemory {
    /// The measured memory beyond the estimates of the connections.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn used_by(&self, principal: &str) -> u64 {
        lock(&self.by_principal).get(principal).copied().unwrap_or(0)
    }

    fn is_scarce(&self) -> bool {
        self.is_scarce.load(Ordering::Relaxed)
    }
}

/// Measures the connections of a listener until the gateway stops.
pub(super) fn watch(context: &GatewayContext, listener: SocketAddr) {
    let mut listeners = lock(&context.sockets.listeners);
    listeners.push(listener);
    if listeners.len() == 1 && cfg!(target_os = "linux") {
        review::start(context);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
