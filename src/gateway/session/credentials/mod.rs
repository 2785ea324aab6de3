//! Who a client is: passwords, authentication handlers, and the secrets that resume sessions.

mod attempt;
pub mod authenticate;
pub(crate) mod barrier;
pub(crate) mod control_handler;
mod denial;
pub mod external;
mod guesses;
pub mod imported_hash;
pub(crate) mod password;
pub(crate) mod password_gate;
pub(crate) mod refusal_audit;
mod rehash;
pub mod rights_cache;
pub mod secret;

pub use secret::NoEntropy;
