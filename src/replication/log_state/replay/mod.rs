//! Events that have left memory: the outline from which they are derived, a machine that applies the
//! log again, readers of the journal on disk, their budget, and the rows of the index. Also the time that the
//! replay of a start would take.

pub(crate) mod budget;
pub(crate) mod clock_check;
pub(crate) mod comparison;
pub(crate) mod damage_reports;
pub(crate) mod explain;
pub(crate) mod indexing;
pub(crate) mod journal_reader;
pub(crate) mod offline;
pub(crate) mod outline;
mod publication;
pub(crate) mod replayer;
mod replayer_pool;
pub(crate) mod start_time;
pub(crate) mod topic_history;
