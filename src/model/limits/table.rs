//! The limits that a refusal can name. Error texts, metric labels and the table in the manual derive from these rows.

use std::fmt;

/// What a limit applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Each item of this kind.
    Item(&'static str),
    /// Each session.
    Session,
    /// Each principal.
    Principal,
    /// The clients of a node, by the rule of [`FairShare`](super::FairShare).
    NodePool,
    /// The clients of the cluster, by the same rule.
    ClusterPool,
    /// The cluster.
    Cluster,
}

/// Where the value of a limit comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// A constant.
    Fixed(usize),
    /// This setting.
    Setting(&'static str),
    /// Four times this setting.
    FourTimes(&'static str),
    /// The security rule `limit each identity`.
    Rule,
    /// A quota in the security rules.
    Quota,
    /// This option of `quorate queues put`.
    QueueOption(&'static str),
    /// The memory that the topics leave.
    Memory,
    /// The limit of the process's open files.
    Files,
    /// A constant that applies only below the newest feature level.
    Level,
}

/// The description of a limit.
#[derive(Debug, Clone, Copy)]
pub struct Row {
    /// The name in error texts and metrics.
    pub name: &'static str,
    /// What the limit applies to.
    pub scope: Scope,
    /// Where its value comes from.
    pub source: Source,
    /// What it counts.
    pub counts: &'static str,
    /// What a refused client can do.
    pub remedy: &'static str,
}

macro_rules! limits {
    ($($limit:ident = $name:literal, $scope:expr, $source:expr, $counts:literal, $remedy:literal;)+) => {
        /// A limit that users can meet.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Limit {
            $(#[doc = $counts] $limit,)+
        }

        impl Limit {
            /// All limits.
            pub const ALL: &[Self] = &[$(Self::$limit),+];
            /// The names of all limits.
            pub const NAMES: &[&str] = &[$($name),+];

            /// The description of the limit.
            #[must_use]
            pub const fn row(self) -> Row {
                use Scope::*;
                use Source::*;
                match self {
                    $(Self::$limit => Row { name: $name, scope: $scope, source: $source, counts: $counts, remedy: $remedy },)+
                }
            }
        }
    };
}

limits! {
    Selections = "selections", Session, Fixed(super::SELECTIONS_MAX),
        "selections", "unsubscribe, or use wider selectors";
    SelectionBytes = "selection_bytes", Session, Fixed(super::SESSION_INTERESTS_BYTES_MAX),
        "bytes of selections and listeners", "use fewer or shorter selectors";
    CompiledSelectionBytes = "compiled_selection_bytes", Session, Fixed(super::SELECTIONS_COMPILED_BYTES_MAX),
        "bytes of compiled regular expressions", "use fewer or simpler expressions";
    Listeners = "listeners", Session, Fixed(super::LISTENERS_MAX),
        "topic listeners", "give one listener several selectors";
    Locks = "locks", Session, Fixed(super::LOCKS_MAX),
        "held or awaited locks", "release a lock, or use another session";
    Handlers = "handlers", Session, Fixed(super::HANDLERS_MAX),
        "handlers", "register one handler for a whole branch";
    Roles = "roles", Session, Fixed(super::ROLES_MAX),
        "roles", "let one role include others";
    Properties = "properties", Session, Fixed(super::PROPERTIES_MAX),
        "properties", "use fewer properties";
    UnreadAnswerBytes = "unread_answer_bytes", Session, Fixed(super::ANSWER_DETAILS_BYTES_MAX),
        "bytes of unread answers to removals", "wait for the answers to earlier removals";
    SessionReads = "session_reads", Session, Fixed(64),
        "unanswered reads (and as many requests)", "wait for the earlier answers";
    WaitingHttpRequests = "waiting_http_requests", Session, Fixed(1_024),
        "waiting HTTP requests", "send fewer requests at a time";
    MqttFilters = "mqtt_filters", Session, Setting("mqtt.filters_max"),
        "MQTT filters", "use wildcards";
    PrincipalNameBytes = "principal_name_bytes", Item("principal name"), Fixed(super::PRINCIPAL_BYTES_MAX),
        "bytes", "use a shorter name";
    RoleNameBytes = "role_name_bytes", Item("role name"), Fixed(super::ROLE_BYTES_MAX),
        "bytes", "use a shorter name";
    PropertyBytes = "property_bytes", Item("session property"), Fixed(super::PROPERTY_BYTES_MAX),
        "bytes", "shorten its key or value";
    ListBytes = "list_bytes", Item("membership list"), Fixed(super::LIST_BYTES_MAX),
        "bytes", "use shorter names";
    ListElements = "list_elements", Item("membership list"), Fixed(super::LIST_ELEMENTS_MAX),
        "elements", "list only the branches that the session needs";
    LockWaiters = "lock_waiters", Item("lock"), Fixed(super::LOCK_WAITERS_MAX),
        "waiting sessions", "retry later without waiting";
    PolicySessions = "policy_sessions", Item("removal policy"), Fixed(super::REMOVAL_SESSIONS_MAX),
        "sessions", "use the condition `no session has`";
    RequestItems = "request_items", Item("request"), Fixed(super::PAGE_ITEMS_MAX),
        "items", "send several smaller requests";
    RemoteTopics = "remote_topics", Item("remote server"), Fixed(super::REMOTE_TOPICS_MAX),
        "copied topics", "use a narrower selector";
    BranchQuota = "branch_quota", Item("branch"), Quota,
        "topics or bytes", "remove topics or shorten values";
    QueueJobs = "queue_jobs", Item("work queue"), QueueOption("--max-jobs"),
        "jobs", "let workers finish jobs, drop dead ones";
    QueueBytes = "queue_bytes", Item("work queue"), QueueOption("--max-bytes"),
        "bytes of jobs", "let workers finish jobs, drop dead ones";
    OverlappingQueues = "overlapping_queues", Item("path"), Fixed(8),
        "work queues", "use narrower selectors";
    Receipts = "receipts", Item("request"), Fixed(256),
        "receipts", "send several smaller requests";
    CancelledJobs = "cancelled_jobs", Item("request"), Fixed(1_000),
        "cancelled jobs", "give each delayed job its own path, or drop jobs by position";
    LargeBodies = "large_bodies", Item("HTTP connection"), Fixed(8),
        "large bodies at a time", "wait for the earlier responses";
    HttpSessions = "http_sessions", Item("node"), Fixed(1_024),
        "HTTP clients that are busy backends", "retry later";
    Logins = "logins", Item("node"), Fixed(1_024),
        "logins of one kind in progress (a ninth of them from one address)", "retry later";
    PasswordChecks = "password_checks", Item("address"), Fixed(256),
        "waiting password checks", "retry later, or log in with tokens";
    TicketRate = "ticket_rate", Principal, Fixed(8),
        "own tickets a second", "request tickets for named users";
    UnusedTickets = "unused_tickets", Principal, Fixed(512),
        "unused tickets", "request tickets for named users";
    ConsoleLoginRate = "console_login_rate", Principal, Fixed(1),
        "console login a minute (after the first 16)", "retry later";
    HttpUploads = "http_uploads", Principal, Fixed(16),
        "HTTP bodies of 64 KiB or more that one node is receiving", "retry later, or give each user an identity";
    HttpSmallUploads = "http_small_uploads", Principal, Fixed(1_024),
        "smaller HTTP bodies that one node is receiving", "retry later, or give each user an identity";
    HttpValueBytes = "http_value_bytes", Principal, Fixed(16 << 20),
        "bytes of unanswered HTTP writes on one node", "retry later, or give each user an identity";
    EventStreams = "event_streams", Principal, Fixed(512),
        "event streams from one node", "give each user an identity";
    RoleConnections = "role_connections", Principal, Rule,
        "connections to one node", "close a connection";
    RoleSessions = "role_sessions", Principal, Rule,
        "sessions", "close a session";
    RoleSessionBytes = "role_session_bytes", Principal, Rule,
        "bytes of sessions", "close a session or unsubscribe";
    MqttTopics = "mqtt_topics", Principal, Setting("mqtt.topics_max"),
        "topics that MQTT messages have added", "remove some topics";
    MqttLeadingWildcards = "mqtt_leading_wildcards", Principal, Setting("mqtt.leading_wildcards_max"),
        "MQTT filters that begin with a wildcard", "close unused sessions";
    SharedSubscriptions = "shared_subscriptions", Principal, Setting("mqtt.shared_subscriptions_max"),
        "shared subscriptions", "close unused sessions";
    SharedOverlap = "shared_overlap", Principal, Setting("mqtt.shared_overlap_max"),
        "shared groups (of up to 40 members) that can match one name", "close unused sessions";
    Connections = "connections", NodePool, Setting("limits.connections"),
        "connections", "close unused connections";
    OpenFiles = "open_files", NodePool, Files,
        "TCP connections", "close unused connections";
    ConnectionMemory = "connection_memory", NodePool, Memory,
        "connections", "close unused connections";
    HttpBytes = "http_bytes", NodePool, Memory,
        "bytes for connections with their parallel requests", "use fewer requests at a time";
    BufferBytes = "buffer_bytes", NodePool, Memory,
        "bytes of large messages in transit", "send and read large messages faster";
    SocketBytes = "socket_bytes", NodePool, Memory,
        "bytes in the buffers of TCP sockets", "reconnect later, and transfer less at a time";
    RequestBytes = "request_bytes", NodePool, Memory,
        "bytes of large reads, requests and answers of handlers", "wait for the answers to earlier requests";
    PendingReads = "pending_reads", NodePool, Memory,
        "unanswered reads and requests beyond two of each session", "wait for the earlier answers";
    HandlerRequests = "handler_requests", NodePool, Fixed(super::HANDLER_REQUESTS_MAX),
        "unanswered requests to each handler", "retry later, or run more handlers";
    UnreadResults = "unread_results", NodePool, Fixed(super::UNREAD_RESULTS_MAX),
        "large results of reads in transit", "read the earlier results first";
    MissingTopicNotices = "missing_topic_notices", NodePool, Fixed(super::MISSING_TOPICS_MAX),
        "subscriptions that wait for a missing-topic handler", "subscribe again later";
    UnansweredCommands = "unanswered_commands", NodePool, Setting("limits.permits"),
        "unanswered commands", "send the commands again, as the client libraries do";
    SessionBytes = "session_bytes", ClusterPool, Memory,
        "bytes of sessions", "close unused sessions, or connect with a reconnect timeout (in MQTT, a session expiry) of 0";
    FixedSessions = "fixed_sessions", Cluster, Level,
        "disconnected sessions, or bytes of sessions,", "close unused sessions";
    ClusterSharedSubscriptions = "cluster_shared_subscriptions", ClusterPool, FourTimes("mqtt.shared_subscriptions_max"),
        "shared subscriptions", "close unused sessions";
    ClusterSharedOverlap = "cluster_shared_overlap", ClusterPool, FourTimes("mqtt.shared_overlap_max"),
        "shared groups (of up to 16 members) that can match one name", "close unused sessions";
    ClusterHandlers = "cluster_handlers", ClusterPool, Fixed(super::ALL_HANDLERS_MAX),
        "handlers", "register one handler for a whole branch";
    IdempotencyKeys = "idempotency_keys", ClusterPool, Memory,
        "idempotency keys of the last ten minutes", "retry later, or combine writes into transactions";
    JobBytes = "job_bytes", ClusterPool, Memory,
        "bytes of jobs", "let workers finish jobs, drop dead ones";
    Queues = "queues", Cluster, Fixed(256),
        "work queues", "remove a queue";
    Members = "members", Cluster, Fixed(super::MEMBERS_MAX),
        "members", "remove a member";
    Principals = "principals", Cluster, Fixed(super::PRINCIPALS_MAX),
        "stored principals", "use tokens of an issuer or device certificates";
    ConsoleLogins = "console_logins", Cluster, Fixed(super::CONSOLE_LOGINS_MAX),
        "console logins", "log out of unused consoles";
    RemovalPolicies = "removal_policies", Cluster, Fixed(super::REMOVAL_POLICIES_MAX),
        "removal policies on local topics", "remove some topics";
    Views = "views", Cluster, Fixed(super::VIEWS_MAX),
        "topic views", "remove a view";
    ViewBytes = "view_bytes", Cluster, Fixed(super::VIEWS_BYTES_MAX),
        "bytes of view definitions", "remove or simplify a view";
    ViewQueueBytes = "view_queue_bytes", Cluster, Fixed(super::VIEWS_WAITING_BYTES_MAX),
        "bytes of values that wait for views (at most half from one topic)", "send the value again later, and publish more slowly";
    BranchMappings = "branch_mappings", Cluster, Fixed(super::BRANCH_MAPPINGS_MAX),
        "branch mappings", "remove a mapping";
    BranchMappingBytes = "branch_mapping_bytes", Cluster, Fixed(super::BRANCH_MAPPINGS_BYTES_MAX),
        "bytes of branch mappings", "remove some rows";
    RemoteServers = "remote_servers", Cluster, Fixed(super::REMOTES_MAX),
        "remote servers", "remove a remote server";
    Collectors = "collectors", Cluster, Fixed(super::COLLECTORS_MAX),
        "metric collectors", "remove a collector";
}

/// A limit that has refused something, with its value at that time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exceeded {
    /// The limit.
    pub limit: Limit,
    /// The type is narrow because every kept answer has room for it.
    value: u32,
}

impl Limit {
    /// The refusal by this limit at this value.
    #[must_use]
    pub fn at(self, value: u64) -> Exceeded {
        Exceeded { limit: self, value: u32::try_from(value).unwrap_or(u32::MAX) }
    }

    /// The value of a [fixed](Source::Fixed) limit.
    #[must_use]
    pub const fn fixed(self) -> usize {
        if let Source::Fixed(value) = self.row().source { value } else { usize::MAX }
    }

    /// The refusal by a [fixed](Source::Fixed) limit.
    #[must_use]
    pub fn exceeded(self) -> Exceeded {
        self.at(self.fixed() as u64)
    }

    /// Compares an amount with a [fixed](Source::Fixed) limit.
    ///
    /// # Errors
    /// [`Exceeded`] if the amount is larger.
    pub fn check(self, amount: usize) -> Result<(), Exceeded> {
        self.check_at(amount, self.exceeded().value.into())
    }

    /// Compares an amount with the present value of the limit.
    ///
    /// # Errors
    /// [`Exceeded`] if the amount is larger.
    pub fn check_at(self, amount: usize, value: u64) -> Result<(), Exceeded> {
        if amount as u64 <= value { Ok(()) } else { Err(self.at(value)) }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(match self {
            Self::Item(kind) => kind,
            Self::Session => "session",
            Self::Principal => "principal",
            Self::NodePool => "node",
            Self::ClusterPool | Self::Cluster => "cluster",
        })
    }
}

impl fmt::Display for Exceeded {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Row { name, scope, source, counts, remedy } = self.limit.row();
        let value = self.value;
        let at_least = if value == u32::MAX { "at least " } else { "" };
        write!(to, "the limit {name} allows {at_least}{value} {counts} per {scope}")?;
        if matches!(scope, Scope::NodePool | Scope::ClusterPool) {
            to.write_str(", and the remainder is reserved for other clients")?;
        }
        write!(to, "; {remedy}")?;
        match source {
            Source::Fixed(_) => Ok(()),
            Source::Setting(key) => write!(to, ", or raise the setting {key} = {value}"),
            Source::FourTimes(key) => write!(to, ", or raise the setting {key} = {}", value / 4),
            Source::Rule => to.write_str(", or raise the limit of the role in the security rules"),
            Source::Quota => to.write_str(", or raise the quota in the security rules"),
            Source::QueueOption(option) => write!(to, ", or raise {option}"),
            Source::Level => to.write_str(", or finish the upgrade of the cluster"),
            Source::Memory => to.write_str(", or give the nodes more memory"),
            Source::Files => to.write_str(", or raise the node's limit of open files (ulimit -Hn)"),
        }
    }
}

impl std::error::Error for Exceeded {}
