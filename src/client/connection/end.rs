//! How a connection ends, for the driver that decides what follows.

use super::attempts::Accepted;
use crate::error::SessionEnded;
use quorate_protocol::ErrorCode;

/// Why a connection ended.
#[derive(Debug)]
pub(crate) enum End {
    /// It broke, or its node is silent, stopping, or no longer serves the session.
    Lost,
    /// The node broke the protocol.
    Broken(ErrorCode),
    /// Another node has taken the session over already.
    Switched(Box<Accepted>),
    /// The session is over.
    Over(SessionEnded),
}
