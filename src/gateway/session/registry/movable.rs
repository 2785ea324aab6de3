//! Which clients may be asked to use another node although this one continues to serve.

use tokio::time::Instant;

use super::Registry;
use quorate_domain::id::SessionId;

impl Registry {
    /// The client of this session may be asked once on its present connection.
    pub(crate) fn set_movable(&self, session: SessionId, now: Instant) {
        if let Some(entry) = self.lock().get_mut(&session) {
            entry.movable_since = Some(now);
        }
    }

    /// It is not to be asked on its present connection.
    pub(crate) fn pin(&self, session: SessionId) {
        if let Some(entry) = self.lock().get_mut(&session) {
            entry.movable_since = None;
        }
    }

    /// The sessions that may be asked, in the order of their arrival.
    pub(crate) fn movable(&self) -> Vec<SessionId> {
        let mut movable: Vec<_> = self
            .lock()
            .iter()
            .filter_map(|(id, entry)| Some((entry.movable_since?, *id)))
            .collect();
        movable.sort_unstable();
        movable.into_iter().map(|(_, id)| id).collect()
    }

    /// Asks a client to use another node, if it still may be asked.
    pub(crate) fn ask_to_move(&self, session: SessionId) {
        if let Some(entry) = self.lock().get_mut(&session)
            && entry.movable_since.take().is_some()
        {
            entry.news.send_modify(|news| news.rebalance = true);
        }
    }

    /// Withdraws that from a client which is still here. A drain is not affected.
    pub(crate) fn let_stay(&self, session: SessionId) {
        if let Some(entry) = self.lock().get(&session) {
            entry.news.send_if_modified(|news| std::mem::take(&mut news.rebalance));
        }
    }
}
