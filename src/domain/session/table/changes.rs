//! The sessions that differ between two versions of the table, for indexes that a node keeps outside the state.

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use super::SessionTable;
use crate::id::SessionId;
use crate::session::messaging::Messaging;
use crate::session::record::Session;

/// Sessions are equal if their shares of the state hash are.
impl PartialEq for Session {
    fn eq(&self, other: &Self) -> bool {
        self.items().eq(other.items())
    }
}

/// With `Eq`, two pointers to one session are equal without a look at it.
impl Eq for Session {}

impl PartialEq for Messaging {
    fn eq(&self, other: &Self) -> bool {
        self.item(SessionId::CLUSTER) == other.item(SessionId::CLUSTER)
    }
}

impl Eq for Messaging {}

impl SessionTable {
    /// The sessions that were added, removed or changed since `former`, each once or twice. The cost follows their number, if
    /// this table descends from a clone of `former`.
    pub fn changed_since<'a>(&'a self, former: &'a Self) -> impl Iterator<Item = SessionId> {
        differing(&former.by_id, &self.by_id)
            .chain(differing(&former.messaging.by_session, &self.messaging.by_session))
    }
}

fn differing<'a, T: PartialEq>(
    former: &'a OrdMap<SessionId, T>,
    next: &'a OrdMap<SessionId, T>,
) -> impl Iterator<Item = SessionId> {
    former.diff(next).map(|difference| match difference {
        DiffItem::Add(id, _) | DiffItem::Remove(id, _) | DiffItem::Update { new: (id, _), .. } => {
            *id
        }
    })
}
