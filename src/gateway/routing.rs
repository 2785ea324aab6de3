//! Which of several handlers gets a request.
//!
//! The replicated state names the handlers of a path. If there are several, this decides: one on this node before those
//! on others, and among equals always the same one for the same sender, so that a handler may remember what it was asked.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use quorate_domain::id::{NodeId, SessionId};
use quorate_runtime::entropy::HashMap;

/// Choices that are remembered; past it all are forgotten, and most are made again as they were.
const CHOICES_MAX: usize = 65_536;

/// Counters of turns; paths that share one are spread all the same, but not evenly.
const TURNS: usize = 64;

/// A session that can answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Candidate {
    /// Which session.
    pub(crate) session: SessionId,
    /// The node that serves it.
    pub(crate) host: NodeId,
}

/// Chooses handlers for the clients of one node.
#[derive(Debug)]
pub(crate) struct Router {
    node: NodeId,
    /// The handler of each sender at each path where handlers are registered.
    choices: Mutex<HashMap<(SessionId, Arc<str>), SessionId>>,
    /// For requests that are spread, by a digest of the path.
    turns: [AtomicUsize; TURNS],
}

impl Router {
    /// For the node `node`.
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            node,
            choices: Mutex::default(),
            turns: std::array::from_fn(|_| AtomicUsize::new(0)),
        }
    }

    /// Chooses one of the handlers at `path`; none if there is none. `spread`: each request goes to the next one.
    /// `is_first`: these are all handlers, and the sender is to keep the one that it gets.
    pub(crate) fn choose(
        &self,
        sender: SessionId,
        path: &Arc<str>,
        spread: bool,
        is_first: bool,
        mut candidates: Vec<Candidate>,
    ) -> Option<SessionId> {
        if candidates.iter().any(|candidate| candidate.host == self.node) {
            candidates.retain(|candidate| candidate.host == self.node);
        }
        let sessions = || candidates.iter().map(|candidate| candidate.session);
        if candidates.is_empty() {
            return None;
        }
        if spread {
            let place = path
                .bytes()
                .fold(0, |sum: usize, byte| sum.wrapping_mul(31).wrapping_add(usize::from(byte)));
            let turn = self.turns.get(place % TURNS)?.fetch_add(1, Ordering::Relaxed);
            return sessions().nth(turn % candidates.len());
        }
        let mut choices = self.choices.lock();
        let key = (sender, Arc::clone(path));
        if let Some(known) = choices.get(&key).filter(|known| sessions().any(|one| one == **known))
        {
            return Some(*known);
        }
        let chosen = sessions().max_by_key(|handler| weight(sender, *handler))?;
        if is_first {
            if choices.len() >= CHOICES_MAX {
                choices.clear();
            }
            choices.insert(key, chosen);
        }
        Some(chosen)
    }
}

/// A number that is as good as random for each pair (splitmix64): every node and every run prefers the same handler.
fn weight(sender: SessionId, handler: SessionId) -> u64 {
    let mut mixed = sender.0 ^ handler.0.rotate_left(32);
    mixed = mixed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const HERE: NodeId = NodeId(1);

    fn handlers(hosts: &[(u64, u64)]) -> Vec<Candidate> {
        let one = |(session, host): &(u64, u64)| Candidate {
            session: SessionId(*session),
            host: NodeId(*host),
        };
        hosts.iter().map(one).collect()
    }

    #[test]
    fn a_handler_of_this_node_comes_first() {
        let (router, path) = (Router::new(HERE), Arc::from("a"));
        let all = [(10, 2), (11, 1), (12, 3)];
        for sender in 0..32 {
            for spread in [false, true] {
                let chosen = router.choose(SessionId(sender), &path, spread, true, handlers(&all));
                assert_eq!(chosen, Some(SessionId(11)));
            }
        }
        assert_eq!(router.choose(SessionId(1), &path, false, true, Vec::new()), None);
    }

    #[test]
    fn a_sender_keeps_its_handler_and_senders_are_spread() {
        let (router, path) = (Router::new(HERE), Arc::from("a"));
        let choose = |sender, all: &[(u64, u64)]| {
            router.choose(SessionId(sender), &path, false, true, handlers(all)).unwrap()
        };
        let two = [(10, 2), (11, 3)];
        let before: Vec<_> = (100..300).map(|sender| choose(sender, &two)).collect();
        let first = before.iter().filter(|chosen| chosen.0 == 10).count();
        assert!((60..140).contains(&first), "{first} of 200");
        // One that comes later takes no sender away, even from a handler that was alone.
        let alone = router.choose(SessionId(99), &path, false, true, handlers(&[(10, 2)]));
        assert_eq!(Some(choose(99, &two)), alone);
        let three = [(9, 2), (10, 2), (11, 3)];
        let after: Vec<_> = (100..300).map(|sender| choose(sender, &three)).collect();
        assert_eq!(before, after);
        // Only the senders of one that has gone get another.
        for (sender, chosen) in (100..300).zip(&before) {
            let now = choose(sender, &[(9, 2), (10, 2)]);
            assert!(chosen.0 == 11 || now == *chosen);
        }
    }

    #[test]
    fn each_request_can_go_to_the_next() {
        let (router, path) = (Router::new(HERE), Arc::from("a"));
        let mut counts: BTreeMap<SessionId, u32> = BTreeMap::new();
        for _ in 0..30 {
            let all = handlers(&[(10, 2), (11, 3), (12, 3)]);
            let chosen = router.choose(SessionId(1), &path, true, true, all).unwrap();
            *counts.entry(chosen).or_default() += 1;
        }
        assert!(counts.values().eq(&[10, 10, 10]), "{counts:?}");
    }

    #[test]
    fn choices_are_bounded() {
        let (router, path) = (Router::new(HERE), Arc::from("a"));
        for sender in 0..CHOICES_MAX as u64 + 10 {
            router.choose(SessionId(sender), &path, false, true, handlers(&[(10, 2), (11, 3)]));
        }
        assert!(router.choices.lock().len() <= CHOICES_MAX);
    }
}
