//! The names below `$SYS`: figures of the node that serves the client. They are no topics and are not in the log.

use std::time::Duration;

use quorate_domain::id::SessionId;
use quorate_domain::security::permission::GlobalPermission;
use quorate_gateway::context::GatewayContext;

pub(super) const ROOT: &str = "$SYS/";
/// Between two messages of one name.
pub(super) const INTERVAL: Duration = Duration::from_secs(10);

/// Names and payloads, as Mosquitto and EMQX have them; none for a session that may not see the node's status.
pub(super) fn figures(context: &GatewayContext, session: SessionId) -> Vec<(String, String)> {
    let view = context.replication.view();
    let rights = view.session(session).map(|session| context.rights.of(&view, session));
    if !rights.is_some_and(|rights| rights.may_globally(GlobalPermission::ViewServer)) {
        return Vec::new();
    }
    let (node, version) = (&context.replication.member().name, env!("CARGO_PKG_VERSION"));
    let (uptime_s, sessions) = (context.now_us() / 1_000_000, context.registry.len());
    let nodes: Vec<_> = context.node_addresses().into_iter().map(|node| node.name).collect();
    let figures = [
        ("broker/version".to_owned(), format!("quorate version {version}")),
        ("broker/uptime".to_owned(), format!("{uptime_s} seconds")),
        ("broker/clients/connected".to_owned(), sessions.to_string()),
        ("broker/clients/total".to_owned(), view.sessions().len().to_string()),
        ("brokers".to_owned(), nodes.join(",")),
        (format!("brokers/{node}/version"), version.to_owned()),
        (format!("brokers/{node}/uptime"), (uptime_s * 1_000).to_string()),
        (format!("brokers/{node}/sessions"), sessions.to_string()),
    ];
    figures.into_iter().map(|(name, payload)| (format!("{ROOT}{name}"), payload)).collect()
}
