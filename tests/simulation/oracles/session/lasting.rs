//! A session outlives the loss of its connection for as long as promised: in these runs no client
//! closes another client's session, and outages do not count. A lock has one holder at a time.

use std::collections::BTreeMap;

use crate::history::{Guarded, History};
use crate::oracles::Violation;

pub(crate) const NAME: &str = "sessions last";
const LOCKS: &str = "locks have one holder";
/// A node may notice a lost connection this much earlier than the client.
const SLACK_US: u64 = 6_000_000;

pub(crate) fn check(history: &History) -> Result<(), Violation> {
    for end in &history.sessions {
        let until = (end.lost.0 + end.reconnect_us).saturating_sub(SLACK_US);
        if end.by_cluster.is_some() && end.ended.0 < until {
            return Err(Violation::new(NAME, format!("it was ended too early: {end:?}")));
        }
    }
    holders(&history.guarded)
}

/// In the order of the log, updates under a lock are those of one holder after the other, each after it got the
/// lock.
fn holders(guarded: &[Guarded]) -> Result<(), Violation> {
    let mut in_order: Vec<&Guarded> = guarded.iter().collect();
    in_order.sort_by_key(|update| update.index);
    let mut newest: BTreeMap<&str, &Guarded> = BTreeMap::new();
    for update in in_order {
        let before = newest.insert(&update.lock, update);
        let is_right = update.index > update.sequence
            && before.is_none_or(|before| match before.sequence == update.sequence {
                true => before.client == update.client,
                false => before.sequence < update.sequence && before.index < update.sequence,
            });
        if !is_right {
            return Err(Violation::new(LOCKS, format!("{update:?} follows {before:?}")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate::domain::id::{Index, SessionId};

    use super::check;
    use crate::history::{ClientId, Guarded, History, SessionEnd, Time};

    #[test]
    fn an_update_of_a_former_holder() {
        let update = |client, sequence, index| Guarded {
            client: ClientId(client),
            lock: "l".to_owned(),
            sequence: Index(sequence),
            index: Index(index),
        };
        for (guarded, right) in [
            (vec![update(1, 5, 6), update(2, 9, 10), update(1, 5, 8)], true),
            (vec![update(1, 5, 6), update(2, 9, 10), update(1, 5, 11)], false),
            (vec![update(1, 5, 12), update(2, 9, 13)], false),
            (vec![update(1, 5, 6), update(2, 5, 7)], false),
            (vec![update(1, 5, 4)], false),
        ] {
            let history = History { guarded: guarded.clone(), ..History::default() };
            assert_eq!(check(&history).is_ok(), right, "{guarded:?}");
        }
    }

    #[test]
    fn a_session_that_is_ended_too_early() {
        let seconds = |seconds: u64| seconds * 1_000_000;
        for (ended, by_cluster, right) in [
            (60, true, true),
            (55, true, true),
            (53, true, false),
            (10, true, false),
            (10, false, true),
        ] {
            let end = SessionEnd {
                client: ClientId(1),
                session: SessionId(1),
                lost: Time(seconds(10)),
                ended: Time(seconds(ended)),
                reconnect_us: seconds(50),
                by_cluster: by_cluster.then(|| "the session is unknown".to_owned()),
            };
            let history = History { sessions: vec![end], ..History::default() };
            assert_eq!(check(&history).is_ok(), right, "{ended} {by_cluster}");
        }
    }
}
