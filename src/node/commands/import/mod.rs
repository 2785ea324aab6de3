//! `quorate config import`: settings and rules from the configuration of a Mosquitto broker or a Diffusion server.
//!
//! It reads and writes files only: no name is resolved, and no address is contacted.

mod diffusion;
mod mosquitto;
mod source;
mod translation;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde_json::json;

use self::translation::{Note, Translation};
use quorate_cli::failure::Failure;
use quorate_cli::output;
use quorate_domain::node::name::NodeName;
use quorate_runtime::config::new_files;
use quorate_runtime::supervisor::ExitCode;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The configuration to convert. For Mosquitto, give a .conf file or the directory that contains mosquitto.conf.
    /// For Diffusion, give the server's `etc` directory.
    dir: PathBuf,
    /// The output directory for node.toml and rules.txt. Existing files are never overwritten.
    #[arg(long, value_name = "DIR", default_value = ".")]
    out: PathBuf,
    /// The node's name. The default is the name in Diffusion's Server.xml if there is one, and otherwise n1.
    #[arg(long)]
    name: Option<NodeName>,
    /// For Diffusion: how many nodes bootstrap the cluster. By default, this is estimated from the members and the quorum.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=7))]
    expect: Option<u32>,
    /// Print one JSON object with the files `written`, the `notes`, and the `next` commands.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let mut translation = Translation::default();
    let conf = mosquitto_conf(&arguments.dir);
    let (origin, name, scripts) = match &conf {
        Some(conf) => {
            let (name, scripts) = mosquitto::translate(conf, arguments, &mut translation)?;
            ("a Mosquitto broker", name, scripts)
        }
        None => {
            let (name, script) = diffusion::translate(arguments, &mut translation)?;
            ("a Diffusion server", name, Vec::from_iter(script))
        }
    };
    let mut next = translation.add_certificates(&name);
    // Without a listener there are no certificates, and no reason to start the node.
    let is_startable = conf.is_some() && !next.is_empty();
    next.push("quorate config check node.toml".to_owned());
    let mut of_admin = Vec::new();
    if is_startable {
        of_admin.extend(mosquitto::first_start::files(&mut translation)?);
        next.extend(mosquitto::first_start::commands(scripts.len()));
    }
    let mut files = vec![(arguments.out.join("node.toml"), translation.to_toml(origin)?, 0o644)];
    // They have hashes of passwords.
    let scripts = scripts.into_iter().enumerate();
    files.extend(scripts.map(|(at, script)| (arguments.out.join(script_name(at)), script, 0o600)));
    files.extend(
        of_admin.into_iter().map(|(file, text, mode)| (arguments.out.join(file), text, mode)),
    );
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
    let list = written.join(if written.len() > 2 { ", " } else { " and " });
    output::line(format!("wrote {list}; next, in that folder:"));
    next.iter().for_each(|command| output::line(format!("  {command}")));
    Ok(ExitCode::DONE)
}

/// The main configuration file, if the argument refers to a Mosquitto installation.
fn mosquitto_conf(path: &Path) -> Option<PathBuf> {
    if path.extension().is_some_and(|extension| extension == "conf") && !path.is_dir() {
        return Some(path.to_owned());
    }
    let is_diffusion = diffusion::FILES.iter().any(|file| path.join(file).exists());
    Some(path.join("mosquitto.conf")).filter(|conf| conf.exists() && !is_diffusion)
}

/// The file of a security script, counted from 0.
fn script_name(at: usize) -> String {
    match at {
        0 => "rules.txt".to_owned(),
        _ => format!("rules-{}.txt", at + 1),
    }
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
