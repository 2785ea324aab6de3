//! Translates the module paths of a log filter, such as `quorate::peer`, to the crates that hold these modules.
//!
//! A log line's target begins with the name of its crate. Filters that name modules below `quorate::` are promised to
//! keep their meaning, and would match nothing without this translation.

/// The path of a module in filters, and the target of its log lines.
const MODULES: &[(&str, &str)] = &[
    ("quorate::cli", "quorate_cli"),
    ("quorate::cli::log", "quorate_node::commands::log"),
    ("quorate::cli::nodes", "quorate_node::commands"),
    ("quorate::client", "quorate_client"),
    ("quorate::cluster", "quorate_replication::cluster"),
    ("quorate::gateway", "quorate_gateway"),
    ("quorate::gateway::mqtt", "quorate_mqtt"),
    ("quorate::gateway::web", "quorate_web"),
    ("quorate::local", "quorate_replication::local"),
    ("quorate::node", "quorate_node"),
    ("quorate::peer", "quorate_replication::peer"),
    ("quorate::probes", "quorate_web::probes"),
    ("quorate::replica", "quorate_replication::log_state"),
    ("quorate::replication", "quorate_replication"),
    ("quorate::replication::bootstrap::directory_notes", "quorate_replication::directory::updater"),
    ("quorate::supervisor", "quorate_runtime::supervisor"),
    ("quorate::telemetry", "quorate_runtime::telemetry"),
    ("quorate::transport", "quorate_transport"),
];

/// The filter, preceded by the directives that give its paths below `quorate::` their effect.
pub(super) fn translate(filter: &str) -> String {
    if !filter.contains("quorate::") {
        return filter.to_owned();
    }
    let mut directives: Vec<_> = filter.split(',').map(str::trim).filter_map(split).collect();
    // Of two directives with one target the later one applies, so the more specific one must follow.
    directives.sort_by_key(|(path, _)| path.len());
    let mut translated = String::new();
    for (module, target) in MODULES {
        // A module whose crate has another path in filters must not inherit the level of that crate.
        translated += &format!("{target}=off,");
        for (path, rest) in &directives {
            let below =
                path.strip_prefix(module).or_else(|| module.starts_with(path).then_some(""));
            if let Some(below) = below {
                translated += &format!("{target}{below}{rest},");
            }
        }
    }
    translated + filter
}

/// The target of a directive, and the text after it. A level alone has the empty target, which matches every module.
fn split(directive: &str) -> Option<(&str, String)> {
    match directive.find(['=', '[']) {
        Some(at) => Some((directive.get(..at)?, directive.get(at..)?.to_owned())),
        None => (!directive.is_empty()).then(|| ("", format!("={directive}"))),
    }
}
