//! The object `status.json` of a history: its name, its origin, and what its folder has to contain.
//!
//! It is the only object that is replaced. A history can be restored without it.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::name::HistoryId;
use quorate_domain::id::{Index, LOCAL};

pub(super) const STATUS_FILE: &str = "status.json";
const CHECKSUM_KEY: &str = ",\"crc32\":";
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
    pub(super) fn encode(&self) -> serde_json::Result<String> {
        let mut fields = serde_json::to_string(self)?;
        fields.pop();
        Ok(sealed(&fields))
    }

    pub(super) fn decode(bytes: &[u8]) -> serde_json::Result<Self> {
        let text = String::from_utf8_lossy(bytes.trim_ascii_end());
        if text.rsplit_once(CHECKSUM_KEY).is_none_or(|(fields, _)| sealed(fields) != text) {
            return Err(serde::de::Error::custom("its checksum is wrong"));
        }
        let status: Self = serde_json::from_slice(bytes)?;
        let is_legal = status.entry.max(status.oldest) < Index(LOCAL).entry()
            && !status.name.contains(char::is_control);
        is_legal
            .then_some(status)
            .ok_or_else(|| serde::de::Error::custom("no node writes such a status"))
    }
}

/// Ends a JSON object with the checksum of its text so far. One wrong digit could otherwise vouch for entries that are missing.
fn sealed(fields: &str) -> String {
    let mut checksum = flate2::Crc::new();
    checksum.update(fields.as_bytes());
    format!("{fields}{CHECKSUM_KEY}{}}}", checksum.sum())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_is_noticed() {
        let status = Status { name: CHECKSUM_KEY.to_owned(), entry: 1_234, ..Status::default() };
        let intact = status.encode().unwrap().into_bytes();
        assert_eq!(Status::decode(&intact).unwrap(), status);
        for bit in 0..8 * intact.len() {
            let mut damaged = intact.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(Status::decode(&damaged).is_err(), "{bit}");
        }
    }
}
