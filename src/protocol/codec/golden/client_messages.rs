//! Samples of what clients send.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use super::{headers, path, position, recorded, value};
use crate::command::ClientCommand;
use crate::handshake::{Credentials, Hello, LocalPosition, Resume, SessionlessRead, StartFrom};
use crate::read::requests::CallAnswer;
use crate::read::{Level, Query, Read};
use crate::record::{Target, put_record, put_record_with};
use crate::{ClientMessage, DecodeError, frame, kind};
use quorate_model::id::{Index, LOCAL, Lineage, Position, SessionId, StreamId, TopicId};
use quorate_model::topic::update_options::UpdateOptions;

pub(super) fn client_messages() -> Vec<(String, ClientMessage)> {
    let credentials =
        Credentials::Password { principal: "admin".into(), password: "secret".into() };
    let properties = BTreeMap::from([("place".to_owned(), "here".to_owned())]);
    let from = StartFrom { lineage: Some(Lineage(9)), position: Position::START };
    let record = Bytes::from_static(b"\x01\x02\x07\0\0\0\0\0\0\0{}");
    let reader = |target, value: Option<&[u8]>| {
        let mut record = BytesMut::new();
        // JSON has no null value; a string has.
        put_record(&mut record, &target, if value.is_some() { 2 } else { 1 }, value);
        ClientMessage::Update { request: 258, record: record.freeze() }
    };
    let mut found = vec![
        ("hello", ClientMessage::Hello(hello())),
        ("hello-full", {
            ClientMessage::Hello(Hello {
                credentials,
                properties,
                beat_ms: 1_000,
                from: Some(from),
                ..hello()
            })
        }),
        ("hello-resume", ClientMessage::Hello(Hello { resume: Some(resume()), ..hello() })),
        ("hello-resume-others", {
            let resume = Resume { selected_by_others: Some(2), ..resume() };
            ClientMessage::Hello(Hello { resume: Some(resume), ..hello() })
        }),
        ("hello-resume-local", {
            let local = LocalPosition { lineage: Lineage(12), position: local_position() };
            let resume = Resume { local: Some(local), ..resume() };
            ClientMessage::Hello(Hello { features: Some(7), resume: Some(resume), ..hello() })
        }),
        ("hello-features", ClientMessage::Hello(Hello { features: Some(3), ..hello() })),
        ("update", ClientMessage::Update { request: 258, record }),
        ("update-options", {
            let options = UpdateOptions { always: true, transient: true, headers: headers() };
            let mut record = BytesMut::new();
            put_record_with(&mut record, &Target::Topic(TopicId(7)), 2, &options, Some(b"{}"));
            ClientMessage::Update { request: 258, record: record.freeze() }
        }),
        ("call-answer", {
            ClientMessage::CallAnswer { call: 7, answer: CallAnswer::Value(value()) }
        }),
        ("call-rejected", {
            ClientMessage::CallAnswer { call: 7, answer: CallAnswer::Rejected("no".into()) }
        }),
        ("call-received", ClientMessage::CallAnswer { call: 7, answer: CallAnswer::Received }),
        ("acked-below", ClientMessage::AckedBelow { below: 259 }),
        ("goodbye", ClientMessage::Goodbye),
        ("sessionless-read", {
            let read = Read {
                level: Level::Stale,
                at_least: None,
                deadline_ms: Some(1_500),
                query: Query::ClusterStatus,
            };
            let client = "quorate/0.1".to_owned();
            let credentials = Credentials::Anonymous;
            ClientMessage::SessionlessRead(SessionlessRead {
                version: 1,
                client,
                credentials,
                read,
            })
        }),
        ("hello-from", {
            let from = Some(StartFrom { lineage: None, position: position() });
            ClientMessage::Hello(Hello { from, ..hello() })
        }),
        ("update-stream", reader(Target::Stream(TopicId(7), StreamId(8)), Some(b"{}"))),
        ("update-path", reader(Target::Path(path()), Some(b"{}"))),
        ("update-null", reader(Target::Topic(TopicId(7)), None)),
    ]
    .into_iter()
    .map(|(name, message)| (name.to_owned(), message))
    .collect::<Vec<_>>();
    found.extend(recorded(&[kind::READ, kind::COMMAND], decode_whole));
    found
}

/// Decodes a message, and encodes a command in it again: the message itself keeps only the command's bytes.
fn decode_whole(kind: u8, body: Bytes) -> Result<ClientMessage, DecodeError> {
    let message = ClientMessage::decode(kind, body)?;
    match &message {
        ClientMessage::Read { read: Err(error), .. } => Err(error.clone()),
        ClientMessage::Command { request, body } => {
            let mut frame = BytesMut::new();
            ClientMessage::put_command(&mut frame, *request, &ClientCommand::decode(body)?);
            ClientMessage::decode(kind, frame.freeze().slice(frame::OVERHEAD_BYTES..))
        }
        _ => Ok(message),
    }
}

fn hello() -> Hello {
    Hello {
        version: 1,
        client: "quorate/0.1".into(),
        credentials: Credentials::Anonymous,
        resume: None,
        reconnect_timeout_ms: Some(60_000),
        properties: BTreeMap::new(),
        beat_ms: 0,
        from: None,
        features: None,
    }
}

pub(super) fn resume() -> Resume {
    Resume {
        session: SessionId(0x1122),
        secret: [7; 32],
        lineage: Lineage(9),
        position: Some(position()),
        initial_missing: true,
        seen: Some(Index(5)),
        replaying: false,
        selected_by_others: None,
        local: None,
    }
}

/// In a node's local log.
fn local_position() -> Position {
    Position { index: Index(LOCAL | 0x4e_0003), ordinal: 0 }
}
