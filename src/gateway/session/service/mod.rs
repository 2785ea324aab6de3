//! One client's session: it handles requests, answers and changes of the node, whatever the protocol of its
//! connection.
//!
//! [`Session::handle`] takes one event and appends the responses that the client is to be sent. It does
//! not wait and knows no frames and no sockets: a front turns bytes into events and responses into bytes,
//! and runs the tasks that a response asks for.

mod calls;
mod commands;
mod end;
mod event;
mod expense;
mod heartbeat;
mod leases;
mod permission;
mod publish_rate;
mod pulse;
mod reads;
mod response;
mod subscriptions;
mod unanswered_work;

pub use self::end::{Closing, End};
pub use self::event::{RequestedCommand, SessionEvent};
pub use self::publish_rate::PublishRates;
pub use self::pulse::Pulse;
pub use self::response::Response;
pub(super) use self::subscriptions::Events;
pub use crate::session::calls::request_job::{RequestDone, RequestJob};

use std::collections::BTreeMap;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;

use self::leases::Leases;
use self::reads::ReadPermits;
use self::unanswered_work::UnansweredWork;
use crate::context::admission::ConnectionSlot;
use crate::context::{FETCHES_UNSENT_MAX, GatewayContext, READS_MAX};
use crate::diagnosis::activity::Activity;
use crate::diagnosis::refusals::note_refusal;
use crate::session::calls::reminders::Reminders;
use crate::session::local_log::{LocalPart, SessionCommands};
use crate::session::open::ClientAddress;
use crate::session::refusal::{self, SUSPENDED_RETRY_MS};
use crate::session::request::reads::ReadDone;
use quorate_domain::id::{Index, SessionId, TopicId};
use quorate_domain::machine::Machine;
use quorate_domain::node::feature_level::FeatureLevel;
use quorate_domain::security::entitlement::Entitlement;
use quorate_domain::security::rights::Rights;
use quorate_domain::session::handlers::HandlerKind;
use quorate_domain::session::profile::CLIENT_ADDRESS;
use quorate_domain::session::record::Session as Record;
use quorate_protocol::ErrorCode;
use quorate_protocol::delivery::BY_OTHERS;
use quorate_protocol::server_message::Reply;
use quorate_runtime::memory::Holder;
use quorate_runtime::memory::{BufferAccount, Reservation};
use quorate_runtime::rate_limit::{Quota, RateLimiter};

/// Invalid requests and expensive selectors of one session. To reject an invalid selector, path or value
/// costs the node as much as to accept a valid one, and to compile an expression may cost a thousand times
/// more. A session over this rate is not closed: its front reads nothing more until
/// [`Session::held_until`], and the stream's flow control holds the client back.
const INVALID_OR_EXPENSIVE: Quota = Quota { count: 64, per_s: 32 };

/// One session on one connection.
#[derive(Debug)]
pub struct Session {
    context: Arc<GatewayContext>,
    session: SessionId,
    epoch: u32,
    rights: Arc<Rights>,
    /// The registry's count of changes of the rules when the rights were read.
    changes_of_rules: u64,
    /// Topics that it may update by these rights, where they depend on the path.
    permitted: HashSet<TopicId>,
    /// The cluster's feature level when the session last looked.
    feature_level: FeatureLevel,
    principal: Arc<str>,
    address: Arc<str>,
    client_id: Option<Arc<str>>,
    client: Arc<ClientAddress>,
    /// For the cluster's log.
    commands: SessionCommands,
    /// `None` if the node has no local log, or the client cannot use one.
    local: Option<Box<LocalPart>>,
    rate_limiter: RateLimiter,
    /// Its front counts messages towards the publish rate as it reads them.
    are_messages_counted: bool,
    /// The end of the wait after a write over the rate of the principal.
    limited_until: Option<Instant>,
    /// Index of the newest command that has been answered.
    answered: Index,
    reads: ReadPermits,
    /// The reason that the client was given for refusing its commands.
    suspended: Option<ErrorCode>,
    entitlement: Entitlement,
    slot: ConnectionSlot,
    buffers: BufferAccount,
    unanswered_work: UnansweredWork,
    /// The memory of large commands until their answers, by their marked request numbers.
    large_commands: BTreeMap<u64, Reservation>,
    events: Events,
    is_watched: bool,
    /// `None` unless it handles missing topics.
    reminders: Option<Box<Reminders>>,
    /// `None` until it takes jobs.
    leases: Option<Box<Leases>>,
}

/// The parts of a session that belong to one connection.
#[derive(Debug)]
pub(super) struct Attached {
    pub(super) client: Arc<ClientAddress>,
    pub(super) commands: SessionCommands,
    pub(super) local: Option<Box<LocalPart>>,
    /// Sends the answers of reads to the session's inbox.
    pub(super) done: mpsc::Sender<Box<ReadDone>>,
    pub(super) events: Events,
    pub(super) slot: ConnectionSlot,
}

impl Session {
    /// `record` is the session in the state `view`.
    pub(super) fn new(
        context: &Arc<GatewayContext>,
        view: &Machine,
        record: &Record,
        attached: Attached,
    ) -> Self {
        let Attached { client, commands, local, done, events, slot } = attached;
        let rights = context.credentials.rights.of(view, record);
        let principal: Arc<str> = record.principal().into();
        let entitlement = rights.entitlement(view.configuration().security().store(), &principal);
        for commands in local.iter().map(|it| &it.commands).chain([&commands]) {
            commands.proposer.set_class(entitlement.class);
        }
        let registry = Arc::downgrade(&context.registry);
        let session = record.id();
        let epoch = record.epoch();
        let buffers =
            context.buffers.account(Arc::clone(&principal), entitlement.class, move || {
                if let Some(registry) = registry.upgrade() {
                    registry.disconnect(session, epoch);
                }
            });
        let rate = publish_rate::rate_of(context, entitlement);
        let limited_until = rate.and_then(|rate| {
            context.permits.publish_rates.waits_until(&principal, rate, context.clock.now())
        });
        Self {
            context: Arc::clone(context),
            session,
            epoch,
            rights,
            changes_of_rules: 0,
            permitted: HashSet::default(),
            feature_level: FeatureLevel::SERVED,
            principal,
            entitlement,
            slot,
            buffers,
            unanswered_work: UnansweredWork::default(),
            large_commands: BTreeMap::new(),
            address: record.properties().get(CLIENT_ADDRESS).unwrap_or("").into(),
            client_id: record.client().map(Arc::from),
            client,
            commands,
            local,
            rate_limiter: RateLimiter::default(),
            are_messages_counted: false,
            limited_until,
            answered: Index::default(),
            reads: ReadPermits {
                all: Arc::new(Semaphore::new(READS_MAX)),
                requests: Arc::new(Semaphore::new(READS_MAX)),
                fetches: Arc::new(Semaphore::new(FETCHES_UNSENT_MAX)),
                done,
            },
            suspended: None,
            is_watched: false,
            reminders: None,
            leases: None,
            events,
        }
    }

    #[must_use]
    pub fn id(&self) -> SessionId {
        self.session
    }

    #[must_use]
    pub fn principal(&self) -> &Arc<str> {
        &self.principal
    }

    /// The account for its large messages.
    #[must_use]
    pub fn buffers(&self) -> &BufferAccount {
        &self.buffers
    }

    /// The counters of its connection.
    #[must_use]
    #[inline]
    pub fn activity(&self) -> &Activity {
        &self.events.subscriber.outbox().activity
    }

    /// Continues what an earlier connection began. To be called once, before the first event.
    pub fn begin(&mut self, out: &mut Vec<Response>) {
        if let Some(cursor) = self.events.subscriber.begins_with() {
            self.start_events(cursor, out);
        }
        if let Some(cursor) = self.local.as_ref().and_then(|local| local.subscriber.begins_with()) {
            self.start_local_events(cursor, out);
        }
        // Others may have changed it before it was registered here.
        self.read_record(out);
        self.node_changed(out);
        self.review_duties(true);
    }

    /// Deals with one event; `now` is the time of the rate limits.
    ///
    /// # Errors
    /// [`End`]: the session leaves this connection. To be passed to [`end`](Self::end).
    pub fn handle(
        &mut self,
        event: SessionEvent,
        now: Instant,
        out: &mut Vec<Response>,
    ) -> Result<(), End> {
        self.note_activity(&event);
        let uses_rights = matches!(event, SessionEvent::Request { .. } | SessionEvent::Read { .. });
        if uses_rights && self.changes_of_rules != self.context.registry.changes_of_rules() {
            self.submit(out);
            self.read_record(out);
        }
        match event {
            SessionEvent::Request { request, command } => {
                self.activity().commands.add(1);
                self.take_request(request, command, now, out)?;
                self.count_bytes(request);
            }
            SessionEvent::Read { correlation, read } => {
                self.submit(out);
                self.take_read(correlation, read, now, out);
            }
            SessionEvent::AnswersReceived { below } => {
                let (number, log) = self.number_of(below);
                self.commands_for(log).requests.answered(number);
            }
            SessionEvent::Goodbye => {
                self.submit(out);
                return Err(End::Goodbye);
            }
            SessionEvent::Applied(batch) => {
                for answered in &batch {
                    self.take_answer(answered, out)?;
                    if answered.outcome.is_rejected() {
                        self.note_denial(out.last());
                    }
                }
                self.review_duties(false);
            }
            SessionEvent::ReadDone(done) => {
                self.take_read_reply(done.correlation, done.reply, now, out);
            }
            SessionEvent::RequestsDone(batch) => {
                for done in batch {
                    self.take_read_reply(done.correlation, done.reply, now, out);
                }
            }
            SessionEvent::Called => self.take_calls(out),
            SessionEvent::CallAnswered { call, answer } => self.take_call_answer(call, answer),
            SessionEvent::NodeChanged => self.node_changed(out),
            SessionEvent::RecordChanged => {
                // They were checked against the former roles, and are void if those have changed.
                self.submit(out);
                self.read_record(out);
            }
            SessionEvent::Heartbeat => {
                self.review_duties(true);
                self.beat(out);
            }
            SessionEvent::Ended(ending) => return Err(End::Ended(ending)),
        }
        Ok(())
    }

    /// Its client has a handler or a lock, so its front has to keep track of its [`Pulse`].
    #[must_use]
    pub fn is_watched(&self) -> bool {
        self.is_watched
    }

    /// Follows the session's handlers and locks. `is_thorough`: also look for changes of other sessions' handlers.
    fn review_duties(&mut self, is_thorough: bool) {
        let view = self.context.replication.shared_view();
        self.is_watched = view.sessions().may_be_awaited(self.session);
        let may_handle =
            self.is_watched && view.sessions().handlers().has(HandlerKind::MissingTopics);
        if may_handle || self.reminders.is_some() {
            Reminders::review(&mut self.reminders, &self.context, &view, self.session, is_thorough);
        }
    }

    /// Counts the size of a request that has just become a command.
    fn count_bytes(&mut self, request: u64) {
        let (number, log) = self.number_of(request);
        let newest = self.commands_for(log).batch.last().filter(|it| it.request == number);
        let bytes = newest.map_or(0, |it| it.bytes.len());
        self.activity().command_bytes.add(bytes as u64);
    }

    /// Others may wait for its client.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        self.context.replication.shared_view().sessions().is_awaited(self.session)
    }

    /// Between two heartbeats of an active session.
    #[must_use]
    pub fn heartbeat(&self) -> Duration {
        self.events.heartbeats.interval()
    }

    /// When requests may be read again, for a session that sent too many invalid or expensive ones, or whose
    /// principal is over its publish rate; `None` if they may be read now.
    #[must_use]
    pub fn held_until(&self, now: Instant) -> Option<Instant> {
        let limited_until = self.limited_until.filter(|until| *until > now);
        self.rate_limiter
            .waits_until(INVALID_OR_EXPENSIVE, now)
            .max(limited_until)
            .max(self.unanswered_work.held_until(now))
    }

    /// Answers are still to come, and can come.
    #[must_use]
    pub fn awaits_answers(&self) -> bool {
        let waits_locally =
            self.local.as_ref().is_some_and(|local| local.commands.proposer.is_waiting());
        let waits = self.reads.all.available_permits() < READS_MAX
            || self.reads.requests.available_permits() < READS_MAX
            || self.commands.proposer.is_waiting()
            || waits_locally;
        let can_come = matches!(self.suspended, None | Some(ErrorCode::Draining));
        waits && can_come && self.context.replication.reaches_quorum()
    }

    /// Keeps a denial for operators. Other refusals may quote values, which an operator need not be allowed to read.
    fn note_denial(&self, response: Option<&Response>) {
        if let Some(Response::Reply { reply, .. }) = response
            && let Reply::Refused { code, text } = &**reply
            && *code == ErrorCode::PermissionDenied.number()
        {
            note_refusal(&self.context, self.session, None, text);
        }
    }

    /// Takes on what others may have changed: the roles, the delivery and the selections that the session has
    /// in the newest state.
    fn read_record(&mut self, out: &mut Vec<Response>) {
        self.changes_of_rules = self.context.registry.changes_of_rules();
        let view = self.context.replication.shared_view();
        let Some(record) = view.session(self.session) else { return };
        self.rights = self.context.credentials.rights.of(&view, record);
        self.permitted.clear();
        if *self.principal != *record.principal() {
            self.principal = record.principal().into();
            match self.context.take_slot(record.principal(), record.roles(), self.slot.kind, false)
            {
                Ok(slot) => self.slot = slot,
                // Another connection has taken the room since the login was checked.
                Err(_) => self.context.registry.disconnect(self.session, self.epoch),
            }
        }
        self.entitlement =
            self.rights.entitlement(view.configuration().security().store(), &self.principal);
        let class = self.entitlement.class;
        self.buffers.set_holder(Holder { class, principal: Arc::clone(&self.principal) });
        self.slot.ends_through(&self.buffers);
        self.commands.proposer.set_class(class);
        self.commands.proposer.set_principal(record.principal());
        self.commands.proposer.set_role_version(view.authority(record));
        self.events.subscriber.set_delivery(record.profile().delivery());
        if let Some(local) = &self.local {
            local.commands.proposer.set_class(class);
            local.commands.proposer.set_principal(record.principal());
            local.commands.proposer.set_role_version(view.authority(record));
            local.subscriber.set_delivery(record.profile().delivery());
        }
        if self.events.past.is_some() {
            // The past begins with the client's own first selection, which changes by others wait for.
            return;
        }
        let count = view.changes_by_others(record);
        let is_counted = std::mem::replace(&mut self.events.selected_by_others, count) != count;
        // Its event source waits for any change of access, and older feature levels do not count all of them.
        if is_counted || self.events.have_begun && !self.events.subscriber.follows_access(&view) {
            let applied = Index::new(view.applied(), 0);
            drop(view);
            self.follow(BY_OTHERS + u64::from(count), applied, out);
        }
    }

    /// Informs the client when commands begin to be refused here, or are taken again.
    fn node_changed(&mut self, out: &mut Vec<Response>) {
        let replication = &self.context.replication;
        let quorate = replication.quorum().borrow().is_quorate();
        let is_leaving = self.context.registry.is_leaving(self.session);
        let suspended = refusal::suspended(*replication.state().borrow(), quorate, is_leaving);
        if suspended == self.suspended {
            return;
        }
        self.suspended = suspended;
        out.push(match suspended {
            // Other nodes serve the client at once.
            Some(code @ ErrorCode::Draining) => Response::Suspended { code, retry_ms: 0 },
            Some(code) => Response::Suspended { code, retry_ms: SUSPENDED_RETRY_MS },
            None => Response::Resumed,
        });
    }
}
