//! JSON values as strings, for clients whose parsers would round numbers or reorder members.

use super::values::{JSON, JSON_TEXT};
use crate::ServerMessage;
use crate::read::Answer;
use crate::read::requests::SessionCall;

/// Has the JSON values of an answer or a call written as strings. Their type is then named `json_text`, by which a client
/// knows that its node has this feature.
pub fn spell_json_as_text(message: &mut ServerMessage) {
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

fn respell(value_type: &mut u8) {
    if *value_type == JSON {
        *value_type = JSON_TEXT;
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::json::put_message;
    use crate::json::samples::{lines_of, native_messages};
    use crate::kind;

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
