//! One client's session, whatever the protocol of its connection.
//!
//! A front opens a session by [`open`], passes requests and the events of its [`inbox`] to the
//! [`service`], and sends what comes of it. Nothing here names a frame, a socket or a front.

pub(crate) mod calls;
pub mod credentials;
pub(crate) mod detach;
pub mod inbox;
pub(crate) mod local_log;
pub mod network_permits;
pub mod open;
pub(crate) mod orphan_reaper;
pub mod refusal;
pub mod registry;
pub mod request;
pub(crate) mod request_window;
pub(crate) mod resume;
pub mod service;

pub use request::translate::idempotency::request_key;
