//! Remote servers: other clusters whose topics this one copies, and how far each has been copied.
//!
//! The copies are the topics below the branch of the remote server. Clients cannot write there, so the branch alone
//! says which topics they are.

use std::sync::Arc;

use bytes::BufMut;
use imbl::OrdMap;

use crate::hash::{ItemKind, ItemSum, digest, item};
use crate::id::{Index, Lineage, Position};
use crate::limits::Limit;
use crate::limits::{self, REMOTE_ADDRESSES_MAX, REMOTE_NAME_BYTES_MAX};
use crate::node::address::NodeAddress;
use crate::outcome::Rejection;
use crate::selector::{Selector, SelectorError};
use crate::topic::path::TopicPath;

/// Copied topics of one remote server. So few in unit tests that the limit is reached.
pub(crate) const TOPICS_MAX: usize = if cfg!(test) { 20 } else { limits::REMOTE_TOPICS_MAX };

/// Which topics of another cluster are copied, where to, and how to connect to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteDefinition {
    /// Its name.
    pub name: String,
    /// Nodes of the other cluster, the first to be tried first.
    pub addresses: Vec<NodeAddress>,
    /// The topics there.
    pub selector: String,
    /// The topics appear below this path.
    pub branch: TopicPath,
    /// The principal there; empty: anonymous.
    pub principal: String,
    /// Names the files with its password and the other cluster's certificate authority, which every node has in its own
    /// directory.
    pub credentials: String,
}

/// Why a definition is not legal.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RemoteError {
    /// It names files too.
    #[error(
        "the name of a remote server or of its credentials has 1 to {REMOTE_NAME_BYTES_MAX} letters, digits, \
         dashes, dots and underscores, and begins with a letter or a digit"
    )]
    Name,
    /// None, or too many.
    #[error("a remote server has 1 to {REMOTE_ADDRESSES_MAX} addresses, not {count}")]
    Addresses {
        /// How many there are.
        count: usize,
    },
    /// The selector cannot be parsed.
    #[error(transparent)]
    Selector(#[from] SelectorError),
    /// It is too long.
    #[error("a principal has at most {} bytes", limits::PRINCIPAL_BYTES_MAX)]
    Principal,
}

/// A position in the log of another cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourcePosition {
    /// The history there that it belongs to.
    pub lineage: Lineage,
    /// The last event that has been copied.
    pub position: Position,
}

/// A remote server, and how far it has been copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remote {
    /// What it is.
    pub definition: Arc<RemoteDefinition>,
    /// The command that has put it.
    pub put: Index,
    /// The number of the link's next step. They are counted from the index of the command with which the newest run of
    /// the link has begun.
    pub steps: u64,
    /// Everything up to here has been copied; none: its present topics have not all been copied yet.
    pub position: Option<SourcePosition>,
    /// How often the other cluster could not continue at the position, so that all topics were compared again.
    pub resets: u64,
    /// Copied topics that are there.
    pub topics: usize,
    /// It was removed, and its topics follow.
    pub is_leaving: bool,
}

/// The remote servers of a cluster.
#[derive(Debug, Clone, Default)]
pub struct RemoteTable {
    remotes: OrdMap<String, Remote>,
    /// None is inside of another.
    branches: OrdMap<TopicPath, String>,
    sum: ItemSum,
}

impl RemoteDefinition {
    /// Whether a cluster can have such a remote server.
    ///
    /// # Errors
    /// [`RemoteError`] names what is wrong.
    pub fn check(&self) -> Result<(), RemoteError> {
        if !is_name(&self.name) || !is_name(&self.credentials) {
            return Err(RemoteError::Name);
        }
        let count = self.addresses.len();
        if !(1..=REMOTE_ADDRESSES_MAX).contains(&count) {
            return Err(RemoteError::Addresses { count });
        }
        if self.principal.len() > limits::PRINCIPAL_BYTES_MAX {
            return Err(RemoteError::Principal);
        }
        Selector::parse(&self.selector)?;
        Ok(())
    }
}

/// Whether a text can be a part of a file's name.
fn is_name(text: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    text.len() <= REMOTE_NAME_BYTES_MAX
        && text.bytes().all(is_legal)
        && text.bytes().next().is_some_and(|first| first.is_ascii_alphanumeric())
}

impl Remote {
    fn item(&self) -> u64 {
        let RemoteDefinition { name, addresses, selector, branch, principal, credentials } =
            &*self.definition;
        let texts: [&str; 5] = [name, selector, branch.as_str(), principal, credentials];
        let mut definition = Vec::new();
        for text in texts.into_iter().chain(addresses.iter().map(NodeAddress::as_str)) {
            definition.put_u32_le(text.len() as u32);
            definition.put_slice(text.as_bytes());
        }
        let at = self.position;
        let words = [
            digest(&definition),
            self.put.0,
            self.steps,
            self.resets,
            u64::from(at.is_some()) | u64::from(self.is_leaving) << 1,
            at.map_or(0, |at| at.lineage.0),
            at.map_or(0, |at| at.position.index.0),
            at.map_or(0, |at| u64::from(at.position.ordinal)),
        ];
        item(ItemKind::Remote, words)
    }
}

impl RemoteTable {
    /// There are no remote servers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.remotes.is_empty()
    }

    /// The remote servers, by name.
    pub fn iter(&self) -> impl Iterator<Item = &Remote> {
        self.remotes.values()
    }

    /// The remote server of a name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Remote> {
        self.remotes.get(name)
    }

    /// Whether a path is in the branch of a remote server.
    #[must_use]
    pub fn holds(&self, path: &TopicPath) -> bool {
        let nearest = self.branches.get_prev(path);
        nearest.is_some_and(|(branch, _)| path.is_in_branch(branch))
    }

    /// Adds a remote server, or replaces the one of its name, which must have the same branch. `is_free`: there is no
    /// topic in the branch, but for those of views. False: it is the same.
    pub(crate) fn put(
        &mut self,
        definition: RemoteDefinition,
        put: Index,
        is_free: bool,
    ) -> Result<bool, Rejection> {
        let Some(former) = self.remotes.get(&definition.name).cloned() else {
            Limit::RemoteServers.check(self.remotes.len() + 1)?;
            let branch = &definition.branch;
            let inside = self.branches.get_next(branch);
            let is_around = inside.is_some_and(|(inside, _)| inside.is_in_branch(branch));
            if !is_free || is_around || self.holds(branch) {
                return Err(Rejection::RemoteBranchTaken);
            }
            self.insert(Remote {
                definition: Arc::new(definition),
                put,
                steps: 0,
                position: None,
                resets: 0,
                topics: 0,
                is_leaving: false,
            });
            return Ok(true);
        };
        let before = &former.definition;
        if former.is_leaving || before.branch != definition.branch {
            return Err(Rejection::RemoteBranchTaken);
        }
        if **before == definition {
            return Ok(false);
        }
        let selects_the_same = before.selector == definition.selector;
        let position = former.position.filter(|_| selects_the_same);
        let definition = Arc::new(definition);
        self.change(&former, Remote { definition, put, steps: 0, position, ..former.clone() });
        Ok(true)
    }

    /// A run of the link begins: its steps are counted from this number.
    pub(crate) fn begin(&mut self, name: &str, steps: u64) {
        let Some(former) = self.remotes.get(name).cloned() else { return };
        self.change(&former, Remote { steps, ..former.clone() });
    }

    /// The next step of the link has been applied.
    pub(crate) fn advance(&mut self, name: &str, position: Option<SourcePosition>, topics: usize) {
        let Some(former) = self.remotes.get(name).cloned() else { return };
        let is_reset = former.position.is_some() && position.is_none();
        let (steps, resets) = (former.steps + 1, former.resets + u64::from(is_reset));
        self.change(&former, Remote { steps, position, resets, topics, ..former.clone() });
    }

    /// The remote server is being removed, and has this many topics left. Without any it is gone.
    pub(crate) fn withdraw(&mut self, name: &str, topics: usize) {
        let Some(former) = self.remotes.get(name).cloned() else { return };
        if topics > 0 {
            self.change(&former, Remote { is_leaving: true, topics, ..former.clone() });
            return;
        }
        self.sum.remove(former.item());
        self.branches.remove(&former.definition.branch);
        self.remotes.remove(name);
    }

    /// Adds a remote server of a snapshot; false if there cannot be such a one.
    pub(crate) fn restore(&mut self, remote: Remote) -> bool {
        let RemoteDefinition { name, branch, .. } = &*remote.definition;
        let inside = self.branches.get_next(branch);
        let is_around = inside.is_some_and(|(inside, _)| inside.is_in_branch(branch));
        let is_legal = remote.definition.check().is_ok()
            && !self.remotes.contains_key(name)
            && !is_around
            && !self.holds(branch);
        if is_legal {
            self.insert(remote);
        }
        is_legal
    }

    fn insert(&mut self, remote: Remote) {
        self.sum.add(remote.item());
        let RemoteDefinition { name, branch, .. } = &*remote.definition;
        self.branches.insert(branch.clone(), name.clone());
        self.remotes.insert(name.clone(), remote);
    }

    fn change(&mut self, former: &Remote, next: Remote) {
        self.sum.remove(former.item());
        self.sum.add(next.item());
        self.remotes.insert(next.definition.name.clone(), next);
    }

    /// The part's share of the state hash.
    pub(crate) fn hash(&self) -> u64 {
        self.sum.value()
    }

    /// The same, computed from nothing.
    pub(crate) fn recomputed_hash(&self) -> u64 {
        self.iter().map(Remote::item).collect::<ItemSum>().value()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn definition(name: &str, branch: &str) -> RemoteDefinition {
        RemoteDefinition {
            name: name.to_owned(),
            addresses: vec![NodeAddress::parse("10.0.0.1:7400").unwrap()],
            selector: "?a//".to_owned(),
            branch: TopicPath::parse(branch).unwrap(),
            principal: "admin".to_owned(),
            credentials: name.to_owned(),
        }
    }

    #[test]
    fn branches_do_not_overlap_and_remote_servers_are_bounded() {
        let mut table = RemoteTable::default();
        let mut put =
            |name: &str, branch: &str| table.put(definition(name, branch), Index(1), true);
        assert_eq!(put("b", "r/b"), Ok(true));
        for taken in ["r/b", "r", "r/b/c"] {
            assert_eq!(put("c", taken), Err(Rejection::RemoteBranchTaken), "{taken}");
        }
        assert_eq!(put("b", "r/c"), Err(Rejection::RemoteBranchTaken), "it keeps its branch");
        assert_eq!(put("c", "r/b!"), Ok(true));
        for number in 2..limits::REMOTES_MAX {
            assert_eq!(put(&format!("n{number}"), &format!("n/{number}")), Ok(true));
        }
        assert_eq!(put("more", "more"), Err(Rejection::TooMany));
        let path = |text| TopicPath::parse(text).unwrap();
        let held = ["r/b", "r/b/c/d", "r/b!/x", "n/7/a"];
        let free = ["r", "r/a", "r/bb", "r/c", "a", "z"];
        assert!(held.into_iter().all(|text| table.holds(&path(text))));
        assert!(!free.into_iter().any(|text| table.holds(&path(text))));
        assert_eq!(table.hash(), table.recomputed_hash());
    }
}
