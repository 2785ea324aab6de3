//! A whole cluster in one thread with virtual time and one seed, and the oracles that judge the
//! run.
//!
//! ```text
//!   seed ──► world: nodes, network, disks, clock, faults        (real code above the seams)
//!              ▲            │
//!   workload ──┘            │ requests, answers, events, and state of the nodes
//!   (client library)        ▼
//!                        history ──► oracles ──► violations, each with its operations
//!                           ▲          ▲
//!            model, planted ┘          └ replay: the committed log, applied again
//!            faults
//! ```
//!
//! - [`history`] is the only data that the world and the oracles share.
//! - [`oracles`] are pure functions of it, one file for each property; [`replay`] provides the
//!   expected answers, states and events.
//! - [`world`] runs machines, network, disks and faults; [`workload`] is what clients do in it;
//!   [`runs`] combines them and has the history judged; [`runs::scarcity`] adds a small state limit, a narrow link and slow
//!   look-ups of names; [`runs::transfers`] moves money between accounts in transactions.
//! - [`slowness`] runs clusters whose links and disks are slow all the time; [`distances`] those with one distant member.
//! - [`mqtt`] runs devices in the same worlds, and judges what they have received.
//! - [`model`] and [`special_model`] generate correct histories, which every oracle must accept, and into
//!   which the tests of each oracle plant the faults that it must find.
//! - [`dice`] derives choices from a seed.

#![expect(
    clippy::print_stdout,
    clippy::panic,
    clippy::disallowed_methods,
    reason = "a run prints what it found, fails by panicking, and reads virtual time only"
)]
#![cfg(feature = "server")]
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test that cannot continue fails"
)]

mod dice;
mod distances;
mod history;
mod model;
mod mqtt;
mod oracles;
mod planted;
mod replay;
mod runs;
mod slowness;
mod special_model;
mod workload;
mod world;
