//! Chooses among the histories of a store. Only a plain succession needs no identifier: each cluster was restored from an earlier
//! one after all earlier ones had ended, and has their name. A clone, or an empty cluster that was started by mistake, is not.

use super::error::ReadError;
use super::point::Point;
use crate::archive::listing::History;

/// The only history that `point` can refer to. The histories are ordered by their beginnings.
pub(crate) fn choose(histories: &[History], point: Point) -> Result<&History, ReadError> {
    let ambiguous = || ReadError::Ambiguous { histories: histories.to_vec() };
    let mut line: Vec<&History> = Vec::new();
    for history in histories {
        let is_member = match point {
            _ if line.is_empty() => true,
            // Without a status, expiry may have hidden an earlier beginning.
            Point::Time(ms)
                if ms < history.began_ms()
                    && (history.status.is_some() || is_after(history, &line)) =>
            {
                continue;
            }
            // Earlier releases recorded no origin.
            Point::Time(_) if history.status.is_none() => is_after(history, &line),
            _ => succeeds(history, &line),
        };
        if !is_member {
            return Err(ambiguous());
        }
        line.push(history);
    }
    let entry = match point {
        Point::Entry(entry) if line.len() > 1 => entry,
        Point::Before(index) if line.len() > 1 => index.entry(),
        _ => return line.pop().ok_or_else(ambiguous),
    };
    line.retain(|it| it.names().any(|name| name.first <= entry) && entry <= it.end().0);
    match line[..] {
        [only] => Ok(only),
        [] => Err(ReadError::Outside { point, histories: histories.to_vec() }),
        _ => Err(ambiguous()),
    }
}

/// A history and its successors, oldest first.
pub(super) fn line_from<'a>(first: &'a History, histories: &'a [History]) -> Vec<&'a History> {
    let mut line = vec![first];
    for history in histories.iter().filter(|it| it.id != first.id) {
        if succeeds(history, &line) {
            line.push(history);
        }
    }
    line
}

fn is_after(history: &History, earlier: &[&History]) -> bool {
    earlier.iter().all(|it| it.end().1 < history.began_ms())
}

fn succeeds(history: &History, earlier: &[&History]) -> bool {
    let is_parent = |it: &&History| {
        // Without a status, an idle cluster looks as if it had ended.
        it.status.is_some()
            && it.name() == history.name()
            && (it.id.cluster == history.id.cluster
                || history.origin().is_some_and(|origin| origin.is(it.id)))
    };
    is_after(history, earlier) && earlier.iter().any(is_parent)
}
