//! Chooses the connections of end users that give way when the state needs the memory that they have borrowed. Pure.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use quorate_domain::limits::{ClientClass, Demand, FairShare};

/// The connections of end users with their principals, by the order of their admission.
pub(super) type Borrowers<T> = BTreeMap<u64, (Arc<str>, T)>;

/// The connections that the pool would have refused if it had always had its present size. So a newcomer cannot displace an older
/// connection, and a connection that is slow to close is chosen again instead of another one.
pub(super) fn beyond<T: Clone>(
    borrowers: &Borrowers<T>,
    pool: FairShare,
    bytes_of: impl Fn(&str) -> u64,
) -> Vec<T> {
    let mut counts_and_kept_bytes: HashMap<&str, (u64, u64)> = HashMap::new();
    for (principal, _) in borrowers.values() {
        counts_and_kept_bytes.entry(principal).or_default().0 += 1;
    }
    let mut total = 0;
    let mut refused = Vec::new();
    for (principal, connection) in borrowers.values() {
        let (count, own) = counts_and_kept_bytes.entry(principal).or_default();
        // Claims belong to a principal, not to one of its connections.
        let bytes = bytes_of(principal) / *count;
        if pool.admits(ClientClass::EndUser, Demand { total: total + bytes, own: *own + bytes }) {
            total += bytes;
            *own += bytes;
        } else {
            refused.push(connection.clone());
        }
    }
    refused
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_holders_leave_the_reserve_and_newcomers_displace_nobody() {
        let names = ["fleet", "fleet", "fleet", "ann", "bob"];
        let borrowers =
            (0..).zip(names).map(|(number, name)| (number, (name.into(), number))).collect();
        let bytes_of = |name: &str| if name == "fleet" { 3 } else { 1 };
        let shed = |(open, reserve)| beyond(&borrowers, FairShare::new(open, reserve), bytes_of);
        assert_eq!(
            [(3, 4), (2, 4), (1, 4), (3, 2)].map(shed),
            [vec![], vec![2], vec![1, 2], vec![4]]
        );
    }
}
