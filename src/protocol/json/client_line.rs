//! Lines of clients.

use std::collections::BTreeMap;
use std::fmt;

use bytes::BytesMut;
use minicbor::{Decode, Encode};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::cause_of;
use super::raw_values::{has_raw_values, parse_with_values};
use super::values::MISFIT;
use crate::codec::cbor;
use crate::command::ClientCommand;
use crate::handshake::{Credentials, Hello, Resume, StartFrom};
use crate::read::Read;
use crate::read::requests::CallAnswer;
use crate::{DecodeError, kind};
use quorate_model::id::Position;

/// Limit of characters of an error text, which may repeat a name that the client has sent and is kept
/// until the client has its answer.
const ERROR_TEXT_MAX: usize = 2_048;

/// One message of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientLine {
    /// `{"hello":{…}}`: the first message of a connection.
    Hello(Box<HelloLine>),
    /// `{"n":1,"command":{…}}`: a command under its request number.
    Command {
        /// Consecutive per session, from 1.
        request: u64,
        /// What to do; an error is answered under the number.
        command: Result<Box<ClientCommand>, JsonError>,
    },
    /// `{"r":1,"read":{…}}`: a read under its correlation id.
    Read {
        /// Chosen by the client, unique among its unanswered reads.
        correlation: u64,
        /// What to read; an error is answered under the correlation id.
        read: Result<Read, JsonError>,
    },
    /// `{"acked_below":3}`: every answer below this number has arrived.
    AckedBelow(u64),
    /// `{"seen":"78.3.2"}`: the client has handled every event up to this position.
    Seen(Position),
    /// `{"goodbye":true}`: end the session.
    Goodbye,
    /// `{"call":7,"answer":{…}}`: the answer to a call of the node.
    CallAnswer {
        /// The call's number.
        call: u64,
        /// The answer.
        answer: CallAnswer,
    },
}

/// A hello, and how the client authenticates.
#[derive(Clone, PartialEq, Eq)]
pub struct HelloLine {
    /// The hello; without credentials it is anonymous.
    pub hello: Hello,
    /// A credential that is valid once.
    pub ticket: Option<String>,
    /// Whether the hello has credentials other than a ticket. If it has none at all, those of the HTTP
    /// upgrade request apply.
    pub has_credentials: bool,
    /// The silence after which the node is to end the connection.
    pub silence_ms: Option<u32>,
}

impl fmt::Debug for HelloLine {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A ticket is never logged.
        formatter.debug_struct("HelloLine").field("hello", &self.hello).finish_non_exhaustive()
    }
}

/// Why a line is not a message of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JsonError {
    text: Box<str>,
    /// Byte of the line, from 1 on; 0: the whole line is meant.
    column: usize,
}

impl JsonError {
    fn new(text: impl Into<Box<str>>, column: usize) -> Self {
        Self { text: text.into(), column }
    }

    /// An error in a part of the line that begins after `offset` bytes.
    fn within_part(error: &serde_json::Error, offset: usize) -> Self {
        let text: String = without_value(&cause_of(error)).chars().take(ERROR_TEXT_MAX).collect();
        // People see the errors of the values that they have typed, but never the line around them.
        let column = if text.starts_with(MISFIT) { 0 } else { offset + error.column() };
        Self::new(text, column)
    }
}

/// The text of an error without the value that was found, which may be a password:
/// `invalid type: string "…", expected u16`.
fn without_value(text: &str) -> String {
    let parts = text.rsplit_once(", expected ").filter(|_| text.starts_with("invalid "));
    let Some((found, expected)) = parts else { return text.to_owned() };
    let kind = found.split(['"', '`']).next().unwrap_or_default();
    format!("{}, expected {expected}", kind.trim_end())
}

impl fmt::Display for JsonError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.column {
            0 => formatter.write_str(&self.text),
            column => write!(formatter, "{} at column {column}", self.text),
        }
    }
}

impl std::error::Error for JsonError {}

/// The fields that a line may have. Commands and reads are parsed separately, so that their errors can
/// be answered under their numbers.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields<'a> {
    hello: Option<HelloFields>,
    n: Option<u64>,
    #[serde(borrow)]
    command: Option<&'a RawValue>,
    r: Option<u64>,
    #[serde(borrow)]
    read: Option<&'a RawValue>,
    acked_below: Option<u64>,
    seen: Option<Position>,
    goodbye: Option<bool>,
    call: Option<u64>,
    answer: Option<CallAnswer>,
}

/// A [`Hello`] as it is written: only the version is required. Unknown fields are skipped, because the client does not know
/// the version of the node yet.
#[derive(Deserialize)]
struct HelloFields {
    version: u16,
    #[serde(default)]
    client: String,
    credentials: Option<HelloCredentials>,
    ticket: Option<String>,
    resume: Option<Resume>,
    reconnect_timeout_ms: Option<u64>,
    #[serde(default)]
    properties: BTreeMap<String, String>,
    #[serde(default)]
    beat_ms: u32,
    from: Option<StartFrom>,
    features: Option<u32>,
    silence_ms: Option<u32>,
}

/// A ticket may be written in the place of the credentials, or beside it.
#[derive(Deserialize)]
#[serde(untagged, expecting = "the credentials are invalid")]
enum HelloCredentials {
    Ticket { ticket: String },
    Other(Credentials),
}

/// Reads one line, with its line end or without.
///
/// # Errors
/// [`JsonError`]; the node closes the connection. Errors of a command or a read are in the message instead.
pub fn decode(line: &[u8]) -> Result<ClientLine, JsonError> {
    if !has_raw_values(line) {
        return decode_json(line);
    }
    let (decoded, has_taken_all) = parse_with_values(line, decode_json)
        .ok_or_else(|| JsonError::new("a raw value is longer than the rest of its message", 0))?;
    if has_taken_all {
        return decoded;
    }
    let misplaced = JsonError::new("a raw value is allowed only as a binary value", 0);
    match decoded? {
        ClientLine::Command { request, command } => {
            Ok(ClientLine::Command { request, command: command.and(Err(misplaced)) })
        }
        ClientLine::Read { correlation, read } => {
            Ok(ClientLine::Read { correlation, read: read.and(Err(misplaced)) })
        }
        _ => Err(misplaced),
    }
}

fn decode_json(line: &[u8]) -> Result<ClientLine, JsonError> {
    let text = std::str::from_utf8(line)
        .map_err(|error| JsonError::new("the line is not UTF-8", error.valid_up_to() + 1))?;
    let fields: Fields<'_> =
        serde_json::from_str(text).map_err(|error| JsonError::within_part(&error, 0))?;
    Ok(match fields {
        Fields { hello: Some(hello), .. } => ClientLine::Hello(Box::new(hello.into_line()?)),
        Fields { n: Some(request), command: Some(command), .. } => ClientLine::Command {
            request,
            command: part(text, command, kind::COMMAND).map(Box::new),
        },
        Fields { r: Some(correlation), read: Some(read), .. } => {
            ClientLine::Read { correlation, read: part(text, read, kind::READ) }
        }
        Fields { acked_below: Some(below), .. } => ClientLine::AckedBelow(below),
        Fields { seen: Some(position), .. } => ClientLine::Seen(position),
        Fields { call: Some(call), answer: Some(answer), .. } => {
            ClientLine::CallAnswer { call, answer }
        }
        Fields { goodbye: Some(true), .. } => ClientLine::Goodbye,
        _ => {
            let lines =
                "hello, n and command, r and read, acked_below, seen, call and answer, goodbye";
            return Err(JsonError::new(format!("the line is none of these: {lines}"), 0));
        }
    })
}

/// Reads a part of `line` by itself: the body of a message of this kind. An unknown field is an error, because it may be a
/// misspelt key, delay or condition.
fn part<'a, T>(line: &str, part: &'a RawValue, kind: u8) -> Result<T, JsonError>
where
    T: Deserialize<'a> + Encode<()> + for<'b> Decode<'b, ()>,
{
    let offset = part.get().as_ptr().addr().saturating_sub(line.as_ptr().addr());
    let mut unknown = None;
    let note = |field: serde_ignored::Path<'_>| {
        unknown.get_or_insert_with(|| last_name(&field));
    };
    let value: T =
        serde_ignored::deserialize(&mut serde_json::Deserializer::from_str(part.get()), note)
            .map_err(|error| JsonError::within_part(&error, offset))?;
    if let Some(name) = unknown {
        return Err(JsonError::new(format!("unknown field `{name}`"), 0));
    }
    check_limits(&value, kind, offset + 1)?;
    Ok(value)
}

fn last_name(field: &serde_ignored::Path<'_>) -> String {
    match field {
        serde_ignored::Path::Map { key, .. } => key.chars().take(ERROR_TEXT_MAX).collect(),
        _ => String::new(),
    }
}

/// Applies the limits of the native message of this kind, whose fields declare the longest list and map
/// for both protocols.
fn check_limits<T>(value: &T, kind: u8, column: usize) -> Result<(), JsonError>
where
    T: Encode<()> + for<'b> Decode<'b, ()>,
{
    let length = cbor::length(value);
    let checked = kind::check(kind, length).and_then(|()| {
        let mut body = BytesMut::with_capacity(length);
        cbor::put(&mut body, value);
        cbor::take::<T>(&body)
    });
    match checked {
        Ok(_) => Ok(()),
        Err(DecodeError::TooLong { .. }) => Err(JsonError::new("the message is too long", column)),
        Err(_) => Err(JsonError::new("a list or a map has too many entries", column)),
    }
}

impl HelloFields {
    fn into_line(self) -> Result<HelloLine, JsonError> {
        let (credentials, shown) = match self.credentials {
            Some(HelloCredentials::Other(credentials)) => (Some(credentials), None),
            Some(HelloCredentials::Ticket { ticket }) => (None, Some(ticket)),
            None => (None, None),
        };
        let has_credentials = credentials.is_some();
        let hello = Hello {
            version: self.version,
            client: self.client,
            credentials: credentials.unwrap_or(Credentials::Anonymous),
            resume: self.resume,
            reconnect_timeout_ms: self.reconnect_timeout_ms,
            properties: self.properties,
            beat_ms: self.beat_ms,
            from: self.from,
            features: self.features,
        };
        check_limits(&hello, kind::HELLO, 0)?;
        Ok(HelloLine {
            hello,
            ticket: self.ticket.or(shown),
            has_credentials,
            silence_ms: self.silence_ms,
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::json::raw_values::tests::raw;
    use quorate_model::limits;

    fn error(line: impl AsRef<[u8]>) -> String {
        match decode(line.as_ref()) {
            Err(error)
            | Ok(
                ClientLine::Command { command: Err(error), .. }
                | ClientLine::Read { read: Err(error), .. },
            ) => error.to_string(),
            Ok(found) => panic!("{} is {found:?}", line.as_ref().escape_ascii()),
        }
    }

    /// The line with a raw value in place of each `@`.
    fn with_raw(line: &str, value: &[u8]) -> Vec<u8> {
        line.split('@').map(str::as_bytes).collect::<Vec<_>>().join(&raw(value)[..])
    }

    #[test]
    fn a_raw_value_means_the_same_as_its_base64() {
        let constraint = r#"[{"value":{"operator":"is","value":{"binary":@}}}]"#;
        let set = format!(r#"{{"path":"a","constraint":{constraint},"value":{{"binary": @ }}}}"#);
        for line in [
            &format!(r#"{{"n":1,"command":{{"set_topic":{set}}}}}"#),
            r#"{"r":1,"read":{"query":{"request":{"path":"a","value":{"binary":@}}}}}"#,
            r#"{"call":7,"answer":{"value":{"binary":@}}}"#,
        ] {
            for (value, base64) in [(&b"\n\xff\""[..], r#""Cv8i""#), (b"", r#""""#)] {
                let expected = decode(line.replace('@', base64).as_bytes()).unwrap();
                assert!(!format!("{expected:?}").contains("JsonError"), "{expected:?}");
                assert_eq!(decode(&with_raw(line, value)), Ok(expected));
            }
        }
    }

    #[test]
    fn a_raw_value_is_refused_anywhere_else() {
        let set = |fields: &str| format!(r#"{{"n":1,"command":{{"set_topic":{{{fields}}}}}}}"#);
        let misplaced = "a raw value is allowed only as a binary value";
        for (line, expected) in [
            (set(r#""path":@,"value":{"binary":@}"#), misplaced),
            (set(r#""path":@,"value":{"binary":"raw"}"#), "the value is not base64"),
            (set(r#""value":{"binary":@},"path":@"#), misplaced),
            (set(r#""path":"a","value":{"string":@}"#), misplaced),
            (set(r#""path":"a","value":{"json":{"binary":@}}"#), misplaced),
            (set(r#""path":"a@b","value":{"int64":1}"#), "expected `,` or `}`"),
            (r#"{"r":1,"read":{"query":{"fetch":{"selector":@}}}}"#.to_owned(), misplaced),
            (r#"{"call":7,"answer":{"rejected":@}}"#.to_owned(), misplaced),
            (r#"{"hello":{"version":1,"odd":@}}"#.to_owned(), misplaced),
        ] {
            let found = error(with_raw(&line, b"abc"));
            assert!(found.starts_with(expected), "{line}: {found}");
        }
        assert_eq!(
            error(b"{\xff\0\0\0\x02}"),
            "a raw value is longer than the rest of its message"
        );
    }

    #[test]
    fn json_is_kept_byte_for_byte() {
        let value = r#"{ "b" : 1.0,"a":[1e2 ,"\u0041"] }"#;
        let set = format!(r#"{{"set_topic":{{"value":{{"json": {value} }},"path":"a"}}}}"#);
        let line = format!("{{\"n\":1,\"command\":{set}}}\n");
        let Ok(ClientLine::Command { request: 1, command: Ok(command) }) = decode(line.as_bytes())
        else {
            panic!("{line}");
        };
        let ClientCommand::SetTopic { value: found, .. } = *command else { panic!("{line}") };
        assert_eq!(found.bytes, Some(Bytes::from(value)));
    }

    #[test]
    fn errors_name_the_place_and_no_value_of_the_client() {
        for (line, expected) in [
            ("", "EOF while parsing a value"),
            (r#"{"n":1}"#, "the line is none of these: hello"),
            (r#"{"goodbye":false}"#, "the line is none of these: hello"),
            (r#"{"n":1,"command":{"open_topic":{}}}"#, "missing field `path` at column "),
            (r#"{"n":1,"command":{"opn_topic":{}}}"#, "unknown variant `opn_topic`, expected one"),
            (r#"{"hello":{"version":"hush"}}"#, "invalid type: string, expected u16 at column "),
            (
                r#"{"hello":{"version":1,"credentials":"hush"}}"#,
                "the credentials are invalid at column ",
            ),
            (
                r#"{"r":1,"read":{"query":{"set_password":"hush"}}}"#,
                "invalid type: string, expected struct NewPassword at column ",
            ),
        ] {
            let found = error(line);
            assert!(found.starts_with(expected), "{line}: {found}");
            assert!(!found.contains("hush"), "{found}");
        }
        assert_eq!(decode(b"{\xfe").unwrap_err().to_string(), "the line is not UTF-8 at column 2");
    }

    #[test]
    fn a_value_that_does_not_fit_its_type_is_refused_with_the_cause() {
        for (value, start, end) in [
            (r#"{"json_text":"{\n \"a\": }"}"#, "JSON: expected value", "in line 2, column 7"),
            (r#"{"json_text":"1 2"}"#, "JSON: trailing characters", "in line 1, column 3"),
            (r#"{"json_text":""}"#, "JSON: ", "in line 1, column 1"),
            (r#"{"binary":"hello world!"}"#, "base64: character 6 ", "only at the end"),
            (r#"{"binary":"AP8"}"#, "base64: its last group", "padded with ="),
            (r#"{"int64":"hello"}"#, "an int64: ", "an exponent"),
            (r#"{"int64":4503599627370497.5}"#, "an int64: ", "an exponent"),
            (r#"{"double":"1,5"}"#, "a double: ", "\"-Infinity\""),
        ] {
            let set = format!(r#"{{"set_topic":{{"path":"a","value":{value}}}}}"#);
            let found = error(format!(r#"{{"n":1,"command":{set}}}"#));
            assert!(found.starts_with(&format!("the value is not {start}")), "{found}");
            assert!(found.ends_with(end), "{found}");
        }
    }

    #[test]
    fn an_unknown_field_is_refused_wherever_it_is() {
        let set = r#""path":"a","value":{"json":{"free":1}}"#;
        let command = |text: String| format!(r#"{{"n":1,"command":{text}}}"#);
        let step =
            format!(r#"{{"path":"a","action":{{"set":{{{}}}}}}}"#, r#""value":{"json":1},"odd":1"#);
        for line in [
            format!(r#"{{"n":1,"odd":"key","command":{{"set_topic":{{{set}}}}}}}"#),
            command(format!(r#"{{"set_topic":{{{set},"odd":["no_topic"]}}}}"#)),
            command(format!(
                r#"{{"once":{{"key":"k","command":{{"publish":{{{set},"odd":5}}}}}}}}"#
            )),
            command(format!(
                r#"{{"set_topic":{{{set},"specification":{{"type":"json","odd":1}}}}}}"#
            )),
            command(format!(r#"{{"transact":{{"steps":[{step}]}}}}"#)),
            r#"{"r":1,"read":{"odd":"linearizable","query":"ping"}}"#.to_owned(),
            r#"{"r":1,"read":{"query":{"fetch":{"selector":">a","odd":1}}}}"#.to_owned(),
        ] {
            assert!(error(&line).starts_with("unknown field `odd`"), "{line}: {}", error(&line));
        }
        assert!(decode(br#"{"hello":{"version":1,"odd":1}}"#).is_ok());
    }

    #[test]
    fn a_long_name_is_not_repeated_to_its_end() {
        let name = "x".repeat(limits::VALUE_BYTES_MAX);
        for line in [
            format!(r#"{{"n":1,"command":{{"{name}":{{}}}}}}"#),
            format!(r#"{{"r":1,"read":{{"query":{{"{name}":{{}}}}}}}}"#),
        ] {
            let found = error(&line);
            assert!(found.starts_with("unknown variant `xxx"), "{}", found.len());
            assert!(found.len() < 2 * ERROR_TEXT_MAX, "{}", found.len());
        }
    }

    #[test]
    fn lists_have_the_limits_of_the_native_form() {
        let line = |count: usize| {
            let nodes = vec![r#""no_topic""#; count].join(",");
            let fields = format!(r#""path":"a","constraint":[{nodes}],"value":{{"int64":1}}"#);
            format!(r#"{{"n":1,"command":{{"set_topic":{{{fields}}}}}}}"#)
        };
        let decoded = decode(line(limits::CONSTRAINT_NODES_MAX).as_bytes());
        assert!(matches!(decoded, Ok(ClientLine::Command { command: Ok(_), .. })), "{decoded:?}");
        let over = error(line(limits::CONSTRAINT_NODES_MAX + 1));
        assert_eq!(over, "a list or a map has too many entries at column 18");
    }

    #[test]
    fn a_ticket_is_no_other_credential() {
        for (fields, ticket, has_credentials) in [
            ("", None, false),
            (r#","credentials":"anonymous""#, None, true),
            (r#","credentials":{"token":"t"}"#, None, true),
            (r#","credentials":{"ticket":"t"}"#, Some("t"), false),
            (r#","ticket":"t""#, Some("t"), false),
        ] {
            let line = format!(r#"{{"hello":{{"version":1{fields}}}}}"#);
            let Ok(ClientLine::Hello(found)) = decode(line.as_bytes()) else { panic!("{line}") };
            assert_eq!((found.ticket.as_deref(), found.has_credentials), (ticket, has_credentials));
            assert!(!format!("{found:?}").contains(r#""t""#), "{found:?}");
        }
    }
}
