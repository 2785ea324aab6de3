//! Feature levels: what the log may contain, given the versions that the members run.
//!
//! A node reports with each start the newest level that it can read. The cluster's level is the highest that all its
//! members have reported together, and never falls. So nodes of two versions can run side by side during an upgrade:
//! commands of a newer level are refused until every member can read them.
//!
//! The module `legacy` of the domain has the names and the rules of the earlier levels.

use std::fmt;

/// A feature level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FeatureLevel(pub u8);

impl FeatureLevel {
    /// Of members that have reported none.
    pub const OLDEST: Self = Self(1);
    /// The level of every local log. The host checks permissions for such a log, because it does not contain the rules.
    pub const LOCAL: Self = Self(3);
    /// The lowest level at which a node serves clients. It only replays the levels below, until the cluster has risen.
    pub const SERVED: Self = Self(8);
    /// The level of version 0.2.
    pub const SAFE_DEFAULTS: Self = Self(9);
    /// The newest that this version can read.
    pub const NEWEST: Self = Self::SAFE_DEFAULTS;
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::OLDEST
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}
