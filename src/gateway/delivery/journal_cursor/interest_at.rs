//! Reconstructs the interest that a command of others gave a session, from the newest state and the later events.

use std::sync::Arc;

use crate::context::GatewayContext;
use crate::delivery::interest::Interest;
use crate::session::resume::past_rules::PastRules;
use quorate_domain::effect::{Effect, Event};
use quorate_domain::id::{Index, Position, SessionId};
use quorate_domain::security::identity::Identity;
use quorate_domain::security::rights::Rights;
use quorate_domain::selector::{ScopeChange, Selection, Selections};
use quorate_domain::session::interests::{ChangedPart, InterestChange};
use quorate_domain::session::profile::Profile;
use quorate_domain::trees::TreeChange;
use quorate_replication::log_state::{Selected, SessionChanges};

/// The most later events that are undone. Each reconstruction reads all of them.
const LATER_EVENTS_MAX: usize = 1_024;

/// `current` with the access that the session had after the command of `event`, and with the selection that the event added.
/// `None` if too much has changed since.
pub(crate) async fn interest_at(
    context: &Arc<GatewayContext>,
    session: SessionId,
    event: &Event,
    current: &Interest,
) -> Option<Interest> {
    // A deselection loses nothing if it waits for the queued change of interest.
    if matches!(&event.effect, Effect::SelectionsChanged { change, .. } if added_scope(change).is_none())
    {
        return Some(current.clone());
    }
    let index = event.position.index;
    let view = context.replication.shared_view();
    let record = view.session(session)?;
    let (newest, selections) = (Arc::clone(record.profile()), record.selected().selections);
    let trees = Some(view.configuration().trees()).filter(|it| it.version() > 0).cloned();
    let newest_tree = context.registry.tree_of(&view, record);
    let end = Position::end_of_entry(view.applied());
    drop(view);

    let own_profile = match &event.effect {
        Effect::Session(changed) => Some(&changed.profile),
        _ => None,
    };
    let later = match own_profile.is_some() && trees.is_none() {
        true => Vec::new(),
        false => later_effects(context, session, index, end).await?,
    };
    let changes: Vec<_> = later.iter().filter_map(|it| TreeChange::of(it, session)).collect();
    let replaced_profile = changes.iter().find_map(|change| match change {
        TreeChange::Profile { before, .. } => Some(before),
        TreeChange::Mappings(_) => None,
    });
    let profile = Arc::clone(own_profile.or(replaced_profile).unwrap_or(&newest));

    let (rights, are_rules_known) = rights_at(context, index, &profile).await;
    let (tree, is_tree_known) = match trees.filter(|_| !changes.is_empty()) {
        None => (newest_tree, true),
        Some(trees) => {
            let store =
                context.replication.shared_view().configuration().security().store().clone();
            let undo = move || match trees.before(session, &newest, &changes, &store) {
                Some(past) => (past.tree, true),
                None => (trees.of_profile(session, &profile, &store), false),
            };
            context.supervisor.blocking("session tree", undo).await.ok()?
        }
    };
    let selected = match &event.effect {
        Effect::SelectionsChanged { change, .. } => {
            with_selection(current.clone(), change, &later, &selections)?
        }
        _ => current.clone(),
    };
    let found = selected.clone().readable_by(&rights).in_tree(tree);
    if are_rules_known && is_tree_known {
        return Some(found);
    }
    // Newer rules and mappings must not apply to older events. They only show whether the selected branches are affected, and
    // not even that for a change of the session itself, whose effect a later rule can hide.
    (own_profile.is_none() && selected.has_selected_access_of(&found)).then_some(selected)
}

/// The rights of a profile after a command, and whether the rules of that time are known. Otherwise the newest rules apply.
async fn rights_at(
    context: &Arc<GatewayContext>,
    index: Index,
    profile: &Arc<Profile>,
) -> (Arc<Rights>, bool) {
    let view = context.replication.shared_view();
    let newest = context.credentials.rights.of_identity(&view, Identity::of(profile));
    let rules = view.configuration().security();
    if rules.revisions().next_back().is_none_or(|it| it.at <= index)
        || !rules.may_permit_otherwise_since(index.entry().saturating_sub(1))
    {
        return (newest, true);
    }
    let Some(next) = PastRules::next_revision(rules, index) else { return (newest, false) };
    let mut past = context.credentials.past_rules.known_rights_before(next, Identity::of(profile));
    if past.is_none() {
        let (shared, profile, rules, next) =
            (Arc::clone(context), Arc::clone(profile), rules.clone(), next.clone());
        drop(view);
        let undo = move || {
            shared.credentials.past_rules.rights_before(&rules, &next, Identity::of(&profile))
        };
        past = context.supervisor.blocking("past rules", undo).await.ok().flatten();
    }
    let is_exact = past.is_some();
    (past.filter(|past| *past != newest).unwrap_or(newest), is_exact)
}

/// Waits until the journal has the events of a state, which becomes visible a moment earlier. `None` if the node stops.
pub(crate) async fn await_journal(context: &GatewayContext, end: Position) -> Option<()> {
    let mut applied = context.replication.journal().applied();
    applied.wait_for(|entry| *entry >= end.index.entry()).await.ok().map(drop)
}

/// The changes of a session and of the configuration after a command, up to `end`.
async fn later_effects(
    context: &GatewayContext,
    session: SessionId,
    index: Index,
    end: Position,
) -> Option<Vec<Effect>> {
    await_journal(context, end).await?;
    let mut journal = context.replication.cluster_journal_reader();
    let (mut after, mut effects) = (Position { index, ordinal: u32::MAX }, Vec::new());
    while after < end {
        let excerpt = match journal.select(after, &SessionChanges(session)).await {
            Selected::Events(excerpt) => excerpt,
            Selected::CaughtUp => break,
            Selected::Gone { .. } => return None,
        };
        let events = excerpt.events().take_while(|event| event.position <= end);
        let is_own = |effect: &&Effect| match effect {
            Effect::SelectionsChanged { session: whose, .. } => *whose == session,
            _ => true,
        };
        effects.extend(events.map(|event| &event.effect).filter(is_own).cloned());
        if effects.len() > LATER_EVENTS_MAX {
            return None;
        }
        after = excerpt.until();
        drop(excerpt);
        if after < end {
            tokio::task::yield_now().await;
        }
    }
    Some(effects)
}

/// The scope to which a change has added an entry.
fn added_scope(change: &InterestChange) -> Option<&str> {
    match (change.part(), change.scope_change().parts()) {
        (ChangedPart::Scope(scope), (_, true)) => Some(scope),
        _ => None,
    }
}

/// Adds what a change has selected.
fn with_selection(
    interest: Interest,
    change: &InterestChange,
    later: &[Effect],
    newest: &Selections,
) -> Option<Interest> {
    let scope = added_scope(change)?;
    let of_scope = later.iter().filter_map(|effect| match effect {
        Effect::SelectionsChanged { change: other, .. } if other.part() == change.part() => {
            Some(other.scope_change())
        }
        _ => None,
    });
    match last_entry_before(&of_scope.collect::<Vec<_>>(), newest.entries(scope))? {
        Selection { select: true, selector } => interest.selecting(scope, selector.clone()),
        _ => Some(interest),
    }
}

/// The last entry of a list before the changes that led to `newest`. Following one entry saves a copy of the list for each change.
fn last_entry_before<'a>(
    changes: &[&'a ScopeChange],
    newest: &'a [Selection],
) -> Option<&'a Selection> {
    let parts = || changes.iter().map(|change| change.parts());
    let ever = newest.len() + parts().map(|(dropped, _)| dropped.len()).sum::<usize>();
    let mut place = ever.checked_sub(parts().filter(|(_, appended)| *appended).count() + 1)?;
    for (dropped, _) in parts() {
        match dropped.binary_search_by_key(&place, |(at, _)| *at as usize) {
            Ok(found) => return Some(&dropped.get(found)?.1),
            Err(earlier) => place = place.checked_sub(earlier)?,
        }
    }
    newest.get(place)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::selector::Selector;

    #[test]
    fn the_last_entry_is_found_through_any_later_changes() {
        for choices in 0..4096 {
            let (mut selections, mut history) = (Selections::default(), Vec::new());
            for choice in [0, 3, 6, 9].map(|shift| choices >> shift & 7) {
                let selector = Selector::parse([">a", ">b", ">a/b", "?a//"][choice / 2]).unwrap();
                let last = selections.entries("").last().cloned();
                let change = selections.change("", choice % 2 == 0, selector).unwrap();
                history.extend(change.map(|change| (last, change)));
            }
            for (first, (last, _)) in history.iter().enumerate() {
                let changes: Vec<_> = history[first..].iter().map(|it| &it.1).collect();
                assert_eq!(last_entry_before(&changes, selections.entries("")), last.as_ref());
            }
        }
    }
}
