//! Deals the values that a command has published to the members of shared subscriptions. The choice is part of the event, so
//! that every node knows it, also one that reads the log again for a session that has moved.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::configuration::Configuration;
use crate::context::Context;
use crate::effect::{Effect, Event};
use crate::id::{Index, Position};
use crate::limits::COMMAND_WORK_MAX;
use crate::security::identity::Identity;
use crate::security::permission::{PathPermission, PathPermissions};
use crate::security::rights::{KnownRights, Rights, RoleRights};
use crate::session::filter::FilteredSession;
use crate::session::messaging::shares::{Group, Member, Readiness, Selecting};
use crate::session::profile::Profile;
use crate::session::record::Session;
use crate::session::table::SessionTable;
use crate::topic::path::TopicPath;
use crate::trees::BranchMapping;
use crate::work::Work;

/// Work of looking at a member for the first time.
const SEAT_WORK: usize = 1_000;
/// Further work for each path that templates give to it.
const BOUND_PATH_WORK: usize = 300;
/// Work of looking at a member for a further value.
const KNOWN_SEAT_WORK: usize = 40;
/// After so much of that work, the values of a command go to the same members as the value before them, if they can.
const CHOOSING_WORK_MAX: usize = COMMAND_WORK_MAX / 4;

pub(crate) fn deal(
    events: &mut [Event],
    sessions: &SessionTable,
    configuration: &Configuration,
    rights: &mut KnownRights,
    context: &Context,
) {
    if sessions.shares().is_empty() {
        return;
    }
    let work = filtering_work(context.work());
    let mut audience = Audience::default();
    let mut judge = Judge {
        sessions,
        configuration,
        known_rights: rights,
        work: Some(work),
        by_roles: BTreeMap::new(),
        readers: Vec::new(),
        choosing_work: 0,
    };
    for Event { position, effect, .. } in events {
        let Effect::Value { topic, dealt, .. } = effect else { continue };
        let selecting = sessions.shares().selecting(&topic.path);
        if selecting.is_empty() {
            continue;
        }
        audience.turn_to(selecting, configuration, &topic.path);
        let is_spent = work.is_limited() && judge.choosing_work > CHOOSING_WORK_MAX;
        let previous = audience.previous.take();
        let previous = previous.filter(|(path, _)| is_spent && judge.read_alike(path, &topic.path));
        let chosen = match previous {
            Some((_, chosen)) => chosen,
            None => Arc::new(audience.choose(&topic.path, *position, &mut judge)),
        };
        *dealt = (!chosen.is_empty()).then(|| Arc::clone(&chosen));
        audience.previous = Some((&topic.path, chosen));
    }
}

/// The part of a command's work that is left for the filters of session trees, after the command itself and the views.
fn filtering_work(mut work: Work) -> Work {
    let _granted = work.spend(|| COMMAND_WORK_MAX / 2);
    work
}

/// Estimates the work of dealing the values of a transaction, whose sender could give each value other groups.
#[derive(Default)]
pub(super) struct DealingEstimate<'a>(Audience<'a>);

impl<'a> DealingEstimate<'a> {
    /// The most work for the next value.
    pub(super) fn next(
        &mut self,
        sessions: &'a SessionTable,
        configuration: &'a Configuration,
        path: &TopicPath,
    ) -> usize {
        let selecting = sessions.shares().selecting(path);
        let mut visits = selecting.len();
        if !selecting.is_empty() && self.0.turn_to(selecting, configuration, path) {
            visits += self.0.members();
        }
        visits * SEAT_WORK
    }
}

/// The groups that select a value. A view may make a thousand values of one, and they usually have the same groups.
#[derive(Default)]
struct Audience<'a> {
    selecting: Vec<&'a Selecting>,
    /// The mappings at the value's path and above it, in path order.
    above: Vec<&'a BranchMapping>,
    groups: Vec<&'a Group>,
    /// What is known of each member of these groups. Empty at the first value: of a large group it needs one member.
    seats: Vec<Option<Seat>>,
    /// The path of the previous value, and the subscriptions that got it.
    previous: Option<(&'a TopicPath, Arc<Vec<Index>>)>,
}

/// What is the same about a member for all values under the same mappings.
#[derive(Clone, Copy)]
struct Seat {
    /// If it may read the value.
    readiness: Readiness,
    /// The place of its rights in [`Judge::readers`].
    reader: usize,
}

impl<'a> Audience<'a> {
    /// Returns whether the groups or the mappings differ from the previous ones, so that members are looked at anew.
    fn turn_to(
        &mut self,
        selecting: Vec<&'a Selecting>,
        configuration: &'a Configuration,
        path: &TopicPath,
    ) -> bool {
        let mappings = configuration.trees().iter();
        let above: Vec<_> = mappings.filter(|it| path.is_in_branch(it.branch())).collect();
        let is_new = !are_same(&selecting, &self.selecting) || !are_same(&above, &self.above);
        if is_new {
            let groups = Selecting::groups_of(&selecting);
            *self = Self { selecting, above, groups, seats: Vec::new(), previous: None };
        } else if self.seats.is_empty() {
            self.seats = vec![None; self.members()];
        }
        is_new
    }

    fn members(&self) -> usize {
        self.groups.iter().map(|group| group.len()).sum()
    }

    /// The subscriptions that get the value at this position.
    fn choose(
        &mut self,
        path: &TopicPath,
        position: Position,
        judge: &mut Judge<'a>,
    ) -> Vec<Index> {
        let (mut chosen, mut first) = (Vec::with_capacity(self.groups.len()), 0);
        for group in &self.groups {
            group.choose(position, &mut chosen, |place, member| {
                judge.choosing_work += KNOWN_SEAT_WORK;
                let seat = match self.seats.get_mut(first + place) {
                    Some(Some(seat)) => Some(*seat),
                    Some(unknown) => {
                        *unknown = judge.seat(member, group, &self.above);
                        *unknown
                    }
                    None => judge.seat(member, group, &self.above),
                };
                let seat = seat.filter(|seat| judge.may_read(seat.reader, path, position));
                seat.map_or(Readiness::Never, |seat| seat.readiness)
            });
            first += group.len();
        }
        chosen
    }
}

fn are_same<T>(left: &[&T], right: &[&T]) -> bool {
    left.len() == right.len() && left.iter().zip(right).all(|(a, b)| std::ptr::eq(*a, *b))
}

/// Finds out whether members can take the values of one command.
struct Judge<'a> {
    sessions: &'a SessionTable,
    configuration: &'a Configuration,
    known_rights: &'a mut KnownRights,
    /// What the filters of mappings may still take; none once it has not sufficed.
    work: Option<Work>,
    by_roles: BTreeMap<Arc<[String]>, (RoleRights, Places)>,
    /// The different rights of members, and whether they permit reading the last value that was asked about.
    readers: Vec<Reader>,
    /// The work of looking at members so far.
    choosing_work: usize,
}

type Reader = (Arc<Rights>, Option<(Position, bool)>);
/// The places in [`Judge::readers`] of the members with one set of roles, by what templates assign to them.
type Places = BTreeMap<Vec<(String, PathPermissions)>, usize>;

impl Judge<'_> {
    /// None: its session has ended, or is about to.
    fn seat(&mut self, member: &Member, group: &Group, above: &[&BranchMapping]) -> Option<Seat> {
        self.choosing_work += SEAT_WORK;
        let session = self.sessions.get(member.session)?;
        let security = self.configuration.security();
        let profile = self.sessions.receiving_profile(session)?;
        let (of_roles, places) =
            self.by_roles.entry(Arc::clone(&profile.roles)).or_insert_with(|| {
                (self.known_rights.of_roles(security, &profile.roles), Places::new())
            });
        let rights = of_roles.clone().bound_to(security.store(), Identity::of(&profile));
        self.choosing_work += BOUND_PATH_WORK * rights.bound().len();
        let reader = *places.entry(rights.bound().to_vec()).or_insert_with(|| {
            self.readers.push((rights, None));
            self.readers.len() - 1
        });
        // The group may have been reserved for others since it joined.
        if !self.readers.get(reader).is_some_and(|(rights, _)| rights.may_join(group.name())) {
            return Some(Seat { readiness: Readiness::Never, reader });
        }
        let presence = match session.detached_at_ms() {
            None => Readiness::Now,
            Some(_) if member.is_queued && session.reconnect_timeout_ms() > 0 => Readiness::Later,
            Some(_) => return Some(Seat { readiness: Readiness::Never, reader }),
        };
        let readiness = match self.hides(above, session, &profile) {
            Some(false) => presence,
            Some(true) => Readiness::Never,
            None => Readiness::Unknown,
        };
        Some(Seat { readiness, reader })
    }

    #[inline]
    fn may_read(&mut self, reader: usize, path: &TopicPath, position: Position) -> bool {
        let Some((rights, last)) = self.readers.get_mut(reader) else { return false };
        match *last {
            Some((asked, may)) if asked == position => may,
            _ => last.insert((position, rights.may(PathPermission::ReadTopic, path.as_str()))).1,
        }
    }

    /// Whether each member that has been looked at may read either both paths or neither.
    fn read_alike(&self, left: &TopicPath, right: &TopicPath) -> bool {
        self.readers.iter().all(|(rights, _)| {
            let may = |path: &TopicPath| rights.may(PathPermission::ReadTopic, path.as_str());
            may(left) == may(right)
        })
    }

    /// Whether a session sees another topic at a path than the path's own; none if the work is spent.
    ///
    /// The publisher is not refused for the filters of others, and nothing is disclosed: a session is sent only what its tree
    /// shows, whatever was dealt to it.
    fn hides(
        &mut self,
        above: &[&BranchMapping],
        session: &Session,
        profile: &Profile,
    ) -> Option<bool> {
        for mapping in above.iter().rev() {
            let session = FilteredSession {
                profile,
                ..FilteredSession::of(session, self.configuration.members())
            };
            match mapping.target_within(
                &session,
                self.configuration.security().store(),
                self.work.as_mut()?,
            ) {
                Ok(Some(target)) => return Some(target != *mapping.branch()),
                Ok(None) => {}
                Err(_) => {
                    self.work = None;
                    return None;
                }
            }
        }
        Some(false)
    }
}
