//! The protocol in JSON, for browsers and scripts: every message is one line.
//!
//! The messages are those of `docs/reference/protocol.md`, in the spelling of serde. Fields and variants have their
//! Rust names in snake case; a variant with fields is `{"variant":{…}}`, one without is `"variant"`; absent options are
//! left out.
//! Identifiers, indices and positions are strings, as a number of JavaScript has 53 bits.
//! `tests/fixtures/protocol/messages.json.txt` has the lines of every message.
//!
//! ```text
//! typed value   {"json":…}   {"string":"x"}   {"int64":5}   {"double":1.5}   {"binary":"<base64>"}   {"string":null}
//! bare value    …            "x"              5             1.5              "<base64>"              null
//! ```
//!
//! Typed values are in commands, requests and their answers; bare ones are in events and rows, which name the topic's
//! type. The JSON of a value is kept byte for byte on the way in. On the way out its line ends become spaces, since a
//! line end is the end of the message. `{"json_text":"…"}` carries the same JSON in a string, with its line ends.
//! A client may also ask for large binary values as bytes; see `raw_values.rs`.

mod binary_delta;
mod client_line;
pub(super) mod fields;
#[cfg(test)]
mod golden;
mod json_text;
mod raw_values;
mod rows;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod samples;
mod series_export;
mod server_line;
mod text_delta;
mod transaction;
pub(super) mod values;

use bytes::{BufMut, BytesMut};
use serde::Serialize;

pub use binary_delta::binary_delta;
pub use client_line::{ClientLine, HelloLine, JsonError, decode};
pub use json_text::{spell_binary_as_raw, spell_json_as_text};
pub use raw_values::{RAW_BYTES_MIN, last_line, line_length, put_binary};
pub use series_export::{SeriesExport, limit_to_next_time};
pub use server_line::{put_message, put_welcome};
pub use text_delta::text_delta;
pub use transaction::{DocumentError, TransactionDocument};
pub use values::put_value;

/// The text of an error without its line and column, which mislead if only a part of a message was parsed.
fn cause_of(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let place = format!(" at line {} column {}", error.line(), error.column());
    text.strip_suffix(&place).unwrap_or(&text).to_owned()
}

/// Appends a string with its quotes.
pub fn put_text(buffer: &mut BytesMut, text: &str) {
    put(buffer, text);
}

/// Appends anything that serde can write, on one line.
pub fn put<T: Serialize + ?Sized>(buffer: &mut BytesMut, value: &T) {
    let written = serde_json::to_writer(buffer.writer(), value);
    debug_assert!(written.is_ok(), "memory takes every byte, and our keys are strings");
}
