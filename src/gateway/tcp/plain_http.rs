//! The answer to a client that speaks plain HTTP to a port with TLS. It could not read a TLS alert.

use std::io;
use std::time::Duration;

use rustls::InvalidMessage;
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use quorate_transport::websocket::TLS_REQUIRED;

const ADVICE: &str = "this port uses TLS; use https:// or wss:// in the address\n";
/// How much of the request is read, and for how long. Closing a socket with unread input would discard the answer.
const REQUEST_BYTES_MAX: u64 = 64 * 1024;
const LINGER: Duration = Duration::from_secs(1);

/// Reads the first byte of a connection, and returns an acceptor that has it.
///
/// # Errors
/// The connection has failed, or it begins with an HTTP method and has been answered.
pub(super) async fn expect_tls<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
) -> io::Result<Acceptor> {
    let first = stream.read_u8().await?;
    if first.is_ascii_uppercase() {
        let _client_may_be_gone = tokio::time::timeout(LINGER, answer(stream)).await;
        let error = rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType);
        return Err(io::Error::new(io::ErrorKind::InvalidData, error));
    }
    let mut acceptor = Acceptor::default();
    acceptor.read_tls(&mut [first].as_slice())?;
    Ok(acceptor)
}

async fn answer<S: AsyncRead + AsyncWrite + Unpin>(stream: &mut S) -> io::Result<u64> {
    let ((name, value), bytes) = (TLS_REQUIRED, ADVICE.len());
    let answer = format!(
        "HTTP/1.1 400 Bad Request\r\n{name}: {value}\r\nContent-Type: text/plain\r\n\
         Content-Length: {bytes}\r\nConnection: close\r\n\r\n{ADVICE}"
    );
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await?;
    tokio::io::copy(&mut stream.take(REQUEST_BYTES_MAX), &mut tokio::io::sink()).await
}
