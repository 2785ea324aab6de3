//! The object `status.json` of a history: its name, its origin, and what its folder has to contain. From feature level 8 on.
//!
//! It is the only object that is replaced. A history can be restored without it.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::name::HistoryId;
use quorate_domain::id::{Index, LOCAL};

pub(super) const STATUS_FILE: &str = "status.json";
pub(super) const DEFAULT_NAME: &str = "default";
/// In the data directory that a restore creates. Its node is the first leader, and copies the content into the status.
const ORIGIN_FILE: &str = "origin.json";

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Status {
    pub(crate) name: String,
    pub(crate) origin: Option<Origin>,
    /// The random number by which the cluster recognizes this folder.
    pub(super) store: u64,
    /// The wall time of the first upload, which outlasts the expiry of that upload.
    pub(super) began_ms: u64,
    /// The objects before the snapshot of this entry have expired, and may be deleted at any time.
    pub(super) oldest: u64,
    /// The entries of the uploaded snapshots that have not expired.
    pub(super) snapshots: BTreeSet<u64>,
    /// The newest uploaded entry.
    pub(super) entry: u64,
    /// A quorum has confirmed that no later entry was committed up to this wall time.
    pub(super) complete_ms: u64,
}

/// The state from which a cluster was restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The name of that history's folder.
    pub(crate) history: String,
    pub(crate) entry: u64,
}

impl Status {
    pub(super) fn decode(bytes: &[u8]) -> serde_json::Result<Self> {
        let status: Self = serde_json::from_slice(bytes)?;
        let is_legal = status.entry.max(status.oldest) < Index(LOCAL).entry()
            && !status.name.contains(char::is_control);
        is_legal
            .then_some(status)
            .ok_or_else(|| serde::de::Error::custom("no node writes such a status"))
    }
}

impl Origin {
    pub(crate) fn is(&self, id: HistoryId) -> bool {
        HistoryId::parse(&self.history).is_some_and(|it| it.cluster == id.cluster)
    }

    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        let mut file = std::fs::File::create(dir.join(ORIGIN_FILE))?;
        file.write_all(&serde_json::to_vec(self)?)?;
        file.sync_all()
    }

    pub(super) fn read(dir: &Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(dir.join(ORIGIN_FILE)).ok()?).ok()
    }
}
