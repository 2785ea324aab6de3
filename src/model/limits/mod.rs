//! Every bound that the domain enforces, unit last.

mod fair_share;
pub mod table;

pub use self::fair_share::{ClientClass, Demand, FairShare};
pub use self::table::{Exceeded, Limit};

/// A topic path, in bytes of UTF-8.
pub const PATH_BYTES_MAX: usize = 1024;
/// A topic's value.
pub const VALUE_BYTES_MAX: usize = 1024 * 1024;
/// Estimated memory of a topic whose value may still grow when the state is too large for new topics, in bytes.
pub const SMALL_TOPIC_BYTES_MAX: usize = 2 * 1024;
/// Events that a time series keeps.
pub const SERIES_EVENTS_MAX: usize = 100_000;
/// Estimated memory of these events, in bytes. The newest is always kept.
pub const SERIES_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The headers that an event of a time series gets beside those of its publisher, as CBOR.
pub const SERIES_HEADERS_BYTES_MAX: usize = 512;
/// Events in one answer about a time series.
pub const SERIES_PAGE_EVENTS_MAX: usize = 1_000;
/// Estimated bytes of these events. An answer holds one event at least.
pub const SERIES_PAGE_BYTES_MAX: usize = 512 * 1024;
/// One command in the log: a value, its path and its other fields.
pub const COMMAND_BYTES_MAX: usize = VALUE_BYTES_MAX + 32 * 1024;
/// The headers of a value, as CBOR.
pub const HEADERS_BYTES_MAX: usize = 4 * 1024;
/// A soft bound: the proposer closes an entry that has reached it; a larger command travels alone.
pub const ENTRY_BYTES_SOFT: usize = 256 * 1024;
/// Commands in one entry; an [`Index`](super::id::Index) has 16 bits for them.
pub const ENTRY_COMMANDS_MAX: usize = 65_535;
/// A selector's text.
pub const SELECTOR_BYTES_MAX: usize = 8 * 1024;
/// The compiled form of one regular expression in a selector, as estimated before it is compiled.
pub const REGEX_BYTES_MAX: usize = 256 * 1024;
/// The compiled forms of all regular expressions in one selector, as estimated.
pub const SELECTOR_COMPILED_BYTES_MAX: usize = 1024 * 1024;
/// Selectors in a selector set.
pub const SELECTOR_SET_MAX: usize = 256;
/// Nodes in one update constraint, and its depth.
pub const CONSTRAINT_NODES_MAX: usize = 64;

/// Steps of one transaction.
pub const TRANSACTION_STEPS_MAX: usize = 256;

/// Bytes of a transaction that only checks, from a session that may update no topic.
pub const READER_TRANSACTION_BYTES_MAX: usize = 32 * 1024;
/// One update constraint, as bytes or as text: it may hold a value.
pub const CONSTRAINT_BYTES_MAX: usize = VALUE_BYTES_MAX + 16 * 1024;
/// Selections (select and deselect entries) that a session holds over all its scopes.
pub const SELECTIONS_MAX: usize = 1024;
/// The compiled forms of all regular expressions in a session's selections, as estimated.
pub const SELECTIONS_COMPILED_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The name of a selection scope.
pub const SCOPE_BYTES_MAX: usize = 256;
/// Metric collectors of a cluster.
pub const COLLECTORS_MAX: usize = 64;
/// Groups that a collector counts.
pub const COLLECTOR_GROUPS_MAX: u32 = 1_000;
/// The same, if its definition does not say how many.
pub const COLLECTOR_GROUPS: u32 = 100;
/// Properties by which a collector groups sessions.
pub const COLLECTOR_PROPERTIES_MAX: usize = 8;
/// The name of a collector, the key of such a property, and the value of a label in its figures, in bytes.
pub const COLLECTOR_LABEL_BYTES_MAX: usize = 256;
/// Locks that a session holds or waits for.
pub const LOCKS_MAX: usize = 64;
/// The value of a session's will.
pub const WILL_BYTES_MAX: usize = 64 * 1024;
/// Named subscriptions of one session, whatever limit its commands name. Each is a selection.
pub const SUBSCRIPTIONS_MAX: usize = 65_536;
/// Shared subscriptions of the cluster, for a command that names no limits. All of them may select the same value.
pub const SHARED_SUBSCRIPTIONS_MAX: usize = 2_048;
/// The same of one principal.
pub const PRINCIPAL_SHARED_SUBSCRIPTIONS_MAX: usize = 512;
/// Shared subscriptions of ended sessions whose messages wait for another member.
pub const REMAINDERS_MAX: usize = 16_384;
/// The same of one principal.
pub const PRINCIPAL_REMAINDERS_MAX: usize = 1_024;
/// Messages to one session whose delivery exactly once is recorded as unfinished.
pub const EXCHANGES_MAX: usize = 128;
/// Handlers that a session has registered, of every kind.
pub const HANDLERS_MAX: usize = 64;
/// The same of all sessions together.
pub const ALL_HANDLERS_MAX: usize = 50_000;
/// Calls that wait for the answers of one client, without the reserve.
pub const HANDLER_REQUESTS_MAX: usize = 256;
/// Large results of reads that wait for the clients of one node, without the reserve.
pub const UNREAD_RESULTS_MAX: usize = 1_024;
/// Selections whose missing topics one node notifies at once, without the reserve.
pub const MISSING_TOPICS_MAX: usize = 512;
/// Properties of a session that one handler receives, with their keys.
pub const CALL_PROPERTIES_BYTES_MAX: usize = 48 * 1024;
/// Sessions that one request selects by a filter.
pub const RECIPIENTS_MAX: usize = 65_536;
/// Sessions that wait for one lock.
pub const LOCK_WAITERS_MAX: usize = 1_000;
/// A removal policy's text.
pub const REMOVAL_POLICY_BYTES_MAX: usize = 1024;
/// Conditions of a removal policy.
pub const REMOVAL_CONDITIONS_MAX: usize = 16;
/// Topics with a removal policy.
pub const REMOVAL_POLICIES_MAX: usize = 100_000;
/// Sessions on whose end the removal of one topic depends.
pub const REMOVAL_SESSIONS_MAX: usize = 1_000;
/// Topic notification listeners that a session holds.
pub const LISTENERS_MAX: usize = 64;
/// Items that one paged command touches: removals, expiries.
pub const PAGE_ITEMS_MAX: usize = 1_000;
/// Topics that one paged command visits.
pub const PAGE_VISITS_MAX: usize = 10_000;
/// Work that one command may spend on comparing selectors, constraints and filters. A unit is an estimate of one nanosecond
/// of CPU time in the worst case. It depends only on the command and the state, so every node counts the same.
pub const COMMAND_WORK_MAX: usize = 25_000_000;
/// Work that cannot be divided among commands, in the same units, from feature level 8 on. The sizes of requests keep all
/// but session trees, security scripts and changes of many sessions far below it.
pub const INDIVISIBLE_WORK_MAX: usize = 4_000_000_000;
/// Work of compiling the regular expressions of a transaction, and at feature level 7 of any command, in the same units.
pub const COMPILING_WORK_MAX: usize = 16_000_000;
/// Work of comparing the selectors of topic views with one path in one step, in the same units.
pub const VIEW_COMPARISON_WORK_MAX: usize = COMMAND_WORK_MAX / 2;
/// Commands of one session that may be unanswered; its answer ring keeps at least as many.
pub const SESSION_IN_FLIGHT_MAX: usize = 1_024;
/// Bytes that the details of a session's kept answers may take before pages of removals are
/// rejected, since their answers hold a path. The details of other commands take at most half of
/// it.
pub const ANSWER_DETAILS_BYTES_MAX: usize = 128 * 1024;
/// A session property's key and value together.
pub const PROPERTY_BYTES_MAX: usize = 4 * 1024;
/// The key and the JSON text of a list that fills permission templates.
pub const LIST_BYTES_MAX: usize = 16 * 1024;
/// Elements of such a list.
pub const LIST_ELEMENTS_MAX: usize = 512;
/// Templates that a list fills. Together with the length of lists, this bounds the work of computing a session's rights.
pub const LIST_TEMPLATES_MAX: usize = 16;
/// Longest identifier that a client chooses, in bytes.
pub const CLIENT_ID_BYTES_MAX: usize = 256;
/// Properties of one session.
pub const PROPERTIES_MAX: usize = 64;
/// A principal's name.
pub const PRINCIPAL_BYTES_MAX: usize = 256;
/// Secrets that were issued for a session and that its client has not presented yet: one for each
/// node that it asked at the same time.
pub const SECRETS_GIVEN_MAX: usize = 8;
/// Sessions that have ended unused and are remembered, so that a late copy of their opening is refused.
pub const UNUSED_SESSIONS_MAX: usize = 4_096;
/// Estimated memory of the selections and listeners of one session, in bytes.
pub const SESSION_INTERESTS_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Comparisons between members of selectors during one change of selections: this many to find out
/// whether the new entry is redundant, and this many to drop entries that it covers. An entry whose
/// comparison would exceed the budget is kept, even if it is covered.
pub const SELECTION_CHECKS_MAX: usize = 4_096;
/// Estimated memory of a small session with its selections, in bytes. A full cluster admits it if it ends with its connection.
pub const SMALL_SESSION_BYTES_MAX: usize = 16 * 1024;
/// Estimated memory of the sessions of one external identity, while all sessions take more than half of their limit. The
/// answers of its detached sessions have a separate share of the same size.
pub const IDENTITY_SESSIONS_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Detached sessions of one external identity, while the cluster has more than half of its limit.
pub const IDENTITY_DETACHED_SESSIONS_MAX: usize = 256;
/// Levels of nesting in a JSON value.
pub const JSON_DEPTH_MAX: usize = 128;
/// Roles of one session, and the length of each.
pub const ROLES_MAX: usize = 64;
/// A role's name.
pub const ROLE_BYTES_MAX: usize = 256;
/// Records of the audit trail of each kind: log-ins, refusals, changes.
pub const AUDIT_RECORDS_MAX: usize = 5_000;
/// Estimated memory of these records of one kind, in bytes.
pub const AUDIT_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Notes that one command adds to the audit trail.
pub const AUDIT_NOTES_MAX: usize = 33;
/// Principals in the authentication store.
pub const PRINCIPALS_MAX: usize = 10_000;
/// Roles that the security store knows.
pub const STORED_ROLES_MAX: usize = 1_000;
/// Assignments of permissions to roles at paths, and isolated paths.
pub const PATH_PERMISSIONS_MAX: usize = 10_000;
/// Assignments of permissions to roles at templates.
pub const TEMPLATES_MAX: usize = 256;
/// Paths whose branches have a quota.
pub const QUOTAS_MAX: usize = 64;
/// The largest quota of topics for a branch. It bounds the work of counting one.
pub const BRANCH_TOPICS_MAX: usize = 100_000;
/// Certificate authorities whose certificates log clients in.
pub const AUTHORITIES_MAX: usize = 16;
/// The certificates of such an authority, in PEM format.
pub const CERTIFICATE_BYTES_MAX: usize = 16 * 1024;
/// Issuers of JSON Web Tokens.
pub const ISSUERS_MAX: usize = 256;
/// The number of issuers that members below feature level 8 accept.
pub const LEVEL_7_ISSUERS_MAX: usize = 16;
/// Audiences of one issuer, and separately the values of all claims that it requires.
pub const ISSUER_VALUES_MAX: usize = 1_024;
/// The name of an issuer or authority.
pub const PROVIDER_BYTES_MAX: usize = 32;
/// The URL of an issuer.
pub const ISSUER_URL_BYTES_MAX: usize = 1_024;
/// The JSON Web Key Set of an issuer.
pub const KEY_SET_BYTES_MAX: usize = 64 * 1024;
/// Mappings of claims to roles and properties, of all issuers.
pub const CLAIM_MAPPINGS_MAX: usize = 1_024;
/// An audience, and a claim, value or property in such a mapping.
pub const CLAIM_BYTES_MAX: usize = 512;
/// Principals of issuers and authorities whose credentials are revoked.
pub const REVOCATIONS_MAX: usize = 100_000;
/// Console logins that are valid at the same time.
pub const CONSOLE_LOGINS_MAX: usize = 10_000;
/// Groups of shared subscriptions that are reserved for roles.
pub const RESERVED_GROUPS_MAX: usize = 1_000;
/// The name of a group of shared subscriptions.
pub const GROUP_BYTES_MAX: usize = 256;
/// Session properties whose values clients may choose.
pub const TRUSTED_PROPERTIES_MAX: usize = 64;
/// Authentication handlers that are asked in turn.
pub const AUTHENTICATION_HANDLERS_MAX: usize = 16;
/// Bearer tokens that are valid at the same time.
pub const TOKENS_MAX: usize = 10_000;
/// A script that changes the security store.
pub const SCRIPT_BYTES_MAX: usize = 512 * 1024;
/// Statements of such a script.
pub const SCRIPT_STATEMENTS_MAX: usize = 50_000;
/// Changes of the security store that can be shown and undone.
pub const REVISIONS_MAX: usize = 100;
/// The scripts of these changes together; only the newest may be larger alone.
pub const REVISIONS_BYTES_MAX: usize = 512 * 1024;
/// A password in clear text.
pub const PASSWORD_BYTES_MAX: usize = 1_024;
/// A password hash as a PHC string.
pub const PASSWORD_HASH_BYTES_MAX: usize = 512;
/// Members of a cluster, of every role.
pub const MEMBERS_MAX: usize = 64;
/// A member's name.
pub const NODE_NAME_BYTES_MAX: usize = 256;
/// Bytes of one snapshot record; only a single item that is larger makes a larger record.
pub const SNAPSHOT_RECORD_BYTES: usize = 64 * 1024;
/// A JSON pointer's text.
pub const POINTER_BYTES_MAX: usize = 1024;
/// The results of one fetch: paths, values, properties. A page holds one result at least.
pub const FETCH_BYTES_MAX: usize = 1024 * 1024;
/// Topics that one fetch visits before it returns an incomplete page.
pub const FETCH_VISITS_MAX: usize = 1_000_000;
/// The name of a topic view.
pub const VIEW_NAME_BYTES_MAX: usize = 256;
/// The specification of a topic view.
pub const VIEW_BYTES_MAX: usize = 8 * 1024;
/// Topic views of a cluster.
pub const VIEWS_MAX: usize = 4_096;
/// Estimated memory of their specifications, in bytes.
pub const VIEWS_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Reference topics of one view.
pub const VIEW_REFERENCES_MAX: usize = 500_000;
/// Reference topics of all views.
pub const REFERENCES_MAX: usize = 1_000_000;
/// Reference topics that a view makes of one source.
pub const VIEW_EXPANDED_MAX: usize = 1_000;
/// Views between a topic that clients write and a reference topic.
pub const VIEW_CHAIN_MAX: u8 = 8;
/// Values of the reference topics that a view makes of one source, in bytes. What a delay keeps of them has to fit into one
/// record of a snapshot.
pub const VIEW_SOURCE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// What a view does for one source: bytes that it reads and copies, and steps of regular expressions.
pub const VIEW_SOURCE_WORK_MAX: usize = 16 * 1024 * 1024;
/// A text that a view compares with a regular expression, in bytes. A longer one does not match.
pub const VIEW_MATCHED_BYTES_MAX: usize = 4 * 1024;
/// Values of all reference topics, in bytes.
pub const REFERENCES_BYTES_MAX: usize = 1024 * 1024 * 1024;
/// Changed topics that wait to be passed to topic views.
pub const VIEWS_BACKLOG_MAX: usize = 100_000;
/// Work for topic views that one command does: a unit is a source that a view reads, a kibibyte of a value that is read or
/// changed, a few selectors that are compared with a path, or a reference topic that is added, changed or removed.
pub const VIEW_WORK_MAX: usize = 2_000;
/// The same for all commands of clients in one entry of the log. An entry may have thousands, and while it is applied the
/// node does nothing else with its state.
pub const VIEW_ENTRY_WORK_MAX: usize = 4 * VIEW_WORK_MAX;
/// Estimated memory of the changes that wait because of delays of topic views, in bytes, of those that throttles hold back,
/// and of values that topics do not keep and that wait for the views: so much each.
pub const VIEWS_WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Estimated memory of which topic views select which topics, in bytes. It is not part of the replicated state.
pub const VIEWS_REMEMBERED_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Branch mappings of a cluster.
pub const BRANCH_MAPPINGS_MAX: usize = 256;
/// Estimated memory of them, in bytes. A session's tree is found by comparing the session with their filters.
pub const BRANCH_MAPPINGS_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Rows of one branch mapping.
pub const MAPPING_ROWS_MAX: usize = 4_096;
/// Its texts: paths and session filters.
pub const MAPPING_BYTES_MAX: usize = 256 * 1024;
/// Different properties that its session filters name.
pub const MAPPING_PROPERTIES_MAX: usize = 64;
/// Remote servers of a cluster.
pub const REMOTES_MAX: usize = 64;
/// The name of a remote server, and that of its credentials.
pub const REMOTE_NAME_BYTES_MAX: usize = 64;
/// Addresses of the nodes of one remote server.
pub const REMOTE_ADDRESSES_MAX: usize = 16;
/// Topics that are copied of one remote server.
pub const REMOTE_TOPICS_MAX: usize = 1_000_000;
