//! The rules that decide which connection to a peer is kept, as pure functions.
//!
//! Both sides of a pair apply the same rules to the same facts and so keep the same one of two
//! connections: the one dialled by the lower name.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use super::error::Refusal;
use quorate_domain::node::address::NodeAddress;
use quorate_domain::node::name::NodeName;
use quorate_protocol::peer_message::Hello;

/// Peers that a node knows by name, connected or not. Each has presented a certificate of the
/// cluster's authority.
pub(super) const PEERS_MAX: usize = 64;

/// What is known of a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerInfo {
    /// Its newest hello, from the present connection or the last one.
    pub hello: Hello,
    /// Whether it is connected now.
    pub connected: bool,
    /// The remote address of that connection.
    pub remote: SocketAddr,
    /// Increases with each connection to any peer: distinguishes a new connection from the previous
    /// one.
    pub connection: u64,
}

/// All peers by name; the node itself is not among them.
pub type Peers = Arc<BTreeMap<NodeName, PeerInfo>>;

/// An event of the mesh. A receiver that is too slow loses the oldest; the current state is always
/// in [`Peers`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MeshEvent {
    /// A peer has connected, for the first time or again.
    Connected { peer: NodeName, hello: Hello },
    /// The connection to a peer has ended without a replacement.
    Disconnected {
        peer: NodeName,
        /// The reason, if the peer gave one.
        refusal: Option<Refusal>,
    },
    /// A connected peer has sent a new hello.
    HelloChanged {
        peer: NodeName,
        /// Its new hello.
        hello: Hello,
    },
    /// A connection was refused, by this node or by the other side.
    Refused {
        /// The dialled address, or the source of the incoming connection.
        remote: SocketAddr,
        /// The other node's name, if its certificate has one.
        peer: Option<NodeName>,
        refusal: Refusal,
        /// Whether this node refused; otherwise the other did.
        by_us: bool,
        /// The refusing side's message, which can name a third node.
        message: String,
    },
    /// An address could not be reached; sent when the reason has changed.
    Unreachable {
        address: NodeAddress,
        /// The reason, as text.
        reason: String,
    },
}

/// A connection that has exchanged hellos and may become *the* connection to its peer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) hello: &'a Hello,
    /// Whether this node dialled it.
    pub(super) dialed_by_us: bool,
}

/// The current connection to a peer.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConnectionInfo {
    pub(super) directory_nonce: u64,
    pub(super) incarnation: u64,
    /// See [`Hello::provisional`].
    pub(super) provisional: bool,
    pub(super) dialed_by_us: bool,
    /// False once the connection has ended, though it is still in the table.
    pub(super) alive: bool,
}

impl ConnectionInfo {
    /// Whether the connected node must be checked before the candidate is judged: a dead one keeps
    /// its connection for a while, and a live one must not lose it to a copy.
    pub(super) fn is_in_doubt(self, hello: &Hello) -> bool {
        self.alive
            && (self.directory_nonce != hello.directory_nonce
                || (self.incarnation != hello.incarnation
                    && hello.provisional
                    && !self.provisional))
    }
}

/// Whether a hello may arrive over this connection at all.
pub(super) fn check_hello(
    ours: &Hello,
    theirs: &Hello,
    certificate: Option<&NodeName>,
) -> Result<(), Refusal> {
    if certificate != Some(&theirs.name) {
        return Err(Refusal::CertificateName);
    }
    if ours.common_version(theirs).is_none() {
        return Err(Refusal::Version);
    }
    if theirs.name != ours.name {
        return match theirs.switches == ours.switches {
            true => Ok(()),
            false => Err(Refusal::OtherSwitches),
        };
    }
    let is_later = theirs.provisional
        && (!ours.provisional || theirs.incarnation < ours.incarnation)
        && theirs.directory_nonce == ours.directory_nonce;
    Err(match theirs.is_same_run(ours) {
        true => Refusal::Itself,
        false if is_later => Refusal::Copied,
        // Which of two runs of one directory is the copy, if neither is this node's, is known by
        // its peers.
        false => Refusal::NameInUse,
    })
}

/// Whether a candidate may replace the current connection, if there is one. `newest` is the newest
/// run of the candidate's directory that has been part of a quorum, as far as this node knows.
pub(super) fn admit(
    ours: &NodeName,
    info: Option<ConnectionInfo>,
    newest: Option<u64>,
    candidate: Candidate<'_>,
) -> Result<(), Refusal> {
    let theirs = candidate.hello;
    if newest.is_some_and(|newest| !theirs.follows(newest)) {
        return Err(Refusal::Outdated);
    }
    let Some(info) = info.filter(|info| info.alive) else { return Ok(()) };
    if theirs.directory_nonce != info.directory_nonce {
        // A wiped node is accepted once its former connection has timed out; until then it cannot
        // be distinguished from a second node of the same name.
        return Err(Refusal::NameInUse);
    }
    match (info.provisional, theirs.provisional) {
        _ if theirs.incarnation == info.incarnation => {}
        (true, false) => return Ok(()),
        (false, true) => return Err(Refusal::Copied),
        // Of two that have just started from one directory, every peer keeps the same.
        (true, true) if theirs.incarnation < info.incarnation => return Err(Refusal::Copied),
        (false, false) if theirs.incarnation < info.incarnation => {
            return Err(Refusal::Outdated);
        }
        _ => return Ok(()),
    }
    let stays = if candidate.dialed_by_us == info.dialed_by_us {
        // The same side dialled twice. If it was this node, its first connection is alive and the
        // second is needless; if it was the peer, it has abandoned the first.
        candidate.dialed_by_us
    } else {
        let dialed_by_lower = (*ours < theirs.name) == candidate.dialed_by_us;
        !dialed_by_lower
    };
    if stays { Err(Refusal::Duplicate) } else { Ok(()) }
}

/// The refusal as this node may send it. A node that has not been part of a quorum since it started
/// may itself run from an older state, as after a restore: its refusals stop no other node.
pub(super) fn weighed(refusal: Refusal, ours: &Hello) -> Refusal {
    match refusal {
        Refusal::Outdated if ours.provisional => Refusal::Unconfirmed,
        refusal => refusal,
    }
}

/// The close code for a connection that is replaced by another.
pub(super) fn close_code(former: ConnectionInfo, successor: &Hello) -> Refusal {
    let is_same_run = former.directory_nonce == successor.directory_nonce
        && former.incarnation == successor.incarnation;
    match (former.provisional, successor.provisional) {
        _ if is_same_run => Refusal::Superseded,
        (true, true) => Refusal::Copied,
        // One of the two may be dead, and its last hello have arrived late: the other tries again,
        // and then the connected one is checked.
        (true, false) | (false, true) => Refusal::Superseded,
        (false, false) => Refusal::Outdated,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> NodeName {
        NodeName::parse(text).unwrap()
    }

    fn info(dialed_by_us: bool) -> ConnectionInfo {
        let provisional = false;
        ConnectionInfo {
            directory_nonce: 1,
            incarnation: 5,
            provisional,
            dialed_by_us,
            alive: true,
        }
    }

    fn admitted(
        ours: &str,
        info: Option<ConnectionInfo>,
        theirs: (&str, u64, u64),
        dialed_by_us: bool,
    ) -> Result<(), Refusal> {
        let hello = Hello::new(name(theirs.0), theirs.1, theirs.2);
        admit(&name(ours), info, None, Candidate { hello: &hello, dialed_by_us })
    }

    #[test]
    fn both_sides_keep_the_connection_that_the_lower_name_dialled() {
        // n1 sees n2: n1's own dial (true) wins over n2's (false), whichever was first.
        let n2 = ("n2", 1, 5);
        assert_eq!(admitted("n1", Some(info(false)), n2, true), Ok(()));
        assert_eq!(admitted("n1", Some(info(true)), n2, false), Err(Refusal::Duplicate));
        // n2 sees n1: n1's dial arrives (false) and wins over its own (true).
        let n1 = ("n1", 1, 5);
        assert_eq!(admitted("n2", Some(info(true)), n1, false), Ok(()));
        assert_eq!(admitted("n2", Some(info(false)), n1, true), Err(Refusal::Duplicate));
    }

    #[test]
    fn a_second_dial_of_the_same_side_replaces_only_what_that_side_abandoned() {
        let n2 = ("n2", 1, 5);
        assert_eq!(admitted("n1", Some(info(false)), n2, false), Ok(()));
        assert_eq!(admitted("n1", Some(info(true)), n2, true), Err(Refusal::Duplicate));
    }

    #[test]
    fn a_restarted_node_is_accepted_at_once_and_another_of_its_name_is_not() {
        for by_us in [false, true] {
            for current in [false, true] {
                let current = Some(info(current));
                assert_eq!(admitted("n1", current, ("n2", 1, 6), by_us), Ok(()));
                assert_eq!(admitted("n1", current, ("n2", 1, 4), by_us), Err(Refusal::Outdated));
                assert_eq!(admitted("n1", current, ("n2", 2, 9), by_us), Err(Refusal::NameInUse));
            }
            let dead = Some(ConnectionInfo { alive: false, ..info(true) });
            assert_eq!(admitted("n1", dead, ("n2", 2, 1), by_us), Ok(()));
            assert_eq!(admitted("n1", None, ("n2", 1, 5), by_us), Ok(()));
        }
    }

    #[test]
    fn of_two_runs_of_one_directory_the_one_with_a_quorum_stays() {
        // The current connection and the candidate, both as (incarnation, provisional); the
        // verdict, and the close code of the current one if it is replaced.
        let cases = [
            ((5, false), (6, true), Err(Refusal::Copied), None),
            ((5, true), (6, false), Ok(()), Some(Refusal::Superseded)),
            ((6, true), (5, false), Ok(()), Some(Refusal::Superseded)),
            ((5, true), (6, true), Ok(()), Some(Refusal::Copied)),
            ((6, true), (5, true), Err(Refusal::Copied), None),
            ((5, false), (6, false), Ok(()), Some(Refusal::Outdated)),
            ((6, false), (5, false), Err(Refusal::Outdated), None),
        ];
        for (current, next, verdict, close) in cases {
            let current =
                ConnectionInfo { incarnation: current.0, provisional: current.1, ..info(true) };
            let hello = Hello { provisional: next.1, ..Hello::new(name("n2"), 1, next.0) };
            let candidate = Candidate { hello: &hello, dialed_by_us: false };
            let found = admit(&name("n1"), Some(current), None, candidate);
            assert_eq!(found, verdict, "{current:?} {candidate:?}");
            if let Some(close) = close {
                assert_eq!(close_code(current, &hello), close, "{current:?} {candidate:?}");
            }
            // A node that has died without closing its connection is checked, and found dead,
            // before the verdict.
            let is_asked = next.1 && !current.provisional;
            assert_eq!(current.is_in_doubt(&hello), is_asked, "{current:?} {candidate:?}");
            let dead = ConnectionInfo { alive: false, ..current };
            assert_eq!(admit(&name("n1"), Some(dead), None, candidate), Ok(()));
        }
    }

    #[test]
    fn a_directory_that_has_not_seen_its_newest_run_is_outdated() {
        let admitted = |earlier: &[u64], newest| {
            let hello = Hello { earlier: earlier.to_vec(), ..Hello::new(name("n2"), 1, 50) };
            let candidate = Candidate { hello: &hello, dialed_by_us: true };
            admit(&name("n1"), None, newest, candidate)
        };
        assert_eq!(admitted(&[20, 40], Some(40)), Ok(()));
        assert_eq!(admitted(&[20, 40], None), Ok(()));
        assert_eq!(admitted(&[20, 40], Some(41)), Err(Refusal::Outdated));
        assert_eq!(admitted(&[20, 40], Some(30)), Err(Refusal::Outdated));
        assert_eq!(admitted(&[20, 40], Some(51)), Err(Refusal::Outdated));
    }

    #[test]
    fn hellos_are_checked_against_certificate_version_and_ourselves() {
        let ours = Hello::new(name("n1"), 1, 1);
        let hello = |text, nonce, incarnation| Hello::new(name(text), nonce, incarnation);
        let check = |theirs: &Hello, certificate: &str| {
            check_hello(&ours, theirs, NodeName::parse(certificate).ok().as_ref())
        };
        assert_eq!(check(&hello("n2", 2, 1), "n2"), Ok(()));
        assert_eq!(check(&hello("n2", 2, 1), "n3"), Err(Refusal::CertificateName));
        assert_eq!(check(&hello("n2", 2, 1), ""), Err(Refusal::CertificateName));
        assert_eq!(check(&hello("n1", 1, 1), "n1"), Err(Refusal::Itself));
        assert_eq!(check(&hello("n1", 1, 2), "n1"), Err(Refusal::NameInUse));
        assert_eq!(check(&hello("n1", 2, 1), "n1"), Err(Refusal::NameInUse));
        let copy = Hello { provisional: true, ..hello("n1", 1, 2) };
        assert_eq!(check(&copy, "n1"), Err(Refusal::Copied));
        let other = Hello { provisional: true, ..hello("n1", 2, 2) };
        assert_eq!(check(&other, "n1"), Err(Refusal::NameInUse));
        let newer = Hello { version_min: 90, version_max: 91, ..hello("n2", 2, 1) };
        assert_eq!(check(&newer, "n2"), Err(Refusal::Version));
    }
}
