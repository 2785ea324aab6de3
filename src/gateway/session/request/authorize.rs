//! Which permission each read of a client needs.

use std::sync::Arc;

use crate::session::calls::requests;
use crate::session::credentials::rights_cache::RightsCache;
use crate::session::request::reads::{Reader, has_ended, refused};
use quorate_domain::id::SessionId;
use quorate_domain::machine::Machine;
use quorate_domain::security::authorizer::Denied;
use quorate_domain::security::disclosure::{Asker, may_read_edited};
use quorate_domain::security::permission::{GlobalPermission, PathPermission};
use quorate_domain::security::rights::Rights;
use quorate_domain::selector::Selector;
use quorate_domain::session::filter::SessionFilter;
use quorate_domain::topic::series::range::SeriesQuery;
use quorate_domain::views::ViewSpecification;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::metrics::NodeDetail;
use quorate_protocol::read::requests::RecipientsQuery;
use quorate_protocol::read::series::TimeSeriesRead;
use quorate_protocol::read::views::ViewTrial;
use quorate_protocol::read::{Answer, Fetch, History, Query};

/// What the reader may do in this state. The rights that its session knows may be former ones.
///
/// # Errors
/// The refusal: the session has ended.
pub(super) fn rights_of(
    known: &RightsCache,
    view: &Machine,
    reader: &Reader,
) -> Result<Arc<Rights>, Answer> {
    Ok(match &reader.sessionless {
        Some(client) => known.of_client(view, client),
        // It has just been authenticated.
        None if reader.session == SessionId::CLUSTER => Arc::clone(&reader.rights),
        None => known.of(view, view.session(reader.session).ok_or_else(has_ended)?),
    })
}

/// The same, if it may read this.
///
/// # Errors
/// The refusal: a permission is missing, or the session has ended.
pub(super) fn rights_for(
    known: &RightsCache,
    view: &Machine,
    reader: &Reader,
    query: &Query,
) -> Result<Arc<Rights>, Answer> {
    let rights = rights_of(known, view, reader)?;
    match permit(Asker { rights: &rights, principal: &reader.principal }, query) {
        Ok(()) => Ok(rights),
        Err(denied) => Err(refused(ErrorCode::PermissionDenied, &denied.to_string(), None)),
    }
}

/// Whether a session of these rights may read this. A fetch returns only topics that it may read.
///
/// # Errors
/// [`Denied`] names the missing permission.
fn permit(asker: Asker<'_>, query: &Query) -> Result<(), Denied> {
    let rights = asker.rights;
    let globally = |permission| match rights.may_globally(permission) {
        true => Ok(()),
        false => Err(Denied::Global(permission)),
    };
    let at = |permission, path: &str| match rights.may(permission, path) {
        true => Ok(()),
        false => Err(Denied::Path(permission, path.to_owned())),
    };
    match query {
        // Only mappings of branches that the session may read are listed.
        Query::Ping
        | Query::SessionInfo
        | Query::OwnPermissions
        | Query::LogOut
        | Query::Lock(_)
        | Query::Reauthenticate(_)
        | Query::BranchMappings(_) => Ok(()),
        // The queue names the roles of its workers.
        Query::AwaitJobs(_) | Query::Jobs(_) | Query::ListJobs(_) => Ok(()),
        Query::Fetch(Fetch { selector, .. }) => {
            if rights.decided_everywhere(PathPermission::SelectTopic) == Some(true) {
                return Ok(());
            }
            // One that cannot be parsed is refused for that.
            let Ok(selector) = Selector::parse(selector) else { return Ok(()) };
            selector.prefixes().try_for_each(|prefix| at(PathPermission::SelectTopic, &prefix))
        }
        Query::History(History { path, .. }) => at(PathPermission::ReadTopic, path),
        Query::TimeSeries(TimeSeriesRead { path, query, .. }) => {
            at(PathPermission::ReadTopic, path)?;
            match query {
                // Each edit comes with the event that it has replaced.
                SeriesQuery::Edits { .. } => may_read_edited(rights, path),
                SeriesQuery::Values(_) => Ok(()),
            }
        }
        Query::ClusterStatus
        | Query::Locks(_)
        | Query::Collectors
        | Query::Queues
        | Query::Metrics(_)
        | Query::MetricHistory
        | Query::NodeDetails(NodeDetail::Settings)
        | Query::Remotes(_) => globally(GlobalPermission::ViewServer),
        // They name principals and addresses of clients, as the audit trail does.
        Query::NodeDetails(NodeDetail::LogLines(_)) => {
            globally(GlobalPermission::ViewServer)?;
            globally(GlobalPermission::ViewSecurity)
        }
        // Only topics that the session may read are counted.
        Query::Branches(below) => {
            globally(GlobalPermission::ViewServer)?;
            at(PathPermission::SelectTopic, below.as_deref().unwrap_or_default())
        }
        Query::Sessions(_)
        | Query::SessionEvents(_)
        | Query::SessionLags
        | Query::FindSessions(_)
        | Query::ExplainSession(_)
        | Query::SessionActivity(_)
        | Query::Disconnections(_)
        | Query::Usage
        | Query::Handlers(_) => globally(GlobalPermission::ViewSession),
        Query::Request(asked) => at(requests::permission_for(asked), &asked.path),
        Query::Recipients(RecipientsQuery { path, filter }) => {
            at(PathPermission::SendToSession, path)?;
            // One that cannot be parsed is refused for that.
            let Ok(filter) = SessionFilter::parse(filter) else { return Ok(()) };
            asker.may_filter(&filter)
        }
        Query::RemoveMember(_)
        | Query::TransferLeadership(_)
        | Query::DrainMember(_)
        | Query::UpgradeCheck(_)
        | Query::UploadSnapshot
        | Query::ForgetBackup
        | Query::TakeSnapshots(_) => globally(GlobalPermission::ControlServer),
        Query::BeginBackup | Query::BackupPart(_) => globally(GlobalPermission::CreateBackup),
        Query::SecurityRules(_)
        | Query::SecurityRevisions
        | Query::Revocations(_)
        | Query::ExplainToken(_)
        | Query::Decide(_)
        | Query::Audit(_) => globally(GlobalPermission::ViewSecurity),
        Query::NextCredentials(_) | Query::DecideCredentials(_) => {
            globally(GlobalPermission::Authenticate)
        }
        Query::Views(_) => globally(GlobalPermission::ReadTopicViews),
        Query::ExplainTopic(path) => {
            globally(GlobalPermission::ReadTopicViews)?;
            at(PathPermission::ReadTopic, path)
        }
        Query::TryView(ViewTrial { specification, .. }) => {
            globally(GlobalPermission::ModifyTopicViews)?;
            let Ok(view) = ViewSpecification::parse(specification) else { return Ok(()) };
            let mut prefixes = view.selector().prefixes();
            prefixes.try_for_each(|prefix| at(PathPermission::SelectTopic, &prefix))
        }
        Query::SetAnonymous(_)
        | Query::SetPassword(_)
        | Query::RevokeLogins(_)
        | Query::ChangeSecurity(_)
        | Query::AddToken(_) => globally(GlobalPermission::ModifySecurity),
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::Semaphore;

    use super::*;
    use crate::session::open::ClientAddress;
    use quorate_domain::id::Index;

    #[test]
    fn a_session_that_has_ended_has_no_rights() {
        let remote = "127.0.0.1:1".parse().unwrap();
        let reader = |session| Reader {
            session,
            rights: Arc::new(Rights::all()),
            principal: "ann".into(),
            address: "".into(),
            client: Arc::new(ClientAddress { remote, network: None, certificate: None }),
            answered: Index::default(),
            fetches: Arc::new(Semaphore::new(1)),
            sessionless: None,
            seen: None,
        };
        let (known, view) = (RightsCache::default(), Machine::new());
        let rights =
            |session| rights_for(&known, &view, &reader(session), &Query::SecurityRevisions);
        assert_eq!(rights(SessionId::CLUSTER), Ok(Arc::new(Rights::all())));
        assert_eq!(rights(SessionId(1)), Err(has_ended()));
    }
}
