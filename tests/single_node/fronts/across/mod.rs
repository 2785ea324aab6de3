//! Rules that hold on every front.

mod publish_rate;
mod stale_credentials;
mod withdrawals;
