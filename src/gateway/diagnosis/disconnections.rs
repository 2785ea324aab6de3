//! The last disconnection of each client that has recently left this node. It outlasts the client's session.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};

use super::search::SearchText;
use super::shortened;
use quorate_domain::id::SessionId;

/// Clients whose last disconnection a node remembers.
const DISCONNECTIONS_KEPT_MAX: usize = 4_096;
/// A principal with more records loses them before others do, so that one user cannot erase the records of the rest.
const PRINCIPAL_SHARE: usize = 256;
const DISCONNECTIONS_LISTED_MAX: usize = 50;

/// The end of one connection.
#[derive(Debug)]
pub(crate) struct Disconnection {
    pub(crate) session: SessionId,
    pub(crate) epoch: u32,
    pub(crate) client_id: Option<Arc<str>>,
    pub(crate) principal: Arc<str>,
    pub(crate) address: Arc<str>,
    pub(crate) at_ms: u64,
    pub(crate) reason: String,
    /// The last refusal on the connection, which is often why its client has left.
    pub(crate) refusal: Option<Box<str>>,
}

/// A client with an identifier is recognized across its sessions. Different principals may use the same identifier.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ClientKey {
    Named { principal: Arc<str>, client_id: Arc<str> },
    Session(SessionId),
}

/// Each client has one record, so that a client that reconnects in a loop displaces no others.
#[derive(Debug, Default)]
pub(crate) struct Disconnections(Mutex<Records>);

#[derive(Debug, Default)]
struct Records {
    /// By rising sequence number, each with the number of its client's disconnections.
    in_order: BTreeMap<u64, (Arc<Disconnection>, u64)>,
    sequence_of: BTreeMap<ClientKey, u64>,
    of_principal: BTreeMap<Arc<str>, BTreeSet<u64>>,
    above_share: BTreeSet<Arc<str>>,
}

impl Records {
    fn insert(&mut self, ended: Disconnection, count: u64) {
        let sequence = self.in_order.last_key_value().map_or(0, |(last, _)| last + 1);
        let own = self.of_principal.entry(Arc::clone(&ended.principal)).or_default();
        own.insert(sequence);
        if own.len() > PRINCIPAL_SHARE {
            self.above_share.insert(Arc::clone(&ended.principal));
        }
        self.sequence_of.insert(ended.key(), sequence);
        self.in_order.insert(sequence, (Arc::new(ended), count));
    }

    /// Returns the number of disconnections that the record has counted.
    fn remove(&mut self, sequence: u64) -> Option<u64> {
        let (ended, count) = self.in_order.remove(&sequence)?;
        self.sequence_of.remove(&ended.key());
        let own = self.of_principal.get_mut(&ended.principal)?;
        own.remove(&sequence);
        if own.len() <= PRINCIPAL_SHARE {
            self.above_share.remove(&ended.principal);
        }
        if own.is_empty() {
            self.of_principal.remove(&ended.principal);
        }
        Some(count)
    }

    fn next_to_drop(&self) -> Option<u64> {
        let large = self.above_share.iter().filter_map(|name| self.of_principal.get(name));
        let of_largest = large.max_by_key(|own| own.len()).and_then(BTreeSet::first);
        of_largest.or_else(|| self.in_order.keys().next()).copied()
    }
}

impl Disconnection {
    fn key(&self) -> ClientKey {
        match self.client_id.clone() {
            Some(client_id) => {
                ClientKey::Named { principal: Arc::clone(&self.principal), client_id }
            }
            None => ClientKey::Session(self.session),
        }
    }

    fn matches(&self, text: &SearchText) -> bool {
        let mut fields = self.client_id.iter().chain([&self.principal, &self.address]);
        text.names(self.session) || fields.any(|field| text.is_in(field))
    }

    fn to_json(&self, count: u64) -> Value {
        json!({
            "session": self.session.to_string(),
            "epoch": self.epoch,
            "client_id": self.client_id.as_deref(),
            "principal": &*self.principal,
            "address": &*self.address,
            "at_ms": self.at_ms,
            "reason": self.reason,
            "refusal": self.refusal.as_deref(),
            "count": count,
        })
    }
}

impl Disconnections {
    pub(crate) fn record(&self, mut ended: Disconnection) {
        ended.reason = shortened(&ended.reason).to_owned();
        let mut records = self.lock();
        let former = records.sequence_of.get(&ended.key()).copied();
        let earlier = former.and_then(|sequence| records.remove(sequence)).unwrap_or(0);
        records.insert(ended, earlier + 1);
        if records.in_order.len() > DISCONNECTIONS_KEPT_MAX
            && let Some(sequence) = records.next_to_drop()
        {
            records.remove(sequence);
        }
    }

    /// The last disconnection of a session's client, or null. `names` are its principal and client identifier.
    pub(crate) fn last_of(&self, session: SessionId, names: Option<(&str, &str)>) -> Value {
        let key = match names {
            Some((principal, client_id)) => {
                ClientKey::Named { principal: principal.into(), client_id: client_id.into() }
            }
            None => ClientKey::Session(session),
        };
        let records = self.lock();
        let found = records.sequence_of.get(&key).and_then(|it| records.in_order.get(it));
        found.map_or(Value::Null, |(ended, count)| ended.to_json(*count))
    }

    /// The matching records as JSON lines, the newest first. True: there are more.
    pub(crate) fn search(&self, text: &SearchText, bytes_max: usize) -> (String, bool) {
        // Connections that end must not wait for the comparisons.
        let all: Vec<_> = self.lock().in_order.values().rev().cloned().collect();
        let mut lines = String::new();
        for (listed, (ended, count)) in all.iter().filter(|it| it.0.matches(text)).enumerate() {
            let line = format!("{}\n", ended.to_json(*count));
            if listed == DISCONNECTIONS_LISTED_MAX || lines.len() + line.len() > bytes_max {
                return (lines, true);
            }
            lines.push_str(&line);
        }
        (lines, false)
    }

    fn lock(&self) -> MutexGuard<'_, Records> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnosis::KEPT_TEXT_BYTES_MAX;

    fn ended(session: usize, client_id: Option<&str>) -> Disconnection {
        Disconnection {
            session: SessionId(session as u64),
            epoch: 1,
            client_id: client_id.map(Arc::from),
            principal: "ann".into(),
            address: "192.0.2.1".into(),
            at_ms: 0,
            refusal: None,
            reason: format!("a{}", "é".repeat(KEPT_TEXT_BYTES_MAX)),
        }
    }

    #[test]
    fn a_client_that_reconnects_in_a_loop_displaces_no_other() {
        let all = Disconnections::default();
        all.record(ended(0, None));
        (1..=DISCONNECTIONS_KEPT_MAX).for_each(|it| all.record(ended(it, Some("loop"))));
        assert_eq!(all.last_of(SessionId(0), None)["count"], 1);
        assert_eq!(
            all.last_of(SessionId(1), Some(("ann", "loop")))["count"],
            DISCONNECTIONS_KEPT_MAX
        );
        assert!(all.last_of(SessionId(1), Some(("bob", "loop"))).is_null());
    }

    #[test]
    fn a_user_with_many_sessions_does_not_erase_the_records_of_others() {
        let all = Disconnections::default();
        let of_own_user =
            |it| Disconnection { principal: format!("u{it}").into(), ..ended(it, None) };
        (0..3_000).for_each(|it| all.record(of_own_user(it)));
        (3_000..20_000).for_each(|it| all.record(ended(it, None)));
        for kept in (0..3_000).chain(19_000..20_000) {
            assert_eq!(all.last_of(SessionId(kept), None)["count"], 1, "{kept}");
        }
        (20_000..30_000).for_each(|it| all.record(of_own_user(it)));
        let records = all.lock();
        assert_eq!(records.of_principal.len(), DISCONNECTIONS_KEPT_MAX);
        assert!(records.above_share.is_empty());
    }

    #[test]
    fn records_and_lists_end_at_their_limits() {
        let all = Disconnections::default();
        (0..=DISCONNECTIONS_KEPT_MAX).for_each(|it| all.record(ended(it, None)));
        assert!(all.last_of(SessionId(0), None).is_null());
        assert_eq!(all.lock().sequence_of.len(), DISCONNECTIONS_KEPT_MAX);
        let oldest = all.last_of(SessionId(1), None);
        assert_eq!(oldest["reason"].as_str().unwrap().len(), KEPT_TEXT_BYTES_MAX - 1);
        for (bytes_max, expected) in [(usize::MAX, DISCONNECTIONS_LISTED_MAX), (600, 1)] {
            let (lines, is_cut) = all.search(&SearchText::parse("ANN").unwrap(), bytes_max);
            assert_eq!((lines.lines().count(), is_cut), (expected, true));
        }
    }
}
