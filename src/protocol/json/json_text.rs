//! Other spellings of the values in answers and calls: JSON as strings, for clients whose parsers would round numbers or reorder
//! members, and binary values as bytes.

use super::values::{BINARY, JSON, JSON_TEXT, RAW_BINARY};
use crate::ServerMessage;
use crate::read::Answer;
use crate::read::requests::SessionCall;

/// Has the JSON values of an answer or a call written as strings. Their type is then named `json_text`, by which a client
/// knows that its node has this feature.
pub fn spell_json_as_text(message: &mut ServerMessage) {
    replace_type(message, JSON, JSON_TEXT);
}

/// Has [`put_message`](super::put_message) write the large binary values of an answer or a call as raw values.
pub fn spell_binary_as_raw(message: &mut ServerMessage) {
    replace_type(message, BINARY, RAW_BINARY);
}

fn replace_type(message: &mut ServerMessage, from: u8, to: u8) {
    let respell = |value_type: &mut u8| {
        if *value_type == from {
            *value_type = to;
        }
    };
    match message {
        ServerMessage::ReadReply { reply, .. } => match &mut reply.answer {
            Answer::Rows { rows, .. } => {
                for row in rows {
                    respell(&mut row.specification.topic_type);
                }
            }
            Answer::History(page) => respell(&mut page.topic_type),
            Answer::TimeSeries(page) => respell(&mut page.topic_type),
            Answer::Jobs(jobs) => {
                for job in jobs {
                    respell(&mut job.value.value_type);
                }
            }
            Answer::ListedJobs(jobs) => {
                for listed in jobs {
                    respell(&mut listed.job.value.value_type);
                }
            }
            Answer::Response(value) => respell(&mut value.value_type),
            _ => {}
        },
        ServerMessage::Call { asked: SessionCall::Request(request), .. } => {
            respell(&mut request.value.value_type);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::json::put_message;
    use crate::json::samples::{lines_of, native_messages};
    use crate::kind;
    use crate::read::ReadReply;
    use crate::topic::WireValue;
    use quorate_model::id::Index;

    #[test]
    fn a_large_binary_value_of_an_answer_becomes_raw() {
        let head = br#"{"r":1,"reply":{"index":"0.0","answer":{"response":{"binary":"#;
        let large = [&b"\xff\0\0\x04\0"[..], &[b'\n'; 1_024]].concat();
        for (value, expected) in [(vec![0, 0xff], &br#""AP8=""#[..]), (vec![b'\n'; 1_024], &large)]
        {
            let value = WireValue { value_type: BINARY, bytes: Some(value.into()) };
            let answer = Answer::Response(value);
            let reply = ReadReply { index: Index(0), age_ms: 0, stale: false, answer };
            let mut message = ServerMessage::ReadReply { correlation: 1, reply };
            spell_binary_as_raw(&mut message);
            let mut written = BytesMut::new();
            put_message(&mut written, &message);
            assert_eq!(written, [head, expected, b"}}}}\n"].concat());
        }
    }

    #[test]
    fn every_json_value_of_an_answer_or_a_call_becomes_a_string() {
        let mut count = 0;
        for (name, kind, body) in native_messages() {
            if !(kind::WELCOME..=kind::CALL).contains(&kind) {
                continue;
            }
            let mut message = ServerMessage::decode(kind, body).unwrap();
            spell_json_as_text(&mut message);
            let mut written = BytesMut::new();
            put_message(&mut written, &message);
            let mut expected = lines_of(name);
            if expected.contains(r#""type":"json""#) {
                expected = expected.replace(r#""type":"json""#, r#""type":"json_text""#);
                expected = expected.replace(r#""value":{}"#, r#""value":"{}""#);
            } else if ["response", "request"]
                .iter()
                .any(|it| expected.contains(&format!("\"{it}\":{{")))
            {
                expected = expected.replace(r#"{"json":{}}"#, r#"{"json_text":"{}"}"#);
            }
            count += usize::from(expected != lines_of(name));
            assert_eq!(String::from_utf8_lossy(&written), expected, "{name}");
        }
        assert!(count >= 6, "{count}");
    }
}
