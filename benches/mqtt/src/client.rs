//! One connection. Packets are gathered, and written when there is nothing more to read, so that
//! a system call serves many of them.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::packet::{self, Connect, Packet, QOS_1, QOS_2, REFUSED};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const READ_BYTES_MIN: usize = 1024;
const READ_BYTES_MAX: usize = 64 * 1024;

pub struct Client {
    /// Bytes that are not written yet.
    pub output: Vec<u8>,
    /// The server had a session for this client.
    pub is_present: bool,
    stream: TcpStream,
    input: Vec<u8>,
    /// How much of the input is decoded.
    taken: usize,
    is_version_5: bool,
}

impl Client {
    /// A connection on which nothing was said. Servers limit what one address may do, so each
    /// number of a `source` stands for another loopback address.
    pub async fn open(server: SocketAddr, source: usize) -> Result<Self> {
        let socket = TcpSocket::new_v4()?;
        let source = Ipv4Addr::from_bits(Ipv4Addr::new(127, 1, 0, 1).to_bits() + source as u32);
        socket.bind((source, 0).into())?;
        let stream = socket.connect(server).await?;
        stream.set_nodelay(true)?;
        let (input, output) = (Vec::new(), Vec::new());
        Ok(Self { output, is_present: false, stream, input, taken: 0, is_version_5: false })
    }

    pub async fn connect(server: SocketAddr, source: usize, connect: &Connect) -> Result<Self> {
        let attempt = async {
            let mut client = Self::open(server, source).await?;
            client.is_version_5 = connect.is_version_5;
            client.output = connect.encode();
            client.is_present = match client.next().await? {
                Packet::Connected { reason: 0, is_present } => is_present,
                Packet::Connected { reason, .. } => bail!("CONNECT is refused with {reason:#04x}"),
                _ => bail!("the first packet is no CONNACK"),
            };
            Ok(client)
        };
        timeout(CONNECT_TIMEOUT, attempt).await.context("no CONNACK")?
    }

    /// Connects `count` subscribers to the nodes in turn, a few at once.
    pub async fn subscribers(
        nodes: &[SocketAddr],
        count: usize,
        filter: impl Fn(usize) -> String,
        qos: u8,
    ) -> Result<Vec<Self>> {
        Self::subscribers_as(nodes, count, |number| ("device", vec![filter(number)]), qos).await
    }

    /// The same with a principal and several filters for each number.
    pub async fn subscribers_as(
        nodes: &[SocketAddr],
        count: usize,
        subscriber: impl Fn(usize) -> (&'static str, Vec<String>),
        qos: u8,
    ) -> Result<Vec<Self>> {
        const AT_ONCE: usize = 32;
        const ATTEMPTS: usize = 5;
        let (mut clients, mut connecting) = (Vec::new(), JoinSet::new());
        for number in 0..count {
            if connecting.len() == AT_ONCE {
                clients.push(connecting.join_next().await.expect("the set is not empty")??);
            }
            let (node, (principal, filters)) = (nodes[number % nodes.len()], subscriber(number));
            let connect =
                Connect { principal, ..Connect::new(format!("subscriber{}", fastrand::u64(..))) };
            let attempt = async move || {
                let mut client = Self::connect(node, number, &connect).await?;
                for filter in &filters {
                    client.subscribe(filter, qos).await?;
                }
                anyhow::Ok(client)
            };
            connecting.spawn_local(async move {
                for _ in 1..ATTEMPTS {
                    match attempt().await {
                        Ok(client) => return Ok(client),
                        Err(_) => sleep(Duration::from_millis(200)).await,
                    }
                }
                attempt().await
            });
        }
        while let Some(client) = connecting.join_next().await {
            clients.push(client??);
        }
        Ok(clients)
    }

    /// Waits for the SUBACK, and drops messages that come before it.
    pub async fn subscribe(&mut self, filter: &str, qos: u8) -> Result<()> {
        self.put_subscribe(filter, qos);
        loop {
            if let Packet::Subscribed { reason } = self.next().await? {
                ensure!(reason == qos, "SUBSCRIBE is answered with {reason:#04x}");
                return Ok(());
            }
        }
    }

    pub fn put_subscribe(&mut self, filter: &str, qos: u8) {
        // No message of a client that subscribes has this identifier in flight.
        let id = u16::MAX.to_be_bytes();
        let parts = [&id, self.no_properties(), &packet::text(filter), &[qos]];
        packet::put(&mut self.output, packet::SUBSCRIBE, &parts);
    }

    pub fn put_publish(&mut self, topic: &str, flags: u8, id: u16, payload: &[u8]) {
        let (length, id) = ((topic.len() as u16).to_be_bytes(), id.to_be_bytes());
        let id: &[u8] = if flags & (QOS_1 | QOS_2) == 0 { &[] } else { &id };
        let parts = [&length, topic.as_bytes(), id, self.no_properties(), payload];
        packet::put(&mut self.output, packet::PUBLISH | flags, &parts);
    }

    fn no_properties(&self) -> &'static [u8] {
        if self.is_version_5 { &[0] } else { &[] }
    }

    /// Waits for the next PUBACK.
    pub async fn acknowledgement(&mut self) -> Result<()> {
        loop {
            if let Packet::Acknowledged { reason, .. } = self.next().await? {
                ensure!(reason < REFUSED, "PUBLISH is refused with {reason:#04x}");
                return Ok(());
            }
        }
    }

    /// Writes what is gathered and drops all answers, until the server ends the connection.
    pub async fn closed(&mut self) {
        while self.next().await.is_ok() {}
    }

    pub async fn flush(&mut self) -> Result<()> {
        while !self.output.is_empty() {
            self.exchange().await?;
        }
        Ok(())
    }

    /// The next packet; a message is acknowledged. Nothing is lost if the call is cancelled.
    pub async fn next(&mut self) -> Result<Packet<'_>> {
        let (first, body) = loop {
            let rest = &self.input[self.taken..];
            if let Some((length, width)) = rest.get(1..).and_then(packet::variable)
                && rest.len() > width + length
            {
                let start = self.taken + 1 + width;
                break (rest[0], start..start + length);
            }
            self.exchange().await?;
        };
        self.taken = body.end;
        let packet = Packet::decode(first, &self.input[body], self.is_version_5)?;
        if let Packet::Message { id: Some(id), .. } = packet {
            packet::put(&mut self.output, packet::PUBACK, &[&id.to_be_bytes()]);
        }
        Ok(packet)
    }

    /// Writes once, or reads once if it cannot write.
    async fn exchange(&mut self) -> Result<()> {
        // The buffer grows with the reads that fill it, so that idle connections stay small.
        let room = (2 * self.input.len()).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
        self.input.drain(..std::mem::take(&mut self.taken));
        self.input.reserve(room);
        let (mut reader, mut writer) = self.stream.split();
        tokio::select! {
            biased;
            written = writer.write(&self.output), if !self.output.is_empty() => {
                self.output.drain(..written?);
            }
            read = reader.read_buf(&mut self.input) => ensure!(read? > 0, "the server has closed"),
        }
        Ok(())
    }
}
