//! How far the sessions of this node are behind the cluster's log. It is measured on request, so delivery does no work for it.

use std::sync::Weak;

use crate::delivery::fanout::outbox::Outbox;
use quorate_domain::id::{Position, SessionId};
use quorate_replication::Replication;
use quorate_replication::log_state::Read;

/// Sessions that one member lists.
const LAGS_LISTED_MAX: usize = 1_000;
/// The first line of the table. Without it, a member could not be distinguished from one that measures no lags.
const HEAD: &str = "session,entries,ms\n";

/// The sessions that are furthest behind, as CSV. True: there are more than the table has.
pub(super) fn table(
    replication: &Replication,
    outboxes: &[Weak<Outbox>],
    bytes_max: usize,
) -> (String, bool) {
    let (applied, now_ms) = {
        let view = replication.view();
        (view.applied(), view.log_time_ms())
    };
    let mut behind: Vec<(Position, SessionId)> = outboxes
        .iter()
        .filter_map(Weak::upgrade)
        .filter_map(|outbox| Some((waits_after(&outbox)?, outbox.session())))
        .filter(|(cursor, _)| cursor.index.entry() < applied)
        .collect();
    behind.sort_unstable();
    let lines = behind.into_iter().map(|(cursor, session)| {
        let ms = match replication.journal().after(cursor, 1) {
            Read::Blocks(blocks) => blocks.first().map(|it| now_ms.saturating_sub(it.log_time_ms)),
            Read::CaughtUp => Some(0),
            // Only the disk has the time of its next event.
            Read::Gone { .. } => None,
        };
        let ms = ms.map(|ms| ms.to_string()).unwrap_or_default();
        format!("{session},{},{ms}\n", applied - cursor.index.entry())
    });
    within_limits(lines, bytes_max)
}

/// The position up to which the session has been sent everything, if events may wait for it.
fn waits_after(outbox: &Outbox) -> Option<Position> {
    let queue = outbox.lock();
    // The cursor of a session that has selected nothing never moves.
    let has_events = queue.has_changes_ahead() || !queue.newest_interest().is_empty();
    (has_events && !queue.is_drained()).then(|| queue.cursor())
}

fn within_limits(lines: impl Iterator<Item = String>, bytes_max: usize) -> (String, bool) {
    let mut text = HEAD.to_owned();
    for (listed, line) in lines.enumerate() {
        if listed == LAGS_LISTED_MAX || text.len() + line.len() > bytes_max {
            return (text, true);
        }
        text.push_str(&line);
    }
    (text, false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_ends_at_its_limits() {
        let listed = |sessions: usize, bytes_max: usize| {
            let lines = std::iter::repeat_n("1,2,3\n".to_owned(), sessions);
            let (text, is_cut) = within_limits(lines, bytes_max);
            (text.lines().count() - 1, is_cut)
        };
        assert_eq!(listed(LAGS_LISTED_MAX, usize::MAX), (LAGS_LISTED_MAX, false));
        assert_eq!(listed(LAGS_LISTED_MAX + 1, usize::MAX), (LAGS_LISTED_MAX, true));
        assert_eq!(listed(3, HEAD.len() + 12), (2, true));
    }
}
