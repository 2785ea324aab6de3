//! One connection's entry in the registry: what the connection waits for, until it is dropped.

use std::sync::Arc;

use tokio::sync::{Notify, watch};

use super::{CALLS, Ending, News, Registry};
use quorate_domain::id::SessionId;

/// One connection's entry in the registry; removed when this is dropped.
#[derive(Debug)]
pub(crate) struct Registration {
    pub(super) registry: Arc<Registry>,
    pub(super) session: SessionId,
    pub(super) news: watch::Receiver<News>,
    pub(super) called: Arc<Notify>,
}

/// The notices for one connection, from its registration on.
#[derive(Debug)]
pub(crate) struct Notices {
    news: watch::Receiver<News>,
    /// As it was when the session's record was read last.
    record: u32,
    /// Whether the client was to leave at the last [`Notice::Leave`].
    leaves: bool,
}

/// Something that a connection has to deal with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Notice {
    /// It is to end.
    Ended(Ending),
    /// The session's roles, delivery or selections may have changed: the newest state has them.
    RecordChanged,
    /// The client is to use another node, or need not any longer; this one still serves it.
    Leave,
}

impl Registration {
    /// The client of this connection answers calls.
    pub(crate) fn take_calls(&self) {
        if let Some(entry) = self.registry.lock().get_mut(&self.session)
            && Arc::ptr_eq(&entry.called, &self.called)
        {
            entry.takes_calls = true;
        }
    }

    /// Notified when the client has a call to answer.
    pub(crate) fn called(&self) -> Arc<Notify> {
        Arc::clone(&self.called)
    }

    /// Why the connection is to end, if it is.
    pub(crate) fn ended(&self) -> Option<Ending> {
        self.news.borrow().ending
    }

    /// All notices for this connection, including earlier ones.
    pub(crate) fn notices(&self) -> Notices {
        Notices { news: self.news.clone(), record: 0, leaves: false }
    }
}

impl Notices {
    /// Waits for the next notice. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Notice {
        loop {
            let news @ News { ending, record, .. } = *self.news.borrow_and_update();
            if let Some(ending) = ending {
                return Notice::Ended(ending);
            }
            if std::mem::replace(&mut self.record, record) != record {
                return Notice::RecordChanged;
            }
            if std::mem::replace(&mut self.leaves, news.is_leaving()) != news.is_leaving() {
                return Notice::Leave;
            }
            if self.news.changed().await.is_err() {
                // The entry was replaced by a later connection.
                return Notice::Ended(Ending::taken_over());
            }
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut sessions = self.registry.lock();
        let entry = sessions.get(&self.session);
        if entry.is_some_and(|entry| Arc::ptr_eq(&entry.called, &self.called)) {
            sessions.remove(&self.session);
            self.registry.calls.end(self.session, CALLS);
            if sessions.is_empty() {
                self.registry.emptied.notify_waiters();
            }
        }
    }
}

/// Says when a session may have got a lock for which it waited.
#[derive(Debug)]
pub(crate) struct LockNews {
    pub(super) news: watch::Receiver<News>,
    pub(super) seen: u32,
}

impl LockNews {
    /// Waits until then; false when the connection is over. Cancel-safe.
    pub(crate) async fn changed(&mut self) -> bool {
        let seen = self.seen;
        match self.news.wait_for(|news| news.locks != seen).await {
            Ok(news) => {
                self.seen = news.locks;
                true
            }
            Err(_) => false,
        }
    }
}
