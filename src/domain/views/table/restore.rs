//! The views of a snapshot, and what must hold for them.

use std::sync::Arc;

use imbl::OrdMap;

use super::{Claim, Outputs, Progress, View, ViewDefinition, ViewTable};
use crate::security::revisions::VersionedStore;
use crate::topic::path::TopicPath;
use crate::topic::record::Topic;
use crate::topic::tree::TopicTree;

impl ViewTable {
    /// The numbers of the newest view and of the newest waiting change.
    pub(crate) fn newest(&self) -> (u64, u64) {
        (self.newest, self.newest_waiting)
    }

    /// Sets the numbers of the newest view and of the newest waiting change, from a snapshot.
    pub(crate) fn restore_newest(&mut self, newest: (u64, u64)) {
        (self.newest, self.newest_waiting) = newest;
    }

    /// A view of a snapshot, without its outputs; its rights follow. False if there is one of its number or name.
    pub(crate) fn restore(
        &mut self,
        definition: ViewDefinition,
        progress: Progress,
        is_full: bool,
    ) -> bool {
        let is_named = progress != Progress::Leaving && self.names.contains_key(&definition.name);
        let is_old = definition.number <= self.newest && definition.number > 0;
        if is_named || !is_old || self.views.contains_key(&definition.number) {
            return false;
        }
        let view = View::new(definition, Arc::default(), OrdMap::new(), progress);
        self.insert(View { is_full, ..view });
        true
    }

    /// What a view of a snapshot has made of a source; false if there is no such view, or it comes twice.
    pub(crate) fn restore_outputs(
        &mut self,
        number: u64,
        source: &TopicPath,
        outputs: Outputs,
    ) -> bool {
        let view = self.views.get(&number);
        if view.is_none_or(|view| view.sources.contains_key(source)) {
            return false;
        }
        self.set_outputs(number, source, Some(outputs));
        true
    }

    /// Looks up the rights of views of a snapshot.
    pub(crate) fn restore_rights(&mut self, security: &VersionedStore) {
        self.rights_version = security.rights_version();
        let numbers: Vec<u64> = self.views.keys().copied().collect();
        for number in numbers {
            if let Some(view) = self.views.get_mut(&number) {
                view.rights = Arc::new(security.store().rights_of(view.definition.author()));
            }
        }
    }

    /// The same views before they were applied to any topic.
    #[cfg(test)]
    pub(crate) fn anew(&self) -> Self {
        let mut anew = Self { newest: self.newest, limits: self.limits, ..Self::default() };
        for view in self.iter() {
            let ViewDefinition { number, name, specification, principal, roles, put } =
                &*view.definition;
            let definition = ViewDefinition {
                number: *number,
                name: name.clone(),
                specification: specification.clone(),
                principal: principal.clone(),
                roles: roles.clone(),
                put: *put,
            };
            assert!(anew.restore(definition, Progress::Topics(None), false));
        }
        anew
    }

    /// Checks what must hold between views and claims; gives the first thing that does not.
    pub(crate) fn check(&self, topics: &TopicTree) -> Result<(), &'static str> {
        let mut wanted = 0;
        for (number, view) in self.all() {
            let mut of_view = 0;
            for (source, outputs) in &view.sources {
                of_view += outputs.paths.len();
                let depth = outputs.depth;
                let claim = Claim { depth, view: number, source: source.clone() };
                let has_claim = |path| self.claims(path).any(|one| *one == claim);
                if !outputs.paths.iter().all(has_claim) || outputs.paths.is_empty() {
                    return Err("a view's outputs are not its claims");
                }
            }
            if of_view != view.references {
                return Err("the reference topics of a view are miscounted");
            }
            wanted += of_view;
        }
        let references = topics.iter().map(Topic::info).filter(|info| info.is_reference());
        for info in references {
            if self.holder(&info.path).map(|claim| claim.depth) != Some(info.derivation) {
                return Err("a reference topic was not made by the view that has its path");
            }
        }
        self.check_passing()?;
        self.check_links(topics)?;
        self.selectors.check(topics)?;
        let claims: usize = self.claims.values().map(|contest| 1 + contest.others.len()).sum();
        match claims == wanted && wanted == self.references {
            true => Ok(()),
            false => Err("there are claims of no view"),
        }
    }
}
