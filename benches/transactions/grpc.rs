//! Unary gRPC calls over HTTP/2, and the two wire types of Protocol Buffers that etcd's messages use.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;

use anyhow::{bail, ensure};
use axum::body::Body;
use bytes::{Buf as _, Bytes, BytesMut};
use hyper::body::Body as _;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate::supervisor::Supervisor;
use tokio::net::TcpStream;

/// The compression flag and the length before each message.
const PREFIX_BYTES: usize = 5;
const VARINT: u64 = 0;
const LENGTH_DELIMITED: u64 = 2;

/// One HTTP/2 connection.
#[derive(Clone)]
pub(crate) struct Channel {
    sender: SendRequest<Body>,
    address: SocketAddr,
}

impl Channel {
    pub(crate) async fn connect(address: SocketAddr) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) =
            http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        // The calls report a failure of the connection.
        Supervisor::new("gRPC").spawn("connection", async { drop(connection.await) });
        Ok(Self { sender, address })
    }

    pub(crate) async fn call(&mut self, method: &str, message: Request) -> anyhow::Result<Reply> {
        let length = u32::try_from(message.0.len())?.to_be_bytes();
        let request = hyper::Request::post(format!("http://{}{method}", self.address))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(Body::from([[0].as_slice(), &length, &message.0].concat()))?;
        self.sender.ready().await?;
        let (head, mut body) = self.sender.send_request(request).await?.into_parts();
        // An error without a message has its status in the headers.
        let (mut trailers, mut reply) = (head.headers, BytesMut::new());
        while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
            match frame?.into_data() {
                Ok(data) => reply.extend_from_slice(&data),
                Err(frame) => trailers = frame.into_trailers().unwrap_or_default(),
            }
        }
        let is_ok = trailers.get("grpc-status").is_some_and(|status| status == "0");
        ensure!(is_ok && reply.len() >= PREFIX_BYTES, "{method} failed: {trailers:?}");
        Ok(Reply(reply.freeze().slice(PREFIX_BYTES..)))
    }
}

/// A message that is built field by field.
#[derive(Default)]
pub(crate) struct Request(Vec<u8>);

impl Request {
    pub(crate) fn number(self, field: u64, number: u64) -> Self {
        self.varint(field << 3 | VARINT).varint(number)
    }

    pub(crate) fn bytes(self, field: u64, bytes: impl AsRef<[u8]>) -> Self {
        let mut message =
            self.varint(field << 3 | LENGTH_DELIMITED).varint(bytes.as_ref().len() as u64);
        message.0.extend_from_slice(bytes.as_ref());
        message
    }

    fn varint(mut self, mut number: u64) -> Self {
        while number >= 0x80 {
            self.0.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.0.push(number as u8);
        self
    }
}

impl AsRef<[u8]> for Request {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// A received message. A missing field is zero or empty.
pub(crate) struct Reply(pub(crate) Bytes);

impl Reply {
    pub(crate) fn number(&self, field: u64) -> anyhow::Result<u64> {
        Ok(self.find(field)?.0)
    }

    pub(crate) fn bytes(&self, field: u64) -> anyhow::Result<Bytes> {
        Ok(self.find(field)?.1)
    }

    fn find(&self, field: u64) -> anyhow::Result<(u64, Bytes)> {
        let mut rest = self.0.clone();
        while !rest.is_empty() {
            let (tag, number) = (take_varint(&mut rest)?, take_varint(&mut rest)?);
            let bytes = match tag & 7 {
                VARINT => Bytes::new(),
                LENGTH_DELIMITED if number <= rest.len() as u64 => rest.split_to(number as usize),
                _ => bail!("the field with the tag {tag} cannot be read"),
            };
            if tag >> 3 == field {
                return Ok((number, bytes));
            }
        }
        Ok((0, Bytes::new()))
    }
}

fn take_varint(bytes: &mut Bytes) -> anyhow::Result<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = bytes.try_get_u8()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    bail!("a varint is too long")
}
