//! The files of a local cluster's directory: certificates, passwords, and the configuration of each node.
//!
//! ```text
//! DIR/lock                held by the process that runs the nodes
//! DIR/cluster.json        how many nodes, from which port: checked when the directory continues
//! DIR/ca.pem, ca.key      the authority made for this directory
//! DIR/admin.password      the generated administrator's password
//! DIR/client.toml         a profile that lists every node
//! DIR/nK/node.toml        the node's configuration; DIR/nK/ is the node's directory
//! DIR/nK/node.log         what it wrote to standard error
//! ```

use std::fs;
use std::io::Write as _;
use std::path::Path;

use anyhow::Context as _;

use super::node_place::NodePlace;
use crate::output;
use quorate_domain::node::name::NodeName;
use quorate_runtime::config::text_file::read_text;
use quorate_transport::TlsError;
use quorate_transport::certificate::{self, Pem};

/// Two processes that start the same nodes would each see the other's as dead, and restart them
/// forever.
pub(super) fn locked(dir: &Path) -> anyhow::Result<fs::File> {
    let path = dir.join("lock");
    let lock =
        fs::File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(fs::TryLockError::WouldBlock) => anyhow::bail!(
            "another process is running the cluster in {}; stop it, or use a different --dir",
            dir.display()
        ),
        Err(fs::TryLockError::Error(error)) => {
            Err(error).with_context(|| format!("cannot lock {}", path.display()))
        }
    }
}

pub(super) fn write_files(dir: &Path, nodes: &[NodePlace]) -> anyhow::Result<()> {
    let authority = kept_or_made(dir, "ca", || certificate::make_ca("Quorate development CA"))?;
    let mut secret = [0_u8; 48];
    quorate_runtime::entropy::fill(&mut secret)?;
    let password = base64::Engine::encode(&base64::prelude::BASE64_URL_SAFE_NO_PAD, secret);
    write_secret(&dir.join("admin.password"), &password)?;
    nodes.iter().try_for_each(|node| write_node(node, nodes, &authority))?;
    let addresses: Vec<String> = nodes.iter().map(|node| node.client.to_string()).collect();
    let profile = format!(
        "addresses = {addresses:?}\nca = \"ca.pem\"\nprincipal = \"admin\"\n\
         password_file = \"admin.password\"\n"
    );
    fs::write(dir.join("client.toml"), profile)?;
    Ok(())
}

/// Writes the configuration and certificate of each node whose directory was removed, or created by `quorate restore`.
pub(super) fn complete_nodes(dir: &Path, nodes: &[NodePlace]) -> anyhow::Result<()> {
    let (certificate, key) = certificate::paths(dir, "ca");
    for node in nodes.iter().filter(|node| matches!(node.configuration().try_exists(), Ok(false))) {
        write_node(node, nodes, &Pem::load(&certificate, &key)?)?;
        output::note(format!(
            "created {} with the default settings",
            node.configuration().display()
        ));
    }
    Ok(())
}

fn write_node(node: &NodePlace, nodes: &[NodePlace], authority: &Pem) -> anyhow::Result<()> {
    let seeds: Vec<String> = nodes.iter().map(|node| node.peer.to_string()).collect();
    fs::create_dir_all(&node.dir)?;
    let name = NodeName::parse(&node.name)?;
    kept_or_made(&node.dir, "node", || certificate::make_node(authority, &name, &[]))?;
    Ok(fs::write(node.configuration(), node_toml(node, &seeds))?)
}

fn node_toml(node: &NodePlace, seeds: &[String]) -> String {
    let NodePlace { name, client, peer, http, mqtt, .. } = node;
    let mqtt = mqtt
        .map(|address| format!("[mqtt]\nlisten = \"{address}\"\nadvertise = \"{address}\"\n"))
        .unwrap_or_default();
    let cluster = match seeds {
        [_alone] => String::new(),
        seeds => format!("[cluster]\nseeds = {seeds:?}\nexpect = {}\n", seeds.len()),
    };
    format!(
        "name = \"{name}\"\ndir = \".\"\n[client]\nlisten = \"{client}\"\n[peer]\n\
         listen = \"{peer}\"\n[http]\nlisten = \"{http}\"\n{mqtt}{cluster}[tls]\nca = \"../ca.pem\"\n\
         certificate = \"node.pem\"\nkey = \"node.key\"\n[security]\n\
         admin_password_file = \"../admin.password\"\n{}",
        web_toml(node)
    )
}

/// Without encryption: no browser trusts the authority that was made for this directory.
fn web_toml(node: &NodePlace) -> String {
    format!("[web]\nlisten = \"{}\"\nplain = true\n", node.web)
}

/// The directories of earlier versions have no address for browsers: all nodes would use the same one.
pub(super) fn add_web(node: &NodePlace) -> anyhow::Result<()> {
    let path = node.configuration();
    let text = read_text(&path).with_context(|| format!("{} is not readable", path.display()))?;
    if toml::from_str::<toml::Table>(&text).is_ok_and(|table| !table.contains_key("web")) {
        fs::write(&path, format!("{}\n{}", text.trim_end(), web_toml(node)))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

/// Whether the node's file has this setting. The node itself reports a file that cannot be read.
pub(super) fn has_setting(node: &NodePlace, section: &str, key: &str) -> bool {
    let text = read_text(&node.configuration()).unwrap_or_default();
    let table = toml::from_str::<toml::Table>(&text).unwrap_or_default();
    table.get(section).and_then(|section| section.get(key)).is_some()
}

/// A certificate left by an interrupted start is reused: a key is never overwritten.
fn kept_or_made(
    dir: &Path,
    name: &str,
    make: impl FnOnce() -> Result<Pem, TlsError>,
) -> Result<Pem, TlsError> {
    let (certificate, key) = certificate::paths(dir, name);
    if certificate.exists() && key.exists() {
        return Pem::load(&certificate, &key);
    }
    let made = make()?;
    made.store(&certificate, &key)?;
    Ok(made)
}

fn write_secret(path: &Path, text: &str) -> anyhow::Result<()> {
    use std::os::unix::fs::OpenOptionsExt as _;
    let file =
        fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
    let mut file = file.with_context(|| format!("cannot write {}", path.display()))?;
    writeln!(file, "{text}")?;
    Ok(())
}
