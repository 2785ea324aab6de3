//! Sessions: identity, host, lifecycle and kept answers.

pub mod answered;
pub mod delivery_settings;
pub mod filter;
pub mod handlers;
pub mod interests;
pub mod lists;
pub mod locks;
pub mod messaging;
pub mod profile;
pub mod record;
pub(crate) mod secrets;
pub mod state;
pub mod table;
pub mod wills;
