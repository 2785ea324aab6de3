//! The bytes of the few packets that the loads need, in versions 3.1.1 and 5.

use anyhow::{Context, Result, bail};

pub const CONNECT: u8 = 0x10;
pub const PUBLISH: u8 = 0x30;
pub const PUBACK: u8 = 0x40;
pub const SUBSCRIBE: u8 = 0x82;
pub const PINGREQ: u8 = 0xc0;
pub const DISCONNECT: u8 = 0xe0;

/// Flags of PUBLISH.
pub const RETAIN: u8 = 1;
pub const QOS_1: u8 = 2;
pub const QOS_2: u8 = 4;
pub const DUPLICATE: u8 = 8;

/// Reason codes from here on are refusals.
pub const REFUSED: u8 = 0x80;

/// The password of every principal of a scratch cluster.
pub const PASSWORD: &str = "password-of-loads";

#[derive(Clone, Default)]
pub struct Connect {
    pub client_id: String,
    pub principal: &'static str,
    pub is_version_5: bool,
    /// The session outlasts the connection.
    pub is_lasting: bool,
    pub keep_alive_s: u16,
    /// The topic of a retained will "offline" with QoS 1.
    pub will: Option<String>,
}

impl Connect {
    pub fn new(client_id: impl Into<String>) -> Self {
        Self { client_id: client_id.into(), principal: "device", ..Self::default() }
    }

    pub fn encode(&self) -> Vec<u8> {
        const CREDENTIALS: u8 = 0xc0;
        const RETAINED_WILL_QOS_1: u8 = 0x2c;
        const CLEAN: u8 = 0x02;
        const EXPIRY_OF_A_DAY: &[u8] = &[5, 0x11, 0, 1, 0x51, 0x80];

        let will = if self.will.is_some() { RETAINED_WILL_QOS_1 } else { 0 };
        let clean = if self.is_lasting { 0 } else { CLEAN };
        let mut body = text("MQTT");
        body.extend([if self.is_version_5 { 5 } else { 4 }, CREDENTIALS | will | clean]);
        body.extend(self.keep_alive_s.to_be_bytes());
        if self.is_version_5 {
            body.extend(if self.is_lasting { EXPIRY_OF_A_DAY } else { &[0] });
        }
        body.extend(text(&self.client_id));
        if let Some(topic) = &self.will {
            body.extend(self.is_version_5.then_some(0));
            body.extend([text(topic), text("offline")].concat());
        }
        let mut packet = Vec::new();
        put(&mut packet, CONNECT, &[&body, &text(self.principal), &text(PASSWORD)]);
        packet
    }
}

/// What a server sends.
pub enum Packet<'a> {
    Connected { reason: u8, is_present: bool },
    Message { topic: &'a [u8], payload: &'a [u8], id: Option<u16>, is_retained: bool },
    Acknowledged { id: u16, reason: u8 },
    Subscribed { reason: u8 },
    Other,
}

impl<'a> Packet<'a> {
    pub fn decode(first: u8, mut body: &'a [u8], is_version_5: bool) -> Result<Self> {
        Ok(match (first >> 4, body) {
            (2, &[flags, reason, ..]) => Self::Connected { reason, is_present: flags & 1 == 1 },
            (3, _) => {
                let length = take_number(&mut body)?;
                let topic = take(&mut body, length.into())?;
                let has_id = first & (QOS_1 | QOS_2) != 0;
                let id = has_id.then(|| take_number(&mut body)).transpose()?;
                if is_version_5 {
                    let (length, width) = variable(body).context("properties have no length")?;
                    take(&mut body, width + length)?;
                }
                Self::Message { topic, payload: body, id, is_retained: first & RETAIN != 0 }
            }
            (4, _) => {
                let id = take_number(&mut body)?;
                Self::Acknowledged { id, reason: body.first().copied().unwrap_or(0) }
            }
            (9, &[.., reason]) => Self::Subscribed { reason },
            (14, _) => bail!("disconnected with {:#04x}", body.first().unwrap_or(&0)),
            _ => Self::Other,
        })
    }
}

fn take<'a>(bytes: &mut &'a [u8], count: usize) -> Result<&'a [u8]> {
    bytes.split_off(..count).context("a packet ends within a field")
}

fn take_number(bytes: &mut &[u8]) -> Result<u16> {
    Ok(u16::from_be_bytes(take(bytes, 2)?.try_into()?))
}

/// The variable byte integer at the start and its width, if it is complete.
pub fn variable(bytes: &[u8]) -> Option<(usize, usize)> {
    let width = bytes.iter().take(4).position(|byte| byte & 0x80 == 0)? + 1;
    let value = bytes[..width].iter().rfold(0, |value, byte| value << 7 | usize::from(byte & 0x7f));
    Some((value, width))
}

/// Appends a packet whose body is these parts.
pub fn put(output: &mut Vec<u8>, first: u8, parts: &[&[u8]]) {
    output.push(first);
    put_variable(output, parts.iter().map(|part| part.len()).sum());
    parts.iter().for_each(|part| output.extend_from_slice(part));
}

pub fn put_variable(output: &mut Vec<u8>, mut value: usize) {
    while value >= 0x80 {
        output.push(value as u8 | 0x80);
        value >>= 7;
    }
    output.push(value as u8);
}

pub fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

/// The packet identifier of a client's message with this number; it is never 0.
pub fn id_of(number: usize) -> u16 {
    (number % usize::from(u16::MAX)) as u16 + 1
}

/// A payload of 128 bytes that carries a number.
pub fn numbered(number: usize) -> [u8; 128] {
    let mut payload = [b'.'; 128];
    payload[..size_of::<usize>()].copy_from_slice(&number.to_be_bytes());
    payload
}

pub fn number_of(payload: &[u8]) -> Result<usize> {
    Ok(usize::from_be_bytes(*payload.first_chunk().context("a payload has no number")?))
}
