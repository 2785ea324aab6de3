//! The feature level from which the log may contain a command, a property of a topic or a statement of a script.
//!
//! Members of a lower level cannot decode them, so the machine refuses them there as those members do.

use super::{BUDGETS, FAIR_SHARES, MESSAGING, SECURITY, SESSION_CONTROL, UPDATE_OPTIONS, VIEWS};
use crate::command::step::{Step, StepAction};
use crate::command::target::Target;
use crate::command::{Command, SessionControl, TopicAction};
use crate::limits::LEVEL_7_ISSUERS_MAX;
use crate::node::feature_level::FeatureLevel;
use crate::security::audit::AuditAct;
use crate::security::permission::GlobalPermission;
use crate::security::revisions::VersionedStore;
use crate::security::script::{ARGON2ID, Password, Statement};
use crate::security::store::ClaimSource;
use crate::session::profile::CLIENT_ID;
use crate::session::wills::Will;
use crate::topic::specification::Specification;
use crate::trees::MappingRow;

impl Command {
    /// The lowest feature level of a cluster whose log may contain it: the highest of its kind and of the fields it uses.
    #[must_use]
    #[inline]
    pub fn feature_level(&self) -> FeatureLevel {
        match self {
            // Most commands are updates, which have no later field.
            Self::Update(_) => of_kind(self),
            _ => of_kind(self).max(of_fields(self).unwrap_or_default()),
        }
    }
}

/// The level that introduced a command.
#[inline]
fn of_kind(command: &Command) -> FeatureLevel {
    match command {
        Command::AcquireLock(_)
        | Command::AddMember(_)
        | Command::AddTopic(_)
        | Command::BeginLineage(_)
        | Command::BootstrapCluster(_)
        | Command::CloseSession(_)
        | Command::ControlSessions(_)
        | Command::DetachSession(_)
        | Command::ExpireSessions(_)
        | Command::Listen(_)
        | Command::MoveSession(_)
        | Command::NodeLost(_)
        | Command::NodeStarted(_)
        | Command::NoteRemovals(_)
        | Command::OpenSession(_)
        | Command::OpenStream(_)
        | Command::OpenTopic(_)
        | Command::PublishWill(_)
        | Command::Refused(_)
        | Command::ReleaseLock(_)
        | Command::RemoveByPolicy(_)
        | Command::RemoveTopics(_)
        | Command::Select(_)
        | Command::SetAnonymous(_)
        | Command::SetByPath(_)
        | Command::SetMemberRole(_)
        | Command::SetPassword(_)
        | Command::SetTopic(_)
        | Command::SetWill(_)
        | Command::Unlisten(_)
        | Command::Update(_) => FeatureLevel::OLDEST,
        Command::UpdateWith(_) => UPDATE_OPTIONS,
        Command::ChangeSecurity(_) | Command::Reauthenticate(_) | Command::RecordAudit(_) => {
            SECURITY
        }
        Command::AppendEvent(_)
        | Command::ApplyRemote(_)
        | Command::DeriveTopics(_)
        | Command::EditEvent(_)
        | Command::PutBranchMapping(_)
        | Command::PutCollector(_)
        | Command::PutRemote(_)
        | Command::PutView(_)
        | Command::RegisterHandler(_)
        | Command::RemoveCollector(_)
        | Command::RemoveRemote(_)
        | Command::RemoveView(_)
        | Command::UnregisterHandler(_) => VIEWS,
        Command::AddMessageTopic(_)
        | Command::PublishMessage(_)
        | Command::RecordReceipts(_)
        | Command::ReleaseMessage(_)
        | Command::SetReconnectTimeout(_)
        | Command::SettleRemainder(_)
        | Command::Subscribe(_) => MESSAGING,
        Command::QueueMessages(_)
        | Command::RemoveSpentTopics(_)
        | Command::ReplaceHashes(_)
        | Command::RevokeLogins(_)
        | Command::SetCapacity(_)
        | Command::SetConsoleToken(_)
        | Command::SetIssuerKeys(_)
        | Command::Transact(_) => BUDGETS,
        Command::AdvanceQueues(_)
        | Command::AdvanceReceipts(_)
        | Command::ManageQueue(_)
        | Command::PrependEvents(_)
        | Command::PutQueue(_)
        | Command::RecordBackup(_)
        | Command::RecordOverflows(_)
        | Command::ResumeSession(_)
        | Command::TakeJobs(_) => FAIR_SHARES,
        Command::FollowRules(_) | Command::PatchTopic(_) | Command::SetOrAdd(_) => {
            FeatureLevel::SAFE_DEFAULTS
        }
    }
}

/// The highest level of the later fields that a command uses.
fn of_fields(command: &Command) -> Option<FeatureLevel> {
    let of_own = match command {
        Command::OpenSession(open) => {
            (open.seen > 0 || open.properties.contains_key(CLIENT_ID)).then_some(SESSION_CONTROL)
        }
        Command::ControlSessions(command) => match &command.control {
            SessionControl::Close => None,
            SessionControl::Change(change) => change.changes_delivery().then_some(SESSION_CONTROL),
            SessionControl::Select { .. } => Some(SESSION_CONTROL),
        },
        Command::SetWill(set) => {
            set.will.as_ref().is_some_and(Will::has_options).then_some(MESSAGING)
        }
        Command::PublishMessage(message) => {
            (message.topic == TopicAction::Convert).then_some(FeatureLevel::SAFE_DEFAULTS)
        }
        Command::PublishWill(publish) => publish.will.has_options().then_some(MESSAGING),
        Command::ChangeSecurity(change) => {
            change.script.lines().any(names_group).then_some(BUDGETS)
        }
        Command::RecordAudit(record) => {
            record.notes.iter().any(|note| note.act == AuditAct::Backup).then_some(BUDGETS)
        }
        Command::RecordReceipts(record) => record.0.are_extended().then_some(BUDGETS),
        Command::Subscribe(subscribe) if subscribe.is_of_worker() => Some(FAIR_SHARES),
        Command::Subscribe(subscribe) => subscribe.limits.map(|_| BUDGETS),
        Command::PutBranchMapping(put) => {
            let mut filters = put.rows.iter().map(|(filter, _)| filter);
            filters.any(|it| MappingRow::template_filter(it).is_some()).then_some(FAIR_SHARES)
        }
        Command::TakeJobs(take) => (take.from_turn != 0).then_some(FeatureLevel::SAFE_DEFAULTS),
        Command::Transact(transaction) => transaction.steps().iter().filter_map(of_step).max(),
        _ => None,
    };
    let of_properties = match command.target() {
        Target::Path(_, access) => access.specification().and_then(of_specification),
        _ => None,
    };
    of_own.max(of_properties).max(command.asked_by().map(|_| VIEWS))
}

fn of_step(step: &Step) -> Option<FeatureLevel> {
    if matches!(step.action, StepAction::SetOrAdd { .. }) {
        return Some(FeatureLevel::SAFE_DEFAULTS);
    }
    let of_action = (step.is_message() || step.receipt().is_some()).then_some(FAIR_SHARES);
    of_action.max(step.specification().and_then(of_specification))
}

/// The highest level of the later properties that a specification sets.
fn of_specification(specification: &Specification) -> Option<FeatureLevel> {
    specification.time_series().map(|_| VIEWS)
}

/// Whether a line of a script reserves or releases a group of shared subscriptions.
fn names_group(line: &str) -> bool {
    let is_first = |verb: &str| {
        line.trim_start().get(..verb.len()).is_some_and(|it| it.eq_ignore_ascii_case(verb))
    };
    is_first("reserve") || is_first("release")
}

impl Statement {
    /// The feature level that a member needs to parse it.
    #[must_use]
    pub fn feature_level(&self) -> FeatureLevel {
        match self {
            Self::LimitIdentities { .. }
            | Self::SetSafeguard { .. }
            | Self::AssignableProperties { .. } => FAIR_SHARES,
            Self::TemplatePermissions { template, .. }
            | Self::RemoveTemplatePermissions { template, .. }
                if template.has_modifier() =>
            {
                FAIR_SHARES
            }
            Self::MapProperty { source, .. } if source.is_list || source.prefix.is_some() => {
                FAIR_SHARES
            }
            Self::MapProperty { source: ClaimSource { claim, .. }, .. }
            | Self::MapRoles { claim, .. }
            | Self::UnmapRoles { claim, .. }
                if !claim.starts_with('/') =>
            {
                FAIR_SHARES
            }
            Self::TrustIssuer { issuer, .. } if !issuer.is_plain() => FAIR_SHARES,
            Self::TrustAuthority { authority, .. } if authority.alternative_name.is_some() => {
                FAIR_SHARES
            }
            Self::AdoptSafeDefaults | Self::AssignableRoles { .. } => FeatureLevel::SAFE_DEFAULTS,
            _ if self.needs_level_7() => BUDGETS,
            _ => FeatureLevel::OLDEST,
        }
    }

    /// Whether members below feature level 7 cannot parse it.
    fn needs_level_7(&self) -> bool {
        match self {
            Self::AddPrincipal { password, .. } | Self::SetPassword { password, .. } => {
                matches!(password, Password::Hash(hash) if !hash.starts_with(ARGON2ID))
            }
            Self::Permissions { permissions, .. } => {
                permissions.has(GlobalPermission::CreateBackup)
            }
            Self::ReserveGroup { .. }
            | Self::ReleaseGroup(_)
            | Self::TicketRoles { .. }
            | Self::AssignableProperties { .. }
            | Self::AssignableRoles { .. }
            | Self::TemplatePermissions { .. }
            | Self::RemoveTemplatePermissions { .. }
            | Self::LimitBranches { .. }
            | Self::RemoveLimit(_)
            | Self::LimitIdentities { .. }
            | Self::SetSafeguard { .. }
            | Self::AdoptSafeDefaults
            | Self::TrustAuthority { .. }
            | Self::RemoveAuthority(_)
            | Self::TrustIssuer { .. }
            | Self::RemoveIssuer(_)
            | Self::MapRoles { .. }
            | Self::UnmapRoles { .. }
            | Self::MapProperty { .. }
            | Self::UnmapProperty { .. } => true,
            Self::AnonymousRoles(_)
            | Self::NamedRoles(_)
            | Self::DefaultPermissions { .. }
            | Self::PathPermissions { .. }
            | Self::RemovePathPermissions { .. }
            | Self::Includes { .. }
            | Self::Isolate(_)
            | Self::Deisolate(_)
            | Self::LockRole { .. }
            | Self::RemovePrincipal(_)
            | Self::AssignRoles { .. }
            | Self::VerifyPassword { .. }
            | Self::Anonymous { .. }
            | Self::TrustProperty { .. }
            | Self::IgnoreProperty(_)
            | Self::Handlers(_)
            | Self::AddToken { .. }
            | Self::RemoveToken(_)
            | Self::RemoveTokensOf(_) => false,
        }
    }
}

impl VersionedStore {
    /// The lowest feature level that can hold the present rules and revocations.
    pub(crate) fn feature_level(&self) -> FeatureLevel {
        let statements =
            if self.version() == 0 { Vec::new() } else { self.store().to_script().statements };
        let of_rules = statements.iter().map(|line| line.statement.feature_level().max(SECURITY));
        let of_logins = (self.logins_hash() != 0).then_some(BUDGETS);
        let has_many_issuers = self.store().issuers().count() > LEVEL_7_ISSUERS_MAX;
        of_rules
            .chain(of_logins)
            .chain(has_many_issuers.then_some(FAIR_SHARES))
            .max()
            .unwrap_or_default()
    }
}
