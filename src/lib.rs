//! Quorate: a persistent, log-structured, clustered topic server, and its client library.
//!
//! ```text
//!  clients (QUIC, WebSocket, HTTP)                   other nodes (QUIC, mTLS)
//!  ┌──────▼──────┐  Proposal   ┌─────────────┐          ┌─────▼─────┐
//!  │   gateway   ├────────────►│ replication │◄────────►│   peer    │
//!  │ requests in │◄────────────┤ one order   │          └───────────┘
//!  │ events out  │   Outcome   └──┬───────┬──┘
//!  └──────▲──────┘         append │       │ apply
//!         │                  ┌────▼────┐ ┌▼──────────────────────┐
//!         │                  │ storage │ │ domain (pure)         │
//!         │                  │ (crate) │ │ topics sessions config│
//!         │                  └─────────┘ └──────────┬────────────┘
//!         └──────────── events (journal) ───────────┘
//! ```
//!
//! Each layer uses only the layers below it; `tests/architecture/` checks that.
//!
//! | layer | modules |
//! |---|---|
//! | 7 | `cli`: arguments, subcommands, exit codes |
//! | 6 | `node`: builds and wires the parts |
//! | 5 | `gateway`: client connections, the web console · `probes`: health and metrics over HTTP |
//! | 4 | `replication`: one order for all commands · `replica`: the state that follows a log · `cluster`: the members · `local`: a node's own log · `routing`: which handler gets a request |
//! | 3 | `peer`: one connection per pair of nodes · [`client`]: the public client library |
//! | 2 | [`transport`]: endpoints, TLS, framed streams |
//! | 1 | [`protocol`], [`config`], [`telemetry`], [`supervisor`], [`clock`], [`entropy`], `exit_code`, `rate_limit`, `simulated_host` |
//! | 0 | [`domain`]: decides, pure |
//!
//! **Applications** use [`client::Client`]. They do not need the server:
//!
//! ```toml
//! quorate = { version = "0.1", default-features = false, features = ["client"] }
//! ```
//!
//! `examples/watch` is such an application; [`client`] lists the features that add to it.

#[cfg(doctest)]
#[doc = include_str!("../docs/rust.md")]
#[doc = include_str!("../docs/locks.md")]
#[doc = include_str!("../docs/security.md")]
#[doc = include_str!("../docs/time-series.md")]
#[doc = include_str!("../docs/requests.md")]
mod pages {}

#[cfg(feature = "server")]
pub mod cli;
pub mod client;
pub mod clock;
#[cfg(feature = "server")]
mod cluster;
#[cfg(feature = "profile")]
pub mod config;
pub mod domain;
pub mod entropy;
pub mod exit_code;
#[cfg(feature = "server")]
#[expect(missing_docs, reason = "no interface for applications")]
pub mod gateway;
#[cfg(feature = "server")]
pub mod local;
#[cfg(feature = "server")]
#[expect(missing_docs, reason = "no interface for applications")]
pub mod node;
#[cfg(feature = "server")]
#[expect(missing_docs, reason = "no interface for applications")]
pub mod peer;
#[cfg(feature = "server")]
pub mod probes;
pub mod protocol;
#[cfg(feature = "server")]
mod rate_limit;
#[cfg(feature = "server")]
pub mod replica;
#[cfg(feature = "server")]
pub mod replication;
#[cfg(feature = "server")]
mod routing;
#[doc(hidden)]
pub mod simulated_host;
pub mod supervisor;
pub mod telemetry;
pub mod transport;
