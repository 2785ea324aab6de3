//! Keeps the kernel's buffers of TCP clients within the node's memory, because a container's memory limit counts them.
//!
//! The sockets may use what the process leaves. Output needs credit, which keeps it to a quarter of that, and a receive buffer
//! stays narrow until the node has reserved more for it. The sockets are measured too, and at the limit, the largest holders are
//! disconnected.
//!
//! Some memory in the process belongs to no pool: connections that have not logged in, and the buffers of libraries for TLS, HTTP
//! and WebSocket. It is estimated here, so that the pools leave room for it, and to choose who gives way when the memory is full.

mod departures;
mod giving_way;
mod input_pool;
mod login_load;
mod measurement;
mod output_credit;
mod receive_buffer;
mod review;
mod schedule;
mod socket;
mod stream;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;

use parking_lot::{Mutex, MutexGuard};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::input_pool::InputPool;
pub(super) use self::login_load::LARGE_LOGIN_BYTES;
use self::login_load::LoginLoad;
use self::output_credit::OutputCredit;
pub(super) use self::receive_buffer::{NARROW_BYTES, narrow_connections_of};
pub(super) use self::socket::Login;
use self::socket::Socket;
pub use self::stream::MeteredStream;
use crate::context::GatewayContext;
use quorate_runtime::entropy::HashMap;

/// The TCP sockets of one node's clients.
#[derive(Debug, Default)]
pub(crate) struct SocketMemory {
    listeners: Mutex<Vec<SocketAddr>>,
    by_cookie: Mutex<HashMap<u64, Arc<Socket>>>,
    by_principal: Mutex<HashMap<Arc<str>, u64>>,
    bytes: AtomicU64,
    process_bytes: AtomicU64,
    accepted: AtomicU64,
    pub(super) logins: LoginLoad,
    input: InputPool,
    output: OutputCredit,
    reviewer: OnceLock<Thread>,
    awaited: Mutex<Vec<oneshot::Sender<()>>>,
}

impl SocketMemory {
    /// The measured memory beyond the estimates of the connections.
    fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// The same with the memory in the process that belongs to no pool.
    pub(crate) fn charged_bytes(&self) -> u64 {
        self.bytes() + self.process_bytes.load(Ordering::Relaxed)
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

    /// Takes receive buffers back from idle clients until the pool is no longer scarce.
    fn reclaim_input(&self, now: Instant) {
        if !self.input.is_scarce() {
            return;
        }
        let sockets: Vec<_> = lock(&self.by_cookie).values().cloned().collect();
        for socket in sockets.iter().take_while(|_| self.input.is_scarce()) {
            socket.with_input(|input| input.give_back(socket, now));
        }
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
    let mut listeners = lock(&context.sockets.listeners);
    listeners.push(address);
    if listeners.len() == 1 && cfg!(target_os = "linux") {
        review::start(context);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}
