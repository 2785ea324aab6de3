//! Decides which sockets give way when the kernel keeps more for them than the node has room for. Pure.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use quorate_domain::limits::{ClientClass, Demand, FairShare};
use quorate_runtime::memory::Holder;

/// An ordinary client has this much under way at any moment.
const ORDINARY_BYTES: u64 = 64 * 1024;
/// Holders count as equally large within this step, which exceeds a default receive buffer. The longest wait then decides.
const STEP_BYTES: u64 = 256 * 1024;
/// A holder with one message of any size may use the reserve.
const MESSAGE_BYTES: u64 = 2 * 1024 * 1024;
const RESERVE_BYTES_MIN: u64 = 16 * 1024 * 1024;

/// The order in which holders are served.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Tier {
    /// The newest logins that fit into a quarter of the pool. Any of them may be an administrator, who needs only a moment.
    NewLogins,
    Ordinary,
    /// Moderate backends and administrators, and another quarter for the logins that have waited longest, the small ones first.
    Preferred,
    Large,
    FurtherLogins,
    RefusedLogins,
}

/// The memory of one socket.
#[derive(Debug, Clone)]
pub(super) struct Holding {
    pub(super) cookie: u64,
    /// The place of the socket in the order of all accepted ones.
    pub(super) number: u64,
    pub(super) holder: Holder,
    /// False until the client has logged in. The holder is its address then.
    pub(super) is_known: bool,
    /// A digest of the credentials that a login has shown. `None` if its client is silent.
    pub(super) credentials: Option<u64>,
    pub(super) is_refused: bool,
    pub(super) bytes: u64,
    /// The number of the measurement since which the socket has held memory.
    pub(super) since: u64,
}

/// The cookies of the sockets that do not fit into `limit_bytes` after all smaller holders have been served.
///
/// `reserved` is the memory that each principal has for large messages. These transfers are about to finish, and would never
/// do so if their sockets counted as larger than the sockets that wait.
pub(super) fn refused(
    mut holdings: Vec<Holding>,
    limit_bytes: u64,
    reserved: &HashMap<Arc<str>, u64>,
) -> Vec<u64> {
    if holdings.iter().map(|it| it.bytes).sum::<u64>() <= limit_bytes {
        return Vec::new();
    }
    let reserve = (limit_bytes / 8).max(RESERVE_BYTES_MIN).min(limit_bytes / 3);
    let open = limit_bytes.saturating_sub(reserve);
    let pool = FairShare::new(open, reserve).with_unit(MESSAGE_BYTES);
    let mut logins: Vec<_> = holdings.iter().filter(|it| !it.is_known && !it.is_refused).collect();
    let newest = take_logins(&mut logins, open / 4, |it| (false, Reverse(it.number)));
    let oldest = take_logins(&mut logins, open / 4, |it| (it.bytes > ORDINARY_BYTES, it.number));
    // One principal can be a whole fleet, whose ordinary clients must outlast its large transfers.
    holdings.sort_by_key(|it| (it.bytes > ORDINARY_BYTES, it.since, it.cookie));
    let mut by_holder: HashMap<&Holder, u64> = HashMap::new();
    let mut ranked = Vec::new();
    for holding in &holdings {
        let own = by_holder.entry(&holding.holder).or_default();
        *own += holding.bytes;
        let Holder { class, principal } = &holding.holder;
        let tier = match *own {
            _ if newest.contains(&holding.cookie) => Tier::NewLogins,
            _ if oldest.contains(&holding.cookie) => Tier::Preferred,
            _ if !holding.is_known && holding.is_refused => Tier::RefusedLogins,
            _ if !holding.is_known => Tier::FurtherLogins,
            ..=ORDINARY_BYTES => Tier::Ordinary,
            own if *class != ClientClass::EndUser && own <= open / 4 => Tier::Preferred,
            _ => Tier::Large,
        };
        let reserved_bytes = reserved.get(principal).map_or(0, |it| MESSAGE_BYTES.min(*it));
        let steps = own.saturating_sub(reserved_bytes) / STEP_BYTES;
        ranked.push(((tier, steps, holding.since, holding.cookie), *own, holding));
    }
    ranked.sort_by_key(|(rank, ..)| *rank);
    let (mut total, mut refused) = (0, Vec::new());
    for (_, own, holding) in ranked {
        if pool.admits(holding.holder.class, Demand { total: total + holding.bytes, own }) {
            total += holding.bytes;
        } else {
            refused.push(holding.cookie);
        }
    }
    refused
}

/// Removes the logins that fit into `bytes_max`, and returns their cookies. Addresses take turns, and so do the
/// credentials of one address.
///
/// `order` says whether a login comes after all others, and gives its place among the logins with the same credentials.
fn take_logins<K: Ord>(
    logins: &mut Vec<&Holding>,
    bytes_max: u64,
    order: impl Fn(&Holding) -> (bool, K),
) -> HashSet<u64> {
    logins.sort_by_key(|it| order(it));
    for by_credentials in [true, false] {
        let mut by_sender: HashMap<_, u64> = HashMap::new();
        let mut turns: Vec<_> = (logins.iter())
            .map(|&login| {
                let sender = (&login.holder, by_credentials.then_some(login.credentials));
                let own = by_sender.entry(sender).or_default();
                *own += login.bytes;
                ((order(login).0, *own / STEP_BYTES), login)
            })
            .collect();
        turns.sort_by_key(|(turn, _)| *turn);
        *logins = turns.into_iter().map(|(_, login)| login).collect();
    }
    let mut total = 0;
    let fitting = logins.iter().take_while(|login| {
        total += login.bytes;
        total <= bytes_max
    });
    let taken: HashSet<_> = fitting.map(|login| login.cookie).collect();
    logins.retain(|it| !taken.contains(&it.cookie));
    taken
}

#[cfg(test)]
mod tests {
    use super::ClientClass::{Administrator, Backend, EndUser};
    use super::*;

    const LIMIT: u64 = 48 << 20;
    const WAITING: u64 = 128 << 10;

    /// Each group has a name, a class, a number of sockets, a number of principals, and the bytes of one socket.
    fn kept(groups: &[(&str, ClientClass, u64, u64, u64)], reserved: &str) -> Vec<u64> {
        let sockets = (0..).zip(groups).flat_map(|(since, &(name, class, count, users, bytes))| {
            (0..count).map(move |number| Holding {
                cookie: since << 32 | number,
                number: since << 32 | number,
                holder: Holder { class, principal: format!("{name}{}", number % users).into() },
                is_known: !name.starts_with("address"),
                credentials: None,
                is_refused: name.ends_with("refused"),
                bytes,
                since,
            })
        });
        let mut kept: Vec<_> = groups.iter().map(|group| group.2).collect();
        let reserved = [(reserved.into(), MESSAGE_BYTES)].into();
        for cookie in refused(sockets.collect(), LIMIT, &reserved) {
            kept[(cookie >> 32) as usize] -= 1;
        }
        assert!(kept.iter().zip(groups).map(|(count, it)| count * it.4).sum::<u64>() <= LIMIT);
        kept
    }

    #[test]
    fn nobody_gives_way_within_the_limit() {
        assert_eq!(kept(&[("fleet", EndUser, 384, 1, WAITING)], ""), [384]);
    }

    #[test]
    fn greedy_users_displace_no_newcomer() {
        for users in [1, 100] {
            let groups = [
                ("greedy", EndUser, 3_000, users, WAITING),
                ("new", EndUser, 1, 1, WAITING),
                ("service", Backend, 1, 1, 6 << 20),
                ("admin", Administrator, 1, 1, 1 << 20),
            ];
            let kept = kept(&groups, "");
            assert!(kept[0] >= 190 && kept[1..] == [1, 1, 1], "{kept:?}");
        }
    }

    #[test]
    fn a_crowd_of_equals_keeps_the_longest_waits_and_the_running_transfers() {
        let groups = [
            ("running", EndUser, 1, 1, 1 << 20),
            ("early", EndUser, 200, 200, WAITING),
            ("late", EndUser, 3_000, 3_000, WAITING - 999),
            ("ordinary", EndUser, 100, 100, 20_000),
        ];
        let kept = kept(&groups, "running0");
        assert_eq!([kept[0], kept[1], kept[3]], [1, 200, 100]);
    }

    #[test]
    fn logins_and_known_users_do_not_displace_each_other() {
        let logins = ("address", EndUser, 100, 1, WAITING);
        assert_eq!(kept(&[("user", EndUser, 3_000, 3_000, WAITING), logins], "")[1], 100);
        let groups = [
            ("address", EndUser, 3_000, 1_000, WAITING),
            ("address", EndUser, 100, 1, 20_000),
            ("user", EndUser, 100, 100, WAITING),
        ];
        assert_eq!(kept(&groups, "")[1..], [100, 100]);
        let logins = ("address", EndUser, 100, 1, 20_000);
        assert_eq!(kept(&[("stalled", EndUser, 4_000, 4_000, 20_000), logins], "")[1], 100);
    }

    #[test]
    fn stalled_logins_of_any_size_displace_no_new_request() {
        let users = ("user", EndUser, 3_000, 3_000, WAITING);
        for (addresses, bytes) in [(1, WAITING), (1, 20_000), (16, WAITING), (1_000, 20_000)] {
            let stalled = ("address", EndUser, 3_000, addresses, bytes);
            let new = ("address", EndUser, 1, 1, WAITING);
            assert_eq!(kept(&[users, stalled, new], "")[2], 1, "{addresses} addresses, {bytes}");
        }
    }

    #[test]
    fn a_flood_of_new_requests_displaces_no_waiting_login_and_no_other_address() {
        let groups = [
            ("user", EndUser, 3_000, 3_000, WAITING),
            ("address", EndUser, 500, 1, WAITING),
            ("address", EndUser, 300, 1, 20_000),
            ("address elsewhere", EndUser, 10, 10, WAITING),
            ("address", EndUser, 3_000, 1, WAITING),
        ];
        assert_eq!(kept(&groups, "")[2..4], [300, 10]);
    }

    #[test]
    fn a_neighbour_with_other_credentials_is_kept_in_the_middle_of_a_flood() {
        let holding = |number| Holding {
            cookie: number,
            number,
            holder: Holder { class: EndUser, principal: "address".into() },
            is_known: false,
            credentials: Some(if number == 1_500 { u64::MAX } else { number % 20 }),
            is_refused: false,
            bytes: WAITING,
            since: 0,
        };
        let refused = refused((0..3_000).map(holding).collect(), LIMIT, &HashMap::new());
        assert!(refused.contains(&1_501) && !refused.contains(&1_500));
    }

    #[test]
    fn refused_logins_give_way_to_all_others() {
        let refused = ("address refused", EndUser, 500, 1, WAITING);
        assert_eq!(kept(&[refused, ("address", EndUser, 200, 1, WAITING), refused], "")[1], 200);
    }

    #[test]
    fn a_fleet_of_one_backend_keeps_its_ordinary_clients_and_displaces_no_end_user() {
        let groups = [
            ("fleet", Backend, 3_000, 1, WAITING),
            ("fleet", Backend, 100, 1, 20_000),
            ("new", EndUser, 1, 1, 1 << 20),
        ];
        assert_eq!(kept(&groups, "")[1..], [100, 1]);
    }
}
