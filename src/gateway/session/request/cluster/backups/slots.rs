//! The limits on the backups that a node sends at once.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::transfer::PartRequest;
use quorate_domain::id::SessionId;

/// Backups that a node sends at once. Each has a thread, and holds a state.
const BACKUPS_MAX: usize = 4;
/// The same for one principal.
const PRINCIPAL_BACKUPS_MAX: usize = 2;
/// A backup whose client has asked for nothing for this long ends if another one needs its slot.
const STALLED_AFTER: Duration = Duration::from_secs(30);

/// The backups under way, at most one for each session.
#[derive(Debug, Default)]
pub(crate) struct BackupSlots(Mutex<Vec<Slot>>);

#[derive(Debug)]
struct Slot {
    session: SessionId,
    principal: Arc<str>,
    used: Instant,
    /// Closed once the transfer has ended.
    transfer: mpsc::Sender<PartRequest>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NoSlot {
    #[error("the node is already sending {BACKUPS_MAX} backups; wait until one has finished")]
    Node,
    #[error(
        "the node is already sending {PRINCIPAL_BACKUPS_MAX} backups to this principal; wait until one has finished"
    )]
    Principal,
}

impl BackupSlots {
    /// Takes a slot until the receiver is dropped. An earlier backup of the session ends.
    pub(super) fn take(
        &self,
        session: SessionId,
        principal: &Arc<str>,
        now: Instant,
    ) -> Result<mpsc::Receiver<PartRequest>, NoSlot> {
        let mut slots = self.0.lock();
        slots.retain(|slot| slot.session != session && !slot.transfer.is_closed());
        let is_own = |slot: &Slot| slot.principal == *principal;
        let is_stalled = |slot: &Slot| now >= slot.used + STALLED_AFTER;
        if slots.iter().filter(|slot| is_own(slot)).count() >= PRINCIPAL_BACKUPS_MAX {
            let stalled = slots.iter().position(|slot| is_own(slot) && is_stalled(slot));
            slots.remove(stalled.ok_or(NoSlot::Principal)?);
        } else if slots.len() >= BACKUPS_MAX {
            let stalled = slots.iter().position(is_stalled);
            slots.remove(stalled.ok_or(NoSlot::Node)?);
        }
        let (transfer, requests) = mpsc::channel(1);
        slots.push(Slot { session, principal: Arc::clone(principal), used: now, transfer });
        Ok(requests)
    }

    /// The way to the transfer of a session, which no longer counts as stalled.
    pub(super) fn use_slot(
        &self,
        session: SessionId,
        now: Instant,
    ) -> Option<mpsc::Sender<PartRequest>> {
        let mut slots = self.0.lock();
        let slot = slots.iter_mut().find(|slot| slot.session == session)?;
        slot.used = now;
        Some(slot.transfer.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::clock::Clock;

    #[test]
    fn backups_are_limited_and_a_stalled_one_gives_up_its_slot() {
        let (slots, now) = (BackupSlots::default(), Clock::system().now());
        let take = |session, name: &str, at| slots.take(SessionId(session), &name.into(), at);
        let [first, second] = [1, 2].map(|session| take(session, "ann", now).unwrap());
        assert_eq!(take(3, "ann", now).unwrap_err(), NoSlot::Principal);
        let [third, finished] = [3, 4].map(|session| take(session, "bob", now).unwrap());
        assert_eq!(take(5, "eve", now).unwrap_err(), NoSlot::Node);
        drop(finished);
        let replaced = take(5, "eve", now).unwrap();
        let _again = take(5, "eve", now).unwrap();
        assert!(replaced.is_closed());

        let later = now + STALLED_AFTER;
        slots.use_slot(SessionId(1), later).unwrap();
        let _sixth = take(6, "ann", later).unwrap();
        assert!(second.is_closed() && !first.is_closed() && !third.is_closed());
        assert_eq!(take(7, "ann", later).unwrap_err(), NoSlot::Principal);
        let _seventh = take(7, "joe", later).unwrap();
        assert!(third.is_closed());
    }
}
