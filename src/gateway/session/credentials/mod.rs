//! Who a client is: passwords, authentication handlers, and the secrets that resume sessions.

pub mod authenticate;
pub(crate) mod barrier;
pub(crate) mod control_handler;
mod denial;
pub(crate) mod password;
pub(crate) mod refusal_audit;
pub mod rights_cache;
pub mod secret;

pub use secret::NoEntropy;
mod password_throttle;
