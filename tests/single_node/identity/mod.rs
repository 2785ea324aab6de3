//! Logins with tokens, and limits for each principal.

mod jwt;
mod membership;
mod publish_rate;
mod stalled_quic;
