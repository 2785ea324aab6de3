//! Password hashes in the formats of Mosquitto's password file. Salt and hash are in base64.
//!
//! | format | method |
//! |---|---|
//! | `$6$SALT$HASH` | SHA-512 of the password followed by the salt |
//! | `$7$ITERATIONS$SALT$HASH` | PBKDF2 with HMAC-SHA-512 |
//! | `$argon2id$v=19$m=…,t=…,p=…$SALT$HASH` | argon2id with a salt of 64 bytes, which is too long for a PHC string |

use std::num::NonZeroU32;

use argon2::password_hash::{Encoding, Output};
use argon2::{Algorithm, Argon2, Block, Params, Version};
use ring::{digest, pbkdf2};

use crate::session::credentials::password::{LANES_MAX, MEMORY_KIB_MAX, PASSES_MAX, is_usable};
use quorate_domain::limits::PASSWORD_HASH_BYTES_MAX;

/// Iterations that a PBKDF2 hash may demand of each login. Mosquitto's defaults are 101 and 1,000.
pub const ITERATIONS_MAX: u32 = 250_000;
/// Bytes of every hash, and of the salts of Mosquitto 2.1.
const LONG_BYTES: usize = 64;
/// Bytes of the salts of earlier versions.
const SHORT_SALT_BYTES: usize = 12;

/// A hash that a password can be checked against in bounded time and memory.
pub(crate) struct ImportedHash {
    method: Method,
    salt: Vec<u8>,
    expected: Output,
}

enum Method {
    Sha512,
    Pbkdf2(NonZeroU32),
    Argon2id(Params),
}

/// Whether a cluster accepts this hash from a password file in its security rules.
#[must_use]
pub fn is_importable(hash: &str) -> bool {
    hash.len() <= PASSWORD_HASH_BYTES_MAX && is_usable(hash)
}

impl ImportedHash {
    /// `None` if the hash is malformed, costs too much, or is in the format of the cluster's own hashes.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let fields: Vec<&str> = text.splitn(7, '$').collect();
        let (method, salt, hash) = match *fields.as_slice() {
            ["", "6", salt, hash] => (Method::Sha512, salt, hash),
            ["", "7", iterations, salt, hash] => {
                let iterations =
                    iterations.parse::<u32>().ok().filter(|it| *it <= ITERATIONS_MAX)?;
                (Method::Pbkdf2(NonZeroU32::new(iterations)?), salt, hash)
            }
            ["", "argon2id", "v=19", costs, salt, hash] => {
                (Method::Argon2id(parameters_of(costs)?), salt, hash)
            }
            _ => return None,
        };
        let (salt, hash) = (decoded(salt)?, decoded(hash)?);
        let is_short = salt.len() == SHORT_SALT_BYTES && !matches!(method, Method::Argon2id(_));
        let expected = Output::new(&hash).ok()?;
        let is_complete = (is_short || salt.len() == LONG_BYTES) && hash.len() == LONG_BYTES;
        is_complete.then_some(Self { method, salt, expected })
    }

    /// Whether this is the hash of the password. The comparison takes constant time.
    pub(super) fn is_of(&self, password: &str, memory: &mut Vec<Block>) -> bool {
        let (password, salt) = (password.as_bytes(), self.salt.as_slice());
        let mut found = [0; LONG_BYTES];
        match &self.method {
            Method::Sha512 => {
                let sum = digest::digest(&digest::SHA512, &[password, salt].concat());
                found.copy_from_slice(sum.as_ref());
            }
            Method::Pbkdf2(iterations) => {
                pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA512, *iterations, salt, password, &mut found);
            }
            Method::Argon2id(parameters) => {
                memory.resize(parameters.block_count(), Block::default());
                let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, parameters.clone());
                let memory = memory.as_mut_slice();
                if argon2
                    .hash_password_into_with_memory(password, salt, &mut found, memory)
                    .is_err()
                {
                    return false;
                }
            }
        }
        Output::new(&found).is_ok_and(|found| found == self.expected)
    }
}

fn parameters_of(costs: &str) -> Option<Params> {
    let (memory_kib, rest) = costs.strip_prefix("m=")?.split_once(",t=")?;
    let (passes, lanes) = rest.split_once(",p=")?;
    let at_most = |text: &str, limit: u32| text.parse::<u32>().ok().filter(|it| *it <= limit);
    let memory_kib = at_most(memory_kib, MEMORY_KIB_MAX)?;
    Params::new(memory_kib, at_most(passes, PASSES_MAX)?, at_most(lanes, LANES_MAX)?, None).ok()
}

fn decoded(base64: &str) -> Option<Vec<u8>> {
    let mut bytes = [0; LONG_BYTES];
    Encoding::B64.decode(base64.trim_end_matches('='), &mut bytes).ok().map(<[u8]>::to_vec)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASHES: &str = include_str!("../../../../tests/fixtures/mosquitto/hashes.txt");

    fn hash_of(user: &str) -> &'static str {
        HASHES.lines().find_map(|line| line.strip_prefix(user)?.strip_prefix(':')).unwrap()
    }

    #[test]
    fn each_format_accepts_its_password_and_no_other() {
        for user in ["sha512", "pbkdf2", "pbkdf2-long-salt", "argon2id"] {
            let (hash, mut memory) = (ImportedHash::parse(hash_of(user)).unwrap(), Vec::new());
            assert!(hash.is_of("open sesame", &mut memory), "{user}");
            assert!(!hash.is_of("open sesame ", &mut memory), "{user}");
            assert!(is_importable(hash_of(user)), "{user}");
        }
    }

    #[test]
    fn hashes_that_are_damaged_or_cost_too_much_are_refused() {
        assert!(!is_importable(hash_of("costly")));
        assert!(is_importable(&hash_of("costly").replace("$250001$", "$250000$")));
        for (user, from, to) in [
            ("pbkdf2", "$101$", "$0$"),
            ("pbkdf2", "$101$", "$4294967296$"),
            ("pbkdf2", "$7$", "$8$"),
            ("sha512", "$6$", "$6$AAAA"),
            ("sha512", "==", "==$"),
            ("argon2id", "m=47104", "m=65537"),
            ("argon2id", "t=1", "t=9"),
            ("argon2id", "p=1", "p=4294967295"),
        ] {
            assert!(!is_importable(&hash_of(user).replace(from, to)), "{user} {to}");
        }
        let hash = hash_of("pbkdf2").trim_end_matches('=');
        assert!((0..hash.len()).all(|end| !is_importable(&hash[..end])));
    }
}
