//! The PROXY protocol, versions 1 and 2: the header with which a load balancer names the client of a TCP connection.
//!
//! ```text
//! version 1   PROXY TCP4|TCP6 SOURCE DESTINATION SOURCE-PORT DESTINATION-PORT CR LF     or PROXY UNKNOWN … CR LF
//! version 2   signature (12) · version and command (1) · family and transport (1) · length (2) · addresses · options
//! ```
//!
//! The options of version 2 are skipped.

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, ReadBuf};
use tokio::net::TcpStream;

const TEXT_SIGNATURE: &[u8] = b"PROXY ";
const BINARY_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The longest header of version 1, by its specification.
const TEXT_BYTES_MAX: usize = 107;
/// The part of version 2 before the addresses.
const FIXED_BYTES: usize = 16;
/// The longest header of version 2.
const HEADER_BYTES_MAX: usize = 4_096;
/// What is looked at in one step.
const PEEK_BYTES: usize = 256;
/// How long a connection is watched for a header that it may not send. A proxy sends its header at once.
const UNLISTED_PATIENCE: Duration = Duration::from_millis(100);

/// A stream whose input can be looked at without taking it.
pub(super) trait Peek: AsyncRead + Unpin {
    fn poll_peek(
        &self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<usize>>;

    async fn peek(&self, buffer: &mut [u8]) -> io::Result<usize> {
        poll_fn(|context| self.poll_peek(context, &mut ReadBuf::new(buffer))).await
    }
}

impl Peek for TcpStream {
    fn poll_peek(
        &self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<usize>> {
        Self::poll_peek(self, context, buffer)
    }
}

/// The input behind a header of version 2, whose empty lines would end the head of an HTTP request. Other input is unchanged.
pub(super) fn after_binary_header(input: &[u8]) -> &[u8] {
    match input.strip_prefix(BINARY_SIGNATURE) {
        Some([_, _, high, low, rest @ ..]) => {
            rest.get(usize::from(u16::from_be_bytes([*high, *low]))..).unwrap_or_default()
        }
        _ => input,
    }
}

/// A complete header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Header {
    /// Its length.
    bytes: usize,
    /// `None`: the proxy speaks for itself, as in a health check, or its client has no IP address.
    client: Option<SocketAddr>,
}

/// Why a connection is closed before its own protocol begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HeaderFault {
    /// It has ended or timed out without a byte, like a port check.
    Silent,
    Missing,
    Incomplete,
    Malformed,
    TooLong,
    Unlisted,
}

impl HeaderFault {
    /// The reason in an operator's terms; `None` if nothing is wrong.
    pub(super) fn reason(self) -> Option<&'static str> {
        Some(match self {
            Self::Silent => return None,
            Self::Missing => "the address is in client.proxy_protocol, but sent no PROXY header",
            Self::Incomplete => "the PROXY header is incomplete",
            Self::Malformed => "the PROXY header is malformed",
            Self::TooLong => "the PROXY header is too long",
            Self::Unlisted => {
                "the address sent a PROXY header, but is not in client.proxy_protocol"
            }
        })
    }
}

/// Reads the header and no byte after it, and returns the client that it names.
pub(super) async fn read(
    stream: &mut impl Peek,
    patience: Duration,
) -> Result<Option<SocketAddr>, HeaderFault> {
    let mut bytes = Vec::new();
    let read = tokio::time::timeout(patience, read_into(stream, &mut bytes)).await;
    match read {
        Ok(Some(parsed)) => parsed.map(|header| header.client),
        Ok(None) | Err(_) if bytes.is_empty() => Err(HeaderFault::Silent),
        Ok(None) | Err(_) => Err(HeaderFault::Incomplete),
    }
}

/// Reads a header if the connection begins with one. False if the connection is silent or its header is faulty.
pub async fn skip_proxy_header(stream: &mut TcpStream, patience: Duration) -> bool {
    matches!(read(stream, patience).await, Ok(_) | Err(HeaderFault::Missing))
}

/// `None` if the connection ends first.
async fn read_into(
    stream: &mut impl Peek,
    bytes: &mut Vec<u8>,
) -> Option<Result<Header, HeaderFault>> {
    let mut buffer = [0; PEEK_BYTES];
    loop {
        let known = bytes.len();
        let arrived = stream.peek(&mut buffer).await.ok().filter(|arrived| *arrived > 0)?;
        bytes.extend_from_slice(buffer.get(..arrived)?);
        let header = match parse(bytes) {
            Ok(header) => header,
            Err(fault) => return Some(Err(fault)),
        };
        let taken = header.map_or(arrived, |header| header.bytes.saturating_sub(known));
        stream.read_exact(buffer.get_mut(..taken)?).await.ok()?;
        if let Some(header) = header {
            return Some(Ok(header));
        }
    }
}

/// Whether a connection begins with a header; reads nothing. One that is missed here is malformed in every protocol of the
/// ports, so this only gives the log its reason.
pub(super) async fn is_next(stream: &impl Peek) -> bool {
    let mut first = [0; BINARY_SIGNATURE.len()];
    let peeked = tokio::time::timeout(UNLISTED_PATIENCE, stream.peek(&mut first)).await;
    let Ok(Ok(arrived)) = peeked else { return false };
    let first = first.get(..arrived).unwrap_or_default();
    first.starts_with(TEXT_SIGNATURE) || first == BINARY_SIGNATURE
}

/// The header at the start of `bytes`; `None` if more are needed.
fn parse(bytes: &[u8]) -> Result<Option<Header>, HeaderFault> {
    let may_be = |signature: &[u8]| bytes.starts_with(signature) || signature.starts_with(bytes);
    if may_be(TEXT_SIGNATURE) {
        parse_text(bytes)
    } else if may_be(BINARY_SIGNATURE) {
        parse_binary(bytes)
    } else {
        Err(HeaderFault::Missing)
    }
}

fn parse_text(bytes: &[u8]) -> Result<Option<Header>, HeaderFault> {
    let Some(end) = bytes.iter().take(TEXT_BYTES_MAX).position(|byte| *byte == b'\n') else {
        return if bytes.len() < TEXT_BYTES_MAX { Ok(None) } else { Err(HeaderFault::TooLong) };
    };
    let line = bytes.get(..end).and_then(|line| line.strip_suffix(b"\r"));
    let line = line.and_then(|line| std::str::from_utf8(line).ok());
    let words: Vec<&str> = line.ok_or(HeaderFault::Malformed)?.split(' ').collect();
    let client = match words.as_slice() {
        [_, "UNKNOWN", ..] => None,
        [_, family @ ("TCP4" | "TCP6"), source, destination, source_port, destination_port] => {
            let is_ipv4 = *family == "TCP4";
            text_address(is_ipv4, destination, destination_port).ok_or(HeaderFault::Malformed)?;
            Some(text_address(is_ipv4, source, source_port).ok_or(HeaderFault::Malformed)?)
        }
        _ => return Err(HeaderFault::Malformed),
    };
    Ok(Some(Header { bytes: end + 1, client }))
}

fn text_address(is_ipv4: bool, address: &str, port: &str) -> Option<SocketAddr> {
    let address = address.parse::<IpAddr>().ok().filter(|it| it.is_ipv4() == is_ipv4)?;
    let port = port.parse::<u16>().ok().filter(|_| !port.starts_with('+'))?;
    Some(SocketAddr::new(address.to_canonical(), port))
}

fn parse_binary(bytes: &[u8]) -> Result<Option<Header>, HeaderFault> {
    const LOCAL: u8 = 0x20;
    const PROXY: u8 = 0x21;
    const UNSPECIFIED: u8 = 0x00;
    const TCP_OVER_IPV4: u8 = 0x11;
    const TCP_OVER_IPV6: u8 = 0x21;
    const UNIX_STREAM: u8 = 0x31;
    let Some((&[.., command, family, high, low], rest)) = bytes.split_first_chunk::<FIXED_BYTES>()
    else {
        return Ok(None);
    };
    let length = usize::from(u16::from_be_bytes([high, low]));
    if FIXED_BYTES + length > HEADER_BYTES_MAX {
        return Err(HeaderFault::TooLong);
    }
    let Some(body) = rest.get(..length) else { return Ok(None) };
    let client = match (command, family) {
        (LOCAL, _) | (PROXY, UNSPECIFIED | UNIX_STREAM) => None,
        (PROXY, TCP_OVER_IPV4) => Some(binary_source::<4>(body).ok_or(HeaderFault::Malformed)?),
        (PROXY, TCP_OVER_IPV6) => Some(binary_source::<16>(body).ok_or(HeaderFault::Malformed)?),
        _ => return Err(HeaderFault::Malformed),
    };
    Ok(Some(Header { bytes: FIXED_BYTES + length, client }))
}

/// The body has both addresses, of `N` bytes each, and then both ports.
fn binary_source<const N: usize>(body: &[u8]) -> Option<SocketAddr>
where
    IpAddr: From<[u8; N]>,
{
    let (source, rest) = body.split_first_chunk::<N>()?;
    let &[high, low, _, _] = rest.get(N..)?.first_chunk::<4>()?;
    Some(SocketAddr::new(IpAddr::from(*source).to_canonical(), u16::from_be_bytes([high, low])))
}

/// The body of a fuzz target: a header is the same however its bytes arrive, and whatever follows it.
///
/// # Panics
/// If that does not hold.
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub fn fuzz_proxy_header(bytes: &[u8]) {
    match parse(bytes) {
        Ok(Some(header)) => {
            let start = |length: usize| parse(bytes.get(..length).unwrap_or_default());
            assert_eq!(start(header.bytes), Ok(Some(header)));
            assert!((0..header.bytes).all(|length| start(length) == Ok(None)));
        }
        Ok(None) => assert!(bytes.len() < HEADER_BYTES_MAX),
        Err(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    use super::*;

    const IPV4: &[u8] = &[192, 0, 2, 7, 10, 0, 0, 1, 0x30, 0x39, 7, 0x5b];

    fn binary(command: u8, family: u8, body: &[u8]) -> Vec<u8> {
        let length = u16::try_from(body.len()).unwrap().to_be_bytes();
        [BINARY_SIGNATURE, [command, family].as_slice(), length.as_slice(), body].concat()
    }

    #[test]
    fn both_versions_name_the_client() {
        let ipv6 = "2001:db8::7".parse::<std::net::Ipv6Addr>().unwrap().octets();
        let ipv6 = [ipv6.as_slice(), [0; 16].as_slice(), [0, 80, 0, 81].as_slice()].concat();
        let options = [IPV4, [4, 0, 1, 0].as_slice()].concat();
        let cases = [
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 12345 1883\r\n".to_vec(), Some("192.0.2.7:12345")),
            (b"PROXY TCP6 2001:db8::7 ::1 80 81\r\n".to_vec(), Some("[2001:db8::7]:80")),
            (b"PROXY TCP6 ::ffff:192.0.2.7 ::1 80 81\r\n".to_vec(), Some("192.0.2.7:80")),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (b"PROXY UNKNOWN a b 1 2\r\n".to_vec(), None),
            (binary(0x21, 0x11, IPV4), Some("192.0.2.7:12345")),
            (binary(0x21, 0x11, &options), Some("192.0.2.7:12345")),
            (binary(0x21, 0x21, &ipv6), Some("[2001:db8::7]:80")),
            (binary(0x20, 0x11, IPV4), None),
            (binary(0x21, 0, &[]), None),
        ];
        for (header, client) in cases {
            let client = client.map(|text| text.parse::<SocketAddr>().unwrap());
            let bytes = [header.as_slice(), b"GET / HTTP/1.1\r\n".as_slice()].concat();
            assert_eq!(parse(&bytes), Ok(Some(Header { bytes: header.len(), client })));
            fuzz_proxy_header(&bytes);
        }
    }

    #[test]
    fn other_bytes_are_refused_with_their_reason() {
        use HeaderFault::{Malformed, Missing, TooLong};
        let cases = [
            (b"POST / HTTP/1.1\r\n".to_vec(), Missing),
            (b"\x10".to_vec(), Missing),
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 1 2\n".to_vec(), Malformed),
            (b"PROXY TCP4 ::1 ::1 1 2\r\n".to_vec(), Malformed),
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 65536 2\r\n".to_vec(), Malformed),
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 1\r\n".to_vec(), Malformed),
            (TEXT_SIGNATURE.repeat(18), TooLong),
            (binary(0x31, 0x11, IPV4), Malformed),
            (binary(0x21, 0x12, IPV4), Malformed),
            (binary(0x21, 0x11, &IPV4[..11]), Malformed),
            (binary(0x21, 0x11, &[0; HEADER_BYTES_MAX]), TooLong),
        ];
        for (bytes, fault) in cases {
            assert_eq!(parse(&bytes), Err(fault), "{}", bytes.escape_ascii());
        }
    }

    #[tokio::test]
    async fn a_long_header_is_read_and_the_bytes_after_it_are_left() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let long = binary(0x21, 0x11, &[IPV4, [0; 3 * PEEK_BYTES].as_slice()].concat());
        let cases = [
            ([long.as_slice(), b"rest".as_slice()].concat(), Ok("192.0.2.7:12345".parse().ok())),
            (long[..20].to_vec(), Err(HeaderFault::Incomplete)),
            (Vec::new(), Err(HeaderFault::Silent)),
        ];
        for (bytes, expected) in cases {
            let mut proxy = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            proxy.write_all(&bytes).await.unwrap();
            drop(proxy);
            let (mut stream, _) = listener.accept().await.unwrap();
            assert_eq!(read(&mut stream, Duration::from_secs(60)).await, expected);
            let mut rest = String::new();
            stream.read_to_string(&mut rest).await.unwrap();
            assert_eq!(rest, if expected.is_ok() { "rest" } else { "" });
        }
    }

    #[test]
    fn only_a_binary_header_is_skipped() {
        let input = [BINARY_SIGNATURE, b"\x21\x11\0\x02..PUT"].concat();
        let inputs = [&input[..], &input[..FIXED_BYTES], b"PUT"];
        assert_eq!(inputs.map(after_binary_header), [&b"PUT"[..], b"", b"PUT"]);
    }
}
