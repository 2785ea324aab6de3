//! Links to remote servers: other clusters whose topics are copied into this one.
//!
//! The leader runs a link for each: a client of the other cluster that subscribes to the wanted topics and writes what
//! happens there into the log of this one, in steps. Each step says how far it has come, and is applied only after the
//! one before it. A leader first writes that its run of the link begins: no step of an earlier run is applied after that.
//! So another leader continues where the last one was, whatever was on its way.
//!
//! | task | how many | ends with |
//! |---|---|---|
//! | remote servers | one | the node |
//! | remote link | per remote server, while this node leads | the remote server's definition, or the leadership |
//! | remote removal | per remote server that was removed, while this node leads | its last topic, or the leadership |

mod copier;
mod credentials;
mod link;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use self::link::RemoteLink;
use quorate_domain::command::{Command, RemoveRemote};
use quorate_domain::id::Index;
use quorate_domain::outcome::Outcome;
use quorate_domain::topic::tree::remotes::Remote;
use quorate_replication::{RemoteLinks, Replication};
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::{OwnedTask, Supervisor};

/// Interval at which the links are compared with the definitions.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a command may take before it is proposed again.
const PATIENCE: Duration = Duration::from_secs(5);
/// Links that propose steps at the same time; the others wait. The node needs its permits for clients too.
const PROPOSING_MAX: usize = 8;

/// Runs the links to the remote servers of a cluster while this node leads it. The files with their credentials are in
/// the folder `remotes` of `dir`.
pub fn spawn_remote_links(
    replication: &Replication,
    dir: &Path,
    supervisor: &Supervisor,
    clock: Clock,
) {
    let links = RemoteServers {
        replication: replication.clone(),
        dir: dir.to_owned(),
        supervisor: supervisor.clone(),
        clock,
        permits: Arc::new(Semaphore::new(PROPOSING_MAX)),
    };
    supervisor.spawn_until_stop("remote servers", async move {
        links.replication.serving().await;
        links.run().await;
    });
}

struct RemoteServers {
    replication: Replication,
    dir: PathBuf,
    supervisor: Supervisor,
    clock: Clock,
    permits: Arc<Semaphore>,
}

impl RemoteServers {
    async fn run(self) {
        // The links that run here, with the commands that have put their definitions, and the removals (true).
        let mut running: BTreeMap<String, (Index, bool, OwnedTask)> = BTreeMap::new();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let remotes: Vec<Remote> = match self.replication.is_leader() {
                true => self.replication.view().topics().remotes().iter().cloned().collect(),
                false => Vec::new(),
            };
            let ending = running.extract_if(.., |name, (put, is_leaving, _)| {
                let mut of_name = remotes.iter().filter(|remote| remote.definition.name == *name);
                !of_name.any(|remote| remote.put == *put && remote.is_leaving == *is_leaving)
            });
            let ending: Vec<_> = ending.collect();
            for (name, (_, _, task)) in ending {
                end(self.replication.remote_links(), &name, task).await;
            }
            for remote in &remotes {
                let name = remote.definition.name.clone();
                let start = || (remote.put, remote.is_leaving, self.spawn(remote));
                running.entry(name).or_insert_with(start);
            }
        }
    }

    fn spawn(&self, remote: &Remote) -> OwnedTask {
        if remote.is_leaving {
            let name = remote.definition.name.clone();
            let removal = remove_topics(self.replication.clone(), name);
            return self.supervisor.spawn("remote removal", removal).abort_on_drop();
        }
        let link = RemoteLink {
            replication: self.replication.clone(),
            definition: remote.definition.clone(),
            put: remote.put,
            dir: self.dir.clone(),
            supervisor: self.supervisor.clone(),
            clock: self.clock,
            permits: Arc::clone(&self.permits),
        };
        self.supervisor.spawn("remote link", link.run()).abort_on_drop()
    }
}

/// Ends the task of a remote server. Its link may report its state until then, and is listed no more afterwards.
async fn end(links: &RemoteLinks, name: &str, task: OwnedTask) {
    task.stop().await;
    links.remove(name);
}

/// Removes what is left of a remote server that was removed, page by page.
async fn remove_topics(replication: Replication, name: String) {
    let is_leaving =
        || replication.view().topics().remotes().get(&name).is_some_and(|remote| remote.is_leaving);
    let mut from = None;
    while is_leaving() {
        let remove = RemoveRemote { name: name.clone(), from: from.take() };
        match replication.propose(&Command::RemoveRemote(remove), PATIENCE).await {
            Ok((Outcome::Removed { next: Some(next), .. }, _)) => from = Some(next),
            // What was not applied is proposed again.
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}
