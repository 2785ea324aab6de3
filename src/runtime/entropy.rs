//! The only source of randomness.
//!
//! A seam like [`crate::clock`]: identifiers, secrets and jitter are drawn here from the operating
//! system. In a simulated run they are drawn from that run's seed instead, so that the same seed repeats
//! the run. A seed applies to one thread, on which the whole simulated world runs.

use std::cell::Cell;
use std::hash::{BuildHasher, DefaultHasher, Hasher};

use ring::rand::{SecureRandom as _, SystemRandom};

thread_local! {
    /// State of a simulated run's random sequence; `None`: the operating system is asked.
    #[cfg(feature = "simulation")]
    static SEQUENCE: Cell<Option<u64>> = const { Cell::new(None) };
    /// The key of this thread's hash maps, once one was created.
    static HASH_KEY: Cell<Option<u64>> = const { Cell::new(None) };
}

/// The operating system provides no random bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the operating system provides no random bytes")]
pub struct NoRandomness;

/// Fills `bytes` with random ones.
///
/// # Errors
/// [`NoRandomness`].
pub fn fill(bytes: &mut [u8]) -> Result<(), NoRandomness> {
    #[cfg(feature = "simulation")]
    if let Some(state) = SEQUENCE.get() {
        SEQUENCE.set(Some(fill_from(state, bytes)));
        return Ok(());
    }
    SystemRandom::new().fill(bytes).map_err(|_| NoRandomness)
}

/// Fills `bytes` from the sequence at `state`; returns its next state.
#[cfg(feature = "simulation")]
fn fill_from(mut state: u64, bytes: &mut [u8]) -> u64 {
    for piece in bytes.chunks_mut(8) {
        let word = next(&mut state).to_le_bytes();
        for (byte, random) in piece.iter_mut().zip(word) {
            *byte = random;
        }
    }
    state
}

/// A random number.
///
/// # Errors
/// As [`fill`].
pub fn number() -> Result<u64, NoRandomness> {
    let mut bytes = [0; 8];
    fill(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

/// Draws this thread's randomness from `seed`: for simulated runs only, since the seed reveals every
/// secret. `None`: from the operating system again.
#[cfg(feature = "simulation")]
pub fn seed_this_thread(seed: Option<u64>) {
    SEQUENCE.set(seed);
    HASH_KEY.set(None);
}

/// A hash map with a random order, so that keys cannot be chosen to collide; in a simulated run the
/// order follows from the seed.
pub type HashMap<K, V> = std::collections::HashMap<K, V, Keyed>;

/// Makes hashers with a secret key.
#[derive(Debug, Clone, Copy)]
pub struct Keyed(u64);

impl Default for Keyed {
    fn default() -> Self {
        let key = HASH_KEY.get().unwrap_or_else(|| {
            // Without randomness maps still work.
            let key = number().unwrap_or_default();
            HASH_KEY.set(Some(key));
            key
        });
        Self(key)
    }
}

impl BuildHasher for Keyed {
    type Hasher = DefaultHasher;

    fn build_hasher(&self) -> DefaultHasher {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.0);
        hasher
    }
}

/// splitmix64.
#[cfg(feature = "simulation")]
fn next(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut mixed = *state;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seeded_thread_repeats_itself_and_another_thread_does_not_follow() {
        let drawn = || -> Vec<u64> { (0..4).map(|_| number().unwrap()).collect() };
        seed_this_thread(Some(7));
        let first = drawn();
        seed_this_thread(Some(7));
        assert_eq!(drawn(), first);
        seed_this_thread(Some(8));
        assert_ne!(drawn(), first);
        let elsewhere = std::thread::spawn(|| SEQUENCE.get()).join().unwrap();
        assert_eq!(elsewhere, None);
        seed_this_thread(None);
        assert_ne!(drawn(), drawn());
    }

    #[test]
    fn the_order_of_a_map_is_the_seed_s() {
        let order = |seed| -> Vec<u32> {
            seed_this_thread(Some(seed));
            let map: HashMap<u32, ()> = (0..64).map(|key| (key, ())).collect();
            map.into_keys().collect()
        };
        assert_eq!(order(1), order(1));
        assert_ne!(order(1), order(2));
        seed_this_thread(None);
    }
}
