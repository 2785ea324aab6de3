//! The list of remote servers.

use crate::context::GatewayContext;
use quorate_domain::machine::Machine;
use quorate_domain::topic::tree::remotes::{Remote, RemoteDefinition};
use quorate_protocol::read::Answer;
use quorate_protocol::read::remotes::{ListedRemote, REMOTES_LISTED_MAX, WireRemote};

/// The remote servers after a name.
pub(crate) fn page(context: &GatewayContext, view: &Machine, after: Option<&str>) -> Answer {
    let remotes = view.topics().remotes().iter();
    let mut later = remotes.filter(|remote| {
        let name = remote.definition.name.as_str();
        !remote.is_leaving && after.is_none_or(|after| name > after)
    });
    let listed = |remote| listed(context, remote);
    let remotes: Vec<ListedRemote> = later.by_ref().take(REMOTES_LISTED_MAX).map(listed).collect();
    let next = later.next().and_then(|_| remotes.last().map(|last| last.remote.name.clone()));
    Answer::Remotes { remotes, next }
}

fn listed(context: &GatewayContext, remote: &Remote) -> ListedRemote {
    let RemoteDefinition { name, addresses, selector, branch, principal, credentials } =
        &*remote.definition;
    let node = context.replication.leader();
    ListedRemote {
        remote: WireRemote {
            name: name.clone(),
            addresses: addresses.iter().map(ToString::to_string).collect(),
            selector: selector.clone(),
            branch: branch.to_string(),
            principal: principal.clone(),
            credentials: credentials.clone(),
        },
        position: remote.position.map(|at| at.position),
        lineage: remote.position.map(|at| at.lineage),
        topics: remote.topics as u64,
        resets: remote.resets,
        link: context.replication.remote_links().get(name),
        node: node.map(|node| node.to_string()),
    }
}
