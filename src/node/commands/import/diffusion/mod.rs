//! Settings and rules from the configuration of a Diffusion server.

mod connectors;
mod hazelcast;
mod replication;
mod rules;
mod server;
mod store;
mod xml;

use super::Arguments;
use super::source::{self, Source};
use super::translation::Translation;
use quorate_cli::failure::Failure;
use quorate_domain::node::name::NodeName;

pub(super) const FILES: [&str; 6] = [
    "Server.xml",
    "Replication.xml",
    "Connectors.xml",
    "hazelcast.xml",
    "Security.store",
    "SystemAuthentication.store",
];

/// Gives the node's name, and the rules if the files have any.
pub(super) fn translate(
    arguments: &Arguments,
    to: &mut Translation,
) -> anyhow::Result<(NodeName, Option<String>)> {
    let dir = &arguments.dir;
    let sources = FILES.map(|file| Source::read(dir, file));
    if sources.iter().all(|source| matches!(source, Ok(None))) {
        let (dir, files) = (dir.display(), FILES.join(", "));
        return Err(Failure::usage(format!(
            "{dir} has none of {files}, mosquitto.conf; specify the server's etc directory, or Mosquitto's .conf file"
        )));
    }
    let [server, replication, connectors, grid, roles, principals] = sources;
    let server = xml::read(server?, "server", to, server::read)?;
    let name = server.name(arguments.name.as_ref(), to);
    let replication = xml::read(replication?, "replication", to, replication::read)?;
    let peer_host = match connectors? {
        None => {
            let why = "the node serves its own machine only; set client.listen and web.listen";
            to.note(&source::Place::of("Connectors.xml"), "not found", why);
            None
        }
        file => xml::read(file, "connectors", to, |root, to| {
            connectors::read(root, replication.connector.as_ref(), to)
        })?,
    };
    match grid? {
        file if replication.is_enabled => {
            let grid = xml::read(file, "hazelcast", to, hazelcast::read)?;
            replication.form_cluster(grid, peer_host, arguments.expect, to);
        }
        Some(file) => to.note(&file.at(1, 1), "not read", "Replication.xml enables no replication"),
        None => {}
    }
    for file in source::others(dir, &FILES) {
        to.note(&source::Place::of(&file), "not read", "the import does not know this file");
    }
    Ok((name, rules::script(roles?, principals?, server.handlers, to)?))
}
