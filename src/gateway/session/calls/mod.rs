//! What nodes ask of clients, wherever those are connected: to decide on credentials, to answer requests, to take
//! notifications.

mod choice;
pub(crate) mod deliver;
pub(crate) mod missing_topics;
pub(crate) mod pending;
pub(crate) mod request_job;
pub(crate) mod requests;
