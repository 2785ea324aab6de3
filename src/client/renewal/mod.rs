//! Session renewal: the state that outlives a session, and the calls that wait for the next one.
//!
//! A command gets its request number only while a node serves the session. So the outbox of a lost session has only
//! commands with an unknown outcome, and no command needs a new number.

pub(crate) mod lifetime;
mod registrations;
pub(crate) mod reopen;
pub(crate) mod restoration;

use std::sync::Arc;
use std::time::Duration;

use registrations::Registrations;

use crate::Client;
use crate::connection::state::ConnectionState;
use crate::error::RequestError;
use crate::shared::Shared;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::handshake::Credentials;

/// The number of sessions that the client has lost. The numbers of requests and calls are valid in one generation only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Generation(u64);

/// What the next session inherits.
#[derive(Debug, Default)]
pub(crate) struct Renewal {
    pub(crate) generation: Generation,
    /// The credentials of the last reauthentication. The configured ones may belong to another user.
    pub(crate) credentials: Option<Box<Credentials>>,
    pub(crate) registrations: Registrations,
    /// Each unanswered change of the will or of a named scope holds a clone. A repeated registration would undo that change.
    unrecorded: Arc<()>,
    /// When the session was last known to exist, by the wall clock, which also runs while the machine sleeps.
    confirmed_ms: u64,
    /// Whether the session has disappeared too early to have expired.
    was_closed: bool,
}

impl Client {
    /// Sends a command whose effect ends with the session, and records it for later sessions.
    pub(crate) async fn establish(
        &self,
        command: &ClientCommand,
        select_for: Option<u64>,
    ) -> Result<(), RequestError> {
        let shared = self.shared();
        let may_replace = select_for == Some(0) || matches!(command, ClientCommand::SetWill { .. });
        let _unrecorded = may_replace.then(|| Arc::clone(&shared.renewal().unrecorded));
        loop {
            let pending = self.command(command, select_for).await?;
            let generation = shared.generation();
            let answer = self.answer_of(pending).await;
            let mut renewal = shared.renewal();
            if renewal.generation == generation {
                if answer.is_ok() && shared.config.renew_session {
                    renewal.registrations.record(command, select_for);
                }
                return answer.map(drop);
            }
        }
    }
}

impl Shared {
    pub(crate) fn generation(&self) -> Generation {
        self.renewal().generation
    }

    /// Whether new commands must wait, because the session may have to be replaced.
    pub(crate) fn holds_commands(&self) -> bool {
        self.config.renew_session && *self.state.borrow() == ConnectionState::Reconnecting
    }

    /// Takes places of the window, and waits until commands may be numbered. It overtakes the callers that wait for their turn.
    pub(crate) async fn place_first(&self, weight: u32) -> Result<(), RequestError> {
        let places = self.window.places().acquire_many(weight).await;
        let places = places.map_err(|_| self.over())?;
        if self.holds_commands() {
            let mut states = self.state.subscribe();
            while self.holds_commands() && states.changed().await.is_ok() {}
        }
        places.forget();
        Ok(())
    }

    /// Takes places of the window before the call's timeout, and returns how long it has waited for them.
    pub(crate) async fn place_in_time(&self, weight: u32) -> Result<Duration, RequestError> {
        let began = self.clock.now();
        let waiting = async {
            let _turn = self.held_commands.lock().await;
            self.place_first(weight).await?;
            Ok(self.clock.since(began))
        };
        let placed = tokio::time::timeout(self.config.patience.request, waiting).await;
        placed.unwrap_or(Err(RequestError::NotSent))
    }
}
