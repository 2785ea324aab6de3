//! Proofs that a password matches a stored hash, so that it needs no second check.
//!
//! A proof is a fast verifier of its password. It therefore exists only in the memory of the members and on the encrypted
//! connections between them. It is bound to the stored hash with its salt, so it proves nothing once the password has changed.
//! It replaces only the computation: the rules still decide whether the principal may log in.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use parking_lot::{Mutex, MutexGuard};
use ring::{digest, hmac};
use tokio::sync::Notify;

/// Proofs that are remembered: more than there can be principals. One more displaces the oldest.
const PROVEN_MAX: usize = 16_384;
const SUBJECT_BYTES: usize = 16;
const TAG_BYTES: usize = 32;
pub(super) const PROOF_BYTES: usize = SUBJECT_BYTES + TAG_BYTES;

/// A digest of a stored hash.
pub(super) type Subject = [u8; SUBJECT_BYTES];

/// The subject, and then an HMAC of the password under the stored hash.
#[derive(Clone, Copy)]
pub(super) struct Proof(pub(super) [u8; PROOF_BYTES]);

pub(super) fn subject_of(hash: &str) -> Subject {
    let digest = digest::digest(&digest::SHA256, hash.as_bytes());
    *digest.as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

impl Proof {
    pub(super) fn of(hash: &str, password: &str) -> Self {
        let tag =
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, hash.as_bytes()), password.as_bytes());
        let mut bytes = [0; PROOF_BYTES];
        let (subject, rest) = bytes.split_at_mut(SUBJECT_BYTES);
        subject.copy_from_slice(&subject_of(hash));
        rest.copy_from_slice(tag.as_ref());
        Self(bytes)
    }

    fn subject(&self) -> Subject {
        *self.0.first_chunk().expect("a proof begins with its subject")
    }

    /// Takes the same time wherever the two differ.
    fn equals(&self, other: &Self) -> bool {
        let difference = self.0.iter().zip(&other.0).fold(0, |sum, (own, other)| sum | own ^ other);
        std::hint::black_box(difference) == 0
    }
}

/// At most one proof for each stored hash.
#[derive(Default)]
pub(super) struct Proofs {
    known: Mutex<Known>,
    /// Notified when there are new proofs.
    pub(super) added: Notify,
}

#[derive(Default)]
struct Known {
    /// By a number that rises with each new proof.
    proofs: BTreeMap<u64, Proof>,
    numbers: BTreeMap<Subject, u64>,
    newest: u64,
}

impl Proofs {
    pub(super) fn has(&self, proof: &Proof) -> bool {
        let known = self.lock();
        let number = known.numbers.get(&proof.subject());
        number.and_then(|number| known.proofs.get(number)).is_some_and(|own| own.equals(proof))
    }

    /// Whether the right password of a stored hash has a proof.
    pub(super) fn has_subject(&self, hash: &str) -> bool {
        let subject = subject_of(hash);
        self.lock().numbers.contains_key(&subject)
    }

    /// Keeps the proofs of hashes that have none yet.
    pub(super) fn add(&self, proofs: impl IntoIterator<Item = Proof>) {
        let mut known = self.lock();
        for proof in proofs {
            if known.numbers.contains_key(&proof.subject()) {
                continue;
            }
            if known.proofs.len() >= PROVEN_MAX
                && let Some((_, oldest)) = known.proofs.pop_first()
            {
                known.numbers.remove(&oldest.subject());
            }
            known.newest += 1;
            let number = known.newest;
            known.proofs.insert(number, proof);
            known.numbers.insert(proof.subject(), number);
            self.added.notify_one();
        }
    }

    /// The number of the newest proof.
    pub(super) fn newest(&self) -> u64 {
        self.lock().newest
    }

    /// At most so many proofs after the one with this number, and the number up to which they are complete.
    pub(super) fn after(&self, number: u64, count_max: usize) -> (u64, Vec<Proof>) {
        let known = self.lock();
        let mut later = known.proofs.range(number + 1..);
        let proofs = later.by_ref().take(count_max).map(|(_, proof)| *proof).collect();
        (later.next().map_or(known.newest, |(next, _)| next - 1), proofs)
    }

    /// Forgets the proofs up to a number whose hashes are no longer stored.
    pub(super) fn retain(&self, stored: &BTreeSet<Subject>, until: u64) {
        let Known { proofs, numbers, .. } = &mut *self.lock();
        proofs.retain(|number, proof| *number > until || stored.contains(&proof.subject()));
        numbers.retain(|_, number| proofs.contains_key(number));
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock()
    }
}

impl fmt::Debug for Proofs {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Proofs")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_holds_for_one_password_and_one_stored_hash() {
        let proofs = Proofs::default();
        proofs.add([Proof::of("hash", "right"), Proof::of("other", "x"), Proof::of("new", "y")]);
        let has = |hash, password| proofs.has(&Proof::of(hash, password));
        assert!(has("hash", "right") && !has("hash", "wrong") && !has("changed", "right"));
        proofs.retain(&[subject_of("other")].into(), 2);
        assert!(!has("hash", "right") && has("other", "x") && has("new", "y"));
    }

    #[test]
    fn the_oldest_proof_gives_way_and_pages_have_each_proof_once() {
        let proofs = Proofs::default();
        proofs.add((0..=PROVEN_MAX).map(|number| Proof::of(&number.to_string(), "x")));
        assert!(!proofs.has(&Proof::of("0", "x")) && proofs.has(&Proof::of("1", "x")));
        let (until, first) = proofs.after(0, 10_000);
        let (end, second) = proofs.after(until, 10_000);
        assert_eq!((first.len() + second.len(), end), (PROVEN_MAX, proofs.newest()));
    }
}
