//! Counts the memory that an HTTP/2 connection keeps after its requests have ended.
//!
//! The protocol library has tables with a row for each parallel request, and never shrinks them. Only the end of the connection
//! frees that memory, so a connection ends if its holder has no room for it.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::ClientConnection;
use crate::listener::STREAMS_MAX;
use quorate_gateway::context::GatewayContext;
use quorate_gateway::context::memory_claim::MemoryClaim;

const ROW_BYTES: usize = 1_280;
/// The rows that are part of the cost of a connection.
const FREE_ROWS: usize = 12;
/// A connection with at most so many rows always has time to finish its requests. They are enough for the files of the console.
const MODEST_ROWS: usize = 40;
/// The larger connections of a node that have such time at once. Further ones are closed without it.
pub(crate) const CLOSING_MAX: usize = 32;

/// The rows of one connection.
#[derive(Debug)]
pub(crate) struct StreamTable {
    gateway: Arc<GatewayContext>,
    connection: Arc<ClientConnection>,
    client: IpAddr,
    closing_places: Arc<Semaphore>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    open: usize,
    rows: usize,
    claim: Option<MemoryClaim>,
    is_closing: bool,
    closing_place: Option<OwnedSemaphorePermit>,
}

/// Counts a request as open until it is dropped.
#[derive(Debug)]
pub(crate) struct OpenStream(Arc<StreamTable>);

impl StreamTable {
    pub(crate) fn new(
        gateway: Arc<GatewayContext>,
        connection: Arc<ClientConnection>,
        client: IpAddr,
        closing_places: Arc<Semaphore>,
    ) -> Arc<Self> {
        Arc::new(Self { gateway, connection, client, closing_places, state: Mutex::default() })
    }

    /// Counts a request that has been admitted. Its row is charged when it ends, because its principal is known by then.
    pub(crate) fn open(self: &Arc<Self>) -> OpenStream {
        let mut state = self.state();
        state.open += 1;
        state.rows = state.rows.max(state.open);
        OpenStream(Arc::clone(self))
    }

    /// Counts a request that was refused at once. It may have been in the table together with all earlier ones.
    pub(crate) fn refuse(&self) {
        let mut state = self.state();
        state.rows = (state.rows + 1).min(STREAMS_MAX as usize);
        self.charge(&mut state);
    }

    /// Whether the connection has to end without waiting for its open requests.
    pub(crate) fn ends_at_once(&self) -> bool {
        let state = self.state();
        state.is_closing && state.rows > MODEST_ROWS && state.closing_place.is_none()
    }

    fn charge(&self, state: &mut State) {
        if state.rows <= FREE_ROWS {
            return;
        }
        if !state.is_closing {
            let holder = self.connection.holder(self.client);
            state.claim.take_if(|claim| *claim.holder() != holder);
            let claim = state.claim.get_or_insert_with(|| MemoryClaim::new(&self.gateway, holder));
            state.is_closing = claim.resize(state.rows * ROW_BYTES).is_err();
        }
        if state.is_closing {
            if state.rows > MODEST_ROWS && state.closing_place.is_none() {
                state.closing_place = Arc::clone(&self.closing_places).try_acquire_owned().ok();
            }
            self.connection.give_way();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.open -= 1;
        self.0.charge(&mut state);
    }
}
