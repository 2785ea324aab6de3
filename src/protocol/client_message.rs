//! Messages of a client on its control stream.

use bytes::{BufMut, Bytes, BytesMut};

use super::codec::cbor;
use super::codec::fixed::FixedReader;
use super::command::ClientCommand;
use super::frame::put_frame;
use super::handshake::{Hello, SessionlessRead};
use super::read::Read;
use super::read::requests::CallAnswer;
use super::{DecodeError, kind};

/// One frame from client to node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientMessage {
    /// The first frame of a connection.
    Hello(Hello),
    /// `request u64 · record`: an update record under its number.
    Update {
        /// Consecutive per session, from 1.
        request: u64,
        /// The record as it is stored in the log; see [`record`](super::record). Not checked here.
        record: Bytes,
    },
    /// `request u64 · CBOR`: any other numbered command.
    Command {
        /// Consecutive per session, from 1.
        request: u64,
        /// For [`ClientCommand::decode`]; decoded separately so that an invalid one can be refused by
        /// number.
        body: Bytes,
    },
    /// `correlation u64 · CBOR`.
    Read {
        /// Chosen by the client, unique among its unanswered reads.
        correlation: u64,
        /// What to read; a decoding error is answered under the correlation id.
        read: Result<Read, DecodeError>,
    },
    /// `request u64`: every answer below this number has arrived.
    AckedBelow {
        /// The lowest number whose answer may still be missing.
        below: u64,
    },
    /// No body: end the session.
    Goodbye,
    /// The first and only frame of a connection without a session.
    SessionlessRead(SessionlessRead),
    /// `call u64 · CBOR`: the answer to a call of the node. It is ignored if the node no longer waits
    /// for it.
    CallAnswer {
        /// The call's number.
        call: u64,
        /// The answer.
        answer: CallAnswer,
    },
}

impl ClientMessage {
    /// Appends this message as one frame. A read that could not be decoded cannot be encoded: its frame
    /// has an empty body.
    pub fn put(&self, buffer: &mut BytesMut) {
        match self {
            Self::Hello(hello) => put_frame(buffer, kind::HELLO, |body| cbor::put(body, hello)),
            Self::Update { request, record } => put_frame(buffer, kind::UPDATE, |body| {
                body.put_u64_le(*request);
                body.put_slice(record);
            }),
            Self::Command { request, body: command } => {
                put_frame(buffer, kind::COMMAND, |body| {
                    body.put_u64_le(*request);
                    body.put_slice(command);
                });
            }
            Self::Read { correlation, read: Ok(read) } => {
                Self::put_read(buffer, *correlation, read)
            }
            Self::Read { correlation, read: Err(_) } => {
                put_frame(buffer, kind::READ, |body| body.put_u64_le(*correlation));
            }
            Self::AckedBelow { below } => {
                put_frame(buffer, kind::ACKED_BELOW, |body| body.put_u64_le(*below));
            }
            Self::Goodbye => put_frame(buffer, kind::GOODBYE, |_| ()),
            Self::SessionlessRead(look) => {
                put_frame(buffer, kind::SESSIONLESS_READ, |body| cbor::put(body, look))
            }
            Self::CallAnswer { call, answer } => put_frame(buffer, kind::CALL_ANSWER, |body| {
                body.put_u64_le(*call);
                cbor::put(body, answer);
            }),
        }
    }

    /// Appends a command frame without building its body first.
    pub fn put_command(buffer: &mut BytesMut, request: u64, command: &ClientCommand) {
        put_frame(buffer, kind::COMMAND, |body| {
            body.put_u64_le(request);
            cbor::put(body, command);
        });
    }

    /// Appends the frame of a read that the caller keeps.
    pub fn put_read(buffer: &mut BytesMut, correlation: u64, read: &Read) {
        put_frame(buffer, kind::READ, |body| {
            body.put_u64_le(correlation);
            cbor::put(body, read);
        });
    }

    /// Reads one frame's body; byte fields are slices of it.
    ///
    /// # Errors
    /// [`DecodeError`]; the node closes the connection with its code.
    pub fn decode(kind: u8, body: Bytes) -> Result<Self, DecodeError> {
        kind::check(kind, body.len())?;
        match kind {
            kind::HELLO => Ok(Self::Hello(cbor::take(&body)?)),
            kind::UPDATE => {
                let mut reader = FixedReader::new(body);
                Ok(Self::Update { request: reader.u64()?, record: reader.rest() })
            }
            kind::COMMAND => {
                let mut reader = FixedReader::new(body);
                Ok(Self::Command { request: reader.u64()?, body: reader.rest() })
            }
            kind::READ => {
                let mut reader = FixedReader::new(body);
                Ok(Self::Read { correlation: reader.u64()?, read: cbor::take(&reader.rest()) })
            }
            kind::ACKED_BELOW => {
                let mut reader = FixedReader::new(body);
                let below = reader.u64()?;
                reader.end()?;
                Ok(Self::AckedBelow { below })
            }
            kind::GOODBYE => {
                FixedReader::new(body).end()?;
                Ok(Self::Goodbye)
            }
            kind::SESSIONLESS_READ => Ok(Self::SessionlessRead(cbor::take(&body)?)),
            kind::CALL_ANSWER => {
                let mut reader = FixedReader::new(body);
                Ok(Self::CallAnswer { call: reader.u64()?, answer: cbor::take(&reader.rest())? })
            }
            kind => Err(DecodeError::UnknownKind { kind }),
        }
    }

    /// This message's frame kind.
    #[must_use]
    pub fn kind(&self) -> u8 {
        match self {
            Self::Hello(_) => kind::HELLO,
            Self::Update { .. } => kind::UPDATE,
            Self::Command { .. } => kind::COMMAND,
            Self::Read { .. } => kind::READ,
            Self::AckedBelow { .. } => kind::ACKED_BELOW,
            Self::Goodbye => kind::GOODBYE,
            Self::SessionlessRead(_) => kind::SESSIONLESS_READ,
            Self::CallAnswer { .. } => kind::CALL_ANSWER,
        }
    }
}
