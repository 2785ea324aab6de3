//! A device that speaks MQTT 5: a persistent session, two subscriptions with QoS 1, and a delayed will.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout, timeout_at};

use super::Device;
use super::tally::{Progress, Tally};
use crate::bench::workload::web_client::source_of;

pub(super) const CONNECT: u8 = 0x10;
const CONNACK: u8 = 0x20;
const PUBLISH: u8 = 0x30;
const PUBACK: u8 = 0x40;
const SUBSCRIBE: u8 = 0x82;
const SUBACK: u8 = 0x90;
const PINGREQ: u8 = 0xc0;
pub(super) const DISCONNECT: u8 = 0xe0;
/// The flags of CONNECT for a user name and a password.
const LOGIN_FLAGS: u8 = 0b1100_0000;
/// The flags of CONNECT for a will with QoS 1.
const WILL_FLAGS: u8 = 0b0000_1100;
/// The options of a subscription: QoS 1, and no retained messages.
const SUBSCRIPTION_OPTIONS: u8 = 0b0010_0001;
pub(super) const SESSION_EXPIRY: u8 = 0x11;
const WILL_DELAY: u8 = 0x18;
const REASON_STRING: u8 = 0x1f;
const SESSION_EXPIRY_S: u32 = 3_600;

/// The Keep Alive of all devices, in seconds.
pub(super) const KEEP_ALIVE_S: u16 = 10;
/// How long a device waits for CONNACK.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A device connects again after one to two of these pauses.
const RETRY_PAUSE_MS: u64 = 500;

/// A device with its connection.
pub(super) struct MqttDevice {
    device: Device,
    addresses: Vec<SocketAddr>,
    node: usize,
    connection: Connection,
}

/// A node's answer to a CONNECT or a SUBSCRIBE that it does not accept.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{packet} was refused with the reason code {code:#x}: {text}")]
pub(super) struct Refusal {
    packet: &'static str,
    pub(super) code: u8,
    text: String,
}

impl Refusal {
    /// `properties` begins with the answer's list of properties, in which a node sends only the Reason String.
    fn new(packet: &'static str, code: u8, properties: &[u8]) -> Self {
        let text = || {
            let (length, count) = variable_integer(properties)?;
            let string = properties.get(count..count + length)?.strip_prefix(&[REASON_STRING])?;
            Some(String::from_utf8_lossy(string.get(2..)?).into_owned())
        };
        Self { packet, code, text: text().unwrap_or_else(|| "the node gave no reason".to_owned()) }
    }
}

/// The connection of an MQTT 5 client. Packets are collected, and sent when the client waits for an answer.
pub(super) struct Connection {
    stream: TcpStream,
    received: BytesMut,
    sending: Vec<u8>,
}

impl MqttDevice {
    /// Opens the device's session on its first node.
    pub(super) async fn connect(
        device: Device,
        addresses: Vec<SocketAddr>,
    ) -> anyhow::Result<Self> {
        let node = device.first_node;
        let address = *addresses.get(node).context("the node does not serve MQTT")?;
        let (connection, _) = Connection::open(&device, address).await?;
        Ok(Self { device, addresses, node, connection })
    }

    /// Receives messages for ever, from whichever node accepts the device.
    pub(super) async fn run(mut self, tally: &Tally) {
        let mut progress = Progress::default();
        loop {
            progress.moved(tally, Some(self.node));
            let _lost = self.connection.receive(tally, &mut progress).await;
            let _closed = self.connection.stream.shutdown().await;
            progress.moved(tally, None);
            self.reconnect(tally).await;
        }
    }

    async fn reconnect(&mut self, tally: &Tally) {
        let nodes = self.addresses.len();
        loop {
            // Without random numbers the devices merely return at the same time.
            let drawn = quorate_runtime::entropy::number().unwrap_or(0);
            sleep(Duration::from_millis(RETRY_PAUSE_MS + drawn % RETRY_PAUSE_MS)).await;
            let step = 1 + (drawn >> 32) as usize % (nodes - 1).max(1);
            let node = (self.node + step) % nodes;
            let Some(address) = self.addresses.get(node) else { continue };
            let opened = timeout(CONNECT_TIMEOUT, Connection::open(&self.device, *address)).await;
            if let Ok(Ok((connection, is_present))) = opened {
                tally.resets.add(u64::from(!is_present));
                self.connection = connection;
                self.node = node;
                return;
            }
        }
    }
}

impl Connection {
    /// Connects, and subscribes unless the session is present. True: it was present.
    async fn open(device: &Device, address: SocketAddr) -> anyhow::Result<(Self, bool)> {
        let mut connection = Self::new(source_of(device.number), address).await?;
        connection.put(CONNECT, &connect_body(device));
        let is_present = connection.accepted().await?;
        if !is_present {
            connection.subscribe(&device.topics);
            connection.subscribed().await?;
        }
        Ok((connection, is_present))
    }

    pub(super) async fn new(source: Ipv4Addr, address: SocketAddr) -> anyhow::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((source, 0).into())?;
        let stream = socket.connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, received: BytesMut::new(), sending: Vec::new() })
    }

    pub(super) fn put(&mut self, kind: u8, body: &[u8]) {
        put_packet(&mut self.sending, kind, body);
    }

    /// Waits for CONNACK, and returns whether the session was present.
    pub(super) async fn accepted(&mut self) -> anyhow::Result<bool> {
        match &*self.expect(CONNACK).await? {
            [flags, 0, ..] => Ok(flags & 1 != 0),
            [_, code, properties @ ..] => Err(Refusal::new("CONNECT", *code, properties).into()),
            _ => bail!("CONNACK is malformed"),
        }
    }

    pub(super) fn subscribe(&mut self, filters: &[String; 2]) {
        let mut body = vec![0, 1, 0];
        for filter in filters {
            put_sized(&mut body, filter.as_bytes());
            body.push(SUBSCRIPTION_OPTIONS);
        }
        self.put(SUBSCRIBE, &body);
    }

    /// Waits for the SUBACK that grants both filters.
    pub(super) async fn subscribed(&mut self) -> anyhow::Result<()> {
        match &*self.expect(SUBACK).await? {
            [.., 1, 1] => Ok(()),
            [_, _, properties @ .., first, second] => {
                Err(Refusal::new("SUBSCRIBE", *first.max(second), properties).into())
            }
            _ => bail!("SUBACK is malformed"),
        }
    }

    /// Sends the last packets, and waits until the node closes the connection. The client then resets the connection, so that
    /// no port remains in the state TIME_WAIT.
    pub(super) async fn finish(mut self) -> anyhow::Result<()> {
        self.send().await?;
        while self.read().await.is_ok() {}
        Ok(rustix::net::sockopt::set_socket_linger(&self.stream, Some(Duration::ZERO))?)
    }

    async fn expect(&mut self, kind: u8) -> anyhow::Result<Bytes> {
        loop {
            if let Some((first, body)) = take_packet(&mut self.received) {
                ensure!(first == kind, "expected the packet {kind:#x}, but received {first:#x}");
                return Ok(body);
            }
            self.send().await?;
            self.read().await?;
        }
    }

    async fn send(&mut self) -> anyhow::Result<()> {
        self.stream.write_all(&self.sending).await?;
        self.sending.clear();
        Ok(())
    }

    async fn read(&mut self) -> anyhow::Result<()> {
        self.received.reserve(1_024);
        ensure!(
            self.stream.read_buf(&mut self.received).await? > 0,
            "the node closed the connection"
        );
        Ok(())
    }

    /// Ends when the connection breaks, or the node has been silent for one and a half times the Keep Alive.
    async fn receive(&mut self, tally: &Tally, progress: &mut Progress) -> anyhow::Result<()> {
        let keep_alive = Duration::from_secs(KEEP_ALIVE_S.into());
        let mut received_at = tally.clock.now();
        let mut sent_at = received_at;
        loop {
            while let Some((first, body)) = take_packet(&mut self.received) {
                ensure!(first != DISCONNECT, "the node ended the connection");
                if first & 0xf0 == PUBLISH {
                    let (packet_id, message) =
                        split_publish(body).context("PUBLISH is malformed")?;
                    progress.received(tally, &message);
                    put_packet(&mut self.sending, PUBACK, &packet_id.to_be_bytes());
                }
            }
            if tally.clock.since(sent_at) >= keep_alive {
                put_packet(&mut self.sending, PINGREQ, &[]);
            }
            if !self.sending.is_empty() {
                self.send().await?;
                sent_at = tally.clock.now();
            }
            let dead_at = received_at + keep_alive * 3 / 2;
            match timeout_at(dead_at.min(sent_at + keep_alive), self.read()).await {
                Ok(read) => {
                    read?;
                    received_at = tally.clock.now();
                }
                Err(_) => ensure!(tally.clock.now() < dead_at, "the node is silent"),
            }
        }
    }
}

/// A CONNECT with a password, up to the client identifier.
pub(super) fn connect_head(id: &str, flags: u8, keep_alive_s: u16, expiry_s: u32) -> Vec<u8> {
    let mut body = Vec::new();
    put_sized(&mut body, b"MQTT");
    body.extend([5, LOGIN_FLAGS | flags]);
    body.put_u16(keep_alive_s);
    put_number_property(&mut body, SESSION_EXPIRY, expiry_s);
    put_sized(&mut body, id.as_bytes());
    body
}

fn connect_body(device: &Device) -> Vec<u8> {
    let mut body = connect_head(&device.client_id(), WILL_FLAGS, KEEP_ALIVE_S, SESSION_EXPIRY_S);
    put_number_property(&mut body, WILL_DELAY, device.will_delay_s);
    put_sized(&mut body, device.will_topic.as_bytes());
    put_sized(&mut body, &device.will());
    put_sized(&mut body, device.principal.as_bytes());
    put_sized(&mut body, device.password.as_bytes());
    body
}

/// A list of properties that has only this one.
pub(super) fn put_number_property(body: &mut Vec<u8>, property: u8, number: u32) {
    body.extend([5, property]);
    body.put_u32(number);
}

pub(super) fn put_sized(body: &mut Vec<u8>, bytes: &[u8]) {
    body.put_u16(bytes.len() as u16);
    body.extend(bytes);
}

fn put_packet(output: &mut Vec<u8>, first: u8, body: &[u8]) {
    output.push(first);
    let mut length = body.len();
    while length >= 0x80 {
        output.push(length as u8 | 0x80);
        length >>= 7;
    }
    output.push(length as u8);
    output.extend(body);
}

/// A variable byte integer, and the number of its bytes.
fn variable_integer(bytes: &[u8]) -> Option<(usize, usize)> {
    let count = bytes.iter().take(4).position(|byte| byte & 0x80 == 0)? + 1;
    let digits = bytes.iter().take(count).rev();
    Some((digits.fold(0, |number, byte| number << 7 | usize::from(byte & 0x7f)), count))
}

fn take_packet(received: &mut BytesMut) -> Option<(u8, Bytes)> {
    let (first, rest) = received.split_first().map(|(first, rest)| (*first, rest))?;
    let (length, count) = variable_integer(rest).filter(|it| it.0 + it.1 <= rest.len())?;
    received.advance(1 + count);
    Some((first, received.split_to(length).freeze()))
}

/// The packet identifier and the payload of a PUBLISH with QoS 1.
fn split_publish(mut body: Bytes) -> Option<(u16, Bytes)> {
    let name_bytes = usize::from(body.try_get_u16().ok()?);
    let mut rest = body.get(name_bytes..)?;
    let packet_id = rest.try_get_u16().ok()?;
    let (property_bytes, count) = variable_integer(rest)?;
    Some((packet_id, body.slice_ref(rest.get(count + property_bytes..)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_has_the_text_of_the_node() {
        let refusal = Refusal::new("SUBSCRIBE", 0x97, b"\x07\x1f\0\x04full\x97\x97");
        assert_eq!(refusal.to_string(), "SUBSCRIBE was refused with the reason code 0x97: full");
        assert_eq!(Refusal::new("CONNECT", 0x97, b"\0").text, "the node gave no reason");
    }

    #[test]
    fn a_packet_is_taken_only_when_it_is_whole() {
        let body = [b"\0\x01t\0\x07\x02\x01\x00", &[9; 200][..]].concat();
        let mut bytes = Vec::new();
        put_packet(&mut bytes, PUBLISH | 2, &body);
        assert!((0..bytes.len()).all(|cut| take_packet(&mut bytes[..cut].into()).is_none()));
        let (first, body) = take_packet(&mut bytes[..].into()).unwrap();
        assert_eq!((first, split_publish(body)), (0x32, Some((7, vec![9; 200].into()))));
    }
}
