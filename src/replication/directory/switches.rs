//! Remembers what the node replicates, and notices when the settings have changed.
//!
//! ```text
//! DIR/switches = the settings in words; missing: everything; empty: those of the next start
//! ```
//!
//! Topics never change sides: what is in the replicated log would be invisible in the local one, and the other way
//! round. So a member stores a new `replication.topics` only after its local log has been checked here, and the
//! replicated state in `cluster_duties::switches`.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_storage::Disk;
use quorate_storage::disk::{Folder, OpenMode};

use crate::bootstrap::phase::BootstrapPhase;
use crate::directory::conflicts;
use crate::directory::data_dir::Directory;
use crate::error::StartError;
use crate::log_state::{OfflineError, state_after};
use crate::settings::Switches;
use quorate_domain::machine::Machine;
use quorate_domain::node::name::NodeName;
use quorate_domain::topic::path::TopicPath;
use quorate_domain::topic::replicated::ReplicatedTopics;
use quorate_runtime::supervisor::Supervisor;

const FILE: &str = "switches";
/// The folder of the local log.
const LOCAL: &str = "local";
/// More than any setting has.
const BYTES_MAX: usize = 64 * 1024;

/// Settings that differ from the stored ones; both in words.
#[derive(Debug, Clone)]
pub(crate) struct Change {
    /// The node's directory.
    pub(crate) dir: PathBuf,
    folder: Folder,
    previous: String,
    switches: String,
}

impl Change {
    /// Makes the new settings the node's own, durably.
    pub(crate) fn store(&self) -> Result<(), StartError> {
        remember(&self.folder, &self.switches)
    }

    pub(crate) fn refused(self, conflicts: String) -> StartError {
        StartError::SwitchesChanged { switches: self.switches, previous: self.previous, conflicts }
    }
}

/// Refuses settings that would hide local topics. Returns a change that needs the other members, and stores any other.
pub(crate) async fn check(
    directory: &Directory,
    name: &NodeName,
    switches: &Switches,
    threads: &Supervisor,
) -> Result<Option<Change>, StartError> {
    let folder = Folder::existing(Arc::clone(&directory.disk), &directory.dir);
    let previous = match folder.file_if_there(FILE, OpenMode::Read)? {
        Some(file) => String::from_utf8_lossy(&file.read_up_to(BYTES_MAX)?).into_owned(),
        None => Switches::default().to_string(),
    };
    let is_member = matches!(directory.phase(), BootstrapPhase::Formed { .. });
    // Empty: restored, and not started yet; see `accept`.
    if previous == switches.to_string() || (is_member && previous.is_empty()) {
        return Ok(None);
    }
    let has_same_topics =
        previous == Switches { sessions: !switches.sessions, ..switches.clone() }.to_string();
    let change =
        Change { dir: directory.dir.clone(), folder, previous, switches: switches.to_string() };
    let is_missing = |error: io::Error| error.kind() == io::ErrorKind::NotFound;
    // A node that joins anew has kept its local log too.
    let has_local_log = !directory.disk.list(&directory.dir.join(LOCAL)).is_err_and(is_missing);
    if !has_same_topics && has_local_log {
        let (disk, dir) = (Arc::clone(&directory.disk), directory.dir.clone());
        let (name, topics) = (name.clone(), switches.topics.clone());
        let find = move || local_conflicts(&disk, &dir, &name, &topics);
        let found = threads.blocking("switches", find).await;
        if let Some(conflicts) = found.map_err(|_| StartError::Stopped)?? {
            return Err(change.refused(conflicts));
        }
    }
    if is_member && !has_same_topics {
        return Ok(Some(change));
    }
    change.store().map(|()| None)
}

/// Reads the local log without changing it.
fn local_conflicts(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    node: &NodeName,
    topics: &ReplicatedTopics,
) -> Result<Option<String>, StartError> {
    let state = match state_after(disk, &dir.join(LOCAL), None) {
        Ok(state) => state,
        Err(OfflineError::NotANode { .. }) => return Ok(None),
        Err(error) => {
            let (dir, source) = (dir.join(LOCAL), Box::new(error));
            return Err(StartError::LocalLogUnchecked { dir, source });
        }
    };
    let mut places = (1_u32..).map(|number| dir.join(format!("former-local-{number}")));
    let aside = places.find(|place| disk.list(place).is_err()).unwrap_or_default();
    Ok(conflicts::in_local_log(&state, topics, node, &dir.join(LOCAL), &aside))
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

    #[tokio::test]
    async fn a_node_without_a_cluster_stores_any_setting() {
        let (name, threads) = (NodeName::parse("n1").unwrap(), Supervisor::new("test"));
        let simulated = SimulatedDisk::new();
        let disk: Arc<dyn Disk> = Arc::new(simulated.clone());
        let branch = || vec![TopicPath::parse("trace").unwrap()];
        let directory = Directory::open(disk, "n1".into()).unwrap();
        for topics in [
            ReplicatedTopics::all_but(branch()),
            ReplicatedTopics::default(),
            ReplicatedTopics::only(branch()),
        ] {
            let switches = Switches { topics, ..Switches::default() };
            assert!(check(&directory, &name, &switches, &threads).await.unwrap().is_none());
            assert_eq!(
                simulated.bytes("n1/switches".as_ref()).unwrap(),
                switches.to_string().as_bytes()
            );
        }
    }
}
