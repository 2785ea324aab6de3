//! HTTP for operators and probes: health, metrics, status. Read only and without credentials; it
//! listens on loopback unless the operator configures another address.
//!
//! | path | answer |
//! |---|---|
//! | `/live` | 200, or 503 with the reason and since when: the process makes progress |
//! | `/ready` | 200, or 503 with the reason: clients are served |
//! | `/safe-to-stop` | 200, or 503 with the reason: the cluster keeps its quorum without this node |
//! | `/metrics` | Prometheus text |
//! | `/status` | JSON: the cluster as this node sees it |
//!
//! Depends on neither the gateway nor the cluster: the node passes the functions that produce
//! `/status` and confirm `/safe-to-stop`.

mod bounded;
mod server;

pub use server::{ObstacleFuture, ProbesError, Sources, StatusFuture, start};
