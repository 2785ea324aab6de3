//! One file per command: its fields, its archives, its rules (sender, feature level, target,
//! permissions, audit note, description) and what it does.
//!
//! `apply` takes the parts of the state that the command may change. It checks everything before it
//! changes anything: a rejection leaves no trace but the answer. It cannot panic and cannot fail.
//!
//! A new command is a file here, with its `mod` line and its row of the table below. It implements
//! `CommandRules`, or the shorter `InternalRules` if it is the cluster's own and has no target.
//! A client's command also needs a variant of `ClientCommand`, an arm in `translate/mod.rs`, a method of
//! `Client`, a row in `docs/reference/protocol.md` and a line in each of three files of `tests/fixtures`.

pub(super) mod abandoned_locks;
pub(super) mod acquire_lock;
pub(super) mod add_member;
pub(super) mod add_message_topic;
pub(super) mod add_topic;
pub(super) mod advance_receipts;
pub(super) mod append_event;
pub(super) mod apply_remote;
pub(super) mod authors;
pub(super) mod begin_lineage;
pub(super) mod bootstrap_cluster;
pub(super) mod change_security;
pub(super) mod close_session;
mod consequences;
pub(super) mod control_sessions;
pub(super) mod deal;
pub(super) mod derive_topics;
pub(super) mod detach_session;
pub(super) mod edit_event;
pub(super) mod expire_sessions;
#[cfg(test)]
pub(super) mod fixture;
pub(super) mod follow_rules;
pub(super) mod late_wills;
pub(super) mod listen;
pub(super) mod move_session;
pub(super) mod node_lost;
pub(super) mod node_started;
pub(super) mod note_removals;
pub(super) mod open_session;
pub(super) mod open_stream;
pub(super) mod open_topic;
pub(super) mod patch_topic;
pub(super) mod prepend_events;
mod publish;
pub(super) mod publish_message;
pub(super) mod publish_will;
pub(super) mod put_branch_mapping;
pub(super) mod put_collector;
pub(super) mod put_remote;
pub(super) mod put_view;
pub(super) mod queue_messages;
pub(super) mod reauthenticate;
pub(super) mod record_audit;
pub(super) mod record_backup;
pub(super) mod record_overflows;
pub(super) mod record_receipts;
pub(super) mod refused;
pub(super) mod register_handler;
pub(super) mod release_lock;
pub(super) mod release_message;
pub(super) mod remote_branch;
pub(super) mod remove_by_policy;
pub(super) mod remove_collector;
pub(super) mod remove_remote;
pub(super) mod remove_spent_topics;
pub(super) mod remove_topics;
pub(super) mod remove_view;
pub(super) mod replace_hashes;
pub(super) mod resume_session;
pub(super) mod revoke_logins;
pub(super) mod rise_of_level;
pub(super) mod select;
pub(super) mod set_anonymous;
pub(super) mod set_by_path;
pub(super) mod set_capacity;
pub(super) mod set_console_token;
pub(super) mod set_issuer_keys;
pub(super) mod set_member_role;
pub(super) mod set_or_add;
pub(super) mod set_password;
pub(super) mod set_reconnect_timeout;
pub(super) mod set_topic;
pub(super) mod set_will;
pub(super) mod settle_remainder;
pub(super) mod subscribe;
mod takeover;
pub(super) mod transact;
pub(super) mod unlisten;
pub(super) mod unregister_handler;
pub(super) mod update;
pub(super) mod update_with;
pub(super) mod withdraw;
mod work_queue;

pub(super) use self::work_queue::{advance_queues, manage_queue, put_queue, take_jobs};

// The name by which the fixture knows this crate.
#[cfg(test)]
use crate as domain;

/// Passes the table of structured commands to a macro. A row is the stored kind, which is never changed or reused, the
/// command's file and type, and the arguments of its `apply`. The first line names all that a row may ask for.
macro_rules! table {
    ($make:ident) => {
        $make! {
            topics, sessions, configuration, rights, views, queues; context, effects;
            1 = add_topic::AddTopic(topics, sessions, context, effects),
            2 = open_topic::OpenTopic(topics),
            3 = set_topic::SetTopic(topics, sessions, context, effects),
            4 = open_stream::OpenStream(topics, sessions, context, effects),
            5 = remove_topics::RemoveTopics(topics, sessions, rights, configuration, context, effects),
            6 = open_session::OpenSession(topics, sessions, configuration, context, effects),
            7 = move_session::MoveSession(sessions, configuration, effects),
            8 = detach_session::DetachSession(sessions, context, effects),
            9 = close_session::CloseSession(sessions, context, effects),
            10 = expire_sessions::ExpireSessions(sessions, context, effects),
            11 = node_started::NodeStarted(sessions, configuration, context, effects),
            12 = node_lost::NodeLost(sessions, context, effects),
            13 = select::Select(sessions, context, effects),
            14 = listen::Listen(sessions, context, effects),
            15 = unlisten::Unlisten(sessions, context, effects),
            16 = bootstrap_cluster::BootstrapCluster(configuration, context, effects),
            17 = set_password::SetPassword(configuration, context, effects),
            18 = set_anonymous::SetAnonymous(configuration, context, effects),
            19 = begin_lineage::BeginLineage(sessions, configuration, context, effects),
            20 = add_member::AddMember(configuration, context, effects),
            21 = set_member_role::SetMemberRole(configuration, context, effects),
            22 = control_sessions::ControlSessions(topics, sessions, configuration, context, effects),
            23 = acquire_lock::AcquireLock(sessions, context),
            24 = release_lock::ReleaseLock(sessions, context, effects),
            25 = note_removals::NoteRemovals(topics, context),
            26 = remove_by_policy::RemoveByPolicy(topics, sessions, rights, configuration, context, effects),
            27 = set_will::SetWill(sessions, context),
            28 = publish_will::PublishWill(topics, sessions, views, rights, configuration, context, effects),
            29 = change_security::ChangeSecurity(topics, sessions, views, configuration, context, effects),
            30 = reauthenticate::Reauthenticate(topics, sessions, configuration, effects),
            31 = record_audit::RecordAudit(configuration, context),
            32 = register_handler::RegisterHandler(sessions, context),
            33 = unregister_handler::UnregisterHandler(sessions, context),
            36 = put_view::PutView(views, configuration, sessions, context, effects),
            37 = remove_view::RemoveView(views, effects),
            38 = derive_topics::DeriveTopics(views, context),
            40 = append_event::AppendEvent(topics, sessions, context, effects),
            41 = edit_event::EditEvent(topics, sessions, rights, configuration, context, effects),
            42 = put_collector::PutCollector(configuration, context, effects),
            43 = remove_collector::RemoveCollector(configuration, effects),
            44 = put_branch_mapping::PutBranchMapping(sessions, rights, configuration, context, effects),
            45 = put_remote::PutRemote(topics, context),
            46 = remove_remote::RemoveRemote(topics, context, effects),
            47 = apply_remote::ApplyRemote(topics, sessions, context, effects),
            48 = publish_message::PublishMessage(topics, sessions, views, context, effects),
            49 = release_message::ReleaseMessage(sessions, context),
            50 = subscribe::Subscribe(sessions, queues, context, effects),
            51 = record_receipts::RecordReceipts(sessions, context),
            52 = set_reconnect_timeout::SetReconnectTimeout(sessions, context),
            53 = settle_remainder::SettleRemainder(sessions, context),
            54 = add_message_topic::AddMessageTopic(topics, sessions, context, effects),
            55 = set_capacity::SetCapacity(configuration),
            100 = queue_messages::QueueMessages(sessions, context),
            105 = remove_spent_topics::RemoveSpentTopics(topics, sessions, context, effects),
            115 = replace_hashes::ReplaceHashes(configuration),
            120 = set_issuer_keys::SetIssuerKeys(configuration, context, effects),
            121 = revoke_logins::RevokeLogins(topics, sessions, configuration, context, effects),
            122 = set_console_token::SetConsoleToken(topics, sessions, configuration, context, effects),
            130 = transact::Transact(topics, sessions, queues, rights, configuration, context, effects),
            140 = resume_session::ResumeSession(topics, sessions, configuration, effects),
            141 = advance_receipts::AdvanceReceipts(sessions),
            142 = record_overflows::RecordOverflows(sessions),
            150 = record_backup::RecordBackup(configuration, context),
            151 = prepend_events::PrependEvents(topics, sessions, context),
            160 = put_queue::PutQueue(queues, sessions),
            161 = manage_queue::ManageQueue(queues, context),
            162 = take_jobs::TakeJobs(queues, sessions, rights, configuration, context),
            163 = advance_queues::AdvanceQueues(queues, context),
            170 = set_or_add::SetOrAdd(topics, sessions, context, effects),
            171 = patch_topic::PatchTopic(topics, sessions, context, effects),
            180 = follow_rules::FollowRules(topics, sessions, rights, configuration, context, effects),
        }
    };
}
pub(super) use table;
