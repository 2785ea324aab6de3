//! One scenario for each rule, with its result at the last level without the rule and at the first level with it.

mod mappings;
mod messages;
mod pages;
mod queues;
mod resources;
mod rights;
mod safe_defaults;
mod sessions;
mod topics;
mod views;
mod wills;

use super::Rules;
use crate::apply::fixture::{Fixture, TWO, opening};
use crate::command::archive::StoredCommand;
use crate::command::{ChangeSecurity, CloseSession, Command, DetachSession, OpenSession};
use crate::effect::CloseReason;
use crate::id::SessionId;
use crate::limits::Limit;
use crate::node::feature_level::FeatureLevel;
use crate::outcome::{Outcome, Rejection};
use crate::topic::message::{EXPIRES, EXPIRY};

const ANN: SessionId = SessionId(7);
const BOB: SessionId = SessionId(8);

/// A row is a rule, its first level, and the results of the function of the same name before and from that level.
macro_rules! scenarios {
    ($($module:ident::$rule:ident, $level:literal: $before:expr => $after:expr;)*) => {
        // This pattern does not compile while a rule has no row.
        const _: fn(Rules) = |Rules { $($rule: _),* }| ();

        $(
            #[test]
            fn $rule() {
                let result_at = |level| $module::$rule(&mut Fixture::of_level(FeatureLevel(level)));
                assert_eq!(result_at($level - 1), $before, "before level {}", $level);
                assert_eq!(result_at($level), $after, "at level {}", $level);
            }
        )*
    };
}

scenarios! {
    sessions::sessions_have_start_time, 3: None => Some("5001000".to_owned());

    rights::security_changes_are_revisions, 4: [0, 0] => [1, 2];
    rights::client_role_only_reads, 4: ["CLIENT"] => ["CLIENT", "TOPIC_CONTROL"];
    rights::opening_detects_changed_credentials, 4: None => Some(Rejection::ConfigurationConflict);
    rights::stale_commands_are_checked_again, 4: Some(Rejection::StaleRoles) => None;
    rights::rights_changes_are_counted, 4: 0 => 1;
    rights::removal_checks_each_topic, 4: [""; 0] => ["a"];
    rights::lost_rights_are_withdrawn, 4: Some(ANN) => None;
    rights::role_loss_keeps_permitted_will, 4: false => true;
    wills::wills_of_ended_sessions_are_withdrawn, 4: true => false;
    wills::wills_need_permission, 4: Some("offline".to_owned()) => None;
    rights::keeps_audit_trail, 4: [0, 0] => [1, 2];

    topics::targeted_policies_have_authors, 5: false => true;
    resources::member_changes_name_operator, 5: false => true;

    rights::disclosure_needs_permission, 6: None => Some(Rejection::StaleRoles);
    wills::takeover_deletes_will, 6: true => false;
    sessions::unused_sessions_are_remembered, 6: None => Some(Rejection::SessionExists);
    sessions::locks_pass_over_detached_sessions, 6: TWO => ANN;
    wills::passing_topics_keep_wills, 6: false => true;
    topics::series_ignore_far_future, 6: Some(Rejection::EventTooEarly) => None;
    resources::former_runs_are_forgotten, 6: 21 => 18;

    resources::work_is_limited, 7: None => Some(Rejection::TooExpensive);
    resources::identities_have_shares, 7: None => Some(Rejection::TooManySessions);
    sessions::client_ids_are_per_principal, 7: Some(Rejection::ClientIdTaken) => None;
    rights::sessions_follow_principals, 7: true => false;
    rights::ticket_users_gain_no_roles, 7: ["CLIENT", "NEW"] => ["CLIENT"];
    messages::has_message_queue, 7: 0 => 100;
    messages::payloads_are_adapted, 7: "{}" => "\"online\"";
    messages::adding_adopts_message_topic, 7: 1 => 0;
    messages::expiring_update_adopts_message_topic, 7: 1 => 0;
    messages::replaced_subscriptions_are_kept, 7: 1 => 2;
    wills::will_expiry_starts_at_publication, 7: [format!("{EXPIRY} 2")] => [format!("{EXPIRES} 5003000")];
    wills::messages_overtake_wills, 7: [] => [ANN];
    wills::node_loss_strands_wills, 7: [] => [ANN];

    resources::work_is_paced, 8: Some(Rejection::TooExpensive) => None;
    resources::resources_are_shared_fairly, 8: Some(Rejection::TooManySessions) => None;
    resources::backends_have_state_reserve, 8: Some(Rejection::StateLimit) => None;
    resources::console_logins_have_reserve, 8: Some(Limit::ConsoleLogins.at(10_000).into()) => None;
    resources::state_limit_bounds_policies, 8: Some(Limit::RemovalPolicies.at(100_000).into()) => None;
    topics::all_policies_have_authors, 8: false => true;
    topics::policies_count_only_readers, 8: 0 => 1;
    sessions::abandoned_locks_yield, 8: Some(Rejection::ExclusiveWriter) => None;
    wills::late_wills_are_superseded, 8: true => false;
    wills::ended_wills_keep_principal, 8: None => Some("ann".to_owned());
    topics::accepts_request_keys, 8: Some(Rejection::Undecodable) => None;

    rights::new_password_ends_console_logins, 9: [true, true] => [true, false];
    topics::series_ignore_near_future, 9: Some(Rejection::EventTooEarly) => None;
    resources::sessions_follow_memory, 9: Some(Rejection::TooManySessions) => None;
    rights::safeguards_always_apply, 9: [true, true] => [false, false];
    rights::withdrawals_end_sessions, 9: [true; 4] => [false, true, false, false];
    rights::authors_have_present_roles, 9: [[2; 2]; 4] => [[1; 2], [2; 2], [0; 2], [0; 2]];
    topics::every_write_restarts_timer, 9: [1, 1] => [0, 1];
    rights::templates_are_private, 9: [true; 5] => [false, true, false, true, true];
    rights::certificates_end_with_principal, 9: [false; 3] => [true, true, false];
    sessions::new_lineage_raises_fencing_tokens, 9: false => true;
    safe_defaults::logins_have_only_given_roles, 9:
        ["ANONYMOUS VISITOR", "CLIENT USER", "CLIENT USER", "CLIENT USER", "CLIENT"] =>
        ["ANONYMOUS VISITOR", "CLIENT USER", "USER", "USER", "CLIENT"];
    safe_defaults::subjects_have_one_source, 9: [true; 6] => [false, false, false, false, true, true];
    safe_defaults::wildcard_rules_restrict, 9: [true; 9] => [false, false, true, false, true, true, true, false, true];
    mappings::mappings_ignore_chosen_properties, 9: [true; 6] => [false, true, true, true, false, true];
    mappings::mappings_have_authors, 9: [true; 5] => [true, false, true, false, false];
    views::full_view_queue_refuses, 9: (None, false) => (Some(Rejection::Overloaded), true);
    views::views_keep_order_of_values, 9: ["stored"] => ["message", "stored"];
    pages::sessions_follow_in_pages, 9: 0 => 1;
    queues::backoffs_have_jitter, 9: false => true;
    queues::crashing_jobs_run_alone, 9: 8 => 1;
    queues::jobs_are_managed_in_every_state, 9: (8, true) => (7, false);
    queues::delayed_jobs_can_be_cancelled, 9: (Some(Rejection::InvalidDelay), 9) => (None, 8);
    topics::fitting_values_are_converted, 9:
        [Some(Rejection::IncompatibleValue), Some(Rejection::UnsatisfiedConstraint)] => [None, None];
}

#[test]
fn a_local_log_and_an_unknown_level_have_the_rules_of_known_levels() {
    assert_eq!(Rules::LOCAL, Rules::of(FeatureLevel(3)));
    assert_eq!(Rules::of(FeatureLevel(u8::MAX)), Rules::of(FeatureLevel::NEWEST));
}

/// Makes the principals `app:…` end users. Their role `USER` can write topics, but has no `ACQUIRE_LOCK`.
const END_USERS: &str = r#"trust issuer "app" url "https://id.example" audience "q" roles ["USER"]
set "USER" default path permissions [UPDATE_TOPIC MODIFY_TOPIC]"#;

fn refusal(outcome: Outcome) -> Option<Rejection> {
    match outcome {
        Outcome::Rejected(reason) => Some(reason),
        _ => None,
    }
}

impl Fixture {
    fn login(&self, session: SessionId, principal: &str, roles: &[&str]) -> OpenSession {
        let (principal, seen) = (principal.to_owned(), self.entry);
        let roles = roles.iter().map(|role| (*role).to_owned()).collect();
        OpenSession { principal, roles, seen, ..opening(session) }
    }

    fn log_in(&mut self, session: SessionId, principal: &str, roles: &[&str]) {
        self.must(SessionId::CLUSTER, Command::OpenSession(self.login(session, principal, roles)));
    }

    fn detach(&mut self, session: SessionId) {
        self.must(SessionId::CLUSTER, Command::DetachSession(DetachSession { session, epoch: 1 }));
    }

    fn expire(&mut self, session: SessionId) {
        let close = CloseSession { session, reason: CloseReason::Expired };
        self.must(SessionId::CLUSTER, Command::CloseSession(close));
    }

    fn script(&self, script: &str) -> Command {
        let expected = self.machine.configuration().security().version();
        let (script, sample) = (script.to_owned(), ChangeSecurity::sample());
        Command::ChangeSecurity(ChangeSecurity {
            id: 0,
            expected,
            replaces: false,
            script,
            ..sample
        })
    }

    fn run_script(&mut self, script: &str) {
        self.must(SessionId::CLUSTER, self.script(script));
    }

    /// Applies a command, and returns the reason if it is refused.
    fn attempt(&mut self, session: SessionId, command: Command) -> Option<Rejection> {
        match session {
            SessionId::CLUSTER => refusal(self.cluster(command).0),
            session => refusal(self.send(session, command).0),
        }
    }

    #[track_caller]
    fn must(&mut self, session: SessionId, command: Command) {
        assert_eq!(self.attempt(session, command), None);
    }
}
