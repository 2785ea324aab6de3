//! Where the events of a session begin on a new connection: what a client holds already is continued if
//! the journal still has all that follows; otherwise the session is reset to current values.

pub(crate) mod past_rules;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::context::GatewayContext;
use crate::delivery::former_interests::{Former, selected_before};
use crate::delivery::interest::Interest;
use crate::delivery::journal_cursor::interest_at::await_journal;
use crate::delivery::subscriber::{PastStart, StartMode};
use crate::session::open::has_feature;
use crate::session::refusal::OpenRefused;
use quorate_domain::effect::{Effect, Event, SessionChange};
use quorate_domain::id::{Index, Position, SessionId};
use quorate_domain::security::identity::{Identity, is_same_identity};
use quorate_domain::security::rights::Rights;
use quorate_domain::security::store::SecurityStore;
use quorate_domain::session::interests::{InterestChange, Selected};
use quorate_domain::session::profile::Profile;
use quorate_domain::trees::{PastTree, TreeChange};
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::{
    CONTINUES, Hello, ResetReason, Resume, StartFrom, Verdict, WHOLE_COMMANDS,
};
use quorate_replication::Replication;
use quorate_replication::log_state::{Selected as FromJournal, SessionChanges};

/// Changes of its selections that a session may have missed and be continued; with one more it is reset.
const CHANGES_MAX: usize = 4_096;
/// The same for changes of its membership lists.
const LIST_CHANGES_MAX: u32 = 512;
/// How long changed branch mappings are searched for, before a client that continues starts with current values. Clients wait
/// for a welcome for some seconds.
const MAPPINGS_PATIENCE: Duration = Duration::from_secs(1);

/// The start of a new session whose client asks for events from a position on.
pub(super) async fn start_in_the_past(
    context: &Arc<GatewayContext>,
    from: StartFrom,
    hello: &Hello,
    deadline: Instant,
) -> Result<(StartMode, Verdict), OpenRefused> {
    let lineage = context.replication.lineage();
    // The opening of this very session has been applied here: what is beyond it was never in the log.
    let end = context.replication.journal().applied_now();
    let found = match from.lineage {
        Some(other) if other != lineage => Err(ResetReason::OtherLineage),
        _ if from.position.index.entry() > end => {
            let text = format!("{} is beyond the newest entry, {end}", from.position.index);
            return Err(OpenRefused::new(ErrorCode::BeyondEnd, text));
        }
        _ => find(context, from.position, deadline).await?,
    };
    let found = match found {
        Ok(position) if has_feature(hello, CONTINUES) => {
            let changed = Box::pin(have_mappings_changed(context, position));
            match tokio::time::timeout(MAPPINGS_PATIENCE, changed).await {
                Ok(false) => Ok(position),
                Ok(true) | Err(_) => Err(ResetReason::SelectionsChanged),
            }
        }
        found => found,
    };
    Ok(match found {
        Ok(position) => {
            let start = past_start(context, position, hello).await;
            (StartMode::Past(start), Verdict::Continuous { position })
        }
        Err(reason) => (StartMode::Reset(reason), reset_here(&context.replication, reason)),
    })
}

/// A client that does not ask for whole commands continues exactly after its position. It may have received that position
/// with an event, and would process the event twice.
async fn past_start(context: &GatewayContext, position: Position, hello: &Hello) -> PastStart {
    if has_feature(hello, WHOLE_COMMANDS) {
        Box::pin(PastStart::between_commands(
            position,
            context.replication.cluster_journal_reader(),
        ))
        .await
    } else {
        PastStart::exactly(position)
    }
}

/// The start of a session that has been moved to this connection.
pub(super) async fn start_resumed(
    context: &Arc<GatewayContext>,
    resume: &Resume,
    hello: &Hello,
    deadline: Instant,
) -> Result<(StartMode, Verdict), OpenRefused> {
    let lineage = context.replication.lineage();
    let found = match resume.position {
        None => Err(ResetReason::Asked),
        Some(_) if resume.lineage != lineage => Err(ResetReason::OtherLineage),
        Some(position) => find(context, position, deadline).await?,
    };
    let (start, verdict) = match found {
        Ok(position) => match Box::pin(continuous(context, resume, position, deadline)).await? {
            Ok(start) => {
                let start = restart_replay(context, start, position, hello).await;
                (start, Verdict::Continuous { position })
            }
            Err(reason) => (StartMode::Reset(reason), reset_here(&context.replication, reason)),
        },
        Err(reason) => (StartMode::Reset(reason), reset_here(&context.replication, reason)),
    };
    let view = context.replication.shared_view();
    let selects = view.session(resume.session).is_some_and(|session| {
        !session.selections().is_empty() || session.listeners().next().is_some()
    });
    // Nothing was selected, before or now: there is nothing to continue.
    Ok(match start {
        StartMode::Continuous(_, before) if !selects && before.is_empty() => {
            (StartMode::Fresh, verdict)
        }
        // A reset is sent even without selections: the client waits for it, and has no position before.
        start => (start, verdict),
    })
}

/// A client that lost its connection before its replay began still has the position that it named at first.
async fn restart_replay(
    context: &GatewayContext,
    start: StartMode,
    position: Position,
    hello: &Hello,
) -> StartMode {
    match start {
        StartMode::Past(_) => StartMode::Past(past_start(context, position, hello).await),
        StartMode::Replaying(_, interest, former) => {
            let position = past_start(context, position, hello).await.position(&interest);
            StartMode::Replaying(position, interest, former)
        }
        start => start,
    }
}

/// The start of a session after a position that the journal still reaches back to.
async fn continuous(
    context: &Arc<GatewayContext>,
    resume: &Resume,
    position: Position,
    deadline: Instant,
) -> Result<Result<StartMode, ResetReason>, OpenRefused> {
    let view = context.replication.shared_view();
    let session = view.session(resume.session);
    let by_others = session.map_or(0, |session| view.changes_by_others(session));
    let is_finished = !resume.initial_missing && !resume.replaying;
    if is_finished && by_others == resume.selected_by_others.unwrap_or(0) {
        let of = |session| context.interest_of(&view, session);
        let interest = session.map(of).unwrap_or_default();
        return Ok(Ok(StartMode::Continuous(position, Arc::new(interest))));
    }
    let rights =
        session.map(|session| context.credentials.rights.of(&view, session)).unwrap_or_default();
    drop(view);
    let changes = selections_changed(context, position, resume.session);
    let Ok(changed) = tokio::time::timeout_at(deadline, changes).await else {
        let text = format!("the journal after {position} was not read in time");
        return Err(OpenRefused::new(ErrorCode::Deadline, text));
    };
    Ok(changed.and_then(|changed| {
        // Like a connected session that is behind, it keeps its former lists until its reader reaches their change.
        let rights = changed.missed.former_profile.as_deref().map_or(rights, |former| {
            let view = context.replication.shared_view();
            context.credentials.rights.of_identity(&view, Identity::of(former))
        });
        changed.start(resume, position, &rights)
    }))
}

impl Changed {
    /// Where a client that has received everything up to `position` continues.
    fn start(
        self,
        resume: &Resume,
        position: Position,
        rights: &Arc<Rights>,
    ) -> Result<StartMode, ResetReason> {
        let Self { opened, now, by_others, missed, past } = self;
        let Missed {
            changes,
            by_others: by_others_since,
            first_by_others,
            rights_changed,
            unrelated_rules,
            list_changes,
            ..
        } = missed;
        let seen = |interest: Interest| interest.readable_by(rights).in_tree(past.tree.clone());
        let since = by_others_since
            .saturating_add(past.counted)
            .saturating_add(unrelated_rules)
            .saturating_add(list_changes);
        // Some of those since the position may have arrived as well.
        if resume.selected_by_others.unwrap_or(0).saturating_add(since) < by_others {
            // The client has received a change only in part, and events that came after it.
            return Err(ResetReason::SelectionsChanged);
        }
        // Until its own first selection, with which the past begins, a client stays at a position from before its session
        // was opened. That selection has changed nothing if others had made the same, but then the client has their changes.
        let has_selected = position.index >= opened
            || changes.len() > by_others_since as usize
            || resume.selected_by_others.is_some();
        if resume.replaying && !has_selected {
            return Ok(StartMode::Past(PastStart::exactly(position)));
        }
        let is_finished = !resume.initial_missing && !resume.replaying;
        // The client may have received a part of one change of its tree, which a second one has undone.
        let is_tree_known = past.different <= u32::from(is_finished);
        // What belongs to a change by others is sent at its position or later, and the client may have a part of it.
        let is_seen = |first: Index| resume.seen.is_none_or(|seen| seen >= first);
        let may_have_part = is_finished && first_by_others.is_some_and(is_seen);
        // The former lists must give access only to events of the time when the session had them.
        let are_lists_known = list_changes == 0 || is_finished && position.index >= opened;
        if rights_changed || !are_lists_known || !is_tree_known || may_have_part {
            // Which topics the client lacks depends on its rights and its tree at the position.
            return Err(ResetReason::SelectionsChanged);
        }
        if is_finished {
            let before = selected_before(now, &changes);
            let before = before.map_err(|_| ResetReason::SelectionsChanged)?;
            let before = Interest::of_selected(&before);
            return Ok(StartMode::Continuous(position, Arc::new(seen(before))));
        }
        let interest = Arc::new(seen(Interest::of_selected(&now)));
        let former = Former::before(now, &changes).map_err(|_| ResetReason::SelectionsChanged)?;
        let former = Arc::new(former);
        Ok(match resume.replaying {
            true => StartMode::Replaying(position, interest, former),
            false => StartMode::Unfinished(position, interest, former),
        })
    }
}

/// Waits until this node has applied a position, and finds out whether the events after it can be read.
async fn find(
    context: &Arc<GatewayContext>,
    position: Position,
    deadline: Instant,
) -> Result<Result<Position, ResetReason>, OpenRefused> {
    wait_for(context, position.index.entry(), deadline).await?;
    // Log entries count from 1.
    let position = position.max(Position::end_of_entry(0));
    let remembered = context.replication.cluster_remembers(position).await;
    Ok(if remembered { Ok(position) } else { Err(ResetReason::Purged) })
}

/// Whether branch mappings have changed after a position: a client that continues there in another session may see other
/// topics than before.
async fn have_mappings_changed(context: &GatewayContext, mut after: Position) -> bool {
    if context.replication.shared_view().configuration().trees().version() == 0 {
        return false;
    }
    let mut journal = context.replication.cluster_journal_reader();
    let end = Position::end_of_entry(context.replication.journal().applied_now());
    loop {
        let excerpt = match journal.select(after, &SessionChanges(SessionId::CLUSTER)).await {
            FromJournal::Events(excerpt) => excerpt,
            FromJournal::CaughtUp => return false,
            FromJournal::Gone { .. } => return true,
        };
        if excerpt.events().any(|event| matches!(event.effect, Effect::BranchMappings { .. })) {
            return true;
        }
        after = excerpt.until();
        // On a busy worker, a reader that yields after the last block never reaches the end.
        if after < end {
            tokio::task::yield_now().await;
        }
    }
}

/// A session's selections, and their changes since the position of its client.
struct Changed {
    /// The command that opened the session.
    opened: Index,
    now: Selected,
    /// How often others have ever changed its selections.
    by_others: u32,
    missed: Missed,
    /// Its tree at the position.
    past: PastTree,
}

/// The events after a client's position that concern its session.
#[derive(Default)]
struct Missed {
    /// Changes of its selections, oldest first.
    changes: Vec<Arc<InterestChange>>,
    /// How many of these others have made.
    by_others: u32,
    /// The first command of others that may have changed which topics it receives.
    first_by_others: Option<Index>,
    /// Its permission to read topics may have changed.
    rights_changed: bool,
    /// How often only its membership lists have changed, and its profile before the first of these changes.
    list_changes: u32,
    former_profile: Option<Arc<Profile>>,
    has_configuration: bool,
    /// How often the permissions of other roles have changed. Its client counts these changes too.
    unrelated_rules: u32,
}

impl Missed {
    fn record(&mut self, event: &Event, session: SessionId, store: &SecurityStore) {
        match &event.effect {
            Effect::Configuration => self.has_configuration = true,
            Effect::Session(changed) if changed.session == session => {
                let SessionChange::Changed { before } = &changed.change else { return };
                if self.rights_changed || is_same_identity(before, &changed.profile) {
                    return;
                }
                if self.list_changes < LIST_CHANGES_MAX
                    && store.differs_only_in_lists(before, &changed.profile)
                {
                    self.first_by_others.get_or_insert(event.position.index);
                    self.former_profile.get_or_insert_with(|| Arc::clone(before));
                    self.list_changes += 1;
                } else {
                    self.rights_changed = true;
                }
            }
            Effect::SelectionsChanged { session: whose, change, by_other } if *whose == session => {
                if *by_other {
                    self.first_by_others.get_or_insert(event.position.index);
                    self.by_others += 1;
                }
                self.changes.push(Arc::clone(change));
            }
            _ => {}
        }
    }
}

async fn selections_changed(
    context: &Arc<GatewayContext>,
    position: Position,
    session: SessionId,
) -> Result<Changed, ResetReason> {
    let view = context.replication.shared_view();
    let record = view.session(session);
    let (opened, now, by_others) = record
        .map(|record| (record.opened_at(), record.selected(), view.changes_by_others(record)))
        .unwrap_or_default();
    let end = Position::end_of_entry(view.applied());
    let trees = view.configuration().trees().clone();
    let rules = view.configuration().security().clone();
    let roles = record.map(|record| record.roles().to_vec()).unwrap_or_default();
    let profile = record.map(|record| Arc::clone(record.profile()));
    drop(view);
    await_journal(context, end).await.ok_or(ResetReason::Purged)?;
    let mut missed = Missed::default();
    let mut tree_changes = Vec::new();
    let mut after = position;
    let mut journal = context.replication.cluster_journal_reader();
    while after < end {
        match journal.select(after, &SessionChanges(session)).await {
            FromJournal::CaughtUp => break,
            FromJournal::Gone { .. } => return Err(ResetReason::Purged),
            FromJournal::Events(excerpt) => {
                // Changes after `end` are not in `now`.
                for event in excerpt.events().take_while(|event| event.position <= end) {
                    missed.record(event, session, rules.store());
                    if let Some(change) = TreeChange::of(&event.effect, session) {
                        missed.first_by_others.get_or_insert(event.position.index);
                        tree_changes.push(change);
                    }
                }
                if missed.changes.len().max(tree_changes.len()) > CHANGES_MAX {
                    return Err(ResetReason::SelectionsChanged);
                }
                after = excerpt.until();
            }
        }
        tokio::task::yield_now().await;
    }
    let store = rules.store().clone();
    if missed.has_configuration {
        let (shared, trees, profile) = (Arc::clone(context), trees.clone(), profile.clone());
        let changes_tree = move |before: &SecurityStore, after: &SecurityStore| {
            let tree_by = |store| profile.as_ref().map(|it| trees.of_profile(session, it, store));
            tree_by(before) != tree_by(after)
        };
        let count = move || {
            let past_rules = &shared.credentials.past_rules;
            past_rules.unrelated_changes(&rules, position.index, &roles, changes_tree)
        };
        match context.supervisor.blocking("past rules", count).await.ok().flatten() {
            Some(count) => missed.unrelated_rules = count,
            None => missed.rights_changed = true,
        }
    }
    let past = match profile {
        Some(profile) => {
            let find = move || trees.before(session, &profile, &tree_changes, &store);
            context.supervisor.blocking("session tree", find).await.ok().flatten()
        }
        None => Some(PastTree::default()),
    };
    let past = past.ok_or(ResetReason::SelectionsChanged)?;
    Ok(Changed { opened, now, by_others, missed, past })
}

/// Waits until this node has applied an entry.
pub(super) async fn wait_for(
    context: &Arc<GatewayContext>,
    entry: u64,
    deadline: Instant,
) -> Result<(), OpenRefused> {
    let patience = deadline.saturating_duration_since(context.clock.now());
    if context.replication.applied(entry, patience).await {
        return Ok(());
    }
    let text = format!("this node has not applied entry {entry} in time");
    Err(OpenRefused::new(ErrorCode::Deadline, text))
}

fn reset_here(replication: &Replication, reason: ResetReason) -> Verdict {
    let position = Position::end_of_entry(replication.journal().applied_now());
    Verdict::Reset { reason, position }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::id::Lineage;

    fn resume_at(position: Position) -> Resume {
        Resume {
            session: SessionId(1),
            secret: [0; 32],
            lineage: Lineage::default(),
            position: Some(position),
            initial_missing: false,
            seen: None,
            replaying: false,
            selected_by_others: None,
            local: None,
        }
    }

    /// Others have changed its tree once, at entry 5.
    fn started(seen: Option<Index>) -> Result<StartMode, ResetReason> {
        let changed = Changed {
            opened: Index::new(2, 0),
            now: Selected::default(),
            by_others: 1,
            missed: Missed { first_by_others: Some(Index::new(5, 0)), ..Missed::default() },
            past: PastTree { counted: 1, different: 1, ..PastTree::default() },
        };
        let position = Position::end_of_entry(3);
        let resume = Resume { seen, ..resume_at(position) };
        changed.start(&resume, position, &Arc::default())
    }

    /// It may lack topics of which the next node would send it values.
    #[test]
    fn a_client_that_may_have_a_part_of_a_change_by_others_starts_over() {
        let before = started(Some(Index::new(4, u16::MAX)));
        assert!(matches!(before, Ok(StartMode::Continuous(..))), "{before:?}");
        for seen in [Some(Index::new(5, 0)), Some(Index::new(6, u16::MAX)), None] {
            let started = started(seen);
            assert!(matches!(started, Err(ResetReason::SelectionsChanged)), "{started:?}");
        }
    }

    /// The session was opened by entry 5, and has made no effective selection since the position.
    #[test]
    fn only_a_client_that_has_selected_nothing_waits_for_its_first_selection() {
        for (entry, selected_by_others, waits) in
            [(3, None, true), (7, None, false), (3, Some(1), false)]
        {
            let changed = Changed {
                opened: Index::new(5, 0),
                now: Selected::default(),
                by_others: 0,
                missed: Missed::default(),
                past: PastTree::default(),
            };
            let position = Position::end_of_entry(entry);
            let resume = Resume { replaying: true, selected_by_others, ..resume_at(position) };
            let started = changed.start(&resume, position, &Arc::default());
            let is_right = match waits {
                true => matches!(started, Ok(StartMode::Past(_))),
                false => matches!(started, Ok(StartMode::Replaying(..))),
            };
            assert!(is_right, "{entry} {selected_by_others:?}: {started:?}");
        }
    }
}
