//! Shares the connections of a node, and the memory that they take, among its principals.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};

use super::GatewayContext;
use super::file_plan::FilePlan;
use super::shedding::{self, Borrowers};
use crate::session::refusal::OpenRefused;
use quorate_domain::limits::{ClientClass, Demand, Exceeded, FairShare, Limit};
use quorate_domain::machine::Machine;
use quorate_domain::security::entitlement::Entitlement;
use quorate_domain::security::identity::Identity;
use quorate_protocol::ErrorCode;
use quorate_runtime::config::settings::LimitSettings;
use quorate_runtime::memory::{BufferAccount, Holder, MemoryPlan};
use quorate_runtime::telemetry::metrics;

/// The estimated memory of a connection with the native protocol, and of any other connection.
const NATIVE_BYTES: u64 = 48 * 1024;
const OTHER_BYTES: u64 = 24 * 1024;
/// An HTTP/2 connection with the table for a few parallel requests.
const HTTP2_BYTES: u64 = 48 * 1024;
const POOLED_BYTES: u64 = 40 * 1024;
/// An end user's native connection also counts its narrow receive window and the beginning of a message that waits.
const BUSY_NATIVE_BYTES: u64 = 80 * 1024;
/// The reserve lies above the memory for connections, so that a fleet with one principal can use all of that memory.
const RESERVE_BYTES: u64 = 24 * 1024 * 1024;

/// A browser opens several connections for its requests, so an identity may exceed the limit of its role by so many of them.
const SPARE_HTTP_CONNECTIONS: u64 = 16;

/// How far the state may grow into the memory of connections before any is closed. The sessions in the reserve are state too.
const TOLERATED_BYTES: u64 = RESERVE_BYTES / 6;

/// What a connection is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionKind {
    NativeSession,
    /// A native session over WebSocket.
    NativeTcpSession,
    /// An MQTT or JSON session over TCP.
    OtherSession,
    /// An MQTT session over QUIC.
    OtherQuicSession,
    /// An HTTP connection.
    Requests,
    /// The same over HTTP/2.
    ParallelRequests,
    /// A session on an HTTP connection.
    EventStream,
    /// A session that carries out HTTP requests. Only its memory counts here.
    PooledSession,
}

/// The connections of one node whose principals are known.
#[derive(Debug)]
pub(crate) struct Admission {
    connections_max: u64,
    plan: MemoryPlan,
    files: FilePlan,
    /// The memory that is set aside for [addresses](super::set_aside).
    pub(super) aside_bytes: AtomicU64,
    journal_bytes: u64,
    /// The same as in `counts`, for readers that take no lock.
    bytes: AtomicU64,
    is_replica: AtomicBool,
    counts: Mutex<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    all: Count,
    admitted: u64,
    borrowers: Borrowers<(ConnectionKind, BufferAccount)>,
    by_principal: HashMap<Arc<str>, (Count, Arc<AtomicUsize>)>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Count {
    connections: u64,
    sessions: u64,
    files: u64,
    bytes: u64,
    /// The part of the bytes that belongs to backends and administrators.
    trusted_bytes: u64,
}

/// Counts one connection until it is dropped.
#[derive(Debug)]
pub struct ConnectionSlot {
    admission: Arc<Admission>,
    principal: Arc<str>,
    number: u64,
    /// The connections of the principal when this one was admitted, including it.
    own_connections: u64,
    pub(crate) kind: ConnectionKind,
    class: ClientClass,
    /// The estimated work of the principal's unanswered commands on this node.
    pub(crate) work: Arc<AtomicUsize>,
}

/// Files that the node's own requests borrow from those for clients, until it is dropped.
#[derive(Debug)]
pub struct FileLoan {
    admission: Arc<Admission>,
    files: u64,
}

impl FileLoan {
    #[must_use]
    pub fn new(context: &GatewayContext) -> Self {
        Self { admission: Arc::clone(&context.admission), files: 0 }
    }

    /// Returns how many of the wanted files it has now, which include the used ones. It takes none of the last eighth of the
    /// clients' files.
    pub fn resize(&mut self, used: usize, wanted: usize) -> usize {
        let mut counts = self.admission.lock();
        let others = counts.all.files - self.files;
        let free = (self.admission.files.open() / 8 * 7).saturating_sub(others);
        self.files = free.min(wanted as u64).max(used as u64);
        counts.all.files = others + self.files;
        self.files as usize
    }
}

impl Drop for FileLoan {
    fn drop(&mut self) {
        self.resize(0, 0);
    }
}

impl ConnectionKind {
    fn bytes(self, class: ClientClass) -> u64 {
        match self {
            Self::NativeSession | Self::NativeTcpSession => match class {
                ClientClass::EndUser => BUSY_NATIVE_BYTES,
                _ => NATIVE_BYTES,
            },
            Self::ParallelRequests => HTTP2_BYTES,
            Self::PooledSession => POOLED_BYTES,
            _ => OTHER_BYTES,
        }
    }

    fn is_connection(self) -> bool {
        !matches!(self, Self::EventStream | Self::PooledSession)
    }

    fn is_session(self) -> bool {
        !matches!(self, Self::Requests | Self::ParallelRequests | Self::PooledSession)
    }

    fn is_file(self) -> bool {
        self.is_connection() && !matches!(self, Self::NativeSession | Self::OtherQuicSession)
    }
}

impl Count {
    fn changed(
        self,
        kind: ConnectionKind,
        class: ClientClass,
        change: fn(u64, u64) -> u64,
    ) -> Self {
        Self {
            connections: change(self.connections, kind.is_connection().into()),
            sessions: change(self.sessions, kind.is_session().into()),
            files: change(self.files, kind.is_file().into()),
            bytes: change(self.bytes, kind.bytes(class)),
            trusted_bytes: match class {
                ClientClass::EndUser => self.trusted_bytes,
                _ => change(self.trusted_bytes, kind.bytes(class)),
            },
        }
    }
}

fn memory_pool(capacity: u64) -> FairShare {
    FairShare::new(capacity, RESERVE_BYTES)
        .with_unit(BUSY_NATIVE_BYTES.max(HTTP2_BYTES + POOLED_BYTES))
}

impl Admission {
    pub(super) fn new(limits: &LimitSettings, plan: MemoryPlan, files: FilePlan) -> Arc<Self> {
        Arc::new(Self {
            connections_max: limits.connections.into(),
            journal_bytes: limits.journal_bytes,
            plan,
            files,
            aside_bytes: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            is_replica: AtomicBool::new(false),
            counts: Mutex::default(),
        })
    }

    /// The estimated memory of all connections.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    fn used_by(&self, principal: &str) -> u64 {
        self.lock().by_principal.get(principal).map_or(0, |it| it.0.bytes)
    }

    pub(super) fn aside_bytes(&self) -> u64 {
        self.aside_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn set_replica(&self, is_replica: bool) {
        self.is_replica.store(is_replica, Ordering::Relaxed);
    }

    fn take(
        self: &Arc<Self>,
        principal: &str,
        entitlement: Entitlement,
        kind: ConnectionKind,
        replaces: bool,
        state_bytes: u64,
    ) -> Result<ConnectionSlot, Exceeded> {
        let mut counts = self.lock();
        let own = counts.by_principal.get(principal).map(|it| it.0).unwrap_or_default();
        let [all, own] =
            [counts.all, own].map(|it| it.changed(kind, entitlement.class, u64::saturating_add));
        if !replaces {
            self.check(entitlement, kind, all, own, state_bytes)?;
        }
        counts.all = all;
        counts.admitted += 1;
        let number = counts.admitted;
        self.bytes.store(all.bytes, Ordering::Relaxed);
        let entry = counts.by_principal.entry(principal.into());
        let principal = Arc::clone(entry.key());
        let (count, work) = entry.or_default();
        *count = own;
        Ok(ConnectionSlot {
            admission: Arc::clone(self),
            principal,
            number,
            own_connections: own.connections,
            kind,
            class: entitlement.class,
            work: Arc::clone(work),
        })
    }

    fn check(
        &self,
        Entitlement { class, limits }: Entitlement,
        kind: ConnectionKind,
        all: Count,
        own: Count,
        state_bytes: u64,
    ) -> Result<(), Exceeded> {
        if kind.is_session() {
            Limit::RoleConnections
                .check_at(own.sessions as usize, limits.connections.unwrap_or(u64::MAX))?;
        }
        let fits = |total, own| {
            FairShare::above(self.connections_max).admits(class, Demand { total, own })
        };
        if kind.is_connection() && !fits(all.connections, own.connections)
            || kind.is_session() && !fits(all.sessions, own.sessions)
        {
            return Err(Limit::Connections.at(self.connections_max));
        }
        if kind.is_file()
            && !self.files.pool().admits(class, Demand { total: all.files, own: own.files })
        {
            return Err(Limit::OpenFiles.at(self.files.open()));
        }
        let demand = Demand { total: all.bytes, own: own.bytes };
        self.check_memory(class, demand, state_bytes)
            .map_err(|capacity| Limit::ConnectionMemory.at(capacity / kind.bytes(class)))
    }

    pub(super) fn capacity(&self, class: ClientClass, state_bytes: u64) -> u64 {
        let state_bytes = self.plan.with_headroom(state_bytes);
        let planned = match class {
            ClientClass::EndUser => {
                self.plan.end_user_connection_bytes(state_bytes, self.journal_bytes)
            }
            _ => self.plan.connection_bytes(state_bytes),
        };
        planned.saturating_sub(self.aside_bytes())
    }

    /// The error is the memory for the connections of the class.
    fn check_memory(
        &self,
        class: ClientClass,
        demand: Demand,
        state_bytes: u64,
    ) -> Result<(), u64> {
        // A replica cannot lower the state limit, so it lends none of the state's memory.
        let kept_bytes =
            if self.is_replica.load(Ordering::Relaxed) { self.plan.state_bytes } else { 0 };
        let capacity = self.capacity(class, state_bytes.max(kept_bytes));
        if memory_pool(capacity).admits(class, demand) { Ok(()) } else { Err(capacity) }
    }

    /// Changes the size of a [`MemoryClaim`](super::memory_claim::MemoryClaim). Only growth can fail.
    pub(super) fn resize(
        &self,
        holder: &Holder,
        before: u64,
        after: u64,
        state_bytes: u64,
    ) -> Result<(), Exceeded> {
        let mut counts = self.lock();
        let own = counts.by_principal.get(&holder.principal).map_or(0, |it| it.0.bytes);
        let [total, own] = [counts.all.bytes, own].map(|it| it - before + after);
        if after > before {
            self.check_memory(holder.class, Demand { total, own }, state_bytes)
                .map_err(|capacity| Limit::HttpBytes.at(capacity))?;
        }
        counts.all.bytes = total;
        if holder.class != ClientClass::EndUser {
            counts.all.trusted_bytes = (counts.all.trusted_bytes + after).saturating_sub(before);
        }
        self.bytes.store(total, Ordering::Relaxed);
        match own {
            0 => drop(counts.by_principal.remove(&holder.principal)),
            _ => {
                counts.by_principal.entry(Arc::clone(&holder.principal)).or_default().0.bytes = own
            }
        }
        Ok(())
    }

    /// Disconnects the large end users that no longer fit beside the state. Returns how much of the memory that is planned for
    /// the state belongs to connections that stay.
    pub(super) fn review(&self, state_bytes: u64) -> u64 {
        let capacity = self.capacity(ClientClass::EndUser, state_bytes);
        let beside_full_state = |class| self.capacity(class, self.plan.state_bytes);
        let counts = self.lock();
        if counts.all.bytes <= capacity.min(beside_full_state(ClientClass::EndUser)) {
            return 0;
        }
        let tolerated = memory_pool(capacity.saturating_add(TOLERATED_BYTES));
        let bytes_of =
            |principal: &str| counts.by_principal.get(principal).map_or(0, |it| it.0.bytes);
        let review = shedding::review(&counts.borrowers, tolerated, bytes_of);
        let staying_bytes = counts.all.trusted_bytes + review.protected_bytes;
        drop(counts);
        for (kind, account) in review.closed {
            account.disconnect(
                Limit::ConnectionMemory.at(capacity / kind.bytes(ClientClass::EndUser)),
            );
        }
        let [of_end_users, of_all] = [ClientClass::EndUser, ClientClass::Backend]
            .map(|class| memory_pool(beside_full_state(class)));
        (review.protected_bytes.saturating_sub(of_end_users.end_user_capacity()))
            .max(staying_bytes.saturating_sub(of_all.capacity()))
    }

    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock()
    }
}

impl ConnectionSlot {
    /// Records how a connection without a session is ended if it has to give way.
    pub fn ends_by(&self, context: &GatewayContext, end: impl Fn() + Send + Sync + 'static) {
        self.ends_through(&context.buffers.account(Arc::clone(&self.principal), self.class, end));
    }

    /// Records how the connection is ended if it has to give way, which only an end user's connection does.
    pub(crate) fn ends_through(&self, account: &BufferAccount) {
        let is_end_user = account.holder().class == ClientClass::EndUser;
        let borrowers = &mut self.admission.lock().borrowers;
        if is_end_user {
            borrowers
                .insert(self.number, (Arc::clone(&self.principal), (self.kind, account.clone())));
        } else {
            borrowers.remove(&self.number);
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut counts = self.admission.lock();
        counts.borrowers.remove(&self.number);
        counts.all = counts.all.changed(self.kind, self.class, u64::saturating_sub);
        self.admission.bytes.store(counts.all.bytes, Ordering::Relaxed);
        if let Some((own, _)) = counts.by_principal.get_mut(&self.principal) {
            *own = own.changed(self.kind, self.class, u64::saturating_sub);
            if own.bytes == 0 {
                counts.by_principal.remove(&self.principal);
            }
        }
    }
}

impl GatewayContext {
    /// What the rules let a principal with these roles take.
    #[must_use]
    pub fn entitlement(&self, principal: &str, roles: &[String]) -> Entitlement {
        self.entitlement_in(&self.replication.shared_view(), principal, roles)
    }

    pub(crate) fn entitlement_in(
        &self,
        view: &Machine,
        principal: &str,
        roles: &[String],
    ) -> Entitlement {
        let rights = self.credentials.rights.of_identity(view, Identity::named(principal, roles));
        rights.entitlement(view.configuration().security().store(), principal)
    }

    /// The recorded size of the state can be a second old. Clients that were admitted by it alone would be disconnected again.
    pub(super) fn present_state_bytes(&self) -> u64 {
        self.reader_budget().state_bytes().max(self.replication.shared_view().state_bytes())
    }

    pub(crate) fn try_slot(
        &self,
        principal: &str,
        entitlement: Entitlement,
        kind: ConnectionKind,
        replaces: bool,
    ) -> Result<ConnectionSlot, Exceeded> {
        self.admission.take(principal, entitlement, kind, replaces, self.present_state_bytes())
    }

    /// Counts a connection. One that `replaces` another connection to this node is always admitted.
    ///
    /// # Errors
    /// [`OpenRefused`], which names the limit.
    pub fn take_slot(
        &self,
        principal: &str,
        roles: &[String],
        kind: ConnectionKind,
        replaces: bool,
    ) -> Result<ConnectionSlot, OpenRefused> {
        self.try_slot(principal, self.entitlement(principal, roles), kind, replaces)
            .map_err(|exceeded| refusal(principal, exceeded))
    }

    /// Counts an HTTP connection. The limit of a role does not apply if a proxy `is_shared` by many clients, because the connection
    /// outlasts the request of its first one.
    ///
    /// # Errors
    /// [`OpenRefused`], which names the limit.
    pub fn take_http_slot(
        &self,
        principal: &str,
        roles: &[String],
        kind: ConnectionKind,
        is_shared: bool,
    ) -> Result<ConnectionSlot, OpenRefused> {
        let entitlement = self.entitlement(principal, roles);
        let most = entitlement.limits.connections.filter(|_| !is_shared).unwrap_or(u64::MAX);
        let within_role = |slot: ConnectionSlot| {
            let most = most.saturating_add(SPARE_HTTP_CONNECTIONS);
            Limit::RoleConnections.check_at(slot.own_connections as usize, most).map(|()| slot)
        };
        self.try_slot(principal, entitlement, kind, false)
            .and_then(within_role)
            .map_err(|exceeded| refusal(principal, exceeded))
    }

    /// The estimated memory of a principal's connections to this node.
    pub(crate) fn connection_bytes_of(&self, principal: &str) -> u64 {
        self.admission.used_by(principal)
    }
}

fn refusal(principal: &str, exceeded: Exceeded) -> OpenRefused {
    metrics::limit_exceeded(exceeded.limit);
    OpenRefused::new(ErrorCode::TooManySessions, format!("for {principal:?}, {exceeded}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::limits::GatewayLimits;
    use crate::permits::tests::after_a_crowd;

    #[test]
    fn http_bytes_are_shared() {
        const STEP: u64 = 64 * 1024;
        let limits =
            LimitSettings { memory_bytes: Some(512 << 20), ..GatewayLimits::default().configured };
        let admission = Admission::new(&limits, MemoryPlan::of(&limits), FilePlan::UNLIMITED);
        let (first, others) = after_a_crowd(|holder| admission.resize(holder, 0, STEP, 0).ok());
        assert_eq!((first as u64 * STEP, others), (248 << 20, [true; 3]));
        let largest = Holder { class: ClientClass::EndUser, principal: "0".into() };
        admission.resize(&largest, 248 << 20, 0, 0).unwrap();
        assert!(
            admission.bytes() < RESERVE_BYTES && !admission.lock().by_principal.contains_key("0")
        );
    }

    #[test]
    fn a_fleet_of_a_stored_principal_leaves_the_state_room_to_grow() {
        let limits =
            LimitSettings { memory_bytes: Some(512 << 20), ..GatewayLimits::default().configured };
        let plan = MemoryPlan::of(&limits);
        let admission = Admission::new(&limits, plan, FilePlan::UNLIMITED);
        let fleet = Holder { class: ClientClass::Backend, principal: "fleet".into() };
        assert_eq!(admission.review(80 << 20), 0);
        while admission.resize(&fleet, 0, 1 << 20, 80 << 20).is_ok() {}
        assert_eq!((plan.state_bytes - admission.review(80 << 20)) >> 20, 132);
    }

    #[test]
    fn the_responses_for_one_address_do_not_lower_the_state_limit() {
        let limits =
            LimitSettings { memory_bytes: Some(2 << 30), ..GatewayLimits::default().configured };
        let admission = Admission::new(&limits, MemoryPlan::of(&limits), FilePlan::UNLIMITED);
        let address = Holder { class: ClientClass::EndUser, principal: "address".into() };
        admission.resize(&address, 0, 1_700 << 20, 0).unwrap();
        assert_eq!(admission.review(0), 0);
    }
}
