//! Messages of a node on a session's control stream.

use bytes::{BufMut, Bytes, BytesMut};
use minicbor::{Decode, Encode};

use super::codec::cbor;
use super::codec::fixed::FixedReader;
use super::frame::put_frame;
use super::handshake::{Refused, Welcome};
use super::read::ReadReply;
use super::read::requests::SessionCall;
use super::{DecodeError, ErrorCode, kind};
use quorate_model::id::{Index, StreamId, TopicId};

/// Limit of requests that one run of an acknowledgement frame covers.
pub const RUN_MAX: u32 = 65_536;

const FORM_RUN: u8 = 0;
const FORM_ONE: u8 = 1;
const CODE_DONE: u16 = 0;
const CODE_UNCHANGED: u16 = 1;

/// One frame from node to client on the control stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerMessage {
    /// The session is open.
    Welcome(Welcome),
    /// The session is not opened.
    Refused(Refused),
    /// Outcomes without detail: `{ run | one }*`, see [`Acknowledgement`].
    Acknowledged(Vec<Acknowledgement>),
    /// `request u64 · index u64 · CBOR`: the outcome of one command, with detail.
    Reply {
        /// The command's request number.
        request: u64,
        /// The command's index in the log; zero if it was refused before it was logged.
        index: Index,
        /// The outcome.
        reply: Reply,
    },
    /// `correlation u64 · CBOR`.
    ReadReply {
        /// The correlation id of the read.
        correlation: u64,
        /// Its answer.
        reply: ReadReply,
    },
    /// `request u64 · code u16 · retry u32`: this request and all higher ones were not accepted. The
    /// node drops higher numbers until this one arrives again.
    Throttled {
        /// The first request that was refused.
        first: u64,
        /// The reason: overloaded, inquorate, draining.
        code: ErrorCode,
        /// The pause before the retry, in milliseconds.
        retry_ms: u32,
    },
    /// `code u16 · retry u32`: the node has no quorum or no disk space; it throttles commands and,
    /// without a quorum, refuses reads other than `stale`.
    Suspended {
        /// The reason why the node accepts no commands.
        code: ErrorCode,
        /// The pause before the client tries other nodes, in milliseconds.
        retry_ms: u32,
    },
    /// No body: the node accepts commands again.
    Resumed,
    /// `index u64`: the node is alive and has applied everything up to this index.
    Heartbeat {
        /// The newest index that the node has applied.
        applied: Index,
    },
    /// `index u64 · next u32`, in a frame of the same kind as a heartbeat: the session is idle. Only clients with the
    /// feature [`IDLE_HEARTBEATS`](crate::handshake::IDLE_HEARTBEATS) receive it.
    IdleHeartbeat {
        /// The newest index that the node has applied.
        applied: Index,
        /// The interval in milliseconds that applies until the next heartbeat.
        next_ms: u32,
    },
    /// `code u16 · retry u32 · text`: the last frame; the connection ends. The session ends too if
    /// the code is not transient.
    Close {
        /// The reason for closing.
        code: ErrorCode,
        /// The pause before a reconnect, in milliseconds; valid only if the code is transient.
        retry_ms: u32,
        /// Explanation for people.
        text: String,
    },
    /// `call u64 · CBOR`: the client answers under this number. Only sent to clients that can read it, see
    /// [`CALLS`](super::handshake::CALLS).
    Call {
        /// Unique on this connection.
        call: u64,
        /// The request or notification.
        asked: SessionCall,
    },
}

/// Outcomes without detail.
///
/// ```text
/// run = 0 · first request u64 · first index u64 · count u32     1 to 65,536 requests, all `done`
/// one = 1 · request u64 · index u64 · code u16                  0 done, 1 unchanged, else an error
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acknowledgement {
    /// `count` consecutive requests are done, at consecutive indices.
    Run {
        /// The lowest request number.
        first_request: u64,
        /// Its index.
        first_index: Index,
        /// At least 1, at most [`RUN_MAX`].
        count: u32,
    },
    /// One request.
    One {
        /// Its request number.
        request: u64,
        /// Its index; zero if it was refused before it was logged.
        index: Index,
        /// Its outcome.
        result: Acknowledged,
    },
}

/// Outcome of a request without detail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acknowledged {
    /// Done.
    Done,
    /// The topic had this value already: not published.
    Unchanged,
    /// Nothing was changed.
    Refused(ErrorCode),
}

/// The outcome of one command, with detail.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize), serde(rename_all = "snake_case"))]
pub enum Reply {
    /// Jobs were leased, retried or dropped.
    #[n(20)]
    #[cbor(map)]
    Jobs {
        /// The number of these jobs.
        #[n(0)]
        count: u32,
        /// The number of receipts that were no longer valid.
        #[n(1)]
        stale: u32,
    },
    /// The topic that was added, opened or set by path.
    #[n(0)]
    #[cbor(map)]
    Topic {
        /// Its cluster-wide identifier.
        #[n(0)]
        topic: TopicId,
        /// `false` if the topic existed before the command.
        #[n(1)]
        created: bool,
    },
    /// The update stream that was opened.
    #[n(1)]
    #[cbor(map)]
    Stream {
        /// Names the stream in update records.
        #[n(0)]
        stream: StreamId,
        /// The topic that it writes.
        #[n(1)]
        topic: TopicId,
        /// `false` if the topic existed before the command.
        #[n(2)]
        created: bool,
    },
    /// One page of a removal.
    #[n(2)]
    #[cbor(map)]
    Removed {
        /// Topics removed by this page.
        #[n(0)]
        count: u32,
        /// Where the next page starts; none when the removal is complete.
        #[n(1)]
        #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
        next: Option<String>,
    },
    /// Sessions that were ended or changed.
    #[n(4)]
    #[cbor(map)]
    Sessions {
        /// The number of sessions that were ended or changed.
        #[n(0)]
        count: u32,
    },
    /// A lock was asked for.
    #[n(5)]
    #[cbor(map)]
    Lock {
        /// The index of the command that gave the lock to the session; `None` if another session holds
        /// it.
        #[n(0)]
        #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
        sequence: Option<Index>,
    },
    /// An event was appended to a time series.
    #[n(8)]
    #[cbor(map)]
    Event {
        /// Its number in the series.
        #[n(0)]
        sequence: u64,
        /// Its time, in milliseconds since 1970.
        #[n(1)]
        timestamp_ms: u64,
    },
    /// Nothing was changed.
    #[n(3)]
    #[cbor(map)]
    Refused {
        /// An [`ErrorCode`]'s number.
        #[n(0)]
        code: u16,
        /// Explanation for people.
        #[cbor(n(1), default)]
        text: String,
    },
    /// A transaction changed nothing, because one of its steps failed.
    #[n(9)]
    #[cbor(map)]
    StepRefused {
        /// An [`ErrorCode`]'s number.
        #[n(0)]
        code: u16,
        /// Explanation for people. It names the step and its path.
        #[cbor(n(1), default)]
        text: String,
        /// The number of the step, counted from 1.
        #[n(2)]
        step: u16,
        /// The path of the step.
        #[n(3)]
        path: String,
    },
}

/// Collects outcomes for one acknowledgement frame, joining consecutive ones into runs.
#[derive(Debug, Default)]
pub struct AcknowledgementWriter {
    body: BytesMut,
    run: Option<(u64, u64, u32)>,
}

impl AcknowledgementWriter {
    /// Size of the body at which the writer should be flushed into a frame; one more entry always fits.
    pub const BODY_BYTES_FULL: usize = 16 * 1024;

    /// Adds the outcome of one request.
    pub fn push(&mut self, request: u64, index: Index, result: Acknowledged) {
        if result == Acknowledged::Done {
            if let Some((first, first_index, count)) = &mut self.run {
                let next = u64::from(*count);
                if *first + next == request && *first_index + next == index.0 && *count < RUN_MAX {
                    *count += 1;
                    return;
                }
            }
            self.end_run();
            self.run = Some((request, index.0, 1));
            return;
        }
        self.end_run();
        put_one(&mut self.body, request, index, result);
    }

    /// Whether nothing was added since the last frame.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.body.is_empty() && self.run.is_none()
    }

    /// Whether a frame should be written before more is added.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.body.len() >= Self::BODY_BYTES_FULL
    }

    /// Appends the collected outcomes as one frame, if there are any, and clears the writer.
    pub fn put(&mut self, buffer: &mut BytesMut) {
        self.end_run();
        if !self.body.is_empty() {
            put_frame(buffer, kind::ACKNOWLEDGED, |body| body.put_slice(&self.body));
            self.body.clear();
        }
    }

    fn end_run(&mut self) {
        if let Some((first_request, first_index, count)) = self.run.take() {
            put_run(&mut self.body, first_request, Index(first_index), count);
        }
    }
}

fn put_run(body: &mut BytesMut, first_request: u64, first_index: Index, count: u32) {
    body.put_u8(FORM_RUN);
    body.put_u64_le(first_request);
    body.put_u64_le(first_index.0);
    body.put_u32_le(count);
}

fn put_one(body: &mut BytesMut, request: u64, index: Index, result: Acknowledged) {
    body.put_u8(FORM_ONE);
    body.put_u64_le(request);
    body.put_u64_le(index.0);
    body.put_u16_le(match result {
        Acknowledged::Done => CODE_DONE,
        Acknowledged::Unchanged => CODE_UNCHANGED,
        Acknowledged::Refused(code) => code.number(),
    });
}

fn take_acknowledgements(body: Bytes) -> Result<Vec<Acknowledgement>, DecodeError> {
    let mut reader = FixedReader::new(body);
    let mut found = Vec::new();
    while !reader.is_empty() {
        found.push(match reader.u8()? {
            FORM_RUN => {
                let (first_request, first_index) = (reader.u64()?, Index(reader.u64()?));
                let count = reader.u32()?;
                let last = u64::from(count);
                let fits = first_request.checked_add(last).is_some()
                    && first_index.0.checked_add(last).is_some();
                if count == 0 || count > RUN_MAX || !fits {
                    return Err(DecodeError::Field { field: "count" });
                }
                Acknowledgement::Run { first_request, first_index, count }
            }
            FORM_ONE => Acknowledgement::One {
                request: reader.u64()?,
                index: Index(reader.u64()?),
                result: match reader.u16()? {
                    CODE_DONE => Acknowledged::Done,
                    CODE_UNCHANGED => Acknowledged::Unchanged,
                    code => Acknowledged::Refused(code.into()),
                },
            },
            _ => return Err(DecodeError::Field { field: "form" }),
        });
    }
    Ok(found)
}

impl ServerMessage {
    /// Appends this message as one frame.
    pub fn put(&self, buffer: &mut BytesMut) {
        put_frame(buffer, self.kind(), |body| self.put_body(body));
    }

    fn put_body(&self, body: &mut BytesMut) {
        match self {
            Self::Welcome(welcome) => cbor::put(body, welcome),
            Self::Refused(refused) => cbor::put(body, refused),
            Self::Acknowledged(entries) => {
                for entry in entries {
                    match *entry {
                        Acknowledgement::Run { first_request, first_index, count } => {
                            put_run(body, first_request, first_index, count);
                        }
                        Acknowledgement::One { request, index, result } => {
                            put_one(body, request, index, result);
                        }
                    }
                }
            }
            Self::Reply { request, index, reply } => {
                body.put_u64_le(*request);
                body.put_u64_le(index.0);
                cbor::put(body, reply);
            }
            Self::ReadReply { correlation, reply } => {
                body.put_u64_le(*correlation);
                cbor::put(body, reply);
            }
            Self::Throttled { first, code, retry_ms } => {
                body.put_u64_le(*first);
                body.put_u16_le(code.number());
                body.put_u32_le(*retry_ms);
            }
            Self::Suspended { code, retry_ms } => {
                body.put_u16_le(code.number());
                body.put_u32_le(*retry_ms);
            }
            Self::Resumed => {}
            Self::Heartbeat { applied } => body.put_u64_le(applied.0),
            Self::IdleHeartbeat { applied, next_ms } => {
                body.put_u64_le(applied.0);
                body.put_u32_le(*next_ms);
            }
            Self::Close { code, retry_ms, text } => {
                body.put_u16_le(code.number());
                body.put_u32_le(*retry_ms);
                body.put_slice(text.as_bytes());
            }
            Self::Call { call, asked } => {
                body.put_u64_le(*call);
                cbor::put(body, asked);
            }
        }
    }

    /// Reads one frame's body.
    ///
    /// # Errors
    /// [`DecodeError`]; the client leaves the connection.
    pub fn decode(kind: u8, body: Bytes) -> Result<Self, DecodeError> {
        kind::check(kind, body.len())?;
        match kind {
            kind::WELCOME => return Ok(Self::Welcome(cbor::take(&body)?)),
            kind::REFUSED => return Ok(Self::Refused(cbor::take(&body)?)),
            kind::ACKNOWLEDGED => return Ok(Self::Acknowledged(take_acknowledgements(body)?)),
            _ => {}
        }
        let mut reader = FixedReader::new(body);
        let message = match kind {
            kind::REPLY => {
                let (request, index) = (reader.u64()?, Index(reader.u64()?));
                return Ok(Self::Reply { request, index, reply: cbor::take(&reader.rest())? });
            }
            kind::READ_REPLY => {
                let correlation = reader.u64()?;
                return Ok(Self::ReadReply { correlation, reply: cbor::take(&reader.rest())? });
            }
            kind::CALL => {
                let call = reader.u64()?;
                return Ok(Self::Call { call, asked: cbor::take(&reader.rest())? });
            }
            kind::CLOSE => {
                let (code, retry_ms) = (reader.u16()?.into(), reader.u32()?);
                let text = std::str::from_utf8(&reader.rest())
                    .map_err(|_| DecodeError::Field { field: "text" })?
                    .to_owned();
                return Ok(Self::Close { code, retry_ms, text });
            }
            kind::THROTTLED => Self::Throttled {
                first: reader.u64()?,
                code: reader.u16()?.into(),
                retry_ms: reader.u32()?,
            },
            kind::SUSPENDED => {
                Self::Suspended { code: reader.u16()?.into(), retry_ms: reader.u32()? }
            }
            kind::RESUMED => Self::Resumed,
            kind::HEARTBEAT => {
                let applied = Index(reader.u64()?);
                match reader.is_empty() {
                    true => Self::Heartbeat { applied },
                    false => Self::IdleHeartbeat { applied, next_ms: reader.u32()? },
                }
            }
            kind => return Err(DecodeError::UnknownKind { kind }),
        };
        reader.end()?;
        Ok(message)
    }

    /// This message's frame kind.
    #[must_use]
    pub fn kind(&self) -> u8 {
        match self {
            Self::Welcome(_) => kind::WELCOME,
            Self::Refused(_) => kind::REFUSED,
            Self::Acknowledged(_) => kind::ACKNOWLEDGED,
            Self::Reply { .. } => kind::REPLY,
            Self::ReadReply { .. } => kind::READ_REPLY,
            Self::Throttled { .. } => kind::THROTTLED,
            Self::Suspended { .. } => kind::SUSPENDED,
            Self::Resumed => kind::RESUMED,
            Self::Heartbeat { .. } | Self::IdleHeartbeat { .. } => kind::HEARTBEAT,
            Self::Close { .. } => kind::CLOSE,
            Self::Call { .. } => kind::CALL,
        }
    }
}
