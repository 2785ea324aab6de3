//! Opening a log: which data on disk can be trusted.
//!
//! 1. The manifest contains the first segment and the purge point. Lower segments are leftovers of
//!    a purge and are removed; a prepared first segment gets its final name.
//! 2. Every segment but the last is read up to the end that its successor states. All of it was
//!    once flushed, so damaged or missing data is a [`Hole`](crate::damage::Hole). Nothing is changed.
//! 3. The last segment is *examined*. Damage before its last durable mark, found by searching
//!    behind the damage, is a hole too. Everything after the last mark is *unproven*: it may never
//!    have been flushed.
//! 4. The unproven tail is *recovered*. Its readable part is carried over into a new segment, which
//!    is flushed with its folder before the log opens. If the unreadable part lacks a sector, it
//!    is a torn write, which was never acknowledged, and is copied to `torn/`. Otherwise it is copied
//!    to `quarantine/`, and the doubt is recorded in the manifest before the cut ([`Tail::Cut`]).
//! 5. Then the end is read like the rest, and the newest hard state is proven or marked as
//!    doubtful.
//!
//! After an interruption at any step the next opening produces the same log. Opening does not fill
//! holes: [`diagnose`] determines which entries would, and [`repair`] writes them.

pub mod diagnose;
mod examine;
pub mod loss;
pub mod online_repair;
mod opening;
pub mod repair;
pub(crate) mod replay;
pub mod salvage;
mod shortening;
mod tail;

pub use opening::{OpenReport, Tail};
pub use shortening::shorten;
