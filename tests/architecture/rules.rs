//! What the source tree is held to.

/// The layer table: what a folder (or file) of `src/` may use of the others. A path of several
/// segments allows that part only. `storage` is the storage crate.
pub(crate) const LAYERS: &[(&str, &[&str])] = &[
    ("main", &["cli", "node", "client", "config", "telemetry", "storage::inspect"]),
    (
        "cli",
        &[
            "node",
            "client",
            "config",
            "telemetry",
            "storage::inspect",
            "storage::snapshot::format::MAGIC",
            "supervisor",
            "transport::tls",
            "transport::certificate",
            "transport::TlsError",
            "domain",
        ],
    ),
    (
        "node",
        &[
            "gateway",
            "probes",
            "replication",
            "local",
            "routing",
            "replica",
            "cluster",
            "peer",
            "client",
            "transport",
            "protocol",
            "domain",
            "storage",
        ],
    ),
    ("gateway", &["replication", "local", "routing", "replica", "protocol", "transport", "domain"]),
    ("probes", &["replication", "routing", "protocol", "transport", "domain"]),
    // Sources of a replica's log: consensus of many nodes, or this node alone.
    ("replication", &["replica", "cluster", "peer", "domain", "protocol", "storage"]),
    ("local", &["replica", "domain", "storage"]),
    ("routing", &["cluster", "peer", "domain", "protocol", "storage"]),
    // It does not know who orders its log: neither `openraft` nor `peer` is named there.
    ("replica", &["domain", "storage"]),
    ("cluster", &["peer", "domain", "protocol"]),
    ("peer", &["transport", "protocol", "domain"]),
    ("client", &["transport", "protocol", "domain"]),
    // The protocols' names stand with the protocols, and a peer's certificate carries its name.
    (
        "transport",
        &[
            "protocol::frame",
            "protocol::ALPN",
            "protocol::MQTT_ALPN",
            "protocol::PEER_ALPN",
            "domain::node::name",
        ],
    ),
    ("protocol", DOMAIN_TYPES),
    ("config", DOMAIN_TYPES),
    ("telemetry", DOMAIN_TYPES),
    // A task that panicked or hung is a lifecycle event with a code.
    // What it spawns stands on the host that it stands on itself.
    ("supervisor", &["telemetry::event", "simulated_host", "exit_code"]),
    ("exit_code", &[]),
    ("simulated_host", &["entropy"]),
    ("entropy", &[]),
    ("rate_limit", &["clock", "entropy"]),
    ("clock", DOMAIN_TYPES),
    ("domain", &[]),
];

/// What line 1 of the table may use: ids, names, paths, limits.
pub(crate) const DOMAIN_TYPES: &[&str] = &[
    "domain::constraint::Operator",
    "domain::encoding",
    "domain::id",
    "domain::node::address",
    "domain::node::feature_level",
    "domain::node::name",
    "domain::topic::headers",
    "domain::topic::path",
    "domain::topic::replicated",
    "domain::topic::series::range",
    "domain::topic::specification::TopicType",
    "domain::topic::update_options",
    "domain::limits",
];
/// What lines 2 and up may use without being named in the table.
pub(crate) const FREE: &[&str] =
    &["config", "telemetry", "supervisor", "clock", "entropy", "rate_limit", "simulated_host"];
/// Lines 0 and 1: they have no free use.
pub(crate) const LOWEST: &[&str] = &[
    "protocol",
    "config",
    "telemetry",
    "supervisor",
    "exit_code",
    "clock",
    "entropy",
    "rate_limit",
    "simulated_host",
    "domain",
];

/// The floors of `src/domain`, from the lowest. Product code may name its own room and the rooms on
/// lower floors; tests may name all.
pub(crate) const FLOORS: &[&[&str]] = &[
    &["hash", "id", "limits", "reader"],
    &["node"],
    &["outcome"],
    &["topic"],
    &["selector", "constraint", "encoding"],
    &["session"],
    &["security", "effect"],
    &["context"],
    &["views", "removal", "fetch"],
    &["collectors"],
    &["configuration"],
    &["command"],
    &["machine"],
];
/// Folders of `src/domain` that belong to another room: the table of commands lists the files of `apply`.
pub(crate) const ANNEXES: &[(&str, &str)] = &[("apply", "command")];
/// The imports that run up: a file of `src/domain`, and the path that it may name all the same.
pub(crate) const STAIRS: &[(&str, &str)] = &[
    // The outcome of a removal lists paths.
    ("outcome.rs", "topic::path"),
    // A specification cannot be made with an illegal removal policy.
    ("topic/specification/mod.rs", "removal::RemovalPolicy"),
    // The definition of a remote server selects the topics to copy.
    ("topic/tree/remotes.rs", "selector"),
    // Sessions of feature levels before the security store get their former role.
    ("session/profile.rs", "security::store"),
    // Session trees follow the journal, whose events carry the former trees.
    ("session/trees/mod.rs", "effect"),
    ("session/trees/past.rs", "effect"),
];

/// Most variants of `Command` that a file may name. A longer list is a question that each command should answer itself,
/// in `CommandRules`: a list elsewhere misses the next command silently.
pub(crate) const COMMANDS_NAMED_MAX: usize = 5;
/// The files that dispatch commands or make them.
pub(crate) const COMMAND_LISTS: &[&str] =
    &["src/domain/machine/", "src/gateway/session/request/translate.rs"];

/// Paths that rooms of a folder may not name. Sessions and delivery know no protocol: a front encodes for
/// them, and another protocol needs another front only.
pub(crate) const WALLS: &[(&str, &[&str])] =
    &[("src/gateway/session/", FRONT_ONLY), ("src/gateway/delivery/", FRONT_ONLY)];
pub(crate) const FRONT_ONLY: &[&str] = &[
    "transport",
    "gateway::native",
    "gateway::web",
    "protocol::ClientMessage",
    "protocol::ServerMessage",
    "protocol::codec",
    "protocol::conversation",
    "protocol::delivery::BulkMessage",
    "protocol::delivery::EventMessage",
    "protocol::delivery::put_item",
    "protocol::delivery::put_value",
    "protocol::frame",
    "protocol::json",
    "protocol::kind",
    "protocol::server_message::AcknowledgementWriter",
    "protocol::server_message::ServerMessage",
];

/// Paths that no file of the domain may name.
pub(crate) const IMPURE: &[&str] = &[
    "std::time",
    "core::time",
    "std::fs",
    "std::net",
    "std::io",
    "std::thread",
    "std::env",
    "std::process",
    "tokio",
    "futures",
    "rand",
    "getrandom",
    "tracing",
    "metrics",
    "log",
    "quorate_storage",
];
/// Words that no file of the domain may use: no awaiting, no iteration in hash order.
pub(crate) const IMPURE_WORDS: &[&str] = &["async", "await", "HashMap", "HashSet", "RandomState"];

/// Crates that are named in one place only.
pub(crate) const KEPT_IN: &[(&str, &str)] = &[
    ("openraft", "src/replication/"),
    ("openraft_rt", "src/replication/"),
    ("openraft_rt_tokio", "src/replication/"),
    ("quinn", "src/transport/"),
    ("quinn_proto", "src/transport/"),
    ("quinn_udp", "src/transport/"),
    ("sled", "storage/src/index/on_sled.rs"),
];

/// Names that say nothing about what a module holds.
pub(crate) const EMPTY_NAMES: &[&str] =
    &["util", "utils", "utility", "common", "helper", "helpers", "manager", "misc"];
pub(crate) const ENTRIES_PER_FOLDER_MAX: usize = 15;
/// Folders whose entries another rule fixes: the layer table, the floors, and one file for each command.
pub(crate) const LISTS: &[&str] = &["src", "src/domain", "src/domain/apply"];

/// Words of an old idiom for which the field has terms: `docs/internals/glossary.md`. Refused in names, comments,
/// messages and documentation, in any spelling: `TwinFile` is `twin file`.
pub(crate) const OLD_IDIOM: &str = "told, hears, heard, stood, stands, dear, forgiven, knock, stranger, strangers, weather, \
    goes on, of its own, in good order, wound, wounds, mend, mends, mended, mending, mender, heal, heals, \
    healed, healing, healer, founding, surgery, caretaker, janitor, front door, waiting room, twin file, \
    unheeding, uneasy, stillness";
/// Where they are refused.
pub(crate) const PLAIN_ENGLISH: &[&str] = &["src/", "storage/", "docs/", "README.md"];
/// The test data has this name.
pub(crate) const DATA_NAME: [&str; 3] = ["flights", "and", "weather"];

/// The table of commands.
pub(crate) const COMMAND_TABLE: &str = "src/domain/apply/mod.rs";
/// The page with a row for each command that clients send.
pub(crate) const PROTOCOL_PAGE: &str = "docs/internals/protocol.md";
/// The samples of these commands; each has golden bytes too.
pub(crate) const GOLDEN_COMMANDS: &str = "tests/fixtures/protocol/messages.json.txt";
/// Commands that sessions may send and that are no variant of `ClientCommand`: the host proposes them.
pub(crate) const NOT_ON_THE_WIRE: &[&str] = &[
    "AddMessageTopic",
    "CloseSession",
    "PublishMessage",
    "RecordReceipts",
    "ReleaseMessage",
    "SetReconnectTimeout",
    "SettleRemainder",
    "Subscribe",
];
