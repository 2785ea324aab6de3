//! Requests from client to client, and the *calls* in which nodes deliver them.
//!
//! A node sends a call to a session on its control stream, and the client answers it under its number. Nodes pass calls
//! on to each other, so that the client may be connected to any of them.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::codec::cbor;
use crate::topic::WireValue;
use quorate_model::id::{Index, SessionId};
use quorate_model::limits::{PROPERTIES_MAX, RECIPIENTS_MAX};

/// Limit of handlers in one answer.
pub const HANDLERS_LISTED_MAX: usize = 256;

/// A request to the handler of a path, or to a session.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct SendRequest {
    /// The path of the request; no topic needs to exist there.
    #[n(0)]
    pub path: String,
    /// The value of the request.
    #[n(1)]
    pub value: WireValue,
    /// The receiving session; with `None` the handler of the path receives it.
    #[n(2)]
    pub session: Option<SessionId>,
    /// If several sessions handle the path, each request goes to the next of them. Otherwise all requests of a session
    /// go to the same one.
    #[cbor(n(3), default)]
    #[cfg_attr(feature = "server", serde(default))]
    pub spread: bool,
}

/// Which sessions a request to many would reach.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct RecipientsQuery {
    /// The path of the request.
    #[n(0)]
    pub path: String,
    /// The session filter that selects them.
    #[n(1)]
    pub filter: String,
}

/// The sessions that a filter selects.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct Recipients {
    /// All that are connected, in the order of their identifiers.
    #[cbor(n(0), default, decode_with = "cbor::list::<_, _, RECIPIENTS_MAX>")]
    pub sessions: Vec<SessionId>,
}

/// The kind of calls that a handler receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "server", serde(rename_all = "snake_case"))]
#[cbor(index_only)]
pub enum HandlerPurpose {
    /// The handler replies to requests.
    #[n(1)]
    Requests,
    /// The handler is notified of selections that match no topic.
    #[n(2)]
    MissingTopics,
}

/// The key that identifies a handler in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize, serde::Deserialize))]
#[cbor(map)]
pub struct HandlerKey {
    /// The kind of calls that the handler receives.
    #[n(0)]
    pub purpose: HandlerPurpose,
    /// The root of the branch that the handler is registered for.
    #[n(1)]
    pub path: String,
    /// The session that registered the handler.
    #[n(2)]
    pub session: SessionId,
}

/// A handler in a list.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct ListedHandler {
    /// The handler's purpose, path and session.
    #[n(0)]
    pub key: HandlerKey,
    /// The principal of the handler's session. It is empty for an anonymous session.
    #[cbor(n(1), default)]
    pub principal: String,
    /// The node that is serving the handler's session, or that served it most recently.
    #[n(2)]
    pub node: String,
    /// Whether the handler's session is connected. A handler that is not connected receives no calls.
    #[n(3)]
    pub connected: bool,
    /// The keys of the session properties that the handler receives from the requesting or selecting session.
    #[cbor(n(4), default, decode_with = "cbor::list::<_, _, PROPERTIES_MAX>")]
    pub properties: Vec<String>,
    /// The index of the command that registered the handler.
    #[n(5)]
    pub since: Index,
}

/// A call that a client has to answer.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize), serde(rename_all = "snake_case"))]
pub enum SessionCall {
    /// A request of another session.
    #[n(0)]
    Request(#[n(0)] RequestCall),
    /// Topics have been selected that do not exist. Answered by *received*.
    #[n(1)]
    MissingTopics(#[n(0)] MissingTopics),
}

/// A request of another session.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct RequestCall {
    /// Its path.
    #[n(0)]
    pub path: String,
    /// The value of the request.
    #[n(1)]
    pub value: WireValue,
    /// The session that sent the request.
    #[n(2)]
    pub sender: SessionId,
    /// The properties of the sender for which the handler has asked.
    #[cbor(n(3), default, decode_with = "cbor::texts::<_, { 2 * PROPERTIES_MAX }>")]
    pub properties: BTreeMap<String, String>,
    /// The path at which the handler is registered; `None` if the request is addressed to the session
    /// itself.
    #[n(4)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub handler: Option<String>,
}

/// A selection that matches no topic.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct MissingTopics {
    /// The path at which the handler is registered.
    #[n(0)]
    pub handler: String,
    /// The selector that matched no topic.
    #[n(1)]
    pub selector: String,
    /// The root of the branch that contains all topics that the selector, or one of its members, can
    /// match.
    #[n(2)]
    pub prefix: String,
    /// The session that made the selection.
    #[n(3)]
    pub session: SessionId,
    /// The properties of that session that the handler has requested.
    #[cbor(n(4), default, decode_with = "cbor::texts::<_, { 2 * PROPERTIES_MAX }>")]
    pub properties: BTreeMap<String, String>,
    /// The node that serves that session.
    #[n(5)]
    pub node: String,
}

/// The answer of a client.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum CallAnswer {
    /// The answer to a request.
    #[n(0)]
    Value(#[n(0)] WireValue),
    /// The client does not answer the request, for this reason.
    #[n(1)]
    Rejected(#[n(0)] String),
    /// The client takes no requests at this path.
    #[n(2)]
    NoStream,
    /// The client takes values of another type there; a text for people.
    #[n(3)]
    WrongType(#[n(0)] String),
    /// The client has the notification.
    #[n(4)]
    Received,
}

/// A call that one node passes on to another, which serves the session. Answered with a [`CallOutcome`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ForwardedCall {
    /// The session that has to answer.
    #[n(0)]
    pub session: SessionId,
    /// The call to deliver.
    #[n(1)]
    pub call: SessionCall,
    /// How long the caller waits, in milliseconds.
    #[n(2)]
    pub wait_ms: u32,
}

/// The outcome of a forwarded call.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum CallOutcome {
    /// The client has answered.
    #[n(0)]
    Answered(#[n(0)] CallAnswer),
    /// The session is not connected to the node, or is leaving it: the client has not received the call.
    #[n(1)]
    NotConnected,
    /// Too many calls wait for the client: it has not received this one.
    #[n(2)]
    Busy,
    /// The connection ended after the call was sent: the client may have received it.
    #[n(3)]
    Lost,
    /// The client has not answered in time.
    #[n(4)]
    TimedOut,
    /// The client's version does not know calls.
    #[n(5)]
    NotTaken,
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn calls_between_nodes_keep_their_bytes_and_no_cut_is_read() {
        let call = SessionCall::Request(RequestCall {
            path: "a/b".to_owned(),
            value: WireValue { value_type: 1, bytes: Some(Bytes::from_static(b"x")) },
            sender: SessionId(7),
            properties: BTreeMap::from([("k".to_owned(), "v".to_owned())]),
            handler: Some("a".to_owned()),
        });
        let call = ForwardedCall { session: SessionId(3), call, wait_ms: 9 };
        let asked = call.encode();
        assert_eq!(ForwardedCall::decode(&asked), Ok(call));
        let expected = b"\xa3\0\x03\x01\x82\0\x81\xa5\0\x63a/b\x01\xa2\0\x01\x01\x41x\x02\x07\
                         \x03\xa1\x61k\x61v\x04\x61a\x02\x09";
        assert_eq!(&asked[..], &expected[..]);
        for cut in 0..asked.len() {
            assert!(ForwardedCall::decode(&asked[..cut]).is_err(), "cut at {cut}");
        }
        for (outcome, bytes) in [
            (
                CallOutcome::Answered(CallAnswer::Rejected("no".to_owned())),
                &b"\x82\0\x81\x82\x01\x81\x62no"[..],
            ),
            (CallOutcome::Answered(CallAnswer::Received), b"\x82\0\x81\x82\x04\x80"),
            (CallOutcome::NotConnected, b"\x82\x01\x80"),
            (CallOutcome::NotTaken, b"\x82\x05\x80"),
        ] {
            assert_eq!(&outcome.encode()[..], bytes, "{outcome:?}");
            assert_eq!(CallOutcome::decode(bytes), Ok(outcome));
            for cut in 0..bytes.len() {
                assert!(CallOutcome::decode(&bytes[..cut]).is_err(), "cut at {cut}");
            }
        }
    }
}
