//! The handlers that sessions register, each counted as its session's.

use super::SessionTable;
use crate::id::SessionId;
use crate::limits;
use crate::limits::Demand;
use crate::limits::Limit;
use crate::outcome::Rejection;
use crate::session::handlers::{Handler, HandlerKind, HandlerTable, handler_bytes};

impl SessionTable {
    #[must_use]
    pub fn handlers(&self) -> &HandlerTable {
        &self.handlers
    }

    /// Registers a handler of a session; it has none of this kind at this path.
    pub(crate) fn register_handler(
        &mut self,
        id: SessionId,
        kind: HandlerKind,
        path: &str,
        handler: Handler,
    ) -> Result<(), Rejection> {
        let session = self.get(id).ok_or(Rejection::NoSuchSession)?;
        if self.handlers.get(kind, path, id).is_some() {
            return Err(Rejection::HandlerExists);
        }
        let keys = handler.properties.iter().map(String::len).sum::<usize>();
        let bytes = handler_bytes(path, &handler);
        let own = self.handlers.of_session(id).count() + 1;
        Limit::Handlers.check(own)?;
        Limit::Properties.check(handler.properties.len())?;
        Limit::PropertyBytes.check(keys)?;
        // Handlers are not counted by principal, so its other sessions are taken to have as many.
        let own = own * self.usage_of(session.principal()).sessions;
        let demand = Demand { total: self.handlers.len() as u64 + 1, own: own as u64 };
        self.check_pool(Limit::ClusterHandlers, limits::ALL_HANDLERS_MAX as u64, demand)?;
        self.check_growth(session, bytes)?;
        self.change(id, |session| session.handler_bytes += bytes);
        self.handlers.add((kind, path.into()), id, handler);
        Ok(())
    }

    /// Removes a handler of a session; false if it has none there.
    pub(crate) fn unregister_handler(
        &mut self,
        id: SessionId,
        kind: HandlerKind,
        path: &str,
    ) -> bool {
        let Some(handler) = self.handlers.remove(&(kind, path.into()), id) else { return false };
        let bytes = handler_bytes(path, &handler);
        self.change(id, |session| session.handler_bytes -= bytes);
        true
    }

    /// Adds a handler of a snapshot; false if it cannot be.
    pub(crate) fn restore_handler(
        &mut self,
        id: SessionId,
        kind: HandlerKind,
        path: &str,
        handler: Handler,
    ) -> bool {
        if self.get(id).is_none() || self.handlers.get(kind, path, id).is_some() {
            return false;
        }
        let bytes = handler_bytes(path, &handler);
        self.change(id, |session| session.handler_bytes += bytes);
        self.handlers.add((kind, path.into()), id, handler)
    }
}
