//! The tree that a session had before changes of mappings and of its properties, for a client that has missed them.

use std::borrow::Cow;
use std::sync::Arc;

use super::{SessionTree, SessionTrees};
use crate::effect::{Effect, SessionChange};
use crate::id::SessionId;
use crate::security::store::SecurityStore;
use crate::session::filter::FilteredSession;
use crate::session::profile::Profile;

/// Changes that are undone; each costs a comparison of the session with the filters of all mappings.
const TREE_CHANGES_MAX: u32 = 16;

/// A change that may concern the tree of a session.
#[derive(Debug, Clone)]
pub enum TreeChange {
    /// Branch mappings have changed; these were there before.
    Mappings(Arc<SessionTrees>),
    /// Its properties have changed.
    Profile { before: Arc<Profile>, after: Arc<Profile> },
}

impl TreeChange {
    /// The change that an event of the journal made to the tree of a session, if it may have.
    #[must_use]
    pub fn of(effect: &Effect, session: SessionId) -> Option<Self> {
        match effect {
            Effect::BranchMappings { former, .. } => Some(Self::Mappings(Arc::clone(former))),
            Effect::Session(changed) if changed.session == session => match &changed.change {
                SessionChange::Changed { before } => {
                    let (before, after) = (Arc::clone(before), Arc::clone(&changed.profile));
                    Some(Self::Profile { before, after })
                }
                _ => None,
            },
            _ => None,
        }
    }
}

/// What is known of the tree of a session at an earlier position.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PastTree {
    /// That tree; none: the topic tree.
    pub tree: Option<Arc<SessionTree>>,
    /// How many changes since then are counted as changes by others.
    pub counted: u32,
    /// How many of these have led to another tree.
    pub different: u32,
}

impl SessionTrees {
    /// The tree that these mappings give a session with this profile.
    #[must_use]
    pub fn of_profile(
        &self,
        session: SessionId,
        profile: &Arc<Profile>,
        store: &SecurityStore,
    ) -> Option<Arc<SessionTree>> {
        // No mapping depends on the node.
        self.of(&FilteredSession { session, profile, node: Cow::Borrowed("") }, store)
    }

    /// The tree of a session before these changes, the last of which led to these mappings and this profile. None: too
    /// many of them may have changed it. It may take milliseconds.
    #[must_use]
    pub fn before(
        &self,
        session: SessionId,
        profile: &Arc<Profile>,
        changes: &[TreeChange],
        store: &SecurityStore,
    ) -> Option<PastTree> {
        let tree_of = |trees: &Self, profile| trees.of_profile(session, profile, store);
        let (mut trees, mut profile) = (self, profile);
        let mut past = PastTree { tree: tree_of(trees, profile), ..PastTree::default() };
        for change in changes.iter().rev() {
            let is_counted = match change {
                TreeChange::Mappings(former) => {
                    trees = former;
                    true
                }
                TreeChange::Profile { before, after } => {
                    profile = before;
                    trees.may_differ(before, after, store)
                }
            };
            if is_counted {
                if past.counted == TREE_CHANGES_MAX {
                    return None;
                }
                let tree = tree_of(trees, profile);
                past.counted += 1;
                past.different += u32::from(tree != past.tree);
                past.tree = tree;
            }
        }
        Some(past)
    }
}
