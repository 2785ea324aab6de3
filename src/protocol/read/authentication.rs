//! Messages between nodes and authentication handlers. A handler is a client: it asks its node for the
//! next credentials to check, and answers with a verdict.

use std::collections::BTreeMap;
use std::fmt;

use minicbor::{Decode, Encode};

use crate::codec::cbor;
use quorate_model::id::SessionId;
use quorate_model::limits::{PROPERTIES_MAX, ROLES_MAX};

/// Which handler asks for credentials, and how long it waits.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct CredentialsWait {
    /// The handler's name.
    #[n(0)]
    pub handler: String,
    /// How long the node waits for credentials if there are none yet, in milliseconds.
    #[cbor(n(1), default)]
    #[cfg_attr(feature = "server", serde(default))]
    pub wait_ms: u32,
}

/// Credentials of a client that wants to connect.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Serialize))]
#[cbor(map)]
pub struct ShownCredentials {
    /// Random; the verdict names it.
    #[n(0)]
    #[cfg_attr(feature = "server", serde(with = "crate::json::fields::digits"))]
    pub id: u64,
    /// Empty: the client is anonymous.
    #[cbor(n(1), default)]
    pub principal: String,
    /// In clear text, inside TLS; none: the client is anonymous.
    #[n(2)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub password: Option<String>,
    /// The client's address.
    #[cbor(n(3), default)]
    pub address: String,
    /// A bearer token that no rule has claimed. The principal is empty then, and there is no password. Only
    /// instances of a handler receive tokens, because older handlers would take them for anonymous clients.
    #[n(4)]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "Option::is_none"))]
    pub token: Option<String>,
    /// The session properties that the client proposes. Nothing has verified them.
    #[cbor(n(5), skip_if = "BTreeMap::is_empty", decode_with = "cbor::texts::<_, PROPERTIES_MAX>")]
    #[cfg_attr(feature = "server", serde(skip_serializing_if = "BTreeMap::is_empty"))]
    pub properties: BTreeMap<String, String>,
}

impl fmt::Debug for ShownCredentials {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Passwords and tokens are never logged.
        write!(to, "ShownCredentials({:?} from {})", self.principal, self.address)
    }
}

/// The answer of a handler.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize))]
#[cbor(map)]
pub struct CredentialsDecision {
    /// The handler's name.
    #[n(0)]
    pub handler: String,
    /// The `id` of the credentials that were checked.
    #[n(1)]
    #[cfg_attr(feature = "server", serde(with = "crate::json::fields::digits"))]
    pub id: u64,
    /// The handler's verdict.
    #[n(2)]
    pub verdict: CredentialsVerdict,
}

/// A handler's verdict on credentials.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
pub enum CredentialsVerdict {
    /// The next handler decides.
    #[n(0)]
    Abstain,
    /// The client is refused, for a reason that the node logs.
    #[n(1)]
    Deny(#[n(0)] String),
    /// The client gets a session.
    #[n(2)]
    Allow(#[n(0)] Allowance),
    /// The client gets a session of this principal. A token names nobody, so only this verdict accepts one.
    #[n(3)]
    AllowAs {
        /// The owner of the token.
        #[n(0)]
        principal: String,
        /// What the session is granted.
        #[n(1)]
        allowance: Allowance,
    },
}

/// The roles, properties and lifetime that an authentication handler grants to a session.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[cfg_attr(feature = "server", derive(serde::Deserialize), serde(default))]
#[cbor(map)]
pub struct Allowance {
    /// The roles to grant in addition to the roles that every named session, or every anonymous session, receives.
    #[cbor(n(0), default, decode_with = "cbor::list::<_, _, ROLES_MAX>")]
    pub roles: Vec<String>,
    /// Session properties. They replace properties with the same keys that the client has proposed.
    #[cbor(n(1), default, decode_with = "cbor::texts::<_, PROPERTIES_MAX>")]
    pub properties: BTreeMap<String, String>,
    /// The time after which the session is closed, in milliseconds, or `None` for no limit.
    #[n(2)]
    pub valid_ms: Option<u64>,
}

/// A call between nodes, for an authentication handler that is connected to the called node. Answered
/// with a [`CredentialsVerdict`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct HandlerCall {
    /// The handler's session.
    #[n(0)]
    pub session: SessionId,
    /// The handler's name.
    #[n(1)]
    pub handler: String,
    /// The credentials to check.
    #[n(2)]
    pub credentials: ShownCredentials,
    /// How long the caller waits, in milliseconds.
    #[n(3)]
    pub wait_ms: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_between_nodes_keep_their_bytes_and_no_cut_is_read() {
        let credentials = ShownCredentials {
            id: 7,
            principal: "ann".to_owned(),
            password: Some("pw".to_owned()),
            address: "a:1".to_owned(),
            token: None,
            properties: BTreeMap::new(),
        };
        let handler = "ldap".to_owned();
        let call = HandlerCall { session: SessionId(3), handler, credentials, wait_ms: 9 };
        let verdict = CredentialsVerdict::Allow(Allowance {
            roles: vec!["r".to_owned()],
            properties: BTreeMap::from([("k".to_owned(), "v".to_owned())]),
            valid_ms: Some(5),
        });
        let (asked, answered) = (call.encode(), verdict.encode());
        assert_eq!(HandlerCall::decode(&asked), Ok(call));
        assert_eq!(CredentialsVerdict::decode(&answered), Ok(verdict));
        let expected =
            b"\xa4\0\x03\x01\x64ldap\x02\xa4\0\x07\x01\x63ann\x02\x62pw\x03\x63a:1\x03\x09";
        assert_eq!(&asked[..], &expected[..]);
        assert_eq!(&answered[..], b"\x82\x02\x81\xa3\0\x81\x61r\x01\xa1\x61k\x61v\x02\x05");
        for cut in 0..asked.len() {
            assert!(HandlerCall::decode(&asked[..cut]).is_err(), "cut at {cut}");
        }
        for cut in 0..answered.len() {
            assert!(CredentialsVerdict::decode(&answered[..cut]).is_err(), "cut at {cut}");
        }
    }

    #[test]
    fn passwords_and_tokens_are_not_shown() {
        let password = Some("secret".to_owned());
        let (principal, address) = ("ann".to_owned(), String::new());
        let token = password.clone();
        let properties = BTreeMap::from([("k".to_owned(), "secret".to_owned())]);
        let shown = ShownCredentials { id: 1, principal, password, address, token, properties };
        assert!(!format!("{shown:?}").contains("secret"));
        let handler = "ldap".to_owned();
        let call = HandlerCall { session: SessionId(3), handler, credentials: shown, wait_ms: 9 };
        assert_eq!(HandlerCall::decode(&call.encode()), Ok(call));
    }
}
