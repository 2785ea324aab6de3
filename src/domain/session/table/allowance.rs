//! What the sender of a command may take of the resources that all sessions share.

use super::SessionTable;
use crate::limits::{ClientClass, Demand, Exceeded, FairShare, Limit, SMALL_SESSION_BYTES_MAX};
use crate::session::record::{Session, Usage};

/// An end user can have so much in small sessions that end with their connections, even in a full cluster. Below it, the user
/// can also set wills and deselect.
const EXEMPT_BYTES_MAX: usize = 4 * SMALL_SESSION_BYTES_MAX;

/// What the rules and the state limit allow to the principal of one command.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Allowance {
    pub(crate) class: ClientClass,
    pub(crate) sessions_max: u64,
    pub(crate) bytes_max: u64,
    /// The memory that the topics leave to all sessions.
    pub(crate) room_bytes: u64,
    /// The part of the state limit that is closed to topics.
    pub(crate) reserve_bytes: u64,
    pub(crate) is_opening: bool,
    /// An existing client cannot do without the command.
    pub(crate) is_upkeep: bool,
}

impl Allowance {
    /// Whether a backend or an administrator may have this demand. As end users do, it leaves about an eighth of the room to the
    /// messages for absent devices, and a device that was admitted last can still subscribe. Small holders also get in beyond that,
    /// when topics or wills have taken the rest of the room.
    fn admits_service(self, demand: Demand) -> bool {
        let part = self.room_bytes / 64;
        let open = if self.is_opening { 56 } else { 57 };
        // The sites of a fleet can each have a stored principal, so a backend is small only with a few sessions.
        let (beyond, small) = match self.class {
            ClientClass::Administrator => (1, (part / 8).max(SMALL_SESSION_BYTES_MAX as u64)),
            _ => (2, EXEMPT_BYTES_MAX as u64),
        };
        let most = self.room_bytes.saturating_add(self.reserve_bytes / beyond);
        FairShare::new(open * part, part).admits(self.class, demand)
            || demand.own <= small && demand.total <= most
    }
}

impl SessionTable {
    /// Sets the allowance for the next command. It is no part of the state.
    pub(crate) fn set_allowance(&mut self, allowance: Option<Allowance>) {
        self.allowance = allowance;
    }

    /// Whether the present command is known to come from an end user.
    pub(crate) fn is_sender_end_user(&self) -> bool {
        self.allowance.is_some_and(|it| it.class == ClientClass::EndUser)
    }

    /// Checks a limit of the cluster. Earlier feature levels have no allowance, and no reserve above the limit.
    pub(super) fn check_pool(
        &self,
        limit: Limit,
        value: u64,
        demand: Demand,
    ) -> Result<(), Exceeded> {
        let is_admitted = match self.allowance {
            Some(allowance) => FairShare::above(value).admits(allowance.class, demand),
            None => demand.total <= value,
        };
        if is_admitted { Ok(()) } else { Err(limit.at(value)) }
    }

    /// Checks the number of sessions that the roles of a principal allow, with one more.
    pub(super) fn check_session_count(&self, own: Usage) -> Result<(), Exceeded> {
        let most = self.allowance.map_or(u64::MAX, |it| it.sessions_max);
        Limit::RoleSessions.check_at(own.sessions + 1, most)
    }

    /// Checks the memory that the roles of a principal allow, and its share of the memory of all sessions.
    pub(super) fn check_allowance(
        &self,
        session: &Session,
        growth: usize,
        small_and_transient: bool,
    ) -> Result<(), Exceeded> {
        let Some(allowance) = self.allowance else { return Ok(()) };
        let Allowance { class, bytes_max, room_bytes, is_upkeep, .. } = allowance;
        let own = self.usage_of(session.principal());
        Limit::RoleSessionBytes.check_at(own.bytes + growth, bytes_max)?;
        let grown = |usage: Usage| (usage.bytes + usage.answers_bytes + growth) as u64;
        let demand = Demand { total: grown(self.usage), own: grown(own) };
        let is_needed = small_and_transient || is_upkeep;
        if class != ClientClass::EndUser {
            // The state limit alone decides about what a client needs.
            let is_admitted =
                is_needed || !self.bounds.are_lifted || allowance.admits_service(demand);
            return if is_admitted {
                Ok(())
            } else {
                Err(Limit::SessionBytes.at(room_bytes / 8 * 7))
            };
        }
        if is_needed && own.bytes + growth <= EXEMPT_BYTES_MAX {
            return Ok(());
        }
        // The last eighth of the fixed limit is closed to the lasting sessions of every class.
        let fixed = self.bounds.all.bytes as u64 / 8 * 7;
        let capacity = if self.bounds.are_lifted { room_bytes } else { room_bytes.min(fixed) };
        let pool = FairShare::within(capacity).with_unit(SMALL_SESSION_BYTES_MAX as u64);
        match pool.admits(class, demand) {
            true => Ok(()),
            false if capacity == room_bytes => Err(Limit::SessionBytes.at(capacity)),
            false => Err(Limit::FixedSessions.at(capacity)),
        }
    }
}
