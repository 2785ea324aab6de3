//! A client of MQTT 5 with a lasting session, whose connections end at any moment.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::{Instant, sleep, timeout_at};

use super::WORKERS;
use super::oracle::{Journal, Sent};
use crate::dice::Dice;
use crate::world::ADMIN_PASSWORD;

/// Its own unfinished messages.
const PENDING_MAX: usize = 8;
/// The longest absence of a subscriber.
const ABSENCE_MS_MAX: u64 = 15_000;
/// Messages to nobody that follow each message, so that the log is purged during an absence.
const FILLERS: usize = 4;

/// What all devices of a run share.
pub(super) struct Fleet {
    pub(super) journal: RefCell<Journal>,
    /// Streams that wait for a node: its place, and the device's number.
    pub(super) dialed: RefCell<Vec<(usize, u8, DuplexStream)>>,
    pub(super) nodes: u64,
    /// Until then devices publish, and lose their connections.
    pub(super) busy_until: Instant,
}

pub(super) struct Device<'a> {
    fleet: &'a Fleet,
    number: u8,
    /// `None`: it publishes.
    filter: Option<String>,
    dice: Dice,
    is_subscribed: bool,
    /// Its packets that are sent again, oldest first, with their identifiers and messages.
    pending: Vec<(u16, Vec<u8>, String)>,
    /// Messages with QoS 2 that it has received and the cluster has not released.
    held: BTreeMap<u16, String>,
    published: u16,
    connections: u32,
    output: Vec<u8>,
}

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

/// A packet with less than 128 bytes.
fn packet(first: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    [vec![first, body.len() as u8], body].concat()
}

/// The first byte and the body of the next packet, if that is complete.
fn take_packet(input: &mut Vec<u8>) -> Option<(u8, Vec<u8>)> {
    let (head, length) = match input[..] {
        [_, low @ ..128, ..] => (2, usize::from(low)),
        [_, low, high, ..] => (3, usize::from(low & 127) + 128 * usize::from(high)),
        _ => return None,
    };
    let packet = (input[0], input.get(head..head + length)?.to_vec());
    input.drain(..head + length);
    Some(packet)
}

impl<'a> Device<'a> {
    pub(super) fn new(fleet: &'a Fleet, number: u8, filter: Option<String>, dice: Dice) -> Self {
        let (pending, held, output) = Default::default();
        Self {
            fleet,
            number,
            filter,
            dice,
            is_subscribed: false,
            pending,
            held,
            published: 0,
            connections: 0,
            output,
        }
    }

    pub(super) async fn run(mut self) {
        // Its former connection, if the node has not noticed the end.
        let mut _silent = None;
        loop {
            let (mut stream, served) = tokio::io::duplex(4_096);
            let place = self.dice.below(self.fleet.nodes) as usize;
            self.fleet.dialed.borrow_mut().push((place, self.number, served));
            self.converse(&mut stream).await;
            _silent = self.dice.percent(30).then_some(stream);
            let is_busy = Instant::now() < self.fleet.busy_until;
            let is_absent = is_busy && self.filter.is_some() && self.dice.percent(20);
            let pause_ms = if is_absent {
                self.dice.within(4_000, ABSENCE_MS_MAX)
            } else {
                self.dice.below(600)
            };
            sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    fn connect(&mut self) -> Vec<u8> {
        self.connections += 1;
        let will = [
            &[5, 0x18, 0, 0, 0, self.dice.below(2) as u8][..],
            &text("m/will"),
            &text(&format!("will-{}-{}", self.number, self.connections)),
        ];
        let window = *self.dice.pick(&[1, 3, 100]).unwrap();
        let [high, low] = if self.number == WORKERS[1] { [0, 0] } else { 3_600_u16.to_be_bytes() };
        let properties = [8, 0x11, 0, 0, high, low, 0x21, 0, window];
        let (id, user, password) =
            (text(&format!("d{}", self.number)), text("admin"), text(ADMIN_PASSWORD));
        packet(
            0x10,
            &[&text("MQTT"), &[5, 0xd4, 0, 0], &properties, &id, &will.concat(), &user, &password],
        )
    }

    /// One connection. Packets that it has not read or not written at its end are lost.
    async fn converse(&mut self, stream: &mut DuplexStream) {
        self.output = self.connect();
        let ends_at = Instant::now() + Duration::from_millis(self.dice.within(300, 5_000));
        let (mut input, mut is_accepted) = (Vec::new(), false);
        loop {
            let is_busy = Instant::now() < self.fleet.busy_until;
            if is_busy && Instant::now() >= ends_at
                || stream.write_all(&std::mem::take(&mut self.output)).await.is_err()
            {
                return;
            }
            let pause = Duration::from_millis(self.dice.within(50, 400));
            match timeout_at(Instant::now() + pause, stream.read_buf(&mut input)).await {
                Ok(Ok(0) | Err(_)) => return,
                Ok(Ok(_)) => {}
                Err(_) if is_accepted && is_busy => self.publish(),
                Err(_) => {}
            }
            while let Some((first, body)) = take_packet(&mut input) {
                match first >> 4 {
                    2 if body[1] == 0 => self.accepted(body[0] == 1),
                    2 | 14 => return,
                    _ => self.take(first, &body),
                }
                is_accepted = true;
            }
            if is_busy && !self.output.is_empty() && self.dice.percent(4) {
                return;
            }
        }
    }

    fn accepted(&mut self, is_present: bool) {
        if !is_present {
            (self.is_subscribed, self.pending, self.held) = Default::default();
            self.fleet.journal.borrow_mut().session_began(self.number);
        }
        for (_, bytes, _) in &mut self.pending {
            // The flag DUP.
            bytes[0] |= if bytes[0] >> 4 == 3 { 8 } else { 0 };
            self.output.extend(&*bytes);
        }
        if let Some(filter) = self.filter.as_ref().filter(|_| !self.is_subscribed) {
            let options = if WORKERS.contains(&self.number) { 0x21 } else { 0x22 };
            self.output.extend(packet(0x82, &[&[0, 1, 0], &text(filter), &[options]]));
        }
    }

    fn publish(&mut self) {
        if self.filter.is_some() || self.pending.len() >= PENDING_MAX {
            return;
        }
        self.published += 1;
        // Identifiers are used again as soon as they are free.
        let id = (1..).find(|id| self.pending.iter().all(|(used, ..)| used != id)).unwrap();
        let (qos, retain) = (self.dice.within(1, 2) as u8, self.dice.percent(30));
        let payload = format!("{}-{}", self.number, self.published);
        let name = text(if retain { "m/kept" } else { "m/passing" });
        let bytes = packet(
            0x30 | qos << 1 | u8::from(retain),
            &[&name, &u16::to_be_bytes(id), &[0], payload.as_bytes()],
        );
        let sent = Sent {
            by: self.number,
            number: self.published,
            qos,
            at: Instant::now(),
            is_acknowledged: false,
        };
        self.fleet.journal.borrow_mut().sent.insert(payload.clone(), sent);
        self.output.extend(&bytes);
        self.output.extend(packet(0x30, &[&text("filler"), &[0], &[7; 110]]).repeat(FILLERS));
        self.pending.push((id, bytes, payload));
    }

    fn take(&mut self, first: u8, body: &[u8]) {
        let mut journal = self.fleet.journal.borrow_mut();
        let (kind, id) = (first >> 4, u16::from_be_bytes([body[0], body[1]]));
        match kind {
            3 => {
                let (id, payload) = body[2 + usize::from(id)..].split_at(2);
                let (id, payload) = (
                    u16::from_be_bytes([id[0], id[1]]),
                    String::from_utf8_lossy(&payload[1..]).into_owned(),
                );
                let is_exact = first & 6 == 4;
                let former = is_exact.then(|| self.held.insert(id, payload.clone())).flatten();
                match former {
                    Some(former) if former != payload => journal
                        .faults
                        .push(format!("identifier: {id} names {former} and {payload}")),
                    Some(_) => {}
                    None => journal.received.entry(self.number).or_default().push(payload),
                }
                self.output
                    .extend(packet(if is_exact { 0x50 } else { 0x40 }, &[&id.to_be_bytes()]));
            }
            6 => {
                self.held.remove(&id);
                self.output.extend(packet(0x70, &[&id.to_be_bytes()]));
            }
            9 if matches!(body.last(), Some(1 | 2)) => {
                self.is_subscribed = true;
                journal.subscribed.insert(self.number, Instant::now());
            }
            4 | 5 | 7 if body.get(2).is_none_or(|reason| *reason == 0 || kind == 7) => {
                let place =
                    self.pending.iter().position(|(used, ..)| *used == id).expect("it was sent");
                let (_, _, payload) = self.pending.remove(place);
                journal.sent.get_mut(&payload).expect("it was sent").is_acknowledged = true;
                if kind == 5 {
                    let release = packet(0x62, &[&id.to_be_bytes()]);
                    self.output.extend(&release);
                    self.pending.insert(place, (id, release, payload));
                }
            }
            _ => journal
                .faults
                .push(format!("refusal: device {} got {first:#x} {body:?}", self.number)),
        }
    }
}
