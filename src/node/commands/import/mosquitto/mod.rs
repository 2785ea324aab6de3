//! Settings and rules from a Mosquitto installation: its configuration, its password file and its ACL file.
//!
//! The result never allows what Mosquitto refuses. Whatever cannot be expressed exactly is closed, and listed in a note.

mod acl_file;
mod conf;
mod files;
pub(super) mod first_start;
mod grants;
mod listeners;
mod options;
mod password_file;
mod script;

use std::path::Path;

use self::acl_file::AclFile;
use self::files::Installation;
use self::grants::Grants;
use self::listeners::Policy;
use self::script::Account;
use super::Arguments;
use super::source::Place;
use super::translation::Translation;
use quorate_cli::failure::Failure;
use quorate_domain::node::name::NodeName;

/// Gives the node's name, and the security scripts in the order in which they are applied.
pub(super) fn translate(
    conf: &Path,
    arguments: &Arguments,
    to: &mut Translation,
) -> anyhow::Result<(NodeName, Vec<String>)> {
    if arguments.expect.is_some() {
        return Err(Failure::usage(
            "--expect is for Diffusion; set cluster.expect and cluster.seeds in node.toml after the import",
        ));
    }
    let (name, place) = match &arguments.name {
        Some(name) => (name.clone(), Place::of("--name")),
        None => (NodeName::parse("n1")?, Place::of("the default of --name")),
    };
    to.set(&place, "name", name.as_str());
    // Mosquitto acknowledges a forbidden message of MQTT 3.1.1. Disconnected, a device would send it again and again.
    to.set(&Place::of("as in Mosquitto"), "mqtt.hide_refusals", true);
    let installation = Installation::of(conf);
    let conf = conf::read(&installation, to)?;
    options::translate(&conf.others, to)?;
    let mut accounts = match listeners::translate(&conf, &installation, to)? {
        Some(policy) => accounts_of(&policy, &installation, to)?,
        None => Vec::new(),
    };
    Ok((name, script::scripts(&mut accounts, to)?))
}

/// Everybody who may connect under a policy, with their permissions.
fn accounts_of(
    policy: &Policy<'_>,
    installation: &Installation,
    to: &mut Translation,
) -> anyhow::Result<Vec<Account>> {
    let users = match policy.password_file {
        Some(option) => password_file::read(&installation.read(option, to)?, to)?,
        None => Vec::new(),
    };
    let acl = match policy.acl_file {
        Some(option) => Some(AclFile::read(&installation.read(option, to)?)?),
        None => None,
    };
    if let Some(acl) = &acl {
        acl.note_unused(&users, policy.allows_anonymous, to);
    }
    let everybody = policy.allows_anonymous.then_some(None).into_iter();
    let accounts = everybody.chain(users.into_iter().map(Some)).map(|user| {
        let name = user.as_ref().map(|user| user.name.as_str());
        let grants = match &acl {
            Some(acl) => Grants::of(&acl.rules_of(name, to), to),
            None => Grants::everything(),
        };
        Account { user, grants }
    });
    Ok(accounts.collect())
}
