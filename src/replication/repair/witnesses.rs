//! Asks the other members for their state hash after an entry: which state is correct if this
//! node's is not.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;

use crate::cluster::Peers;
use crate::cluster::list;
use crate::members::peer_rpc;
use quorate_domain::id::NodeId;

/// Attempts to get a member's hash: it may not have applied the entry yet.
const TRIES: u32 = 5;
/// Pause between two attempts.
const RETRY: Duration = Duration::from_millis(100);
/// Time limit of one request.
const ASK_PATIENCE: Duration = Duration::from_millis(500);

/// A state that more than half of all voters hold, this node not counted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Majority {
    pub(crate) hash: u64,
    /// The members that hold it.
    pub(crate) members: Vec<u64>,
}

/// Why it is not known which state is correct.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NoMajority {
    /// These members have not answered.
    #[error("a majority has to say which state is correct, no answer from: {members}")]
    Silent {
        /// Their names.
        members: String,
    },
    /// All others have answered.
    #[error("no majority of the members agrees on the state")]
    Undecided,
}

/// Asks all other members for their state hash after `entry`, repeatedly if need be.
pub(crate) async fn majority_after(peers: &Peers, entry: u64) -> Result<Majority, NoMajority> {
    let roster = peers.roster();
    let voters = roster.voters().count();
    let mut silent: Vec<u64> =
        roster.voters().map(|voter| voter.id.0).filter(|id| *id != peers.own().0).collect();
    let mut hashes = BTreeMap::new();
    for round in 1..=TRIES {
        let asked: Vec<_> = silent.iter().map(|id| hash_of(peers, *id, entry)).collect();
        hashes.extend(join_all(asked).await.into_iter().flatten());
        silent.retain(|id| !hashes.contains_key(id));
        if let Some(majority) = majority_of(&hashes, voters) {
            return Ok(majority);
        }
        if silent.is_empty() {
            return Err(NoMajority::Undecided);
        }
        if round < TRIES {
            tokio::time::sleep(RETRY).await;
        }
    }
    let name =
        |id: &u64| roster.name(NodeId(*id)).map_or_else(|| id.to_string(), ToString::to_string);
    Err(NoMajority::Silent { members: list(silent.iter().map(name)) })
}

/// A member and its hash, if it returns one.
async fn hash_of(peers: &Peers, member: u64, entry: u64) -> Option<(u64, u64)> {
    let hash = peer_rpc::hash_at(peers, member, entry, ASK_PATIENCE).await;
    hash.ok().map(|hash| (member, hash))
}

/// What more than half of `voters` hold; `hashes` are the known ones, by member.
fn majority_of(hashes: &BTreeMap<u64, u64>, voters: usize) -> Option<Majority> {
    let holding = |hash: u64| -> Vec<u64> {
        hashes.iter().filter(|(_, held)| **held == hash).map(|(member, _)| *member).collect()
    };
    let states = hashes.values().map(|hash| Majority { hash: *hash, members: holding(*hash) });
    states.into_iter().find(|state| state.members.len() > voters / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_more_than_half_of_all_voters_make_a_state_right() {
        for (held, voters, expected) in [
            (&[][..], 3, None),
            (&[7], 3, None),
            (&[7, 8], 3, None),
            (&[7, 7], 3, Some((7, vec![0, 1]))),
            (&[7, 7], 5, None),
            (&[7, 8, 7, 7], 5, Some((7, vec![0, 2, 3]))),
            (&[7], 2, None),
        ] {
            let hashes = (0..).zip(held.iter().copied()).collect();
            let majority = majority_of(&hashes, voters).map(|state| (state.hash, state.members));
            assert_eq!(majority, expected, "{held:?} of {voters}");
        }
    }
}
