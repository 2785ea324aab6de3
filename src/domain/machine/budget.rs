//! The limit of the state, and the limits of work that are checked before a command is applied.
//!
//! No command computes its own growth. Near the limit it is applied beside a clone of the state, which takes its place again if the
//! command has enlarged the state beyond the limit. So every command is measured by the same count as the state itself.
//!
//! The cluster's own commands are never refused, nor are those with which a client finishes something. They add little, and the
//! cluster could not recover without them.

use super::Machine;
use super::cost::{check_compiling, large_constraint_work};
use crate::command::{AnyUpdate, Command, Listen, Parts, Select, Update, UpdateWith};
use crate::context::{Context, Decision, Effects};
use crate::effect::{Effect, Event, SessionChange};
use crate::id::{SessionId, TopicId};
use crate::limits::{COMMAND_WORK_MAX, SMALL_SESSION_BYTES_MAX, SMALL_TOPIC_BYTES_MAX};
use crate::node::capacity::StateLimit;
use crate::outcome::Rejection;
use crate::session::record::Session;
use crate::session::wills::Will;
use crate::topic::path::TopicPath;

/// The most that a command adds to the state beside a multiple of its length, such as by compiled expressions.
const GROWTH_BYTES_MAX: u64 = 4 << 20;
/// The most that a command adds to the state for each of its bytes.
const GROWTH_PER_BYTE_MAX: u64 = 4;
/// The topics of end users leave one part in so many of the state limit to backends.
const BACKEND_SHARE: u64 = 64;

/// The part of the state that a command may be refused for enlarging.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Claim {
    /// Topics or views. A refusal ends the update stream of this topic, as every refusal of an update through it does.
    Topics { stream_of: Option<TopicId> },
    /// This session.
    Session(SessionId),
    /// This session, by what an existing client cannot do without: it sets its will at each connection, and it deselects.
    Upkeep(SessionId),
    /// Up to a page of sessions, each by as much as a command can add to one.
    Sessions,
}

impl Claim {
    fn of(command: &Command, sender: SessionId) -> Option<Self> {
        match command {
            Command::PublishMessage(message) if message.is_will => None,
            Command::Update(_)
            | Command::UpdateWith(_)
            | Command::SetByPath(_)
            | Command::AddTopic(_)
            | Command::SetTopic(_)
            | Command::SetOrAdd(_)
            | Command::PatchTopic(_)
            | Command::Transact(_)
            | Command::OpenStream(_)
            | Command::AppendEvent(_)
            | Command::EditEvent(_)
            | Command::PrependEvents(_)
            | Command::PublishMessage(_)
            | Command::AddMessageTopic(_)
            | Command::ApplyRemote(_)
            | Command::PutView(_) => Some(Self::Topics { stream_of: stream_of(command) }),
            Command::OpenSession(open) => Some(Self::Session(open.session)),
            Command::Subscribe(subscribe) if subscribe.wanted.is_none() => None,
            Command::SetWill(_)
            | Command::Select(Select { select: false, .. })
            | Command::Listen(Listen { select: false, .. }) => Some(Self::Upkeep(sender)),
            Command::Subscribe(_)
            | Command::Select(_)
            | Command::Listen(_)
            | Command::AcquireLock(_)
            | Command::RegisterHandler(_) => Some(Self::Session(sender)),
            Command::ControlSessions(_) => Some(Self::Sessions),
            // Every command is listed, so that a new one cannot be forgotten.
            Command::Refused(_)
            | Command::OpenTopic(_)
            | Command::RemoveTopics(_)
            | Command::MoveSession(_)
            | Command::DetachSession(_)
            | Command::CloseSession(_)
            | Command::ExpireSessions(_)
            | Command::NodeStarted(_)
            | Command::NodeLost(_)
            | Command::Unlisten(_)
            | Command::BootstrapCluster(_)
            | Command::SetPassword(_)
            | Command::ReplaceHashes(_)
            | Command::SetIssuerKeys(_)
            | Command::RevokeLogins(_)
            | Command::SetConsoleToken(_)
            | Command::SetAnonymous(_)
            | Command::BeginLineage(_)
            | Command::AddMember(_)
            | Command::SetMemberRole(_)
            | Command::ReleaseLock(_)
            | Command::NoteRemovals(_)
            | Command::RemoveByPolicy(_)
            | Command::RemoveSpentTopics(_)
            | Command::PublishWill(_)
            | Command::ChangeSecurity(_)
            | Command::FollowRules(_)
            | Command::Reauthenticate(_)
            | Command::ResumeSession(_)
            | Command::RecordAudit(_)
            | Command::UnregisterHandler(_)
            | Command::RemoveView(_)
            | Command::DeriveTopics(_)
            | Command::PutCollector(_)
            | Command::RemoveCollector(_)
            | Command::PutBranchMapping(_)
            | Command::PutRemote(_)
            | Command::RemoveRemote(_)
            | Command::ReleaseMessage(_)
            | Command::RecordReceipts(_)
            | Command::AdvanceReceipts(_)
            | Command::RecordOverflows(_)
            | Command::RecordBackup(_)
            | Command::QueueMessages(_)
            | Command::SetReconnectTimeout(_)
            | Command::SettleRemainder(_)
            | Command::PutQueue(_)
            | Command::ManageQueue(_)
            | Command::TakeJobs(_)
            | Command::AdvanceQueues(_)
            | Command::SetCapacity(_) => None,
        }
    }
}

pub(super) fn is_upkeep(command: &Command) -> bool {
    matches!(Claim::of(command, SessionId::CLUSTER), Some(Claim::Upkeep(_)))
}

/// The state limit for the topics of end users.
fn for_end_users(limit: StateLimit, context: &Context) -> StateLimit {
    match context.rules.backends_have_state_reserve {
        true => StateLimit { bytes: limit.bytes - limit.bytes / BACKEND_SHARE },
        false => limit,
    }
}

/// The topic through whose update stream a command sets it.
pub(super) fn stream_of(command: &Command) -> Option<TopicId> {
    match command {
        Command::Update(Update { topic, stream, .. })
        | Command::UpdateWith(UpdateWith {
            update: AnyUpdate::ById(Update { topic, stream, .. }),
            ..
        }) => stream.map(|_| *topic),
        _ => None,
    }
}

impl Machine {
    /// Applies a command of `command_bytes`, unless it takes too much work or too much memory.
    #[inline]
    pub(super) fn apply_within_budget(
        &mut self,
        command: Command,
        command_bytes: usize,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        let growth_max = GROWTH_BYTES_MAX + GROWTH_PER_BYTE_MAX * command_bytes as u64;
        let is_near = |limit: StateLimit| {
            self.state_bytes() + growth_max > for_end_users(limit, context).topics_bytes()
        };
        let is_near_limit = context.state_limit.is_some_and(is_near);
        // Most commands are updates, which have neither expressions nor constraints.
        if is_near_limit || !matches!(command, Command::Update(_)) {
            self.note_identities(&command, context);
            let decision = self.check_and_apply(command, is_near_limit, context, effects);
            self.sessions.set_shares(None);
            self.sessions.set_allowance(None);
            return decision;
        }
        command.apply(self.parts(), context, effects)
    }

    #[inline(never)]
    fn check_and_apply(
        &mut self,
        command: Command,
        is_near_limit: bool,
        context: &Context,
        effects: &mut Effects<'_>,
    ) -> Decision {
        check_compiling(&command, context.work())?;
        if context.work().refuses()
            && large_constraint_work(&command, |path| self.value_bytes_at(path)) > COMMAND_WORK_MAX
        {
            return Err(Rejection::TooExpensive);
        }
        let trial = context.state_limit.zip(Claim::of(&command, context.origin.session));
        let trial = trial.filter(|(_, claim)| is_near_limit || *claim == Claim::Sessions);
        let Some((limit, claim)) = trial else {
            return command.apply(self.parts(), context, effects);
        };
        let leaves_reserve =
            matches!(claim, Claim::Topics { .. }) && self.is_end_user(context.origin.session);
        let limit = if leaves_reserve { for_end_users(limit, context) } else { limit };
        let before = self.clone();
        let outcome = command.apply(self.parts(), context, effects)?;
        if self.fits(&before, limit, claim, effects.own()) {
            return Ok(outcome);
        }
        let stream = if let Claim::Topics { stream_of } = claim { stream_of } else { None };
        self.roll_back(before, stream, effects);
        Err(Rejection::StateLimit)
    }

    /// Undoes a refused command, and ends the update stream of the topic `stream`, whose later updates would leave a gap.
    pub(super) fn roll_back(
        &mut self,
        before: Self,
        stream: Option<TopicId>,
        effects: &mut Effects<'_>,
    ) {
        *self = before;
        effects.discard();
        if let Some(topic) = stream {
            self.topics.set_stream(topic, None);
        }
    }

    /// Checks whether the limits on memory would let a session replace its will with this one.
    ///
    /// # Errors
    /// The rejection that the command would get in this state.
    pub fn check_room_for_will(&self, session: SessionId, will: Will) -> Result<(), Rejection> {
        if self.sessions.wills().get(session).is_some_and(|former| *former.will == will) {
            return Ok(());
        }
        let mut trial = self.clone();
        trial.sessions.set_follows_memory(self.configuration.rules().sessions_follow_memory);
        trial.sessions.set_will(session, Some(will))?;
        let fits = |limit| trial.fits(self, limit, Claim::Upkeep(session), &[]);
        self.configuration.state_limit().is_none_or(fits).then_some(()).ok_or(Rejection::StateLimit)
    }

    /// Gives the views the room that the sessions leave to topics and views.
    pub(super) fn note_room_for_views(&mut self, limit: Option<StateLimit>) {
        let sessions_bytes = self.sessions_bytes()
            + self.sessions.queue().bytes()
            + self.keys.bytes()
            + self.queues.bytes();
        self.views.set_room(limit, sessions_bytes, self.topics.bytes());
    }

    /// Estimated memory of the topics, the views, the queued messages, the keys and the jobs, which leave the reserve to the sessions.
    pub(super) fn topics_bytes(&self) -> u64 {
        (self.topics.bytes() + self.views.bytes()) as u64
            + self.sessions.queue().bytes()
            + self.keys.bytes()
            + self.queues.bytes()
    }

    /// Estimated memory of the sessions.
    pub(super) fn sessions_bytes(&self) -> u64 {
        let usage = self.sessions.usage();
        (usage.bytes + usage.answers_bytes) as u64
    }

    fn parts(&mut self) -> Parts<'_> {
        let Self { topics, sessions, configuration, rights, views, queues, clock: _, keys: _ } =
            self;
        Parts { topics, sessions, configuration, rights, views, queues }
    }

    /// The length of the value at a path; zero if there is none.
    #[must_use]
    pub fn value_bytes_at(&self, path: &TopicPath) -> usize {
        self.topics.at(path).and_then(|it| it.value()).map_or(0, |it| it.len())
    }

    /// Whether a command with these events may lead from the state `before` to this one.
    fn fits(&self, before: &Self, limit: StateLimit, claim: Claim, events: &[Event]) -> bool {
        let bytes = self.state_bytes();
        match claim {
            Claim::Topics { .. } => {
                // A price that gets one more digit is not refused because somebody else has filled the cluster.
                let is_small_value = |event: &Event| match &event.effect {
                    Effect::Value { topic, .. } => {
                        self.topic(topic.id).is_some_and(|it| it.bytes() <= SMALL_TOPIC_BYTES_MAX)
                    }
                    _ => false,
                };
                let may_use_reserve = !events.is_empty() && events.iter().all(is_small_value);
                self.topics_bytes() <= before.topics_bytes()
                    || bytes <= if may_use_reserve { limit.bytes } else { limit.topics_bytes() }
            }
            // Such sessions are bounded by the connections of the nodes. An administrator needs one to remove topics.
            Claim::Session(id) if self.session(id).is_some_and(is_small_and_transient) => true,
            Claim::Upkeep(id) if self.session(id).is_some_and(is_small) => true,
            // Sessions have the reserve also if the topics alone are above the limit, as after an upgrade.
            Claim::Session(_) | Claim::Upkeep(_) | Claim::Sessions => {
                let had = before.sessions_bytes().saturating_sub(before.exempt_bytes_ended(events));
                self.sessions_bytes() <= had.max(limit.reserve_bytes()) || bytes <= limit.bytes
            }
        }
    }

    /// The memory of the sessions that these events end and that were admitted without regard to the limit. It is no room for a
    /// session that takes their place.
    fn exempt_bytes_ended(&self, events: &[Event]) -> u64 {
        let ended = events.iter().filter_map(|event| match &event.effect {
            Effect::Session(changed) if matches!(changed.change, SessionChange::Closed(_)) => {
                self.session(changed.session)
            }
            _ => None,
        });
        ended.filter(|it| is_small_and_transient(it)).map(|it| it.usage().bytes as u64).sum()
    }
}

fn is_small_and_transient(session: &Session) -> bool {
    session.reconnect_timeout_ms() == 0 && is_small(session)
}

fn is_small(session: &Session) -> bool {
    session.usage().bytes <= SMALL_SESSION_BYTES_MAX
}
