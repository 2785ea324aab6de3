//! Chooses the stalled login that has to leave when a new one finds no room. Pure: the caller passes `now`.
//!
//! The clients of an address cannot be distinguished before their login, except by their progress. The victim therefore comes
//! from the address with the greatest product of stalled logins and their age: a slow fleet finishes its logins, and a flood
//! does not. The very oldest ones stay, so that a slow fleet whose retries displace each other still makes progress.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use quorate_runtime::memory::SocketAccount;

/// The oldest quarter of an address's stalled logins stays, within these bounds.
const KEPT_MIN: usize = 32;
const KEPT_MAX: usize = 512;
/// So many of an address's oldest logins do not count for its age, because a fleet has some dead devices too.
const OUTLIERS: usize = 8;

/// By the beginning of their wait, and a number that makes the key unique.
type Logins = BTreeMap<(Instant, u64), SocketAccount>;

/// What a login holds, and a new one can take over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Room {
    /// A TCP connection has a file, and a place in the queue of its address.
    File,
    /// A QUIC connection has memory that is set aside, or else a login slot.
    Memory,
}

impl Room {
    /// How long a login may stall safely. A new TCP connection would be closed otherwise, whereas a QUIC client only waits.
    fn grace(self) -> Duration {
        match self {
            Self::File => Duration::from_millis(500),
            Self::Memory => Duration::from_secs(2),
        }
    }
}

/// The logins of crowded addresses that wait for their clients. Clones share them.
#[derive(Debug, Default, Clone)]
pub(crate) struct StalledLogins(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// No address is empty.
    by_address: BTreeMap<(Room, IpAddr), Logins>,
    added: u64,
}

/// Keeps a login among the stalled ones until it is dropped.
#[derive(Debug)]
pub(super) struct Stall {
    logins: StalledLogins,
    address: (Room, IpAddr),
    key: (Instant, u64),
}

impl StalledLogins {
    pub(super) fn add(
        &self,
        room: Room,
        network: IpAddr,
        socket: &SocketAccount,
        since: Instant,
    ) -> Stall {
        let mut state = self.lock();
        state.added += 1;
        let (address, key) = ((room, network), (since, state.added));
        state.by_address.entry(address).or_default().insert(key, socket.clone());
        Stall { logins: self.clone(), address, key }
    }

    /// Removes the login that has to leave for a new one from `network`, which has so many `waiting` connections.
    pub(super) fn take_victim(
        &self,
        room: Room,
        network: IpAddr,
        waiting: usize,
        now: Instant,
    ) -> Option<SocketAccount> {
        let mut state = self.lock();
        let weight = |count: usize, logins: Option<&Logins>| {
            let old = logins.and_then(|it| it.keys().nth(OUTLIERS));
            let age = old.map(|it| now.saturating_duration_since(it.0)).unwrap_or_default();
            count as u128 * age.max(room.grace()).as_millis()
        };
        let own = weight(waiting, state.by_address.get(&(room, network)));
        let (_, logins) = (state.by_address.iter_mut())
            .filter(|(it, logins)| it.0 == room && logins.len() > KEPT_MIN)
            .map(|(it, logins)| (it.1, weight(logins.len(), Some(logins)), logins))
            .filter(|(address, weight, _)| *address == network || *weight > own)
            .map(|(_, weight, logins)| (weight, logins))
            .max_by_key(|(weight, _)| *weight)?;
        let kept = (logins.len() / 4).clamp(KEPT_MIN, KEPT_MAX);
        let key = *logins.keys().nth(kept).filter(|it| now >= it.0 + room.grace())?;
        logins.remove(&key)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl Drop for Stall {
    fn drop(&mut self) {
        let by_address = &mut self.logins.lock().by_address;
        let Some(logins) = by_address.get_mut(&self.address) else { return };
        logins.remove(&self.key);
        if logins.is_empty() {
            by_address.remove(&self.address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::clock::Clock;

    const NEW: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 9));

    fn stall(
        logins: &StalledLogins,
        host: u8,
        count: usize,
        now: Instant,
    ) -> Vec<(Stall, SocketAccount)> {
        let add = |_| {
            let socket = SocketAccount::default();
            (logins.add(Room::File, [10, 0, 0, host].into(), &socket, now), socket)
        };
        (0..count).map(add).collect()
    }

    fn victims(crowd: &[(Stall, SocketAccount)]) -> Vec<usize> {
        (0..crowd.len()).filter(|number| crowd[*number].1.is_refused()).collect()
    }

    #[test]
    fn the_victim_is_an_old_login_of_the_largest_address() {
        let (logins, start) = (StalledLogins::default(), Clock::system().now());
        let (other, flood) = (stall(&logins, 1, 1_000, start), stall(&logins, 2, 4_000, start));
        assert!(logins.take_victim(Room::File, NEW, 0, start).is_none());
        let now = start + Duration::from_secs(9);
        assert!(logins.take_victim(Room::Memory, NEW, 0, now).is_none());
        assert!(
            logins.take_victim(Room::File, NEW, 5_000, start + Room::File.grace()).is_none(),
            "a larger flood has displaced them"
        );
        for _ in 0..3 {
            logins.take_victim(Room::File, NEW, 0, now).unwrap().set_refused(true);
        }
        assert_eq!([victims(&other), victims(&flood)], [vec![], vec![512, 513, 514]]);
        drop((other, flood));
        assert!(logins.lock().by_address.is_empty());
    }

    #[test]
    fn a_slow_fleet_outlasts_smaller_crowds_that_never_finish() {
        let (logins, start) = (StalledLogins::default(), Clock::system().now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let (flood, fleet) = (stall(&logins, 1, 150, start), stall(&logins, 2, 400, at(7)));
        for (host, waiting) in [(1, 150), (2, 400), (3, 0)] {
            let victim = logins.take_victim(Room::File, [10, 0, 0, host].into(), waiting, at(9));
            victim.unwrap().set_refused(true);
        }
        assert_eq!([victims(&flood).len(), victims(&fleet).len()], [3, 0]);
    }

    #[test]
    fn the_oldest_and_the_recent_logins_stay() {
        let (logins, start) = (StalledLogins::default(), Clock::system().now());
        let now = start + Duration::from_secs(9);
        let (old, recent) = (stall(&logins, 1, 100, start), stall(&logins, 1, 20, now));
        std::iter::from_fn(|| logins.take_victim(Room::File, NEW, 0, now))
            .for_each(|it| it.set_refused(true));
        assert_eq!([victims(&old), victims(&recent)], [(KEPT_MIN..100).collect(), vec![]]);
    }
}
