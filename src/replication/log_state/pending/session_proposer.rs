//! How a session submits its commands, as long as this node hosts it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::admission::has_room;
use super::{AdmissionState, Pending, RETRY_MS, Slot, Submitted, Table};
use crate::log_state::error::Refusal;
use crate::proposing::fair_queue::Principal;
use quorate_domain::id::{Origin, SessionId};
use quorate_domain::limits::ClientClass;
use quorate_domain::limits::SESSION_IN_FLIGHT_MAX;
use quorate_domain::machine::Answered;
use quorate_runtime::clock::Clock;

/// A command of a session, as its host has checked it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NumberedCommand {
    /// Its number.
    pub request: u64,
    /// Its bytes, as they are written to the log.
    pub bytes: Bytes,
    /// Whether the session may send it is decided. If not, the machine decides that when it applies the command; for a local
    /// log, its writer does before.
    pub is_decided: bool,
}

/// The proposer of one session, as long as this node hosts it.
///
/// Dropping it discards what is unanswered; commands that have reached the log are still applied,
/// and their answers are kept in the session's ring.
#[derive(Debug)]
pub struct SessionProposer {
    pending: Arc<Pending>,
    session: SessionId,
    attachment: u64,
}

impl SessionProposer {
    /// Accepts a command for the log. Its answer arrives on the receiver that came with this
    /// proposer, in the order of request numbers.
    ///
    /// Numbers are consecutive; a number that is still unanswered is not sent twice, one that has
    /// been answered is answered again from the session's ring.
    ///
    /// # Errors
    /// [`Refusal`] for this number and all above it, until this number is submitted again.
    pub fn submit(&self, request: u64, answered_below: u64, command: Bytes) -> Result<(), Refusal> {
        let command = NumberedCommand { request, bytes: command, is_decided: true };
        self.submit_all(answered_below, [command])
    }

    /// Accepts several commands under one lock, in the order of their numbers.
    ///
    /// # Errors
    /// [`Refusal`] for the first number that could not be accepted and all above it; those before
    /// it have been accepted.
    pub fn submit_all(
        &self,
        answered_below: u64,
        commands: impl IntoIterator<Item = NumberedCommand>,
    ) -> Result<(), Refusal> {
        let now = Clock::system().now();
        let mut table = self.pending.lock();
        let before = table.queue.len();
        let permits_max = self.pending.permits_max;
        let mut result = Ok(());
        for command in commands {
            result = table.submit(self, permits_max, answered_below, command, now);
            if result.is_err() {
                break;
            }
        }
        let woken = table.queue.len() > before;
        drop(table);
        if woken {
            self.pending.wake.notify_one();
        }
        result
    }

    /// From now on the session's roles are checked at this version.
    pub fn set_role_version(&self, role_version: u32) {
        let mut table = self.pending.lock();
        if let Some(slot) = table.slot(self.session, self.attachment) {
            slot.role_version = role_version;
        }
    }

    /// The session's commands use the turns and the room of this principal, from the next moment at which none is
    /// unanswered. Without this call they count as anonymous.
    pub fn set_principal(&self, principal: &str) {
        let mut table = self.pending.lock();
        if let Some(slot) = table.slot(self.session, self.attachment) {
            slot.next_principal = (*slot.principal != *principal).then(|| principal.into());
        }
    }

    /// Sets how far the session may use the reserve of unanswered commands.
    pub fn set_class(&self, class: ClientClass) {
        if let Some(slot) = self.pending.lock().slot(self.session, self.attachment) {
            slot.class = class;
        }
    }

    /// Whether commands are unanswered.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        let mut table = self.pending.lock();
        table.slot(self.session, self.attachment).is_some_and(|slot| !slot.unanswered.is_empty())
    }

    /// The session whose commands these are.
    #[must_use]
    pub fn session(&self) -> SessionId {
        self.session
    }
}

impl Drop for SessionProposer {
    fn drop(&mut self) {
        let mut table = self.pending.lock();
        if table.slot(self.session, self.attachment).is_some() {
            table.forget(self.session);
        }
    }
}

impl Pending {
    /// Starts accepting a session's commands. An earlier attachment of the session ends: its
    /// receiver closes and its proposer refuses.
    pub(crate) fn attach(
        self: &Arc<Self>,
        session: SessionId,
        epoch: u32,
        role_version: u32,
    ) -> (SessionProposer, mpsc::Receiver<Vec<Answered>>) {
        // Each batch in the channel answers at least one command, and a session may have this many
        // commands between submission and receipt of the answer: the channel is never full.
        let (answers, receiver) = mpsc::channel(SESSION_IN_FLIGHT_MAX);
        let attachment = self.attachments.fetch_add(1, Ordering::Relaxed);
        let slot = Slot {
            attachment,
            principal: Principal::default(),
            next_principal: None,
            class: ClientClass::EndUser,
            epoch,
            role_version,
            unanswered: VecDeque::new(),
            answers,
            refused_from: None,
            stale_up_to: None,
        };
        let mut table = self.lock();
        table.forget(session);
        table.sessions.insert(session, slot);
        drop(table);
        (SessionProposer { pending: Arc::clone(self), session, attachment }, receiver)
    }

    /// Whether this node accepts commands of the session.
    pub(crate) fn is_attached(&self, session: SessionId) -> bool {
        self.lock().sessions.contains_key(&session)
    }
}

impl Table {
    fn submit(
        &mut self,
        proposer: &SessionProposer,
        permits_max: usize,
        answered_below: u64,
        command: NumberedCommand,
        now: Instant,
    ) -> Result<(), Refusal> {
        let NumberedCommand { request, bytes: command, is_decided } = command;
        if self.admission_state == AdmissionState::Quarantined {
            return Err(Refusal::Quarantined);
        }
        let slot = self.sessions.get_mut(&proposer.session);
        let slot = slot.filter(|slot| slot.attachment == proposer.attachment);
        let slot = slot.ok_or(Refusal::Stopped)?;
        if slot.unanswered.is_empty()
            && let Some(next) = slot.next_principal.take()
        {
            slot.principal = next;
        }
        let own = self.usage.of(&slot.principal);
        let has_room = has_room(slot.class, own, self.usage.total, command.len(), permits_max);
        let admitted = self.admission_state.admit(has_room);
        let batches = slot.answers.max_capacity() - slot.answers.capacity();
        let refusal = match admitted {
            Err(refusal) => Some(refusal),
            Ok(()) if slot.unanswered.len() + batches >= SESSION_IN_FLIGHT_MAX => {
                Some(Refusal::Overloaded { retry_ms: RETRY_MS })
            }
            // A number above a refused one would only cause a gap.
            Ok(()) if slot.refused_from.is_some_and(|refused| request > refused) => {
                Some(Refusal::Overloaded { retry_ms: RETRY_MS })
            }
            Ok(()) => None,
        };
        if let Some(refusal) = refusal {
            slot.refused_from = Some(slot.refused_from.map_or(request, |from| from.min(request)));
            return Err(refusal);
        }
        slot.refused_from = None;
        // Versions only rise: the machine never has a former one, and checks the command itself.
        let role_version = slot.role_version.wrapping_sub(u32::from(!is_decided));
        let origin = Origin {
            session: proposer.session,
            epoch: slot.epoch,
            role_version,
            request,
            answered_below,
        };
        let is_newest = slot.unanswered.back().is_none_or(|last| last.origin.request < request);
        let place = match is_newest {
            true => slot.unanswered.len(),
            false => slot.unanswered.partition_point(|other| other.origin.request < request),
        };
        if slot.unanswered.get(place).is_some_and(|other| other.origin.request == request) {
            return Ok(());
        }
        let submitted = Submitted { origin, command, at: now };
        let (bytes, proposal) = (submitted.bytes(), submitted.proposal());
        slot.unanswered.insert(place, submitted);
        self.usage.add(Some(&slot.principal), bytes);
        self.queue.push(&slot.principal, proposal);
        Ok(())
    }
}
