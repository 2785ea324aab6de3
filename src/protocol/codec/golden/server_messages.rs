//! Samples of what nodes send on control streams.

use std::collections::BTreeMap;

use super::{path, position, recorded, value};
use crate::handshake::{
    LocalBranches, NodeAddress, Refused, ResetReason, SessionLimits, Verdict, Welcome,
};
use crate::read::requests::{MissingTopics, RequestCall, SessionCall};
use crate::server_message::{Acknowledged, Acknowledgement, Reply};
use crate::{ErrorCode, ServerMessage, kind};
use quorate_model::id::{ClusterId, Index, Lineage, SessionId, StreamId, TopicId};
use quorate_model::topic::replicated::ReplicatedTopics;

pub(super) fn server_messages() -> Vec<(String, ServerMessage)> {
    let reply = |reply| ServerMessage::Reply { request: 259, index: Index(6), reply };
    let one = |request, result| Acknowledgement::One { request, index: Index(request), result };
    let acknowledged = ServerMessage::Acknowledged(vec![
        Acknowledgement::Run { first_request: 1, first_index: Index(65_536), count: 64 },
        one(65, Acknowledged::Unchanged),
        one(66, Acknowledged::Refused(ErrorCode::NoSuchTopic)),
        one(67, Acknowledged::Done),
    ]);
    let (code, retry_ms) = (ErrorCode::Inquorate, 500);
    let refused = Refused {
        code: 402,
        text: "no".into(),
        retry_ms: Some(500),
        nodes: vec![node()],
        cluster: None,
        lineage: None,
    };
    let unknown = Refused {
        code: 201,
        retry_ms: None,
        nodes: Vec::new(),
        cluster: Some(ClusterId(10)),
        lineage: Some(Lineage(9)),
        ..refused.clone()
    };
    let reset = Verdict::Reset { reason: ResetReason::Purged, position: position() };
    let found = vec![
        ("welcome", welcome(Verdict::Fresh)),
        ("welcome-local", {
            let topics = ReplicatedTopics::all_but(vec![path()]);
            let local = LocalBranches::new(Lineage(12), 5, &topics);
            match welcome(Verdict::Fresh) {
                ServerMessage::Welcome(fresh) => {
                    ServerMessage::Welcome(Welcome { local: Some(local), ..fresh })
                }
                other => other,
            }
        }),
        ("welcome-continuous", welcome(Verdict::Continuous { position: position() })),
        ("welcome-reset", welcome(reset)),
        ("refused", ServerMessage::Refused(refused)),
        ("acknowledged", acknowledged),
        ("reply-topic", reply(Reply::Topic { topic: TopicId(7), created: true })),
        ("reply-stream", {
            reply(Reply::Stream { stream: StreamId(8), topic: TopicId(7), created: false })
        }),
        ("reply-removed", reply(Reply::Removed { count: 1_000, next: Some("a/b".into()) })),
        ("reply-sessions", reply(Reply::Sessions { count: 3 })),
        ("reply-lock", reply(Reply::Lock { sequence: Some(Index(6)) })),
        ("reply-event", reply(Reply::Event { sequence: 3, timestamp_ms: 1_000 })),
        ("reply-jobs", reply(Reply::Jobs { count: 3, stale: 1 })),
        ("reply-refused", reply(Reply::Refused { code: 309, text: "at byte 3".into() })),
        ("reply-step-refused", {
            let (text, path) = ("step 2 (b)".into(), "b".into());
            reply(Reply::StepRefused { code: 306, text, step: 2, path })
        }),
        (
            "throttled",
            ServerMessage::Throttled { first: 42, code: ErrorCode::Overloaded, retry_ms: 20 },
        ),
        ("suspended", ServerMessage::Suspended { code, retry_ms }),
        ("resumed", ServerMessage::Resumed),
        ("heartbeat", ServerMessage::Heartbeat { applied: Index(6) }),
        ("heartbeat-idle", ServerMessage::IdleHeartbeat { applied: Index(6), next_ms: 10_000 }),
        ("close", ServerMessage::Close { code: ErrorCode::Draining, retry_ms, text: "bye".into() }),
        ("refused-unknown-session", ServerMessage::Refused(unknown)),
        ("call-request", {
            let asked = SessionCall::Request(RequestCall {
                path: "a/b".into(),
                value: value(),
                sender: SessionId(0x1122),
                properties: BTreeMap::from([("team".into(), "blue".into())]),
                handler: Some("a".into()),
            });
            ServerMessage::Call { call: 7, asked }
        }),
        ("call-missing-topics", {
            let asked = SessionCall::MissingTopics(MissingTopics {
                handler: "a".into(),
                selector: "?a/b//".into(),
                prefix: "a/b".into(),
                session: SessionId(0x1122),
                properties: BTreeMap::from([("team".into(), "blue".into())]),
                node: "n1".into(),
            });
            ServerMessage::Call { call: 7, asked }
        }),
    ];
    let named = found.into_iter().map(|(name, message)| (name.to_owned(), message));
    named.chain(recorded(&[kind::READ_REPLY], ServerMessage::decode)).collect()
}

fn welcome(verdict: Verdict) -> ServerMessage {
    ServerMessage::Welcome(Welcome {
        session: SessionId(0x1122),
        epoch: 3,
        secret: [8; 32],
        last_request: 41,
        lineage: Lineage(9),
        cluster: ClusterId(10),
        node: "n1".into(),
        nodes: vec![node()],
        limits: SessionLimits {
            in_flight_max: 1_024,
            reads_max: 64,
            value_bytes_max: 1_048_576,
            payload_bytes_max: 1_114_112,
            reconnect_timeout_ms: 60_000,
            beat_ms: 2_000,
        },
        verdict,
        local: None,
    })
}

fn node() -> NodeAddress {
    NodeAddress { name: "n1".into(), address: "127.0.0.1:7400".into() }
}
