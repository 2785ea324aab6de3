//! `quorate config import`: settings and rules from the configuration of a Diffusion server.
//!
//! It reads and writes files only: no name is resolved, and no address is contacted.

mod connectors;
mod hazelcast;
mod replication;
mod rules;
mod server;
mod source;
mod store;
mod translation;
mod xml;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde_json::json;

use self::source::Source;
use self::translation::{Note, Translation};
use quorate_cli::failure::Failure;
use quorate_cli::output;
use quorate_domain::node::name::NodeName;
use quorate_runtime::config::new_files;
use quorate_runtime::supervisor::ExitCode;

const FILES: [&str; 6] = [
    "Server.xml",
    "Replication.xml",
    "Connectors.xml",
    "hazelcast.xml",
    "Security.store",
    "SystemAuthentication.store",
];

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The directory that contains one server's XML files and stores, usually its `etc`.
    dir: PathBuf,
    /// The output directory for node.toml and rules.txt. Existing files are never overwritten.
    #[arg(long, value_name = "DIR", default_value = ".")]
    out: PathBuf,
    /// The node's name, instead of the one in Server.xml.
    #[arg(long)]
    name: Option<NodeName>,
    /// How many nodes bootstrap the cluster. By default, this is estimated from the members and the quorum.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=7))]
    expect: Option<u32>,
    /// Print one JSON object with the files `written`, the `notes`, and the `next` commands.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let mut translation = Translation::default();
    let (name, rules) = translate(arguments, &mut translation)?;
    let mut next = translation.add_certificates(&name);
    next.push("quorate config check node.toml".to_owned());
    let mut files = vec![(arguments.out.join("node.toml"), translation.to_toml()?, 0o644)];
    // It has hashes of passwords.
    files.extend(rules.map(|rules| (arguments.out.join("rules.txt"), rules, 0o600)));
    write(&arguments.out, &files)?;

    let written: Vec<String> = files.iter().map(|(path, ..)| path.display().to_string()).collect();
    let notes = translation.into_notes();
    if arguments.json {
        output::json(&json!({ "written": written, "notes": notes, "next": next }));
        return Ok(ExitCode::DONE);
    }
    for Note { place, what, why } in notes {
        output::line(output::visible(&format!("{place}: {what}: {why}")));
    }
    output::line(format!("wrote {}; next, in that folder:", written.join(" and ")));
    next.iter().for_each(|command| output::line(format!("  {command}")));
    Ok(ExitCode::DONE)
}

/// Gives the node's name, and the rules if the files have any.
fn translate(
    arguments: &Arguments,
    to: &mut Translation,
) -> anyhow::Result<(NodeName, Option<String>)> {
    let dir = &arguments.dir;
    let sources = FILES.map(|file| Source::read(dir, file));
    if sources.iter().all(|source| matches!(source, Ok(None))) {
        let (dir, files) = (dir.display(), FILES.join(", "));
        return Err(Failure::usage(format!(
            "{dir} has none of {files}; specify the server's etc directory"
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

/// Writes new files: path, text and mode.
fn write(dir: &Path, files: &[(PathBuf, String, u32)]) -> anyhow::Result<()> {
    if let Some((path, ..)) = files.iter().find(|(path, ..)| path.exists()) {
        let path = path.display();
        return Err(Failure::usage(format!("{path} exists; remove it, or choose another --out")));
    }
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    Ok(new_files::write(files.iter().map(|(path, text, mode)| (&**path, text.as_bytes(), *mode)))?)
}
