//! Hashes of passwords, as the replicated configuration stores them.

use argon2::password_hash::SaltString;
use argon2::{Algorithm, Argon2, Params, PasswordHasher, Version};

use crate::directory::data_dir::random;

/// The argon2id hash of a password as a PHC string; `None` without random bytes.
#[must_use]
pub fn hash_password(password: &str) -> Option<String> {
    hash_at(password, Params::default())
}

pub(crate) fn hash_at(password: &str, cost: Params) -> Option<String> {
    let salt = SaltString::encode_b64(&random::<16>().ok()?).ok()?;
    let argon2 = Argon2::new(Algorithm::default(), Version::default(), cost);
    argon2.hash_password(password.as_bytes(), &salt).ok().map(|hash| hash.to_string())
}

/// A random password of 64 characters. The limit on guesses spares that length, so nobody can lock its principal out.
pub(crate) fn random_text() -> Option<String> {
    let bits = random::<48>().ok()?;
    Some(SaltString::encode_b64(&bits).ok()?.as_str().to_owned())
}
