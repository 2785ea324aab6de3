//! A seeded search for expensive commands, shared by the benchmark `slowest_command` and the tests of `language`.
//!
//! A kind makes a command for a large state from a few numbers, its genes. The search draws genes at random, and then
//! changes one at a time as long as that raises the cost. The caller says what the cost is.

#[path = "commands.rs"]
pub(crate) mod commands;
#[path = "messaging.rs"]
pub(crate) mod messaging;
#[path = "states.rs"]
pub(crate) mod states;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::domain;

/// The choices that make a command.
pub(crate) type Genes = [u8; 8];

/// A sequence of numbers that follows from a seed.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0 = xxh3_64_with_seed(b"next", self.0);
        (self.0 % bound as u64) as usize
    }

    fn gene(&mut self) -> u8 {
        // The limits are the most interesting sizes.
        if self.below(4) == 0 { u8::MAX } else { self.below(256) as u8 }
    }
}

/// The genes of the highest cost that `trials` evaluations find. The first half of them are independent.
pub(crate) fn climb(seed: u64, trials: usize, mut cost: impl FnMut(Genes) -> u64) -> Genes {
    let mut random = Random(seed);
    let mut best = (Genes::default(), 0);
    for trial in 0..trials {
        let mut genes = best.0;
        match trial < trials.div_ceil(2) {
            true => genes.fill_with(|| random.gene()),
            false => {
                for _ in 0..=random.below(2) {
                    genes[random.below(genes.len())] = random.gene();
                }
            }
        }
        let cost = cost(genes);
        if cost >= best.1 {
            best = (genes, cost);
        }
    }
    best.0
}
