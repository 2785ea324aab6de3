//! The audit trail: who did what that concerns security, kept with the replicated state.
//!
//! Commands in the log are recorded when they are applied, with the session that sent them; what does not change the
//! state, such as refused credentials, is reported by the nodes. Log-ins, refusals, changes and backups have separate
//! room: however many come of one kind, the others stay.

use std::sync::Arc;

use imbl::Vector;

use crate::hash::{ItemKind, ItemSum, digest, item};
use crate::id::Index;
use crate::limits;
use crate::session::profile::CLIENT_ADDRESS;
use crate::session::record::Session;

/// Estimated memory of a record without its texts, in bytes.
const RECORD_BYTES: usize = 160;

/// What was done. Numbers are stored and sent, never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum AuditAct {
    /// A session was opened.
    LogIn = 1,
    /// Credentials were refused.
    Refusal = 2,
    /// The rules of who may do what were changed.
    Rules = 3,
    /// Sessions of others were changed or ended.
    Sessions = 4,
    /// A member was removed, leadership transferred, or a metric collector or remote server put or removed.
    Members = 5,
    /// Topic views were put or removed.
    Views = 6,
    /// Branch mappings were put or removed.
    SessionTrees = 8,
    /// A backup was requested over the network. From feature level 7 on.
    Backup = 9,
}

impl AuditAct {
    /// Every act.
    pub const ALL: [Self; 8] = [
        Self::LogIn,
        Self::Refusal,
        Self::Rules,
        Self::Sessions,
        Self::Members,
        Self::Views,
        Self::SessionTrees,
        Self::Backup,
    ];

    /// The act of a number.
    #[must_use]
    pub fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|act| *act as u8 == code)
    }

    /// For people and scripts.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::LogIn => "log-in",
            Self::Refusal => "refusal",
            Self::Rules => "rules",
            Self::Sessions => "sessions",
            Self::Members => "members",
            Self::Views => "views",
            Self::SessionTrees => "session-trees",
            Self::Backup => "backup",
        }
    }

    /// Which of the four kinds of records it belongs to.
    fn place(self) -> usize {
        match self {
            Self::LogIn => 0,
            Self::Refusal => 1,
            Self::Rules | Self::Sessions | Self::Members | Self::Views | Self::SessionTrees => 2,
            Self::Backup => 3,
        }
    }
}

/// What a record says, before it has its place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditNote {
    pub act: AuditAct,
    /// By whom; empty is anonymous, or the cluster.
    pub principal: String,
    /// From which address; empty if it is not known.
    pub address: String,
    /// To what.
    pub text: String,
    /// How often.
    pub count: u32,
}

impl AuditNote {
    /// The note of one act of a session, with its principal and address.
    pub(crate) fn of(session: &Session, act: AuditAct, text: String) -> Self {
        let address = session.properties().get(CLIENT_ADDRESS).unwrap_or_default().to_owned();
        Self { act, principal: session.principal().to_owned(), address, text, count: 1 }
    }
}

/// One record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditRecord {
    /// Rises by one with each record.
    pub number: u64,
    /// The command that made it.
    pub at: Index,
    /// The leader's wall clock then, in milliseconds since 1970.
    pub wall_time_ms: u64,
    pub note: AuditNote,
}

/// The newest records.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AuditTrail {
    next: u64,
    records: [Vector<Arc<AuditRecord>>; 4],
    bytes: [usize; 4],
    sum: ItemSum,
}

impl AuditTrail {
    /// At most `limit` records after a number, in order.
    #[must_use]
    pub fn after(&self, number: u64, limit: usize) -> Vec<Arc<AuditRecord>> {
        let newer = self.records.iter().flat_map(|records| {
            let first = records.binary_search_by_key(&(number + 1), |record| record.number);
            records.iter().skip(first.unwrap_or_else(|place| place)).take(limit)
        });
        let mut newer: Vec<_> = newer.cloned().collect();
        newer.sort_unstable_by_key(|record| record.number);
        newer.truncate(limit);
        newer
    }

    /// The number of the newest record; zero before the first.
    #[must_use]
    pub fn newest(&self) -> u64 {
        self.next
    }

    /// Adds a record, and drops the oldest of its kind beyond the limit.
    pub(crate) fn push(&mut self, at: Index, wall_time_ms: u64, note: AuditNote) {
        self.next += 1;
        self.restore(AuditRecord { number: self.next, at, wall_time_ms, note });
    }

    /// Adds a record of a snapshot; false if it is not newer than the last.
    pub(crate) fn restore(&mut self, record: AuditRecord) -> bool {
        let place = record.note.act.place();
        let (Some(records), Some(bytes)) = (self.records.get_mut(place), self.bytes.get_mut(place))
        else {
            return false;
        };
        if records.last().is_some_and(|last| last.number >= record.number) {
            return false;
        }
        self.next = self.next.max(record.number);
        *bytes += bytes_of(&record);
        self.sum.add(item_of(&record));
        records.push_back(Arc::new(record));
        while records.len() > limits::AUDIT_RECORDS_MAX || *bytes > limits::AUDIT_BYTES_MAX {
            let Some(oldest) = records.pop_front() else { break };
            *bytes -= bytes_of(&oldest);
            self.sum.remove(item_of(&oldest));
        }
        true
    }

    /// All records of one kind after the other.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &AuditRecord> {
        self.records.iter().flatten().map(AsRef::as_ref)
    }

    /// The trail's share of the state hash.
    pub(crate) fn hash(&self) -> u64 {
        match self.next {
            0 => 0,
            next => self.sum.value().wrapping_add(item(ItemKind::Audit, [next])),
        }
    }

    /// Computes the same from nothing.
    pub(crate) fn recomputed_hash(&self) -> u64 {
        let sum = self.iter().map(item_of).collect();
        Self { sum, ..self.clone() }.hash()
    }
}

fn bytes_of(record: &AuditRecord) -> usize {
    let AuditNote { principal, address, text, .. } = &record.note;
    RECORD_BYTES + principal.len() + address.len() + text.len()
}

fn item_of(record: &AuditRecord) -> u64 {
    let AuditRecord { number, at, wall_time_ms, note } = record;
    let AuditNote { act, principal, address, text, count } = note;
    let [principal, address, text] = [principal, address, text].map(|text| digest(text.as_bytes()));
    let what = u64::from(*act as u8) << 32 | u64::from(*count);
    item(ItemKind::Audit, [*number, at.0, *wall_time_ms, what, principal, address, text])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(act: AuditAct, text: &str) -> AuditNote {
        let (principal, address, text) = ("ann".to_owned(), String::new(), text.to_owned());
        AuditNote { act, principal, address, text, count: 1 }
    }

    #[test]
    fn a_flood_of_one_kind_leaves_the_others() {
        let mut trail = AuditTrail::default();
        trail.push(Index(1), 5, note(AuditAct::Rules, "version 1"));
        for _ in 0..limits::AUDIT_RECORDS_MAX + 10 {
            trail.push(Index(2), 6, note(AuditAct::Refusal, "password"));
        }
        trail.push(Index(3), 7, note(AuditAct::LogIn, "session"));
        assert_eq!(trail.iter().count(), limits::AUDIT_RECORDS_MAX + 2);
        assert_eq!(trail.hash(), trail.recomputed_hash());
        let first = trail.after(0, 2);
        assert_eq!(first[0].note.act, AuditAct::Rules);
        assert_eq!((first[1].number, first[1].note.act), (12, AuditAct::Refusal));
        let last = trail.after(trail.newest() - 1, 10);
        assert_eq!((last.len(), last[0].note.act), (1, AuditAct::LogIn));
        // Long texts take the room of several records.
        for _ in 0..1_000 {
            trail.push(
                Index(4),
                8,
                note(AuditAct::LogIn, &"x".repeat(limits::AUDIT_BYTES_MAX / 10)),
            );
        }
        assert!(trail.records[0].len() < 10);
    }
}
