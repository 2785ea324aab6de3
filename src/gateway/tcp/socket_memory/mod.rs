//! Keeps the kernel's buffers of TCP clients within the node's memory, because a container's memory limit counts them.
//!
//! The kernel accepts input without asking the node, so this memory is measured instead of reserved. The sockets may use what the
//! process leaves. Output needs credit, which keeps it to a quarter of that. Above half of the limit, large receive buffers are
//! narrowed. At the limit, the largest holders are disconnected.
//!
//! Some memory in the process belongs to no pool: connections that have not logged in, and the buffers of libraries for TLS, HTTP
//! and WebSocket. It counts here too, but only to choose who gives way when the measured memory is full.

mod brake;
mod departures;
mod giving_way;
mod login_load;
mod measurement;
mod narrowing;
mod output_credit;
mod review;
mod schedule;
mod socket;
mod stream;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::Thread;

use socket2::SockRef;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use self::login_load::LoginLoad;
pub(super) use self::login_load::{LARGE_LOGIN_BYTES, RESERVED_BYTES};
use self::output_credit::OutputCredit;
pub(super) use self::socket::Login;
use self::socket::Socket;
pub use self::stream::MeteredStream;
use crate::context::GatewayContext;
use quorate_runtime::entropy::HashMap;
use quorate_runtime::memory::MemoryPlan;

/// The size with which a receive buffer begins.
const DEFAULT_INPUT_BYTES: u64 = 128 * 1024;
/// A client sends ten segments at once, and even the smallest buffer takes them. With loopback or jumbo frames, a burst would
/// exceed the margin of a small node, which therefore asks for the segment size of Ethernet.
const SEGMENT_BYTES: u32 = 1_460;
const SMALL_NODE_BYTES: u64 = 2 * 1024 * 1024 * 1024;

/// The TCP sockets of one node's clients.
#[derive(Debug, Default)]
pub(crate) struct SocketMemory {
    listeners: Mutex<Vec<SocketAddr>>,
    by_cookie: Mutex<HashMap<u64, Arc<Socket>>>,
    by_principal: Mutex<HashMap<Arc<str>, u64>>,
    bytes: AtomicU64,
    accepted: AtomicU64,
    pub(super) logins: LoginLoad,
    output: OutputCredit,
    reviewer: OnceLock<Thread>,
    awaited: Mutex<Vec<oneshot::Sender<()>>>,
}

impl SocketMemory {
    /// The measured memory beyond the estimates of the connections.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn used_by(&self, principal: &str) -> u64 {
        lock(&self.by_principal).get(principal).copied().unwrap_or(0)
    }

    /// Asks for a measurement, and completes when its result has been enforced.
    pub(super) fn next_measurement(&self) -> impl Future<Output = ()> + Send + use<> {
        let (sender, measured) = oneshot::channel();
        lock(&self.awaited).push(sender);
        self.wake_review();
        async { drop(measured.await) }
    }

    fn socket(&self, cookie: u64) -> Option<Arc<Socket>> {
        lock(&self.by_cookie).get(&cookie).cloned()
    }

    fn wake_review(&self) {
        if let Some(thread) = self.reviewer.get() {
            thread.unpark();
        }
    }
}

/// Measures the connections of a listener until the gateway stops.
pub(super) fn watch(context: &GatewayContext, listener: &TcpListener) {
    let Ok(address) = listener.local_addr() else { return };
    if MemoryPlan::of(&context.limits.configured).total_bytes < SMALL_NODE_BYTES {
        let _keeps_its_size = SockRef::from(listener).set_tcp_mss(SEGMENT_BYTES);
    }
    let mut listeners = lock(&context.sockets.listeners);
    listeners.push(address);
    if listeners.len() == 1 && cfg!(target_os = "linux") {
        review::start(context);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
