//! Who waits for messages, and so needs the log or the queue.

use super::Messaging;
use super::remainders::Remainder;
use crate::id::{Position, SessionId};
use crate::session::record::Session;
use crate::session::table::SessionTable;

impl Session {
    /// Whether a connection of this session gets messages that were published before it began. A session that has been resumed
    /// does so also if it ends with this connection.
    #[must_use]
    pub fn collects_messages(&self) -> bool {
        self.reconnect_timeout_ms() > 0 || self.epoch() > 1
    }
}

impl SessionTable {
    /// The sessions whose unacknowledged messages outlast their connections, for themselves or for the other members of a
    /// group, each with the position after which these messages begin.
    pub fn waiting(&self) -> impl Iterator<Item = (SessionId, Position)> {
        self.all_messaging().filter_map(|(id, messaging)| {
            let after = messaging.queued_after()?;
            (self.get(id)?.collects_messages() || shares_queued(messaging)).then_some((id, after))
        })
    }

    /// The remainders of all groups.
    pub fn all_remainders(&self) -> impl Iterator<Item = &Remainder> {
        self.remainders().iter()
    }

    /// The position after which only the log may have messages that somebody waits for; `None` if nobody waits.
    #[must_use]
    pub fn unqueued_after(&self) -> Option<Position> {
        let of_sessions = self.waiting().map(|(_, after)| after);
        let (until, mut least) = (self.queue().until(), None::<Position>);
        for after in self.all_remainders().map(|it| it.after).chain(of_sessions) {
            if after <= until {
                return Some(until);
            }
            least = Some(least.map_or(after, |least| least.min(after)));
        }
        least
    }
}

fn shares_queued(messaging: &Messaging) -> bool {
    messaging.subscriptions().any(|(_, it)| it.options.is_shared && it.options.is_queued)
}
