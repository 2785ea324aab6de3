//! What views add to the state hash.

use super::{Outputs, Postponed, View, ViewDefinition, ViewTable};
use crate::hash::{ItemKind, digest, item};
use crate::topic::path::TopicPath;
use crate::views::timing::{Waiting, WaitingChange, Window};

impl ViewTable {
    /// The table's share of the state hash.
    pub(crate) fn hash(&self) -> u64 {
        match self.newest {
            0 => 0,
            newest => {
                let counters = item(ItemKind::ViewCounter, [newest, self.newest_waiting]);
                self.sum.value().wrapping_add(counters)
            }
        }
    }

    /// The same, computed from nothing.
    pub(crate) fn recomputed_hash(&self) -> u64 {
        let outputs = self.all().flat_map(|(number, view)| {
            view.sources.iter().map(move |(source, one)| outputs_item(number, source, one))
        });
        let backlog = self.backlog().map(|(place, postponed)| postponed_item(place, postponed));
        let views = self.views.values().map(View::item);
        let waiting = self.waiting().map(|(place, waiting)| waiting_item(place, waiting));
        let passing = self.passing().map(|(turn, passing)| passing.item(turn));
        let sum = views.chain(outputs).chain(backlog).chain(waiting).chain(passing).collect();
        Self { sum, ..self.clone() }.hash()
    }
}

impl View {
    pub(super) fn item(&self) -> u64 {
        let ViewDefinition { number, name, specification, principal, roles, put } =
            &*self.definition;
        let texts = [name, specification.as_str(), principal, &roles.join("\0")];
        let [name, text, principal, roles] = texts.map(|text| digest(text.as_bytes()));
        let (stage, place) = self.progress.parts();
        let place = place.map_or(0, |path| digest(path.as_str().as_bytes()));
        let stage = u64::from(stage) << 1 | u64::from(self.is_full);
        item(ItemKind::View, [*number, name, text, principal, roles, put.0, stage, place])
    }
}

pub(super) fn outputs_item(view: u64, source: &TopicPath, outputs: &Outputs) -> u64 {
    let paths = match &*outputs.paths {
        // As of nearly all sources, of which there may be many.
        [path] => digest(path.as_str().as_bytes()),
        paths => {
            let paths: Vec<&str> = paths.iter().map(TopicPath::as_str).collect();
            digest(paths.join("\0").as_bytes())
        }
    };
    let source = digest(source.as_str().as_bytes());
    let (depth, put) = (u64::from(outputs.depth), outputs.put.0);
    let mut sum = item(ItemKind::ViewOutputs, [view, source, depth, put, paths]);
    if let Some(Window { since_ms, passed, is_held }) = outputs.window {
        let words = [view, source, since_ms, u64::from(passed), u64::from(is_held)];
        sum = sum.wrapping_add(item(ItemKind::ViewWindow, words));
    }
    if let Some((put, reading)) = &outputs.shown {
        let words = [view, source, put.0, digest(&reading.encode())];
        sum = sum.wrapping_add(item(ItemKind::ViewShown, words));
    }
    sum
}

pub(super) fn waiting_item((due_ms, order): (u64, u64), waiting: &Waiting) -> u64 {
    let Waiting { view, put, source, change } = waiting;
    let (kind, reading) = match change {
        WaitingChange::Newest => (0, 0),
        WaitingChange::Delayed(None) => (1, 0),
        WaitingChange::Delayed(Some(reading)) => (2, digest(&reading.encode())),
    };
    let source = digest(source.as_str().as_bytes());
    item(ItemKind::ViewWaiting, [due_ms, order, *view, put.0, source, kind, reading])
}

pub(super) fn postponed_item((depth, path): &(u8, TopicPath), postponed: Postponed) -> u64 {
    let path = digest(path.as_str().as_bytes());
    let words = [u64::from(*depth), path, postponed.next, u64::from(postponed.flags())];
    item(ItemKind::Postponed, words)
}
