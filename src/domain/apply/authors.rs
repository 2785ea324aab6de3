//! Keeps the roles of views, removal policies and branch mappings in step with those of the principals that have made them.
//!
//! All three record the roles of their author's session. A record without roles stays so, and a later principal of the same
//! name therefore inherits nothing.

use std::collections::BTreeSet;

use crate::configuration::Configuration;
use crate::effect::Effect;
use crate::limits::ROLES_MAX;
use crate::security::audit::AuditAct;
use crate::security::rights::KnownRights;
use crate::security::store::{ADMINISTRATOR, RoleChanges, SecurityStore};
use crate::topic::tree::TopicTree;
use crate::trees::{BranchMapping, MappingAuthor};
use crate::views::ViewTable;

/// The parts of the state that act for principals.
pub(crate) struct Authors<'a> {
    pub(crate) topics: &'a mut TopicTree,
    pub(crate) views: &'a mut ViewTable,
    pub(crate) configuration: &'a mut Configuration,
}

impl Authors<'_> {
    /// Gives the authors the changes of roles since an earlier version of the rules, as their sessions get them.
    pub(crate) fn follow(&mut self, before: &SecurityStore) -> Vec<Effect> {
        let now = self.configuration.security().store().clone();
        let changes = RoleChanges::between(before, &now);
        if changes.is_empty() && now.permits_as(before) {
            return Vec::new();
        }
        self.change_roles(|principal, recorded| {
            if now.has_removed(before, principal) {
                return Vec::new();
            }
            let change = changes.of(principal).unwrap_or_default();
            let may_gain = before.knows(principal) && change.benefits(recorded);
            let kept = recorded.iter().filter(|role| !change.lost.contains(*role));
            let roles: BTreeSet<&String> =
                kept.chain(change.got.iter().filter(|_| may_gain)).collect();
            roles.into_iter().take(ROLES_MAX).cloned().collect()
        })
    }

    /// Takes all roles from what a blocked principal has made.
    pub(crate) fn dismiss(&mut self, blocked: &str) -> Vec<Effect> {
        self.change_roles(
            |principal, recorded| if principal == blocked { Vec::new() } else { recorded.to_vec() },
        )
    }

    /// Makes up for the changes that earlier feature levels have not passed on.
    pub(crate) fn renew(&mut self) -> Vec<Effect> {
        let configuration = self.configuration.clone();
        self.configuration.trees_mut().change_authors(|it| Some(former_author(it, &configuration)));
        let store = configuration.security().store();
        self.change_roles(|principal, recorded| {
            // The user of a handler looks like a removed principal.
            let is_blocked =
                configuration.logins().revocation(principal).is_some_and(|it| it.is_blocked);
            let present =
                store.possible_roles_of(principal).filter(|_| !is_blocked).unwrap_or_default();
            // The author may have been a handler's user or an earlier principal of this name, so it gains nothing.
            let present = store.closure(&present);
            recorded.iter().filter(|role| present.contains(role.as_str())).cloned().collect()
        })
    }

    /// `roles_of` gets an author's principal and recorded roles, and returns its new roles. The effects are those of mappings.
    fn change_roles(&mut self, roles_of: impl Fn(&str, &[String]) -> Vec<String>) -> Vec<Effect> {
        let changed = |principal: &str, recorded: &[String]| {
            let roles = (!recorded.is_empty()).then(|| roles_of(principal, recorded));
            roles.filter(|roles| roles != recorded)
        };
        self.views.change_roles(self.configuration.security(), changed);
        self.topics.removals_mut().change_roles(changed);
        self.configuration.trees_mut().change_authors(|mapping| {
            let author = mapping.author()?;
            Some(MappingAuthor {
                roles: changed(&author.principal, &author.roles)?,
                ..author.clone()
            })
        });
        self.configuration.review_mappings()
    }
}

/// The author of a mapping from before feature level 9. If the audit trail no longer names it, a stored principal that could
/// put the mapping takes its place.
fn former_author(mapping: &BranchMapping, configuration: &Configuration) -> MappingAuthor {
    let security = configuration.security();
    let author = |principal: &str| MappingAuthor {
        principal: principal.to_owned(),
        roles: security.store().assumed_roles_of(principal).unwrap_or_default(),
        is_suspended: false,
    };
    let text = format!("put {}", mapping.branch());
    let notes = configuration.audit().iter().map(|record| &record.note);
    if let Some(note) =
        notes.filter(|it| it.act == AuditAct::SessionTrees && it.text == text).last()
    {
        return author(&note.principal);
    }
    let (mut known, mut tried) = (KnownRights::default(), BTreeSet::new());
    let principals = security.store().principals().map(|(name, _)| name);
    let candidates = std::iter::once(ADMINISTRATOR).chain(principals).map(author);
    let mut candidates = candidates.filter(|it| tried.insert(it.roles.clone()));
    let able = candidates
        .find(|it| mapping.forbidden_target(&known.of(security, it.identity())).is_none());
    able.unwrap_or_else(|| author(ADMINISTRATOR))
}
