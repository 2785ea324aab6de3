//! Keeps the roles of views, removal policies and branch mappings in step with those of the principals that have made them.
//!
//! All three record the roles of their author's session. A record without roles stays so, and a later principal of the same
//! name therefore inherits nothing. An author that still exists has [`NO_ROLE`] instead.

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

/// The role of an author that has lost all others, and can get roles again.
const NO_ROLE: &str = "(none)";

/// The parts of the state that act for principals.
pub(crate) struct Authors<'a> {
    pub(crate) topics: &'a mut TopicTree,
    pub(crate) views: &'a mut ViewTable,
    pub(crate) configuration: &'a mut Configuration,
}

impl Authors<'_> {
    /// Gives the authors the changes of roles since an earlier version of the rules, as their sessions get them. `removed` names
    /// the principals that were removed meanwhile, even if they exist again.
    pub(crate) fn follow(
        &mut self,
        before: &SecurityStore,
        removed: &BTreeSet<String>,
    ) -> Option<Effect> {
        let now = self.configuration.security().store().clone();
        let changes = RoleChanges::between(before, &now);
        if changes.is_empty() && removed.is_empty() {
            let is_same = now.permits_as(before);
            return if is_same { None } else { self.configuration.review_mappings() };
        }
        self.change_roles(|principal, recorded| {
            let backend = principal.split_once(':').filter(|_| before.is_ticket_user(principal));
            if now.has_removed(before, principal)
                || removed.contains(backend.map_or(principal, |it| it.0))
            {
                return Vec::new();
            }
            let Some(change) = changes.of(principal) else { return recorded.to_vec() };
            let may_gain = before.knows(principal) && change.benefits(recorded);
            // An author that gains nothing keeps a role that one of its principal's new roles includes.
            let present = now.common_roles_of(principal);
            let included = if may_gain { BTreeSet::new() } else { now.closure(&present) };
            let is_kept =
                |role: &&String| !change.lost.contains(*role) || included.contains(role.as_str());
            living(recorded.iter().filter(is_kept).chain(change.got.iter().filter(|_| may_gain)))
        })
    }

    /// Takes all roles from what a blocked principal has made.
    pub(crate) fn dismiss(&mut self, blocked: &str) -> Option<Effect> {
        self.change_roles(
            |principal, recorded| if principal == blocked { Vec::new() } else { recorded.to_vec() },
        )
    }

    /// Makes up for the changes that earlier feature levels have not passed on.
    pub(crate) fn renew(&mut self) -> Option<Effect> {
        let configuration = self.configuration.clone();
        self.configuration.trees_mut().change_authors(|it| Some(former_author(it, &configuration)));
        let store = configuration.security().store();
        self.change_roles(|principal, recorded| {
            // The user of a handler looks like a removed principal.
            let is_blocked =
                configuration.logins().revocation(principal).is_some_and(|it| it.is_blocked);
            let Some(present) = store.possible_roles_of(principal).filter(|_| !is_blocked) else {
                return Vec::new();
            };
            // It gains nothing: it may have been an earlier principal of this name, and a view would publish more than before.
            let present = store.closure(&present);
            recorded.iter().filter(|role| present.contains(role.as_str())).cloned().collect()
        })
    }

    /// `roles_of` gets an author's principal and recorded roles, and returns its new roles. The effect is that of the mappings.
    fn change_roles(
        &mut self,
        roles_of: impl Fn(&str, &[String]) -> Vec<String>,
    ) -> Option<Effect> {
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

/// The recorded roles of an author that still exists.
fn living<'a>(roles: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    let roles: BTreeSet<&String> = roles.into_iter().filter(|role| *role != NO_ROLE).collect();
    match roles.is_empty() {
        true => vec![NO_ROLE.to_owned()],
        false => roles.into_iter().take(ROLES_MAX).cloned().collect(),
    }
}

/// The author of a mapping from before feature level 9. If the audit trail no longer names it, a stored principal that could
/// put the mapping takes its place.
fn former_author(mapping: &BranchMapping, configuration: &Configuration) -> MappingAuthor {
    let security = configuration.security();
    let author = |principal: &str| MappingAuthor {
        principal: principal.to_owned(),
        roles: security
            .store()
            .possible_roles_of(principal)
            .into_iter()
            .flatten()
            .take(ROLES_MAX)
            .collect(),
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
