//! Rules that hold on every front.

mod control_clients;
mod jobs;
mod publish_rate;
mod stale_credentials;
mod withdrawals;
