//! Bodies of the fuzz targets: no input may panic, and what decodes must survive a round trip.

use bytes::{Bytes, BytesMut};

use super::command::ClientCommand;
use super::delivery::{BulkMessage, EventMessage};
use super::frame::{self, PAYLOAD_BYTES_MAX};
#[cfg(feature = "server")]
use super::json::{self, ClientLine};
use super::peer_message::{self, Hello};
#[cfg(feature = "server")]
use super::read::requests::CallAnswer;
#[cfg(feature = "server")]
use super::topic::WireValue;
use super::{ClientMessage, ServerMessage};

/// A client's control stream.
pub fn client_frames(bytes: &[u8]) {
    each_frame(bytes, |kind, body| {
        let Ok(message) = ClientMessage::decode(kind, body) else { return };
        if let ClientMessage::Command { body: command, .. } = &message {
            let _ = ClientCommand::decode(command);
        }
        if matches!(&message, ClientMessage::Read { read: Err(_), .. }) {
            return;
        }
        again(&message, ClientMessage::put, ClientMessage::decode);
    });
}

/// Lines of a JSON client, which may have raw values. `handle` gets their commands.
#[cfg(feature = "server")]
pub fn json_lines(mut bytes: &[u8], handle: impl Fn(ClientCommand)) {
    assert!(bytes.ends_with(json::last_line(bytes)), "the last line ends the bytes");
    while !bytes.is_empty() {
        let line;
        (line, bytes) = bytes.split_at(json::line_length(bytes));
        let message = match json::decode(line) {
            Ok(ClientLine::Hello(line)) => ClientMessage::Hello(line.hello),
            Ok(ClientLine::Command { command: Ok(command), .. }) => {
                handle(*command);
                continue;
            }
            Ok(ClientLine::Read { correlation, read: Ok(read) }) => {
                ClientMessage::Read { correlation, read: Ok(read) }
            }
            Ok(ClientLine::CallAnswer { call, answer }) => {
                if let CallAnswer::Value(value) = &answer {
                    let mut written = BytesMut::new();
                    json::put(&mut written, value);
                    let again = serde_json::from_slice::<WireValue>(&written);
                    let is_same = again.is_ok_and(|again| again.value_type == value.value_type);
                    assert!(is_same, "a value that was read can be written");
                }
                ClientMessage::CallAnswer { call, answer }
            }
            _ => continue,
        };
        again(&message, ClientMessage::put, ClientMessage::decode);
    }
}

/// A node's control stream.
pub fn server_frames(bytes: &[u8]) {
    each_frame(bytes, |kind, body| {
        if let Ok(message) = ServerMessage::decode(kind, body) {
            again(&message, ServerMessage::put, ServerMessage::decode);
        }
    });
}

/// A node's event stream.
pub fn event_frames(bytes: &[u8]) {
    each_frame(bytes, |kind, body| {
        if let Ok(message) = EventMessage::decode(kind, body) {
            again(&message, EventMessage::put, EventMessage::decode);
        }
    });
}

/// A node's bulk stream.
pub fn bulk_frames(bytes: &[u8]) {
    each_frame(bytes, |kind, body| {
        if let Ok(message) = BulkMessage::decode(kind, body) {
            again(&message, BulkMessage::put, BulkMessage::decode);
        }
    });
}

/// A peer's hellos.
pub fn peer_frames(bytes: &[u8]) {
    each_frame(bytes, |kind, body| {
        if kind != peer_message::HELLO {
            return;
        }
        if let Ok(hello) = Hello::decode(&body) {
            let again = Hello::decode(&hello.encode());
            assert_eq!(again.as_ref(), Ok(&hello), "what decodes must survive a round trip");
        }
    });
}

fn each_frame(bytes: &[u8], mut each: impl FnMut(u8, Bytes)) {
    let mut buffer = BytesMut::from(bytes);
    while let Ok(Some(payload)) = frame::take_payload(&mut buffer, PAYLOAD_BYTES_MAX) {
        if let Ok((kind, body)) = frame::kind_and_body(payload) {
            each(kind, body);
        }
    }
}

fn again<M: PartialEq + std::fmt::Debug, E: PartialEq + std::fmt::Debug>(
    message: &M,
    put: impl Fn(&M, &mut BytesMut),
    decode: impl Fn(u8, Bytes) -> Result<M, E>,
) {
    let mut buffer = BytesMut::new();
    put(message, &mut buffer);
    let payload = frame::take_payload(&mut buffer, usize::MAX);
    let Ok(Some(Ok((kind, body)))) = payload.map(|found| found.map(frame::kind_and_body)) else {
        unreachable!("a message that was put is one whole frame");
    };
    assert_eq!(decode(kind, body).as_ref(), Ok(message), "what decodes must survive a round trip");
}
