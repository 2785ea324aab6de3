//! Logs, metrics and health.
//!
//! Defines event codes, names of metrics, the form of log lines, and readiness. Every part of the
//! node counts and logs through this folder; the node sets its health, and `probes` serves
//! metrics and health over HTTP.

pub mod event;
#[cfg(feature = "server")]
pub mod exposition;
pub mod health;
#[cfg(feature = "server")]
pub mod history;
#[cfg(feature = "server")]
pub mod logging;
#[cfg(feature = "server")]
pub mod metric_list;
#[cfg(feature = "server")]
pub mod metrics;
#[cfg(feature = "server")]
pub mod prometheus;
#[cfg(feature = "server")]
pub mod recent_lines;
#[cfg(feature = "server")]
pub mod repeated;
#[cfg(feature = "otlp")]
pub mod traces;
