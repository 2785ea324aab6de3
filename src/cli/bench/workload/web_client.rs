//! Sessions over WebSocket, by a client that costs little: the measurements are of the nodes.
//!
//! It looks for a few fields in the lines of the JSON protocol and reads nothing else.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::Instant;

use crate::bench::testbed::{NUMBER, Testbed};
use quorate_client::Credentials;
use quorate_runtime::clock::Clock;

use super::mark_of;

/// Sessions that connect from one loopback address. Sockets to a frozen node keep their ports, and once half of an address's 28,000
/// ports are taken, Linux needs milliseconds to find a free one.
const SESSIONS_PER_SOURCE: u32 = 1_000;
/// Bytes that are read at once.
const READ_BYTES: usize = 16 * 1024;
/// The node is sent the position of the newest event after so many bytes, or so much time.
const SEEN_BYTES: usize = 256 * 1024;
const SEEN_INTERVAL: Duration = Duration::from_millis(100);
/// The feature of a hello that allows fewer heartbeats for an idle session.
const IDLE_HEARTBEATS: u32 = 64;
/// Opcodes of frames.
const TEXT: u8 = 1;
const PING: u8 = 9;
const PONG: u8 = 10;
/// What every event begins with.
const EVENT: &str = r#"{"p":""#;
/// What an initial value begins with, and the line after the last one.
const ITEM: &str = r#"{"item":"#;
const BULK_END: &str = r#"{"bulk_end":"#;
/// Parts of lines by which a node refuses something.
const REFUSALS: [&str; 3] = [r#""refused":"#, r#""throttled":"#, r#""close":"#];

/// Opens sessions over WebSocket and spreads them over the nodes.
pub(in crate::bench) struct WebPool {
    addresses: Vec<SocketAddr>,
    credentials: Value,
    /// The heartbeat interval that the sessions request; zero leaves it to the node.
    beat_ms: u64,
}

impl WebPool {
    /// Sessions of a scratch cluster.
    ///
    /// # Errors
    /// When the profile cannot be read, or has no password.
    pub(in crate::bench) fn new(testbed: &Testbed) -> anyhow::Result<Self> {
        let config = testbed.configuration()?;
        let Credentials::Password { principal, password } = config.credentials else {
            bail!("the profile has no password");
        };
        let credentials = json!({ "password": { "principal": principal, "password": password } });
        Ok(Self { addresses: testbed.web_addresses(), credentials, beat_ms: 0 })
    }

    /// The same with sessions that request this heartbeat interval.
    pub(in crate::bench) fn with_heartbeat(self, interval: Duration) -> Self {
        Self { beat_ms: quorate_runtime::clock::milliseconds(interval), ..self }
    }

    /// The same with sessions on these web ports only.
    pub(in crate::bench) fn at(self, addresses: Vec<SocketAddr>) -> Self {
        Self { addresses, ..self }
    }

    /// Opens the session with this number, and selects topics. It ends with its connection.
    ///
    /// # Errors
    /// When the node does not accept it.
    pub(in crate::bench) async fn connect(
        &self,
        number: u32,
        selector: &str,
    ) -> anyhow::Result<WebSession> {
        let address = self.addresses.get(number as usize % self.addresses.len().max(1));
        let address = *address.context("only the nodes of a scratch cluster are known")?;
        let hello = json!({ "hello": {
            "version": 1,
            "client": "quorate bench",
            "credentials": self.credentials,
            "reconnect_timeout_ms": 0,
            "beat_ms": self.beat_ms,
            "features": IDLE_HEARTBEATS,
            "properties": { NUMBER: number.to_string() },
        } });
        let select = json!({ "select": { "selector": selector, "select": true } });
        let open = async {
            let mut session = WebSession::open(address, source_of(number)).await?;
            session.ask(&hello, &[r#"{"welcome":"#]).await?;
            let answers = [r#"{"ok":[1,"#, r#"{"n":1,"#];
            session.ask(&json!({ "n": 1, "command": select }), &answers).await?;
            anyhow::Ok(session)
        };
        open.await.with_context(|| format!("session {number} cannot be opened"))
    }
}

/// The loopback address from which the session with this number connects.
pub(in crate::bench) fn source_of(number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + number / SESSIONS_PER_SOURCE)
}

/// One session.
pub(in crate::bench) struct WebSession {
    stream: TcpStream,
    buffers: Buffers,
}

/// The state of a session apart from its socket.
struct Buffers {
    /// What has come and is not handled; the memory is used again for everything that comes.
    received: Vec<u8>,
    /// What is sent before more is read.
    sending: Vec<u8>,
    clock: Clock,
    /// When the node was last sent a position, and what has come since.
    seen_at: Instant,
    unseen_bytes: usize,
    has_initial_values: bool,
}

impl WebSession {
    async fn open(address: SocketAddr, source: Ipv4Addr) -> anyhow::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((source, 0).into()).with_context(|| {
            format!("cannot connect from {source}; add this address to the loopback interface")
        })?;
        let stream = socket.connect(address).await?;
        stream.set_nodelay(true)?;
        let request = format!(
            "GET /v1/ws HTTP/1.1\r\nhost: {address}\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
             sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
             sec-websocket-protocol: quorate.json.1\r\n\r\n"
        );
        let mut session = Self { stream, buffers: Buffers::new(request.into_bytes()) };
        while !session.buffers.received.windows(4).any(|end| end == b"\r\n\r\n") {
            session.exchange().await?;
        }
        let answer = &mut session.buffers.received;
        ensure!(
            answer.starts_with(b"HTTP/1.1 101 "),
            "the node answered {}",
            String::from_utf8_lossy(answer)
        );
        // It sends nothing further before the hello.
        answer.clear();
        Ok(session)
    }

    /// Sends a line and waits for its answer, which has one of these beginnings.
    async fn ask(&mut self, line: &Value, answers: &[&str]) -> anyhow::Result<()> {
        put_frame(&mut self.buffers.sending, TEXT, line.to_string().as_bytes());
        let mut lines = String::new();
        while !answers.iter().any(|answer| lines.contains(answer)) {
            self.exchange().await?;
            let taken = self.buffers.take_messages(|text| {
                lines.push_str(std::str::from_utf8(text)?);
                Ok(())
            });
            // Before the end of the connection, which follows a refusal.
            let is_refused = REFUSALS.iter().any(|refusal| lines.contains(refusal));
            ensure!(!is_refused, "the node answered {lines}");
            taken?;
        }
        Ok(())
    }

    /// Waits for further messages, and appends the marks of the values in them.
    ///
    /// # Errors
    /// When the connection has ended.
    pub(in crate::bench) async fn receive(&mut self, marks: &mut Vec<u64>) -> anyhow::Result<()> {
        self.exchange().await?;
        self.buffers.take_messages(|text| {
            marks.extend(marks_in(std::str::from_utf8(text)?));
            Ok(())
        })
    }

    /// Discards the initial values of a selection that has at least one topic.
    ///
    /// # Errors
    /// When the connection has ended.
    pub(in crate::bench) async fn skip_initial_values(&mut self) -> anyhow::Result<()> {
        while !self.buffers.has_initial_values {
            self.exchange().await?;
            self.buffers.take_messages(|_| Ok(()))?;
        }
        Ok(())
    }

    /// Takes the socket from the runtime, so that arriving bytes wake no thread.
    ///
    /// # Errors
    /// When the runtime does not release the socket.
    pub(in crate::bench) fn into_sink(self) -> anyhow::Result<Sink> {
        Ok(Sink { stream: self.stream.into_std()?, buffers: self.buffers, events: 0, newest: 0 })
    }

    /// Sends what is to be sent, and waits for further bytes.
    async fn exchange(&mut self) -> anyhow::Result<()> {
        let Buffers { received, sending, .. } = &mut self.buffers;
        if !sending.is_empty() {
            self.stream.write_all(sending).await?;
            sending.clear();
        }
        received.reserve(READ_BYTES);
        let count = self.stream.read_buf(received).await?;
        ensure!(count > 0, "the node has closed the connection");
        Ok(())
    }
}

/// A session that counts its events and discards them. It decodes only the first and the last line of a message.
pub(in crate::bench) struct Sink {
    stream: std::net::TcpStream,
    buffers: Buffers,
    pub(in crate::bench) events: u64,
    /// The mark of the newest value.
    pub(in crate::bench) newest: u64,
}

impl Sink {
    /// Reads what has arrived without waiting, and returns the oldest mark in it.
    ///
    /// # Errors
    /// When the connection has ended, or the node has reset the session.
    pub(in crate::bench) fn drain(&mut self, scratch: &mut [u8]) -> anyhow::Result<Option<u64>> {
        let count = match self.stream.read(scratch) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
            count => count?,
        };
        ensure!(count > 0, "the node has closed the connection");
        self.buffers.received.extend_from_slice(scratch.get(..count).unwrap_or_default());
        let mut oldest = None;
        self.buffers.take_messages(|text| {
            ensure!(!text.starts_with(ITEM.as_bytes()), "the node has reset the session");
            if text.starts_with(EVENT.as_bytes()) {
                self.events += count_lines(text);
                let mark = |line| marks_in(std::str::from_utf8(line).ok()?).next();
                let mut lines = text.split(|byte| *byte == b'\n');
                oldest = oldest.or_else(|| lines.find_map(mark));
                let mut lines = text.rsplit(|byte| *byte == b'\n');
                self.newest = lines.find_map(mark).unwrap_or(self.newest);
            }
            Ok(())
        })?;
        // A sink sends so little that its socket is full only if the node has stopped reading.
        self.stream.write_all(&self.buffers.sending)?;
        self.buffers.sending.clear();
        Ok(oldest)
    }
}

impl Buffers {
    fn new(sending: Vec<u8>) -> Self {
        let (received, clock) = (Vec::new(), Clock::system());
        let seen_at = clock.now();
        Self { received, sending, clock, seen_at, unseen_bytes: 0, has_initial_values: false }
    }

    /// Passes on the messages that are complete, and prepares what the node expects after them.
    fn take_messages(
        &mut self,
        mut take: impl FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let (mut rest, mut newest) = (self.received.as_slice(), [].as_slice());
        while let Some((opcode, payload, after)) = frame_in(rest) {
            match opcode {
                TEXT => {
                    // A heartbeat after the events must not hide their position, because the node may be waiting for it.
                    if payload.starts_with(EVENT.as_bytes()) {
                        newest = payload;
                    }
                    self.has_initial_values = self.has_initial_values
                        || last_line(payload).starts_with(BULK_END.as_bytes());
                    take(payload)?;
                }
                PING => put_frame(&mut self.sending, PONG, payload),
                _ => bail!("the node closes the connection"),
            }
            rest = after;
        }
        let handled = self.received.len() - rest.len();
        self.unseen_bytes += handled;
        let is_due =
            self.unseen_bytes >= SEEN_BYTES || self.clock.since(self.seen_at) >= SEEN_INTERVAL;
        if is_due && let Some(position) = last_position(newest) {
            let seen = format!(r#"{{"seen":"{position}"}}"#);
            put_frame(&mut self.sending, TEXT, seen.as_bytes());
            (self.seen_at, self.unseen_bytes) = (self.clock.now(), 0);
        }
        self.received.drain(..handled);
        Ok(())
    }
}

/// The marks of the values in a message. Initial values are no events and do not count.
fn marks_in(text: &str) -> impl Iterator<Item = u64> {
    text.lines().filter(|line| line.starts_with(EVENT)).filter_map(|line| {
        let (_, value) = line.split_once(r#","v":""#)?;
        // Whole groups of base64 that hold the mark.
        let mut start = [0; 9];
        BASE64.decode_slice(value.get(..12)?, &mut start).ok()?;
        mark_of(&start)
    })
}

/// Counts in sums of one byte, which the compiler vectorises.
fn count_lines(text: &[u8]) -> u64 {
    let feeds = |part: &[u8]| part.iter().map(|byte| u8::from(*byte == b'\n')).sum::<u8>();
    text.chunks(224).map(|part| u64::from(feeds(part))).sum()
}

fn last_line(text: &[u8]) -> &[u8] {
    text.trim_ascii_end().rsplit(|byte| *byte == b'\n').next().unwrap_or_default()
}

/// The position of a message's last line, if that is an event.
fn last_position(text: &[u8]) -> Option<&str> {
    let line = std::str::from_utf8(last_line(text)).ok()?;
    let (position, _) = line.strip_prefix(EVENT)?.split_once('"')?;
    Some(position)
}

/// The first frame in what a node has sent, which neither masks nor splits messages: its opcode, its payload, and what
/// follows it. None if it is not complete.
fn frame_in(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&[first, length], rest) = bytes.split_first_chunk::<2>()?;
    let (length, rest) = match length {
        126 => {
            let (length, rest) = rest.split_first_chunk::<2>()?;
            (u64::from(u16::from_be_bytes(*length)), rest)
        }
        127 => {
            let (length, rest) = rest.split_first_chunk::<8>()?;
            (u64::from_be_bytes(*length), rest)
        }
        length => (u64::from(length), rest),
    };
    let (payload, rest) = rest.split_at_checked(usize::try_from(length).ok()?)?;
    Some((first & 0x0F, payload, rest))
}

/// Appends a client's frame of less than 64 KiB. It is masked with zeros, so its bytes stay as they are.
fn put_frame(buffer: &mut Vec<u8>, opcode: u8, payload: &[u8]) {
    buffer.push(0x80 | opcode);
    match payload.len() {
        length @ ..126 => buffer.push(0x80 | length as u8),
        length => {
            buffer.push(0x80 | 126);
            buffer.extend((length as u16).to_be_bytes());
        }
    }
    buffer.extend_from_slice(&[0; 4]);
    buffer.extend_from_slice(payload);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_found_when_it_is_complete() {
        for length in [0, 125, 126, 65_535, 65_536] {
            let mut bytes = vec![0x80 | TEXT];
            match length {
                ..126 => bytes.push(length as u8),
                126..65_536 => {
                    bytes.push(126);
                    bytes.extend((length as u16).to_be_bytes());
                }
                _ => {
                    bytes.push(127);
                    bytes.extend((length as u64).to_be_bytes());
                }
            }
            let payload = vec![b'x'; length];
            bytes.extend_from_slice(&payload);
            for part in (0..bytes.len().min(12)).chain([bytes.len() - 1]) {
                assert_eq!(frame_in(&bytes[..part]), None, "{part} of {length}");
            }
            bytes.extend_from_slice(b"next");
            assert_eq!(frame_in(&bytes), Some((TEXT, &payload[..], &b"next"[..])));
        }
    }

    #[test]
    fn many_sessions_connect_from_several_addresses() {
        let sources = [0, 999, 1_000, 99_999].map(|number| source_of(number).octets());
        assert_eq!(sources, [1, 1, 2, 100].map(|last| [127, 0, 0, last]));
    }

    #[test]
    fn frames_of_clients_are_masked() {
        let mut buffer = Vec::new();
        put_frame(&mut buffer, PONG, b"ab");
        assert_eq!(buffer, b"\x8a\x82\0\0\0\0ab");
        buffer.clear();
        put_frame(&mut buffer, TEXT, &[b'x'; 300]);
        assert_eq!(buffer[..9], *b"\x81\xfe\x01\x2c\0\0\0\0x");
        assert_eq!(buffer.len(), 308);
    }

    #[test]
    fn events_have_marks_and_positions() {
        let value = |mark: u64| {
            let mut bytes = mark.to_be_bytes().to_vec();
            bytes.resize(100, b'v');
            BASE64.encode(bytes)
        };
        let lines = [
            r#"{"p":"78.3","initial":{"request":1,"bulk":1}}"#.to_owned(),
            format!(r#"{{"item":{{"t":"17"}},"version":"78.3","v":"{}"}}"#, value(1)),
            format!(r#"{{"p":"78.4","last":true,"t":"17","v":"{}"}}"#, value(2)),
            format!(r#"{{"p":"79.0","t":"17","v":"{}"}}"#, value(u64::MAX)),
        ];
        let text = lines.join("\n") + "\n";
        assert_eq!(marks_in(&text).collect::<Vec<_>>(), [2, u64::MAX]);
        assert_eq!(last_position(text.as_bytes()), Some("79.0"));
        assert_eq!(count_lines(text.as_bytes()), 4);
        assert_eq!(last_position(b"{\"beat\":\"79.65535\"}\n"), None);
        assert_eq!(last_position(b""), None);
    }

    #[test]
    fn the_position_before_a_heartbeat_is_reported() {
        let mut buffers = Buffers { unseen_bytes: SEEN_BYTES, ..Buffers::new(Vec::new()) };
        for line in [r#"{"p":"7.1","t":"1"}"#, r#"{"beat":"7.1"}"#] {
            buffers.received.extend([&[0x80 | TEXT, line.len() as u8], line.as_bytes()].concat());
        }
        buffers.take_messages(|_| Ok(())).unwrap();
        assert!(buffers.sending.ends_with(br#"{"seen":"7.1"}"#));
    }

    #[test]
    fn a_sink_counts_events_and_notices_a_reset_and_the_end() {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        // The socket blocks, so that the test does not have to poll.
        let stream = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut node, _) = listener.accept().unwrap();
        let mut sink = Sink { stream, buffers: Buffers::new(Vec::new()), events: 0, newest: 0 };
        let mut deliver = |text: String| {
            node.write_all(&[&[0x80 | TEXT, text.len() as u8], text.as_bytes()].concat()).unwrap();
            sink.drain(&mut [0; 256]).map_err(|error| error.to_string())
        };
        let event = |mark: u8| {
            format!("{EVENT}1.0\",\"v\":\"{}\"}}\n", BASE64.encode([0, 0, 0, 0, 0, 0, 0, mark, 0]))
        };
        assert_eq!(deliver([5, 6, 7].map(event).concat()), Ok(Some(5)));
        assert_eq!(deliver("{\"beat\":\"1.0\"}\n".to_owned()), Ok(None));
        assert!(deliver(format!("{ITEM}{{}}}}\n")).unwrap_err().contains("reset"));
        assert_eq!((sink.events, sink.newest), (3, 7));
        node.shutdown(std::net::Shutdown::Write).unwrap();
        assert!(sink.drain(&mut [0; 256]).unwrap_err().to_string().contains("closed"));
    }
}
