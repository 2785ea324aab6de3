//! The leader's side. `service` decides when it uploads, `uploader` what it uploads, `reporter` what it records, and
//! `retention` what it deletes.

mod reporter;
pub(super) mod retention;
pub(super) mod service;
pub(super) mod uploader;
