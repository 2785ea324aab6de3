//! The links to remote servers that this node runs, as they report themselves.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use quorate_protocol::read::remotes::Link;

/// The links to remote servers that this node runs, by name; clones share them. The leader runs them all.
#[derive(Debug, Clone, Default)]
pub struct RemoteLinks {
    links: Arc<Mutex<BTreeMap<String, Link>>>,
}

impl RemoteLinks {
    /// The link of this name, if this node runs it.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<Link> {
        self.lock().get(name).cloned()
    }

    /// What a link does from now on.
    pub fn set(&self, name: &str, link: Link) {
        self.lock().insert(name.to_owned(), link);
    }

    /// This node does not run the link any more.
    pub fn remove(&self, name: &str) {
        self.lock().remove(name);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Link>> {
        self.links.lock()
    }
}
