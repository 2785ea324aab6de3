//! Offers the commands of an applied entry to the traces.

use crate::log_state::AppliedLog;
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::SessionId;
use quorate_domain::machine::Answered;
use quorate_runtime::clock::Clock;
use quorate_runtime::telemetry::traces::{AppliedCommand, EntryTrace};

impl AppliedLog {
    /// Call it before the answers are sent: until then it is known when their commands were accepted.
    pub(super) fn trace(
        &self,
        trace: &EntryTrace,
        entry: u64,
        answers: &[Answered],
        events: &[Event],
    ) {
        let applied = Clock::system().now();
        for Answered { origin, index, outcome } in answers {
            // A repeated command was traced with its first entry.
            if origin.session == SessionId::CLUSTER || index.entry() != entry {
                continue;
            }
            let first = events.partition_point(|event| event.position.index < *index);
            let mut own = events.iter().skip(first).take_while(|one| one.position.index == *index);
            let headers = own.find_map(|event| match &event.effect {
                Effect::Value { headers, .. } => Some(headers),
                _ => None,
            });
            let command = AppliedCommand {
                index: *index,
                session: origin.session,
                traceparent: headers.and_then(|headers| headers.get("traceparent")),
                is_rejected: outcome.is_rejected(),
                applied,
            };
            trace.command(&command, || self.pending.submitted_at(origin));
        }
    }
}
