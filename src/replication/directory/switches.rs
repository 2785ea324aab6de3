//! Remembers what was replicated when the node joined its cluster.
//!
//! ```text
//! DIR/switches = the settings in words; missing: everything; empty: those of the next start
//! ```
//!
//! Topics never change sides: what is in the replicated log would be invisible in the local one, and the other way
//! round. So the settings are final once the node belongs to a cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_storage::disk::{Folder, OpenMode};

use crate::bootstrap::phase::BootstrapPhase;
use crate::directory::data_dir::Directory;
use crate::error::StartError;
use crate::settings::Switches;
use quorate_domain::machine::Machine;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::replicated::ReplicatedTopics;

const FILE: &str = "switches";
/// More than any setting has.
const BYTES_MAX: usize = 64 * 1024;

/// Refuses a setting that has changed since the node joined; remembers it before.
pub(crate) fn check(directory: &Directory, switches: &Switches) -> Result<(), StartError> {
    let folder = Folder::existing(Arc::clone(&directory.disk), &directory.dir);
    let joined = match folder.file_if_there(FILE, OpenMode::Read)? {
        Some(file) => String::from_utf8_lossy(&file.read_up_to(BYTES_MAX)?).into_owned(),
        None => Switches::default().to_string(),
    };
    let switches = switches.to_string();
    if switches == joined {
        return Ok(());
    }
    match directory.phase() {
        // Restored, and not started yet: see `accept`.
        BootstrapPhase::Formed { .. } if joined.is_empty() => Ok(()),
        BootstrapPhase::Formed { .. } => Err(StartError::SwitchesChanged { switches, joined }),
        _ => remember(&folder, &switches),
    }
}

fn remember(folder: &Folder, switches: &str) -> Result<(), StartError> {
    folder.replace(FILE, switches.as_bytes())?;
    folder.sync()?;
    Ok(())
}

/// Remembers the settings at the first start after a restore. Refuses them if they leave out what was restored.
pub(crate) fn accept(
    directory: &Directory,
    switches: &Switches,
    restored: &Machine,
) -> Result<(), StartError> {
    let folder = Folder::existing(Arc::clone(&directory.disk), &directory.dir);
    let file = folder.file_if_there(FILE, OpenMode::Read)?;
    let is_first = match file {
        Some(file) => file.read_up_to(1)?.is_empty(),
        None => false,
    };
    if !is_first {
        return Ok(());
    }
    let paths = restored.topics().iter().map(|topic| &topic.info().path);
    let branches = left_out(paths, &switches.topics);
    match branches.is_empty() {
        true => remember(&folder, &switches.to_string()),
        false => Err(StartError::TopicsLeftOut { switches: switches.to_string(), branches }),
    }
}

/// The branches of topics that are not replicated: as the settings name them, or else the first part of their paths.
fn left_out<'a>(
    paths: impl Iterator<Item = &'a TopicPath>,
    replicated: &ReplicatedTopics,
) -> Vec<TopicPath> {
    let (only, excluded) = replicated.parts();
    let branch = |path: &TopicPath| {
        let named = excluded.iter().find(|branch| !only && path.is_in_branch(branch));
        let first = || TopicPath::parse(path.as_str().split('/').next()?).ok();
        named.cloned().or_else(first).unwrap_or_else(|| path.clone())
    };
    let hidden = paths.filter(|path| !replicated.contains(path));
    hidden.map(branch).collect::<BTreeSet<_>>().into_iter().collect()
}

/// A directory that was restored from a backup takes the settings of its first start.
pub(crate) fn accept_any(directory: &Directory) -> Result<(), StartError> {
    let folder = Folder::existing(Arc::clone(&directory.disk), &directory.dir);
    folder.replace(FILE, &[])?;
    folder.sync()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_storage::Disk;
    use quorate_storage::disk::SimulatedDisk;

    use super::*;

    #[test]
    fn branches_that_would_be_hidden_are_named_as_in_the_settings() {
        let paths = |texts: &[&str]| -> Vec<TopicPath> {
            texts.iter().map(|text| TopicPath::parse(text).unwrap()).collect()
        };
        let topics = paths(&["a/b/c", "a/b/d", "a/x", "b", "b/c"]);
        for (replicated, expected) in [
            (ReplicatedTopics::default(), vec![]),
            (ReplicatedTopics::all_but(paths(&["a/b", "c"])), paths(&["a/b"])),
            (ReplicatedTopics::only(paths(&["a/b"])), paths(&["a", "b"])),
            (ReplicatedTopics::only(paths(&["a", "b"])), vec![]),
        ] {
            assert_eq!(left_out(topics.iter(), &replicated), expected, "{replicated}");
        }
    }

    #[test]
    fn the_setting_can_be_changed_until_the_node_has_joined() {
        let disk: Arc<dyn Disk> = Arc::new(SimulatedDisk::new());
        let branch = || vec![TopicPath::parse("trace").unwrap()];
        let directory = Directory::open(disk, "n1".into()).unwrap();
        for topics in [
            ReplicatedTopics::all_but(branch()),
            ReplicatedTopics::default(),
            ReplicatedTopics::only(branch()),
        ] {
            let switches = Switches { topics, ..Switches::default() };
            check(&directory, &switches).unwrap();
            check(&directory, &switches).unwrap();
        }
    }
}
