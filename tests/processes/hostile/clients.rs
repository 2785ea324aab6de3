//! Attacks on the port for clients: connections and sessions that break the protocol, or exhaust the
//! node within its rules.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures::future::join_all;
use quorate::domain::topic::specification::TopicType;
use quorate::protocol::command::ClientCommand;
use quorate::protocol::read::{Fetch, Level, Query, Read};
use quorate::protocol::record::{Target as RecordTarget, put_record};
use quorate::protocol::topic::{WireSpecification, WireValue};
use quorate::protocol::{ClientMessage, VERSION};
use quorate::transport::Connection;

use super::attacks::{Dice, strike};
use super::victim::{Known, Target, socket};

/// Number of sessions that do not read, or do not acknowledge.
const DEAF: usize = 50;

/// Connections that never say hello.
pub(super) async fn silent(target: &Target, count: &AtomicU64) {
    let endpoint = socket("127.0.0.1");
    let mut kept = Vec::new();
    loop {
        strike(count);
        match target.connect(&endpoint).await {
            Some(connection) => kept.push(connection),
            None => tokio::time::sleep(Duration::from_millis(5)).await,
        }
        kept.retain(|connection: &Connection| connection.close_reason().is_none());
    }
}

/// Random bytes instead of a hello.
pub(super) async fn garbage(target: &Target, count: &AtomicU64) {
    let endpoint = socket("127.0.0.1");
    let mut dice = Dice::new(count.load(Ordering::Relaxed));
    loop {
        let Some(connection) = target.connect(&endpoint).await else { continue };
        let Ok((mut sender, mut receiver)) = connection.open_bi().await else { continue };
        let mut bytes = dice.bytes(2_048);
        if dice.roll().is_multiple_of(2) {
            // A frame of a legal length.
            bytes[..4].copy_from_slice(&1_000_u32.to_le_bytes());
        }
        let _ = sender.send_frames(bytes.into()).await;
        let _ = receiver.next().await;
        strike(count);
    }
}

pub(super) fn frame(message: &ClientMessage) -> Bytes {
    let mut buffer = BytesMut::new();
    message.put(&mut buffer);
    buffer.freeze()
}

/// Breaks each rule of the protocol, each with a new client.
pub(super) async fn violations(target: &Target, count: &AtomicU64) {
    let endpoint = socket("127.0.0.1");
    let record = Bytes::from_static(b"\x01\x04\x01\0\0\0\0\0\0\0aaaaaaaa");
    let update = |request| ClientMessage::Update { request, record: record.clone() };
    let replayed = [frame(&update(1)), frame(&update(1)), frame(&update(3))].concat();
    let broken: [Bytes; 6] = [
        frame(&update(2)),
        replayed.into(),
        frame(&ClientMessage::Hello(target.hello())),
        Bytes::from_static(b"\x01\0\0\0\xc8"),
        Bytes::from_static(b"\x02\0\0\0\x02\0"),
        Bytes::from_static(b"\xff\xff\xff\x7f"),
    ];
    for number in 0.. {
        if number % (broken.len() + 1) == broken.len() {
            let mut hello = target.hello();
            hello.version = VERSION + 1;
            let Some(connection) = target.connect(&endpoint).await else { continue };
            let Ok((mut sender, mut receiver)) = connection.open_bi().await else { continue };
            let _ = sender.send_frames(frame(&ClientMessage::Hello(hello))).await;
            let _ = receiver.next().await;
            strike(count);
            continue;
        }
        let Some(mut known) = target.known(&endpoint).await else { continue };
        let bytes = broken[number % (broken.len() + 1)].clone();
        let _ = known.sender.send_frames(bytes).await;
        while let Ok(Some(_)) = known.receiver.next().await {}
        strike(count);
    }
}

/// Commands that are refused and still use a request number: bad paths, selectors, values, texts.
pub(super) async fn unfit(target: &Target, count: &AtomicU64) {
    let endpoint = socket("127.0.0.1");
    let commands = [
        ClientCommand::OpenTopic { path: "a//b".to_owned() },
        ClientCommand::AddTopic {
            path: "x".repeat(2_000),
            specification: WireSpecification { topic_type: 2, properties: [].into() },
        },
        ClientCommand::Select { scope: String::new(), selector: "*(".to_owned(), select: true },
        ClientCommand::SetTopic {
            add: None,
            path: "json".to_owned(),
            specification: None,
            constraint: Vec::new(),
            value: WireValue { value_type: 2, bytes: Some(Bytes::from_static(b"{\"a\":")) },
        },
        ClientCommand::SetTopic {
            add: None,
            path: "json".to_owned(),
            specification: None,
            constraint: Vec::new(),
            value: WireValue { value_type: 2, bytes: Some(Bytes::from_static(b"\"\xff\xfe\"")) },
        },
    ];
    let Some(mut known) = target.known_in_time(&endpoint).await else { return };
    for request in 1.. {
        let mut buffer = BytesMut::new();
        let at = request as usize % (commands.len() + 1);
        match commands.get(at) {
            Some(command) => ClientMessage::put_command(&mut buffer, request, command),
            // Not a command.
            None => {
                let body = Bytes::from_static(b"\xa1\x00\x61\xff");
                ClientMessage::Command { request, body }.put(&mut buffer);
            }
        }
        ClientMessage::AckedBelow { below: request }.put(&mut buffer);
        if known.sender.send_frames(buffer.freeze()).await.is_err() {
            return;
        }
        let _ = known.receiver.next().await;
        strike(count);
        // Every one of them is written to the log, so they are sent at the rate of a writer, not as
        // a flood.
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Regular expressions whose compiled form explodes, which must be refused, and the largest that
/// are accepted.
pub(super) async fn bombs(target: &Target, count: &AtomicU64) {
    let endpoint = socket("127.0.0.1");
    let selectors = [
        "?a/(((x{1,200}){1,200}){1,200})".to_owned(),
        format!("?a/{}", "x".repeat(10_000)),
        "?(.*)*(.*)*(.*)*(.*)*(.*)*//".to_owned(),
        "?([a-z]{1,50}){1,50}//".to_owned(),
        "?\\pL{1,100}//".to_owned(),
        "*(?=a)b".to_owned(),
    ];
    let Some(mut known) = target.known_in_time(&endpoint).await else { return };
    for correlation in 0.. {
        let selector = selectors[correlation as usize % selectors.len()].clone();
        let query = Query::Fetch(Fetch { selector, ..Fetch::default() });
        let read = Ok(Read { level: Level::Local, at_least: None, deadline_ms: None, query });
        let read = frame(&ClientMessage::Read { correlation, read });
        if known.sender.send_frames(read).await.is_err() {
            return;
        }
        let _ = known.receiver.next().await;
        strike(count);
    }
}

/// The header of a frame of one gibibyte and as much of it as the node accepts, from
/// unauthenticated connections and from clients.
pub(super) async fn gibibytes(target: &Target, count: &AtomicU64) {
    let endpoint = socket("127.0.0.1");
    let piece = Bytes::from(vec![0; 256 * 1024]);
    for number in 0.. {
        let known = if number % 2 == 0 {
            target.known(&endpoint).await
        } else {
            target.unauthenticated(&endpoint).await
        };
        let Some(mut known) = known else { continue };
        let mut head = BytesMut::new();
        head.put_u32_le(1 << 30);
        head.put_u8(2);
        let _ = known.sender.send_frames(head.freeze()).await;
        for _ in 0..(1 << 30) / piece.len() {
            let sent = known.sender.send_frames(piece.clone());
            if !matches!(tokio::time::timeout(Duration::from_secs(2), sent).await, Ok(Ok(()))) {
                break;
            }
        }
        strike(count);
    }
}

/// Opens a thousand streams.
pub(super) async fn streams(target: &Target, count: &AtomicU64) {
    let endpoint = socket("127.0.0.1");
    loop {
        let Some(known) = target.known(&endpoint).await else { continue };
        let ask = join_all((0..500).map(|_| async {
            let (both, one) =
                tokio::join!(said(&known.connection), said_one_way(&known.connection));
            both || one
        }));
        let _ = tokio::time::timeout(Duration::from_secs(1), ask).await;
        strike(count);
    }
}

async fn said(connection: &Connection) -> bool {
    let Ok((mut sender, _receiver)) = connection.open_bi().await else { return false };
    sender.send_frames(Bytes::from_static(b"\0")).await.is_ok()
}

async fn said_one_way(connection: &Connection) -> bool {
    let Ok(mut sender) = connection.open_uni().await else { return false };
    sender.send_frames(Bytes::from_static(b"\0")).await.is_ok()
}

pub(super) async fn passwords(target: &Target, count: &AtomicU64) {
    let endpoint = socket("127.0.0.1");
    let mut wrong = target.clone();
    wrong.password = "guessed".to_owned();
    loop {
        let _refused = wrong.known(&endpoint).await;
        strike(count);
    }
}

/// Selects everything.
async fn select_all(known: &mut Known) {
    let mut buffer = BytesMut::new();
    let (scope, selector) = (String::new(), "?.*//".to_owned());
    ClientMessage::put_command(
        &mut buffer,
        1,
        &ClientCommand::Select { scope, selector, select: true },
    );
    let _ = known.sender.send_frames(buffer.freeze()).await;
    let _answer = known.receiver.next().await;
}

/// Sessions that are subscribed to everything and read nothing.
pub(super) async fn deaf(target: &Target, count: &AtomicU64) {
    let endpoint = socket("127.0.0.1");
    let mut kept = Vec::new();
    while kept.len() < DEAF {
        let Some(mut known) = target.known(&endpoint).await else { continue };
        select_all(&mut known).await;
        kept.push(known);
        strike(count);
    }
    std::future::pending().await
}

/// Sessions that are subscribed to everything and whose packets no longer reach the node, so none
/// of its packets is acknowledged.
pub(super) async fn mute(target: &Target, count: &AtomicU64) {
    let mut kept = Vec::new();
    while kept.len() < DEAF {
        let relay = Arc::new(tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap());
        let through = relay.local_addr().unwrap();
        let node = target.client;
        let (cut, mut is_cut) = tokio::sync::watch::channel(false);
        let relaying = async move {
            let (mut client, mut datagram) = (None, vec![0; 65_536]);
            loop {
                tokio::select! {
                    Ok((bytes, from)) = relay.recv_from(&mut datagram) => {
                        let to = if from == node { client } else { Some(node) };
                        if from != node {
                            client = Some(from);
                        }
                        if let Some(to) = to {
                            let _ = relay.send_to(&datagram[..bytes], to).await;
                        }
                    }
                    Ok(()) = is_cut.changed() => return std::future::pending::<()>().await,
                }
            }
        };
        let endpoint = socket("127.0.0.1");
        let mut relaying = Box::pin(relaying);
        let opened = async {
            let mut known = target.known_at(&endpoint, through).await?;
            select_all(&mut known).await;
            Some(known)
        };
        let opened = tokio::select! {
            () = &mut relaying => None,
            opened = opened => opened,
        };
        let _ = cut.send(true);
        // The relay's socket stays open, so that the system does not answer the node's packets with
        // ICMP errors.
        kept.push((opened, relaying, endpoint));
        strike(count);
    }
    std::future::pending().await
}

/// Endless commands whose answers are never read.
pub(super) async fn answers(target: &Target, count: &AtomicU64) {
    let endpoint = socket("127.0.0.1");
    let mut record = BytesMut::new();
    let nowhere = quorate::domain::topic::path::TopicPath::parse("nowhere").unwrap();
    let value = Some(&[0; 8][..]);
    put_record(&mut record, &RecordTarget::Path(nowhere), TopicType::Int64 as u8, value);
    let record = record.freeze();
    let Some(mut known) = target.known_in_time(&endpoint).await else { return };
    for turn in 0_u64.. {
        let mut frames = BytesMut::new();
        for request in turn * 256 + 1..=(turn + 1) * 256 {
            ClientMessage::Update { request, record: record.clone() }.put(&mut frames);
        }
        if known.sender.send_frames(frames.freeze()).await.is_err() {
            return;
        }
        strike(count);
    }
}
