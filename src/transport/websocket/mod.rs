//! Connections over WebSocket, for networks that block UDP: the streams of a connection share one socket.
//!
//! ```text
//! message = stream · kind u8 · rest                 a binary message of at most 16 KiB; numbers are LEB128
//!   0 data     bytes, at least one
//!   1 end      nothing: the clean end · code: a reset
//!   2 credit   cost: the reader has taken messages of the stream
//!   3 stop     code: the reader takes nothing more
//! ```
//!
//! A client opens streams 0, 2, 4 …, which carry both directions, and a node 1, 3, 5 …, which carry
//! messages to the client. A data or end message costs the length of its data plus 64 bytes. The sender
//! of a stream may have at most [`WINDOW_BYTES`] of costs that are not credited yet, so a slow reader
//! delays only its own stream. A stream is finished when all its costs are credited, which makes room
//! for another one.
//!
//! | file | owns |
//! |---|---|
//! | `message.rs` | the grammar above |
//! | `stream.rs` | one stream as one end sees it: its window, its next message |
//! | `multiplexer.rs` | the streams of one end: their number and order; no I/O |
//! | `read_ahead.rs` | how much unread data a node takes from the socket |
//! | `handle.rs` | what `transport/` holds: connections and halves of streams |
//! | `pings.rs` | when a node pings a client on which others may wait |
//! | `driver.rs` | the socket |
//! | `dial.rs` | the way from an address to a connection, for clients |

mod dial;
mod driver;
mod handle;
mod message;
mod multiplexer;
mod pings;
#[cfg(feature = "server")]
mod read_ahead;
mod stream;
#[cfg(test)]
mod tests;

use bytes::Bytes;

pub use dial::WebSocketDialer;
pub use driver::WebSocketDriver;
#[cfg(feature = "server")]
pub(super) use handle::accepted;
pub(super) use handle::{End, ReceiveHalf, SendHalf};
pub use message::MESSAGE_BYTES_MAX;
pub(super) use multiplexer::Side;
pub use pings::{PING_SPACING_BYTES, Pings};
pub use stream::WINDOW_BYTES;

use super::connection::CloseCode;

/// The protocol's name in the request for a WebSocket; it contains the version.
pub const SUBPROTOCOL: &str = "quorate.1";

/// The header, and its value, of a node's answer to plain HTTP on a port with TLS.
pub const TLS_REQUIRED: (&str, &str) = ("Quorate-Error", "tls-required");

/// The close code of a connection that ends as it should.
pub const CLOSE_NORMAL: u16 = 1_000;
/// The close codes of applications begin here; ours follow by number.
pub const CLOSE_CODES: u16 = 4_000;
/// The close code of a side that has received what breaks the rules.
const PROTOCOL_ERROR: u16 = 1_002;
/// Reported for a connection that has ended without a close message; it is never sent.
const NO_CLOSE: u16 = 1_006;
/// The longest reason that a close message has room for.
const REASON_BYTES_MAX: usize = 123;

/// A message of a WebSocket, whichever library reads and writes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SocketMessage {
    /// A message of the streams.
    Binary(Bytes),
    /// The other side's library answers it.
    Ping(Bytes),
    /// The answer to a ping, with the same content.
    Pong(Bytes),
    /// The last message.
    Close {
        /// The code of RFC 6455.
        code: u16,
        /// The reason.
        reason: String,
    },
}

impl SocketMessage {
    fn close(code: CloseCode, reason: &str) -> Self {
        let code = match u16::try_from(code.0) {
            Ok(0) => CLOSE_NORMAL,
            Ok(code @ 1..=999) => CLOSE_CODES + code,
            _ => CLOSE_CODES + 999,
        };
        Self::close_with(code, reason)
    }

    /// With a code of RFC 6455. A reason that is too long is cut.
    fn close_with(code: u16, reason: &str) -> Self {
        let end = reason.floor_char_boundary(REASON_BYTES_MAX);
        Self::Close { code, reason: reason.get(..end).unwrap_or_default().to_owned() }
    }
}

/// The code that a close message was sent for. Proxies send those of the standard.
fn close_code(code: u16) -> CloseCode {
    CloseCode(match code {
        CLOSE_NORMAL => 0,
        CLOSE_CODES.. => u32::from(code - CLOSE_CODES),
        code => code.into(),
    })
}
