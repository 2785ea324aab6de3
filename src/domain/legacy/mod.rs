//! The differences between feature levels. No other module names or compares a level below [`FeatureLevel::SERVED`].
//!
//! The log holds commands, not results, and a stored entry is applied again for history, repair and restores. The machine
//! therefore keeps the rules of every level, and applies each entry by those of the level at which it was written.
//!
//! | file | holds |
//! |---|---|
//! | this one | the rules that change the result of a command |
//! | `levels.rs` | the level from which the log may contain a command, a property or a statement |
//! | `audit.rs`, `followers.rs`, `prices.rs`, `shares.rs`, `rights.rs` | code that only old rules use |
//!
//! A new rule is a field of [`Rules`], its line in `Rules::at`, and a scenario in `tests/`.

mod audit;
mod followers;
mod levels;
mod prices;
mod rights;
mod shares;
#[cfg(test)]
mod tests;

pub(crate) use self::audit::audit_note_of;
pub(crate) use self::followers::follow_at_once;
pub(crate) use self::prices::prices_for;
pub(crate) use self::rights::keep_former_rights;
pub(crate) use self::shares::fixed_shares;
use crate::node::feature_level::FeatureLevel;
use crate::security::store::Leniency;
use crate::work::Work;

/// Updates with options.
const UPDATE_OPTIONS: FeatureLevel = FeatureLevel(2);
/// Sessions whose delivery and selections others change, and client identifiers.
const SESSION_CONTROL: FeatureLevel = FeatureLevel(3);
/// Scripts that change who may do what.
const SECURITY: FeatureLevel = FeatureLevel(4);
/// Handlers of requests, topic views and time series.
const VIEWS: FeatureLevel = FeatureLevel(5);
/// MQTT, and corrected results of earlier commands.
const MESSAGING: FeatureLevel = FeatureLevel(6);
/// Limits on the size of the state and on the work of one command.
const BUDGETS: FeatureLevel = FeatureLevel(7);
/// Fair shares for end users, paced work, idempotency keys, work queues and the continuous backup.
const FAIR_SHARES: FeatureLevel = FeatureLevel(8);

/// The rules by which commands are applied at one feature level.
///
/// Each field is `true` from the level that introduced its rule. Its description ends with what earlier levels do.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "each rule has a name and a level")]
pub struct Rules {
    /// A session has the time of its opening as a property. Earlier sessions have none.
    pub sessions_have_start_time: bool,

    /// `SetPassword` and `SetAnonymous` make a revision of the security store. Earlier they change it without a version.
    pub security_changes_are_revisions: bool,
    /// The role `CLIENT` only reads, and open sessions get `TOPIC_CONTROL` when this rule begins. Earlier it writes too.
    pub client_role_only_reads: bool,
    /// An opening is refused if the credentials of its principal may have changed since their check. Earlier it succeeds.
    pub opening_detects_changed_credentials: bool,
    /// A command that was checked against former roles is checked again. Earlier it passes only if it gives something up.
    pub stale_commands_are_checked_again: bool,
    /// Changes of a session's roles, permissions and tree count as changes by others. Earlier only selections count.
    pub rights_changes_are_counted: bool,
    /// A removal leaves the topics that its sender may not remove. Earlier it removes all that its selector matches.
    pub removal_checks_each_topic: bool,
    /// A session loses the wills and locks that its new rights forbid. Earlier it keeps its locks.
    pub lost_rights_are_withdrawn: bool,
    /// A session that loses a role keeps a will that it may still set. Earlier the loss of any role deletes the will.
    pub role_loss_keeps_permitted_will: bool,
    /// The will of an ended session is deleted if it is forbidden or its topic is removed. Earlier it stays.
    pub wills_of_ended_sessions_are_withdrawn: bool,
    /// A will is published only if its session may still set it. Earlier every will is published.
    pub wills_need_permission: bool,
    /// The audit trail records commands and skipped entries. Earlier it stays empty.
    pub keeps_audit_trail: bool,

    /// A policy that names topics to remove has the rights of its author. Earlier it removes all that it names.
    pub targeted_policies_have_authors: bool,
    /// An operator's change of a member names the operator's session. Earlier it looks like a change by the cluster.
    pub member_changes_name_operator: bool,

    /// A check at apply also covers what the outcome discloses. Earlier it covers only the command's own permissions.
    pub disclosure_needs_permission: bool,
    /// A takeover deletes the former session's will, and keeps its topics. Earlier that session ends as if it were lost.
    pub takeover_deletes_will: bool,
    /// A second copy of an opening is refused after its session has ended unused. Earlier it opens the session again.
    pub unused_sessions_are_remembered: bool,
    /// A released lock passes over waiting sessions that are detached. Earlier the first one gets it.
    pub locks_pass_over_detached_sessions: bool,
    /// A topic that exists for one message withdraws no will when it goes. Earlier its removal counts like any other.
    pub passing_topics_keep_wills: bool,
    /// An event that is far ahead of the clock does not bind later events. Earlier they cannot have a lower time.
    pub series_ignore_far_future: bool,
    /// Only the starts of the newest former members are kept. Earlier all are kept.
    pub former_runs_are_forgotten: bool,

    /// The work of one command has a limit. Earlier it has none.
    pub work_is_limited: bool,
    /// An external identity has a small share of a crowded session table. Earlier it has the share of any principal.
    pub identities_have_shares: bool,
    /// Each principal has its own client identifiers. Earlier all principals share one set.
    pub client_ids_are_per_principal: bool,
    /// Sessions are marked or ended when their principal or provider is added or removed. Earlier only their roles follow.
    pub sessions_follow_principals: bool,
    /// The user of a ticket gains no role from a change of the rules. Earlier it gains those of named sessions.
    pub ticket_users_gain_no_roles: bool,
    /// The state queues the messages that sessions wait for, and a restore keeps these sessions. Earlier only the log has
    /// the messages.
    pub has_message_queue: bool,
    /// A message is adapted to the type and the wills of its topic. Earlier a payload of another type is refused.
    pub payloads_are_adapted: bool,
    /// `AddTopic` takes over a topic that a message has added and that has no value. Earlier it stays a message's.
    pub adding_adopts_message_topic: bool,
    /// An update with the headers of an expiring message takes over its topic. Earlier the topic stays a message's.
    pub expiring_update_adopts_message_topic: bool,
    /// The former options of a replaced subscription are kept on request. Earlier they are overwritten.
    pub replaced_subscriptions_are_kept: bool,
    /// The expiry interval of a will begins at its publication. Earlier the will is published with its headers as set.
    pub will_expiry_starts_at_publication: bool,
    /// A message marks the wills of its device's former connections as overtaken. Earlier it leaves them alone.
    pub messages_overtake_wills: bool,
    /// The wills of a failed node's sessions give way to newer connections. Earlier they are published regardless.
    pub node_loss_strands_wills: bool,

    /// Work above the limit of one command is done in steps. Level 7 refuses it, and has higher prices for expressions.
    pub work_is_paced: bool,
    /// Sessions share memory by their class and the limits of their roles. Earlier the limits are fixed.
    pub resources_are_shared_fairly: bool,
    /// The topics of end users leave a part of the state limit to backends. Earlier they may take all of it.
    pub backends_have_state_reserve: bool,
    /// A principal with few console logins can exceed the cluster's limit. Earlier the limit refuses everyone.
    pub console_logins_have_reserve: bool,
    /// The state limit bounds the number of removal policies. Earlier their number has a fixed limit.
    pub state_limit_bounds_policies: bool,
    /// Every removal policy records its author. Earlier only a policy that names topics to remove does.
    pub all_policies_have_authors: bool,
    /// A removal policy counts only the subscribers that may read its topic. Earlier it counts all.
    pub policies_count_only_readers: bool,
    /// An administrator passes the writer's lock of a disconnected end user. Earlier the lock refuses everyone.
    pub abandoned_locks_yield: bool,
    /// An overdue will is deleted when its restarted client sets the same will or writes its topic. Earlier it stays.
    pub late_wills_are_superseded: bool,
    /// The will of an ended session keeps the session's principal. Earlier it has none.
    pub ended_wills_keep_principal: bool,
    /// A command can have an idempotency key. Earlier such a command is undecodable.
    pub accepts_request_keys: bool,

    /// A new password ends the console logins of its principal. Earlier they last until they expire.
    pub new_password_ends_console_logins: bool,
    /// An event that is over a minute ahead of the clock does not bind later events. Earlier that takes more than a day.
    pub series_ignore_near_future: bool,
    /// Only the state limit bounds the sessions. Earlier their bytes and the number of detached ones have fixed limits too,
    /// and they count with the memory of their former representation.
    pub sessions_follow_memory: bool,
    /// All safeguards apply. Earlier only those do that the rules enable.
    pub safeguards_always_apply: bool,
    /// Sessions end with their token, and with the backend that gave their ticket. Earlier they stay open.
    pub withdrawals_end_sessions: bool,
    /// Views and removal policies follow the roles of their author's principal. Earlier they keep the recorded roles.
    pub authors_have_present_roles: bool,
    /// Equal and transient values restart the timer of `no updates`. Earlier only a new stored value does.
    pub every_write_restarts_timer: bool,
    /// Permissions from above stop at the prefix of a template, except for administrators. Earlier they reach its branches.
    pub templates_are_private: bool,
    /// Removing or revoking a stored principal refuses its earlier certificates and tickets. Earlier they log in again.
    pub certificates_end_with_principal: bool,
    /// A new lineage raises the sequences of locks beyond those of any lost entry. Earlier they can repeat.
    pub new_lineage_raises_fencing_tokens: bool,
    /// A login has only the roles that it was given. Earlier every stored principal and user of a handler also gets `CLIENT`.
    pub logins_have_only_given_roles: bool,
    /// `{$Subject}` is not filled if users from two sources could get the same branch. Earlier they share it.
    pub subjects_have_one_source: bool,
    /// A stored rule with a wildcard restricts the paths that it matches. Earlier it applies only to its literal path.
    pub wildcard_rules_restrict: bool,
    /// Branch mappings ignore the properties that a client has chosen, unless a rule trusts them. Earlier they see all.
    pub mappings_ignore_chosen_properties: bool,
    /// A branch mapping applies only while its author may expose its targets. Earlier that is checked once.
    pub mappings_have_authors: bool,
    /// A write is refused if its value has no room to wait for the views. Earlier the oldest waiting values are dropped.
    pub full_view_queue_refuses: bool,
    /// A stored value waits for the views behind the transient values of its topic. Earlier it overtakes and drops them.
    pub views_keep_order_of_values: bool,
    /// A value or a condition that fits the type of its topic is converted to that type. Earlier the types must be equal.
    pub fitting_values_are_converted: bool,
    /// A change of the rules or a revocation reaches the sessions in pages. Earlier a change reaches all in its own command, and the
    /// host of a revocation closes them.
    pub sessions_follow_in_pages: bool,
    /// The default backoff of a job is shortened by up to a quarter. Earlier jobs that fail together return together.
    pub backoffs_have_jitter: bool,
    /// Jobs whose leases expire repeatedly run one at a time. Earlier they are retried like other jobs.
    pub crashing_jobs_run_alone: bool,
    /// An operator can retry or drop any job by its position. Earlier the job must be dead.
    pub jobs_are_managed_in_every_state: bool,
    /// The delay `cancel` deletes the delayed jobs of a path. Earlier it is invalid.
    pub delayed_jobs_can_be_cancelled: bool,
}

/// The rules of each level, by its number. A command's context holds a reference, so more rules cost an update nothing.
static BY_LEVEL: [Rules; FeatureLevel::NEWEST.0 as usize + 1] = {
    let mut table = [const { Rules::at(FeatureLevel::OLDEST) }; _];
    let mut level = 0;
    #[expect(clippy::indexing_slicing, reason = "the compiler evaluates it")]
    while level < table.len() {
        table[level] = Rules::at(FeatureLevel(level as u8));
        level += 1;
    }
    table
};

impl Rules {
    /// The rules of a node's local log. They check no permissions, because the roles are in the cluster's log.
    pub const LOCAL: &'static Self = &Self::at(FeatureLevel::LOCAL);

    /// The rules of a level. A level that this version does not know has the newest rules.
    #[must_use]
    #[inline]
    pub fn of(level: FeatureLevel) -> &'static Self {
        let [.., newest] = &BY_LEVEL;
        BY_LEVEL.get(usize::from(level.0)).unwrap_or(newest)
    }

    const fn at(FeatureLevel(level): FeatureLevel) -> Self {
        Self {
            sessions_have_start_time: level >= SESSION_CONTROL.0,

            security_changes_are_revisions: level >= SECURITY.0,
            client_role_only_reads: level >= SECURITY.0,
            opening_detects_changed_credentials: level >= SECURITY.0,
            stale_commands_are_checked_again: level >= SECURITY.0,
            rights_changes_are_counted: level >= SECURITY.0,
            removal_checks_each_topic: level >= SECURITY.0,
            lost_rights_are_withdrawn: level >= SECURITY.0,
            role_loss_keeps_permitted_will: level >= SECURITY.0,
            wills_of_ended_sessions_are_withdrawn: level >= SECURITY.0,
            wills_need_permission: level >= SECURITY.0,
            keeps_audit_trail: level >= SECURITY.0,

            targeted_policies_have_authors: level >= VIEWS.0,
            member_changes_name_operator: level >= VIEWS.0,

            disclosure_needs_permission: level >= MESSAGING.0,
            takeover_deletes_will: level >= MESSAGING.0,
            unused_sessions_are_remembered: level >= MESSAGING.0,
            locks_pass_over_detached_sessions: level >= MESSAGING.0,
            passing_topics_keep_wills: level >= MESSAGING.0,
            series_ignore_far_future: level >= MESSAGING.0,
            former_runs_are_forgotten: level >= MESSAGING.0,

            work_is_limited: level >= BUDGETS.0,
            identities_have_shares: level >= BUDGETS.0,
            client_ids_are_per_principal: level >= BUDGETS.0,
            sessions_follow_principals: level >= BUDGETS.0,
            ticket_users_gain_no_roles: level >= BUDGETS.0,
            has_message_queue: level >= BUDGETS.0,
            payloads_are_adapted: level >= BUDGETS.0,
            adding_adopts_message_topic: level >= BUDGETS.0,
            expiring_update_adopts_message_topic: level >= BUDGETS.0,
            replaced_subscriptions_are_kept: level >= BUDGETS.0,
            will_expiry_starts_at_publication: level >= BUDGETS.0,
            messages_overtake_wills: level >= BUDGETS.0,
            node_loss_strands_wills: level >= BUDGETS.0,

            work_is_paced: level >= FAIR_SHARES.0,
            resources_are_shared_fairly: level >= FAIR_SHARES.0,
            backends_have_state_reserve: level >= FAIR_SHARES.0,
            console_logins_have_reserve: level >= FAIR_SHARES.0,
            state_limit_bounds_policies: level >= FAIR_SHARES.0,
            all_policies_have_authors: level >= FAIR_SHARES.0,
            policies_count_only_readers: level >= FAIR_SHARES.0,
            abandoned_locks_yield: level >= FAIR_SHARES.0,
            late_wills_are_superseded: level >= FAIR_SHARES.0,
            ended_wills_keep_principal: level >= FAIR_SHARES.0,
            accepts_request_keys: level >= FAIR_SHARES.0,

            new_password_ends_console_logins: level >= FeatureLevel::SAFE_DEFAULTS.0,
            series_ignore_near_future: level >= FeatureLevel::SAFE_DEFAULTS.0,
            sessions_follow_memory: level >= FeatureLevel::SAFE_DEFAULTS.0,
            safeguards_always_apply: level >= FeatureLevel::SAFE_DEFAULTS.0,
            withdrawals_end_sessions: level >= FeatureLevel::SAFE_DEFAULTS.0,
            authors_have_present_roles: level >= FeatureLevel::SAFE_DEFAULTS.0,
            every_write_restarts_timer: level >= FeatureLevel::SAFE_DEFAULTS.0,
            templates_are_private: level >= FeatureLevel::SAFE_DEFAULTS.0,
            certificates_end_with_principal: level >= FeatureLevel::SAFE_DEFAULTS.0,
            new_lineage_raises_fencing_tokens: level >= FeatureLevel::SAFE_DEFAULTS.0,
            logins_have_only_given_roles: level >= FeatureLevel::SAFE_DEFAULTS.0,
            subjects_have_one_source: level >= FeatureLevel::SAFE_DEFAULTS.0,
            wildcard_rules_restrict: level >= FeatureLevel::SAFE_DEFAULTS.0,
            mappings_ignore_chosen_properties: level >= FeatureLevel::SAFE_DEFAULTS.0,
            mappings_have_authors: level >= FeatureLevel::SAFE_DEFAULTS.0,
            full_view_queue_refuses: level >= FeatureLevel::SAFE_DEFAULTS.0,
            views_keep_order_of_values: level >= FeatureLevel::SAFE_DEFAULTS.0,
            fitting_values_are_converted: level >= FeatureLevel::SAFE_DEFAULTS.0,
            sessions_follow_in_pages: level >= FeatureLevel::SAFE_DEFAULTS.0,
            backoffs_have_jitter: level >= FeatureLevel::SAFE_DEFAULTS.0,
            crashing_jobs_run_alone: level >= FeatureLevel::SAFE_DEFAULTS.0,
            jobs_are_managed_in_every_state: level >= FeatureLevel::SAFE_DEFAULTS.0,
            delayed_jobs_can_be_cancelled: level >= FeatureLevel::SAFE_DEFAULTS.0,
        }
    }

    /// The rules that the security store needs to compute rights.
    pub(crate) fn leniency(&self) -> Leniency {
        Leniency {
            has_optional_safeguards: !self.safeguards_always_apply,
            has_open_templates: !self.templates_are_private,
            gives_client_role: !self.logins_have_only_given_roles,
            shares_subjects: !self.subjects_have_one_source,
            ignores_wildcards: !self.wildcard_rules_restrict,
            maps_chosen_properties: !self.mappings_ignore_chosen_properties,
        }
    }

    /// How far an event's time can be ahead of the clock and still bind later events. Beyond that, it is taken for a mistake.
    pub(crate) fn series_ahead_ms_max(&self) -> u64 {
        if self.series_ignore_near_future {
            60_000
        } else if self.series_ignore_far_future {
            24 * 60 * 60 * 1_000
        } else {
            u64::MAX
        }
    }

    /// The work that each command begins with. A state limit implies level 7, of which a local log has no other record.
    #[inline]
    pub(crate) fn work(&self, has_state_limit: bool) -> Work {
        if self.work_is_paced {
            Work::PACED
        } else if self.work_is_limited || has_state_limit {
            Work::REFUSING
        } else {
            Work::UNLIMITED
        }
    }
}
