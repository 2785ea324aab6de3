//! What the source tree is held to.

/// The crates of `src/`, each with the crates directly below it in the picture of `docs/internals/architecture.md`.
/// A crate may depend on those and on all that are below them.
pub(crate) const CRATES: &[(&str, &[&str])] = &[
    ("node", &["mqtt", "web", "cli"]),
    ("mqtt", &["gateway"]),
    ("web", &["gateway"]),
    ("cli", &["client", "domain", "storage"]),
    ("gateway", &["replication"]),
    ("client", &["transport"]),
    ("replication", &["domain", "storage", "transport"]),
    ("transport", &["protocol", "runtime"]),
    ("domain", &["model"]),
    ("protocol", &["model"]),
    ("runtime", &["model"]),
    ("model", &[]),
];
/// The crates that decide and do nothing else.
pub(crate) const PURE: &[&str] = &["domain", "model"];
/// The only libraries of those crates. None reads a clock, draws a random number or does I/O as they use it.
pub(crate) const PURE_LIBRARIES: &str = "base64 bytes imbl minicbor quorate-model regex regex-automata regex-syntax \
    rkyv serde serde_json smol_str thiserror time xxhash-rust";
/// Libraries on which only one crate depends.
pub(crate) const KEPT_IN_CRATE: &[(&str, &str)] =
    &[("openraft", "replication"), ("quinn", "transport")];

/// The floors of `src/domain` and `src/model`, from the lowest. Product code may name its own room and the rooms on
/// lower floors; tests may name all.
pub(crate) const FLOORS: &[&[&str]] = &[
    &["hash", "id", "limits", "reader", "small_map"],
    &["node", "work"],
    &["outcome"],
    &["topic"],
    &["selector", "constraint", "encoding"],
    &["session"],
    &["security", "effect"],
    &["context"],
    &["views", "removal", "fetch", "trees", "work_queue"],
    &["collectors"],
    &["configuration"],
    &["command"],
    &["machine"],
];
/// Folders of `src/domain` that belong to another room: the table of commands lists the files of `apply`.
pub(crate) const ANNEXES: &[(&str, &str)] = &[("apply", "command"), ("legacy", "command")];
/// The imports that run up: a file of one of the two crates, and the path that it may name all the same.
pub(crate) const STAIRS: &[(&str, &str)] = &[
    // Every command is applied by the rules of its level.
    ("context.rs", "legacy::Rules"),
    ("configuration.rs", "legacy::Rules"),
    // The outcome of a removal lists paths.
    ("outcome.rs", "topic::path"),
    // A specification cannot be made with an illegal removal policy.
    ("topic/specification/mod.rs", "removal::RemovalPolicy"),
    // The definition of a remote server selects the topics to copy.
    ("topic/tree/remotes.rs", "selector"),
    // Sessions of feature levels before the security store get their former role.
    ("session/profile/mod.rs", "security::store"),
    // Session trees follow the journal, whose events carry the former trees.
    ("effect.rs", "trees::SessionTrees"),
];

/// Most variants of `Command` that a file may name. A longer list is a question that each command should answer itself,
/// in `CommandRules`: a list elsewhere misses the next command silently.
pub(crate) const COMMANDS_NAMED_MAX: usize = 5;
/// The files that dispatch commands or make them.
pub(crate) const COMMAND_LISTS: &[&str] = &[
    "src/domain/legacy/levels.rs",
    "src/domain/machine/",
    "src/gateway/session/request/translate/",
];

/// Paths that the modules of a folder may not name, within or below their own crate.
pub(crate) const WALLS: &[(&str, &[&str])] = &[
    // Sessions and delivery know no protocol: a front encodes for them, so another protocol needs only another front.
    ("src/gateway/session/", FRONT_ONLY),
    ("src/gateway/delivery/", FRONT_ONLY),
    // A log state does not know who orders its log, and the local log has no consensus.
    ("src/replication/log_state/", NO_CONSENSUS),
    ("src/replication/local/", NO_CONSENSUS),
    ("src/replication/cluster/", &["openraft", "replication::consensus", "replication::log_state"]),
    (
        "src/replication/peer/",
        &["openraft", "replication::consensus", "replication::cluster", "replication::log_state"],
    ),
];
pub(crate) const NO_CONSENSUS: &[&str] = &[
    "openraft",
    "replication::cluster",
    "replication::consensus",
    "replication::peer",
    "transport",
];
pub(crate) const FRONT_ONLY: &[&str] = &[
    "transport",
    "gateway::native",
    "gateway::stream_front",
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

/// Paths that no file of a pure crate may name.
pub(crate) const IMPURE: &[&str] = &[
    "std::time",
    "core::time",
    "std::fs",
    "std::net",
    "std::io",
    "std::thread",
    "std::env",
    "std::process",
];
/// Words that no file of a pure crate may use: no awaiting, no iteration in hash order.
pub(crate) const IMPURE_WORDS: &[&str] = &["async", "await", "HashMap", "HashSet", "RandomState"];

/// Libraries that are named in one file only.
pub(crate) const KEPT_IN: &[(&str, &str)] = &[("sled", "storage/src/index/on_sled.rs")];

/// Names that say nothing about what a module holds.
pub(crate) const EMPTY_NAMES: &[&str] =
    &["util", "utils", "utility", "common", "helper", "helpers", "manager", "misc"];
pub(crate) const ENTRIES_PER_FOLDER_MAX: usize = 15;
/// Folders whose entries another rule fixes: the floors, one file for each command, and the parts of a crate.
pub(crate) const LISTS: &[&str] = &["src/domain", "src/domain/apply", "src/replication"];
/// Files that every crate has. They do not count as entries.
pub(crate) const CRATE_FILES: &[&str] = &["Cargo.toml", "LICENSE-APACHE", "LICENSE-MIT", "lib.rs"];

/// Words of an old idiom for which the field has terms: `docs/reference/glossary.md`. Refused in names, comments,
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
pub(crate) const PROTOCOL_PAGE: &str = "docs/reference/protocol.md";
/// The samples of these commands; each has golden bytes too.
pub(crate) const GOLDEN_COMMANDS: &str = "tests/fixtures/protocol/messages.json.txt";
/// Commands that sessions may send and that are no variant of `ClientCommand`: the host proposes them.
pub(crate) const NOT_ON_THE_WIRE: &[&str] = &[
    "AddMessageTopic",
    "CloseSession",
    "PublishMessage",
    "RecordReceipts",
    "ReleaseMessage",
    "SetOrAdd",
    "SetReconnectTimeout",
    "SettleRemainder",
    "Subscribe",
];
