//! The rounds: which nodes stop, how, and in which order they start again.

use std::collections::BTreeMap;

use rand::SeedableRng as _;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom as _;

/// Rounds of a run whose matrix is larger.
const ROUNDS_DEFAULT_MAX: usize = 40;

/// How the nodes of a round stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(super) enum Stop {
    /// Send SIGKILL to the chosen nodes at the same time.
    Kill,
    /// Send SIGTERM to the chosen nodes at the same time, while the other nodes keep running.
    Terminate,
    /// Send SIGTERM to every node, waiting for each to exit before the next.
    Shutdown,
}

/// One round.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Round {
    /// How its nodes stop.
    pub(super) stop: Stop,
    /// Its nodes, in the order of their starts.
    pub(super) starts: Vec<usize>,
}

/// The rounds of a run: the first `count` of the seed's sequence. Without a count each round of the matrix
/// once, but at most [`ROUNDS_DEFAULT_MAX`].
///
/// The sequence is the matrix in a random order, then again in another one. Rounds with few nodes and with
/// many take turns, so that a short run has both: most of a large matrix stops nearly every node.
pub(super) fn rounds(
    nodes: usize,
    only: Option<Stop>,
    count: Option<usize>,
    seed: u64,
) -> Vec<Round> {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
    let mut matrix = matrix(nodes);
    matrix.retain(|round| only.is_none_or(|stop| stop == round.stop));
    let count = count.unwrap_or_else(|| matrix.len().min(ROUNDS_DEFAULT_MAX));
    let mut rounds = Vec::new();
    while rounds.len() < count {
        let mut shuffled = matrix.clone();
        shuffled.shuffle(&mut random);
        let mut places: BTreeMap<usize, usize> = BTreeMap::new();
        let placed = shuffled.into_iter().map(|round| {
            let place = places.entry(round.starts.len()).or_default();
            *place += 1;
            (*place, round)
        });
        let mut placed: Vec<(usize, Round)> = placed.collect();
        placed.sort_by_key(|(place, _)| *place);
        rounds.extend(placed.into_iter().map(|(_, round)| round));
    }
    rounds.truncate(count);
    rounds
}

/// Every non-empty set of nodes, killed and stopped gracefully, in every order of their starts.
fn matrix(nodes: usize) -> Vec<Round> {
    let both_ways = |starts: Vec<usize>| {
        let graceful = if starts.len() == nodes { Stop::Shutdown } else { Stop::Terminate };
        [Stop::Kill, graceful].map(|stop| Round { stop, starts: starts.clone() })
    };
    orders(nodes).into_iter().flat_map(both_ways).collect()
}

/// Every order of every non-empty set of nodes.
fn orders(nodes: usize) -> Vec<Vec<usize>> {
    let mut all = Vec::new();
    let mut longest = vec![Vec::new()];
    for _ in 0..nodes {
        let longer = longest.iter().flat_map(|order: &Vec<usize>| {
            let others = (0..nodes).filter(|node| !order.contains(node));
            others.map(|node| [order.as_slice(), &[node]].concat())
        });
        longest = longer.collect();
        all.extend_from_slice(&longest);
    }
    all
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn three_nodes_have_thirty_rounds_in_the_order_of_the_seed() {
        let all = rounds(3, None, None, 7);
        assert_eq!(all.len(), 30);
        assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), 30);
        let with = |stop| all.iter().filter(|round| round.stop == stop).count();
        assert_eq!([Stop::Kill, Stop::Terminate, Stop::Shutdown].map(with), [15, 9, 6]);
        assert_eq!(rounds(3, None, None, 7), all);
        assert_ne!(rounds(3, None, None, 8), all);
        assert_eq!(rounds(3, None, Some(4), 7), all[..4]);
        assert_eq!(rounds(3, None, Some(70), 7).len(), 70);
        let kills = rounds(3, Some(Stop::Kill), Some(300), 7);
        assert!(kills.len() == 300 && kills.iter().all(|round| round.stop == Stop::Kill));
    }

    #[test]
    fn five_nodes_have_forty_rounds_with_few_nodes_and_with_many() {
        let all = rounds(5, None, None, 7);
        assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), 40);
        for nodes in 1..=5 {
            assert_eq!(all.iter().filter(|round| round.starts.len() == nodes).count(), 8);
        }
    }
}
