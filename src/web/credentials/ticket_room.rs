//! Shares memory fairly among those who hold tickets. A new ticket is never refused: another one makes room for it.
//!
//! The principal with the most tickets loses its oldest one. Principals with few tickets count as equal, and the oldest of
//! their tickets goes first. So a flood by any number of principals has to replace the whole table before it reaches an
//! ordinary client's new ticket. Sizes do not decide, since a client does not choose the size of its token.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::credentials::tickets::Name;
use quorate_runtime::entropy::HashMap;

/// A principal with up to so many tickets is not treated worse than a principal with one.
const ORDINARY_TICKETS: usize = 8;
/// Estimated memory for a principal that has tickets, without its name, in bytes.
const HOLDER_BYTES: usize = 768;

/// The memory that tickets take, by principal.
#[derive(Debug)]
pub(super) struct Room {
    bytes: usize,
    bytes_max: usize,
    /// How many tickets have entered.
    entered: u64,
    /// The names of each principal's tickets, oldest first.
    holders: HashMap<Arc<str>, BTreeMap<u64, Name>>,
    /// The oldest ticket of each principal. The last one is evicted first.
    ranks: BTreeMap<Rank, Name>,
}

/// The place of a ticket, which has to be given back to its room.
#[derive(Debug)]
pub(super) struct Place {
    holder: Arc<str>,
    number: u64,
    bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    tickets: usize,
    oldest: Reverse<u64>,
}

impl Room {
    pub(super) fn new(bytes_max: usize) -> Self {
        let (holders, ranks) = (HashMap::default(), BTreeMap::new());
        Self { bytes: 0, bytes_max, entered: 0, holders, ranks }
    }

    /// Adds a ticket, also beyond the limit: see [`Self::excess`].
    pub(super) fn enter(&mut self, holder: &str, name: Name, bytes: usize) -> Place {
        self.entered += 1;
        let holder = match self.holders.get_key_value(holder) {
            Some((known, _)) => Arc::clone(known),
            None => Arc::from(holder),
        };
        let number = self.entered;
        self.bytes += bytes;
        self.change(&holder, |tickets| tickets.insert(number, name));
        Place { holder, number, bytes }
    }

    pub(super) fn leave(&mut self, place: &Place) {
        self.bytes -= place.bytes;
        self.change(&place.holder, |tickets| tickets.remove(&place.number));
    }

    /// The ticket that has to leave next, while the room is over its limit.
    pub(super) fn excess(&self) -> Option<Name> {
        let (_, name) = self.ranks.last_key_value()?;
        (self.bytes > self.bytes_max).then_some(*name)
    }

    /// Changes the tickets of a principal, and its rank and memory with them.
    fn change(
        &mut self,
        holder: &Arc<str>,
        change: impl FnOnce(&mut BTreeMap<u64, Name>) -> Option<Name>,
    ) {
        let mut tickets = self.holders.remove(holder).unwrap_or_default();
        if let Some((rank, _)) = rank_of(&tickets) {
            self.ranks.remove(&rank);
            self.bytes -= HOLDER_BYTES + holder.len();
        }
        change(&mut tickets);
        if let Some((rank, oldest)) = rank_of(&tickets) {
            self.ranks.insert(rank, oldest);
            self.bytes += HOLDER_BYTES + holder.len();
            self.holders.insert(Arc::clone(holder), tickets);
        }
    }
}

/// The rank of a principal with these tickets, and the oldest of them.
fn rank_of(tickets: &BTreeMap<u64, Name>) -> Option<(Rank, Name)> {
    let (number, name) = tickets.first_key_value()?;
    Some((Rank { tickets: tickets.len().max(ORDINARY_TICKETS), oldest: Reverse(*number) }, *name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_holder_goes_first_and_then_the_oldest_ticket() {
        let mut room = Room::new(0);
        let holders = [["bob"].as_slice(), &["ann"; 2], &["many"; ORDINARY_TICKETS + 2]].concat();
        let places: Vec<_> = holders
            .iter()
            .zip(0_u8..)
            .map(|(holder, at)| room.enter(holder, [at; 32], 9))
            .collect();
        let mut order = Vec::new();
        while let Some([at, ..]) = room.excess() {
            room.leave(&places[usize::from(at)]);
            order.push(at);
        }
        assert_eq!(order, [3, 4, 0, 1, 2, 5, 6, 7, 8, 9, 10, 11, 12]);
        assert_eq!((room.bytes, room.holders.len(), room.ranks.len()), (0, 0, 0));
    }
}
