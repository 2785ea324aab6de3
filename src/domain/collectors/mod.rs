//! Metric collectors: each counts the sessions that a filter matches, or the topics that a selector matches, in groups.
//!
//! The definitions are replicated configuration. Nothing is counted while commands are applied: each node counts for
//! itself, on a clone of the state, when somebody asks for its metrics.

mod count;
mod definition;
mod table;

pub use self::count::{CollectorReading, Group};
pub(crate) use self::count::{Countable, count_all};
pub use self::definition::{
    Collector, CollectorDefinition, CollectorError, Counted, TopicGrouping,
};
pub use self::table::CollectorTable;
