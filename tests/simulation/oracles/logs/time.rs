//! Log time is the time during which the cluster served its clients: it never decreases, it runs no
//! faster than wall time outside of outages, it advances while there are no faults, and a session
//! whose timeout has passed by it does end. Wall time is the true time, although one clock may be wrong.

use std::collections::BTreeMap;

use quorate::domain::command::entry::Payload;

use crate::history::{Body, Happening, History, Incident, Node};
use crate::oracles::Violation;
use crate::replay::Replay;
use crate::world::WRONG_CLOCK;

const NAME: &str = "log time";
/// What log time may gain on wall time over a whole run: stamps are taken slightly before entries
/// are ordered, and the clocks of nodes run at different speeds.
const GAIN_MS: u64 = 1_000;
/// What the stamps of a node with a wrong clock may lack: it knows the common time only to a round trip on poor links.
const COMMON_TIME_MS: u64 = 1_500;
/// The part of an outage that counts: a leader notices it at the end of its lease.
const LEASE_MS: u64 = 500;
/// How long a session may exist past its timeout: leaders change, and the next one checks first.
const EXPIRY_MS: u64 = 5_000;
/// How much longer it may exist in a run with faults, because the cluster keeps it while other clients return.
const HOLD_MS: u64 = 30_000;
/// After this long without faults there is a leader that counts time.
const SETTLED_MS: u64 = 6_000;

/// The stamps of one committed entry.
#[derive(Debug, Clone, Copy)]
struct Stamp {
    entry: u64,
    log_ms: u64,
    wall_ms: u64,
}

pub(crate) fn check(history: &History, replay: &Replay) -> Result<(), Violation> {
    let stamps = stamps(replay);
    let outages = outages(history);
    never_falls(&stamps)?;
    if let Some(wall_ms) = history.wall_ms {
        let is_wrong_clock =
            |it: &Incident| matches!(it.what, Happening::Fault { kind: WRONG_CLOCK, .. });
        let error_ms =
            if history.incidents.iter().any(is_wrong_clock) { COMMON_TIME_MS } else { 0 };
        wall_never_falls(&stamps, error_ms)?;
        follows_the_wall(wall_ms, &stamps, &outages, GAIN_MS + error_ms)?;
        advances(history, wall_ms, &stamps)?;
    }
    let is_fault = |it: &Incident| matches!(it.what, Happening::Fault { .. });
    let hold_ms = if history.incidents.iter().any(is_fault) { HOLD_MS } else { 0 };
    sessions_end(&stamps, replay, EXPIRY_MS + hold_ms)
}

fn stamps(replay: &Replay) -> Vec<Stamp> {
    let of = |entry: &crate::history::Entry| {
        let Body::Commands(bytes) = &entry.body else { return None };
        let payload = Payload::decode(bytes.clone()).ok()?;
        let (log_ms, wall_ms) = (payload.log_time_ms, payload.wall_time_ms);
        Some(Stamp { entry: entry.index, log_ms, wall_ms })
    };
    replay.entries.iter().filter_map(of).collect()
}

fn never_falls(stamps: &[Stamp]) -> Result<(), Violation> {
    let falls = stamps.windows(2).find(|pair| pair[1].log_ms < pair[0].log_ms);
    falls.map_or(Ok(()), |pair| {
        let text = format!("it falls from {:?} to {:?}", pair[0], pair[1]);
        Err(Violation::new(NAME, text))
    })
}

/// The stamps of a wrong clock fall when it begins or ceases to decide.
fn wall_never_falls(stamps: &[Stamp], error_ms: u64) -> Result<(), Violation> {
    let falls = stamps.windows(2).find(|pair| pair[1].wall_ms + error_ms < pair[0].wall_ms);
    falls.map_or(Ok(()), |pair| {
        let text = format!("a wrong clock has stamped {:?} or {:?}", pair[0], pair[1]);
        Err(Violation::new(NAME, text))
    })
}

/// Milliseconds of the run in which fewer nodes than a quorum were up: from, to.
fn outages(history: &History) -> Vec<(u64, u64)> {
    let mut on: BTreeMap<Node, bool> = BTreeMap::new();
    let mut outages = Vec::new();
    let mut since = None;
    for incident in &history.incidents {
        match incident.what {
            Happening::Started { node, .. } => on.insert(node, true),
            Happening::Stopped { node }
            | Happening::Crashed { node }
            | Happening::Ended { node, .. } => on.insert(node, false),
            Happening::Fault { .. } | Happening::Calm => continue,
        };
        on.retain(|node, _| Some(*node) != history.health.replica);
        let at_ms = incident.at.0 / 1_000;
        let is_quorum = on.values().filter(|on| **on).count() > on.len() / 2;
        if !is_quorum {
            since = since.or(Some(at_ms));
        } else if let Some(since) = since.take() {
            outages.push((since, at_ms));
        }
    }
    outages
}

/// Between no two entries does log time gain on wall time, minus outages.
fn follows_the_wall(
    wall_ms: u64,
    stamps: &[Stamp],
    outages: &[(u64, u64)],
    gain_ms: u64,
) -> Result<(), Violation> {
    let Some(first) = stamps.first() else { return Ok(()) };
    // The part of the wall time since the first entry that counts.
    let counted = |stamp: &Stamp| {
        let off = outages.iter().map(|(from, to)| {
            let (from, to) = (from + wall_ms, to + wall_ms);
            let begun = from.max(first.wall_ms) + LEASE_MS;
            to.min(stamp.wall_ms).saturating_sub(begun)
        });
        stamp.wall_ms.saturating_sub(first.wall_ms + off.sum::<u64>())
    };
    let ahead = |stamp: &Stamp| i128::from(stamp.log_ms) - i128::from(counted(stamp));
    let mut least = first;
    for stamp in stamps {
        if ahead(stamp) > ahead(least) + i128::from(gain_ms) {
            let text = format!(
                "from {least:?} to {stamp:?} it gains {} ms on the wall, without the outages {outages:?}",
                ahead(stamp) - ahead(least)
            );
            return Err(Violation::new(NAME, text));
        }
        if ahead(stamp) < ahead(least) {
            least = stamp;
        }
    }
    Ok(())
}

/// Log time advances once there are no more faults.
fn advances(history: &History, wall_ms: u64, stamps: &[Stamp]) -> Result<(), Violation> {
    let Some(ending) = &history.ending else { return Ok(()) };
    let settled = wall_ms + ending.calm_since.0 / 1_000 + SETTLED_MS;
    let mut calm = stamps.iter().filter(|stamp| stamp.wall_ms >= settled);
    let (Some(first), Some(last)) = (calm.next(), calm.next_back()) else { return Ok(()) };
    let (log, wall) = (last.log_ms - first.log_ms, last.wall_ms - first.wall_ms);
    if log + GAIN_MS >= wall {
        return Ok(());
    }
    let text = format!("in the calm, from {first:?} to {last:?}, it does not follow the wall");
    Err(Violation::new(NAME, text))
}

fn sessions_end(stamps: &[Stamp], replay: &Replay, late_ms: u64) -> Result<(), Violation> {
    for stamp in stamps {
        let over = stamp.log_ms.saturating_sub(late_ms);
        let machine = replay.after(stamp.entry);
        let late = machine.and_then(|machine| machine.expired_sessions(over, 1).pop());
        if let Some(session) = late {
            let text = format!("session {session} is still there at {stamp:?}, after its time");
            return Err(Violation::new(NAME, text));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{LogView, Time};
    use crate::model::Model;

    /// The finding when the stamps of each entry are changed like this.
    fn refused(change: impl Fn(u64, &mut Payload), spoil: impl FnOnce(&mut History)) -> String {
        let mut history = Model::history(1);
        check(&history, &Replay::of(&history).unwrap()).unwrap();
        let views = history.logs.iter_mut();
        let entries = views.flat_map(|LogView { entries, .. }| entries);
        for entry in entries {
            if let Body::Commands(bytes) = &mut entry.body {
                let mut payload = Payload::decode(bytes.clone()).unwrap();
                change(entry.index, &mut payload);
                *bytes = payload.encode();
            }
        }
        spoil(&mut history);
        check(&history, &Replay::of(&history).unwrap()).unwrap_err().text
    }

    #[test]
    fn a_term_that_starts_over() {
        let text = refused(
            |entry, payload| payload.log_time_ms = if entry > 50 { entry } else { 900 + entry },
            |_| {},
        );
        assert!(text.contains("falls"), "{text}");
    }

    #[test]
    fn a_leader_with_a_wrong_clock() {
        let ahead = |entry: u64, payload: &mut Payload| {
            payload.wall_time_ms += if (40..50).contains(&entry) { 3_000 } else { 0 };
        };
        let text = refused(ahead, |_| {});
        assert!(text.contains("wrong clock"), "{text}");
    }

    #[test]
    fn time_that_runs_ahead() {
        let text = refused(|entry, payload| payload.log_time_ms += 20 * entry, |_| {});
        assert!(text.contains("gains"), "{text}");
    }

    #[test]
    fn an_outage_that_counts() {
        let outage = |history: &mut History| {
            let at = |ms: u64| Time(1_000 * ms);
            let node = Node(1);
            let down = Incident { at: at(10), what: Happening::Crashed { node } };
            let up = Incident { at: at(5_010), what: Happening::Started { node, life: 2 } };
            history.incidents =
                vec![Incident { at: at(0), what: Happening::Started { node, life: 1 } }, down, up];
        };
        let late = |entry: u64, payload: &mut Payload| {
            if entry > 50 {
                payload.log_time_ms += 5_000;
                payload.wall_time_ms += 5_000;
            }
        };
        let text = refused(late, outage);
        assert!(text.contains("outages"), "{text}");
    }

    #[test]
    fn time_that_does_not_advance_without_faults() {
        let frozen = |entry: u64, payload: &mut Payload| {
            payload.log_time_ms = 0;
            payload.wall_time_ms += 1_000 * entry;
        };
        let text = refused(frozen, |_| {});
        assert!(text.contains("does not follow"), "{text}");
    }
}
