//! Progress of a node in the bootstrap, as it is stored and published.
//!
//! ```text
//! phase     = version u8 · phase u8: 0 empty | 1 proposing · roster
//!             | 2 pledged · proposer name · roster | 3 formed · begun u8 · roster
//! roster    = cluster u64 · lineage u64 · changed u64 · members u8
//!             · { name · node u64 · nonce u64 · role u8 }*
//! name      = length u8 · text
//! ```
//!
//! Version 1 has neither `changed` nor roles.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::cluster::{Roster, RosterEntry};
use crate::consensus::raft_codec::{CodecError, need, take_flag};
use quorate_domain::id::{ClusterId, Lineage, NodeId};
use quorate_domain::limits::MEMBERS_MAX;
use quorate_domain::node::members::MemberRole;
use quorate_domain::node::name::NodeName;

const VERSION: u8 = 2;
const WITHOUT_ROLES: u8 = 1;

/// Progress of a node in the bootstrap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BootstrapPhase {
    /// It belongs to no cluster.
    Empty,
    /// It requests pledges.
    Proposing(Roster),
    /// It has pledged itself to one proposal and accepts no other.
    Pledged {
        /// To whom.
        proposer: NodeName,
        /// For what.
        proposal: Roster,
    },
    /// The cluster is formed.
    Formed {
        /// Its members, as far as this node knows.
        roster: Roster,
        /// This node's log has its first entry: from now on an empty log is a lost one.
        begun: bool,
    },
}

impl BootstrapPhase {
    pub(crate) fn put(&self, buffer: &mut BytesMut) {
        buffer.put_u8(VERSION);
        match self {
            Self::Empty => buffer.put_u8(0),
            Self::Proposing(proposal) => {
                buffer.put_u8(1);
                put_roster(buffer, proposal);
            }
            Self::Pledged { proposer, proposal } => {
                buffer.put_u8(2);
                put_name(buffer, proposer);
                put_roster(buffer, proposal);
            }
            Self::Formed { roster, begun } => {
                buffer.put_u8(3);
                buffer.put_u8(u8::from(*begun));
                put_roster(buffer, roster);
            }
        }
    }

    pub(crate) fn take(buffer: &mut Bytes) -> Result<Self, CodecError> {
        need(buffer, 2, "bootstrap phase")?;
        let version = buffer.get_u8();
        if !(WITHOUT_ROLES..=VERSION).contains(&version) {
            let value = u64::from(version);
            return Err(CodecError::Illegal { what: "bootstrap phase version", value });
        }
        match buffer.get_u8() {
            0 => Ok(Self::Empty),
            1 => Ok(Self::Proposing(take_roster(buffer, version)?)),
            2 => {
                let proposer = take_name(buffer)?;
                Ok(Self::Pledged { proposer, proposal: take_roster(buffer, version)? })
            }
            3 => {
                let begun = take_flag(buffer, "begun flag")?;
                Ok(Self::Formed { begun, roster: take_roster(buffer, version)? })
            }
            phase => Err(CodecError::Illegal { what: "phase", value: u64::from(phase) }),
        }
    }

    /// Encodes the phase.
    pub(crate) fn encode(&self) -> Bytes {
        let mut buffer = BytesMut::with_capacity(64);
        self.put(&mut buffer);
        buffer.freeze()
    }
}

fn put_roster(buffer: &mut BytesMut, roster: &Roster) {
    buffer.put_u64_le(roster.cluster.0);
    buffer.put_u64_le(roster.lineage.0);
    buffer.put_u64_le(roster.changed);
    buffer.put_u8(roster.members.len() as u8);
    for member in &roster.members {
        put_name(buffer, &member.name);
        buffer.put_u64_le(member.id.0);
        buffer.put_u64_le(member.nonce);
        buffer.put_u8(member.role as u8);
    }
}

fn take_roster(buffer: &mut Bytes, version: u8) -> Result<Roster, CodecError> {
    const WHAT: &str = "roster";
    let has_roles = version > WITHOUT_ROLES;
    need(buffer, if has_roles { 25 } else { 17 }, WHAT)?;
    let cluster = ClusterId(buffer.get_u64_le());
    let lineage = Lineage(buffer.get_u64_le());
    let changed = if has_roles { buffer.get_u64_le() } else { 0 };
    let count = usize::from(buffer.get_u8());
    if count > MEMBERS_MAX {
        return Err(CodecError::Illegal { what: "count of members", value: count as u64 });
    }
    let mut members = Vec::with_capacity(count);
    for _ in 0..count {
        let name = take_name(buffer)?;
        need(buffer, if has_roles { 17 } else { 16 }, WHAT)?;
        let (id, nonce) = (NodeId(buffer.get_u64_le()), buffer.get_u64_le());
        let code = if has_roles { buffer.get_u8() } else { MemberRole::Voter as u8 };
        let illegal = CodecError::Illegal { what: "role of a member", value: u64::from(code) };
        let role = MemberRole::from_code(code).ok_or(illegal)?;
        members.push(RosterEntry { id, name, nonce, role });
    }
    Ok(Roster { cluster, lineage, changed, members })
}

fn put_name(buffer: &mut BytesMut, name: &NodeName) {
    buffer.put_u8(name.as_str().len() as u8);
    buffer.put_slice(name.as_str().as_bytes());
}

fn take_name(buffer: &mut Bytes) -> Result<NodeName, CodecError> {
    need(buffer, 1, "name")?;
    let length = usize::from(buffer.get_u8());
    need(buffer, length, "name")?;
    let text = buffer.split_to(length);
    let illegal = CodecError::Illegal { what: "name", value: length as u64 };
    let text = std::str::from_utf8(&text).map_err(|_| illegal)?;
    NodeName::parse(text).map_err(|_| illegal)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> NodeName {
        NodeName::parse(text).unwrap()
    }

    #[test]
    fn phases_come_back_and_keep_their_bytes() {
        let role = MemberRole::Replica;
        let member = RosterEntry { id: NodeId(3), name: name("n1"), nonce: 4, role };
        let roster =
            |members| Roster { cluster: ClusterId(1), lineage: Lineage(2), changed: 5, members };
        let proposal = roster(vec![member.clone()]);
        let standings = [
            BootstrapPhase::Empty,
            BootstrapPhase::Proposing(proposal.clone()),
            BootstrapPhase::Pledged { proposer: name("n1"), proposal: proposal.clone() },
            BootstrapPhase::Formed { roster: proposal, begun: true },
        ];
        for phase in standings {
            let bytes = phase.encode();
            assert_eq!(BootstrapPhase::take(&mut bytes.clone()), Ok(phase));
            for cut in 0..bytes.len() {
                assert!(BootstrapPhase::take(&mut bytes.slice(..cut)).is_err());
            }
        }
        let empty = BootstrapPhase::Formed { roster: roster(vec![]), begun: false };
        let hex: String = empty.encode().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "02030001000000000000000200000000000000050000000000000000");
        // As an earlier version has stored it.
        let mut former = Bytes::from_static(
            b"\x01\x03\x01\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01\x02n1\x03\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0",
        );
        let founder = RosterEntry { role: MemberRole::Voter, ..member };
        let roster = Roster { changed: 0, ..roster(vec![founder]) };
        assert_eq!(
            BootstrapPhase::take(&mut former),
            Ok(BootstrapPhase::Formed { roster, begun: true })
        );
    }
}
