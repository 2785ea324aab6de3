//! The part of a connection that the review shares with its stream: who holds it, and what can be done to its buffers.

use std::hash::{DefaultHasher, Hasher as _};
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{OnceLock, Weak};
use std::task::Poll;

use parking_lot::Mutex;
use tokio::net::TcpStream;

use super::receive_buffer::ReceiveBuffer;
use super::{LARGE_LOGIN_BYTES, lock};
use crate::tcp::{FirstBytes, proxy_protocol};
use quorate_domain::limits::{ClientClass, Exceeded};
use quorate_runtime::memory::{BufferAccount, Holder, Reset, SocketAccount};
use quorate_runtime::platform;
use quorate_runtime::telemetry::metrics;

/// The estimated memory of a connection that has not logged in, without its input, and with the most input that it can keep.
pub(super) const LOGIN_BYTES_MIN: u64 = 16 * 1024;
pub(super) const LOGIN_BYTES_MAX: u64 = 256 * 1024;
/// The part of a request in which its credentials are looked for.
const PEEKED_BYTES: usize = 4 * 1024;
/// The estimated output that TLS or WebSocket has prepared while the socket takes no more.
const BLOCKED_BYTES: u64 = 16 * 1024;

#[derive(Debug)]
pub(super) struct Socket {
    pub(super) number: u64,
    /// `None` if the system cannot keep it narrow.
    pub(super) input: Option<Mutex<ReceiveBuffer>>,
    /// `None` if the stream could not move to its worker.
    pub(super) stream: Mutex<Option<TcpStream>>,
    pub(super) client: Mutex<(IpAddr, Option<SocketAccount>)>,
    pub(super) is_leaving: AtomicBool,
    pub(super) is_blocked: AtomicBool,
    pub(super) login_bytes: AtomicU64,
    pub(super) first_bytes: FirstBytes,
    pub(super) credentials: OnceLock<u64>,
}

impl Socket {
    /// The holder, and whether the client has logged in. Its address is charged until then.
    pub(super) fn holder(&self) -> (Holder, bool) {
        if let Some(account) = self.account() {
            return (account.holder(), true);
        }
        let principal = lock(&self.client).0.to_string().into();
        (Holder { class: ClientClass::EndUser, principal }, false)
    }

    /// A digest of the unchecked credentials, which is the same for all clients that have not shown any. `None` while the client is silent.
    pub(super) fn credentials(&self, has_input: bool) -> Option<u64> {
        if has_input
            && self.credentials.get().is_none()
            && matches!(self.first_bytes, FirstBytes::Plain(_))
        {
            let _is_closed = self.with(|stream| {
                self.record_credentials(platform::peek_socket(&*stream, &mut [0; PEEKED_BYTES]));
                Ok(())
            });
        }
        let has_sent = has_input || self.login_bytes.load(Ordering::Relaxed) > LOGIN_BYTES_MIN;
        has_sent.then(|| self.credentials.get().copied().unwrap_or(0))
    }

    pub(super) fn record_credentials(&self, input: &[u8]) {
        if let (FirstBytes::Plain(find), None) = (self.first_bytes, self.credentials.get())
            && let shown @ [_, ..] = find(proxy_protocol::after_binary_header(
                input.get(..PEEKED_BYTES).unwrap_or(input),
            ))
        {
            let mut hasher = DefaultHasher::new();
            hasher.write(shown);
            self.credentials.get_or_init(|| hasher.finish());
        }
    }

    /// Whether the node has refused the client, and only delays its answer or the end of the connection.
    pub(super) fn is_refused(&self) -> bool {
        lock(&self.client).1.as_ref().is_some_and(SocketAccount::is_refused)
    }

    pub(super) fn is_known(&self) -> bool {
        self.account().is_some()
    }

    pub(super) fn account(&self) -> Option<BufferAccount> {
        lock(&self.client).1.as_ref().and_then(SocketAccount::get)
    }

    /// The estimated memory in the process that no pool counts.
    pub(super) fn process_bytes(&self) -> u64 {
        if self.login_bytes.load(Ordering::Relaxed) > 0 && self.account().is_some() {
            self.login_bytes.store(0, Ordering::Relaxed);
        }
        let is_blocked = self.is_blocked.load(Ordering::Relaxed);
        let kept_bytes = lock(&self.client).1.as_ref().map_or(0, |it| it.kept_bytes(is_blocked));
        let blocked_bytes = if is_blocked { BLOCKED_BYTES } else { 0 };
        self.login_bytes.load(Ordering::Relaxed) + kept_bytes + blocked_bytes
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::Relaxed)
    }

    /// Lets the connection end with an error that names the limit.
    pub(super) fn begin_leaving(&self, exceeded: Exceeded) {
        self.is_leaving.store(true, Ordering::Relaxed);
        match self.account() {
            Some(account) => account.disconnect(exceeded),
            None => {
                metrics::limit_exceeded(exceeded.limit);
                self.reset();
            }
        }
    }

    /// Frees both buffers at once. Further reads and writes fail.
    pub(super) fn reset(&self) {
        let _is_closed = self.with(|stream| platform::reset_socket(stream));
        lock(&self.client).1.iter().for_each(SocketAccount::mark_reset);
    }

    pub(super) fn unread_bytes(&self) -> u64 {
        self.with(|it| Ok(platform::unread_bytes(&*it))).unwrap_or(0)
    }

    /// Counts input, and returns the bytes of a large message that have their reservation and are still to come.
    pub(super) fn expected_after(&self, bytes: u64) -> u64 {
        lock(&self.client).1.as_ref().map_or(0, |it| it.expected_after(bytes))
    }

    pub(super) fn with_input(&self, call: impl FnOnce(&mut ReceiveBuffer)) {
        if let Some(input) = &self.input {
            call(&mut lock(input));
        }
    }

    pub(super) fn with<T>(
        &self,
        call: impl FnOnce(&mut TcpStream) -> io::Result<T>,
    ) -> io::Result<T> {
        call(lock(&self.stream).as_mut().ok_or(io::ErrorKind::NotConnected)?)
    }

    pub(super) fn poll<T>(
        &self,
        poll: impl FnOnce(Pin<&mut TcpStream>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        self.with(|stream| Ok(poll(Pin::new(stream))))?
    }
}

impl Reset for Socket {
    fn reset(&self) {
        Self::reset(self);
    }
}

/// Observes a connection until its client is known.
#[derive(Debug)]
pub(in crate::tcp) struct Login(pub(super) Weak<Socket>);

impl Login {
    /// `None` once the client is known, refused or gone. Otherwise, whether it has sent a large request.
    pub(in crate::tcp) fn is_large(&self) -> Option<bool> {
        let socket = self.0.upgrade().filter(|it| !it.is_known() && !it.is_refused())?;
        let read_bytes = socket.login_bytes.load(Ordering::Relaxed).saturating_sub(LOGIN_BYTES_MIN);
        Some(read_bytes + socket.unread_bytes() >= LARGE_LOGIN_BYTES)
    }
}
