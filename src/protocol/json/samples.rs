//! The samples of all messages, for the tests of this crate and of the fronts.

#![allow(clippy::unwrap_used, reason = "only tests read the samples, which are valid")]

use bytes::Bytes;

use crate::frame;

const NATIVE: &str = include_str!("../../../tests/fixtures/protocol/messages.txt");
pub(super) const JSON: &str = include_str!("../../../tests/fixtures/protocol/messages.json.txt");

/// The native samples: name, kind, body.
pub fn native_messages() -> impl Iterator<Item = (&'static str, u8, Bytes)> {
    NATIVE.lines().map(|line| {
        let (name, hex) = line.split_once(' ').unwrap();
        let digits = hex.as_bytes().chunks(2).map(|pair| std::str::from_utf8(pair).unwrap());
        let bytes: Vec<u8> = digits.map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect();
        let payload = Bytes::from(bytes).slice(frame::LENGTH_BYTES..);
        let (kind, body) = frame::kind_and_body(payload).unwrap();
        (name, kind, body)
    })
}

/// The lines of a sample, each with its line end.
pub fn lines_of(name: &str) -> String {
    let lines = JSON.lines().filter_map(|line| line.split_once(' '));
    lines.filter(|(of, _)| *of == name).map(|(_, json)| format!("{json}\n")).collect()
}
