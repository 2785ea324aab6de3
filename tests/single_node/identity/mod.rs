//! Logins with tokens, and limits for each principal.

mod jwt;
mod publish_rate;
