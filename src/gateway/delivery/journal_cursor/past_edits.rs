//! Events of time series that were edited before a session was opened. The session receives them only with the permission
//! to read such events, from whatever position its client asks for events.
//!
//! Every edit comes after its event in the log. So the edits are looked for ahead of the events, once, when the first past
//! event of a time series is read. What is edited later the session could have received in time.

use std::sync::Arc;

use crate::delivery::interest::Interest;
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::{Index, Position, TopicId};
use quorate_domain::security::disclosure::may_read_edited;
use quorate_domain::security::permission::PathPermission;
use quorate_domain::security::rights::Rights;
use quorate_domain::topic::info::TopicInfo;
use quorate_replication::log_state::{JournalReader, Read};
use quorate_runtime::entropy::HashMap;

/// Edited events that are remembered for one session. If there are more, it receives no past events of time series.
const EDITED_MAX: usize = 65_536;
/// Blocks of the journal that are searched at once.
const BLOCKS_PER_READ: usize = 256;

/// What one session may receive of the past.
#[derive(Debug, Default)]
pub struct PastEdits {
    /// The command that opened the session: events before it are past.
    opened: Index,
    rights: Arc<Rights>,
    edited: Edited,
}

/// The events of time series that were edited.
#[derive(Debug, Default)]
enum Edited {
    /// They have not been looked for.
    #[default]
    Unknown,
    /// The sequence of the latest edit, by topic and original event.
    Latest(HashMap<(TopicId, u64), u64>),
    /// There are more than [`EDITED_MAX`], or not all could be read.
    TooMany,
}

/// An event of a time series, as its headers describe it.
struct SeriesEvent {
    topic: TopicId,
    sequence: u64,
    /// The event that it edits.
    original: Option<u64>,
}

impl PastEdits {
    /// For a session that was opened by this command.
    #[must_use]
    pub fn before(opened: Index) -> Self {
        Self { opened, ..Self::default() }
    }

    /// Whether events after a position are past.
    #[must_use]
    pub(crate) fn concern(&self, after: Position) -> bool {
        after.index < self.opened
    }

    /// Prepares for these events, which the session receives from `after` on, with these rights.
    pub async fn prepare(
        &mut self,
        after: Position,
        events: &[&Event],
        rights: Arc<Rights>,
        journal: JournalReader,
    ) {
        self.rights = rights;
        let permission = PathPermission::QueryObsoleteTimeSeriesEvents;
        let may_read_all = self.rights.decided_everywhere(permission) == Some(true);
        if matches!(self.edited, Edited::Unknown)
            && !may_read_all
            && events.iter().any(|event| self.is_past(event) && SeriesEvent::of(event).is_some())
        {
            self.edited = self.find(after, journal).await;
        }
    }

    /// Whether an event is left out for a session of this interest.
    #[must_use]
    pub fn hide(&self, event: &Event, topic: &TopicInfo, interest: &Interest) -> bool {
        if !self.is_past(event) {
            return false;
        }
        let Some(SeriesEvent { topic: id, sequence, original }) = SeriesEvent::of(event) else {
            return false;
        };
        let was_edited = match &self.edited {
            Edited::Unknown => false,
            Edited::Latest(latest) => {
                let latest = latest.get(&(id, original.unwrap_or(sequence)));
                latest.is_some_and(|latest| *latest > sequence)
            }
            Edited::TooMany => true,
        };
        let seen_at = || interest.path_of(topic).unwrap_or_else(|| topic.path.clone());
        was_edited && may_read_edited(&self.rights, seen_at().as_str()).is_err()
    }

    fn is_past(&self, event: &Event) -> bool {
        event.position.index < self.opened
    }

    async fn find(&self, mut after: Position, mut journal: JournalReader) -> Edited {
        let mut latest = HashMap::default();
        loop {
            let blocks = match journal.after(after, BLOCKS_PER_READ).await {
                Read::Blocks(blocks) => blocks,
                Read::CaughtUp => return Edited::Latest(latest),
                // The session's own reader may yet get these events from another member.
                Read::Gone { .. } => return Edited::TooMany,
            };
            for event in blocks.iter().flat_map(|block| block.after(after)) {
                if !self.is_past(event) {
                    return Edited::Latest(latest);
                }
                if let Some(SeriesEvent { topic, sequence, original: Some(original) }) =
                    SeriesEvent::of(event)
                {
                    latest.insert((topic, original), sequence);
                }
                if latest.len() > EDITED_MAX {
                    return Edited::TooMany;
                }
            }
            let Some(last) = blocks.last() else { return Edited::Latest(latest) };
            after = Position::end_of_entry(last.entry);
            tokio::task::yield_now().await;
        }
    }
}

impl SeriesEvent {
    fn of(event: &Event) -> Option<Self> {
        let Effect::Value { topic, headers, .. } = &event.effect else { return None };
        // A reference topic has the values of its source's events, with their headers.
        if topic.specification.time_series().is_none() && !topic.is_reference() {
            return None;
        }
        let number = |name| headers.get(name)?.parse().ok();
        let (sequence, original) = (number("$sequence")?, number("$original"));
        Some(Self { topic: topic.id, sequence, original })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::topic::headers::Headers;
    use quorate_domain::topic::path::TopicPath;
    use quorate_domain::topic::specification::{Specification, TopicType};

    fn event(entry: u64, sequence: u64, original: Option<u64>) -> Event {
        let series = Specification::new(TopicType::String, [("TIME_SERIES", "true")]).unwrap();
        let topic = TopicInfo {
            id: TopicId(1),
            path: TopicPath::parse("s").unwrap(),
            specification: Arc::new(series),
            added: Index::new(1, 0),
            derivation: 0,
            owner_needs_permission: false,
        };
        let sequence = ("$sequence", sequence.to_string());
        let original = original.map(|original| ("$original", original.to_string()));
        let headers: Vec<_> = [sequence].into_iter().chain(original).collect();
        let (value, headers) = (None, Headers::new(headers).unwrap());
        let effect =
            Effect::Value { topic: Arc::new(topic), value, headers, transient: false, dealt: None };
        Event { position: Position { index: Index::new(entry, 0), ordinal: 0 }, last: true, effect }
    }

    #[test]
    fn past_events_are_left_out_if_they_were_edited_and_the_right_is_missing() {
        let edited = || Edited::Latest([((TopicId(1), 0), 2)].into_iter().collect());
        let hides = |edited, rights, event: &Event| {
            let past = PastEdits { opened: Index::new(9, 0), rights: Arc::new(rights), edited };
            let Effect::Value { topic, .. } = &event.effect else { panic!("{event:?}") };
            past.hide(event, topic, &Interest::default())
        };
        for (event, expected) in [
            (event(2, 0, None), true),
            (event(3, 1, Some(0)), true),
            (event(4, 2, Some(0)), false),
            (event(5, 3, None), false),
            (event(9, 0, None), false),
        ] {
            assert_eq!(hides(edited(), Rights::default(), &event), expected, "{event:?}");
            assert!(!hides(edited(), Rights::all(), &event));
            // Which ones were edited is not known.
            let is_past = event.position.index < Index::new(9, 0);
            assert_eq!(hides(Edited::TooMany, Rights::default(), &event), is_past);
        }
    }
}
