//! Sorts the kernel's figures by what the node can do about each socket.

use std::io;
use std::sync::Arc;

use super::input_pool::WIDE_BYTES;
use super::socket::Socket;
use super::{NARROW_BYTES, SocketMemory, lock};
use quorate_runtime::entropy::HashMap;
use quorate_runtime::platform::{self, SocketUsage};

/// The buffers of a socket up to this size are part of the estimate for its connection.
const COVERED_BYTES: u64 = 8 * 1024;
/// A connection that has not been read yet leaves this much room for its login to begin.
const QUEUED_BYTES: u64 = 8 * 1024;

#[derive(Debug, Default)]
pub(super) struct Measurement {
    /// The sockets that can give way.
    pub(super) large: Vec<Large>,
    pub(super) covered_bytes: u64,
    /// The memory that is reserved for logins, and not used yet.
    pub(super) reserved_bytes: u64,
    /// The input that known clients can still add to the buffers with which they began.
    pub(super) unfilled_bytes: u64,
    /// The memory of closed sockets, which the node cannot free.
    pub(super) closed_bytes: u64,
    /// The connections that wait to be accepted, and their input. The kernel charges it to the node only after that.
    pub(super) backlog: usize,
    pub(super) backlog_bytes: u64,
    /// The memory of all other sockets that are not covered, and the part of it that is output.
    pub(super) bytes: u64,
    pub(super) output_bytes: u64,
}

#[derive(Debug)]
pub(super) struct Large {
    pub(super) socket: Arc<Socket>,
    pub(super) usage: SocketUsage,
    /// The estimated memory in the process that a disconnection would free.
    pub(super) process_bytes: u64,
    pub(super) has_input: bool,
    /// Both kinds of memory, or the reservation of a login.
    pub(super) bytes: u64,
}

impl Measurement {
    pub(super) fn take(memory: &SocketMemory) -> io::Result<Self> {
        let (mut measurement, mut found) = (Self::default(), HashMap::default());
        let listeners = lock(&memory.listeners).clone();
        for listener in listeners {
            platform::socket_usage(listener, |usage| {
                if usage.is_in_backlog {
                    measurement.backlog += 1;
                    measurement.backlog_bytes += usage.bytes();
                } else if usage.bytes() > 0 {
                    found.insert(usage.cookie, usage);
                }
            })?;
        }
        for (&cookie, socket) in &*lock(&memory.by_cookie) {
            let usage = found
                .remove(&cookie)
                .unwrap_or_else(|| SocketUsage { cookie, ..SocketUsage::default() });
            let (process_bytes, is_covered) =
                (socket.process_bytes(), usage.bytes() <= COVERED_BYTES);
            match is_covered {
                true => measurement.covered_bytes += usage.bytes(),
                false => measurement.count(usage),
            }
            let (has_input, is_known) = (usage.input_bytes > 0, socket.is_known());
            if is_known {
                let most = if socket.input.is_some() { NARROW_BYTES } else { WIDE_BYTES };
                measurement.unfilled_bytes += most.saturating_sub(usage.input_bytes);
            }
            let usage =
                if is_covered { SocketUsage { cookie, ..SocketUsage::default() } } else { usage };
            // The receive buffer of a login is not part of any estimate for a connection, and can fill at any moment.
            let bytes = match is_known {
                true => usage.bytes() + process_bytes,
                false => usage.bytes().max(NARROW_BYTES) + process_bytes.max(QUEUED_BYTES),
            };
            if !socket.is_leaving() && bytes > 0 {
                measurement.reserved_bytes += bytes - usage.bytes() - process_bytes;
                measurement.large.push(Large {
                    socket: Arc::clone(socket),
                    usage,
                    process_bytes,
                    has_input,
                    bytes,
                });
            }
        }
        for usage in found.into_values() {
            measurement.closed_bytes += usage.bytes();
            measurement.count(usage);
        }
        Ok(measurement)
    }

    fn count(&mut self, usage: SocketUsage) {
        self.bytes += usage.bytes();
        self.output_bytes += usage.output_bytes;
    }
}
