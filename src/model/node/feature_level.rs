//! Feature levels: what the log may contain, given the versions that the members run.
//!
//! A node reports with each start the newest level that it can read. The cluster's level is the highest that all its
//! members have reported together, and never falls. So nodes of two versions can run side by side during an upgrade:
//! commands of a newer level are refused until every member can read them.

use std::fmt;

/// A feature level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FeatureLevel(pub u8);

impl FeatureLevel {
    /// Of members that have reported none.
    pub const OLDEST: Self = Self(1);
    /// Updates with options.
    pub const UPDATE_OPTIONS: Self = Self(2);
    /// Sessions whose delivery and selections others change, and client identifiers.
    pub const SESSION_CONTROL: Self = Self(3);
    /// Scripts that change who may do what.
    pub const SECURITY: Self = Self(4);
    /// Handlers of requests, topic views and time series.
    pub const VIEWS: Self = Self(5);
    /// Commands of earlier levels whose result was corrected: below this level they have the result that members of
    /// earlier versions compute.
    pub const CORRECTIONS: Self = Self(6);
    /// MQTT: its messages, subscriptions and receipts, and wills with options. The same level as the corrections.
    pub const MESSAGING: Self = Self(6);
    /// Limits on the size of the state and on the work of one command.
    pub const BUDGETS: Self = Self(7);
    /// Work above the limit of one command is done in steps instead of being refused.
    pub const PACED_WORK: Self = Self(8);
    /// One command resumes an MQTT session, and one records the receipts of many sessions.
    pub const FLEETS: Self = Self(8);
    /// Idempotency keys, and messages as steps of a transaction.
    pub const IDEMPOTENCY: Self = Self(8);
    /// End users share resources fairly and have no effect beyond their rights. Rules can limit identities.
    pub const FAIR_SHARES: Self = Self(8);
    /// Lists fill permission templates, and branch mappings have placeholders.
    pub const MEMBERSHIP: Self = Self(8);
    /// The rule for an issuer can describe its tokens and the source of its keys.
    pub const PROVIDERS: Self = Self(8);
    /// The cluster remembers its continuous backup and compresses it. A time series can get older events.
    pub const RECOVERY: Self = Self(8);
    /// Work queues and webhooks.
    pub const WORK_QUEUES: Self = Self(8);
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
