//! Applies the entries of the log to the state, one by one, in order.

use std::io;
use std::panic::AssertUnwindSafe;

use bytes::Bytes;

use crate::log_state::journal::Block;
use crate::log_state::replay::indexing::ineffective;
use crate::log_state::replay::outline::Outline;
use crate::log_state::state::{EntryId, Prepared, State, Turn};
use crate::log_state::{AppliedLog, Outdated};
use quorate_domain::command::Command;
use quorate_domain::command::entry::{Payload, Proposal};
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::NodeId;
use quorate_domain::machine::{Answered, Machine};
use quorate_domain::outcome::Outcome;
use quorate_runtime::supervisor::{Exit, ExitCode, offload_polls};

/// One entry of the log.
#[derive(Debug)]
pub(crate) struct Ordered {
    pub(crate) id: EntryId,
    pub(crate) content: Content,
}

/// What an entry contains.
#[derive(Debug)]
pub(crate) enum Content {
    /// Commands for the machine, encoded as a [`Payload`].
    Commands(Bytes),
    /// Nothing for the machine. `meta`, if there is any, replaces what the source of the log keeps
    /// with the state.
    Other {
        /// Opaque here.
        meta: Option<Bytes>,
    },
}

/// The result of applying one entry.
#[derive(Debug, Default)]
struct Applied {
    answers: Vec<Answered>,
    events: Vec<Event>,
    log_time_ms: u64,
    removed_unasked: Vec<NodeId>,
}

impl AppliedLog {
    /// Applies one entry, sends its answers to the local callers that wait for them and its events to
    /// the journal. Returns how much it was: the number of its commands or of its events, whichever is
    /// greater. An entry that cannot be applied stops the node: it would be skipped otherwise.
    pub(crate) fn apply(&self, entry: Ordered) -> io::Result<usize> {
        self.apply_or_stop(entry, None)
    }

    /// As [`Self::apply`], but other tasks run during a slow entry, and after it.
    pub(crate) async fn apply_in_turns(
        &self,
        entry: Ordered,
        turn: &mut Turn,
    ) -> io::Result<usize> {
        let slow = match &entry.content {
            Content::Commands(payload) => {
                let state = self.state.lock();
                let is_slow = state.machine.may_be_slow(payload);
                is_slow.then(|| (payload.clone(), Box::new(state.machine.clone())))
            }
            Content::Other { .. } => None,
        };
        let amount = match slow {
            None => self.apply(entry)?,
            Some((payload, former)) => {
                let applying = async {
                    let prepared = self.state.prepare(entry.id.index, &payload, turn).await;
                    let amount = self.apply_or_stop(entry, prepared);
                    // What the entry has removed is freed here, and not under the lock of the state.
                    drop(former);
                    amount
                };
                offload_polls(Box::pin(applying)).await?
            }
        };
        turn.yield_if_over().await;
        Ok(amount)
    }

    fn apply_or_stop(&self, entry: Ordered, prepared: Option<Prepared>) -> io::Result<usize> {
        let index = entry.id.index;
        self.apply_entry(entry, prepared).inspect_err(|reason| {
            self.supervisor.request_exit(Exit {
                code: match Outdated::is_in(reason) {
                    true => ExitCode::WRONG_CLUSTER,
                    false => ExitCode::POISONED,
                },
                reason: format!("entry {index} cannot be applied: {reason}"),
            });
        })
    }

    fn apply_entry(&self, entry: Ordered, prepared: Option<Prepared>) -> io::Result<usize> {
        let Ordered { id, content } = entry;
        let index = id.index;
        #[cfg(feature = "otlp")]
        let trace = quorate_runtime::telemetry::traces::EntryTrace::begin(index);
        let outline = self.journal.outline_of(&self.state);
        let applied = {
            let mut state = self.state.lock();
            let applied = match content {
                Content::Commands(payload) => {
                    let clock = quorate_runtime::clock::Clock::system();
                    let (began, bytes) = (clock.now(), payload.len());
                    let applied = apply_commands(&mut state, index, payload, prepared, outline)?;
                    state.backlog.record(clock.since(began), bytes);
                    self.check_level(&state.machine).map_err(io::Error::other)?;
                    state.removed_unasked.extend(&applied.removed_unasked);
                    applied
                }
                Content::Other { meta } => {
                    state.machine.pass(index);
                    outline.record(index, &[], &[]);
                    if let Some(meta) = meta {
                        state.meta = meta;
                    }
                    Applied::default()
                }
            };
            state.applied(id);
            applied
        };
        #[cfg(feature = "otlp")]
        if let Some(trace) = &trace {
            self.trace(trace, index, &applied.answers, &applied.events);
        }
        if let Some(log_index) = &self.index {
            log_index.offer(index, &ineffective(applied.answers.len(), &applied.events));
        }
        let (commands, events) = (applied.answers.len(), applied.events.len());
        let is_update = |event: &&Event| matches!(event.effect, Effect::Value { .. });
        let updates = applied.events.iter().filter(is_update).count();
        self.pending.metrics().applied(commands as u64, updates as u64);
        self.journal.push(index, Block::of(index, applied.log_time_ms, applied.events));
        if commands > 0 {
            self.pending.answer(applied.answers);
        }
        Ok(commands.max(events))
    }
}

fn apply_commands(
    state: &mut State,
    index: u64,
    bytes: Bytes,
    prepared: Option<Prepared>,
    outline: &Outline,
) -> io::Result<Applied> {
    let payload = Payload::decode(bytes).map_err(io::Error::other)?;
    let adopted = prepared.and_then(|prepared| state.adopt(prepared));
    let machine = &mut state.machine;
    let apply = || adopted.unwrap_or_else(|| machine.apply(index, &payload));
    let applied = std::panic::catch_unwind(AssertUnwindSafe(apply))
        .map_err(|panic| io::Error::other(format!("apply panicked: {}", panic_text(&*panic))))?;
    outline.record(index, &payload.proposals, &applied.events);
    let configures =
        applied.events.iter().any(|event| matches!(event.effect, Effect::Configuration));
    let removed_unasked = if configures {
        let done = payload.proposals.iter().zip(&applied.outcomes);
        let done = done.filter(|(_, answered)| answered.outcome == Outcome::Done);
        done.filter_map(|(proposal, _)| unasked_removal(machine, proposal)).collect()
    } else {
        Vec::new()
    };
    Ok(Applied {
        answers: applied.outcomes,
        events: applied.events,
        log_time_ms: payload.log_time_ms,
        removed_unasked,
    })
}

/// The member that a command removes without an operator's request.
fn unasked_removal(machine: &Machine, proposal: &Proposal) -> Option<NodeId> {
    let Ok(Command::SetMemberRole(change)) = Command::decode(proposal.command.clone()) else {
        return None;
    };
    change.is_unasked_removal(machine.configuration().rules()).then_some(change.node)
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> &str {
    panic
        .downcast_ref::<&'static str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no message")
}
