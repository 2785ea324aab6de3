//! The table of the limits and checks that apply to each query.

use std::time::Duration;

use crate::context::{READ_TIMEOUT, REQUEST_TIMEOUT_MAX};
use quorate_protocol::read::Query;

/// The treatment of a query before and after it is evaluated. Its permissions are in `authorize.rs`.
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent columns of a table")]
pub(crate) struct QueryRules {
    /// The longest deadline that a client can ask for.
    pub(super) timeout_max: Duration,
    /// The answer may be large, so the read waits for one of the session's permits for fetches.
    pub(super) needs_fetch_permit: bool,
    /// The answer holds topics or events, and is withheld if the node has been quarantined.
    pub(super) needs_sound_state: bool,
    /// The evaluation may wait without a limit, for other histories or for the repair of a damaged log.
    pub(super) is_cancelled_at_deadline: bool,
    /// The evaluation waits for news, and the rights may be revoked during the wait.
    pub(super) checks_rights_again: bool,
    /// The exchange would not survive a move, so the session is no longer moved to balance the nodes.
    pub(crate) pins_session: bool,
}

const PLAIN: QueryRules = QueryRules {
    timeout_max: READ_TIMEOUT,
    needs_fetch_permit: false,
    needs_sound_state: false,
    is_cancelled_at_deadline: false,
    checks_rights_again: false,
    pins_session: false,
};
const TOPICS: QueryRules =
    QueryRules { needs_fetch_permit: true, needs_sound_state: true, ..PLAIN };

impl QueryRules {
    pub(crate) fn of(query: &Query) -> Self {
        match query {
            Query::Fetch(_)
            | Query::TimeSeries(_)
            | Query::Branches(_)
            | Query::Jobs(_)
            | Query::ListJobs(_) => TOPICS,
            Query::History(_) | Query::BackupPart(_) => {
                Self { is_cancelled_at_deadline: true, ..TOPICS }
            }
            Query::SessionEvents(_) => Self {
                needs_sound_state: true,
                is_cancelled_at_deadline: true,
                checks_rights_again: true,
                ..PLAIN
            },
            Query::Metrics(_)
            | Query::MetricHistory
            | Query::NodeDetails(_)
            | Query::Usage
            | Query::FindSessions(_)
            | Query::ExplainSession(_)
            | Query::SessionActivity(_)
            | Query::Disconnections(_)
            | Query::SessionLags => Self { needs_fetch_permit: true, ..PLAIN },
            Query::Audit(_) => Self { checks_rights_again: true, ..PLAIN },
            Query::NextCredentials(_) | Query::BeginBackup => {
                Self { checks_rights_again: true, pins_session: true, ..PLAIN }
            }
            // Only the request of a client without a session is treated as a read, and it is refused.
            Query::Request(_) => Self { timeout_max: REQUEST_TIMEOUT_MAX, ..PLAIN },
            // A large state takes minutes to write.
            Query::UploadSnapshot | Query::ForgetBackup => PLAIN,
            Query::TakeSnapshots(_) => Self { timeout_max: REQUEST_TIMEOUT_MAX, ..PLAIN },
            Query::Ping
            | Query::SessionInfo
            | Query::OwnPermissions
            | Query::LogOut
            | Query::Sessions(_)
            | Query::Lock(_)
            | Query::Locks(_)
            | Query::Recipients(_)
            | Query::Handlers(_)
            | Query::BranchMappings(_)
            | Query::Reauthenticate(_)
            | Query::DecideCredentials(_)
            | Query::SetAnonymous(_)
            | Query::SetPassword(_)
            | Query::ChangeSecurity(_)
            | Query::RevokeLogins(_)
            | Query::Revocations(_)
            | Query::ExplainToken(_)
            | Query::AddToken(_)
            | Query::SecurityRules(_)
            | Query::SecurityRevisions
            | Query::Decide(_)
            | Query::Views(_)
            | Query::ExplainTopic(_)
            | Query::TryView(_)
            | Query::Collectors
            | Query::Queues
            | Query::AwaitJobs(_)
            | Query::Remotes(_)
            | Query::ClusterStatus
            | Query::UpgradeCheck(_)
            | Query::RemoveMember(_)
            | Query::TransferLeadership(_)
            | Query::DrainMember(_) => PLAIN,
        }
    }
}
