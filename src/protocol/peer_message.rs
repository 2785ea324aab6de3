//! Hello messages between peers. The payloads of other lanes are opaque here and belong to
//! `replication`.
//!
//! The dialling node opens a bidirectional stream and writes the lane byte [`CONTROL_LANE`] and a hello.
//! The other node answers with its own hello on the same stream, or closes the connection with a code.
//! Each node sends another hello when its own changes. Every other stream begins with a lane byte as
//! well, followed by frames. A hello is CBOR with numbered fields; unknown fields are skipped.

use bytes::Bytes;
use minicbor::{Decode, Encode};

use super::DecodeError;
use super::codec::cbor::{self, blob};
use quorate_model::id::{ClusterId, NodeId};
use quorate_model::node::address::{NodeAddress, WebAddress};
use quorate_model::node::name::NodeName;

/// The oldest and the newest supported version of the peer protocol. Two nodes use the newest that both support.
///
/// The oldest is the newest of the last release, so that a cluster can be upgraded node by node. What a later version adds is
/// sent only to peers that support it, see [`Hello::common_version`].
pub const PEER_VERSIONS: (u16, u16) = (5, 6);
/// The first version in which a leader announces its flushes to its followers.
pub const ANNOUNCING_VERSION: u16 = 6;
/// The first byte of the stream that carries hellos.
pub const CONTROL_LANE: u8 = 0;
/// The kind of a hello's frame on the control lane.
pub const HELLO: u8 = 1;
/// Limit of the part of a hello that belongs to `replication`.
pub const EXTRA_BYTES_MAX: usize = 64 * 1024;
/// Limit of connections that a hello lists.
pub const LINKS_MAX: usize = 64;
/// Limit of earlier incarnations that a hello lists.
pub const EARLIER_MAX: usize = 64;
/// Limit of members whose log ends a hello lists.
pub const LOG_ENDS_MAX: usize = 64;
/// Kind and body of a hello's frame.
pub const HELLO_BYTES_MAX: usize = EXTRA_BYTES_MAX + 32 * 1024;

/// A node's description of itself. Only [`Hello::decode`] checks its limits.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts, each with its field number")]
pub struct Hello {
    /// The oldest version that it supports.
    #[n(0)]
    pub version_min: u16,
    /// The newest version that it supports.
    #[n(1)]
    pub version_max: u16,
    /// Its name, which its certificate must carry.
    #[n(2)]
    pub name: NodeName,
    /// Its cluster; `None` before the bootstrap.
    #[n(3)]
    pub cluster: Option<ClusterId>,
    /// Its id; `None` before it has one.
    #[n(4)]
    pub node: Option<NodeId>,
    /// Random number, drawn when its data directory was created: a wiped directory gets another one.
    #[n(5)]
    pub directory_nonce: u64,
    /// Rises with each start on this directory.
    #[n(6)]
    pub incarnation: u64,
    /// Rises with each change of the hello while the node runs. Hellos of one run can overtake each
    /// other on two connections; the one with the highest revision is the newest.
    #[n(11)]
    pub revision: u64,
    /// Where peers connect to it; filled in by the mesh.
    #[n(7)]
    pub peer_address: Option<NodeAddress>,
    /// Where clients connect to it.
    #[n(8)]
    pub client_address: Option<NodeAddress>,
    /// Its HTTP address.
    #[n(9)]
    pub http_address: Option<NodeAddress>,
    /// Data of `replication`: pledges, verified log ends.
    #[cbor(n(10), with = "blob")]
    pub extra: Bytes,
    /// The peers that it is connected to; `None` from a version that does not list them.
    #[n(12)]
    pub links: Option<Vec<PeerLink>>,
    /// Earlier incarnations of its directory, oldest first, as far as they are kept. A directory that
    /// does not list the newest known one is a copy or an older state. Empty from a version that does
    /// not list them.
    #[cbor(n(13), with = "or_default", has_nil)]
    pub earlier: Vec<u64>,
    /// This run has not been part of a quorum yet. Another run from a copy of the same directory that
    /// has been takes precedence.
    #[cbor(n(14), with = "or_default", has_nil)]
    pub provisional: bool,
    /// The number of the entry after the last one in its log, when this run opened the log or had
    /// recovered what was lost of it; `None` without a log.
    #[n(15)]
    pub log_next: Option<u64>,
    /// The term of that last entry; `None` from a version that does not send it.
    #[n(16)]
    pub log_term: Option<u64>,
    /// Lower bounds of the members' log ends, as this node knows them from leading. Empty if it has not
    /// led in this run.
    #[cbor(n(17), with = "or_default", has_nil)]
    pub log_ends: Vec<LogEnd>,
    /// The replicated branches, as text; `None` if everything is replicated. Equal for all members.
    #[n(18)]
    pub switches: Option<String>,
    /// Where browsers connect to it; `None` from a version that does not serve them.
    #[n(19)]
    pub web_address: Option<WebAddress>,
    /// The number of live voters that it needs to serve as a leader, if its settings ask for more than
    /// a majority.
    #[n(20)]
    pub quorum: Option<u64>,
    /// It leads, and fewer than its `quorum` are live: neither it nor the nodes that follow it serve.
    #[cbor(n(21), with = "or_default", has_nil)]
    pub lacks_voters: bool,
    /// The member from which it wants the log, in place of the leader.
    #[n(22)]
    pub upstream: Option<NodeName>,
    /// It gets the log from there now.
    #[cbor(n(23), with = "or_default", has_nil)]
    pub is_fed: bool,
    /// How far it is with changing to `switches`; `None` if it has stored them.
    #[n(24)]
    pub switches_change: Option<SwitchesChange>,
    /// The highest feature level that it accepts; `None` from the last release.
    #[n(25)]
    pub feature_level: Option<u8>,
    /// Its settings ask that it leads.
    #[cbor(n(26), with = "or_default", has_nil)]
    pub prefers_to_lead: bool,
}

/// The step of a member that was started with other replicated topics than before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum SwitchesChange {
    /// It does not know yet whether a topic would change sides.
    #[n(0)]
    Checking,
    /// It has found no such topic, and waits for the other members.
    #[n(1)]
    Agreed,
}

/// A committed entry that a member has flushed: every later run of its directory contains it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct LogEnd {
    /// The member's id.
    #[n(0)]
    pub node: NodeId,
    /// The run in which the member had flushed it, or a later one.
    #[n(1)]
    pub incarnation: u64,
    /// The entry's term.
    #[n(2)]
    pub term: u64,
    /// The entry's index.
    #[n(3)]
    pub index: u64,
}

/// A connection of a peer to another one.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct PeerLink {
    /// The node at its other end.
    #[n(0)]
    pub name: NodeName,
    /// The incarnation of that node.
    #[n(1)]
    pub incarnation: u64,
    /// The address of that node.
    #[n(2)]
    pub address: Option<NodeAddress>,
    /// The IP address and port at the other end of the connection, unless `address` is the same; `None` from a version
    /// that does not send it.
    #[n(3)]
    pub reached_at: Option<NodeAddress>,
}

impl Hello {
    /// A hello of this version with a name and nothing else.
    #[must_use]
    pub fn new(name: NodeName, directory_nonce: u64, incarnation: u64) -> Self {
        Self {
            version_min: PEER_VERSIONS.0,
            version_max: PEER_VERSIONS.1,
            name,
            cluster: None,
            node: None,
            directory_nonce,
            incarnation,
            revision: 0,
            peer_address: None,
            client_address: None,
            http_address: None,
            extra: Bytes::new(),
            links: None,
            earlier: Vec::new(),
            provisional: false,
            log_next: None,
            log_term: None,
            log_ends: Vec::new(),
            switches: None,
            web_address: None,
            quorum: None,
            lacks_voters: false,
            upstream: None,
            is_fed: false,
            switches_change: None,
            feature_level: None,
            prefers_to_lead: false,
        }
    }

    /// Whether it is from the same run of the same directory as `other`.
    #[must_use]
    pub fn is_same_run(&self, other: &Self) -> bool {
        self.directory_nonce == other.directory_nonce && self.incarnation == other.incarnation
    }

    /// Whether `incarnation` is this run of the directory or can be an earlier one.
    #[must_use]
    pub fn follows(&self, incarnation: u64) -> bool {
        match self.earlier.first() {
            // Incarnations older than the list cannot be distinguished.
            Some(oldest) => {
                incarnation == self.incarnation
                    || incarnation < *oldest
                    || self.earlier.contains(&incarnation)
            }
            None => incarnation <= self.incarnation,
        }
    }

    /// Whether it lists a connection to this run of that node. A version that lists none is assumed to
    /// be connected to the node that receives its hello.
    #[must_use]
    pub fn is_linked_to(&self, name: &NodeName, incarnation: u64) -> bool {
        self.links.as_ref().is_none_or(|links| {
            links.iter().any(|link| link.name == *name && link.incarnation == incarnation)
        })
    }

    /// The newest version that both support.
    #[must_use]
    pub fn common_version(&self, other: &Self) -> Option<u16> {
        let newest = self.version_max.min(other.version_max);
        (newest >= self.version_min.max(other.version_min)).then_some(newest)
    }

    /// Whether it is from the same run of the same node as `other`, and older.
    #[must_use]
    pub fn is_older_than(&self, other: &Self) -> bool {
        self.is_same_run(other) && self.revision < other.revision
    }

    /// The body of a hello's frame.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        cbor::encode(self)
    }

    /// Reads the body of a hello's frame.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are not a hello, or a field exceeds its limit.
    pub fn decode(body: &[u8]) -> Result<Self, DecodeError> {
        let hello: Self = cbor::take(body)?;
        let limits = [
            ("version_max", hello.version_min <= hello.version_max),
            ("extra", hello.extra.len() <= EXTRA_BYTES_MAX),
            ("links", hello.links.as_ref().is_none_or(|links| links.len() <= LINKS_MAX)),
            ("earlier", hello.earlier.len() <= EARLIER_MAX),
            ("log_ends", hello.log_ends.len() <= LOG_ENDS_MAX),
        ];
        match limits.into_iter().find(|(_, is_kept)| !is_kept) {
            Some((field, _)) => Err(DecodeError::Field { field }),
            None => Ok(hello),
        }
    }
}

/// A field that is left out while it has its default value. An absent field and CBOR null are read as that value.
mod or_default {
    use minicbor::encode::{Error as WriteError, Write};
    use minicbor::{Decode, Decoder, Encode, Encoder};

    pub(super) fn encode<Ctx, T: Encode<Ctx>, W: Write>(
        value: &T,
        encoder: &mut Encoder<W>,
        context: &mut Ctx,
    ) -> Result<(), WriteError<W::Error>> {
        value.encode(encoder, context)
    }

    pub(super) fn decode<'b, Ctx, T: Decode<'b, Ctx> + Default>(
        decoder: &mut Decoder<'b>,
        context: &mut Ctx,
    ) -> Result<T, minicbor::decode::Error> {
        Option::<T>::decode(decoder, context).map(Option::unwrap_or_default)
    }

    pub(super) fn nil<T: Default>() -> Option<T> {
        Some(T::default())
    }

    pub(super) fn is_nil<T: Default + PartialEq>(value: &T) -> bool {
        *value == T::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full() -> Hello {
        Hello {
            cluster: Some(ClusterId(0x0102)),
            node: Some(NodeId(0x8000_0000_0000_0003)),
            peer_address: Some(NodeAddress::parse("127.0.0.1:7401").unwrap()),
            client_address: Some(NodeAddress::parse("[::1]:7400").unwrap()),
            http_address: None,
            extra: Bytes::from_static(b"pledge"),
            revision: 5,
            version_min: 1,
            version_max: 1,
            ..Hello::new(NodeName::parse("n1").unwrap(), 77, 3)
        }
    }

    #[test]
    fn hellos_come_back_and_keep_their_bytes() {
        for hello in [full(), Hello::new(NodeName::parse("a").unwrap(), u64::MAX, 0)] {
            assert_eq!(Hello::decode(&hello.encode()).unwrap(), hello);
        }
        // Golden: the field numbers on the wire never change.
        let expected =
            b"\xab\x00\x01\x01\x01\x02\x62n1\x03\x19\x01\x02\x04\x1b\x80\0\0\0\0\0\0\x03\
            \x05\x18\x4d\x06\x03\x07\x6e127.0.0.1:7401\x08\x6a[::1]:7400\x0a\x46pledge\x0b\x05";
        assert_eq!(&full().encode()[..], &expected[..]);
        let later = Hello {
            links: Some(vec![PeerLink {
                name: NodeName::parse("n2").unwrap(),
                incarnation: 9,
                address: NodeAddress::parse("a:1").ok(),
                reached_at: None,
            }]),
            earlier: vec![1, 2],
            provisional: true,
            log_next: Some(7),
            ..full()
        };
        assert_eq!(Hello::decode(&later.encode()).unwrap(), later);
        let added = b"\x0c\x81\xa3\0\x62n2\x01\x09\x02\x63a:1\x0d\x82\x01\x02\x0e\xf5\x0f\x07";
        assert_eq!(later.encode()[0], 0xaf);
        assert_eq!(&later.encode()[1..], [&expected[1..], &added[..]].concat());
        let log_end = LogEnd { node: NodeId(3), incarnation: 9, term: 4, index: 6 };
        let newest = Hello { log_term: Some(4), log_ends: vec![log_end], ..later };
        assert_eq!(Hello::decode(&newest.encode()).unwrap(), newest);
        let ends = b"\x10\x04\x11\x81\xa4\0\x03\x01\x09\x02\x04\x03\x06";
        assert_eq!(newest.encode()[0], 0xb1);
        assert_eq!(&newest.encode()[1..], [&expected[1..], &added[..], &ends[..]].concat());
        let partial = Hello { switches: Some("no topics".to_owned()), ..full() };
        assert_eq!(Hello::decode(&partial.encode()).unwrap(), partial);
        assert_eq!(partial.encode()[1..], [&expected[1..], b"\x12\x69no topics"].concat());
        let agreed = Hello { switches_change: Some(SwitchesChange::Agreed), ..full() };
        assert_eq!(Hello::decode(&agreed.encode()).unwrap(), agreed);
        assert_eq!(agreed.encode()[1..], [&expected[1..], b"\x18\x18\x01"].concat());
        let web = Hello { web_address: WebAddress::parse("http://a:7").ok(), ..full() };
        assert_eq!(Hello::decode(&web.encode()).unwrap(), web);
        assert_eq!(web.encode()[1..], [&expected[1..], b"\x13\x6ahttp://a:7"].concat());
        let leader = Hello { quorum: Some(3), lacks_voters: true, ..full() };
        assert_eq!(Hello::decode(&leader.encode()).unwrap(), leader);
        assert_eq!(leader.encode()[1..], [&expected[1..], b"\x14\x03\x15\xf5"].concat());
    }

    #[test]
    fn released_versions_skip_the_address_at_which_a_peer_is_reached() {
        #[derive(Debug, PartialEq, Decode)]
        #[cbor(map)]
        struct ReleasedLink {
            #[n(0)]
            name: NodeName,
            #[n(1)]
            incarnation: u64,
            #[n(2)]
            address: Option<NodeAddress>,
        }
        let (name, address) = (NodeName::parse("n2").unwrap(), NodeAddress::parse("a:1").ok());
        let reached_at = NodeAddress::parse("10.0.0.2:1").ok();
        let link =
            PeerLink { name: name.clone(), incarnation: 9, address: address.clone(), reached_at };
        let bytes = cbor::encode(&link);
        assert_eq!(&bytes[..], b"\xa4\0\x62n2\x01\x09\x02\x63a:1\x03\x6a10.0.0.2:1");
        assert_eq!(cbor::take(&bytes), Ok(link));
        assert_eq!(cbor::take(&bytes), Ok(ReleasedLink { name, incarnation: 9, address }));
    }

    #[test]
    fn a_field_with_a_default_may_be_null_or_spelled_out() {
        let fields: [&[u8]; 4] = [b"\x0d\xf6", b"\x0e\xf6", b"\x11\x80", b"\x17\xf4"];
        for field in fields {
            let body = [&[0xac][..], &full().encode()[1..], field].concat();
            assert_eq!(Hello::decode(&body).unwrap(), full(), "{field:?}");
        }
    }

    #[test]
    fn a_run_follows_those_that_its_directory_has_seen() {
        let listed = Hello { incarnation: 50, earlier: vec![10, 20, 40], ..full() };
        for (known, expected) in
            [(50, true), (40, true), (10, true), (3, true), (30, false), (60, false)]
        {
            assert_eq!(listed.follows(known), expected, "{known}");
        }
        let unlisted = Hello { incarnation: 50, ..full() };
        assert!(unlisted.follows(50) && unlisted.follows(30) && !unlisted.follows(51));
    }

    #[test]
    fn cut_and_changed_hellos_never_panic_and_cut_ones_are_refused() {
        let whole = full().encode();
        for cut in 0..whole.len() {
            assert!(Hello::decode(&whole[..cut]).is_err(), "cut at {cut}");
        }
        for at in 0..whole.len() {
            for bit in 0..8 {
                let mut changed = whole.to_vec();
                changed[at] ^= 1 << bit;
                let _ = Hello::decode(&changed);
            }
        }
    }

    #[test]
    fn limits_are_kept() {
        let hello = Hello { extra: vec![0; EXTRA_BYTES_MAX].into(), ..full() };
        assert!(hello.encode().len() < HELLO_BYTES_MAX);
        assert_eq!(Hello::decode(&hello.encode()).unwrap(), hello);
        let hello = Hello { extra: vec![0; EXTRA_BYTES_MAX + 1].into(), ..full() };
        assert_eq!(Hello::decode(&hello.encode()), Err(DecodeError::Field { field: "extra" }));
        let hello = Hello { version_min: 3, version_max: 2, ..full() };
        assert!(Hello::decode(&hello.encode()).is_err());
        let name = NodeName::parse(&"n".repeat(63)).unwrap();
        let address = NodeAddress::parse(&format!("{}:7401", "a".repeat(250))).ok();
        let reached_at = NodeAddress::parse(&format!("[{}]:65535", ["ffff"; 8].join(":"))).ok();
        let link = PeerLink { name, incarnation: u64::MAX, address, reached_at };
        let (incarnation, term, index) = (u64::MAX, u64::MAX, u64::MAX);
        let log_end = LogEnd { node: NodeId(u64::MAX), incarnation, term, index };
        let most = Hello {
            extra: vec![0; EXTRA_BYTES_MAX].into(),
            links: Some(vec![link.clone(); LINKS_MAX]),
            earlier: vec![u64::MAX; EARLIER_MAX],
            log_ends: vec![log_end; LOG_ENDS_MAX],
            web_address: WebAddress::parse(&format!("https://{}:7403", "a".repeat(250))).ok(),
            ..full()
        };
        assert!(most.encode().len() < HELLO_BYTES_MAX);
        assert_eq!(Hello::decode(&most.encode()).unwrap(), most);
        let hello = Hello { links: Some(vec![link; LINKS_MAX + 1]), ..full() };
        assert_eq!(Hello::decode(&hello.encode()), Err(DecodeError::Field { field: "links" }));
        let hello = Hello { earlier: vec![1; EARLIER_MAX + 1], ..full() };
        assert_eq!(Hello::decode(&hello.encode()), Err(DecodeError::Field { field: "earlier" }));
        let hello = Hello { log_ends: vec![log_end; LOG_ENDS_MAX + 1], ..full() };
        assert_eq!(Hello::decode(&hello.encode()), Err(DecodeError::Field { field: "log_ends" }));
    }

    #[test]
    fn only_hellos_of_one_run_are_older_or_newer() {
        let newer = full();
        let older = Hello { revision: 4, ..full() };
        assert!(older.is_older_than(&newer));
        assert!(!newer.is_older_than(&newer.clone()));
        assert!(!newer.is_older_than(&older));
        assert!(!Hello { incarnation: 4, ..older.clone() }.is_older_than(&newer));
        assert!(!Hello { directory_nonce: 78, ..older }.is_older_than(&newer));
    }

    #[test]
    fn the_newest_common_version_is_taken() {
        let speaks = |version_min, version_max| Hello { version_min, version_max, ..full() };
        assert_eq!(speaks(1, 3).common_version(&speaks(2, 5)), Some(3));
        assert_eq!(speaks(1, 1).common_version(&speaks(1, 1)), Some(1));
        assert_eq!(speaks(1, 2).common_version(&speaks(3, 4)), None);
    }
}
