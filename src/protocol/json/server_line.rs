//! The lines that a node sends on behalf of a session. Events are encoded by the gateway's front
//! instead.

use bytes::{BufMut, BytesMut};
use serde::Serialize;

use super::raw_values::RawFormatter;
use quorate_model::id::Index;

use crate::handshake::{Refused, Welcome};
use crate::read::requests::SessionCall;
use crate::read::{Answer, ReadReply};
use crate::server_message::{Acknowledged, Acknowledgement, Reply};
use crate::{ErrorCode, ServerMessage};

/// A message by its name.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Named<'a> {
    Welcome {
        #[serde(flatten)]
        welcome: &'a Welcome,
        #[serde(skip_serializing_if = "Option::is_none")]
        features: Option<u32>,
    },
    Refused(&'a Refused),
    Throttled {
        first: u64,
        code: u16,
        retry_ms: u32,
    },
    Suspended {
        code: u16,
        retry_ms: u32,
    },
    Resumed(bool),
    Beat(Index),
    Close {
        code: u16,
        retry_ms: u32,
        text: String,
    },
    #[serde(rename = "ok")]
    Done(u64, u64, Index),
}

/// The outcome of the request `n`.
#[derive(Serialize, Default)]
struct Outcome<'a> {
    n: u64,
    index: Index,
    #[serde(skip_serializing_if = "Option::is_none")]
    unchanged: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    refused: Option<Reason<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reply: Option<&'a Reply>,
}

#[derive(Serialize)]
struct Reason<'a> {
    code: u16,
    text: String,
    #[serde(flatten)]
    failed: Option<FailedStep<'a>>,
}

#[derive(Serialize)]
struct FailedStep<'a> {
    step: u16,
    path: &'a str,
}

#[derive(Serialize)]
struct ReadAnswer<'a> {
    r: u64,
    reply: &'a ReadReply,
}

#[derive(Serialize)]
struct IdleBeat {
    beat: Index,
    next_ms: u32,
}

#[derive(Serialize)]
struct Call<'a> {
    call: u64,
    asked: &'a SessionCall,
}

/// Appends a message as one line, with its line end. Acknowledgements take one line for each run of
/// successful requests, however they were grouped before, and one line for each other request.
pub fn put_message(buffer: &mut BytesMut, message: &ServerMessage) {
    let named = match message {
        ServerMessage::Acknowledged(entries) => return put_acknowledged(buffer, entries),
        ServerMessage::Reply { request, index, reply } => {
            return put_reply(buffer, *request, *index, reply);
        }
        ServerMessage::ReadReply { correlation: r, reply } => {
            let Answer::Refused { code, text, retry_ms } = &reply.answer else {
                return put_line(buffer, &ReadAnswer { r: *r, reply });
            };
            let (code, text, retry_ms) = (*code, explained(*code, text), *retry_ms);
            let answer = Answer::Refused { code, text, retry_ms };
            return put_line(buffer, &ReadAnswer { r: *r, reply: &ReadReply { answer, ..*reply } });
        }
        ServerMessage::Call { call, asked } => {
            return put_line(buffer, &Call { call: *call, asked });
        }
        ServerMessage::Welcome(welcome) => return put_welcome(buffer, welcome, None),
        ServerMessage::Refused(refused) => {
            let text = explained(refused.code, &refused.text);
            return put_line(buffer, &Named::Refused(&Refused { text, ..refused.clone() }));
        }
        ServerMessage::Throttled { first, code, retry_ms } => {
            Named::Throttled { first: *first, code: code.number(), retry_ms: *retry_ms }
        }
        ServerMessage::Suspended { code, retry_ms } => {
            Named::Suspended { code: code.number(), retry_ms: *retry_ms }
        }
        ServerMessage::Resumed => Named::Resumed(true),
        ServerMessage::Heartbeat { applied } => Named::Beat(*applied),
        ServerMessage::IdleHeartbeat { applied, next_ms } => {
            return put_line(buffer, &IdleBeat { beat: *applied, next_ms: *next_ms });
        }
        ServerMessage::Close { code, retry_ms, text } => {
            let text = code.explained(text);
            Named::Close { code: code.number(), retry_ms: *retry_ms, text }
        }
    };
    put_line(buffer, &named);
}

/// Appends a welcome, with the features of the hello that the client may use only once the node has confirmed them.
pub fn put_welcome(buffer: &mut BytesMut, welcome: &Welcome, features: Option<u32>) {
    put_line(buffer, &Named::Welcome { welcome, features });
}

/// The text of an error. Web pages have no table of error codes, so the node always sends it.
fn explained(code: u16, text: &str) -> String {
    ErrorCode::from(code).explained(text)
}

fn put_line(buffer: &mut BytesMut, line: &impl Serialize) {
    let mut serializer = serde_json::Serializer::with_formatter(buffer.writer(), RawFormatter);
    let written = line.serialize(&mut serializer);
    debug_assert!(written.is_ok(), "memory takes every byte, and our keys are strings");
    buffer.put_u8(b'\n');
}

fn put_reply(buffer: &mut BytesMut, n: u64, index: Index, reply: &Reply) {
    // A refusal has one form, with detail or without.
    let outcome = match reply {
        Reply::Refused { code, text } => {
            let refused = Some(Reason { code: *code, text: explained(*code, text), failed: None });
            Outcome { n, index, refused, ..Outcome::default() }
        }
        Reply::StepRefused { code, text, step, path } => {
            let failed = Some(FailedStep { step: *step, path });
            let refused = Some(Reason { code: *code, text: explained(*code, text), failed });
            Outcome { n, index, refused, ..Outcome::default() }
        }
        reply => Outcome { n, index, reply: Some(reply), ..Outcome::default() },
    };
    put_line(buffer, &outcome);
}

fn put_acknowledged(buffer: &mut BytesMut, entries: &[Acknowledgement]) {
    let mut run: Option<(u64, u64, Index)> = None;
    for entry in entries {
        let (first, count, index) = match *entry {
            Acknowledgement::Run { first_request, first_index, count } => {
                (first_request, u64::from(count), first_index)
            }
            Acknowledgement::One { request, index, result: Acknowledged::Done } => {
                (request, 1, index)
            }
            Acknowledgement::One { request: n, index, result: Acknowledged::Unchanged } => {
                put_run(buffer, run.take());
                put_line(
                    buffer,
                    &Outcome { n, index, unchanged: Some(true), ..Outcome::default() },
                );
                continue;
            }
            Acknowledgement::One { request, index, result: Acknowledged::Refused(code) } => {
                put_run(buffer, run.take());
                let refused = Reply::Refused { code: code.number(), text: code.to_string() };
                put_reply(buffer, request, index, &refused);
                continue;
            }
        };
        run = match run {
            Some((run_first, run_count, Index(run_index)))
                if u64::wrapping_add(run_first, run_count) == first
                    && u64::wrapping_add(run_index, run_count) == index.0 =>
            {
                Some((run_first, run_count + count, Index(run_index)))
            }
            ended => {
                put_run(buffer, ended);
                Some((first, count, index))
            }
        };
    }
    put_run(buffer, run);
}

/// Appends requests that are done: the first, how many, the index of the first.
fn put_run(buffer: &mut BytesMut, run: Option<(u64, u64, Index)>) {
    if let Some((first, count, index)) = run {
        put_line(buffer, &Named::Done(first, count, index));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_are_one_run() {
        let one = |request, offset, result| Acknowledgement::One {
            request,
            index: Index::new(9, offset),
            result,
        };
        let entries = vec![
            one(1, 0, Acknowledged::Done),
            one(2, 1, Acknowledged::Done),
            Acknowledgement::Run { first_request: 3, first_index: Index::new(9, 2), count: 4 },
            // The index in between belongs to another session.
            one(7, 7, Acknowledged::Done),
            one(8, 8, Acknowledged::Unchanged),
            one(9, 9, Acknowledged::Done),
        ];
        let mut buffer = BytesMut::new();
        put_message(&mut buffer, &ServerMessage::Acknowledged(entries));
        let lines = [
            r#"{"ok":[1,6,"9.0"]}"#,
            r#"{"ok":[7,1,"9.7"]}"#,
            r#"{"n":8,"index":"9.8","unchanged":true}"#,
            r#"{"ok":[9,1,"9.9"]}"#,
        ];
        assert_eq!(String::from_utf8_lossy(&buffer), lines.join("\n") + "\n");
    }
}
