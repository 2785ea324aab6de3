//! Reasons why peers are refused, and errors of streams and calls.

use quorate_domain::node::name::NodeName;
use quorate_transport::{
    BindError, CloseCode, Closed, Connection, ReceiveError, SendError, TlsError,
};

macro_rules! refusals {
    ($($(#[doc = $doc:literal])+ $name:ident = $code:literal, $label:literal, $text:literal;)+) => {
        /// Why a node closed the connection to another, as both see it: the number is the close
        /// code on the wire and never changes its meaning.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
        pub enum Refusal {
            $($(#[doc = $doc])+ #[error($text)] $name,)+
        }

        impl Refusal {
            pub const ALL: &[Self] = &[$(Self::$name),+];

            /// The number on the wire.
            #[must_use]
            pub fn code(self) -> CloseCode {
                match self {
                    $(Self::$name => CloseCode($code),)+
                }
            }

            /// The meaning of a close code, if this version knows it.
            #[must_use]
            pub fn from_code(code: CloseCode) -> Option<Self> {
                match code.0 {
                    $($code => Some(Self::$name),)+
                    _ => None,
                }
            }

            /// Closes a connection for this reason.
            pub(super) fn close(self, connection: &Connection) {
                self.close_with(connection, &self.to_string());
            }

            /// Closes a connection for this reason, with a more specific message.
            pub(super) fn close_with(self, connection: &Connection, message: &str) {
                connection.close(self.code(), message);
            }

            /// Whether the refused node must exit: waiting does not help.
            #[must_use]
            pub fn is_final(self) -> bool {
                matches!(self, Self::Copied | Self::Outdated | Self::Removed)
            }

            /// Its label in metrics.
            #[must_use]
            pub fn label(self) -> &'static str {
                match self {
                    $(Self::$name => $label,)+
                }
            }
        }
    };
}

refusals! {
    /// The node is stopping.
    Stopping = 1, "stopping", "the node is stopping";
    /// A newer or preferred connection between the two has replaced this one.
    Superseded = 2, "superseded", "another connection has replaced this one";
    /// The two are connected already.
    Duplicate = 3, "duplicate", "the two nodes are connected already";
    /// The node reached itself.
    Itself = 4, "itself", "the node reached itself";
    /// Another live process uses this name.
    NameInUse = 5, "name_in_use", "another live node uses this name";
    /// The hello's name is not the one in the certificate, or the certificate is not a node's.
    CertificateName = 6, "certificate_name", "the name is not the one in the certificate";
    /// The two have no protocol version in common.
    Version = 7, "version", "the two nodes have no protocol version in common";
    /// Not a hello, or one in the wrong place.
    BadHello = 8, "bad_hello", "the hello is missing or malformed";
    /// No hello arrived in time.
    Silent = 9, "silent", "no hello arrived in time";
    /// The node has reached its limit of peers.
    TooManyPeers = 10, "too_many_peers", "the node has reached its limit of peers";
    /// The two belong to different clusters; raised by `replication`.
    WrongCluster = 11, "wrong_cluster", "the two nodes belong to different clusters";
    /// The peer's id or directory is not the recorded one; raised by `replication`.
    WrongIdentity = 12, "wrong_identity", "the node's id or directory is not the one on record";
    /// The node runs from a copy of another live node's directory.
    Copied = 13, "copied", "the data directory is a copy of a directory that another running node uses";
    /// The node's directory has not seen its newest run, or has lost entries that it acknowledged.
    Outdated = 14, "outdated", "the directory is a copy or an older state of one that has run since";
    /// As `Outdated`, from a node that has not been part of a quorum itself and so may be the wrong
    /// one.
    Unconfirmed = 15, "unconfirmed", "the data directory seems to be outdated, but a quorum has not confirmed that yet";
    /// The node was removed from the cluster; raised by `replication`.
    Removed = 16, "removed", "the node was removed from the cluster";
    /// The two do not replicate the same.
    OtherSwitches = 17, "other_switches", "the two nodes have different [replication] settings";
}

/// Why a mesh could not start.
#[derive(Debug, thiserror::Error)]
pub enum MeshError {
    /// The address is not available.
    #[error("the peer port cannot be opened")]
    Bind(#[from] BindError),
    /// The certificate, its key or the authority are invalid.
    #[error("the node's certificate is not usable")]
    Tls(#[from] TlsError),
    /// The node's certificate is not for the node's name.
    #[error("the certificate is not for the node {name}: it names {found:?}")]
    CertificateName {
        name: NodeName,
        /// The DNS names in the certificate.
        found: Vec<String>,
    },
}

/// Why no stream to a peer could be opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// There is no connection to it now.
    #[error("not connected to {peer}")]
    NotConnected { peer: NodeName },
    /// The connection ended meanwhile.
    #[error("the connection is closed")]
    Closed(#[from] Closed),
}

/// Why a call returned no answer. The peer may have acted on it all the same, except after
/// `NotConnected`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// There is no connection to the peer now; nothing was sent.
    #[error("not connected to {peer}")]
    NotConnected { peer: NodeName },
    /// No answer before the deadline.
    #[error("no answer in time")]
    TimedOut,
    /// The connection ended.
    #[error("the connection is closed")]
    Closed(#[from] Closed),
    /// The request could not be sent.
    #[error("the request could not be sent")]
    Send(#[from] SendError),
    /// The answer could not be read.
    #[error("the answer could not be read")]
    Receive(#[from] ReceiveError),
    /// The peer ended the stream without an answer: it does not serve this lane.
    #[error("the peer gave no answer")]
    NoAnswer,
}

impl From<OpenError> for CallError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::NotConnected { peer } => Self::NotConnected { peer },
            OpenError::Closed(closed) => Self::Closed(closed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_unique_and_come_back() {
        for (at, refusal) in Refusal::ALL.iter().enumerate() {
            assert_eq!(Refusal::from_code(refusal.code()), Some(*refusal));
            assert_eq!(refusal.code().0 as usize, at + 1);
        }
        assert_eq!(Refusal::from_code(CloseCode(0)), None);
    }
}
