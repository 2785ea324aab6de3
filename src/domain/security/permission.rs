//! What roles can be allowed, and sets of it.

use std::fmt;

/// Makes a kind of permission, by name, and its sets.
macro_rules! permissions {
    ($(#[doc = $about:literal])+ $one:ident, $(#[doc = $sets:literal])+ $set:ident;
     $($(#[doc = $doc:literal])+ $name:ident = $text:literal,)+) => {
        $(#[doc = $about])+
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $one {
            $($(#[doc = $doc])+ $name,)+
        }

        impl $one {
            /// All of them, in the order of scripts that are printed.
            pub const ALL: &[Self] = &[$(Self::$name),+];

            /// Its name in scripts.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)+
                }
            }

            /// The permission of a name, in any case.
            #[must_use]
            pub fn named(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|one| one.name().eq_ignore_ascii_case(name))
            }
        }

        impl fmt::Display for $one {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str(self.name())
            }
        }

        $(#[doc = $sets])+
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $set(u32);

        impl $set {
            /// Every one.
            #[must_use]
            pub fn all() -> Self {
                $one::ALL.iter().copied().collect()
            }

            /// Whether this permission is among them.
            #[must_use]
            pub fn has(self, one: $one) -> bool {
                self.0 & 1 << one as u32 != 0
            }

            /// Those of both.
            #[must_use]
            pub fn and(self, other: Self) -> Self {
                Self(self.0 | other.0)
            }

            /// Each of them, in order.
            pub fn iter(self) -> impl Iterator<Item = $one> {
                $one::ALL.iter().copied().filter(move |one| self.has(*one))
            }
        }

        impl FromIterator<$one> for $set {
            fn from_iter<I: IntoIterator<Item = $one>>(all: I) -> Self {
                Self(all.into_iter().fold(0, |bits, one| bits | 1 << one as u32))
            }
        }

        impl fmt::Display for $set {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                let names: Vec<&str> = self.iter().map($one::name).collect();
                write!(formatter, "[{}]", names.join(" "))
            }
        }
    };
}

permissions! {
    /// A permission that does not depend on a path.
    GlobalPermission,
    /// A set of global permissions.
    GlobalPermissions;
    /// Register authentication handlers.
    Authenticate = "AUTHENTICATE",
    /// See the sessions of others.
    ViewSession = "VIEW_SESSION",
    /// Change and end the sessions of others.
    ModifySession = "MODIFY_SESSION",
    /// Register handlers of any kind.
    RegisterHandler = "REGISTER_HANDLER",
    /// See the state of the cluster and its locks.
    ViewServer = "VIEW_SERVER",
    /// Remove members, transfer leadership.
    ControlServer = "CONTROL_SERVER",
    /// See who may do what, and the audit log.
    ViewSecurity = "VIEW_SECURITY",
    /// Change who may do what, passwords and tokens.
    ModifySecurity = "MODIFY_SECURITY",
    /// List topic views.
    ReadTopicViews = "READ_TOPIC_VIEWS",
    /// Create and remove topic views.
    ModifyTopicViews = "MODIFY_TOPIC_VIEWS",
    /// Download a backup, which has all topics and the hashes of all passwords. Scripts can name it from feature level 7 on.
    CreateBackup = "CREATE_BACKUP",
}

permissions! {
    /// A rule that closes a way in which a user could exceed their rights. Before feature level 9, each one is optional.
    Safeguard,
    /// A set of safeguards.
    Safeguards;
    /// A backend with ticket roles gets no ticket with its own permissions.
    TicketsNeedUser = "TICKETS_NEED_USER",
    /// The lock of an exclusive writer needs `ACQUIRE_LOCK` at its branch.
    WriterLocksNeedPermission = "WRITER_LOCKS_NEED_PERMISSION",
    /// A removal policy can name only branches in which its author may remove every topic.
    PoliciesNeedPermission = "POLICIES_NEED_PERMISSION",
    /// The sessions of a removed principal end.
    RemovalEndsSessions = "REMOVAL_ENDS_SESSIONS",
    /// An end user cannot name the owner of a local topic.
    LocalOwnersNeedBackend = "LOCAL_OWNERS_NEED_BACKEND",
    /// A token that is bound to a key is refused, because no client proves that it has the key.
    RefuseBoundTokens = "REFUSE_BOUND_TOKENS",
}

impl GlobalPermissions {
    /// These permissions and those that follow from them.
    ///
    /// `MODIFY_SECURITY` gives `CREATE_BACKUP`: its holders can read the hashes, and grant themselves everything else. The
    /// default rules cannot name the permission instead, because stored logs are replayed on top of them.
    #[must_use]
    pub fn with_implied(self) -> Self {
        let implied =
            self.has(GlobalPermission::ModifySecurity).then_some(GlobalPermission::CreateBackup);
        self.and(implied.into_iter().collect())
    }
}

permissions! {
    /// A permission on a path and everything below it.
    PathPermission,
    /// A set of path permissions.
    PathPermissions;
    /// Use selectors that begin there.
    SelectTopic = "SELECT_TOPIC",
    /// Receive and fetch topics.
    ReadTopic = "READ_TOPIC",
    /// Set topics.
    UpdateTopic = "UPDATE_TOPIC",
    /// Add and remove topics.
    ModifyTopic = "MODIFY_TOPIC",
    /// Send requests to the path.
    SendToMessageHandler = "SEND_TO_MESSAGE_HANDLER",
    /// Send requests to sessions through the path.
    SendToSession = "SEND_TO_SESSION",
    /// Read events of a time series that were edited since.
    QueryObsoleteTimeSeriesEvents = "QUERY_OBSOLETE_TIME_SERIES_EVENTS",
    /// Edit events of a time series.
    EditTimeSeriesEvents = "EDIT_TIME_SERIES_EVENTS",
    /// Edit events of a time series that the same principal appended.
    EditOwnTimeSeriesEvents = "EDIT_OWN_TIME_SERIES_EVENTS",
    /// Acquire the lock of that name.
    AcquireLock = "ACQUIRE_LOCK",
    /// Map a session tree to the branch.
    ExposeBranch = "EXPOSE_BRANCH",
}
