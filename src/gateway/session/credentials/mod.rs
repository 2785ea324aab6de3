//! Who a client is: passwords, authentication handlers, and the secrets that resume sessions.

pub(in crate::gateway) mod authenticate;
pub(in crate::gateway) mod control_handler;
pub(in crate::gateway) mod password;
pub(in crate::gateway) mod refusal_audit;
pub(in crate::gateway) mod rights_cache;
pub(in crate::gateway) mod secret;

pub use secret::NoEntropy;
mod password_throttle;
