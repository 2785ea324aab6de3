//! The handlers that sessions register, each counted as its session's.

use super::SessionTable;
use crate::id::SessionId;
use crate::limits;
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
        if self.handlers.len() >= limits::ALL_HANDLERS_MAX
            || self.handlers.of_session(id).count() >= limits::HANDLERS_MAX
            || handler.properties.len() > limits::PROPERTIES_MAX
            || keys > limits::PROPERTY_BYTES_MAX
            || !self.may_grow(session, bytes)
        {
            return Err(Rejection::TooMany);
        }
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
